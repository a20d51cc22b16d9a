//! The systemd services of a node.

use std::time::Duration;

use formats::service::{Hardening, Service, trigger_variable};

use super::command_lines::flags;
use super::etcd_proxy::Route;
use super::layout::Layout;
use crate::control_plane::desired::Desired;
use crate::control_plane::desired::extra_args::Component;
use crate::control_plane::desired::version::Version;
use crate::host::Placement;

/// The variable that holds the etcd generation. A restore changes it and so restarts the process, whose caches are then invalid.
pub const GENERATION: &str = "HA_ETCD_GENERATION";

/// The time that an API server needs to stop after its shutdown delay: `--request-timeout` for requests in flight, plus a margin.
const REST_OF_STOP: Duration = Duration::from_secs(85);

/// The stop timeout of the controller manager and the scheduler, which have no clients to wait for. A hanging process is then killed.
const STOP: Duration = Duration::from_secs(20);

/// Returns the service definition of a component for this version.
pub fn service(
    desired: &Desired,
    component: Component,
    placement: Placement,
    version: Version,
    at: &Layout,
) -> Service {
    let name = at.service(component);
    let description = format!("{component} of {}", desired.name);
    let mut it = Service::new(&name, &description, &at.program(component, version));
    it.arguments = flags(desired, component, placement, at);
    it.arguments.extend(desired.emulation_flag(component, version));
    it.has_environment_file = true;
    let environment = desired.extras(component).environment.iter();
    it.environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    it.environment.extend(desired.extras(component).secrets.variable());
    it.environment.extend(trigger_variable(&desired.restart_triggers));
    if 0 < desired.etcd.generation {
        it.environment.insert(GENERATION.to_owned(), desired.etcd.generation.to_string());
    }
    // The unit does not use `Type=notify`: `systemctl start` would wait for etcd, and would report ready 1.2 s before `/readyz` does.
    it.open_files = Some(65_536);
    it.stop_timeout = match component {
        Component::ApiServer => desired.shutdown_delay + REST_OF_STOP,
        Component::ControllerManager | Component::Scheduler => STOP,
    };
    let uses_proxy = component == Component::ApiServer && desired.route == Route::Proxy;
    if placement.is_local {
        // The path of the proxy's socket is relative to this directory.
        it.working_directory =
            uses_proxy.then(|| format!("/{}", at.root().trim_start_matches('/')));
        return it;
    }
    let user = component.program().to_owned();
    (it.user, it.group) = (Some(user.clone()), Some(user));
    let network = || vec!["network-online.target".to_owned()];
    (it.after, it.wants) = (network(), network());
    if uses_proxy {
        // The order also keeps the proxy running while the API server stops at a shutdown.
        it.after.push(format!("{}.service", at.proxy()));
        it.wants.clone_from(&it.after);
    }
    it.hardening = Hardening::ALL.iter().copied().collect();
    it.capabilities = Some(Vec::new());
    it.avoids_inherited_proxy = true;
    it.is_killed_last = true;
    if component == Component::ApiServer {
        it.writable = vec![at.log().to_string()];
        // A clean-up or a tmpfs may have emptied `/var/log`.
        it.log_directories = vec![format!("kubernetes-{}", desired.name)];
        if desired.port < 1024 {
            it.capabilities = Some(vec!["CAP_NET_BIND_SERVICE".to_owned()]);
        }
    }
    it
}

#[cfg(test)]
mod tests {
    use formats::service::{Definition, Secrets, parse, render, render_environment};

    use super::*;
    use crate::control_plane::Spec;
    use crate::control_plane::tests::notation::spec;

    fn unit(component: Component, edit: impl Fn(&mut Spec)) -> String {
        let mut spec = spec("a", "1.34");
        edit(&mut spec);
        let desired = Desired::new(spec).unwrap();
        let root = if desired.nodes.values().all(|it| it.is_local) { "/tmp/a" } else { "" };
        let layout = Layout::new(&desired.name, root).unwrap();
        let placement = *desired.nodes.values().next().unwrap();
        let it = service(&desired, component, placement, desired.version, &layout);
        let definition = Definition::new(it).unwrap();
        let text = render(&definition);
        let environment = render_environment(&definition, &Secrets::default());
        assert_eq!(parse(&definition.name, &text, &environment).unwrap(), definition);
        text
    }

