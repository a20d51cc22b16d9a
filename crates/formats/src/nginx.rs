//! Configuration file of the Nginx load balancer in front of the API servers.
//!
//! The provider writes the file with all backends enabled. Nginx has no active health checks, so the agent on the host checks the
//! backends and marks those that fail. Nginx reports its running configuration to the provider over a status socket.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;

/// Server parameters that make Nginx skip a backend for one second after a failed connection. This covers the time until the agent marks
/// a dead backend.
const SERVER: &str = " max_fails=1 fail_timeout=1s";

/// First line of the status report. It makes the report a valid answer to an HTTP liveness check as well.
const ALIVE: &str = "HTTP/1.0 200 OK";

/// Status report of a running Nginx.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Digest that identifies the configuration that Nginx has loaded.
    pub digest: String,
    /// Addresses on which Nginx accepts clients.
    pub listens: Vec<SocketAddr>,
    /// Address of each backend and whether its checks succeed, by backend name.
    pub backends: BTreeMap<String, (SocketAddr, bool)>,
}

/// Renders the `server` directive for a backend.
pub fn server(endpoint: SocketAddr) -> String {
    format!("server {endpoint}{SERVER};")
}

/// Renders the status report as a quoted argument for the configuration file. Names contain no characters that need escaping there.
pub fn status<'a>(
    digest: &str,
    listens: &[SocketAddr],
    backends: impl IntoIterator<Item = (&'a str, SocketAddr)>,
) -> String {
    let listens: Vec<_> = listens.iter().map(ToString::to_string).collect();
    let mut text = format!(r"{ALIVE}\r\n\r\n{digest}\n{}\n", listens.join(" "));
    for (name, endpoint) in backends {
        // Writing to a string cannot fail.
        let _ = write!(text, r"{name} {endpoint} up\n");
    }
    format!("\"{text}\"")
}

/// Returns the listen addresses of a configuration file.
pub fn listens(config: &str) -> Vec<SocketAddr> {
    let words = config.lines().filter_map(|it| it.trim().strip_prefix("listen "));
    words.filter_map(|it| it.split([' ', ';']).next()?.parse().ok()).collect()
}

/// Returns a copy of the configuration that Nginx can test on any host. The test opens the PID file and the listen addresses, so both
/// are replaced: Nginx may already be running, or the address and the runtime directory may not exist yet.
pub fn checkable(config: &str) -> String {
    let port = listens(config).first().map_or(0, SocketAddr::port);
    let mut number = 0;
    let line = |line: &str| {
        let directive = line.trim_start();
        let other = if directive.starts_with("pid ") {
            "pid /dev/null;".to_owned()
        } else if directive.starts_with("listen ") {
            number += 1;
            format!("listen 127.0.0.{number}:{port};")
        } else {
            line.to_owned()
        };
        other + "\n"
    };
    config.lines().map(line).collect()
}

/// Returns the backend addresses of a configuration file.
pub fn backends(config: &str) -> BTreeSet<SocketAddr> {
    let lines = config.lines().filter_map(|it| it.trim().strip_prefix("server "));
    lines.filter_map(|it| it.split_once(SERVER)?.0.parse().ok()).collect()
}

/// Returns the backends that are marked `down` and receive no connections.
pub fn marked(config: &str) -> BTreeSet<SocketAddr> {
    let is_marked = |it: &SocketAddr| config.contains(&down(*it));
    backends(config).into_iter().filter(is_marked).collect()
}

/// Returns the configuration with the `failing` backends shown as down in the status report, and the `out` backends excluded from
/// connections.
#[must_use]
pub fn mark(config: &str, failing: &BTreeSet<SocketAddr>, out: &BTreeSet<SocketAddr>) -> String {
    let mut text = config.to_owned();
    for endpoint in out {
        text = text.replace(&server(*endpoint), &down(*endpoint));
    }
    for endpoint in failing {
        text = text.replace(&format!(r" {endpoint} up\n"), &format!(r" {endpoint} down\n"));
    }
    text
}

fn down(endpoint: SocketAddr) -> String {
    format!("server {endpoint}{SERVER} down;")
}

impl Status {
    /// Parses the status report of Nginx. Returns `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        let mut lines = text.strip_prefix(ALIVE)?.trim_start().lines();
        let digest = lines.next()?.to_owned();
        let listens = lines.next()?.split(' ').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        let backend = |line: &str| {
            let mut words = line.split(' ');
            let (name, endpoint) = (words.next()?.to_owned(), words.next()?.parse().ok()?);
            Some((name, (endpoint, words.next()? == "up")))
        };
        let backends = lines.map(backend).collect::<Option<_>>()?;
        Some(Self { digest, listens, backends })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn config() -> String {
        let all = [("a", at("10.0.0.1:6443")), ("b", at("10.0.0.1:64430")), ("c", at("[::1]:1"))];
        let servers = all.map(|it| format!("        {}\n", server(it.1))).concat();
        let status = status("0a", &[at("10.0.0.9:1")], all);
        format!(
            "pid /run/pid;\nupstream back {{\n{servers}}}\n    listen 10.0.0.9:1 so_keepalive=on;\n\
             listen unix:/run/s;\nreturn {status};\n"
        )
    }

    /// Parses the argument of the `return` directive, unescaping it as Nginx does.
    fn status_of(config: &str) -> Status {
        let (_, text) = config.split_once("return \"").unwrap();
        let text = text.split_once('"').unwrap().0;
        Status::parse(&text.replace(r"\r", "\r").replace(r"\n", "\n")).unwrap()
    }

    #[test]
    fn marks_failing_backends() {
        let config = config();
        let (a, b, c) = (at("10.0.0.1:6443"), at("10.0.0.1:64430"), at("[::1]:1"));
        assert_eq!(backends(&config), [a, b, c].into());
        assert_eq!(marked(&config), [].into());
        let found = mark(&config, &[a, b].into(), &[a].into());
        assert_eq!((backends(&found), marked(&found)), ([a, b, c].into(), [a].into()));
        assert!(found.contains("server 10.0.0.1:6443 max_fails=1 fail_timeout=1s down;\n"));
        let status = status_of(&found);
        assert_eq!((status.digest.as_str(), status.listens), ("0a", vec![at("10.0.0.9:1")]));
        let up: Vec<_> = status.backends.iter().map(|(name, it)| (name.as_str(), it.1)).collect();
        assert_eq!(up, [("a", false), ("b", false), ("c", true)]);
        assert_eq!(mark(&config, &[].into(), &[].into()), config);
    }

    #[test]
    fn checks_without_address_and_directory() {
        assert_eq!(listens(&config()), [at("10.0.0.9:1")]);
        let expected = config()
            .replace("/run/pid", "/dev/null")
            .replace("    listen 10.0.0.9:1 so_keepalive=on;", "listen 127.0.0.1:1;")
            .replace("unix:/run/s", "127.0.0.2:1");
        assert_eq!(checkable(&config()), expected);
        assert_eq!(listens(""), []);
    }

    #[test]
    fn refuses_other_status() {
        for text in ["", "HTTP/1.0 200 OK\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\n0a\n10.0.0.9:1\n"] {
            assert_eq!(Status::parse(text), None, "{text:?}");
        }
    }
}
