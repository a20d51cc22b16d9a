//! Where things are on a node, and what they are to contain.

use std::net::SocketAddr;

use formats::service::{self, Definition, Service};
use planner::balancer::{
    Desired, Engine, Files, Interface, Network, Placement, Protocol, Proxy, Versions,
    address_change, change_unit, keepalived, proxy, proxy_services, proxy_unit, proxy_units, vrrp,
};
use planner::name::{ClusterName, Name, TextError};

use host::messages::Address;
use host::{File, HostName};

use crate::actions::stamp;

/// A host of the load balancer.
#[derive(Clone, Debug)]
pub struct HostLayout {
    /// The key of its node.
    pub key: Name,
    /// How errors call it.
    pub host: HostName,
    /// Where its node is to be.
    pub placement: Placement,
    engine: Engine,
    name: ClusterName,
    /// As binaries find them.
    reported: Files,
    /// As the agent finds them.
    files: Files,
}

/// What a node is to have.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) proxy: Proxy,
    /// Where a process has to listen from its start, for it gets the socket then. None: it binds itself.
    pub(super) listens: Option<Vec<SocketAddr>>,
    /// The CAs that checks trust.
    pub(super) ca: Option<File>,
    /// The file of the proxy.
    pub(super) config: File,
    /// That of keepalived.
    pub(super) vrrp: Option<File>,
    /// The units.
    pub(super) units: Vec<File>,
    /// That of the command for a node that has taken over.
    pub(super) hook: Option<File>,
    /// Where the virtual IP is to be.
    pub(super) interface: Option<Interface>,
    /// Whether keepalived or Nginx runs the agent as a binary that stays.
    pub(super) needs_probe: bool,
    /// Where it is.
    pub(super) probe: String,
}

impl Wanted {
    pub(super) fn files(&self) -> impl Iterator<Item = &File> {
        let some = self.ca.iter().chain([&self.config]).chain(&self.vrrp);
        some.chain(&self.units).chain(&self.hook)
    }

    /// Stands for what moves the virtual IP, and what follows it.
    pub(super) fn stamp(&self) -> [u8; 32] {
        let files: Vec<_> = self.vrrp.iter().chain(&self.hook).cloned().collect();
        stamp(&files)
    }
}

/// Returns the units of an engine, the proxy first.
pub(super) fn engine_units(engine: Engine, name: &ClusterName) -> Vec<String> {
    proxy_units(engine, name).iter().map(|it| format!("{it}.service")).collect()
}

pub(super) fn keepalived_unit(name: &ClusterName) -> String {
    format!("keepalived-{name}.service")
}

/// Returns the unit that runs `on_change`.
pub(super) fn hook_unit(name: &ClusterName) -> String {
    format!("{}.service", change_unit(name))
}

impl HostLayout {
    /// The host of the node `key`.
    ///
    /// # Errors
    /// A path below `root` is none that a file could hold.
    pub fn new(
        desired: &Desired,
        key: Name,
        host: HostName,
        placement: Placement,
        root: &str,
    ) -> Result<Self, TextError> {
        let (name, engine, is_local) = (desired.name.clone(), desired.engine, placement.is_local);
        let files = Files::new(&name, "", is_local)?;
        let reported = Files::new(&name, root, is_local)?;
        Ok(Self { key, host, placement, engine, name, reported, files })
    }

    /// On a host that keeps binaries in this directory.
    #[must_use]
    pub fn installed_in(self, binaries: &str) -> Self {
        let (files, reported) = (self.files, self.reported);
        let (files, reported) = (files.installed_in(binaries), reported.installed_in(binaries));
        Self { reported, files, ..self }
    }

    /// On a host where SELinux is enforcing, or not.
    pub(super) fn with_selinux(&self, is_enforcing: bool) -> Self {
        Self { reported: self.reported.clone().with_selinux(is_enforcing), ..self.clone() }
    }

    pub(super) fn reported(&self) -> &Files {
        &self.reported
    }

    pub(super) fn files(&self) -> &Files {
        &self.files
    }

    /// What is specified to serve there.
    pub(super) fn engine(&self) -> Engine {
        self.engine
    }

    pub(super) fn proxy_unit(&self) -> String {
        format!("{}.service", proxy_unit(self.engine, &self.name))
    }

    /// The units of an engine, the proxy first.
    pub(super) fn units(&self, engine: Engine) -> Vec<String> {
        engine_units(engine, &self.name)
    }

    pub(super) fn keepalived_unit(&self) -> String {
        keepalived_unit(&self.name)
    }

    /// What runs the command for a node that has taken over.
    pub(super) fn hook_unit(&self) -> String {
        hook_unit(&self.name)
    }

    /// Where the units lie that are specified, and those of the virtual IP.
    pub(super) fn unit_paths(&self) -> Vec<String> {
        let others = [self.keepalived_unit(), self.hook_unit()];
        let units = self.units(self.engine).into_iter().chain(others);
        units.map(|it| format!("/etc/systemd/system/{it}")).collect()
    }

    /// Where the virtual IP is to be: as it is written, otherwise the interface that has the address of the node and
    /// the network of the virtual IP. None: there is no such interface.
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
        let at = virtual_ip.address.address();
        let fits = |it: &&Address| {
            let own = it.address.parse().ok()?;
            let network = Network::new(own, u8::try_from(it.prefix).ok()?)?;
            (own == self.placement.address && network.has(at)).then_some(())
        };
        addresses.iter().find(|it| fits(it).is_some())?.interface.parse().ok()
    }

    /// By the addresses of the host and the versions of its binaries. Without an interface for the virtual IP there is nothing
    /// that moves it. None: no unit can hold the spec.
    pub(super) fn wanted(
        &self,
        desired: &Desired,
        addresses: &[Address],
        versions: Versions,
    ) -> Option<Wanted> {
        let file = |path: String, content: String| File {
            path,
            content: content.into_bytes(),
            mode: 0o644,
            ..File::default()
        };
        let unit = |service: Service| {
            let definition = Definition::new(service).ok()?;
            let path = format!("/etc/systemd/system/{}", definition.unit());
            Some(file(path, service::render_inline(&definition)))
        };
        let proxy = proxy(desired, &self.placement, versions, &self.reported);
        let ca = match &desired.check.protocol {
            Protocol::Https { ca, .. } => Some(file(self.files.ca(ca), ca.pem().to_owned())),
            Protocol::Tcp => None,
        };
        let services = proxy_services(desired, &self.reported).into_iter();
        let mut units = services.map(unit).collect::<Option<Vec<_>>>()?;
        let (mut moves, mut hook) = (None, None);
        // A host that is to leave has none.
        let interface = self.interface(desired, addresses);
        if let Some(interface) = &interface
            && let Some(text) = vrrp(desired, &self.key, interface, versions, &self.reported)
        {
            moves = Some(file(self.files.vrrp(), text));
            let own = self.placement.address;
            units.push(unit(keepalived(desired, own, interface, &self.reported)?)?);
            if let Some(service) = address_change(desired, &self.key, &self.reported) {
                hook = Some(unit(service)?);
            }
        }
        let config = file(self.files.proxy(self.engine), proxy.text.clone());
        let is_given = self.engine == Engine::Nginx && desired.virtual_ip.is_some();
        let listens = is_given.then(|| desired.binds(&self.placement));
        let needs_probe = self.engine == Engine::Nginx || moves.is_some();
        let vrrp = moves;
        Some(Wanted {
            proxy,
            listens,
            ca,
            config,
            vrrp,
            units,
            hook,
            interface,
            needs_probe,
            probe: self.files.probe(),
        })
    }
}
