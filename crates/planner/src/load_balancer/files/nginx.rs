//! The Nginx configuration and services. Nginx 1.18 and newer support all directives used (`docs/xml/nginx/changes.xml`).
//!
//! Nginx has no health checks, and can only bind to addresses that its host currently has. The agent therefore starts Nginx and passes
//! it the listening socket, and marks failing backends in the copy of the configuration that Nginx reads.

use std::net::SocketAddr;

use formats::nginx::{server, status};
use formats::service::{Hardening, Service, Signal};

use super::haproxy::{Digest, HEADER, Proxy};
use super::monitor::checks;
use super::units::{Files, PROXY_STOP_TIMEOUT, RESTART_DELAY, proxy_unit};
use crate::load_balancer::desired::engine::Engine;
use crate::load_balancer::desired::{Balance, Desired, Placement};

/// The maximum number of backends. The status response lists them all, and must fit into one configuration token of 4096 bytes
/// (`ngx_conf_read_token`).
pub(crate) const MAX_BACKENDS: usize = 30;

/// The includes that load the stream module on Debian and Fedora, unless it is built in. They are glob patterns, so a missing file is
/// not an error.
const MODULE: &str = "\
include /usr/share/nginx/modules-available/mod-stream.con[f];
include /usr/share/nginx/modules/mod-stream.con[f];
";

/// Renders a node's Nginx configuration. Nginx cannot change backends at runtime, so the digest includes them.
pub(crate) fn nginx(desired: &Desired, placement: &Placement, files: &Files) -> Proxy {
    let digest = Digest::of(&text(desired, placement, files, ""));
    Proxy { text: text(desired, placement, files, &digest.to_string()), digest }
}

/// Renders the file with a single worker, which is enough for API servers. One worker has an exact count of all connections, and each
/// reload leaves one old process behind instead of one per processor.
///
/// `limit_conn` leaves room for the liveness check. Its key is the worker, because the count of a killed worker is never lowered.
fn text(desired: &Desired, placement: &Placement, files: &Files, digest: &str) -> String {
    let (timeouts, listens) = (&desired.timeouts, desired.binds(placement));
    let balance = match desired.balance {
        Balance::Leastconn => "        least_conn;\n",
        Balance::Roundrobin => "",
        Balance::Source => "        hash $remote_addr consistent;\n",
    };
    let backends = || desired.backends.iter().map(|(name, endpoint)| (name.as_str(), *endpoint));
    let listen = |it: &SocketAddr| format!("        listen {it} so_keepalive=on;\n");
    let line = |(_, endpoint)| format!("        {}\n", server(endpoint));
    let servers: String = backends().map(line).collect();
    format!(
        "\
{HEADER}{checks}{MODULE}
daemon off;
pid {pid};
error_log stderr warn;
worker_processes 1;
worker_shutdown_timeout {drain};

events {{
    worker_connections {connections};
}}

stream {{
    limit_conn_zone $pid zone=clients:1m;

    upstream back {{
{balance}{servers}    }}

    server {{
{listen}        limit_conn clients {clients};
        limit_conn_log_level info;
        proxy_pass back;
        proxy_connect_timeout {connect};
        proxy_timeout {tunnel};
        proxy_socket_keepalive on;
    }}

    server {{
        listen unix:{alive};
        return {status};
    }}
}}
",
        checks = checks(desired, files).line(),
        pid = files.pid(),
        drain = timeouts.drain,
        connections = desired.open_files(),
        clients = desired.max_connections,
        connect = timeouts.connect,
        tunnel = timeouts.tunnel,
        alive = Files::ALIVE,
        listen = listens.iter().map(listen).collect::<String>(),
        status = status(digest, &listens, backends()),
    )
}

/// Returns the service of Nginx.
pub(crate) fn service(desired: &Desired, files: &Files) -> Service {
    let (config, run) = (files.proxy(Engine::Nginx), files.run());
    let name = proxy_unit(Engine::Nginx, files.name());
    let mut it = Service::new(&name, &format!("Nginx of {}", files.name()), &files.probe());
    it.arguments = ["nginx", "--config", &config, "--run", run].map(str::to_owned).to_vec();
    it.working_directory = Some(run.to_owned());
    it.runtime_directories = files.runtime_directories();
    it.reload = Some(Signal::Hup);
    it.open_files = Some(desired.open_files());
    (it.restart_delay, it.stop_timeout) = (RESTART_DELAY, PROXY_STOP_TIMEOUT);
    if !files.is_local() {
        it.after = vec!["network-online.target".to_owned()];
        it.wants.clone_from(&it.after);
        it.is_killed_last = true;
        it.hardening =
            [Hardening::Privileges, Hardening::System, Hardening::Home, Hardening::Temporary]
                .into();
        // Needed to bind low ports, switch user, and signal the unprivileged workers.
        let capabilities = ["CAP_NET_BIND_SERVICE", "CAP_SETUID", "CAP_SETGID", "CAP_KILL"];
        it.capabilities = Some(capabilities.map(str::to_owned).to_vec());
    }
    files.connecting(it)
}

