//! What the types about the DNS share: how the servers are spoken to, and advice about what they report.

mod advice;

use clients::dns::{Algorithm, Key, Settings, Transport};
use tfplugin::diagnostics::Diagnostic;
use tfplugin::path::Path;

pub(super) use self::advice::{explain, fix_for, stopped};
use super::provider::{Rfc2136, Unresolved};

/// What the provider block specifies about the DNS, for messages.
///
/// # Errors
/// The key cannot be used.
pub(super) fn settings(dns: &Rfc2136) -> Result<Settings, Unresolved> {
    let key = dns.key.as_ref().map(|it| {
        let at = Path::root("dns").attribute("rfc2136");
        let error = |attribute: &str, detail: String| {
            let path = at.attribute(attribute);
            let detail = format!("`{path}` of the provider block: {detail}");
            Unresolved::Invalid(Diagnostic::error("The key for updates cannot be used", detail))
        };
        let algorithm = Algorithm::named(&it.algorithm)
            .ok_or_else(|| error("key_algorithm", format!("{} is not known.", it.algorithm)))?;
        Key::new(&it.name, algorithm, it.secret.expose().clone())
            .map_err(|err| error("key_name", format!("{err}.")))
    });
    Ok(Settings {
        servers: dns.servers.clone(),
        key: key.transpose()?,
        transport: if dns.tcp_only { Transport::Tcp } else { Transport::Udp },
        timeout: dns.timeout,
        retries: dns.retries.into(),
    })
}
