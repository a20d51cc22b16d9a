//! Preparation of services for hosts on which SELinux is enforcing. `docs/adr/0021-selinux.md` lists the policy rules that require it.

use std::ffi::OsString;
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::Duration;

use bytes::Bytes;
use rustix::fs::{
    AtFlags, FileType, Mode, RenameFlags, fgetxattr, fsync, renameat_with, statat, symlinkat,
};
use rustix::io::Errno;
use tokio::sync::watch;

use super::mutex;
use super::program::{self, Call};
use crate::error::AgentError;
use crate::host::executable;
use crate::host::facts::system;
use crate::host::files::directory::{make, make_above, names};
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, Root, USUAL_BINARIES};
use crate::host::files::remove::remove_tree;

/// The directory of binaries on SELinux hosts, unless the user has chosen one. Files below `/usr/local/lib` get no label that lets them
/// run as services.
const BINARIES: &str = "/usr/local/bin/ha";
/// [`BINARIES`] as a path relative to the default install directory.
const LINK: &str = "../../bin/ha";
/// The directory of the probe, which is not moved: keepalived starts the probe, and is allowed to execute any file.
const PROBE: &str = "probe";
/// The SELinux boolean that lets HAProxy connect to and listen on any port. Without it, HAProxy is limited to the HTTP ports.
const PORTS: &str = "haproxy_connect_any";
/// The timeout, which is long because changing a boolean rebuilds the policy.
const LIMIT: Duration = Duration::from_mins(5);

/// The mount point of SELinux's file system and the search path of its tools. Tests substitute both.
#[derive(Clone, Copy)]
struct System<'a> {
    kernel: &'a str,
    programs: &'a [&'a str],
}

/// Sets the labels and booleans that `unit` needs to connect and listen. Does nothing unless SELinux is enforcing.
///
/// # Errors
/// Fails if a required tool is missing or fails, or if the binaries get an unsuitable label. The message includes the command to run.
pub(crate) async fn admit(
    root: &Root,
    unit: &str,
    ending: watch::Receiver<bool>,
) -> Result<(), AgentError> {
    let system = System { kernel: "/sys/fs/selinux", programs: &executable::DIRECTORIES };
    system.admit(root, unit, ending).await
}

impl System<'_> {
    async fn admit(
        self,
        root: &Root,
        unit: &str,
        ending: watch::Receiver<bool>,
    ) -> Result<(), AgentError> {
        if self.flag("enforce")? != Some(true) {
            return Ok(());
        }
        // Without the mutex, two agents could exchange the same directory, and the second would undo the first's move.
        let _alone = mutex::alone(root, LIMIT, ending).await?;
        let binaries = binaries(root)?;
        let path = binaries.as_ref().map(|(path, _)| root.outside(path));
        let path = path.map(|it| it.to_string_lossy().into_owned());
        // Debian's policy has no such boolean. There, the provider asks for a policy module.
        let has_ports = self.flag(&format!("booleans/{PORTS}"))? != Some(false);
        for command in commands(unit, path.as_deref(), has_ports) {
            self.run(&command).await?;
        }
        match binaries.and_then(|(path, directory)| Some((path, label(&directory)?))) {
            Some((path, label)) if !is_of_services(&label) => Err(AgentError::Refused(format!(
                "SELinux gives {path} the label {label}, which does not allow a service to open connections. Choose an `install_directory` \
                 below /opt, or run `semanage fcontext -a -t bin_t '{path}(/.*)?'` and `restorecon -R {path}` there, and \
                 apply again"
            ))),
            _ => Ok(()),
        }
    }

    /// Reads the SELinux flag in `file`. Returns `None` if the kernel has no SELinux, or the policy has no such boolean.
    fn flag(self, file: &str) -> Result<Option<bool>, AgentError> {
        let text = system::optional(&format!("{}/{file}", self.kernel))?;
        Ok(text.trim().chars().next().map(|digit| digit == '1'))
    }

    async fn run(self, command: &[&str]) -> Result<(), AgentError> {
        let (text, [name, arguments @ ..]) = (command.join(" "), command) else { return Ok(()) };
        let program = executable::find_in(self.programs, name).ok_or_else(|| {
            AgentError::Refused(format!(
                "SELinux is enforcing, and needs `{text}`, but {name} is not installed. Install policycoreutils there, and \
                 apply again"
            ))
        })?;
        let arguments = arguments.iter().map(OsString::from).collect();
        // The command is not killed when the agent shuts down, because that would leave a partly written policy.
        let (input, until) = (Bytes::new(), Bytes::new());
        let call = Call { program, arguments, input, limit: LIMIT, until, ending: None };
        let doing = format!("run `{text}`, which SELinux needs");
        program::run(call).await?.success(&doing).map(drop)
    }
}

