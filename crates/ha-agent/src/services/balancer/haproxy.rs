//! The monitor's control of HAProxy, through its admin socket. HAProxy chooses among the backends by its own checks, and the monitor
//! corrects it.
#![expect(clippy::disallowed_methods, reason = "connects to the sockets of the proxy")]

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::time::Duration;

use clients::haproxy::{Server, Status, order, status};
use formats::balancer::{ADMIN_SOCKET, BACKEND_SECTION, Checks};
use tokio::net::UnixStream;

/// The monitor's findings about the backends.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The backends that are marked as down now, which is the first step of a cut.
    pub(super) to_cut: BTreeSet<SocketAddr>,
    /// The backends that get `shutdown sessions` now, which is the second step of a cut.
    pub(super) to_shut_down: BTreeSet<SocketAddr>,
    /// The backends that get the weight 0 if another backend is available, because their hosts do not reach Services.
    pub(super) withheld: BTreeSet<SocketAddr>,
    /// The backends that pass the monitor's checks, but whose round-trip time is too long for HAProxy's checks.
    pub(super) distant: BTreeSet<SocketAddr>,
    /// The backends that pass the monitor's checks, however slowly.
    pub(super) answering: BTreeSet<SocketAddr>,
    /// True on a passive standby, whose HAProxy need not check the backends that are up. Each of its checks takes a TLS handshake.
    pub(super) is_passive: bool,
}

/// Returns true if a backend may fail HAProxy's checks only because of its round-trip time, although HAProxy can connect to it.
///
/// `check_duration` is the time of the monitor's check on a new connection, which takes three round trips. HAProxy's check must finish the
/// TLS handshake within one timeout.
pub(super) fn is_distant(checks: &Checks, check_duration: Duration) -> bool {
    let uses_tls = checks.page.is_some();
    let shortest_timeout =
        Duration::from_millis(checks.timeout.min(checks.interval).min(checks.connect));
    let may_time_out = check_duration > shortest_timeout;
    let can_connect = check_duration < 3 * Duration::from_millis(checks.connect);
    uses_tls && may_time_out && can_connect
}

/// Applies the findings to HAProxy. Returns true if HAProxy had a backend for new clients before that.
pub(super) async fn update(run_dir: &Path, findings: &Findings) -> io::Result<bool> {
    let status = status(connect(run_dir).await?, BACKEND_SECTION).await?;
    let commands = commands(&status, findings);
    if !commands.is_empty() {
        order(connect(run_dir).await?, &commands.join(";")).await?;
    }
    Ok(status.servers.values().any(is_in_service))
}

/// Connects through the directory's descriptor, because the path on a local host may be too long for a socket.
async fn connect(run_dir: &Path) -> io::Result<UnixStream> {
    let directory = File::open(run_dir)?;
    UnixStream::connect(format!("/proc/self/fd/{}/{ADMIN_SOCKET}", directory.as_raw_fd())).await
}

fn is_in_service(server: &Server) -> bool {
    server.is_up && !server.is_drained
}

/// Returns true if the server is up and has failed no check since. A server in the state `UP 1/2` is about to go down.
fn is_fully_up(server: &Server) -> bool {
    server.state == "UP"
}

/// Returns true if the server accepts new clients once the findings are applied.
fn stays_available(server: &Server, findings: &Findings) -> bool {
    is_in_service(server)
        && !findings.to_cut.contains(&server.endpoint)
        && !findings.withheld.contains(&server.endpoint)
}

/// Lists the commands that HAProxy needs. Those that cut connections come last, so that the clients find the right backends.
fn commands(status: &Status, findings: &Findings) -> Vec<String> {
    let is_any_available = status.servers.values().any(|it| stays_available(it, findings));
    let is_any_fully_up = status.servers.values().any(is_fully_up);
    let mut commands = Vec::new();
    let mut cut_commands = Vec::new();
    for (name, server) in &status.servers {
        let name = format!("{BACKEND_SECTION}/{name}");
        if findings.to_cut.contains(&server.endpoint) {
            cut_commands.push(format!("set server {name} health down"));
        }
        if findings.to_shut_down.contains(&server.endpoint) {
            cut_commands.push(format!("shutdown sessions server {name}"));
        }
        if server.is_drained {
            continue;
        }
        let should_withhold = is_any_available && findings.withheld.contains(&server.endpoint);
        if should_withhold != server.is_withheld {
            let weight = u8::from(!should_withhold);
            commands.push(format!("set weight {name} {weight}"));
        }
        commands.extend(health_command(&name, server, findings, is_any_fully_up));
    }
    commands.extend(cut_commands);
    commands
}

