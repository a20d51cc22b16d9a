//! The replacement of hosts that have just lost their power.

use std::thread::{scope, sleep};
use std::time::Duration;

use harness::engine::Engine;
use harness::lab::clients::{Clients, Place};
use harness::lab::stacked::Stacked;
use harness::release::Release;

/// The seconds between each loss and the apply.
const DELAYS: [u64; 10] = [2, 3, 4, 5, 6, 7, 9, 11, 13, 15];

/// The time in which the clients recover from the loss itself. No removal comes earlier, because the plan waits for the dead host.
const FAILOVER: Duration = Duration::from_secs(5);

/// The longest pause of a writer after that, in seconds.
const PAUSE: f64 = 1.5;

mod soak {
    use super::*;

    #[test]
    fn removes_dead_members_without_pause() {
        let Some(mut on) = Stacked::new(Engine::Terraform, 4) else { return };
        if let Some(release) = Release::requested() {
            on.use_release(&release);
        }
        // The last host is the spare one.
        let mut hosts = [0, 1, 2, 3];
        on.configure(&hosts[..3], &[], "");
        on.apply();
        let mut clients = Clients::start(&on.at.path("kubeconfig"), &Place::Outside);
        let mut pauses = Vec::new();
        for delay in DELAYS {
            on.until_balanced(&hosts[..3]);
            let dead = hosts[0];
            hosts.rotate_left(1);
            on.configure(&hosts[..3], &[dead], "");
            on.cut_power(dead);
            scope(|scope| {
                scope.spawn(|| {
                    sleep(FAILOVER);
                    clients.await_progress();
                    assert_eq!(clients.lap().lost, 0);
                });
                sleep(Duration::from_secs(delay));
                on.apply();
            });
            let lap = clients.lap();
            eprintln!("{delay} s after the loss: {lap:?}");
            assert!(0 < lap.writes && lap.lost == 0);
            pauses.push(lap.pauses.writers);
            on.rebuild(dead);
        }
        assert!(pauses.iter().all(|pause| *pause < PAUSE), "{pauses:?}");
    }
}
