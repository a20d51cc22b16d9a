//! Dry runs: each binary validates its new arguments and files before a service is restarted with them.

use futures_util::future::join_all;
use host::messages::run_reply::End;
use host::messages::run_request::Program;
use host::messages::{FactsRequest, RunRequest};
use host::{File, HostError, Locked};
use planner::control_plane::{
    Component, Desired, LOADED, Scratch, Verdict, Version, dry_run_flags, is_secret_file, verdict,
};
use sha256::Sha256;

use crate::drivers::batch::{all_ok, put_all};
use crate::drivers::control_plane::HostLayout;
use crate::drivers::control_plane::layout::{Wanted, user};

/// The lowest port for a dry run. The range is below the kernel's default ephemeral ports and above the ports of most services.
const FIRST_PORT: u16 = 20_000;
const PORTS: u16 = 10_000;
/// The maximum number of ports to try for the dry run of an API server. A port that looks free may belong to an outgoing connection, or
/// another process may take it before the server starts.
const MAX_ATTEMPTS: usize = 5;

/// Runs components concurrently, each with its desired arguments and with temporary copies of its desired files.
///
/// # Errors
/// Returns the binary's own message if it rejects them.
pub(crate) async fn dry_run(
    host: &Locked,
    layout: &HostLayout,
    desired: &Desired,
    version: Version,
    wanted: &[(Component, Wanted)],
) -> Result<(), HostError> {
    let dir = format!("{}/rehearsal", layout.dir());
    host.make_directory(&dir, 0o755, ("", ""), true).await?;
    let attempts = join_all(
        wanted.iter().map(|it| validate(host, layout, desired, it.0, (version, &it.1), &dir)),
    );
    let tried = all_ok(attempts.await);
    host.remove(&dir, true).await?;
    tried.map(drop)
}

/// Performs the dry run of one component. Only the API server opens a port; if that port is in use, the run is repeated on another.
async fn validate(
    host: &Locked,
    layout: &HostLayout,
    desired: &Desired,
    component: Component,
    wanted: (Version, &Wanted),
    parent: &str,
) -> Result<(), HostError> {
    let on_port = |port| attempt(host, layout, desired, component, wanted, parent, port);
    if component != Component::ApiServer {
        return on_port(1).await;
    }
    let mut tried = Vec::new();
    loop {
        let port = free_port(host, layout, &tried).await?;
        tried.push(port);
        match on_port(port).await {
            Err(HostError::Failed { reason, .. })
                if reason.contains("address already in use") && tried.len() < MAX_ATTEMPTS => {}
            result => return result,
        }
    }
}