/// Returns the command that enables, disables or overrides HAProxy's own checks of a server, if one is needed.
fn health_command(
    name: &str,
    server: &Server,
    findings: &Findings,
    is_any_fully_up: bool,
) -> Option<String> {
    // For a distant backend, the monitor's checks replace those of HAProxy.
    if findings.distant.contains(&server.endpoint) {
        if server.is_up && !server.is_checked {
            return None;
        }
        return Some(format!("disable health {name};set server {name} health up"));
    }
    if !server.is_checked {
        if findings.is_passive && server.is_up {
            return None;
        }
        return Some(format!("enable health {name}"));
    }
    if findings.is_passive && is_fully_up(server) {
        return Some(format!("disable health {name}"));
    }
    // Under load, all backends may be too slow for HAProxy's checks, and HAProxy would then turn new clients away.
    if !is_any_fully_up && findings.answering.contains(&server.endpoint) {
        return Some(format!("set server {name} health up"));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, number], 6443))
    }

    /// Returns the commands for the servers a and b. Each is up or down, and may be withheld, drained or unchecked.
    fn commands_for(states: [&str; 2], findings: &Findings) -> String {
        let server = |(number, states): (u8, &str)| Server {
            endpoint: address(number),
            is_up: states.contains("up"),
            is_drained: states.contains("drained"),
            is_withheld: states.contains("withheld"),
            is_checked: !states.contains("unchecked"),
            sessions: 0,
            state: if states.contains("up") { "UP" } else { "DOWN" }.to_owned(),
            last_check: String::new(),
        };
        let servers = ["a", "b"].map(str::to_owned).into_iter().zip((1..).zip(states).map(server));
        commands(&Status { servers: servers.collect(), ..Status::default() }, findings).join(";")
    }

    #[test]
    fn withholds_only_while_another_is_available() {
        let mut findings = Findings { withheld: [address(1)].into(), ..Findings::default() };
        assert_eq!(commands_for(["up", "up"], &findings), "set weight back/a 0");
        assert_eq!(commands_for(["up withheld", "up"], &findings), "");
        assert_eq!(commands_for(["up withheld", "down"], &findings), "set weight back/a 1");
        assert_eq!(
            commands_for(["up withheld", "up drained unchecked"], &findings),
            "set weight back/a 1"
        );
        findings.to_cut.insert(address(2));
        assert_eq!(
            commands_for(["up withheld", "up"], &findings),
            "set weight back/a 1;set server back/b health down"
        );
    }

    #[test]
    fn ends_sessions_of_cut_backend() {
        let findings = Findings { to_shut_down: [address(2)].into(), ..Findings::default() };
        assert_eq!(commands_for(["up", "down"], &findings), "shutdown sessions server back/b");
    }

    #[test]
    fn keeps_slow_backend_if_haproxy_has_none() {
        let findings = Findings { answering: [address(1)].into(), ..Findings::default() };
        assert_eq!(commands_for(["down", "down"], &findings), "set server back/a health up");
        assert_eq!(commands_for(["down", "up"], &findings), "");
    }

    #[test]
    fn suspends_only_checks_that_pass() {
        let passive = Findings { is_passive: true, ..Findings::default() };
        assert_eq!(commands_for(["up", "down"], &passive), "disable health back/a");
        assert_eq!(
            commands_for(["up unchecked", "down unchecked"], &passive),
            "enable health back/b"
        );
        assert_eq!(
            commands_for(["up unchecked", "up"], &Findings::default()),
            "enable health back/a"
        );
    }

    #[test]
    fn checks_distant_backend_in_place_of_haproxy() {
        let findings = Findings { distant: [address(1)].into(), ..Findings::default() };
        assert_eq!(
            commands_for(["down", "up unchecked"], &findings),
            "disable health back/a;set server back/a health up;enable health back/b"
        );
        assert_eq!(commands_for(["up unchecked", "up"], &findings), "");
        let checks = Checks { connect: 300, ..Checks::of_api_servers(String::new()) };
        assert_eq!(
            [20, 450, 1000].map(|it| is_distant(&checks, Duration::from_millis(it))),
            [false, true, false]
        );
    }
}
