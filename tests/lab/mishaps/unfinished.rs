//! Tests of a destroy after the provider was killed in the create of each type.

use std::fs;

use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::stacked::{BACKUP, Stacked};

use super::{configure, worker};
use crate::running_apply::{during, kill_provider};

fn kill_apply_at(on: &Stacked, step: &str) {
    let running = during(&on.at, step);
    kill_provider(&running);
    running.end();
}

/// Asserts that no host has a unit, a process, a record or a key in use of any resource.
#[track_caller]
fn assert_bare(on: &Stacked) {
    let find = "ls -d /etc/systemd/system/{*prod*,kubelet*} /etc/*-prod /var/lib/ha-agent/records/* 2>/dev/null; \
                pgrep -a 'etcd|kube|keepalived'; true";
    for host in 0..on.lab.hosts.len() {
        assert_eq!(on.lab.ssh(host, find), "", "h{host}");
    }
}

/// Returns the ID with which the command `abandon` lists a create.
#[track_caller]
fn listed_id(on: &Stacked, title: &str) -> String {
    let listed = on.at.subcommand(&["abandon"]).succeeds().prints(title);
    let line = listed.text.lines().find(|line| line.contains(title)).unwrap();
    line.split_whitespace().next().unwrap().to_owned()
}

/// Removes the only unfinished create with the command `abandon`.
#[track_caller]
fn abandon(on: &Stacked, title: &str, options: &[&str]) {
    let id = &listed_id(on, title);
    on.at.subcommand(&[&["abandon", id], options].concat()).succeeds().prints("Removed.");
    on.at.subcommand(&["abandon", id]).fails().prints("No unfinished create with the ID");
}

#[test]
fn destroys_unfinished_control_plane() {
    let Some(lab) = Lab::with_hosts(2) else { return };
    let on = &Stacked::on(lab, Engine::Terraform);
    configure(on, "");
    kill_apply_at(on, "start the first API servers");
    // The destroy runs on another machine, as in a pipeline.
    fs::remove_dir_all(on.at.path("state-home")).unwrap();
    let destroyed = on.at.destroy();
    assert_bare(on);
    destroyed.prints(r#"The unfinished control plane "prod" was removed too"#);
    on.lab.ssh(1, "ls /etc/kubernetes-prod.aside-*/pki/ca/ca.key");
}

mod soak {
    use super::*;

    #[test]
    fn removes_unfinished_create_of_each_type() {
        let Some(on) = &Stacked::with_nodes(Engine::Tofu, 3) else { return };
        configure(on, "backup = null");
        let preinstall = "-target=module.control_plane.ha_preinstall.control_plane";
        on.at.run(&["apply", "-auto-approve", preinstall]).succeeds();
        kill_apply_at(on, "start the initial members");
        on.at
            .destroy()
            .prints(r#"The unfinished etcd cluster "prod" is still on its hosts"#)
            .prints("' abandon ");
        abandon(on, "etcd cluster", &[]);
        assert_bare(on);

        kill_apply_at(on, "start keepalived");
        on.at.destroy().prints(r#"The unfinished load balancer "prod" was removed too"#);
        assert_bare(on);

        on.at.apply();
        on.at.subcommand(&["abandon"]).succeeds().prints("No unfinished create");
        configure(on, BACKUP);
        kill_apply_at(on, "write the backup settings");
        abandon(on, "backup", &[]);
        kill_apply_at(on, "write the backup settings");
        configure(on, &format!("backup = null\n{}", worker(on)));
        kill_apply_at(on, "start the kubelet");
        on.at.destroy().prints("The unfinished backup").prints("The unfinished node pool");
        assert_bare(on);
    }

    #[test]
    fn abandons_protected_create_without_lost_host() {
        let Some(lab) = Lab::with_hosts(3) else { return };
        let on = &Stacked::on(lab, Engine::Tofu);
        on.configure(&[0, 1, 2], &[], r#"on_destroy = "purge""#);
        on.set("deletion_protection = true");
        kill_apply_at(on, "start the initial members");
        on.lab.ssh(
            0,
            "timeout 30 sh -c 'until [ -d /var/lib/etcd/prod/member ]; do sleep 0.1; done'",
        );
        on.lab.cut_power(2);
        let id = &listed_id(on, "etcd cluster");
        on.at.subcommand(&["abandon", id]).fails().prints("`--lost NAME`");
        abandon(on, "etcd cluster", &["--lost", "h2"]);
        on.lab.ssh(0, "! pgrep -x etcd && ls /var/lib/etcd/prod.aside-*/member");
    }
}