/// Returns the commands to run before `unit` starts. `binaries` is the directory to relabel, if there is one.
fn commands<'a>(unit: &str, binaries: Option<&'a str>, has_ports: bool) -> Vec<Vec<&'a str>> {
    let labels = binaries.map(|it| vec!["restorecon", "-R", it]);
    let is_proxy = unit.starts_with("haproxy-");
    let ports = (is_proxy && !has_ports).then(|| vec!["setsebool", "-P", PORTS, "on"]);
    labels.into_iter().chain(ports).collect()
}

/// Returns the path and descriptor of the directory to relabel, after moving binaries out of the default install directory. Returns
/// `None` if there are no binaries.
fn binaries(root: &Root) -> Result<Option<(HostPath, OwnedFd)>, AgentError> {
    let path = HostPath::parse(root.binaries().as_bytes())?;
    match root.directory(&path) {
        Err(Errno::NOENT) => Ok(None),
        Ok(directory) if root.binaries() == USUAL_BINARIES => gather(root, &path, &directory),
        opened => {
            let directory = opened.map_err(AgentError::failed(format!("open {path}")))?;
            Ok(Some((path, directory)))
        }
    }
}

/// Moves the projects' directories to [`BINARIES`], where they get the label for services. Leaves symlinks behind, because units and
/// processes use the old paths.
fn gather(
    root: &Root,
    from: &HostPath,
    before: &OwnedFd,
) -> Result<Option<(HostPath, OwnedFd)>, AgentError> {
    let mut projects = names(before).map_err(AgentError::failed(format!("list {from}")))?;
    projects.retain(|it| !it.starts_with('.') && it != PROBE);
    if projects.is_empty() {
        return Ok(None);
    }
    let to = HostPath::parse(BINARIES.as_bytes())?;
    make_above(root, &to)?;
    make(&root.handle(&to)?, Mode::from_raw_mode(0o755), Owner::of_agent())?;
    let after = root.directory(&to).map_err(AgentError::failed(format!("open {to}")))?;
    for name in projects {
        relocate(before, &after, &name)
            .map_err(AgentError::failed(format!("move {name} from {from} to {to}")))?;
    }
    Ok(Some((to, after)))
}

/// Moves a project's directory and replaces it with a symlink atomically, so that a unit can always find its binary.
fn relocate(before: &OwnedFd, after: &OwnedFd, name: &str) -> rustix::io::Result<()> {
    let stat = statat(before, name, AtFlags::SYMLINK_NOFOLLOW)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
        return Ok(());
    }
    // No symlink points to this entry, so nothing runs from it. It remains from a killed agent, or an administrator removed the links.
    remove_tree(after.as_fd(), name, stat.st_dev)?;
    symlinkat(format!("{LINK}/{name}"), after, name)?;
    renameat_with(before, name, after, name, RenameFlags::EXCHANGE)?;
    fsync(after)?;
    fsync(before)
}

/// Returns the directory's SELinux label, such as `system_u:object_r:bin_t:s0`, or `None` if the file system has no labels.
fn label(directory: &OwnedFd) -> Option<String> {
    let mut text = [0; 256];
    let length = fgetxattr(directory, "security.selinux", &mut text).ok()?;
    Some(String::from_utf8_lossy(&text[..length]).trim_end_matches('\0').to_owned())
}

