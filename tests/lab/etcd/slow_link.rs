//! A new member that needs most of a minute to receive the database.

use std::time::SystemTime;

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster, UNPROTECTED};
use harness::versions::ETCD;

mod soak {
    use super::*;

    #[test]
    fn lets_slow_transfer_finish() {
        let Some(on) = Cluster::new(Engine::Tofu, 3) else { return };
        on.spec(ETCD, &ABC[..1], UNPROTECTED);
        on.at.apply();
        let value = "x".repeat(120_000);
        for number in 0..500 {
            on.etcdctl(0, &["put", &format!("key-{number}"), &value]);
        }
        on.lab.limit_rate(2, 10);
        let began = SystemTime::now();
        on.spec(ETCD, &ABC, &format!("{UNPROTECTED}\ntimeouts = {{ update = \"4m\" }}"));
        on.at.apply_until_clean();
        assert_eq!(on.members(2).into_values().collect::<Vec<_>>(), [false; 3]);
        let log = on.journal(&[2], began);
        assert_eq!(log.matches("\"receiving database snapshot\"").count(), 1, "{log}");
        assert_eq!(on.lab.ssh(2, "find /var/lib/etcd/prod/member/snap -name 'tmp*'"), "");
    }
}
