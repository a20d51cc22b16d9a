//! The file of Nginx in front of API servers. The provider writes it with all backends in; the agent of the host checks them, which
//! Nginx does not, and marks those that fail. What Nginx runs with, it reports to the run that connects to its socket.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The line with [`Checks`] begins so. They are in the file itself, so that one that is put back has its own.
const CHECKS: &str = "# Health checks: ";

/// One connection that fails announces to others for a second: a dead backend is passed over until it is marked.
const SERVER: &str = " max_fails=1 fail_timeout=1s";

/// Before what Nginx reports: the client that asks over HTTP whether it is alive has an answer, too.
const ALIVE: &str = "HTTP/1.0 200 OK";

/// How backends are checked. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checks {
    /// What is asked for. None: a connection suffices.
    pub page: Option<Page>,
    /// Between two checks.
    pub interval: u64,
    /// Between two checks while the outcome is in doubt.
    pub fast_interval: u64,
    /// For the connection, and for the answer.
    pub timeout: u64,
    /// So many failures in a row take a backend out.
    pub fall: u8,
    /// So many successes in a row take it in.
    pub rise: u8,
}

/// A page over TLS, answered with 200.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// A file of the host with the CAs that are trusted.
    #[serde(rename = "authority")]
    pub ca: String,
    /// The name in the certificate of every backend.
    pub server_name: String,
    /// Its path.
    pub path: String,
}

/// What a running Nginx reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Stands for the file that it has read.
    pub digest: String,
    /// Where clients connect.
    pub listens: Vec<SocketAddr>,
    /// By name: where each is, and whether its checks succeed.
    pub backends: BTreeMap<String, (SocketAddr, bool)>,
}

impl Checks {
    /// A line of the file.
    pub fn line(&self) -> String {
        // Nothing in it can fail to be written.
        format!("{CHECKS}{}\n", serde_json::to_string(self).unwrap_or_default())
    }

    /// Those of a file. None: it has none.
    pub fn of(config: &str) -> Option<Self> {
        let line = config.lines().find_map(|it| it.strip_prefix(CHECKS))?;
        serde_json::from_str(line).ok()
    }
}

/// A backend among those that Nginx connects to.
pub fn server(endpoint: SocketAddr) -> String {
    format!("server {endpoint}{SERVER};")
}

/// The text that Nginx reports, as an argument in its file. Names have nothing in them that this file would read otherwise.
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

/// Where clients connect by a file.
pub fn listens(config: &str) -> Vec<SocketAddr> {
    let words = config.lines().filter_map(|it| it.trim().strip_prefix("listen "));
    words.filter_map(|it| it.split([' ', ';']).next()?.parse().ok()).collect()
}

/// The file as Nginx can check it anywhere: it opens what the file names, also where it already runs, or where the address and
/// the directory of its process are still to come.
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

/// The backends of a file.
pub fn backends(config: &str) -> BTreeSet<SocketAddr> {
    let lines = config.lines().filter_map(|it| it.trim().strip_prefix("server "));
    lines.filter_map(|it| it.split_once(SERVER)?.0.parse().ok()).collect()
}

/// Those of them that are given no connections.
pub fn marked(config: &str) -> BTreeSet<SocketAddr> {
    let is_marked = |it: &SocketAddr| config.contains(&down(*it));
    backends(config).into_iter().filter(is_marked).collect()
}

/// The file with `failing` backends marked as such, and those that are `out` given no connections.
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
    /// As Nginx reports it. None: it is something else.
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

    /// As Nginx reads the argument of `return`.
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
    fn reads_own_checks() {
        let page = Page {
            ca: "/etc/ca.crt".to_owned(),
            server_name: "kubernetes".to_owned(),
            path: "/readyz".to_owned(),
        };
        let (interval, fast_interval, timeout, fall, rise) = (500, 250, 300, 2, 3);
        let checks = Checks { page: Some(page), interval, fast_interval, timeout, fall, rise };
        let config = format!("# a\n{}{}", checks.line(), config());
        assert_eq!(Checks::of(&config), Some(checks));
        assert_eq!(Checks::of(&self::config()), None);
    }

    #[test]
    fn refuses_other_status() {
        for text in ["", "HTTP/1.0 200 OK\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\n0a\n10.0.0.9:1\n"] {
            assert_eq!(Status::parse(text), None, "{text:?}");
        }
    }
}
