//! A backup service that takes one snapshot with a clock that is a month ahead.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use harness::agents;
use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::skipped::record_or_fail_in_ci;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::etcd::backups::{is_backup, manifests, spec, wait_for};

/// Stops the backup service of a host and its supervisor. Returns the arguments of the service.
fn stop_service(on: &Local, node: &str) -> Vec<String> {
    let pids = on.processes(node, "ha-agent").into_iter();
    let pids: Vec<_> = pids.filter(|it| is_backup(it.as_raw_nonzero().get())).collect();
    let read = |it: &Pid| fs::read_to_string(format!("/proc/{}/cmdline", it.as_raw_nonzero()));
    let lines: Vec<_> = pids.iter().map(|it| read(it).unwrap()).collect();
    for pid in pids {
        // The process may have exited with its supervisor.
        let _ = kill_process(pid, Signal::KILL);
    }
    let line = lines.iter().find(|it| it.contains("\0backup\0")).unwrap();
    line.split_terminator('\0').skip(1).map(str::to_owned).collect()
}

mod soak {
    use super::*;

    #[test]
    fn continues_after_snapshot_from_future() {
        let Some(on) = &Local::new(Engine::Tofu) else { return };
        spec(on, "* * * * *", "retention = { last = 3, daily = 2 }");
        on.apply();
        on.etcdctl("a", &["put", "fruit", "apple"]);
        let first = manifests(on).remove(0).0;
        let tomorrow = first["taken"].as_i64().unwrap() + 24 * 3600;
        let dates =
            || manifests(on).iter().map(|it| it.0["taken"].as_i64().unwrap()).collect::<Vec<_>>();

        // libfaketime cannot be loaded into the static agent that hosts get.
        let mut service = Command::new("faketime");
        service.args(["-f", "+30d"]).arg(agents::built()).args(stop_service(on, "a"));
        service.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").stdout(Stdio::null()).process_group(0);
        let log = on.path("future.log");
        service.stderr(fs::File::create(&log).unwrap());
        let Ok(mut service) = service.spawn() else {
            return record_or_fail_in_ci(
                "faketime is not installed; `scripts/setup all` installs it",
            );
        };
        wait_for("a snapshot from the future", || dates().into_iter().find(|it| tomorrow < *it));
        // The service logs the snapshot after it has applied the retention.
        wait_for("the retention", || {
            fs::read_to_string(&log).unwrap().contains("saved snapshot").then_some(())
        });
        kill_process_group(Pid::from_child(&service), Signal::KILL).unwrap();
        service.wait().unwrap();
        assert!(
            manifests(on).iter().any(|it| it.0 == first),
            "the wrong clock has expired a snapshot"
        );

        on.etcdctl("a", &["put", "fruit", "pear"]);
        let before = dates();
        on.apply();
        let is_later = |it: &serde_json::Value| {
            it["slot"].is_i64() && !before.contains(&it["taken"].as_i64().unwrap())
        };
        wait_for("a scheduled snapshot", || manifests(on).into_iter().find(|it| is_later(&it.0)));
        on.plan().never_prints("is dated in the future");

        let restore =
            "restore = { generation = 1, directory = \"/srv/etcd\", discard_current_data = true }";
        let config = fs::read_to_string(on.path("main.tf")).unwrap();
        on.config(&config.replacen("members = {", &format!("{restore}\n  members = {{"), 1));
        on.apply();
        assert_eq!(on.etcdctl("a", &["get", "fruit", "--print-value-only"]), "pear");
    }
}
