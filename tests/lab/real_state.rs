//! Processes that differ from the provider's records, and clusters that do no work although their processes run.
//!
//! `RELEASE=last` runs the tests with the last release.

use std::fs;
use std::time::Duration;

use harness::engine::Engine;
use harness::lab::nodes::pool;
use harness::lab::stacked::Stacked;
use harness::lived_in::Kubectl;
use harness::processes::{poll, until_within};
use harness::release::Release;
use harness::run::Run;
use serde_json::json;

const UNITS: &str = "/etc/systemd/system";
const API_SERVER: &str = "kube-apiserver-prod.service";
const MANAGER: &str = "kube-controller-manager-prod.service";
const SCHEDULER: &str = "kube-scheduler-prod.service";
const ETCD: &str = "etcd-prod.service";
const PROXY: &str = "haproxy-prod.service";
const KEEPALIVED: &str = "keepalived-prod.service";

const ONE_MEMBER: &str = r#"etcd_members = ["h0"]"#;
/// The second host has only a load balancer.
const ONE_NODE: &str = "etcd_members = [\"h0\"]\ncontrol_plane_nodes = [\"h0\"]";
const LIMIT: Duration = Duration::from_mins(2);

/// A flag that a controller manager reads only once it leads. It then exits.
const FATAL_FOR_LEADER: &str = "--pv-recycler-pod-template-filepath-nfs=/missing";
/// With this flag, a leader usually renews its lease before that exit.
const SLOW_START: &str = "--controller-start-interval=150ms";

mod soak {
    use super::*;

    #[test]
    fn restarts_services_that_were_edited() {
        let Some(on) = created(Stacked::new(Engine::Terraform, 3), &[0, 1, 2], "") else { return };
        let open = "s/--authorization-mode=[A-Za-z,]*/--authorization-mode=AlwaysAllow/";
        let add = |flag: &str| format!("/^ExecStart=/s/$/ {flag}/");
        let edits = [
            (API_SERVER, open.to_owned(), "AlwaysAllow"),
            (
                ETCD,
                add("--unsafe-no-fsync") + r"; /^\[Service/a Environment=GODEBUG=by-hand",
                "--unsafe-no-fsync",
            ),
            (PROXY, add("-dG"), "-dG"),
            (KEEPALIVED, add("--log-detail"), "--log-detail"),
        ];
        for (unit, edit, text) in &edits {
            edit_unit(&on, 1, unit, edit);
            assert!(command(&on, 1, unit).contains(text));
        }
        let server = format!("--server=https://{}:6443", on.lab.address(1));
        let may_delete = format!("{server} auth can-i delete secrets --as=anybody");
        on.until_kubectl(&may_delete, |answer| answer.trim() == "yes");
        let others = || [0, 2].map(|host| edits.each_ref().map(|it| process(&on, host, it.0)));
        let before = others();

        let (status, plan) = (run_status(&on), on.at.run(&["plan"]));
        on.at.apply();
        let kept = edits.iter().filter(|(unit, _, text)| command(&on, 1, unit).contains(text));
        assert_eq!(kept.map(|it| it.0).collect::<Vec<_>>(), [""; 0]);
        assert!(on.kubectl(&may_delete).is_err());
        assert_eq!(others(), before);
        for run in [status.fails(), plan.succeeds()] {
            eprintln!("{}", run.text);
            run.prints("--authorization-mode")
                .prints("a restart resets --unsafe-no-fsync, GODEBUG)")
                .never_prints("AlwaysAllow");
        }
        assert_settled(&on);
    }

