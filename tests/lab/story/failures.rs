//! The chapters in which a member or a host fails.

use std::time::Duration;

use harness::lab::control_plane::LIMIT;
use harness::processes::until_within;
use harness::run::Run;
use rustix::process::{Signal, kill_process};

use super::changes::SERVICES;
use super::{NAMES, PAUSE, Story, on_call, readme};

const CONTROLLERS: [&str; 2] = ["kube-controller-manager-prod", "kube-scheduler-prod"];

/// Freezes each member in turn, so that every connection to etcd is hit. The load balancers would hide an API server that hangs from
/// the clients, so each API server is also asked directly.
pub(super) fn survives_frozen_members(story: &mut Story) {
    let controllers = story.processes(&story.hosts, &CONTROLLERS);
    story.kubectl_on(story.hosts[0], "create configmap frozen").unwrap();
    for frozen in story.hosts.clone() {
        let (member, _) = story.cluster.lab.process(frozen, "etcd").unwrap();
        story.carries_on(|story| {
            kill_process(member, Signal::STOP).unwrap();
            for host in &story.hosts {
                let (name, frozen) = (NAMES[*host], NAMES[frozen]);
                let write = format!("annotate configmap frozen --overwrite {name}={frozen}");
                until_within(
                    Duration::from_secs_f64(PAUSE),
                    &format!("a write through {name} while etcd on {frozen} is frozen"),
                    || story.kubectl_on(*host, &write).ok(),
                );
            }
        });
        kill_process(member, Signal::CONT).unwrap();
        until_within(LIMIT, "the member is healthy again", || {
            story.cluster.try_etcdctl(frozen, &["endpoint", "health"]).ok()
        });
    }
    assert_eq!(story.processes(&story.hosts, &CONTROLLERS), controllers, "a controller exited");
    story.assert_whole();
}

/// Cuts the power of the host `a`, which holds the virtual IP.
pub(super) fn loses_power(story: &mut Story) {
    assert_eq!(story.cluster.holder(&[0, 1]), 0);
    story.carries_on(|story| {
        story.cluster.cut_power(0);
        story.cluster.holder(&[1]);
    });
    let report = story.cluster.status().fails();
    readme::assert_shows_status(&story.cluster, &report);
    assert_eq!(report.text.matches("Cause: ").count(), 1, "{}", report.text);
    story.assert_recorded("dead-host-status", &[("terraform-provider-ha status", &report)]);
    story.assert_recorded("dead-host-plan", &[("terraform plan", &story.cluster.run(&["plan"]))]);
    story.ledger.assert_complete();

    let colleague = on_call::connect(story, "on-call", 2);
    let cause =
        |report: &Run| report.text.lines().find(|it| it.starts_with("Cause: ")).map(str::to_owned);
    assert_eq!(cause(&colleague.run("status").exits_with(1)), cause(&report));
    story.on_call = Some(colleague);
}

/// Puts `d` in the place of the dead host, with the README's edit, one plan and one apply.
pub(super) fn replaces_host(story: &mut Story) {
    let survivors = story.processes(&[1, 2], &SERVICES);
    let edited = readme::edited_configuration(&story.cluster);
    story.cluster.config(&edited.replace("lost_hosts", "# lost_hosts"));
    story.cluster.plan_fails().prints("set `lost_hosts = [\"a\"]`");

    story.cluster.config(&edited);
    let plan =
        story.cluster.run(&["plan", "-out=plan"]).succeeds().never_prints("expected to fail");
    readme::assert_shows_plan(&story.cluster, &plan);
    story.carries_on(|story| {
        let apply = story.cluster.run(&["apply", "plan"]).succeeds();
        let mut warnings = [plan.warnings(), apply.warnings()].concat();
        warnings.retain(|title| !title.starts_with("Planned steps"));
        let expected = [
            "etcd cluster \"prod\": a cannot be checked: the host is down or cut off",
            "The machine of a was not cleaned up",
        ];
        story.assert_recorded(
            "replacement",
            &[("terraform plan -out=plan", &plan), ("terraform apply plan", &apply)],
        );
        assert_eq!(warnings, expected);
    });
    story.hosts = vec![1, 2, 3];
    story.assert_whole();
    assert_eq!(story.processes(&[1, 2], &SERVICES), survivors, "a service was restarted");

    let colleague = story.on_call.as_ref().unwrap();
    colleague
        .run("status")
        .succeeds()
        .prints(story.cluster.lab.address(3))
        .never_prints(story.cluster.lab.address(0));
    on_call::kubectl(story, colleague, "get namespaces");
}
