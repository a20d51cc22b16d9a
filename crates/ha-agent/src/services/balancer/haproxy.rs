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
    /// The backends that lose their clients.
    pub(super) cut: BTreeSet<SocketAddr>,
    /// The backends that get `shutdown sessions`, because HAProxy's connect timeout has passed since they were marked as down.
    pub(super) abandoned: BTreeSet<SocketAddr>,
    /// The backends that get no new clients if another one is available.
    pub(super) withheld: BTreeSet<SocketAddr>,
    /// The backends that serve, but are too far away for the checks of HAProxy.
    pub(super) distant: BTreeSet<SocketAddr>,
    /// The backends that pass the checks of the monitor, however slowly.
    pub(super) answering: BTreeSet<SocketAddr>,
    /// True if HAProxy need not check the backends that are up. Each of its checks takes a TLS handshake.
    pub(super) is_resting: bool,
}

/// Returns true if a backend whose check takes this long on a new connection may fail the checks of HAProxy, although HAProxy can
/// connect to it. Such a check takes three round trips. HAProxy's must finish the TLS handshake within one timeout.
pub(super) fn is_distant(checks: &Checks, took: Duration) -> bool {
    let [shortest, connect] =
        [checks.timeout.min(checks.interval).min(checks.connect), checks.connect]
            .map(Duration::from_millis);
    checks.page.is_some() && shortest < took && took < 3 * connect
}

/// Brings HAProxy in line with the findings. Returns true if it had a backend for new clients.
pub(super) async fn steer(run: &Path, findings: &Findings) -> io::Result<bool> {
    let status = status(connect(run).await?, BACKEND_SECTION).await?;
    let commands = commands(&status, findings);
    if !commands.is_empty() {
        order(connect(run).await?, &commands.join(";")).await?;
    }
    Ok(status.servers.values().any(|it| it.is_up && !it.is_drained))
}

/// Connects through the directory's descriptor, because the path on a local host may be too long for a socket.
async fn connect(run: &Path) -> io::Result<UnixStream> {
    let directory = File::open(run)?;
    UnixStream::connect(format!("/proc/self/fd/{}/{ADMIN_SOCKET}", directory.as_raw_fd())).await
}

/// Lists the commands that HAProxy needs. Those that cut connections come last, so that the clients find the right backends.
fn commands(status: &Status, findings: &Findings) -> Vec<String> {
    let Findings { cut, abandoned, withheld, distant, answering, is_resting } = findings;
    let is_available = |it: &Server| {
        it.is_up
            && !it.is_drained
            && !cut.contains(&it.endpoint)
            && !withheld.contains(&it.endpoint)
    };
    let has_other = status.servers.values().any(is_available);
    // Under load, all backends may be too slow for HAProxy, which would then turn new clients away. `UP 1/2` is about to go down.
    let loses_all = !status.servers.values().any(|it| it.state == "UP");
    let (mut commands, mut cuts) = (Vec::new(), Vec::new());
    for (name, server) in &status.servers {
        let (name, at) = (format!("{BACKEND_SECTION}/{name}"), &server.endpoint);
        if cut.contains(at) {
            cuts.push(format!("set server {name} health down"));
        }
        if abandoned.contains(at) {
            cuts.push(format!("shutdown sessions server {name}"));
        }
        if server.is_drained {
            continue;
        }
        let withholds = has_other && withheld.contains(at);
        if withholds != server.is_withheld {
            commands.push(format!("set weight {name} {}", u8::from(!withholds)));
        }
        match (distant.contains(at), server.is_checked) {
            (true, false) if server.is_up => {}
            (true, _) => {
                commands.push(format!("disable health {name};set server {name} health up"));
            }
            (false, false) if *is_resting && server.is_up => {}
            (false, true) if *is_resting && server.state == "UP" => {
                commands.push(format!("disable health {name}"));
            }
            (false, false) => commands.push(format!("enable health {name}")),
            (false, true) if loses_all && answering.contains(at) => {
                commands.push(format!("set server {name} health up"));
            }
            (false, true) => {}
        }
    }
    [commands, cuts].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, number], 6443))
    }

    /// Returns the commands for the servers a and b. Their flags are `u` for up, `w` for withheld, `d` for drained and `x` for unchecked.
    fn of(flags: [&str; 2], findings: &Findings) -> String {
        let server = |(number, flags): (u8, &str)| Server {
            endpoint: address(number),
            is_up: flags.contains('u'),
            is_drained: flags.contains('d'),
            is_withheld: flags.contains('w'),
            is_checked: !flags.contains('x'),
            sessions: 0,
            state: if flags.contains('u') { "UP" } else { "DOWN" }.to_owned(),
            last_check: String::new(),
        };
        let servers = ["a", "b"].map(str::to_owned).into_iter().zip((1..).zip(flags).map(server));
        commands(&Status { servers: servers.collect(), ..Status::default() }, findings).join(";")
    }

    #[test]
    fn withholds_only_while_another_is_available() {
        let mut findings = Findings { withheld: [address(1)].into(), ..Findings::default() };
        assert_eq!(of(["u", "u"], &findings), "set weight back/a 0");
        assert_eq!(of(["uw", "u"], &findings), "");
        assert_eq!(of(["uw", ""], &findings), "set weight back/a 1");
        assert_eq!(of(["uw", "udx"], &findings), "set weight back/a 1");
        findings.cut.insert(address(2));
        assert_eq!(of(["uw", "u"], &findings), "set weight back/a 1;set server back/b health down");
    }

    #[test]
    fn ends_sessions_of_abandoned_backend() {
        let findings = Findings { abandoned: [address(2)].into(), ..Findings::default() };
        assert_eq!(of(["u", ""], &findings), "shutdown sessions server back/b");
    }

    #[test]
    fn keeps_slow_backend_if_haproxy_has_none() {
        let findings = Findings { answering: [address(1)].into(), ..Findings::default() };
        assert_eq!(of(["", ""], &findings), "set server back/a health up");
        assert_eq!(of(["", "u"], &findings), "");
    }

    #[test]
    fn suspends_only_checks_that_pass() {
        let resting = Findings { is_resting: true, ..Findings::default() };
        assert_eq!(of(["u", ""], &resting), "disable health back/a");
        assert_eq!(of(["ux", "x"], &resting), "enable health back/b");
        assert_eq!(of(["ux", "u"], &Findings::default()), "enable health back/a");
    }

    #[test]
    fn checks_distant_backend_in_place_of_haproxy() {
        let findings = Findings { distant: [address(1)].into(), ..Findings::default() };
        assert_eq!(
            of(["", "ux"], &findings),
            "disable health back/a;set server back/a health up;enable health back/b"
        );
        assert_eq!(of(["ux", "u"], &findings), "");
        let checks = Checks { connect: 300, ..Checks::of_api_servers(String::new()) };
        assert_eq!(
            [20, 450, 1000].map(|it| is_distant(&checks, Duration::from_millis(it))),
            [false, true, false]
        );
    }
}