async fn attempt(
    host: &Locked,
    layout: &HostLayout,
    desired: &Desired,
    component: Component,
    (version, wanted): (Version, &Wanted),
    parent: &str,
    port: u16,
) -> Result<(), HostError> {
    let (dir, owner) = (format!("{parent}/{}", component.program()), user(component));
    host.make_directory(&dir, 0o700, (owner, owner), false).await?;
    let failed = |reason: String| HostError::Failed {
        host: host.name().clone(),
        call: format!(
            "validate the settings of {component} {version} in a dry run (nothing was changed)"
        ),
        reason,
    };
    let reported = |path: &str| format!("{}{path}", layout.root);
    let scratch = Scratch {
        port,
        dir: reported(&dir)
            .parse()
            .map_err(|it: planner::name::TextError| failed(it.to_string()))?,
    };
    let mut lines =
        dry_run_flags(desired, component, layout.placement, layout.reported(), &scratch);
    lines.extend(desired.emulation_flag(component, version));
    let copy_of = |path: &str| format!("{dir}/{}", path.rsplit('/').next().unwrap_or_default());
    let mut copies = Vec::new();
    for file in &wanted.files {
        let copy = copy_of(&file.path);
        for line in &mut lines {
            *line = replace_path(line, &reported(&file.path), &reported(&copy));
        }
        // A file may refer to a credentials file. Point those references at the temporary copies too.
        let mut content = String::from_utf8_lossy(&file.content).into_owned();
        let is_credentials = |path: &str| is_secret_file(path) || path.ends_with("/scheduler.conf");
        for other in wanted.files.iter().filter(|it| is_credentials(&it.path)) {
            content = content.replace(&reported(&other.path), &reported(&copy_of(&other.path)));
        }
        let (content, mode) = (content.into_bytes(), 0o600);
        let (user, group) = (owner.to_owned(), owner.to_owned());
        copies.push(File { path: copy, content, mode, user, group });
    }
    put_all(host, copies).await?;
    let (program, until) = match component {
        Component::ApiServer => (Program::KubeApiserver, LOADED),
        Component::ControllerManager => (Program::KubeControllerManager, ""),
        Component::Scheduler => (Program::KubeScheduler, ""),
    };
    let extras = desired.extras(component);
    let secrets = extras.secrets.values.iter().map(|(name, it)| (name.as_str(), it.as_str()));
    let environment = extras.environment.iter().chain(secrets);
    let request = RunRequest {
        program: program.into(),
        directory: layout.programs(version).into(),
        arguments: lines.into_iter().map(Into::into).collect(),
        until: until.into(),
        user: owner.to_owned(),
        environment: environment.map(|(name, it)| (name.to_owned(), it.to_owned())).collect(),
        ..RunRequest::default()
    };
    let reply = host.ask_to_run(request).await?;
    let status = match reply.end {
        Some(End::Status(status)) => status,
        Some(End::Signal(signal)) => 128 + signal,
        None => 1,
    };
    let mut written = String::from_utf8_lossy(&reply.stdout).into_owned();
    written.push_str(&String::from_utf8_lossy(&reply.stderr));
    match verdict(component, Some(status), &written) {
        Verdict::Fine => Ok(()),
        Verdict::Refused(why) => Err(failed(why)),
        Verdict::Open => Err(failed("the dry run timed out".to_owned())),
    }
}

/// Returns an untried port on which no process listens. Local hosts that share a machine start their search at different ports.
async fn free_port(host: &Locked, layout: &HostLayout, tried: &[u16]) -> Result<u16, HostError> {
    let request = FactsRequest { listeners: true, ..FactsRequest::default() };
    let facts = host.facts(request).await?;
    let own = Sha256::digest(format!("{}{}", layout.placement.address, layout.root));
    let start = u16::from_le_bytes([own[0], own[1]]) % PORTS;
    let ports =
        (0..PORTS).map(|it| FIRST_PORT + (start + it) % PORTS).filter(|it| !tried.contains(it));
    let is_taken = |port: u16| facts.listeners.iter().any(|it| it.port == u32::from(port));
    ports.into_iter().find(|it| !is_taken(*it)).ok_or_else(|| HostError::Failed {
        host: host.name().clone(),
        call: "find a free port for the dry run".to_owned(),
        reason: format!("all ports from {FIRST_PORT} to {} are in use", FIRST_PORT + PORTS - 1),
    })
}

/// Replaces the path `from` in a flag only where it is a complete value. A user's path may have it as a prefix or suffix.
fn replace_path(flag: &str, from: &str, to: &str) -> String {
    const SEPARATORS: [char; 3] = ['=', ',', ':'];
    let whole = flag.match_indices(from).find_map(|(at, _)| {
        let (before, after) = (&flag[..at], &flag[at + from.len()..]);
        let is_whole =
            before.ends_with(SEPARATORS) && (after.is_empty() || after.starts_with(SEPARATORS));
        is_whole.then(|| format!("{before}{to}{after}"))
    });
    whole.unwrap_or_else(|| flag.to_owned())
}

#[cfg(test)]
mod tests {
    use super::replace_path;

    #[test]
    fn replaces_only_whole_paths() {
        let flags = ["--x=/a", "--x=/a,/c:d", "--x=/c,/a:d", "--x=/a.mine", "--x=/srv/a"];
        let expected = ["--x=/b", "--x=/b,/c:d", "--x=/c,/b:d", "--x=/a.mine", "--x=/srv/a"];
        assert_eq!(flags.map(|it| replace_path(it, "/a", "/b")), expected);
    }
}
