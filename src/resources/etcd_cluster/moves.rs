//! Changes of a member's address or SSH port, as far as a plan can tell them from the configuration and the state.

use planner::etcd::Desired;
use tfplugin::value::Value;

use super::model::{EtcdClusterModel, EtcdMemberModel, members};
use super::spec::placement;
use crate::attributes::hosts::is_one_machine;

/// Returns true if a member keeps its key and gets another address.
pub(super) fn changes_address(prior: Option<&EtcdClusterModel>, desired: &Desired) -> bool {
    prior.into_iter().flat_map(members).any(|(key, it)| {
        let before = it.host.known().and_then(|host| placement(key, host, &it.address).ok());
        let after = desired.members.iter().find(|(name, _)| name.as_str() == key.as_str());
        before.zip(after).is_some_and(|(before, (_, after))| before.address != after.address)
    })
}

/// Returns the key and the planned SSH port of each member whose port changes while both of its addresses stay the same.
pub(super) fn changed_ports(
    prior: Option<&EtcdClusterModel>,
    planned: &EtcdClusterModel,
) -> Vec<(String, Value<u16>)> {
    let changed = |(key, was): (&String, &EtcdMemberModel)| {
        let is = planned.members.known()?.get(key)?;
        let (before, after) = (was.host.known()?, is.host.known()?);
        let is_same = before.address == after.address
            && is_one_machine((&was.host, &was.address), (&is.host, &is.address));
        (is_same && before.port != after.port).then(|| (key.clone(), after.port.clone()))
    };
    prior.into_iter().flat_map(members).filter_map(changed).collect()
}

/// Returns `prior` with the [changed ports](changed_ports). A plan identifies machines by SSH address and port, and would otherwise
/// replace these members.
pub(super) fn with_planned_ports(
    prior: &EtcdClusterModel,
    planned: &EtcdClusterModel,
) -> EtcdClusterModel {
    let mut model = prior.clone();
    for (key, port) in changed_ports(Some(prior), planned) {
        if let Value::Known(all) = &mut model.members
            && let Some(Value::Known(host)) = all.get_mut(&key).map(|it| &mut it.host)
        {
            host.port = port;
        }
    }
    model
}
