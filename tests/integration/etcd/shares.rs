//! Backups to a directory that is mounted from elsewhere. bindfs stands in for the client of a NAS: like NFS with `root_squash`, it refuses
//! `RENAME_NOREPLACE` and changes of the owner. `tests/lab/platforms/shares.rs` has real NFS and SMB.

use std::fs::{self, File};
use std::process::Command;
use std::time::{Duration, SystemTime};

use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::local_hosts::processes_of;
use harness::mount::Mount;
use harness::processes::until;
use harness::versions::ETCD;
use rustix::process::{Pid, Signal, kill_process};

use crate::etcd::backups::{ABC, spec};
use crate::etcd::one_member::OneMember;

const YEARLY: &str = "0 0 1 1 *";
const KEEP: &str = "retention = { last = 3 }";

/// Mounts the directory `nas` at `/srv` of a host.
pub(crate) fn mount(on: &Local, host: &str) -> Option<Mount> {
    let nas = on.path("nas");
    fs::create_dir_all(&nas).unwrap();
    let options = "force-user=nobody,chown-deny,chgrp-deny";
    Mount::new(
        on.root(host).join("srv"),
        &["-t", "fuse.bindfs", "-o", options, nas.to_str().unwrap()],
    )
}

/// Stopped processes, which continue when this is dropped.
struct Stopped(Vec<Pid>);

impl Stopped {
    /// Stops the processes of this program whose command line has this text.
    fn new(program: &str, text: &str) -> Self {
        let matching = processes_of(text).into_iter().filter(|(_, line)| line.contains(program));
        let stopped = Self(matching.map(|(pid, _)| pid).collect());
        assert!(!stopped.0.is_empty(), "{program} does not run");
        stopped.0.iter().for_each(|pid| kill_process(*pid, Signal::STOP).unwrap());
        stopped
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        for pid in &self.0 {
            // The process may have exited.
            let _ = kill_process(*pid, Signal::CONT);
        }
    }
}

fn stop_member(on: &Local, host: &str) {
    let unit = format!("[e]tcd-prod.service --root {}$", on.root(host).display());
    assert!(Command::new("pkill").args(["-f", &unit]).status().unwrap().success());
    until("the member to stop", || on.processes(host, "etcd").is_empty().then_some(()));
}

mod ci {
    use super::*;

    #[test]
    fn stores_expires_and_restores_snapshots() {
        let Some(on) = &Local::new(Engine::Terraform) else { return };
        let [Some(_a), Some(_b), Some(_c)] = ABC.map(|host| mount(on, host)) else { return };
        let more = |round: usize| {
            format!(
                "{KEEP}\non_destroy = \"purge\"\nrestore_drill = {{ schedule = \"{YEARLY}\" }}\ntriggers = {{ round = {round} }}"
            )
        };
        spec(on, YEARLY, &more(0));
        on.apply();
        on.subcommand(&["status"]).succeeds().never_prints("advice");

        // Another host is writing the first of these files, and its lock does not show here.
        let directory = on.path("nas/etcd");
        let [recent, abandoned] = [1, 2].map(|it| directory.join(format!(".ha-agent-{it}.part")));
        File::create(&recent).unwrap();
        let yesterday = SystemTime::now() - Duration::from_hours(24);
        File::create(&abandoned).unwrap().set_modified(yesterday).unwrap();
        on.etcdctl("a", &["put", "fruit", "apple"]);
        for _ in 0..4 {
            on.subcommand(&["snapshot", "--yes"]).succeeds();
        }
        assert!(recent.exists() && !abandoned.exists());
        fs::remove_file(recent).unwrap();
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 2 * 3);

        on.etcdctl("a", &["put", "fruit", "pear"]);
        let restore =
            r#"restore = { generation = 1, directory = "/srv/etcd", discard_current_data = true }"#;
        let resource = format!("resource \"ha_etcd_cluster\" \"this\" {{\n{restore}\n}}\n");
        fs::write(on.path("override.tf"), resource).unwrap();
        on.apply();
        assert_eq!(on.etcdctl("b", &["get", "fruit", "--print-value-only"]), "apple");
        on.destroy();
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    }

    #[test]
    fn repairs_member_while_share_hangs() {
        let Some(on) = &Local::new(Engine::Terraform) else { return };
        let Some(share) = mount(on, "b") else { return };
        spec(on, YEARLY, KEEP);
        on.apply();

        let hanging = Stopped::new("bindfs", share.path().to_str().unwrap());
        stop_member(on, "c");
        let fault = "etcd-backup-prod_x.service on b cannot use its snapshot directory";
        on.apply().prints(fault).prints("/srv/etcd gave no answer");
        assert!(on.serves("c"));
        on.subcommand(&["status"]).exits_with(1).prints(fault);
        drop(hanging);
        on.subcommand(&["status"]).succeeds();
    }

    #[test]
    fn repairs_member_while_store_hangs() {
        let Some(one) = OneMember::new(ETCD) else { return };
        one.spec("", Some(r#"timeouts = { read = "15s" }"#));
        one.apply();
        let directory = one.store.bucket().parent().unwrap().display().to_string();
        let _hanging = Stopped::new("versitygw", &directory);
        stop_member(&one.on, "a");
        one.apply().prints("The object store s cannot be read");
        assert!(one.on.serves("a"));
    }

    #[test]
    fn notices_unmounted_share_before_first_snapshot() {
        let Some(on) = &Local::new(Engine::Tofu) else { return };
        let Some(share) = mount(on, "b") else { return };
        spec(on, YEARLY, KEEP);
        on.apply_until_clean();

        drop(share);
        let fault = "which is not mounted at /srv";
        on.plan().prints("b: /srv/etcd is on").prints(fault);
        on.subcommand(&["status"]).exits_with(1).prints(fault);
        let _share = mount(on, "b");
        on.plan_is_empty();
    }
}