    const SCHEDULER: &str = r#"# Written by terraform-provider-ha. The next apply undoes changes.
[Unit]
Description=kube-scheduler of prod
After=network-online.target
Wants=network-online.target
StartLimitIntervalSec=0

[Service]
Type=simple
User=kube-scheduler
Group=kube-scheduler
Environment="HA_ETCD_GENERATION=2"
EnvironmentFile=-/etc/systemd/system/kube-scheduler-prod.env
ExecStart="/usr/local/lib/ha/kubernetes/1.34.4/kube-scheduler" "--kubeconfig=/etc/kubernetes-prod/scheduler.conf" "--authentication-kubeconfig=/etc/kubernetes-prod/scheduler.conf" "--authorization-kubeconfig=/etc/kubernetes-prod/scheduler.conf" "--bind-address=127.0.0.1" "--leader-elect=true" "--client-ca-file=/etc/kubernetes-prod/pki/ca.crt" "--requestheader-client-ca-file=/etc/kubernetes-prod/pki/front-proxy-ca.crt" "--tls-min-version=VersionTLS13" "--profiling=false"
Restart=always
RestartSec=1s
KillMode=mixed
KillSignal=SIGTERM
TimeoutStopSec=20s
LimitNOFILE=65536
OOMScoreAdjust=-999
LimitCORE=0
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
MemoryDenyWriteExecute=yes
CapabilityBoundingSet=
AmbientCapabilities=
# Traffic inside the cluster does not use an inherited proxy.
ExecStartPre=-+/bin/rm -f /run/ha-kube-scheduler-prod.no-proxy
ExecStartPre=-+/bin/sh "-c" "[ -z \"$$HTTPS_PROXY$$https_proxy$$HTTP_PROXY$$http_proxy\" ] || grep -Eqis '^(https?|no)_proxy=' \"$$2\" || echo \"NO_PROXY=$$1,$${NO_PROXY:-$$no_proxy}\" >\"$$0\"" "/run/ha-kube-scheduler-prod.no-proxy" "0.0.0.0/0,::/0,.svc" "/etc/systemd/system/kube-scheduler-prod.env"
EnvironmentFile=-/run/ha-kube-scheduler-prod.no-proxy
# Sandbox
LockPersonality=yes
PrivateDevices=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_NETLINK AF_UNIX
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=ENOSYS

[Install]
WantedBy=multi-user.target
"#;

    #[test]
    fn confines_service() {
        let found = unit(Component::Scheduler, |it| {
            it.tls_min_version = crate::control_plane::TlsVersion::V13;
            it.etcd.generation = 2;
            let written = [("GOGC".to_owned(), "50".to_owned())].into();
            it.scheduler.environment = crate::control_plane::Environment::new(written).unwrap();
        });
        assert_eq!(found, SCHEDULER);
    }

    #[test]
    fn gives_api_server_log_and_time_to_end() {
        let found = unit(Component::ApiServer, |it| {
            it.port = 443;
            it.shutdown_delay = Duration::from_secs(20);
        });
        for line in [
            "User=kube-apiserver",
            "TimeoutStopSec=105s",
            "ReadWritePaths=\"/var/log/kubernetes-prod\"",
            "LogsDirectory=kubernetes-prod",
            "AmbientCapabilities=CAP_NET_BIND_SERVICE",
        ] {
            assert!(found.lines().any(|it| it == line), "{line} is not in {found}");
        }
        assert!(!found.contains(GENERATION));
    }

    #[test]
    fn runs_local_service_as_user() {
        let found = unit(Component::ControllerManager, |it| {
            for placement in it.nodes.values_mut() {
                *placement = Placement { address: [127, 0, 0, 2].into(), is_local: true };
            }
        });
        assert!(!found.contains("User=") && !found.contains("ProtectSystem"), "{found}");
        assert!(found.contains("--kubeconfig=/tmp/a/etc/kubernetes-prod/controller-manager.conf"));
    }
}
