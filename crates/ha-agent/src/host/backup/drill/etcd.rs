//! The temporary etcd of a drill.
//!
//! It is the only member of a new cluster, so it knows no address of a real member. It listens only on Unix sockets in the scratch
//! directory, and uses the member's certificate, so that the agent has the same etcd user as on the member.
#![expect(clippy::disallowed_methods, reason = "starts etcd and connects to its socket")]

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use clients::etcd::{Api, CallError, Credentials};
use formats::backup::{KeyValueHash, Manifest, Settings};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use super::scratch::{SNAPSHOT, Scratch};
use crate::error::AgentError;
use crate::host::backup::member::member_credentials;
use crate::host::executable::describe;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::log::log;
use crate::host::system::program::vouch;

/// The timeout of the restore, and that of etcd's start. Both are sized for a database of 8 GiB.
const LIMIT: Duration = Duration::from_mins(30);
/// The file name of the client socket. etcd requires the form `host:port`, and creates the socket in its working directory.
const SOCKET: &str = "client:0";
/// The flags that `etcdutl` and `etcd` share.
const CLUSTER: [&str; 5] = [
    "--name=drill",
    "--data-dir=data",
    "--initial-cluster=drill=unix://peer:0",
    "--initial-advertise-peer-urls=unix://peer:0",
    "--initial-cluster-token=drill",
];
/// The quota of the temporary etcd beyond the size of its database.
const QUOTA_MARGIN: u64 = 1 << 30;
/// The number of bytes of a program's output that are searched for the cause of its failure.
const MAX_OUTPUT: u64 = 64 << 10;

pub(super) fn not_configured() -> AgentError {
    AgentError::Invalid("the backup settings have no restore drill".to_owned())
}

/// Restores the snapshot in the scratch directory, starts etcd on the result, and compares its revision and hash with the manifest.
/// Uses the binaries of `version`, which is that of the member.
pub(super) async fn restore_and_compare(
    root: &Arc<Root>,
    settings: &Settings,
    scratch: &Scratch,
    manifest: &Manifest,
    version: &str,
) -> Result<(), AgentError> {
    let programs = &settings.drill.as_ref().ok_or_else(not_configured)?.programs;
    let programs = HostPath::parse(format!("{programs}/{version}").as_bytes())?;
    let member = &settings.member;
    let address: SocketAddr = member.endpoint.parse().map_err(|_| {
        AgentError::Invalid(format!("{:?} is not an IP address with a port", member.endpoint))
    })?;
    let arguments = ["snapshot", "restore", SNAPSHOT].map(OsString::from);
    let mut etcdutl = Process::start(root, scratch, &programs, "etcdutl", &arguments)?;
    let status = in_time("etcdutl", etcdutl.wait()).await?;
    if !status.success() {
        return Err(etcdutl.failure(status, manifest));
    }
    let credentials = member_credentials(root, settings).await?;
    let arguments = etcd_arguments(root, settings, manifest)?;
    let mut etcd = Process::start(root, scratch, &programs, "etcd", &arguments)?;
    let checking = Box::pin(async {
        let api = connect(scratch, address, &credentials).await?;
        compare(&api, manifest).await
    });
    let result = tokio::select! {
        checked = in_time("the temporary etcd", checking) => checked,
        status = etcd.wait() => status.and_then(|it| Err(etcd.failure(it, manifest))),
    };
    // This fails if etcd has exited already.
    let _ = etcd.child.kill().await;
    result
}

fn etcd_arguments(
    root: &Root,
    settings: &Settings,
    manifest: &Manifest,
) -> Result<Vec<OsString>, AgentError> {
    let quota = manifest.database_size.saturating_add(QUOTA_MARGIN);
    let mut arguments: Vec<OsString> = vec![
        "--listen-peer-urls=unix://peer:0".into(),
        format!("--listen-client-urls=unixs://{SOCKET}").into(),
        format!("--advertise-client-urls=unixs://{SOCKET}").into(),
        "--client-cert-auth".into(),
        format!("--quota-backend-bytes={quota}").into(),
        "--log-level=error".into(),
    ];
    let member = &settings.member;
    for (flag, path) in [
        ("--trusted-ca-file", &member.ca),
        ("--cert-file", &member.certificate),
        ("--key-file", &member.key),
    ] {
        arguments.extend([flag.into(), root.outside(&HostPath::parse(path.as_bytes())?)]);
    }
    Ok(arguments)
}

async fn in_time<T>(
    name: &str,
    work: impl Future<Output = Result<T, AgentError>>,
) -> Result<T, AgentError> {
    let late = |_| AgentError::Refused(format!("{name} took longer than {LIMIT:?} and was killed"));
    timeout(LIMIT, work).await.map_err(late)?
}

