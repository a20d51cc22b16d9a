//! The paths of a node's files and units, and their desired contents.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use formats::balancer::Peers;
use formats::service::{self, AgentService, Definition, Secrets, Service};
use planner::launch::Launch;
use planner::load_balancer::{
    Desired, Engine, Files, Interface, Interfaces, Network, Placement, Protocol, Proxy, Versions,
    address_change, change_unit, keepalived, peers, proxy, proxy_services, proxy_unit, proxy_units,
    vrrp,
};
use planner::name::{ClusterName, Name, TextError};
use planner::unit_name::Program;
use serde::{Deserialize, Serialize};

use host::messages::Address;
use host::{File, HostName};

use crate::drivers::agent_service::{Installation, needrestart};
use crate::drivers::launches::launch;
use crate::drivers::services::unit_path;
use crate::drivers::stamp;

/// The paths and placement of one load balancer host.
#[derive(Clone, Debug)]
pub struct HostLayout {
    /// The key of the host's node.
    pub key: Name,
    /// The host's name in error messages.
    pub host: HostName,
    /// The network settings of the node.
    pub placement: Placement,
    engine: Engine,
    name: ClusterName,
    /// The paths as the programs see them, including the root of a local host.
    program_files: Files,
    /// The paths as the agent sees them, relative to its root.
    files: Files,
}

/// The settings of a proxy or of keepalived that a reload does not apply. Hosts store this type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StartSettings {
    /// The number of files that the clients of a proxy need.
    pub(super) open_files: u64,
}

/// The files and settings that a node should have.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) proxy: Proxy,
    /// The addresses whose sockets the proxy receives at its start. `None` if the proxy binds them itself.
    pub(super) listens: Option<Vec<SocketAddr>>,
    /// The CA bundle for health checks.
    pub(super) ca: Option<File>,
    /// The proxy's configuration file.
    pub(super) config: File,
    /// The configuration file of keepalived.
    pub(super) vrrp: Option<File>,
    /// The unit files of the proxy and of keepalived.
    pub(super) units: Vec<File>,
    /// The launch of each of those units, by its name.
    pub(super) launches: BTreeMap<String, Launch<StartSettings>>,
    /// The monitor. Nginx and keepalived use its copy of the agent too.
    pub(super) monitor: Installation,
    /// The service that runs `on_change`.
    pub(super) hook: Option<Installation>,
    /// The exception for needrestart, if the host has needrestart.
    pub(super) needrestart: Option<File>,
    /// The interface for the virtual IP.
    pub(super) interface: Option<Interface>,
    /// The settings with which the monitor talks to the other nodes. [`share_key`](super::perform::peers::share_key) sets their key.
    pub(super) peers: Option<Peers>,
}

impl Wanted {
    /// Lists the files that do not belong to a service of the agent.
    pub(super) fn files(&self) -> impl Iterator<Item = &File> {
        let some = self.ca.iter().chain([&self.config]).chain(&self.vrrp);
        some.chain(&self.units).chain(&self.needrestart)
    }

    /// Lists the services of the agent.
    pub(super) fn services(&self) -> impl Iterator<Item = &Installation> {
        [&self.monitor].into_iter().chain(&self.hook)
    }

    /// Returns a digest of keepalived's configuration and the `on_change` unit.
    pub(super) fn stamp(&self) -> [u8; 32] {
        let hook = self.hook.iter().flat_map(Installation::files);
        let files: Vec<_> = self.vrrp.iter().chain(hook).cloned().collect();
        stamp(&files)
    }
}

/// Returns the units of an engine, the proxy first.
pub(super) fn engine_units(engine: Engine, name: &ClusterName) -> Vec<String> {
    proxy_units(engine, name).iter().map(|it| format!("{it}.service")).collect()
}

pub(super) fn keepalived_unit(name: &ClusterName) -> String {
    Program::Keepalived.of(name).to_string()
}

/// Returns the unit that runs `on_change`.
pub(super) fn hook_unit(name: &ClusterName) -> String {
    format!("{}.service", change_unit(name))
}

