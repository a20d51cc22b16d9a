//! The comparison of a node's kernel settings with those in the pool's sysctl file.

use std::collections::BTreeMap;
use std::fmt;

use crate::node_pool::paths;

/// The directories of sysctl files. A file hides the files of the same name in later directories.
pub const DIRECTORIES: [&str; 4] =
    ["/etc/sysctl.d", "/run/sysctl.d", "/usr/local/lib/sysctl.d", "/usr/lib/sysctl.d"];
/// The file that `sysctl --system` reads last.
const MAIN_FILE: &str = "/etc/sysctl.conf";

const IPV4_FORWARDING: &str = "net.ipv4.ip_forward";
const IPV6_FORWARDING: &str = "net.ipv6.conf.all.forwarding";

/// An assignment in a sysctl file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    key: String,
    value: String,
}

impl Setting {
    /// Returns the path of the file that has the current value.
    pub fn path(&self) -> String {
        format!("/proc/sys/{}", self.key.replace('.', "/"))
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.key, self.value)
    }
}

/// Parses a sysctl file. Normalises the keys so that they can be compared: `net/ipv4/ip_forward` and its alias
/// `net.ipv4.conf.all.forwarding` both become `net.ipv4.ip_forward`.
pub fn parse(text: &str) -> Vec<Setting> {
    let setting = |line: &str| {
        let (key, value) = line.split_once('=').filter(|_| !line.starts_with(['#', ';']))?;
        let key = key.trim().trim_start_matches('-').replace('/', ".").replace(".*.", ".all.");
        let key = key.replace("net.ipv4.conf.all.forwarding", IPV4_FORWARDING);
        // The kernel ignores whatever follows a number, such as a comment.
        Some(Setting { key, value: value.split_whitespace().next()?.to_owned() })
    };
    text.split(['\r', '\n']).map(str::trim).filter_map(setting).collect()
}

/// Returns the paths of the files that are applied after the pool's file, in that order. `names` has the entries of [`DIRECTORIES`].
pub fn later_files<'a>(names: impl IntoIterator<Item = &'a [String]>) -> Vec<String> {
    let own = paths::SYSCTL.rsplit('/').next().unwrap_or_default();
    let mut files = BTreeMap::new();
    for (directory, names) in DIRECTORIES.into_iter().zip(names) {
        for name in
            names.iter().filter(|it| own < it.as_str() && it.strip_suffix(".conf").is_some())
        {
            files.entry(name).or_insert_with(|| format!("{directory}/{name}"));
        }
    }
    files.into_values().chain([MAIN_FILE.to_owned()]).collect()
}

/// A setting of the pool that has another value now, or gets one whenever all sysctl files are applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overridden {
    /// The pool's setting.
    pub needed: Setting,
    /// True if the node forwards no packets now. Some pod networks work without the other settings.
    pub stops_traffic: bool,
    /// The current value.
    live: String,
    /// The path of the last file that sets another value, with that value.
    file: Option<(String, String)>,
}

impl Overridden {
    /// Compares a setting with the content of its [`Setting::path`], and with the path and text of each of the [`later_files`]. Returns
    /// `None` if all agree, or if the kernel does not have the setting.
    pub fn find(needed: Setting, live: &str, files: &[(String, String)]) -> Option<Self> {
        let last = files.iter().rev().find_map(|(path, text)| {
            Some((path.clone(), parse(text).into_iter().rfind(|it| it.key == needed.key)?.value))
        });
        let (live, file) = (live.trim().to_owned(), last.filter(|it| it.1 != needed.value));
        let stops_traffic =
            live == "0" && [IPV4_FORWARDING, IPV6_FORWARDING].contains(&needed.key.as_str());
        let is_overridden = !live.is_empty() && (live != needed.value || file.is_some());
        is_overridden.then_some(Self { needed, stops_traffic, live, file })
    }

    pub(crate) fn measurement(&self) -> String {
        match &self.file {
            Some((path, value)) => {
                format!("it is {} now, and {path} sets it to {value}", self.live)
            }
            None => format!("it is {} now, although no later sysctl file sets it", self.live),
        }
    }

    pub(crate) fn advice(&self) -> String {
        let first = match &self.file {
            Some((path, _)) => format!("Remove the setting from {path}"),
            None => "Find the program that changes the setting, such as a firewall".to_owned(),
        };
        format!("{first}. Then run `sysctl -p {}` on that host.", paths::SYSCTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(needed: &str, live: &str, texts: &[&str]) -> Option<(bool, String)> {
        let files =
            texts.iter().enumerate().map(|(at, text)| (format!("f{at}"), (*text).to_owned()));
        let found = Overridden::find(parse(needed).remove(0), live, &files.collect::<Vec<_>>())?;
        Some((found.stops_traffic, found.measurement()))
    }

    #[test]
    fn names_last_file_in_any_spelling() {
        for line in [
            "net.ipv4.ip_forward = 0",
            "\t-net/ipv4/ip_forward=0 # CIS 3.3.1\r\n",
            "net.ipv4.ip_forward = 1\nnet.ipv4.conf.all.forwarding = 0",
            "net.ipv4.conf.*.forwarding = 0",
        ] {
            let files = [
                "net.ipv4.ip_forward = 0",
                line,
                "# net.ipv4.ip_forward = 1\n;net.ipv4.ip_forward = 1",
            ];
            let expected = (true, "it is 0 now, and f1 sets it to 0".to_owned());
            assert_eq!(find("net.ipv4.ip_forward = 1", "0\n", &files), Some(expected), "{line}");
        }
    }

    #[test]
    fn separates_outage_from_advice() {
        let (on, off) = ("net.ipv4.ip_forward = 1", "net.ipv4.ip_forward = 0");
        let bridge = "-net.bridge.bridge-nf-call-iptables = 1";
        for (needed, live, files, expected) in [
            (on, "1\n", &[][..], None),
            (on, "1\n", &[off, on], None),
            (on, "1\n", &[off], Some(false)),
            (on, "0\n", &[], Some(true)),
            (bridge, "0\n", &[], Some(false)),
            (bridge, "", &[], None),
        ] {
            assert_eq!(
                find(needed, live, files).map(|it| it.0),
                expected,
                "{needed} {live} {files:?}"
            );
        }
    }

    #[test]
    fn orders_files_as_sysctl_does() {
        let names =
            ["10-a.conf 90-kubelet.conf 99-b.conf 99-c.conf.bak", "", "", "95-d.conf 99-b.conf"];
        let names = names.map(|it| it.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(
            later_files(names.iter().map(Vec::as_slice)),
            ["/usr/lib/sysctl.d/95-d.conf", "/etc/sysctl.d/99-b.conf", "/etc/sysctl.conf"]
        );
    }
}
