//! The systemd services of a node and the paths of their files.

use std::net::IpAddr;
use std::time::Duration;

use formats::balancer::{ADMIN_SOCKET, ALIVE_SOCKET, PEERS, REPORT};
use formats::service::{AgentService, Hardening, Service, Signal, Start};

use super::monitor::{self, monitor_unit};
use super::nginx;
use crate::host::BINARIES;
use crate::load_balancer::desired::Desired;
use crate::load_balancer::desired::engine::Engine;
use crate::load_balancer::desired::value_types::{CaBundle, Interface};
use crate::name::{ClusterName, DirPath, Name, TextError};

/// The paths of a load balancer's files on a host. For a local host, each path is prefixed with the host's root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    name: ClusterName,
    root: String,
    directory: DirPath,
    run: DirPath,
    is_local: bool,
    binaries: String,
    enforces_selinux: bool,
}

impl Files {
    /// The name of HAProxy's admin socket. It is relative to the working directory, so that the root may exceed the length limit of a
    /// socket path.
    pub const ADMIN: &str = ADMIN_SOCKET;

    /// The name of the socket that answers liveness checks.
    pub const ALIVE: &str = ALIVE_SOCKET;

    /// Builds the paths for the named load balancer. `root` is empty unless the host is a local directory.
    ///
    /// # Errors
    /// Fails if `root` is not a path that can safely be written into a configuration file.
    pub fn new(name: &ClusterName, root: &str, is_local: bool) -> Result<Self, TextError> {
        let directory = format!("{root}/etc/balancer-{name}").parse()?;
        let run = format!("{root}/run/haproxy-{name}").parse()?;
        Ok(Self {
            name: name.clone(),
            root: root.to_owned(),
            directory,
            run,
            is_local,
            binaries: BINARIES.to_owned(),
            enforces_selinux: false,
        })
    }

    /// Sets the directory in which the host keeps installed binaries.
    #[must_use]
    pub fn installed_in(self, binaries: &str) -> Self {
        Self { binaries: binaries.to_owned(), ..self }
    }

    /// Sets whether SELinux is enforcing on the host.
    #[must_use]
    pub fn with_selinux(self, enforces_selinux: bool) -> Self {
        Self { enforces_selinux, ..self }
    }

    /// Returns the name of the load balancer.
    pub(crate) fn name(&self) -> &ClusterName {
        &self.name
    }

    /// Returns true if the host is a directory on this machine.
    pub(crate) fn is_local(&self) -> bool {
        self.is_local
    }

    /// Starts the service through `env` if SELinux is enforcing, so that it may open connections. The SELinux domains of keepalived and
    /// of the installed agent forbid that. Its other commands need `env` too: with `NoNewPrivileges`, systemd may not run `ip`.
    pub(crate) fn connecting(&self, mut service: Service) -> Service {
        if self.enforces_selinux {
            let program = std::mem::replace(&mut service.program, ENV.to_owned());
            service.arguments.insert(0, program);
            for command in service.start_pre.iter_mut().chain(&mut service.stop_post) {
                command.insert(0, ENV.to_owned());
            }
        }
        service
    }

    /// Returns the path of the proxy's configuration file.
    pub fn proxy(&self, engine: Engine) -> String {
        format!("{}/{}", self.directory, engine.config())
    }

    /// Returns the directory that holds all configuration files except the units.
    pub fn directory(&self) -> &str {
        self.directory.as_str()
    }

    /// Returns true if the provider may have written a file of this name into the directory, under any spec. An interrupted
    /// configuration check leaves a file that ends in `.new`.
    pub fn is_own(name: &str) -> bool {
        let name = name.strip_suffix(".new").unwrap_or(name);
        let label = name.strip_prefix("ca-").and_then(|it| it.strip_suffix(".crt"));
        let is_config = |it: Engine| name.strip_suffix(".good").unwrap_or(name) == it.config();
        is_config(Engine::Haproxy)
            || is_config(Engine::Nginx)
            || ["keepalived.conf", PEERS].contains(&name)
            || label.is_some_and(|hash| {
                hash.len() == 8 && hash.bytes().all(|it| it.is_ascii_hexdigit())
            })
    }

