//! A test of `status` while hosts accept the login, but are too slow to be checked.

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster};
use harness::versions::ETCD;

/// Makes each call of systemctl take longer than a whole health check may.
const SLOW_DOWN: &str = "mv /usr/bin/systemctl /usr/bin/systemctl.fast \
    && printf '#!/bin/sh\\nsleep 28; exec /usr/bin/systemctl.fast \"$@\"\\n' >/usr/bin/systemctl \
    && chmod +x /usr/bin/systemctl";

mod soak {
    use super::*;

    #[test]
    fn neither_hides_nor_replaces_slow_hosts() {
        let Some(on) = &Cluster::new(Engine::Terraform, 3) else { return };
        on.spec(ETCD, &ABC, "");
        on.at.apply();
        on.lab.ssh(2, SLOW_DOWN);
        let status = on.at.status().fails().prints("Cause: c cannot be checked").prints("DEGRADED");
        status.prints("too slow").never_prints("lost_hosts");
        for host in [0, 1] {
            on.lab.ssh(host, SLOW_DOWN);
        }
        on.at
            .status()
            .fails()
            .prints("Cause: a, b, c cannot be checked")
            .never_prints("lost_hosts");
    }
}