    #[test]
    fn names_drop_ins_that_defeat_settings() {
        let Some(on) = created(Stacked::new(Engine::Terraform, 2), &[0, 1], ONE_NODE) else {
            return;
        };
        let units = [ETCD, SCHEDULER, PROXY];
        let path = |unit: &str| format!("{UNITS}/{unit}.d/my.config.conf");
        let write = |unit: &str, lines: &str| {
            let text = format!("{{ echo '[Service]'; {lines}; }}");
            let reload = "systemctl daemon-reload";
            on.lab.ssh(0, &format!("mkdir -p {UNITS}/{unit}.d; {text} >{}; {reload}", path(unit)));
        };
        for unit in units {
            write(unit, "echo LimitNPROC=60000");
        }
        assert_settled(&on);

        for unit in units {
            write(unit, &format!("echo ExecStart=; grep ^ExecStart= {UNITS}/{unit}"));
        }
        let before = units.map(|unit| process(&on, 0, unit));
        on.set(r#"scheduler = { extra_args = ["--v=3"] }"#);
        eprintln!("{}", on.at.apply_fails().prints(&path(SCHEDULER)).text);
        assert_eq!(units.map(|unit| process(&on, 0, unit)), before);
        let status = run_status(&on).fails();
        eprintln!("{}", status.text);
        for unit in units {
            assert!(status.text.contains(&path(unit)), "{unit}");
            on.lab.ssh(0, &format!("rm {} && systemctl daemon-reload", path(unit)));
        }
        on.at.apply();
        assert!(command(&on, 0, SCHEDULER).contains("--v=3"));
        assert_settled(&on);
    }

    #[test]
    fn undoes_etcd_setting_that_stops_writes_of_api() {
        const FLAG: &str = "--max-concurrent-streams=1";
        let Some(on) = created(Stacked::new(Engine::Terraform, 3), &[0, 1, 2], "") else { return };
        on.set(&format!("etcd_extra_args = [{FLAG:?}]"));
        on.at.apply_fails().prints("was undone").prints("extra_args");
        assert!((0..3).all(|host| !command(&on, host, ETCD).contains(FLAG)));
        on.kubectl("create configmap after-the-trial").unwrap();

        // The same setting on all members, by hand.
        on.set("");
        assert_settled(&on);
        for host in 0..3 {
            edit_unit(&on, host, ETCD, &format!("/^ExecStart=/s/$/ {FLAG}/"));
        }
        eprintln!("{}", run_status(&on).fails().prints("kube-apiserver-prod").text);
        on.at.apply_until_clean();
        on.kubectl("create configmap after-the-repair").unwrap();
        assert_settled(&on);
    }

    #[test]
    fn undoes_setting_with_which_leaders_exit() {
        let Some(on) = created(Stacked::new(Engine::Terraform, 2), &[0, 1], ONE_MEMBER) else {
            return;
        };
        let with_flags =
            |flags: &[&str]| format!("controller_manager = {{ extra_args = {flags:?} }}");
        on.set(&with_flags(&[FATAL_FOR_LEADER, SLOW_START]));
        eprintln!("{}", on.at.apply_fails().prints("was undone").text);
        assert!((0..2).all(|host| !command(&on, host, MANAGER).contains(FATAL_FOR_LEADER)));

        let ranges = r#"
            service_cidrs = ["10.96.0.0/12", "fd00:10:96::/112"]
            pod_cidrs     = ["10.244.0.0/16", "fd00:10:244::/56"]"#;
        on.set(&(with_flags(&["--node-cidr-mask-size=24"]) + ranges));
        eprintln!("{}", on.at.run(&["plan"]).fails().prints("--node-cidr-mask-size-ipv4").text);

        on.set("");
        assert_settled(&on);
        for host in 0..2 {
            edit_unit(&on, host, MANAGER, &format!("/^ExecStart=/s|$| {FATAL_FOR_LEADER}|"));
        }
        let restarts = format!("systemctl show --value -p NRestarts {MANAGER}");
        let has_exited = |host| on.lab.ssh(host, &restarts).trim() != "0";
        until_within(LIMIT, "both leaders exit", || (0..2).all(has_exited).then_some(()));
        for _ in 0..3 {
            eprintln!("{}", run_status(&on).fails().prints(&format!("Cause: {MANAGER}")).text);
        }
        on.at.apply();
        assert_settled(&on);
    }

    #[test]
    fn reports_webhook_that_blocks_leases() {
        let Some(on) = created(Stacked::new(Engine::Terraform, 2), &[0, 1], ONE_NODE) else {
            return;
        };
        let rule = json!({
            "apiGroups": ["coordination.k8s.io"], "apiVersions": ["v1"], "operations": ["*"], "resources": ["leases"],
        });
        Kubectl::new(&on.at.path("kubeconfig")).create(&[json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": "dead"},
            "webhooks": [{
                "name": "dead.example.test", "rules": [rule], "sideEffects": "None", "admissionReviewVersions": ["v1"],
                "clientConfig": {"service": {"namespace": "default", "name": "absent"}},
            }],
        })]);
        let has_no_leader = |text: &str| text.contains("no leader that keeps its lease");
        let status = poll(LIMIT, || run_status(&on), |it| has_no_leader(&it.text));
        eprintln!("{}", status.fails().prints(MANAGER).prints(SCHEDULER).text);