    /// Returns the path of the CA bundle for health checks. The name depends on the content, so that a rolled-back configuration still
    /// finds its own bundle.
    pub fn ca(&self, ca: &CaBundle) -> String {
        format!("{}/ca-{}.crt", self.directory, ca.label())
    }

    /// Returns the path of the copy of the last working configuration.
    pub fn good(&self, engine: Engine) -> String {
        format!("{}.good", self.proxy(engine))
    }

    /// Returns the path of keepalived's configuration file.
    pub fn vrrp(&self) -> String {
        format!("{}/keepalived.conf", self.directory)
    }

    /// Returns the path of the settings with which the monitor talks to the other nodes.
    pub fn peers(&self) -> String {
        format!("{}/{PEERS}", self.directory)
    }

    /// Returns the path of the monitor's report.
    pub fn report(&self) -> String {
        format!("{}/{REPORT}", self.run)
    }

    /// Returns the path of the permanently installed agent binary, which services run.
    pub fn probe(&self) -> String {
        format!(
            "{}{}",
            self.root,
            AgentService::MONITOR.program(&self.binaries, Some(self.name.as_str()))
        )
    }

    /// Returns the proxy's runtime directory. Both engines use the same one, so that keepalived's liveness check stays valid when the
    /// engine changes.
    pub fn run(&self) -> &str {
        self.run.as_str()
    }

    /// Returns the name of the runtime directory, relative to `/run`.
    pub(crate) fn runtime_directories(&self) -> Vec<String> {
        vec![format!("haproxy-{}", self.name)]
    }

    /// Returns the path of the main process's PID file.
    pub(crate) fn pid(&self) -> String {
        format!("{}/pid", self.run)
    }

    /// Returns the absolute path of the admin socket.
    pub fn admin(&self) -> String {
        format!("{}/{}", self.run, Self::ADMIN)
    }

    /// Returns the absolute path of the liveness socket.
    pub fn alive(&self) -> String {
        format!("{}/{}", self.run, Self::ALIVE)
    }
}

/// A launcher for other binaries that has no SELinux domain of its own.
const ENV: &str = "/usr/bin/env";

/// The restart delay of a proxy. It is short, because clients are not served until the proxy runs again.
pub(crate) const RESTART_DELAY: Duration = Duration::from_millis(200);

/// The descriptors that HAProxy reserves beyond those that it needs for its clients: three for each processor, and two for each other
/// connection.
const SPARE_FILES: u64 = 1900;

/// The stop timeout of a proxy, which normally stops its processes immediately.
pub(crate) const PROXY_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The stop timeout of keepalived, which normally resigns and exits. Hung processes are killed after it, because the address stays on
/// the node until all of them have exited.
const KEEPALIVED_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the name of the proxy's unit, such as `haproxy-api`. It is distinct from any other proxy unit on the host.
pub fn proxy_unit(engine: Engine, name: &ClusterName) -> String {
    format!("{}-{name}", engine.program())
}

/// Returns the names of an engine's units: the proxy and its monitor.
pub fn proxy_units(engine: Engine, name: &ClusterName) -> [String; 2] {
    [proxy_unit(engine, name), monitor_unit(engine, name)]
}

/// Returns the service definitions of the desired engine, in the order of [`proxy_units`].
pub fn proxy_services(desired: &Desired, files: &Files) -> [Service; 2] {
    let proxy = match desired.engine {
        Engine::Haproxy => haproxy(desired, files),
        Engine::Nginx => nginx::service(desired, files),
    };
    [proxy, monitor::service(desired, files)]
}

