//! What real Kubernetes clients see while an etcd member or a host fails, and during planned work.

mod nodes;
mod service;

use std::fs;
use std::time::{Duration, SystemTime};

use harness::engine::Engine;
use harness::guide::blocks;
use harness::lab::availability::{Fault, Outcome, Role, Trial};
use harness::lab::stacked::Stacked;
use harness::paths::repository;

const THREE: [usize; 3] = [0, 1, 2];

/// Longer than a controller survives without its lease.
const FAULT: Duration = Duration::from_secs(20);

/// Twice the aim of 3 s, because the machine may be busy. Without the proxy, writes fail for more than 20 s.
const FAILOVER: f64 = 6.0;

/// A lease that is not handed over stalls a controller for at least 13 s.
const HANDOVER: f64 = 10.0;

const PROXY: &str = "kube-etcd-proxy-prod";

#[track_caller]
fn assert_carries_on(outcome: &Outcome) {
    let (lap, pauses) = (&outcome.lap, &outcome.lap.pauses);
    let longest = [pauses.writers, pauses.watches, pauses.controller_manager, pauses.scheduler];
    assert!(longest.iter().chain([&lap.last_failure]).all(|it| *it < FAILOVER), "{outcome:?}");
    assert!(0 < lap.writes && outcome.exits == 0, "{outcome:?}");
}

#[track_caller]
fn assert_handed_over(outcome: &Outcome) {
    let pauses = &outcome.lap.pauses;
    assert!(pauses.controller_manager.max(pauses.scheduler) < HANDOVER, "{outcome:?}");
}

/// Returns a property of these units on the three hosts.
fn shown(on: &Stacked, units: &[&str], property: &str) -> [String; 3] {
    let command = format!("systemctl show --value -p {property} {}", units.join(" "));
    THREE.map(|host| on.lab.ssh(host, &command).split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Asserts that a cluster with these arguments of the module loses no write, connection or leader while its disks stall.
#[track_caller]
fn assert_rides_out(stall: Duration, arguments: &str) {
    let Some(on) = Stacked::new(Engine::Terraform, 3) else { return };
    on.configure(&THREE, &[], arguments);
    on.at.apply();
    let topology = on.topology(&THREE, &THREE);
    let mut trial = Trial::start(&topology);
    let began = SystemTime::now();
    let outcome = trial.slow_down_disks(stall, Duration::from_mins(1));

    let log = on.journal(&THREE, began);
    let count = |text: &str| log.matches(text).count();
    let (stalls, transfers) = (count("slow fdatasync"), count("starts to transfer leadership"));
    assert!(stalls >= 3, "etcd has logged {stalls} stalls");
    assert_eq!((transfers, outcome.cut, outcome.lap.failed), (0, 0, 0), "{outcome:?}");
    assert!(outcome.lap.writes > 0 && outcome.exits == 0, "{outcome:?}");
    on.at.plan_is_empty();
}

mod soak {
    use super::*;

    #[test]
    fn rides_out_slow_disks_with_long_election_timeout() {
        assert_rides_out(Duration::from_millis(2500), r#"etcd_election_timeout = "5s""#);
    }

    #[test]
    fn rides_out_long_stalls_with_settings_of_guide() {
        let page = fs::read_to_string(repository().join("docs/guides/failover.md")).unwrap();
        let arguments = blocks(&page, "### Disks that stall", "hcl")[0];
        assert_rides_out(Duration::from_secs(7), arguments);
    }

    #[test]
    fn carries_on_during_single_faults() {
        let Some(on) = Stacked::new(Engine::Terraform, 3) else { return };
        on.configure(&THREE, &[], "");
        on.at.apply_until_clean();
        on.status().succeeds().never_prints("etcd proxy");
        on.lab.assert_confined(0, &[PROXY]);
        let vital = ["etcd-prod", PROXY, "haproxy-prod", "keepalived-prod"];
        assert_eq!(shown(&on, &vital, "OOMScoreAdjust"), ["-999 -999 -999 -999"; 3]);

        let topology = on.topology(&THREE, &THREE);
        let mut trial = Trial::start(&topology);
        for (fault, role) in [
            (Fault::CutOff, Role::Follower),
            (Fault::Frozen, Role::Follower),
            (Fault::PowerLoss, Role::Leader),
        ] {
            let [during, after] = trial.inject(fault, role, FAULT);
            assert!(0 < during.cut, "no API server had to move: {during:?}");
            assert_carries_on(&during);
            assert_carries_on(&after);
        }
        on.at.plan_is_empty();

        let maintenance = |round| {
            format!(
                "maintenance = {{ triggers = {{ round = \"{round}\" }}, command = [\"true\"] }}"
            )
        };
        let (members, triggers) =
            (shown(&on, &["etcd-prod"], "MainPID"), r#"etcd_restart_triggers = { reason = "1" }"#);
        on.configure(&THREE, &[], &format!("{triggers}\n{}", maintenance(1)));
        let restarted = trial.during("etcd_restart_triggers", || drop(on.at.apply()));
        assert_handed_over(&restarted);
        assert!(
            restarted.exits == 0
                && shown(&on, &["etcd-prod"], "MainPID")
                    .iter()
                    .zip(&members)
                    .all(|it| it.0 != it.1)
        );
        on.configure(&THREE, &[], &format!("{triggers}\n{}", maintenance(2)));
        assert_handed_over(&trial.during("maintenance", || drop(on.at.apply())));

        drop(trial);
        on.at.destroy();
        assert_eq!(shown(&on, &[PROXY], "LoadState,MainPID"), ["0 not-found"; 3]);
        on.lab.ssh(0, &format!("test ! -e /var/lib/{PROXY} && test ! -e /run/{PROXY}"));
    }
}
