//! Exceptions from an HTTP proxy that a service inherits from `DefaultEnvironment=` of systemd.
//!
//! The exceptions must be added to the inherited `NO_PROXY`, and `Environment=` cannot refer to a variable. So a command writes the joined
//! list to a file before each start, and systemd reads that file for the main process.

use super::render::render_arguments;

/// Comment line before the settings.
pub(super) const HEADING: &str = "# Traffic inside the cluster does not use an inherited proxy.";

/// The destinations of etcd and Kubernetes inside a cluster: IP addresses, and the names of Services. Other names keep the proxy.
pub const CLUSTER_DESTINATIONS: &str = "0.0.0.0/0,::/0,.svc";

/// Writes the file `$0` with the exceptions `$1`, unless there is no proxy or the environment file `$2` has variables of the user for it.
const SCRIPT: &str = r#"[ -z "$HTTPS_PROXY$https_proxy$HTTP_PROXY$http_proxy" ] || grep -Eqis '^(https?|no)_proxy=' "$2" || echo "NO_PROXY=$1,${NO_PROXY:-$no_proxy}" >"$0""#;

/// Renders the lines of the section `[Service]` with which the service `name` connects to `destinations` directly.
pub fn render_proxy_exceptions(name: &str, destinations: &str) -> String {
    let (file, own) = (format!("/run/ha-{name}.no-proxy"), super::environment_path(name));
    let write = ["-c", SCRIPT, &file, destinations, &own].map(str::to_owned);
    // `+` runs a command as root, outside the sandbox. The second command must not see the file of the previous start.
    format!(
        "{HEADING}\nExecStartPre=-+/bin/rm -f {file}\nExecStartPre=-+/bin/sh {}\nEnvironmentFile=-{file}",
        render_arguments(&write)
    )
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test runs the script")]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    #[test]
    fn adds_exceptions_only_to_inherited_proxy() {
        let written = |inherited: &[(&str, &str)], own: &str| {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("own"), own).unwrap();
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", SCRIPT, "written", ".svc", "own"]).current_dir(dir.path());
            assert!(shell.env_clear().envs(inherited.iter().copied()).status().unwrap().success());
            fs::read_to_string(dir.path().join("written")).unwrap_or_default()
        };
        let proxy = ("https_proxy", "http://proxy:3128");
        assert_eq!(written(&[("NO_PROXY", ".corp")], ""), "");
        assert_eq!(written(&[proxy], "GOGC=\"50\"\n"), "NO_PROXY=.svc,\n");
        assert_eq!(written(&[proxy, ("no_proxy", ".corp")], ""), "NO_PROXY=.svc,.corp\n");
        assert_eq!(written(&[proxy], "HTTPS_PROXY=\"http://own\"\n"), "");
    }
}