/// Returns the HAProxy service. Its master process replaces the workers, and each new worker inherits the listening sockets.
fn haproxy(desired: &Desired, files: &Files) -> Service {
    let name = proxy_unit(Engine::Haproxy, &files.name);
    let mut it = Service::new(&name, &format!("HAProxy of {}", files.name), "/usr/sbin/haproxy");
    let config = files.proxy(Engine::Haproxy);
    it.arguments = ["-Ws", "-f", &config, "-p", &files.pid()].map(str::to_owned).to_vec();
    it.working_directory = Some(files.run.to_string());
    it.runtime_directories = files.runtime_directories();
    it.start = Start::Notify;
    it.reload = Some(Signal::Usr2);
    it.open_files = Some(desired.open_files() + SPARE_FILES);
    (it.restart_delay, it.stop_timeout) = (RESTART_DELAY, PROXY_STOP_TIMEOUT);
    if !files.is_local {
        it.after = vec!["network-online.target".to_owned()];
        it.wants.clone_from(&it.after);
        it.is_killed_last = true;
        it.hardening =
            [Hardening::Privileges, Hardening::System, Hardening::Home, Hardening::Temporary]
                .into();
        if files.enforces_selinux {
            // With `NoNewPrivileges`, HAProxy could not enter its SELinux domain, and so could not connect to any backend.
            it.hardening.remove(&Hardening::Privileges);
        }
        // Needed to bind low ports, switch user, chroot into an empty directory, and signal the unprivileged workers.
        let capabilities =
            ["CAP_NET_BIND_SERVICE", "CAP_SETUID", "CAP_SETGID", "CAP_SYS_CHROOT", "CAP_KILL"];
        it.capabilities = Some(capabilities.map(str::to_owned).to_vec());
    }
    it
}

/// Returns the keepalived service, or `None` if the spec has no virtual IP. The service removes the address whenever keepalived exits,
/// because no other node could remove it.
///
/// The service waits until the host has its `own` address, however long after boot that takes. keepalived opens its receiving socket
/// only once, and does not retry if the address was missing.
pub fn keepalived(
    desired: &Desired,
    own: IpAddr,
    interface: &Interface,
    files: &Files,
) -> Option<Service> {
    let virtual_ip = desired.virtual_ip.as_ref()?;
    let name = format!("keepalived-{}", files.name);
    let run = format!("/run/{name}");
    let mut it =
        Service::new(&name, &format!("keepalived of {}", files.name), "/usr/sbin/keepalived");
    it.arguments = vec![
        "--dont-fork".to_owned(),
        // If a child process dies, keepalived exits entirely, which releases the address.
        "--dont-respawn".to_owned(),
        "--log-console".to_owned(),
        "--vrrp".to_owned(),
        format!("--use-file={}", files.vrrp()),
        format!("--pid={run}/pid"),
        format!("--vrrp_pid={run}/vrrp.pid"),
    ];
    it.runtime_directories = vec![name];
    it.reload = Some(Signal::Hup);
    it.stop_timeout = KEEPALIVED_STOP_TIMEOUT;
    let proxy = proxy_unit(desired.engine, &files.name);
    it.after = ["network-online.target", &format!("{proxy}.service")].map(str::to_owned).to_vec();
    it.wants = vec!["network-online.target".to_owned()];
    it.is_killed_last = true;
    it.hardening = Hardening::ALL.iter().copied().collect();
    // Needed to set and announce addresses, to run and kill the probe as another user, and to lock memory.
    let capabilities =
        ["CAP_NET_ADMIN", "CAP_NET_RAW", "CAP_SETUID", "CAP_SETGID", "CAP_KILL", "CAP_IPC_LOCK"];
    it.capabilities = Some(capabilities.map(str::to_owned).to_vec());
    let additional = virtual_ip.additional.values();
    let additional = additional.map(|it| (it.address, it.interface.as_ref().unwrap_or(interface)));
    let all = [(virtual_ip.address, interface)].into_iter().chain(additional);
    it.stop_post = all.map(|(it, interface)| flush(it.address(), interface)).collect();
    let await_own = vec![files.probe(), "await-address".to_owned(), own.to_string()];
    it.start_pre = [await_own].into_iter().chain(it.stop_post.iter().cloned()).collect();
    Some(files.connecting(it))
}

