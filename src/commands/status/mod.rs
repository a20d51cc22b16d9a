//! `terraform-provider-ha status`: the health of the clusters that this user has applied or planned on this machine.

mod report;

use std::io::{self, Write as _};
use std::process::ExitCode;

use futures_util::future::{OptionFuture, join_all};
use planner::health::Health;

use self::report::{Checked, LAYERS, Status};
use crate::actions::control_plane::probe_endpoint;
use crate::provider::from_saved_settings;
use crate::shared::health::soon;
use crate::shared::inventory::{self, Known, explained};

const USAGE: &str = "usage: terraform-provider-ha status [--json] [NAME…]
NAME selects the resources with that name, and their backups and node pools.
The exit code is 0 if every layer is healthy, 1 if one is degraded or down, and 2 if nothing was checked.";

/// Checks the layers, prints the result, and returns the exit code.
pub fn run() -> ExitCode {
    let arguments: Vec<_> =
        std::env::args_os().skip(2).map(|it| it.to_string_lossy().into_owned()).collect();
    let printed = check(&arguments).and_then(|(text, is_healthy)| {
        io::stdout().write_all(text.as_bytes()).map(|()| is_healthy)
    });
    match printed {
        Ok(is_healthy) => ExitCode::from(u8::from(!is_healthy)),
        Err(error) => {
            // If standard error is closed, the exit code still reports the failure.
            let _ = writeln!(io::stderr(), "{error}");
            ExitCode::from(2)
        }
    }
}

/// Returns the output, and true if every layer is healthy.
fn check(arguments: &[String]) -> io::Result<(String, bool)> {
    let (options, names): (Vec<_>, Vec<_>) = arguments.iter().partition(|it| it.starts_with('-'));
    if options.iter().any(|it| !matches!(it.as_str(), "--json" | "-json")) {
        return Err(io::Error::other(USAGE));
    }
    let mut known = select(inventory::known()?, &names)?;
    known.sort_by_key(|it| LAYERS.iter().position(|(resource, _)| *resource == it.resource));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let layers = runtime.block_on(join_all(known.iter().map(check_layer)));
    // A hung agent must not keep the process from exiting.
    runtime.shutdown_background();
    let status = Status::new(&layers);
    let text =
        if options.is_empty() { status.text() } else { serde_json::to_string_pretty(&status)? };
    Ok((text + "\n", status.healthy))
}

/// Keeps the resources that have one of these names, or belong to a cluster with one of them. Keeps all if `names` is empty.
fn select(mut known: Vec<Known>, names: &[&String]) -> io::Result<Vec<Known>> {
    let is_named = |it: &Known, name: &str| it.name() == name || it.cluster() == Some(name);
    if let Some(name) = names.iter().find(|name| !known.iter().any(|it| is_named(it, name))) {
        return Err(io::Error::other(format!(
            "No resource with the name {name:?} was applied or refreshed by this user on this machine."
        )));
    }
    known.retain(|it| names.is_empty() || names.iter().any(|name| is_named(it, name)));
    Ok(known)
}

async fn check_layer(known: &Known) -> Checked<'_> {
    let (layer, fleet) =
        match from_saved_settings(&known.provider).and_then(|client| known.open(&client)) {
            Ok(opened) => opened,
            Err(errors) => {
                let reason = explained(&errors).trim_end().to_owned();
                let hosts =
                    known.hosts().map(|(name, _)| (name.to_owned(), Err(reason.clone().into())));
                return Checked {
                    known,
                    health: Health { hosts: hosts.collect(), ..Health::default() },
                    api: None,
                };
            }
        };
    let endpoint = known.endpoint().and_then(|it| it.parse().ok());
    let probe = OptionFuture::from(endpoint.as_ref().map(|it| probe_endpoint(&fleet, it)));
    let (health, api) = tokio::join!(layer.check(&fleet, soon()), probe);
    Checked { known, health, api }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    pub(super) fn known(resource: &str, name: &str, hosts: &[&str]) -> Known {
        let host =
            |key: &&str| ((*key).to_owned(), json!({"host": {"address": format!("{key}.test")}}));
        let hosts: serde_json::Map<_, _> = hosts.iter().map(host).collect();
        let access =
            json!({"name": name, "cluster": "prod", "endpoint": "api.test:6443", "hosts": hosts});
        Known { resource: resource.to_owned(), provider: json!({}), access }
    }

    #[test]
    fn selects_by_name_or_cluster() {
        let all = || vec![known("ha_node_pool", "web", &[]), known("ha_node_pool", "db", &[])];
        let count = |name: &str| select(all(), &[&name.to_owned()]).ok().map(|it| it.len());
        assert_eq!([count("web"), count("prod"), count("test")], [Some(1), Some(2), None]);
        assert_eq!(check(&["--yaml".to_owned()]).unwrap_err().to_string(), USAGE);
    }
}