#[cfg(test)]
mod tests {
    use formats::balancer::Capacity;
    use formats::service::{Definition, parse, render};

    use super::*;
    use crate::load_balancer::tests::samples::{files, local, spec, with_virtual_ip};
    use crate::load_balancer::{Spec, proxy_services};

    fn rendered(spec: Spec) -> Proxy {
        let desired = Desired::new(Spec { engine: Engine::Nginx, ..spec }).unwrap();
        let placement = desired.nodes.values().next().unwrap();
        nginx(&desired, placement, &files(&desired))
    }

    const WHOLE: &str = r#"# Written by terraform-provider-ha. The next apply undoes changes.
# Health checks: {"page":{"authority":"/etc/balancer-api/ca-874cdb61.crt","server_name":"kubernetes","path":"/readyz"},"interval":500,"fast_interval":250,"timeout":300,"fall":2,"rise":2,"connect":300}
include /usr/share/nginx/modules-available/mod-stream.con[f];
include /usr/share/nginx/modules/mod-stream.con[f];

daemon off;
pid /run/haproxy-api/pid;
error_log stderr warn;
worker_processes 1;
worker_shutdown_timeout 3600000ms;

events {
    worker_connections 16100;
}

stream {
    limit_conn_zone $pid zone=clients:1m;

    upstream back {
        least_conn;
        server 10.0.0.21:6443 max_fails=1 fail_timeout=1s;
        server 10.0.0.22:6443 max_fails=1 fail_timeout=1s;
        server 10.0.0.23:6443 max_fails=1 fail_timeout=1s;
    }

    server {
        listen 10.0.0.100:6443 so_keepalive=on;
        limit_conn clients 8000;
        limit_conn_log_level info;
        proxy_pass back;
        proxy_connect_timeout 300ms;
        proxy_timeout 14400000ms;
        proxy_socket_keepalive on;
    }

    server {
        listen unix:alive.sock;
        return "HTTP/1.0 200 OK\r\n\r\nDIGEST\n10.0.0.100:6443\ncp1 10.0.0.21:6443 up\ncp2 10.0.0.22:6443 up\ncp3 10.0.0.23:6443 up\n";
    }
}
"#;

    #[test]
    fn renders_readable_nginx_file() {
        let found = rendered(with_virtual_ip());
        assert_eq!(found.text, WHOLE.replace("DIGEST", &found.digest.to_string()));
        let fronts = vec!["10.0.0.100:6443".parse().unwrap()];
        assert_eq!(Capacity::of(&found.text), Some(Capacity { fronts, limit: 8000 }));
        let source = rendered(Spec { balance: Balance::Source, ..spec() }).text;
        assert!(source.contains("\n        hash $remote_addr consistent;\n        server "));
    }

    #[test]
    fn digest_covers_backends() {
        let mut fewer = spec();
        fewer.backends.pop_first();
        assert_ne!(rendered(fewer).digest, rendered(spec()).digest);
    }

    #[test]
    fn runs_nginx_and_checks_apart() {
        let units = |spec: Spec| {
            let desired = Desired::new(Spec { engine: Engine::Nginx, ..spec }).unwrap();
            proxy_services(&desired, &files(&desired)).map(|service| {
                let definition = Definition::new(service).unwrap();
                let text = render(&definition);
                assert_eq!(parse(&definition.name, &text, ""), Ok(definition.clone()));
                (definition.name.clone(), text)
            })
        };
        let [(nginx, text), (checks, checker)] = units(spec());
        assert_eq!((nginx.as_str(), checks.as_str()), ("nginx-api", "backend-checks-api"));
        let arguments = r#""--config" "/etc/balancer-api/nginx.conf" "--run" "/run/haproxy-api""#;
        let start = r#"ExecStart="/usr/local/lib/ha/probe-api/ha-agent""#;
        for line in [
            format!(r#"{start} "nginx" {arguments}"#),
            "RuntimeDirectory=haproxy-api".to_owned(),
            "WorkingDirectory=/run/haproxy-api".to_owned(),
            "ExecReload=/bin/kill -HUP $MAINPID".to_owned(),
            "LimitNOFILE=16100".to_owned(),
        ] {
            assert!(text.lines().any(|it| it == line), "{line} is not in {text}");
        }
        let line = format!(r#"{start} "check-backends" {arguments}"#);
        assert!(checker.lines().any(|it| it == line), "{line} is not in {checker}");
        // Stopping one service must not stop the other, and the runtime directory must stay writable for the checker.
        assert!(
            checker.contains("ReadWritePaths=\"/run\"\n") && !checker.contains("RuntimeDirectory")
        );
        let [(_, text), _] = units(local());
        assert!(text.contains(r#"ExecStart="/tmp/r/usr/local/lib/ha/probe-api/ha-agent" "nginx""#));
    }
}
