//! Sandbox settings that deny hardened services access to devices, kernel settings, namespaces, and uncommon system calls and socket
//! types.
//!
//! The settings are derived from the service, and are documented in systemd.exec(5). An older systemd ignores those that it does not know.

use super::{Hardening, Service};

/// Settings that are set to `yes`.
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

/// Comment line before the sandbox settings, which come last in their section.
pub(super) const HEADING: &str = "# Sandbox";

/// Returns the names and values of the sandbox settings. Most imply `NoNewPrivileges`, so a service without that restriction gets none.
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
        // Go programs list the addresses of their host through netlink.
        ("RestrictAddressFamilies", format!("AF_INET AF_INET6 AF_NETLINK AF_UNIX{packet}")),
        ("SystemCallArchitectures", "native".to_owned()),
        ("SystemCallFilter", format!("@system-service{chroot}")),
        // Return an error instead of killing the process. On this error, libraries fall back to an older system call.
        ("SystemCallErrorNumber", "ENOSYS".to_owned()),
    ]);
    if service.user.is_some() && service.capabilities.is_none() {
        all.push(("CapabilityBoundingSet", String::new()));
    }
    all
}