/// Returns the command that removes an address. Unlike `del`, `flush` succeeds if the address is absent.
fn flush(at: IpAddr, interface: &Interface) -> Vec<String> {
    let (family, whole) = if at.is_ipv4() { ("-4", 32) } else { ("-6", 128) };
    let to = format!("{at}/{whole}");
    let words =
        ["/sbin/ip", family, "address", "flush", "dev", interface.as_str(), "to", to.as_str()];
    words.map(str::to_owned).to_vec()
}

/// Returns the name of the unit that runs `on_change`, such as `address-change-api`.
pub fn change_unit(name: &ClusterName) -> String {
    format!("address-change-{name}")
}

/// Returns the service that runs `on_change` on the holder of the virtual IP, or `None` if no command is configured. It is independent
/// of keepalived, so the command cannot delay a failover.
pub fn address_change(desired: &Desired, key: &Name, files: &Files) -> Option<Service> {
    let virtual_ip = desired.virtual_ip.as_ref()?;
    let (at, name) = (virtual_ip.address.address(), change_unit(&files.name));
    let command = virtual_ip.on_change.as_ref()?.on(at, key);
    let about = format!("on_change of {}", files.name);
    let mut it =
        AgentService::ADDRESS_CHANGE.service(&name, &about, &files.probe(), files.is_local);
    it.arguments.push(at.to_string());
    it.arguments.extend(command);
    it.after = vec!["network-online.target".to_owned()];
    it.wants.clone_from(&it.after);
    Some(files.connecting(it))
}

#[cfg(test)]
mod tests {
    use formats::service::{Definition, parse, render};

    use super::*;
    use crate::load_balancer::tests::samples::{files, local, spec, with_virtual_ip};
    use crate::load_balancer::{Command, Spec};

    fn text(service: Service) -> String {
        let definition = Definition::new(service).unwrap();
        let text = render(&definition);
        assert_eq!(parse(&definition.name, &text, ""), Ok(definition));
        text
    }

    fn unit(spec: Spec) -> String {
        let desired = Desired::new(spec).unwrap();
        text(haproxy(&desired, &files(&desired)))
    }

    #[test]
    fn limits_files_and_rights() {
        let found = unit(spec());
        for line in [
            r#"ExecStart="/usr/sbin/haproxy" "-Ws" "-f" "/etc/balancer-api/haproxy.cfg" "-p" "/run/haproxy-api/pid""#,
            "Type=notify",
            "WorkingDirectory=/run/haproxy-api",
            "RuntimeDirectory=haproxy-api",
            "ExecReload=/bin/kill -USR2 $MAINPID",
            "Restart=always",
            "RestartSec=200ms",
            "TimeoutStopSec=10s",
            "LimitNOFILE=18000",
            "ProtectSystem=strict",
            "CapabilityBoundingSet=CAP_NET_BIND_SERVICE CAP_SETUID CAP_SETGID CAP_SYS_CHROOT CAP_KILL",
        ] {
            assert!(found.lines().any(|it| it == line), "{line} is not in {found}");
        }
        let found = unit(local());
        assert!(found.contains("\"/tmp/r/etc/balancer-api/haproxy.cfg\""), "{found}");
        assert!(!found.contains("Capability") && !found.contains("Protect"), "{found}");
    }