/// Returns true if `other` is in the network of this address of a host.
pub(super) fn is_in_network(own: &Address, other: IpAddr) -> bool {
    network_of(own).is_some_and(|network| network.has(other))
}

pub(super) fn network_of(own: &Address) -> Option<Network> {
    Network::new(own.address.parse().ok()?, u8::try_from(own.prefix).ok()?)
}

impl HostLayout {
    /// Builds the layout for the host of the node `key`.
    ///
    /// # Errors
    /// Fails if a path below `root` cannot safely be written into a configuration file.
    pub fn new(
        desired: &Desired,
        key: Name,
        host: HostName,
        placement: Placement,
        root: &str,
    ) -> Result<Self, TextError> {
        let (name, engine, is_local) = (desired.name.clone(), desired.engine, placement.is_local);
        let files = Files::new(&name, "", is_local)?;
        let program_files = Files::new(&name, root, is_local)?;
        Ok(Self { key, host, placement, engine, name, program_files, files })
    }

    /// Sets the directory in which the host keeps installed binaries.
    #[must_use]
    pub fn installed_in(self, binaries: &str) -> Self {
        let (files, program_files) = (self.files, self.program_files);
        let (files, program_files) =
            (files.installed_in(binaries), program_files.installed_in(binaries));
        Self { program_files, files, ..self }
    }

    /// Returns a copy for a host on which SELinux is enforcing or not.
    pub(super) fn with_selinux(&self, is_enforcing: bool) -> Self {
        Self {
            program_files: self.program_files.clone().with_selinux(is_enforcing),
            ..self.clone()
        }
    }

    pub(super) fn program_files(&self) -> &Files {
        &self.program_files
    }

    pub(super) fn files(&self) -> &Files {
        &self.files
    }

    /// Returns the desired engine.
    pub(super) fn engine(&self) -> Engine {
        self.engine
    }

    pub(super) fn proxy_unit(&self) -> String {
        format!("{}.service", proxy_unit(self.engine, &self.name))
    }

    /// Returns the units of an engine, the proxy first.
    pub(super) fn units(&self, engine: Engine) -> Vec<String> {
        engine_units(engine, &self.name)
    }

    pub(super) fn keepalived_unit(&self) -> String {
        keepalived_unit(&self.name)
    }

    /// Returns the unit that runs `on_change`.
    pub(super) fn hook_unit(&self) -> String {
        hook_unit(&self.name)
    }

    /// Returns the file that keeps needrestart from restarting the load balancer.
    pub(super) fn needrestart(&self) -> File {
        let proxies = [Engine::Haproxy, Engine::Nginx].map(|it| self.units(it)).concat();
        let units = [proxies, vec![self.keepalived_unit(), self.hook_unit()]].concat();
        let content = format!(
            "# Written by terraform-provider-ha. A plan reports when these services need a restart.\n{}",
            needrestart::exception(&units)
        );
        let path = format!("{}/balancer-{}.conf", needrestart::DIRECTORY, self.name);
        File { path, content: content.into_bytes(), mode: 0o644, ..File::default() }
    }

    /// Returns the paths of the unit files of the desired engine, keepalived and `on_change`.
    pub(super) fn unit_paths(&self) -> Vec<String> {
        let others = [self.keepalived_unit(), self.hook_unit()];
        let units = self.units(self.engine).into_iter().chain(others);
        units.map(|it| unit_path(&it)).collect()
    }

    /// Returns the interface for the virtual IP: the configured one, or else the one that has the node's address in the virtual IP's
    /// network. Returns `None` if there is no such interface, or if the interface of an additional address is missing.
    pub(super) fn interface(&self, desired: &Desired, addresses: &[Address]) -> Option<Interface> {
        let virtual_ip = desired.virtual_ip.as_ref()?;
        let is_there = |it: &Interface| addresses.iter().any(|own| own.interface == it.as_str());
        if !virtual_ip.additional.values().filter_map(|it| it.interface.as_ref()).all(is_there) {
            return None;
        }
        let named = self.placement.interface.as_ref().or(virtual_ip.interface.as_ref());
        if let Some(named) = named {
            return is_there(named).then(|| named.clone());
        }
        let fits =
            |own: &&Address| self.is_own(own) && is_in_network(own, virtual_ip.address.address());
        addresses.iter().find(fits)?.interface.parse().ok()
    }

