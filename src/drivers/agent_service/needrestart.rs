//! Exceptions for needrestart, which restarts each service whose program or libraries were replaced. Hosts install updates at about the
//! same time, so it could restart a service on all of them at once.

use host::{File, HostError, Locked};

/// The directory from which needrestart reads additional settings.
pub(in crate::drivers) const DIRECTORY: &str = "/etc/needrestart/conf.d";

/// Returns the line of needrestart's settings that exempts these units.
pub(in crate::drivers) fn exception(units: &[String]) -> String {
    format!("$nrconf{{override_rc}}{{qr(^(?:{})$)}} = 0;\n", units.join("|").replace('.', r"\."))
}

/// Exempts a proxy that keeps running while the provider replaces its program. Does nothing on a host without needrestart.
pub(in crate::drivers) async fn exempt(host: &Locked, unit: &str) -> Result<(), HostError> {
    if !host.names("/etc/needrestart").await?.iter().any(|name| name == "conf.d") {
        return Ok(());
    }
    let heading =
        "# Written by terraform-provider-ha. A restart of this proxy would cut its connections.";
    let content = format!("{heading}\n{}", exception(&[unit.to_owned()])).into_bytes();
    host.put(File { path: path(unit), content, mode: 0o644, ..File::default() }).await.map(drop)
}

/// Returns the file that [`exempt`] writes.
pub(super) fn path(unit: &str) -> String {
    format!("{DIRECTORY}/{}.conf", unit.trim_end_matches(".service"))
}