/// Waits until the temporary etcd accepts a connection. `address` is the one in the member's certificate.
async fn connect(
    scratch: &Scratch,
    address: SocketAddr,
    credentials: &Credentials,
) -> Result<Api, AgentError> {
    loop {
        if let Ok(stream) = UnixStream::connect(scratch.short_path(SOCKET)).await {
            match Api::open(stream, address.ip(), credentials).await {
                // etcd listens before it has loaded its data, and answers only afterwards.
                Err(CallError::Late(_)) => {}
                Err(error) => {
                    // If etcd is exiting, let the caller see that first, because its output has the cause.
                    sleep(Duration::from_secs(1)).await;
                    return Err(query_failed(error));
                }
                Ok(api) => return Ok(api),
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn compare(api: &Api, manifest: &Manifest) -> Result<(), AgentError> {
    let Manifest { name, revision, .. } = manifest;
    let status = api.status().await.map_err(query_failed)?;
    let found = status.header.map(|it| it.revision).unwrap_or_default();
    // The revision may be higher, because leases expire as soon as etcd runs.
    if found.unsigned_abs() < *revision {
        return Err(AgentError::Refused(format!(
            "etcd restored from {name} is at revision {found} instead of {revision}"
        )));
    }
    let Some(expected) = manifest.key_value_hash else { return Ok(()) };
    let mut hashed = api.hash(*revision).await.map_err(query_failed)?;
    // The member compacted its history between the snapshot and the hash. The same compaction makes the hashes comparable.
    if hashed.compact_revision < expected.compact_revision && expected.compact_revision > 0 {
        api.compact(expected.compact_revision.unsigned_abs()).await.map_err(query_failed)?;
        hashed = api.hash(*revision).await.map_err(query_failed)?;
    }
    compare_hashes(
        name,
        expected,
        KeyValueHash { hash: hashed.hash, compact_revision: hashed.compact_revision },
    )
}

fn compare_hashes(
    name: &str,
    expected: KeyValueHash,
    found: KeyValueHash,
) -> Result<(), AgentError> {
    if found.compact_revision != expected.compact_revision {
        log(&format!(
            "the hash of {name} is not compared, because it covers another range of revisions"
        ));
    } else if found.hash != expected.hash {
        return Err(AgentError::Refused(format!(
            "etcd restored from {name} has the key-value hash {}, but the member had {}",
            found.hash, expected.hash
        )));
    }
    Ok(())
}

fn query_failed(error: CallError) -> AgentError {
    AgentError::failed("query the temporary etcd")(io::Error::other(error))
}

/// A program that runs in the scratch directory. It is killed on drop, and when the agent dies.
struct Process {
    name: &'static str,
    child: Child,
    output: File,
}

impl Process {
    /// Starts the binary `name` with an empty environment, and with the flags in [`CLUSTER`] after `arguments`.
    fn start(
        root: &Root,
        scratch: &Scratch,
        programs: &HostPath,
        name: &'static str,
        arguments: &[OsString],
    ) -> Result<Self, AgentError> {
        let directory =
            root.directory(programs).map_err(AgentError::failed(format!("open {programs}")))?;
        vouch(directory.as_fd(), name)?;
        let output = scratch.create(&format!("{name}.log"))?;
        let spawn = || -> io::Result<Child> {
            Command::new("/proc/self/exe")
                .arg0("ha-agent")
                .args(["launch", &std::process::id().to_string(), "0"])
                .arg(root.outside(&programs.join(name.as_ref())))
                .args(arguments)
                .args(CLUSTER)
                .env_clear()
                .current_dir(root.outside(scratch.path()))
                .stdin(Stdio::null())
                .stdout(output.try_clone()?)
                .stderr(output.try_clone()?)
                .kill_on_drop(true)
                .spawn()
        };
        let child = spawn().map_err(AgentError::failed(format!("start {name}")))?;
        if let Some(id) = child.id() {
            // If memory runs out, the kernel should kill this process instead of the member. The drill also works without that.
            let _ = std::fs::write(format!("/proc/{id}/oom_score_adj"), "1000");
        }
        Ok(Self { name, child, output })
    }

    async fn wait(&mut self) -> Result<ExitStatus, AgentError> {
        self.child.wait().await.map_err(AgentError::failed(format!("wait for {}", self.name)))
    }

    /// Returns the error for an unexpected exit, with the cause that the program printed.
    fn failure(&self, status: ExitStatus, manifest: &Manifest) -> AgentError {
        let (mut file, mut output) = (&self.output, Vec::new());
        // The exit status is reported even if the output cannot be read.
        let _ = file.rewind().and_then(|()| file.take(MAX_OUTPUT).read_to_end(&mut output));
        AgentError::Refused(format!(
            "{} failed with the snapshot {}: {}: {}",
            self.name,
            manifest.name,
            describe(status),
            cause(&String::from_utf8_lossy(&output))
        ))
    }
}

/// Returns the line of the output of `etcd` or `etcdutl` that explains its exit. A stack trace may follow that line.
fn cause(output: &str) -> &str {
    let starts = ["Error:", "panic:", "{\"level\":\"fatal\"", "{\"level\":\"panic\""];
    let fatal = output.lines().find(|line| starts.iter().any(|it| line.starts_with(*it)));
    fatal.or_else(|| output.lines().next_back()).unwrap_or("it printed no error message")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_only_hashes_of_same_history() {
        let of = |hash, compact_revision| KeyValueHash { hash, compact_revision };
        compare_hashes("s", of(1, -1), of(1, -1)).unwrap();
        compare_hashes("s", of(1, 4), of(2, 6)).unwrap();
        assert_eq!(
            compare_hashes("s", of(1, 4), of(2, 4)).unwrap_err().to_string(),
            "etcd restored from s has the key-value hash 2, but the member had 1"
        );
    }

    #[test]
    fn finds_cause_before_stack_trace() {
        assert_eq!(cause("info\npanic: bad page\n\ngoroutine 1\n"), "panic: bad page");
        assert_eq!(cause("first\ncannot run etcd\n"), "cannot run etcd");
        assert_eq!(cause(""), "it printed no error message");
    }
}