    #[test]
    fn stops_address_with_keepalived() {
        let interface = "eth0".parse().unwrap();
        let desired = Desired::new(with_virtual_ip()).unwrap();
        let own = [10, 0, 0, 11].into();
        let found = text(keepalived(&desired, own, &interface, &files(&desired)).unwrap());
        let probe = files(&desired).probe();
        let awaits = format!("ExecStartPre=\"{probe}\" \"await-address\" \"10.0.0.11\"\n");
        assert!(found.contains(&format!("{awaits}ExecStartPre=\"/sbin/ip\"")), "{found}");
        let flush = r#""/sbin/ip" "-4" "address" "flush" "dev" "eth0" "to" "10.0.0.100/32""#;
        for line in [
            format!("ExecStartPre={flush}"),
            format!("ExecStopPost={flush}"),
            "ExecReload=/bin/kill -HUP $MAINPID".to_owned(),
            "TimeoutStopSec=2s".to_owned(),
            "After=network-online.target haproxy-api.service".to_owned(),
        ] {
            assert!(found.lines().any(|it| it == line), "{line} is not in {found}");
        }
        let desired = Desired::new(spec()).unwrap();
        assert_eq!(keepalived(&desired, own, &interface, &files(&desired)), None);
    }

    #[test]
    fn passes_holder_to_command() {
        let mut spec = with_virtual_ip();
        let command = ["/bin/move ip", "{address}", "$(id)%h", "{host}"].map(str::to_owned);
        spec.virtual_ip.as_mut().unwrap().on_change = Command::new(&command).ok();
        let desired = Desired::new(spec).unwrap();
        let key = "lb2".parse().unwrap();
        let service = address_change(&desired, &key, &files(&desired)).unwrap();
        let expected =
            ["follow-address", "10.0.0.100", "/bin/move ip", "10.0.0.100", "$(id)%h", "lb2"];
        assert_eq!(service.arguments, expected);
        text(service);
        let desired = Desired::new(with_virtual_ip()).unwrap();
        assert_eq!(address_change(&desired, &key, &files(&desired)), None);
    }

    #[test]
    fn starts_services_with_selinux() {
        let desired = Desired::new(with_virtual_ip()).unwrap();
        let (own, interface) = ([10, 0, 0, 11].into(), "eth0".parse().unwrap());
        for is_enforcing in [false, true] {
            let files = files(&desired).with_selinux(is_enforcing);
            let proxy = text(proxy_services(&desired, &files)[0].clone());
            assert_eq!(proxy.contains("NoNewPrivileges"), !is_enforcing, "{proxy}");
            let found = text(keepalived(&desired, own, &interface, &files).unwrap());
            let env = if is_enforcing { "\"/usr/bin/env\" " } else { "" };
            for line in [
                format!("\nExecStartPre={env}\"{}\" \"await-address\" ", files.probe()),
                format!("\nExecStopPost={env}\"/sbin/ip\" "),
                format!("\nExecStart={env}\"/usr/sbin/keepalived\" \"--dont-fork\" "),
            ] {
                assert!(found.contains(&line), "{line} is not in {found}");
            }
            // These services connect to the API servers, or to whatever the user's command contacts.
            let mut nginx = Spec { engine: Engine::Nginx, ..with_virtual_ip() };
            nginx.virtual_ip.as_mut().unwrap().on_change =
                Command::new(&["/bin/x".to_owned()]).ok();
            let desired = Desired::new(nginx).unwrap();
            let mut services = proxy_services(&desired, &files).to_vec();
            services.extend(address_change(&desired, &"lb1".parse().unwrap(), &files));
            assert_eq!(services.len(), 3);
            for found in services.into_iter().map(text) {
                let line = format!("\nExecStart={env}\"{}\" ", files.probe());
                assert!(found.contains(&line), "{line} is not in {found}");
            }
        }
    }

    #[test]
    fn refuses_special_root() {
        let name = "api".parse().unwrap();
        for root in ["/a b", "/a\n", "/a#", "/a%", "/a/../b", "a"] {
            assert!(Files::new(&name, root, true).is_err(), "{root:?}");
        }
    }
}
