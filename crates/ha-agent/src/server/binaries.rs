//! The install directory for binaries, and the detection of services that run from a different directory.
#![expect(clippy::disallowed_methods, reason = "reads the unit files of the system")]

use std::fs;
use std::io;
use std::path::Path;

use crate::error::AgentError;
use crate::host::files::path_handle::Root;

const UNITS: &str = "/etc/systemd/system";
/// The prefix of every unit file that the provider writes.
const HEADER: &str = "# Written by terraform-provider-ha.";

/// Returns the install directory that existing services use, if it differs from the directory that the agent was given. Rewriting their
/// unit files for the new directory would restart all of them.
pub(crate) fn other_directory(root: &Root) -> Result<Option<String>, AgentError> {
    // A local host, whose root is a directory, has its own install directory.
    if root.is_own() {
        return Ok(None);
    }
    let found = find(Path::new(UNITS), root.binaries());
    found.map_err(AgentError::failed(format!("look for services in {UNITS}")))
}

fn find(units: &Path, binaries: &str) -> io::Result<Option<String>> {
    let entries = match fs::read_dir(units) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let is_unit = entry.path().extension().is_some_and(|it| it == "service");
        // Symlinks point to unit files of the distribution.
        if !is_unit || !entry.file_type()?.is_file() {
            continue;
        }
        let unit = match fs::read(entry.path()) {
            // The file was removed after the directory was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            unit => unit?,
        };
        let unit = String::from_utf8_lossy(&unit);
        if let Some(other) = started_from(&unit).filter(|it| *it != binaries) {
            return Ok(Some(other.to_owned()));
        }
    }
    Ok(None)
}

/// Returns the install directory that a unit file uses, or `None` if the provider did not write the file.
fn started_from(unit: &str) -> Option<&str> {
    let commands = unit.strip_prefix(HEADER)?.lines().filter(|it| it.starts_with("ExecStart"));
    // Each word of a command is quoted.
    commands.flat_map(|it| it.split('"').skip(1).step_by(2)).find_map(directory)
}

/// Returns the install directory of a known binary: `/opt/ha/bin` for `/opt/ha/bin/etcd/3.6.16/etcd` and for
/// `/opt/ha/bin/probe-prod/ha-agent`.
fn directory(program: &str) -> Option<&str> {
    let (above, name) = program.strip_prefix('/').and(program.rsplit_once('/'))?;
    let levels = match name {
        "ha-agent" => 1,
        "etcd" | "kube-apiserver" | "kube-controller-manager" | "kube-scheduler" | "kubelet" => 2,
        _ => return None,
    };
    (0..levels).try_fold(above, |it, _| Some(it.rsplit_once('/')?.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::files::path_handle::USUAL_BINARIES;

    #[test]
    fn finds_directory_of_unit() {
        let check = |line: &str, expected: Option<&str>| {
            let unit = format!("{HEADER} The next apply undoes changes.\n[Service]\n{line}\n");
            assert_eq!(started_from(&unit), expected, "{line}");
            assert_eq!(started_from(&unit[1..]), None, "it is not ours");
        };
        let etcd = "ExecStart=\"/opt/ha/bin/etcd/3.6.16/etcd\" \"--data-dir=/var/lib/etcd/etcd\"";
        check(etcd, Some("/opt/ha/bin"));
        check(
            "ExecStart=\"/usr/local/lib/ha/kubernetes/1.34.4/kube-apiserver\"",
            Some(USUAL_BINARIES),
        );
        check("ExecStart=\"/usr/local/lib/ha/backup/ha-agent\" \"backup\"", Some(USUAL_BINARIES));
        let awaits =
            "ExecStartPre=\"/usr/bin/env\" \"/opt/ha/bin/probe/ha-agent\" \"await-address\"";
        check(awaits, Some("/opt/ha/bin"));
        check("ExecStart=\"/usr/sbin/haproxy\" \"-f\" \"/etc/balancer-api/haproxy.cfg\"", None);
        check("ExecStart=\"/etcd\"", None);
    }

    #[test]
    fn finds_service_in_other_directory() {
        let units = tempfile::tempdir().unwrap();
        let unit = format!("{HEADER}\nExecStart=\"/opt/ha/bin/etcd/3.6.16/etcd\"\n");
        fs::write(units.path().join("etcd-prod.service"), unit).unwrap();
        std::os::unix::fs::symlink("/nowhere", units.path().join("x.service")).unwrap();
        fs::create_dir(units.path().join("y.service.wants")).unwrap();
        assert_eq!(find(units.path(), "/opt/ha/bin").unwrap(), None);
        assert_eq!(find(units.path(), USUAL_BINARIES).unwrap().as_deref(), Some("/opt/ha/bin"));
        assert_eq!(find(&units.path().join("none"), USUAL_BINARIES).unwrap(), None);
    }
}
