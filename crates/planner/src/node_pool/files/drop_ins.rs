//! The drop-in files that other installers have left for a unit of a node.

/// The directories in which systemd looks for the drop-ins of a unit. A file hides those with its name in later directories.
pub const DIRECTORIES: [&str; 5] = [
    "/etc/systemd/system",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// Returns true if a drop-in with this text replaces the command of its unit.
pub fn replaces_command(text: &str) -> bool {
    formats::service::setting_names(text).iter().any(|name| name == "ExecStart")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerates_other_settings() {
        assert!(replaces_command("[Service]\nExecStart=\nExecStart=/usr/bin/kubelet $ARGS\n"));
        assert!(!replaces_command("[Service]\n#ExecStart=\nExecStartPre=true\nEnvironment=A=b\n"));
    }
}