        // The missing leaders do not block a repair.
        on.lab.ssh(0, &format!("systemctl stop {API_SERVER}"));
        on.at.apply();
        on.kubectl("delete validatingwebhookconfiguration dead").unwrap();
        on.at.apply();
        assert_settled(&on);
    }

    #[test]
    fn switches_cpu_manager_policy() {
        let Some(on) = Stacked::with_nodes(Engine::Terraform, 3) else { return };
        let mut pool = pool();
        let locals = on.at.path("locals.tf");
        fs::write(&locals, format!("locals {{\n  pool = {pool}\n}}\n")).unwrap();
        let nodes = format!("nodes = {{ w1 = {{ address = {:?} }} }}", on.lab.address(2));
        let more = format!("{ONE_NODE}\nnode_pool = local.pool\n{nodes}");
        let on = created(Some(on), &[0, 1], &more).unwrap();
        on.install_pod_network();
        on.until_kubectl("get node w1", |it| it.contains(" Ready "));
        pool["kubelet"]["config"]["cpuManagerPolicy"] = "static".into();
        pool["kubelet"]["config"]["reservedSystemCPUs"] = "0".into();
        fs::write(&locals, format!("locals {{\n  pool = {pool}\n}}\n")).unwrap();
        on.at.apply();
        assert!(on.lab.ssh(2, "cat /var/lib/kubelet/cpu_manager_state").contains("static"));
    }

    #[test]
    fn keeps_protected_kernel_defaults_over_reboot() {
        let Some(on) = Stacked::with_nodes(Engine::Terraform, 3) else { return };
        let mut pool = pool();
        let locals = on.at.path("locals.tf");
        fs::write(&locals, format!("locals {{\n  pool = {pool}\n}}\n")).unwrap();
        let nodes = format!("nodes = {{ w1 = {{ address = {:?} }} }}", on.lab.address(2));
        let more = format!("{ONE_NODE}\nnode_pool = local.pool\n{nodes}");
        let on = created(Some(on), &[0, 1], &more).unwrap();
        on.install_pod_network();
        on.until_kubectl("get node w1", |it| it.contains(" Ready "));
        pool["kubelet"]["config"]["protectKernelDefaults"] = true.into();
        fs::write(&locals, format!("locals {{\n  pool = {pool}\n}}\n")).unwrap();
        on.at.apply();

        // These files stand for the three settings on a lab host. A real kernel begins with 0 for each.
        let reset = r#"[Service]\nExecStart=sh -c "echo 0 >/run/one; echo 0 >/run/ten"\n"#;
        let directory = format!("{UNITS}/lab-node.service.d");
        on.lab.ssh(2, &format!("mkdir -p {directory}; printf '{reset}' >{directory}/reset.conf"));
        on.lab.reboot(2);
        on.at.until_healthy(LIMIT);
        let values = "cd /proc/sys; cat vm/overcommit_memory kernel/panic kernel/panic_on_oops";
        assert_eq!(on.lab.ssh(2, values).trim(), "1\n10\n1");
        assert_settled(&on);
    }
}

fn run_status(on: &Stacked) -> Run {
    let Some(release) = Release::requested() else { return on.at.status() };
    on.at.output("status", on.at.command_of_provider_in(release.provider(), &["status"]))
}

fn created(on: Option<Stacked>, hosts: &[usize], more: &str) -> Option<Stacked> {
    let mut on = on?;
    if let Some(release) = Release::requested() {
        on.use_release(&release);
    }
    on.configure(hosts, &[], more);
    on.at.apply();
    Some(on)
}

/// Edits a unit with `sed`, and restarts its service.
fn edit_unit(on: &Stacked, host: usize, unit: &str, edit: &str) {
    let restart = format!("systemctl daemon-reload && systemctl restart {unit}");
    on.lab.ssh(host, &format!("sed -i '{edit}' {UNITS}/{unit} && {restart}"));
}

fn process(on: &Stacked, host: usize, unit: &str) -> String {
    on.lab.ssh(host, &format!("systemctl show --value -p MainPID {unit}")).trim().to_owned()
}

/// Returns the command line with which a service runs.
fn command(on: &Stacked, host: usize, unit: &str) -> String {
    on.lab.ssh(host, &format!("xargs -0 </proc/{}/cmdline", process(on, host, unit)))
}

/// Asserts that the cluster becomes healthy, and that the plan becomes empty.
fn assert_settled(on: &Stacked) {
    on.at.until_healthy(LIMIT);
    let plan = || on.at.run(&["plan", "-detailed-exitcode"]);
    poll(LIMIT, plan, |it| it.code == Some(0)).plans_nothing();
}
