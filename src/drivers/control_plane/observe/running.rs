//! The settings of running processes, according to their launches and to their command lines.

use std::net::SocketAddr;

use formats::service::{self, Definition};
use planner::control_plane::{
    Component, Desired, Etcd, EtcdEndpoint, GENERATION, Keyring, Minors, Route, Settings, Spec,
    StartSettings, acting_minor, etcd_servers,
};
use planner::launch::Launched;

use super::host_facts::HostReply;

/// Returns `desired` with another etcd generation.
pub fn with_generation(desired: &Desired, generation: u64) -> Option<Desired> {
    let etcd = Etcd { generation, ..desired.etcd.clone() };
    Desired::new(Spec { etcd, ..Spec::clone(desired) }).ok()
}

/// Returns the value of a flag such as `--secure-port=`.
pub(crate) fn flag<'a>(arguments: &'a [String], prefix: &str) -> Option<&'a str> {
    arguments.iter().find_map(|it| it.strip_prefix(prefix))
}

/// Returns the address on which an API server with these arguments listens.
pub(crate) fn socket(arguments: &[String]) -> Option<SocketAddr> {
    let address = flag(arguments, "--bind-address=")?.parse().ok()?;
    Some(SocketAddr::new(address, flag(arguments, "--secure-port=")?.parse().ok()?))
}

/// Returns the minor version as which the API server in this unit acts.
pub(crate) fn minor_in_unit(unit: &Definition) -> Option<u16> {
    Some(acting_minor(unit.program.rsplit('/').nth(1)?.parse().ok()?, &unit.arguments))
}

/// Returns the generation of etcd's data for which this unit was written.
fn generation_in_unit(unit: &Definition) -> u64 {
    unit.environment.get(GENERATION).and_then(|it| it.parse().ok()).unwrap_or_default()
}

impl HostReply<'_> {
    /// Returns the arguments of the API server's process. They are empty if it has none.
    pub(crate) fn server_arguments(&self) -> &[String] {
        self.unit(Component::ApiServer).map(|it| it.arguments.as_slice()).unwrap_or_default()
    }

    /// Returns the minor versions of the API server according to the journal, the unit and the command line.
    pub(crate) fn minors(&self) -> Minors {
        let server = Component::ApiServer;
        let name = self.layout.reported().service(server);
        let unit = service::parse(&name, self.text(&self.layout.unit_path(server)), "").ok();
        // A process that has only just been forked does not have its arguments yet.
        let arguments = self.server_arguments();
        let version = self.runs(server).filter(|_| socket(arguments).is_some());
        let generation = self.run_config.desired.etcd.generation;
        Minors {
            recorded: self.host_state.minor,
            on_disk: unit.as_ref().and_then(minor_in_unit),
            running: version.map(|it| acting_minor(it, arguments)),
            predates_restore: unit.is_some_and(|it| generation_in_unit(&it) < generation),
        }
    }

    /// Returns the etcd members that the running API server uses, unless they are the desired ones.
    pub(crate) fn other_etcd_servers(&self) -> Option<Vec<EtcdEndpoint>> {
        let wanted = &self.run_config.desired.etcd.endpoints;
        let list = etcd_servers(self.server_arguments())?;
        let is_same = list.len() == wanted.len() && wanted.iter().all(|it| list.contains(it));
        (!is_same).then_some(list)
    }

    /// Returns the settings with which a component runs, apart from the list of etcd members. `route` is the desired route of the node.
    /// An API server takes the route through the proxy at its next start, but has to restart if it may no longer use the proxy.
    pub(crate) fn running(
        &self,
        component: Component,
        launched: &Launched<StartSettings>,
        keyring: &Keyring,
        route: Route,
    ) -> Settings {
        let (desired, found) = (&self.run_config.desired, launched.settings());
        let version = found.and_then(StartSettings::version).or(self.runs(component));
        let version = version.unwrap_or(desired.version);
        let wanted =
            StartSettings::new(desired, component, self.layout.placement, version, keyring);
        let loses_proxy =
            route == Route::Direct && Route::of(&launched.process().arguments) == Route::Proxy;
        let is_current = found == Some(&wanted) && launched.deviation().is_none() && !loses_proxy;
        Settings { version, is_current }.with_actual(self.runs(component))
    }
}
