//! Detection of a binary's version by running it. Its file name, directory and checksum do not prove the version.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use formats::fapolicyd;
use rustix::fs::{Gid, Uid};
use tokio::runtime::Handle;

use crate::error::{AgentError, chain};
use crate::host::facts::programs;
use crate::host::files::owner::Owner;
use crate::host::system::program::{self, Call, Confined};

/// The timeout. The binaries normally answer within 0.2 s, but take longer on a busy host.
const LIMIT: Duration = Duration::from_secs(20);

/// The user that runs a new binary (the kernel's `overflowuid`). The user of its service may not exist yet.
const NOBODY: u32 = 65534;

/// A binary's version, or the reason why it could not be determined.
pub(super) type Answer = Result<String, String>;

/// A key that changes when a file is written: device, inode, size, and modification time in seconds and nanoseconds.
type Identity = (u64, u64, u64, i64, i64);

/// The cache of answers, kept for the lifetime of the agent.
static ANSWERS: Mutex<BTreeMap<Identity, Answer>> = Mutex::new(BTreeMap::new());

/// Returns the version of an open binary, or `None` if no version command is known for `name`.
///
/// Blocks, so it must be called on a thread that may block.
pub(super) fn version(file: &File, name: &str) -> Option<Answer> {
    let arguments = arguments(name)?;
    let identity = match identity(file) {
        Ok(identity) => identity,
        Err(error) => return Some(Err(format!("cannot inspect {name}: {error}"))),
    };
    let known = ANSWERS.lock().unwrap_or_else(PoisonError::into_inner).get(&identity).cloned();
    Some(known.unwrap_or_else(|| {
        let answer = ask(file, name, arguments);
        learn(identity, answer.clone());
        answer
    }))
}

/// Caches a version that is already known, so that the binary is not run.
pub(super) fn remember(file: &File, version: &str) {
    if let Ok(identity) = identity(file) {
        learn(identity, Ok(version.to_owned()));
    }
}

fn learn(identity: Identity, answer: Answer) {
    ANSWERS.lock().unwrap_or_else(PoisonError::into_inner).insert(identity, answer);
}

fn identity(file: &File) -> std::io::Result<Identity> {
    let it = file.metadata()?;
    Ok((it.dev(), it.ino(), it.size(), it.mtime(), it.mtime_nsec()))
}

/// Returns the argument that makes the binary `name` print its version and exit.
fn arguments(name: &str) -> Option<&'static str> {
    match name {
        "etcd" | "kube-apiserver" | "kube-controller-manager" | "kube-scheduler" | "kubelet" => {
            Some("--version")
        }
        "etcdctl" | "etcdutl" => Some("version"),
        _ => None,
    }
}

fn ask(file: &File, name: &str, argument: &str) -> Answer {
    if let Some(other) = other_architecture(file) {
        let own = std::env::consts::ARCH;
        return Err(format!("{name} is built for {other}, but this host is {own}"));
    }
    let unclear =
        |error: AgentError| format!("{name} does not report its version: {}", chain(&error));
    let file = file.try_clone().map_err(|it| format!("cannot inspect {name}: {it}"))?;
    let nobody = Owner { user: Uid::from_raw(NOBODY), group: Gid::from_raw(NOBODY) };
    let user = rustix::process::geteuid().is_root().then_some(nobody);
    let call = Call {
        program: PathBuf::from(name),
        arguments: vec![OsString::from(argument)],
        input: Bytes::new(),
        limit: LIMIT,
        until: Bytes::new(),
        ending: None,
    };
    let doing = format!("read the version of {name}");
    let confined = Confined { file, user, environment: HashMap::new() };
    let ended = Handle::current().block_on(program::run_confined(call, confined));
    let ended = ended.and_then(|it| it.success(&doing));
    let ended = ended.map_err(|error| denial(&error).unwrap_or_else(|| unclear(error)))?;
    let output = String::from_utf8_lossy(&ended.stdout);
    printed(&output).ok_or_else(|| {
        let line: String = output.lines().next().unwrap_or_default().chars().take(100).collect();
        format!("{name} does not report its version: it printed {line:?}")
    })
}

