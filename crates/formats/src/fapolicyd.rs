//! The advice for a host on which fapolicyd denies our binaries. Its default rules let only root run programs that no package has installed.

/// The name of the daemon's process.
pub const PROGRAM: &str = "fapolicyd";

/// The system's error for a program that fapolicyd has denied.
pub const DENIAL: &str = "Operation not permitted";

/// The cause and the next action. The file's number puts it before the default rules that deny.
pub const ADVICE: &str = "the host runs fapolicyd. Add the rule \
    `allow perm=any all : dir=/usr/local/lib/ha/,/usr/local/lib/ha-agent/,/usr/local/bin/ha/,/opt/cni/bin/` to \
    /etc/fapolicyd/rules.d/25-ha.rules, with your `install_directory` if you have one, and run `systemctl restart fapolicyd`";
