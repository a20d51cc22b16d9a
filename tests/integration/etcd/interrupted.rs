//! Tests of an interrupted apply whose configuration change is then reverted.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;
use std::time::Duration;

use harness::local_etcd::Local;
use harness::local_hosts::processes_of;
use harness::processes::{Running, children, until, until_within};
use harness::run::Run;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::engines::for_each_engine;

for_each_engine! {
    with Local::new;
    cleans_up_after_interrupt: terraform in ci, tofu in soak;
    cleans_up_after_killed_provider: terraform in soak;
}

const LIMIT: Duration = Duration::from_mins(3);
const REST: &str = "deletion_protection = false\n  on_destroy = \"purge\"";
const OTHER: &str =
    "deletion_protection = false\n  on_destroy = \"purge\"\n  election_timeout = \"2s\"";

/// Starts an apply that scales one member to three, and freezes the first learner as soon as it runs, so that it is not promoted.
fn apply_until_learner_runs(on: &Local) -> (Running, Pid) {
    on.spec(&["a"], REST);
    on.apply_until_clean();
    on.spec(&["a", "b", "c"], REST);
    let log = on.path("interrupted.log");
    let mut command = on.command(&["apply", "-auto-approve"]);
    command.env("TF_LOG_PROVIDER", "INFO").env("TF_LOG_PATH", &log);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let running = Running::new(command.spawn().unwrap());
    until_within(LIMIT, "the addition of the learner", || {
        let log = fs::read_to_string(&log).unwrap_or_default();
        log.contains("add b as a learner").then_some(())
    });
    let flag = format!("--data-dir={}/", on.root("b").display());
    // The agent's launcher has the same arguments until it executes etcd.
    let find = || processes_of(&flag).into_iter().find(|it| !it.1.starts_with("ha-agent"));
    let learner = until("the start of the learner", find).0;
    kill_process(learner, Signal::STOP).unwrap();
    (running, learner)
}

/// Resumes the frozen learner, and waits until it has joined the cluster.
fn resume(on: &Local, learner: Pid) {
    kill_process(learner, Signal::CONT).unwrap();
    until("the name of the learner in the member list", || {
        on.etcdctl("a", &["member", "list"]).contains(", b, ").then_some(())
    });
}

fn pid(number: u32) -> Pid {
    Pid::from_raw(number.try_into().unwrap()).unwrap()
}

fn cleans_up_after_interrupt(on: &Local) {
    let (running, learner) = apply_until_learner_runs(on);
    kill_process_group(pid(running.pid()), Signal::INT).unwrap();
    Run::new("interrupted", &running.end_within(LIMIT)).fails();
    resume(on, learner);
    assert!(on.etcdctl("a", &["member", "list"]).contains(", true"), "there is no learner");

    // Revert the configuration, so that it matches the state again.
    on.spec(&["a"], REST);
    on.plan()
        .prints("b: an interrupted apply left this host partly set up")
        .prints("remove the learner b")
        .prints("stop etcd on b permanently and delete its data");
    on.spec(&["a"], OTHER);
    on.apply_until_clean();
    assert_eq!(on.etcdctl("a", &["member", "list"]).lines().count(), 1);
    for node in ["b", "c"] {
        assert!(on.processes(node, "etcd").is_empty(), "{node}");
        assert!(!on.root(node).join("etc/etcd-prod").exists(), "{node} has keys");
    }
    on.destroy();
}

/// A killed provider saves no state, so only the cluster's member list reveals the learner.
fn cleans_up_after_killed_provider(on: &Local) {
    let (running, learner) = apply_until_learner_runs(on);
    for provider in children(running.pid()) {
        // The process may have exited already.
        let _ = kill_process(pid(provider), Signal::KILL);
    }
    Run::new("killed", &running.end_within(LIMIT));
    resume(on, learner);
    on.spec(&["a"], REST);
    on.plan()
        .prints("b: an interrupted apply left this learner at https://")
        .prints("remove the learner b");
    on.apply_until_clean();
    assert_eq!(on.etcdctl("a", &["member", "list"]).lines().count(), 1);
    on.destroy();
}
