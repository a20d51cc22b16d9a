//! The facts requested from a host in one observation, and their interpretation by file and unit name.

use std::collections::BTreeMap;

use host::Host;
use host::messages::{self, FactsReply, FactsRequest, file};
use planner::load_balancer::{Desired, Engine, Install, Predecessor, Version, Versions};

use super::proxy_status::answer;
use crate::drivers::agent_service::needrestart;
use crate::drivers::load_balancer::layout::HostLayout;
use crate::drivers::stamp_path;

/// The directory of the proxy binaries.
const PROGRAMS: &str = "/usr/sbin";
pub(crate) const KEEPALIVED: &str = "/usr/sbin/keepalived";
/// The files that Nginx's stream module package installs, on Debian and on Fedora.
pub(crate) const MODULES: [&str; 2] = [
    "/usr/share/nginx/modules-available/mod-stream.conf",
    "/usr/share/nginx/modules/mod-stream.conf",
];

/// The size above which a file is not hashed. Only the binaries are larger, and only their presence matters.
const DIGEST_LIMIT: u64 = 1 << 20;

/// The state of a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Absent,
    Down,
    Alive,
}

/// The facts that a host has reported, with its layout.
pub(crate) struct HostFacts<'a> {
    pub(crate) layout: &'a HostLayout,
    pub(crate) facts: &'a FactsReply,
    /// The reported files, by path.
    pub(crate) files: BTreeMap<String, &'a messages::File>,
}

/// Builds the request for all facts except the CA file, whose path is determined after the reply.
pub(crate) fn request(layout: &HostLayout) -> FactsRequest {
    let (files, engine) = (layout.files(), layout.engine());
    let mut paths = [configs(layout, engine), configs(layout, engine.other())].concat();
    paths.extend(layout.unit_paths());
    paths.extend([files.vrrp(), stamp_path(&layout.keepalived_unit()), program(engine)]);
    paths.extend(layout.units(engine).iter().skip(1).map(|monitor| stamp_path(monitor)));
    paths.extend([files.probe(), needrestart::DIRECTORY.to_owned(), layout.needrestart().path]);
    paths.extend([KEEPALIVED].iter().chain(&MODULES).map(ToString::to_string));
    // A local host has no packages.
    let packages: &[&str] =
        if layout.placement.is_local { &[] } else { &["haproxy", "nginx", "keepalived"] };
    let address = vec![layout.keepalived_unit(), layout.hook_unit()];
    let units = [layout.units(engine), address, layout.units(engine.other())];
    FactsRequest {
        units: units.concat(),
        files: paths.into_iter().map(Into::into).collect(),
        packages: packages.iter().map(ToString::to_string).collect(),
        digest_limit: DIGEST_LIMIT,
        ..FactsRequest::default()
    }
}

pub(crate) fn program(engine: Engine) -> String {
    format!("{PROGRAMS}/{}", engine.program())
}

/// Returns the paths of an engine's configuration and of its last working copy.
fn configs(layout: &HostLayout, engine: Engine) -> [String; 2] {
    [layout.files().proxy(engine), layout.files().good(engine)]
}

/// Returns the versions of the installed packages.
pub(crate) fn versions(facts: &FactsReply) -> Versions {
    let version = |name: &str| {
        let package = facts.packages.iter().find(|it| it.name == name);
        package.and_then(|it| Version::of_package(&it.version))
    };
    let [haproxy, nginx, keepalived] = ["haproxy", "nginx", "keepalived"].map(version);
    Versions { haproxy, nginx, keepalived }
}

/// Returns the packages of an engine on a host. Debian has its own name for the package of the stream module.
pub(crate) fn packages(
    facts: &FactsReply,
    engine: Engine,
    has_keepalived: bool,
) -> Vec<&'static str> {
    let mut names = facts.os.iter().flat_map(|it| [&it.id].into_iter().chain(&it.like));
    let programs: &[_] = match engine {
        Engine::Haproxy => &["haproxy"],
        Engine::Nginx if names.any(|it| it == "debian") => &["nginx", "libnginx-mod-stream"],
        Engine::Nginx => &["nginx", "nginx-mod-stream"],
    };
    programs.iter().copied().chain(has_keepalived.then_some("keepalived")).collect()
}

