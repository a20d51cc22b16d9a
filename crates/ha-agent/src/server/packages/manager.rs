//! The command lines of the supported package managers, and the parsing of their output. Does no I/O.

use agent_api::OperatingSystem;

/// A package manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Manager {
    Apt,
    Dnf,
    Apk,
    Zypper,
}

/// The package manager for each `ID` or `ID_LIKE` value in `/etc/os-release`.
const DISTRIBUTIONS: [(&str, Manager); 9] = [
    ("debian", Manager::Apt),
    ("ubuntu", Manager::Apt),
    ("fedora", Manager::Dnf),
    ("rhel", Manager::Dnf),
    ("centos", Manager::Dnf),
    ("alpine", Manager::Apk),
    ("suse", Manager::Zypper),
    ("opensuse", Manager::Zypper),
    ("sles", Manager::Zypper),
];

/// Returns the alternative name of a binary on some distributions. The alternative takes the same options.
pub(super) fn other_name(program: &str) -> Option<&'static str> {
    (program == "dnf").then_some("dnf5")
}

impl Manager {
    /// Selects the package manager by `ID`, then by `ID_LIKE`, of `/etc/os-release`.
    pub(super) fn of(os: &OperatingSystem) -> Option<Self> {
        let mut words = std::iter::once(&os.id).chain(&os.like);
        words.find_map(|word| Some(DISTRIBUTIONS.iter().find(|(name, _)| name == word)?.1))
    }

