//! What no hardened service needs: devices, the settings of the kernel, namespaces, rare system calls and sockets.
//!
//! It follows from the service and is in no stamp, so it restarts nothing and takes effect with the next start. Settings are from
//! systemd.exec(5); an older systemd ignores those that it does not know.

use super::{Hardening, Service};

/// Each is set to `yes`.
const SWITCHES: [&str; 11] = [
    "LockPersonality",
    "PrivateDevices",
    "ProtectClock",
    "ProtectControlGroups",
    "ProtectHostname",
    "ProtectKernelLogs",
    "ProtectKernelModules",
    "ProtectKernelTunables",
    "RestrictNamespaces",
    "RestrictRealtime",
    "RestrictSUIDSGID",
];

/// Stands before the settings, which end their section.
pub(super) const HEADING: &str = "# Sandbox";

/// Names and values. Most of them imply `NoNewPrivileges`, so a service without that has none.
pub(super) fn settings(service: &Service) -> Vec<(&'static str, String)> {
    if !service.hardening.contains(&Hardening::Privileges) {
        return Vec::new();
    }
    let with = |capability: &str, text: &'static str| {
        if service.capabilities.iter().flatten().any(|it| it == capability) { text } else { "" }
    };
    let (chroot, packet) = (with("CAP_SYS_CHROOT", " chroot"), with("CAP_NET_RAW", " AF_PACKET"));
    let mut all = SWITCHES.map(|it| (it, "yes".to_owned())).to_vec();
    all.extend([
        // Go lists the addresses of its host by netlink.
        ("RestrictAddressFamilies", format!("AF_INET AF_INET6 AF_NETLINK AF_UNIX{packet}")),
        ("SystemCallArchitectures", "native".to_owned()),
        ("SystemCallFilter", format!("@system-service{chroot}")),
        // Instead of a kill. Libraries fall back to an older call after this error.
        ("SystemCallErrorNumber", "ENOSYS".to_owned()),
    ]);
    if service.user.is_some() && service.capabilities.is_none() {
        all.push(("CapabilityBoundingSet", String::new()));
    }
    all
}
