//! The removal of members whose hosts have just lost their power.
//!
//! The cluster has only etcd, so that the removal comes a few seconds after the start of the apply. It must come while the leader's write
//! to the dead host is blocked.

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use harness::engine::Engine;
use harness::lab::cluster::Cluster;
use harness::release::Release;
use harness::versions::ETCD;

/// The seconds between each loss and the apply.
const DELAYS: [u64; 10] = [2, 3, 4, 5, 6, 7, 9, 11, 13, 15];

/// The time in which etcd recovers from the loss itself. No removal comes earlier, because the plan waits for the dead host.
const FAILOVER: Duration = Duration::from_secs(5);

/// The longest that a write may take after that.
const PAUSE: Duration = Duration::from_millis(1500);

/// The size of each write. These writes fill the send buffer of the leader in about ten seconds.
const VALUE_BYTES: usize = 3 << 10;

const NAMES: [&str; 4] = ["h0", "h1", "h2", "h3"];

fn configure(on: &Cluster, hosts: &[usize], more: &str) {
    let members: Vec<_> = hosts.iter().map(|host| (NAMES[*host], *host)).collect();
    on.spec(ETCD, &members, more);
}

/// Cuts the power of `dead`, and applies after `delay`, while a client writes through `survivor`. Returns the duration of the slowest
/// write that has begun after the failover.
fn replace(on: &Cluster, dead: usize, survivor: usize, delay: Duration) -> Duration {
    let value = "x".repeat(VALUE_BYTES);
    on.cut_power(dead);
    let lost = Instant::now();
    scope(|scope| {
        let apply = scope.spawn(|| {
            sleep(delay);
            on.apply();
        });
        let mut slowest = None;
        while !apply.is_finished() {
            let began = Instant::now();
            let written = on.try_etcdctl(survivor, &["--command-timeout=3s", "put", "key", &value]);
            if lost + FAILOVER < began {
                slowest = slowest.max(Some(began.elapsed()));
                assert!(written.is_ok() || PAUSE < began.elapsed(), "{written:?}");
            }
        }
        slowest.unwrap()
    })
}

mod soak {
    use super::*;

    #[test]
    fn removes_dead_members_without_pause() {
        let Some(mut on) = Cluster::new(Engine::Terraform, NAMES.len()) else { return };
        if let Some(release) = Release::requested() {
            on.at.use_provider(release.provider(), release.agents());
            on.run(&["init"]).succeeds();
        }
        // The last host is the spare one.
        let mut hosts = [0, 1, 2, 3];
        configure(&on, &hosts[..3], "");
        on.apply();
        let mut pauses = Vec::new();
        for delay in DELAYS {
            let dead = hosts[0];
            hosts.rotate_left(1);
            configure(&on, &hosts[..3], &format!("lost_hosts = [{:?}]", NAMES[dead]));
            let pause = replace(&on, dead, hosts[0], Duration::from_secs(delay));
            eprintln!("{delay} s after the loss: the slowest write took {pause:.1?}");
            pauses.push(pause);
            on.rebuild(dead);
        }
        assert!(pauses.iter().all(|pause| *pause < PAUSE), "{pauses:.1?}");
    }
}