    /// Returns the install command, to which the package names are appended. It is non-interactive, waits up to five minutes for the
    /// package lock where supported, and keeps modified configuration files. `env` supplies the settings that have no option.
    pub(super) fn install(self) -> &'static [&'static str] {
        match self {
            Self::Apt => &[
                "env",
                "DEBIAN_FRONTEND=noninteractive",
                // needrestart would restart every service that runs an outdated library, on all hosts at once.
                "NEEDRESTART_SUSPEND=1",
                "apt-get",
                "--quiet",
                "--yes",
                "--no-install-recommends",
                "--no-upgrade",
                "--no-remove",
                "--option=DPkg::Lock::Timeout=300",
                "--option=DPkg::Options::=--force-confdef",
                "--option=DPkg::Options::=--force-confold",
                "install",
                "--",
            ],
            Self::Dnf => &[
                "dnf",
                "--quiet",
                "--assumeyes",
                "--setopt=install_weak_deps=False",
                "--setopt=exit_on_lock=True",
                "install",
            ],
            Self::Apk => &["apk", "add", "--no-progress", "--wait", "300"],
            Self::Zypper => &[
                "env",
                "ZYPP_LOCK_TIMEOUT=300",
                "zypper",
                "--quiet",
                "--non-interactive",
                "install",
                "--no-recommends",
            ],
        }
    }

    /// Returns the command that updates the package lists, or `None` if installing updates them automatically.
    pub(super) fn refresh(self) -> Option<&'static [&'static str]> {
        match self {
            Self::Apt => {
                Some(&["apt-get", "--quiet", "--option=DPkg::Lock::Timeout=300", "update"])
            }
            Self::Dnf => None,
            Self::Apk => Some(&["apk", "update", "--no-progress", "--wait", "300"]),
            Self::Zypper => Some(&[
                "env",
                "ZYPP_LOCK_TIMEOUT=300",
                "zypper",
                "--quiet",
                "--non-interactive",
                "refresh",
            ]),
        }
    }

    /// Returns the line of `stderr` that says another process holds a lock, if there is one. apt waits only for dpkg's locks
    /// (`DPkg::Lock::Timeout`), never for the locks on its lists and downloads. dnf 5 never waits for rpm's lock.
    pub(super) fn locked(stderr: &[u8]) -> Option<String> {
        const LOCKED: [&str; 5] = [
            "Could not get lock",
            "already locked by",
            "Failed to obtain rpm transaction lock",
            "System management is locked",
            "Unable to lock database",
        ];
        let text = String::from_utf8_lossy(stderr);
        let line = text.lines().find(|line| LOCKED.iter().any(|it| line.contains(it)))?;
        Some(line.trim_start_matches("E: ").trim().to_owned())
    }

    /// Returns the command that prints the installed versions of the packages appended to it.
    pub(super) fn query(self) -> &'static [&'static str] {
        match self {
            Self::Apt => &[
                "dpkg-query",
                "--show",
                "--showformat=${Package}\\t${db:Status-Status}\\t${Version}\\n",
                "--",
            ],
            Self::Dnf | Self::Zypper => {
                &["rpm", "--query", "--queryformat=%{NAME}\\tinstalled\\t%{VERSION}-%{RELEASE}\\n"]
            }
            Self::Apk => &["apk", "info", "--installed", "--verbose"],
        }
    }

    /// Returns true if the query produced a valid answer. An unknown package causes a non-zero status but is not a failure.
    pub(super) fn is_answer(self, status: Option<i32>, stderr: &[u8]) -> bool {
        match self {
            Self::Apt | Self::Apk => matches!(status, Some(0 | 1)),
            // rpm's status is the number of unknown packages, so a failure shows only as a line on stderr.
            Self::Dnf | Self::Zypper => {
                status.is_some() && !String::from_utf8_lossy(stderr).contains("error:")
            }
        }
    }

    /// Extracts the installed version of the package `name` from the query's output.
    pub(super) fn version(self, answer: &str, name: &str) -> Option<String> {
        let version = answer.lines().find_map(|line| match self {
            Self::Apk => {
                let version = line.strip_prefix(name)?.strip_prefix('-')?;
                // `a-1-2.0-r0` is version 2.0-r0 of `a-1`, not of `a`.
                let (upstream, revision) = version.rsplit_once("-r")?;
                let is_one = upstream.starts_with(|it: char| it.is_ascii_digit())
                    && !upstream.contains('-')
                    && revision.bytes().all(|it| it.is_ascii_digit());
                is_one.then_some(version)
            }
            Self::Apt | Self::Dnf | Self::Zypper => {
                line.strip_prefix(name)?.strip_prefix("\tinstalled\t")
            }
        });
        version.map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_package_manager() {
        let check = |id: &str, like: &str, manager: Option<Manager>| {
            let like = like.split_whitespace().map(str::to_owned).collect();
            let os = OperatingSystem { id: id.to_owned(), like, ..OperatingSystem::default() };
            assert_eq!(Manager::of(&os), manager, "{id}");
        };
        check("debian", "", Some(Manager::Apt));
        check("linuxmint", "ubuntu debian", Some(Manager::Apt));
        check("fedora", "", Some(Manager::Dnf));
        check("rocky", "rhel centos fedora", Some(Manager::Dnf));
        check("opensuse-leap", "suse opensuse", Some(Manager::Zypper));
        check("alpine", "", Some(Manager::Apk));
        check("nixos", "", None);
        check("", "", None);
    }

    #[test]
    fn reads_versions() {
        let check = |manager: Manager, answer: &str, name: &str, version: Option<&str>| {
            assert_eq!(manager.version(answer, name).as_deref(), version, "{name}");
        };
        let dpkg = "haproxy\tinstalled\t2.6.12-1+deb12u2\nlibc6\tinstalled\t2.36-9\n\
                    old\tconfig-files\t1\nhalf\thalf-configured\t1\n";
        check(Manager::Apt, dpkg, "haproxy", Some("2.6.12-1+deb12u2"));
        check(Manager::Apt, dpkg, "libc6", Some("2.36-9"));
        for name in ["hap", "old", "half", "none"] {
            check(Manager::Apt, dpkg, name, None);
        }
        let rpm = "package nginx is not installed\nhaproxy\tinstalled\t2.8.14-1.el9\n";
        check(Manager::Dnf, rpm, "haproxy", Some("2.8.14-1.el9"));
        check(Manager::Zypper, rpm, "nginx", None);
        let apk = "haproxy-2.8.10-r0\nnginx-mod-http-1.26.3-r1\n";
        check(Manager::Apk, apk, "haproxy", Some("2.8.10-r0"));
        check(Manager::Apk, apk, "nginx-mod-http", Some("1.26.3-r1"));
        check(Manager::Apk, apk, "nginx", None);
    }

    #[test]
    fn finds_holder_of_lock() {
        let apt = b"E: Could not get lock /var/lib/apt/lists/lock. It is held by process 812 (apt-get)\n\
                    N: Be aware that removing the lock file is not a solution and may break your system.\n\
                    E: Unable to lock directory /var/lib/apt/lists/\n";
        let line =
            "Could not get lock /var/lib/apt/lists/lock. It is held by process 812 (apt-get)";
        assert_eq!(Manager::locked(apt).as_deref(), Some(line));
        for line in [
            "metadata already locked by 1232",
            "Transaction failed: Failed to obtain rpm transaction lock. Another transaction is in progress.",
            "System management is locked by the application with pid 1959 (/usr/lib/packagekitd).",
        ] {
            let printed = format!("warning\n{line}\nClose this application before trying again.\n");
            assert_eq!(Manager::locked(printed.as_bytes()).as_deref(), Some(line));
        }
        // Without this option, dnf waits as long as the other process runs, and its own timeout could then expire during the
        // installation.
        assert!(Manager::Dnf.install().contains(&"--setopt=exit_on_lock=True"));
        assert_eq!(Manager::locked(b"E: Unable to locate package haproxy\n"), None);
    }

    #[test]
    fn separates_unknown_package_from_failure() {
        assert!(Manager::Apt.is_answer(Some(1), b"dpkg-query: no packages found matching x"));
        assert!(!Manager::Apt.is_answer(Some(2), b"dpkg-query: error: cannot open"));
        assert!(Manager::Dnf.is_answer(Some(2), b""));
        assert!(!Manager::Dnf.is_answer(Some(1), b"error: cannot open Packages database"));
        assert!(!Manager::Apk.is_answer(None, b""));
    }
}
