//! The commands and the operations of the guides on one of two clusters that share hosts, while clients use the other one.
//!
//! `CHAPTERS=clones,removal` runs only these chapters.

mod scene;

use std::env;
use std::panic::{AssertUnwindSafe, catch_unwind};

use harness::versions::ETCD;
use serde_json::Value;

use self::scene::{Neighbours, PROD, SHARED, STAGING};

type Chapter = fn(&mut Neighbours);

const CHAPTERS: [(&str, Chapter); 7] = [
    ("commands", commands),
    ("refusals", refusals),
    ("maintenance", maintenance),
    ("changes", changes),
    ("restore", restore),
    ("clones", clones),
    ("removal", removal),
];

mod soak {
    use super::*;

    #[test]
    fn operates_one_cluster_next_to_another() {
        let Some(mut it) = Neighbours::create() else { return };
        let wanted = env::var("CHAPTERS").unwrap_or_default();
        let mut failures = Vec::new();
        for (name, chapter) in CHAPTERS {
            let is_wanted = wanted.split(',').any(|text| name.contains(text));
            if is_wanted && catch_unwind(AssertUnwindSafe(|| chapter(&mut it))).is_err() {
                failures.push(name);
            }
        }
        assert_eq!(failures, [""; 0], "these chapters failed; their panics are printed above");
    }
}

fn commands(it: &mut Neighbours) {
    it.leaves_prod_alone("commands", |it| {
        it.run("clusters").succeeds().prints("prod at").prints("staging at");
        it.run("snapshot --yes").exits_with(2).prints("several clusters: prod, staging");
        it.run("snapshot --yes --cluster staging").succeeds().prints("Snapshot: staging.");
        it.run("snapshots --cluster staging").succeeds().never_prints("prod.");
        it.run("kubeconfig --cluster staging").succeeds().prints(&it.virtual_ip("staging"));
        it.run("support --cluster staging").succeeds();
        for line in [
            "defragment",
            "restart etcd",
            "restart control-plane",
            "restart load-balancer",
            "suspend cp1",
            "resume cp1",
        ] {
            it.run(&format!("{line} --yes --cluster staging")).succeeds().never_prints("prod");
        }
        let boot_ids = |it: &Neighbours| [PROD, STAGING[0]].map(|host| it.on.lab.boot_id(host));
        let before = boot_ids(it);
        it.run("maintain cp1 --reboot --yes --cluster staging").succeeds();
        let after = boot_ids(it);
        assert!(before[0] == after[0] && before[1] != after[1]);

        it.run("forget prod").succeeds();
        it.run("status").succeeds().never_prints("prod");
        it.run("clusters").succeeds().prints("staging at").never_prints("prod");
    });
}