    fn is_own(&self, address: &Address) -> bool {
        address.address.parse() == Ok(self.placement.address)
    }

    /// Returns the interface that has the node's own address, unless the virtual IP is on that interface too.
    pub(super) fn second_interface(
        &self,
        desired: &Desired,
        addresses: &[Address],
    ) -> Option<Interface> {
        let own = addresses.iter().find(|address| self.is_own(address))?.interface.parse().ok()?;
        (own != self.interface(desired, addresses)?).then_some(own)
    }

    /// Renders the node's files for the host's addresses, program versions and agent. Omits keepalived if there is no interface for the
    /// virtual IP. Returns `None` if the spec cannot be written into a unit file.
    pub(super) fn wanted(
        &self,
        desired: &Desired,
        addresses: &[Address],
        bindings: Vec<Network>,
        versions: Versions,
        agent: [u8; 32],
    ) -> Option<Wanted> {
        let file = |path: String, content: String| File {
            path,
            content: content.into_bytes(),
            mode: 0o644,
            ..File::default()
        };
        let mut launches = BTreeMap::new();
        let mut unit = |service: Service, open_files: u64| {
            let definition = Definition::new(service).ok()?;
            let unit = file(unit_path(&definition.unit()), service::render(&definition));
            let mut launch =
                launch(StartSettings { open_files }, &definition, &Secrets::default(), [&unit]);
            if definition.name.starts_with(Engine::Nginx.program()) {
                // Nginx replaces its command line with a title.
                launch.arguments.clear();
            }
            launches.insert(definition.unit(), launch);
            Some(unit)
        };
        let proxy = proxy(desired, &self.placement, &self.program_files);
        let ca = match &desired.check.protocol {
            Protocol::Https { ca, .. } => Some(file(self.files.ca(ca), ca.pem().to_owned())),
            Protocol::Tcp => None,
        };
        let install = |kind, service| Installation::new(kind, service, self.files.probe()).ok();
        let [proxy_service, monitor] = proxy_services(desired, &self.program_files);
        let mut units = vec![unit(proxy_service, desired.open_files())?];
        let (mut moves, mut hook) = (None, None);
        // A host that is leaving gets no keepalived configuration.
        let interface = self.interface(desired, addresses);
        let interfaces = interface.clone().map(|virtual_ip| Interfaces {
            virtual_ip,
            own: self.second_interface(desired, addresses),
            bindings,
        });
        if let Some(interfaces) = &interfaces
            && let Some(text) = vrrp(desired, &self.key, interfaces, versions, &self.program_files)
        {
            moves = Some(file(self.files.vrrp(), text));
            let own = self.placement.address;
            let service = keepalived(desired, own, &interfaces.virtual_ip, &self.program_files)?;
            units.push(unit(service, 0)?);
            if let Some(service) = address_change(desired, &self.key, &self.program_files) {
                hook = Some(install(&AgentService::ADDRESS_CHANGE, service)?);
            }
        }
        let config = file(self.files.proxy(self.engine), proxy.text.clone());
        let is_given = self.engine == Engine::Nginx && desired.virtual_ip.is_some();
        let listens = is_given.then(|| desired.binds(&self.placement));
        let peers = moves.as_ref().and_then(|_| peers(desired, &self.key));
        let vrrp = moves;
        Some(Wanted {
            proxy,
            listens,
            ca,
            config,
            vrrp,
            units,
            launches,
            monitor: install(&AgentService::MONITOR, monitor)?.with_agent(agent),
            hook,
            needrestart: None,
            interface,
            peers,
        })
    }
}
