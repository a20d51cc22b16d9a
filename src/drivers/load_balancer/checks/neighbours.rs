//! Conflicts with the other load balancers on a host. They come from the nodes' own addresses, so listening does not reveal them.

use host::messages;
use planner::load_balancer::Rival;

use crate::drivers::load_balancer::RunConfig;
use crate::drivers::records::{LoadBalancerRecord, RecordType as _, resource_records};

/// Returns another load balancer among a host's records that has the desired virtual IP or router ID.
///
/// A conflict that the host has already is not returned, so that it blocks no repair.
pub(crate) fn rival(stored: &[messages::Record], run_config: &RunConfig) -> Option<Rival> {
    let wanted = run_config.desired.virtual_ip.as_ref()?;
    let address = wanted.address.address();
    let router_id = wanted.router_id.get();
    let mut rival = None;
    for record in resource_records(stored) {
        let Some(balancer) = LoadBalancerRecord::of(&record) else { continue };
        let has_address = balancer.virtual_ip() == Some(address);
        let has_router = balancer.has_router(router_id, address);
        if record.name == run_config.own.claim.name {
            if record.complete && has_address && has_router {
                return None;
            }
        } else if has_address || has_router {
            rival = Some(Rival { name: record.name, has_address });
        }
    }
    rival
}
