//! The check that a new etcd CA is not also the CA of a control plane that uses the cluster.

use planner::control_plane::{SharedCa, is_new_ca, shares_ca};
use planner::pki::rotation::MAIN;

use crate::drivers::control_plane::ca_files;
use crate::drivers::etcd::observe::consumers::Recorded;
use crate::drivers::etcd::{ConnectFn, EtcdCluster, HostObservation};
use crate::engine::{Fleet, chain};

impl EtcdCluster<'_> {
    /// Returns a refusal if `ca.certificate` is new to the cluster and signs for one of its control planes. Changes nothing.
    ///
    /// A control plane that does not answer is not checked, so that it blocks no rotation. Its own plan warns later.
    pub async fn find_shared_ca(&mut self, reach: ConnectFn<'_>) -> Option<SharedCa> {
        let wanted = self.run_config.certificates.cas.get(MAIN)?.own.as_ref()?.certificate.clone();
        self.observe_hosts().await;
        let ours = || self.observations.values().filter(|it| it.is_ours());
        if !ours().filter_map(HostObservation::ca).all(|it| is_new_ca(&wanted, &it)) {
            return None;
        }
        for consumer in Recorded::on(self.observations.values()).details.0.into_values() {
            let Some(fleet) = reach(&consumer) else { continue };
            if shares_ca(&wanted, &read_cas(&fleet, &consumer.name).await) {
                return Some(SharedCa { control_plane: consumer.name });
            }
        }
        None
    }
}

/// Reads the CAs of a control plane, with their chains, from all of its nodes that answer.
async fn read_cas(fleet: &Fleet, control_plane: &str) -> String {
    let answers = fleet.observe(async |_, host| {
        let mut pem = String::new();
        for path in ca_files(control_plane) {
            pem += &String::from_utf8_lossy(&host.read(&path, 1 << 20).await?.content);
        }
        Ok(pem)
    });
    let mut all = String::new();
    for (host, answer) in answers.await {
        match answer {
            Ok(pem) => all += &pem,
            Err(error) => {
                tracing::warn!(%host, error = %chain(&error), "cannot read the control plane's CAs");
            }
        }
    }
    all
}
