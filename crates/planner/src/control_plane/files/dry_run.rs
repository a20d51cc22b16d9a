//! Dry runs, in which a binary validates its own arguments and files before any component restarts with them.
//!
//! The API server has no validation mode, but it validates all its settings before it needs etcd. It is therefore started with an unused
//! etcd address and stopped once it has loaded its admission plugins, after about 0.4 s. The other two components would join leader
//! elections, so they only parse their flags and print their version. A scheduler with a configuration file sets up its plugins, and exits.

use super::command_lines::flags;
use super::layout::Layout;
use crate::control_plane::desired::Desired;
use crate::control_plane::desired::extra_args::Component;
use crate::host::Placement;
use crate::name::DirPath;

/// The temporary resources of a dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scratch {
    /// A free loopback port for the API server.
    pub port: u16,
    /// A directory for the files that the API server writes.
    pub dir: DirPath,
}

/// The result of a dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The binary accepted all settings.
    Fine,
    /// The binary rejected a setting with this message.
    Refused(String),
    /// The dry run has no result yet.
    Open,
}

/// An etcd endpoint at which no server listens.
const NOWHERE: &str = "https://127.0.0.1:1";
/// The log message that follows the API server's validation. The process may then be stopped.
pub const LOADED: &str = "mutating admission controller(s)";
/// Disables a feature that is on since 1.36, and that makes the API server wait for etcd before it validates its other settings.
const PEER_PROXY: &str = "--feature-gates=UnknownVersionInteroperabilityProxy=false";

/// Returns the arguments of a dry run: the real arguments, except those that would affect etcd, clients or the audit log.
pub fn dry_run_flags(
    desired: &Desired,
    component: Component,
    placement: Placement,
    at: &Layout,
    scratch: &Scratch,
) -> Vec<String> {
    let mut lines = flags(desired, component, placement, at);
    if desired.extras(component).config.is_some() {
        lines.push("--secure-port=0".to_owned());
        lines.push(format!("--write-config-to={}/checked.yaml", scratch.dir));
        return lines;
    }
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
    // Replace the flags in place: a repeated list flag would add to the earlier value.
    for line in &mut lines {
        if let Some((flag, value)) = instead.iter().find(|(flag, _)| line.starts_with(flag)) {
            *line = format!("{flag}{value}");
        }
    }
    // The API server refuses these flags when the peer proxy is disabled.
    lines.retain(|it| !it.starts_with("--peer-"));
    lines.push(PEER_PROXY.to_owned());
    lines.push(format!("--cert-dir={}", scratch.dir));
    lines
}

/// Evaluates a dry run from its output so far. `status` is the exit status, or `None` while the process runs.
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

/// Extracts the fatal error from the output, or returns the last line if there is none.
fn reason(written: &str) -> String {
    let lines = || written.lines().map(str::trim).filter(|it| !it.is_empty());
    if let Some((_, text)) = written.rsplit_once("\"command failed\" err=") {
        // klog encloses a multi-line value in angle brackets.
        if let Some(text) = text.strip_prefix("<\n") {
            let text = text.lines().map(str::trim).take_while(|it| *it != ">");
            return text.collect::<Vec<_>>().join(" ");
        }
        let line = text.lines().next().unwrap_or_default().trim();
        return line.trim_matches('"').replace("\\\"", "\"");
    }
    let error = lines().filter_map(|it| it.strip_prefix("Error: ")).next_back();
    error
        .or_else(|| lines().next_back())
        .unwrap_or("the process exited without a message")
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_plane::tests::notation::want;

    #[test]
    fn isolates_dry_run() {
        let desired = want("a b", "1.34");
        let placement = desired.nodes[&"a".parse().unwrap()];
        let at = Layout::new(&desired.name, "").unwrap();
        let scratch = Scratch { port: 40_001, dir: "/run/ha/dry".parse().unwrap() };
        let usual = flags(&desired, Component::ApiServer, placement, &at);
        let dry = dry_run_flags(&desired, Component::ApiServer, placement, &at, &scratch);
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
        let dry = dry_run_flags(&desired, Component::Scheduler, placement, &at, &scratch);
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
        check(server, Some(1), "", "refused: the process exited without a message");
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
