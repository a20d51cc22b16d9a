//! The subcommands that operate a cluster, on local hosts. `tests/lab/operations` runs them with Kubernetes and clients.

use std::fs;

use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::run::Run;
use harness::versions::ETCD;

use crate::etcd::one_member::OneMember;

const BACKUP: &str = r#"
resource "ha_etcd_backup" "this" {
  name      = "x"
  cluster   = ha_etcd_cluster.this.access
  schedule  = "0 0 1 1 *"
  retention = { last = 9 }
  directory = "/srv/etcd"
}
"#;

fn operate(on: &Local, line: &str) -> Run {
    let words: Vec<&str> = line.split(' ').chain(["--yes"]).collect();
    on.subcommand(&words)
}

mod ci {
    use super::*;

    #[test]
    fn operates_cluster_without_changing_its_plan() {
        let Some(on) = &Local::new(Engine::Tofu) else { return };
        on.spec(&["a", "b", "c"], "deletion_protection = false");
        fs::write(on.path("backup.tf"), BACKUP).unwrap();
        on.apply();
        on.etcdctl("a", &["put", "fruit", "apple"]);
        let processes = || ["a", "b", "c"].map(|host| on.processes(host, "etcd"));
        let before = processes();

        on.subcommand(&["restart", "etcd"]).exits_with(2).prints("on a, b, c").prints("Add --yes");
        operate(on, "restart etcd x").exits_with(2).prints("Its hosts are a, b, c");
        operate(on, "maintain a --reboot")
            .exits_with(2)
            .prints("A local host cannot be maintained");

        let copy = on.path("copy.db.zst");
        let line = format!("snapshot --json --output {}", copy.display());
        let outcome = operate(on, &line).succeeds().json();
        let steps = outcome["steps"].to_string();
        assert_eq!(steps.matches("take a snapshot on").count(), 3, "{steps}");
        let snapshot = &outcome["snapshot"];
        assert_eq!(snapshot["size"], fs::metadata(&copy).unwrap().len(), "{snapshot}");
        operate(on, &line).exits_with(2).prints("is not overwritten");

        let steps = operate(on, "defragment --json").succeeds().json()["steps"].clone();
        assert_eq!(steps.as_array().unwrap().len(), 3, "{steps}");
        assert_eq!(processes(), before);
        operate(on, "restart etcd b").succeeds();
        let after = processes();
        assert!(after[0] == before[0] && after[1] != before[1] && after[2] == before[2]);

        operate(on, "suspend c").succeeds();
        assert!(!on.serves("c"));
        on.run(&["plan", "-detailed-exitcode"]).plans_nothing().prints("The host c is suspended");
        on.subcommand(&["status"])
            .succeeds()
            .prints("c is suspended")
            .prints("tolerates no failed host");
        operate(on, "suspend b").exits_with(3).prints("Repair or resume c first");

        // An apply repairs the other hosts, and leaves the suspended one alone.
        on.spec(
            &["a", "b", "c"],
            "deletion_protection = false\ndefragmentation = { schedule = \"0 3 * * 0\" }",
        );
        on.run(&["apply", "-auto-approve"]);
        assert!(on.processes("c", "etcd").is_empty());

        operate(on, "resume c").succeeds().prints("have missed a change");
        on.apply_until_clean();
        assert_eq!(on.etcdctl("c", &["get", "fruit", "--print-value-only"]), "apple");
        on.destroy();
    }

    #[test]
    fn restores_copied_snapshot_only_into_its_cluster() {
        let (Some(on), Some(other)) = (&Local::new(Engine::Terraform), &Local::new(Engine::Tofu))
        else {
            return;
        };
        on.spec(&["a"], "");
        fs::write(on.path("backup.tf"), BACKUP).unwrap();
        on.apply();
        on.etcdctl("a", &["put", "fruit", "apple"]);
        let copy = on.path("before-change").display().to_string();
        operate(on, &format!("snapshot --output {copy}")).succeeds();
        on.etcdctl("a", &["put", "fruit", "pear"]);

        let restore =
            format!("restore = {{ generation = 1, file = {copy:?}, discard_current_data = true }}");
        other.spec(&["a"], "");
        other.apply();
        other.spec(&["a"], &restore);
        other.apply_fails().prints("another cluster");
        on.spec(&["a"], &restore);
        on.apply();
        assert_eq!(on.etcdctl("a", &["get", "fruit", "--print-value-only"]), "apple");
    }
}

mod soak {
    use super::*;

    #[test]
    fn removes_suspended_member() {
        let Some(on) = &Local::new(Engine::Terraform) else { return };
        on.spec(&["a", "b", "c"], "deletion_protection = false");
        on.apply();
        operate(on, "suspend c").succeeds();
        on.spec(&["a", "b", "d"], "deletion_protection = false");
        on.apply_until_clean();
        on.subcommand(&["status"]).succeeds().never_prints("suspended");

        // The machine is an ordinary one when it joins again.
        on.spec(&["a", "b", "c"], "deletion_protection = false");
        on.apply_until_clean();
        assert!(on.serves("c"));
        operate(on, "suspend a").succeeds();
        on.destroy();
    }

    #[test]
    fn copies_encrypted_snapshot_from_object_store() {
        const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
        let Some(cluster) = OneMember::new(ETCD) else { return };
        cluster.spec("", Some(&format!("encryption = {{ recipients = [{RECIPIENT:?}] }}")));
        cluster.apply();
        let copy = cluster.on.path("copy");
        operate(&cluster.on, &format!("snapshot -o {}", copy.display()))
            .succeeds()
            .prints("encrypted");
        let (_, stored) = cluster.stored().pop().unwrap();
        assert_eq!(fs::read(&copy).unwrap(), fs::read(stored).unwrap());
        assert!(fs::read(&copy).unwrap().starts_with(b"age-encryption.org"));
        cluster.plan_is_empty();
        cluster.destroy();
    }
}
