//! The notation of a host in an import ID.

use tfplugin::value::Value;

use super::KeyError;
use crate::provider::host_model::HostModel;

/// The prefix of a local host's root in an import ID.
const LOCAL: &str = "local:";

/// Parses the host part of an import ID: `[user@]<address>[:port]` or `local:<root>`.
pub(super) fn parse_host(text: &str) -> Result<HostModel, KeyError> {
    let is_port = |port: &str| port.bytes().all(|it| it.is_ascii_digit());
    if let Some(root) = text.strip_prefix(LOCAL).filter(|it| !is_port(it) || it.is_empty()) {
        let (transport, root) = ("local".into(), root.into());
        return Ok(HostModel { transport, root, ..HostModel::default() });
    }
    // Split at the last `@`, because user names from directory services may contain one.
    let (user, rest) = match text.rsplit_once('@') {
        Some((user, rest)) => (user.into(), rest),
        None => (Value::Null, text),
    };
    let (address, port) = match rest.strip_prefix('[').and_then(|it| it.split_once(']')) {
        Some((inside, "")) => (inside, None),
        Some((inside, after)) => match after.strip_prefix(':') {
            Some(port) => (inside, Some(port)),
            None => (rest, None),
        },
        // Text with more than one colon has no port: it is an IPv6 address or invalid.
        None => match rest.split_once(':') {
            Some((address, port)) if !port.contains(':') => (address, Some(port)),
            _ => (rest, None),
        },
    };
    if address.is_empty() {
        return Err(KeyError::NoHost);
    }
    let port = port.map(|it| match it.parse() {
        Ok(port) if is_port(it) => Ok(port),
        _ => Err(KeyError::Port(it.to_owned())),
    });
    let (address, port) = (address.into(), port.transpose()?.into());
    Ok(HostModel { address, port, user, transport: "ssh".into(), ..HostModel::default() })
}

/// Formats the host part of an import ID.
pub(super) fn format_host(host: &HostModel) -> String {
    if host.is_local() == Some(true) {
        return format!("{LOCAL}{}", host.root.known().map_or("", String::as_str));
    }
    let user = host.user.known().map(|it| format!("{it}@")).unwrap_or_default();
    let address = host.address.known().map_or("", String::as_str);
    match host.port.known() {
        Some(port) if address.contains(':') && !address.starts_with('[') => {
            format!("{user}[{address}]:{port}")
        }
        Some(port) => format!("{user}{address}:{port}"),
        None => format!("{user}{address}"),
    }
}

/// Returns the command or block that imports a resource from `host`, worded to follow "import it with".
pub fn import_command(type_name: &str, name: &str, host: &HostModel) -> String {
    if let Some(connection) = host.connection.known() {
        // An import ID cannot name a connection.
        let address = host.address.known().map_or("", String::as_str);
        return format!(
            "an `import` block with `identity = {{ name = {name:?}, address = {address:?}, connection = {connection:?} }}`"
        );
    }
    let id = format!("{name}@{}", format_host(host));
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "@:./_-".contains(it);
    let id = if id.chars().all(is_plain) { id } else { format!("'{}'", id.replace('\'', r"'\''")) };
    format!(
        "`terraform import {type_name}.NAME {id}`, where NAME is the name of this resource block"
    )
}