impl HostFacts<'_> {
    pub(crate) fn has(&self, path: &str) -> bool {
        self.files.get(path).is_some_and(|it| it.kind() != file::Kind::Absent)
    }

    /// Returns a unit's state according to the service manager.
    pub(crate) fn unit(&self, name: &str) -> State {
        let unit = self.facts.units.iter().find(|it| it.name == name);
        match unit.map(|it| (it.load.as_str(), it.active.as_str())) {
            Some((_, "active" | "activating" | "reloading")) => State::Alive,
            None | Some(("not-found" | "masked", _)) => State::Absent,
            Some(_) => State::Down,
        }
    }

    /// Returns the unit of the engine's monitor if that is not running.
    pub(crate) fn stopped_auxiliary_unit(&self) -> Option<String> {
        let units = self.layout.units(self.layout.engine()).into_iter();
        units.skip(1).find(|it| self.unit(it) != State::Alive)
    }

    /// Returns true if our configuration for this engine exists. A unit alone proves nothing, because it may be foreign.
    fn has_engine(&self, engine: Engine) -> bool {
        configs(self.layout, engine).iter().any(|it| self.has(it))
    }

    /// Returns the state of the other engine on this host.
    pub(crate) async fn predecessor(&self, host: &Host) -> Predecessor {
        let engine = self.layout.engine().other();
        if !self.has_engine(engine) {
            return Predecessor::Absent;
        }
        let units = self.layout.units(engine);
        if units.first().is_none_or(|it| self.unit(it) != State::Alive) {
            return Predecessor::Stopped;
        }
        match answer(host, engine, self.layout.files()).await {
            Some(_) => Predecessor::Serving,
            None => Predecessor::Stuck,
        }
    }

    /// Returns the path of a foreign file that is in the way of one of ours.
    pub(crate) fn foreign(&self, has_record: bool, predecessor: Predecessor) -> Option<String> {
        let engine = self.layout.engine();
        let units = self.layout.unit_paths().into_iter();
        if !has_record {
            // Check the paths of both engines and of keepalived regardless of the spec: a foreign file would later be mistaken for our
            // leftover.
            let all = [configs(self.layout, engine), configs(self.layout, engine.other())];
            let all = all.into_iter().flatten().chain([self.layout.files().vrrp()]);
            return all.chain(units).find(|it| self.has(it));
        }
        // We write units after the configuration, so a unit without a configuration is not ours.
        let is_new = predecessor != Predecessor::Absent && !self.has_engine(engine);
        let own = self.layout.units(engine).len();
        units.take(own).find(|it| is_new && self.has(it))
    }

    /// Returns true if the required programs are installed. An Nginx that the user installed may have the stream module built in, which
    /// only its configuration check can reveal.
    pub(crate) fn has_programs(&self, desired: &Desired) -> bool {
        let has_module = desired.engine == Engine::Haproxy
            || desired.install == Install::Never
            || MODULES.iter().any(|it| self.has(it));
        self.layout.placement.is_local
            || self.has(&program(desired.engine))
                && has_module
                && (desired.virtual_ip.is_none() || self.has(KEEPALIVED))
    }

    /// Returns the packages to install.
    pub(crate) fn packages(&self, desired: &Desired) -> Vec<&'static str> {
        packages(self.facts, desired.engine, desired.virtual_ip.is_some())
    }

    /// Returns true if Nginx is already installed. A fresh installation would start it with the package's default site.
    pub(crate) fn has_nginx(&self) -> bool {
        self.has(&program(Engine::Nginx))
    }
}