/// Returns true if systemd starts binaries with this label in a domain that may open connections.
fn is_of_services(label: &str) -> bool {
    label.split(':').nth(2).is_some_and(|it| it == "bin_t" || it.ends_with("_exec_t"))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test makes files and programs")]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::PathBuf;

    use tempfile::TempDir;

    use super::*;

    #[test]
    fn lists_commands_for_unit() {
        let check = |unit: &str, binaries: Option<&str>, has_ports: bool, expected: &[&str]| {
            let found = commands(unit, binaries, has_ports);
            let found: Vec<_> = found.iter().map(|it| it.join(" ")).collect();
            assert_eq!(found, expected, "{unit}");
        };
        let (label, ports) = ("restorecon -R /b", "setsebool -P haproxy_connect_any on");
        check("etcd-prod.service", Some("/b"), false, &[label]);
        check("kube-apiserver-haproxy-1.service", Some("/b"), false, &[label]);
        check("haproxy-api.service", Some("/b"), false, &[label, ports]);
        check("haproxy-api.service", None, false, &[ports]);
        check("haproxy-api.service", None, true, &[]);
        check("keepalived-api.service", None, false, &[]);
    }

    #[test]
    fn recognizes_label_of_services() {
        for (label, is_fine) in [
            ("system_u:object_r:bin_t:s0", true),
            ("system_u:object_r:container_runtime_exec_t:s0", true),
            ("system_u:object_r:lib_t:s0", false),
            ("system_u:object_r:var_lib_t:s0", false),
            ("", false),
        ] {
            assert_eq!(is_of_services(label), is_fine, "{label}");
        }
    }

    /// A fake SELinux host whose tools only record their arguments.
    struct Recorded(TempDir);

    impl Recorded {
        fn new(enforce: &str) -> Self {
            let host = Self(tempfile::tempdir().unwrap());
            host.write("kernel/enforce", enforce);
            host.write("kernel/booleans/haproxy_connect_any", "0 0");
            for name in ["restorecon", "setsebool"] {
                let calls = host.at("calls").display().to_string();
                host.write(
                    &format!("bin/{name}"),
                    &format!("#!/bin/sh\necho {name} $* >>{calls}\n"),
                );
                let mode = fs::Permissions::from_mode(0o755);
                fs::set_permissions(host.at(&format!("bin/{name}")), mode).unwrap();
            }
            host
        }

        fn at(&self, path: &str) -> PathBuf {
            self.0.path().join(path)
        }

        fn write(&self, path: &str, text: &str) {
            fs::create_dir_all(self.at(path).parent().unwrap()).unwrap();
            fs::write(self.at(path), text).unwrap();
        }

        async fn admit(&self, unit: &str) -> Result<(), AgentError> {
            self.admit_with(unit, None).await
        }

        async fn admit_with(&self, unit: &str, binaries: Option<&str>) -> Result<(), AgentError> {
            let (kernel, programs) = (self.at("kernel"), self.at("bin"));
            let programs = [programs.to_str().unwrap()];
            let system = System { kernel: kernel.to_str().unwrap(), programs: &programs };
            fs::create_dir_all(self.at("root")).unwrap();
            let root = Root::open(Some(&self.at("root"))).unwrap();
            let root = root.with_binaries(binaries.map(str::to_owned));
            system.admit(&root, unit, watch::Sender::new(false).subscribe()).await
        }

        fn calls(&self) -> String {
            let calls = fs::read_to_string(self.at("calls")).unwrap_or_default();
            calls.replace(self.at("root").to_str().unwrap(), "")
        }
    }

    #[tokio::test]
    async fn moves_and_labels_binaries() {
        let host = Recorded::new("1");
        let known = "root/usr/local/lib/ha/etcd/3.6.16/etcd";
        host.write(known, "etcd");
        host.write("root/usr/local/lib/ha/probe/ha-agent", "agent");
        // A directory left behind after an administrator removed the symlinks, and seemingly the binaries with them.
        host.write("root/usr/local/bin/ha/etcd/3.6.1/etcd", "old");
        let label = "restorecon -R /usr/local/bin/ha\n";
        for times in 1..=2 {
            host.admit("etcd-prod.service").await.unwrap();
            assert_eq!(host.calls(), label.repeat(times));
            assert_eq!(fs::read_to_string(host.at(known)).unwrap(), "etcd");
            let moved = host.at("root/usr/local/bin/ha/etcd");
            assert!(fs::symlink_metadata(&moved).unwrap().is_dir());
            assert_eq!(fs::read_dir(&moved).unwrap().count(), 1);
            let probe = fs::symlink_metadata(host.at("root/usr/local/lib/ha/probe"));
            assert!(probe.unwrap().is_dir());
        }
    }

    #[tokio::test]
    async fn labels_chosen_directory() {
        let host = Recorded::new("1");
        host.write("root/opt/ha/bin/etcd/3.6.16/etcd", "etcd");
        host.admit_with("etcd-prod.service", Some("/opt/ha/bin")).await.unwrap();
        assert_eq!(host.calls(), "restorecon -R /opt/ha/bin\n");
        assert!(fs::symlink_metadata(host.at("root/opt/ha/bin/etcd")).unwrap().is_dir());
    }

    #[tokio::test]
    async fn opens_ports_once() {
        let host = Recorded::new("1");
        host.admit("haproxy-api.service").await.unwrap();
        host.write("kernel/booleans/haproxy_connect_any", "1 1");
        host.admit("haproxy-api.service").await.unwrap();
        assert_eq!(host.calls(), "setsebool -P haproxy_connect_any on\n");
    }

    #[tokio::test]
    async fn names_missing_command() {
        let host = Recorded::new("1");
        fs::remove_file(host.at("bin/setsebool")).unwrap();
        let text = host.admit("haproxy-api.service").await.unwrap_err().to_string();
        assert!(text.contains("needs `setsebool -P haproxy_connect_any on`"), "{text}");
    }

    #[tokio::test]
    async fn changes_nothing_without_enforcement() {
        for enforce in ["0", ""] {
            let host = Recorded::new(enforce);
            host.write("root/usr/local/lib/ha/etcd/3.6.16/etcd", "etcd");
            host.admit("haproxy-api.service").await.unwrap();
            assert_eq!(
                (host.calls(), host.at("root/usr/local/bin").exists()),
                (String::new(), false)
            );
        }
    }
}