fn refusals(it: &mut Neighbours) {
    it.leaves_prod_alone("refusals", |it| {
        let same_id =
            format!("{{ address = \"{}/24\", router_id = 71 }}", it.virtual_ip("staging"));
        let before = it.set("virtual_ip", &same_id);
        let run = it.apply();
        it.set("virtual_ip", &before);
        run.fails().prints("the load balancer \"prod\" on e0 has the same VRRP router ID");

        let hosts = it.set("hosts", &it.hosts(&[STAGING[0], STAGING[1], PROD]));
        let nodes = it.set("control_plane_nodes", r#"["cp1", "cp2", "cp3"]"#);
        // The plan of the node pool would refuse the host first.
        let run = it.apply_to("module.staging.ha_control_plane.this");
        it.set("hosts", &hosts);
        it.set("control_plane_nodes", &nodes);
        it.apply().succeeds();
        run.fails().prints("port 10257 of 127.0.0.1 is already in use");
    });
}

fn maintenance(it: &mut Neighbours) {
    const REFUSAL: &str = "etcd-prod.service is stopped on e2";
    it.keeps_prod_available("maintenance while prod is degraded", |it| {
        let boot_id = it.on.lab.boot_id(SHARED[0]);
        it.on.lab.ssh(SHARED[2], "systemctl stop etcd-prod");
        it.run("status --cluster staging").succeeds();
        it.run("suspend e0 --yes --cluster staging").exits_with(3);
        it.run("maintain e0 --reboot --yes --cluster staging").exits_with(3).prints(REFUSAL);
        let before = it.set("maintenance", r#"{ triggers = { round = "1" }, reboot = true }"#);
        // An apply of the whole configuration would start prod's member.
        let run = it.apply_to("module.staging");
        it.set("maintenance", &before);
        it.on.lab.ssh(SHARED[2], "systemctl start etcd-prod");
        run.fails().prints("not healthy");
        assert_eq!(it.on.lab.boot_id(SHARED[0]), boot_id);
    });
    it.keeps_prod_available("maintenance", |it| {
        it.run("suspend e0 --yes --cluster staging").succeeds().prints("Shared:");
        it.run("resume e0 --yes --cluster staging").succeeds();
        let boot_id = it.on.lab.boot_id(PROD);
        it.set("maintenance", r#"{ triggers = { round = "1" }, reboot = true }"#);
        it.apply().succeeds();
        assert_eq!(it.on.lab.boot_id(PROD), boot_id);
    });
}

fn changes(it: &mut Neighbours) {
    it.leaves_prod_alone("an upgrade, settings and keys", |it| {
        it.set("etcd_version", &format!("{ETCD:?}"));
        it.set("load_balancer_max_connections", "3000");
        it.set("rotations", "{ encryption_key = 2, service_account_key = 2 }");
        it.apply().succeeds().prints("ha_control_plane \"staging\"");
    });
    it.leaves_prod_alone("a CA rotation", |it| {
        it.set("etcd_rotations", "{ ca = 2 }");
        it.apply().succeeds();
        it.run("status --cluster staging").succeeds().prints("a CA rotation is still open");
        it.set("etcd_trust_previous_ca", "false");
        it.apply().succeeds();
        it.run("status --cluster staging").succeeds().never_prints("CA rotation");
    });
    it.leaves_prod_alone("the replacement of a member", |it| {
        let snapshot = it.run("snapshot --yes --json --cluster staging").succeeds().json();
        let snapshot = &snapshot["snapshot"];
        let holder = snapshot["place"].as_str().unwrap().rsplit(' ').next().unwrap();
        let members = it.staging["etcd_members"].replace(holder, "cp2");
        it.set("etcd_members", &members);
        it.apply()
            .succeeds()
            .prints("ha_etcd_backup \"staging/backup\"")
            .prints("out of reach of `snapshots` and `restore`");
        let listing = it.run("snapshots --json --cluster staging").succeeds().json();
        let revision = |snapshot: &Value| snapshot["revision"].as_i64().unwrap();
        let newest = listing.as_array().unwrap().iter().map(revision).max();
        assert!(Some(revision(snapshot)) <= newest, "{listing}");
    });
}

fn restore(it: &mut Neighbours) {
    it.leaves_prod_alone("a restore", |it| {
        it.run("snapshot --yes --cluster staging").succeeds();
        it.kubectl_of_staging("create configmap later");
        it.set(
            "restore",
            r#"{ generation = 1, directory = "/srv/etcd", discard_current_data = true }"#,
        );
        it.apply().succeeds();
        assert_eq!(it.kubectl_of_staging("get configmap later --ignore-not-found"), "");
        it.await_nodes_of_staging();
        it.run("status --cluster staging").succeeds().prints("/var/lib/etcd/staging.aside-before-");
    });
}

fn clones(it: &mut Neighbours) {
    it.leaves_prod_alone("a refresh from prod's snapshot", |it| {
        it.on.kubectl("create secret generic cave --from-literal=word=Sesame").unwrap();
        it.run("snapshot --yes --cluster prod").succeeds();
        let read = |it: &Neighbours, host, file: &str| it.on.lab.ssh(host, &format!("cat /etc/kubernetes-{file}"));
        let ca = read(it, STAGING[0], "staging/pki/ca.crt");
        let restore = r#"{ generation = 2, directory = "/srv/etcd", clone_of = "prod", discard_current_data = true }"#;
        it.set("restore", restore);
        eprintln!("{}", it.apply().succeeds().text);
        assert_eq!(it.kubectl_of_staging("get secret cave -o jsonpath={.data.word}"), "U2VzYW1l");
        assert_eq!(read(it, STAGING[0], "staging/pki/ca.crt"), ca);
        it.await_nodes_of_staging();

        let key = read(it, PROD, "prod/pki/secretbox.key");
        for host in STAGING {
            assert_eq!(it.on.lab.ssh(host, &format!("grep -rlF -- {} /etc || true", key.trim())), "");
        }
        let list = "d=/etc/etcd-staging; $(ls /usr/local/lib/ha/etcd/*/etcdctl | tail -n 1) --cacert $d/ca.crt --cert $d/server.crt \
                    --key $d/server.key get '' --prefix --keys-only --endpoints";
        let member = SHARED.into_iter().find(|host| it.staging["etcd_members"].contains(&format!("e{host}"))).unwrap();
        let address = it.on.lab.address(member);
        let bundles = it.on.lab.ssh(member, &format!("{list} https://{address}:2479 | grep -ao 'recovery-bundle.*'"));
        assert_eq!(bundles.trim(), "recovery-bundle/registry/staging");
        it.run("status --cluster staging").succeeds();
    });
}

fn removal(it: &mut Neighbours) {
    it.leaves_prod_alone("a destroy", |it| {
        it.staging.clear();
        it.apply().succeeds();
        for host in SHARED {
            assert_eq!(
                it.on
                    .lab
                    .ssh(host, "ls /usr/local/lib/ha /etc/systemd/system | grep staging || true"),
                ""
            );
        }
        it.run("status").succeeds().never_prints("staging");
    });
}
