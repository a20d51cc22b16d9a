//! A dry start: a binary reports on its own which of its arguments and files it does not take, before anything is restarted
//! with them.
//!
//! An API server has no mode for that. It judges all it was given before it needs etcd, so it is started where there is
//! none, and ended once it has loaded its admission plugins, after 0.4 s. The other two would take part in elections: they
//! read their flags and print their version.

use super::arguments::Component;
use super::desired::Desired;
use super::flags::flags;
use super::layout::Layout;
use crate::host::Placement;
use crate::name::DirPath;

/// What is not there for good: a port of loopback that is free, and a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scratch {
    /// Where an API server would listen.
    pub port: u16,
    /// Where it writes.
    pub dir: DirPath,
}

/// How a dry start went.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All was taken.
    Fine,
    /// Something was not; what, in the binary's words.
    Refused(String),
    /// It has reported neither yet.
    Open,
}

/// No server answers there.
const NOWHERE: &str = "https://127.0.0.1:1";
/// What an API server reports next after it has judged everything. It may be ended then.
pub const LOADED: &str = "mutating admission controller(s)";
/// On from 1.36, and then an API server waits for etcd before it reads what else it was given.
const PEER_PROXY: &str = "--feature-gates=UnknownVersionInteroperabilityProxy=false";

/// The command line of a dry start: what the component gets, but for what others would notice.
pub fn dry_run_unit(
    desired: &Desired,
    component: Component,
    placement: Placement,
    at: &Layout,
    scratch: &Scratch,
) -> Vec<String> {
    let mut lines = flags(desired, component, placement, at);
    if component != Component::ApiServer {
        lines.push("--version".to_owned());
        return lines;
    }
    let instead = [
        ("--etcd-servers=", NOWHERE.to_owned()),
        ("--bind-address=", "127.0.0.1".to_owned()),
        ("--secure-port=", scratch.port.to_string()),
        ("--audit-log-path=", format!("{}/audit.log", scratch.dir)),
    ];
    // In their place: of a list, both would count.
    for line in &mut lines {
        if let Some((flag, value)) = instead.iter().find(|(flag, _)| line.starts_with(flag)) {
            *line = format!("{flag}{value}");
        }
    }
    // Refused without that feature.
    lines.retain(|it| !it.starts_with("--peer-"));
    lines.push(PEER_PROXY.to_owned());
    lines.push(format!("--cert-dir={}", scratch.dir));
    lines
}

/// What is to be thought of a dry start that has written this so far. `status`: with which it has ended, if it has.
pub fn verdict(component: Component, status: Option<i32>, written: &str) -> Verdict {
    let is_fine = match component {
        Component::ApiServer => written.contains(LOADED),
        Component::ControllerManager | Component::Scheduler => status == Some(0),
    };
    match status {
        _ if is_fine => Verdict::Fine,
        None => Verdict::Open,
        Some(_) => Verdict::Refused(reason(written)),
    }
}

/// Of a log, the error that ended it; of anything else its last line.
fn reason(written: &str) -> String {
    let lines = || written.lines().map(str::trim).filter(|it| !it.is_empty());
    if let Some((_, text)) = written.rsplit_once("\"command failed\" err=") {
        // A text of several lines stands between brackets.
        if let Some(text) = text.strip_prefix("<\n") {
            let text = text.lines().map(str::trim).take_while(|it| *it != ">");
            return text.collect::<Vec<_>>().join(" ");
        }
        let line = text.lines().next().unwrap_or_default().trim();
        return line.trim_matches('"').replace("\\\"", "\"");
    }
    let error = lines().filter_map(|it| it.strip_prefix("Error: ")).next_back();
    error.or_else(|| lines().next_back()).unwrap_or("it ended without a message").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::notation::want;

    #[test]
    fn isolates_dry_run() {
        let desired = want("a b", "1.34");
        let placement = desired.nodes[&"a".parse().unwrap()];
        let at = Layout::new(&desired.name, "").unwrap();
        let scratch = Scratch { port: 40_001, dir: "/run/ha/dry".parse().unwrap() };
        let usual = flags(&desired, Component::ApiServer, placement, &at);
        let dry = dry_run_unit(&desired, Component::ApiServer, placement, &at, &scratch);
        let changed: Vec<_> = dry.iter().filter(|it| !usual.contains(it)).collect();
        let expected = [
            "--bind-address=127.0.0.1",
            "--secure-port=40001",
            "--etcd-servers=https://127.0.0.1:1",
            "--audit-log-path=/run/ha/dry/audit.log",
            PEER_PROXY,
            "--cert-dir=/run/ha/dry",
        ];
        assert_eq!(changed, expected);
        assert_eq!(dry.len(), usual.len() + 2);
        let dry = dry_run_unit(&desired, Component::Scheduler, placement, &at, &scratch);
        assert_eq!(dry.last().map(String::as_str), Some("--version"));
    }

    #[test]
    fn reads_rejected_flag() {
        let check = |component, status, written: &str, expected: &str| {
            let found = match verdict(component, status, written) {
                Verdict::Fine => "fine".to_owned(),
                Verdict::Refused(why) => format!("refused: {why}"),
                Verdict::Open => "open".to_owned(),
            };
            assert_eq!(found, expected, "{written}");
        };
        let loaded = "I1129 14:58:02.1 7 plugins.go:157] Loaded 12 mutating admission controller(s) successfully in the following order: …\n";
        let server = Component::ApiServer;
        check(server, None, loaded, "fine");
        check(
            server,
            None,
            "I1129 14:58:02.1 7 options.go:263] external host was not specified\n",
            "open",
        );
        check(
            server,
            Some(1),
            "I1129 14:58:02.1 7 a.go:1] x\nE1129 14:58:02.2 7 run.go:72] \"command failed\" err=\"enable-admission-plugins plugin \\\"X\\\" is unknown\"\n",
            "refused: enable-admission-plugins plugin \"X\" is unknown",
        );
        check(
            server,
            Some(1),
            "E1221 21:46:24.3 7 run.go:72] \"command failed\" err=<\n\tjwt[0]: \"a\" is invalid:\n\t | a\n >\nI1221 x\n",
            "refused: jwt[0]: \"a\" is invalid: | a",
        );
        check(
            server,
            Some(1),
            "Usage: …\n\nError: unknown flag: --port\n",
            "refused: unknown flag: --port",
        );
        check(server, Some(2), "panic: x\n", "refused: panic: x");
        check(server, Some(1), "", "refused: it ended without a message");
        check(Component::Scheduler, Some(0), "Kubernetes v1.34.4\n", "fine");
        check(
            Component::Scheduler,
            Some(1),
            "Error: unknown flag: --port\n",
            "refused: unknown flag: --port",
        );
        check(Component::Scheduler, None, "", "open");
    }
}