/// Returns the error with advice if a program was not permitted to start, and fapolicyd runs.
fn denial(error: &AgentError) -> Option<String> {
    let text = chain(error);
    if !text.contains(fapolicyd::DENIAL) {
        return None;
    }
    let running = programs::running(vec![fapolicyd::PROGRAM.to_owned()]).ok()?;
    (!running.is_empty()).then(|| format!("{text}, and {}", fapolicyd::ADVICE))
}

/// Returns the architecture of an ELF file if it differs from the host's. Other problems are left for the kernel to report.
fn other_architecture(file: &File) -> Option<String> {
    let mut head = [0; 20];
    file.read_exact_at(&mut head, 0).ok()?;
    let [0x7f, b'E', b'L', b'F', .., low, high] = head else { return None };
    // `e_machine`, which is little-endian on all systems that the agent is built for.
    let name = match u16::from_le_bytes([low, high]) {
        3 => "x86",
        40 => "arm",
        62 => "x86_64",
        183 => "aarch64",
        other => return Some(format!("another architecture (ELF machine {other})")),
    };
    (name != std::env::consts::ARCH).then(|| name.to_owned())
}

/// Extracts the version from output such as `etcd Version: 3.6.16`, `etcdctl version: 3.6.16` or `Kubernetes v1.34.4`.
///
/// Drops a vendor suffix, so `1.34.4+k3s1` is 1.34.4. Keeps a pre-release suffix.
fn printed(output: &str) -> Option<String> {
    output.lines().find_map(|line| {
        let word = line.split_whitespace().next_back()?;
        let word = word.strip_prefix('v').unwrap_or(word);
        let (core, suffix) = word.split_once(['-', '+']).unwrap_or((word, ""));
        let is_number = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
        let is_version = core.split('.').count() == 3 && core.split('.').all(is_number);
        let is_early = ["alpha", "beta", "rc"].iter().any(|it| suffix.starts_with(it));
        is_version.then(|| if is_early { format!("{core}-{suffix}") } else { core.to_owned() })
    })
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test writes files that are executed")]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn reads_printed_version() {
        let check = |output: &str, version: Option<&str>| {
            assert_eq!(printed(output).as_deref(), version, "{output}");
        };
        check("etcd Version: 3.6.16\nGit SHA: unknown\nGo Version: go1.26.8\n", Some("3.6.16"));
        check("etcdctl version: 3.6.16\nAPI version: 3.6\n", Some("3.6.16"));
        check("Kubernetes v1.34.4\n", Some("1.34.4"));
        check("Kubernetes v1.34.4+k3s1\n", Some("1.34.4"));
        check("Kubernetes v1.34.4-eks-0123abc\n", Some("1.34.4"));
        check("Kubernetes v1.35.0-rc.1\n", Some("1.35.0-rc.1"));
        for output in ["", "\n", "usage: etcd", "Kubernetes v1.34", "1.34.4 is what it is"] {
            check(output, None);
        }
    }

    #[tokio::test]
    async fn explains_binary_without_version() {
        let root = tempfile::tempdir().unwrap();
        let mut foreign = [0; 64];
        foreign[..4].copy_from_slice(b"\x7fELF");
        foreign[18] = if cfg!(target_arch = "x86_64") { 183 } else { 62 };
        let scripts: [(&[u8], &str); 4] = [
            (b"#!/bin/sh\necho $1 v1.34.4\n", "Ok(\"1.34.4\")"),
            (b"#!/bin/sh\necho hello\n", "does not report its version: it printed \\\"hello\\\""),
            (b"#!/bin/sh\necho no >&2; exit 3\n", "exit status 3: no"),
            (&foreign, "kube-apiserver is built for "),
        ];
        for (number, (content, expected)) in scripts.into_iter().enumerate() {
            let path = root.path().join(number.to_string());
            fs::write(&path, content).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
            let asked = tokio::task::spawn_blocking(move || {
                let file = File::open(path).unwrap();
                [version(&file, "kube-apiserver"), version(&file, "tool")]
            });
            let [answer, unasked] = asked.await.unwrap();
            let answer = format!("{:?}", answer.unwrap());
            assert!(answer.contains(expected), "{answer}");
            assert_eq!(unasked, None);
        }
    }
}
