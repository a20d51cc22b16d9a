//! `terraform-provider-ha support`: an archive of the versions, units, logs and status of all hosts, for a bug report.
//!
//! The command covers all known clusters, or the one that is named.
#![expect(clippy::disallowed_methods, reason = "reads logs, and names the archive after the time")]

mod archive;
mod report;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use planner::health::CommonCause;
use serde_json::Value as Json;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::serve::apply_logs;

use self::report::{report, without_secrets};
use super::knowledge::Knowledge;
use super::terminal::Query;
use crate::drivers::local_file::create_file;
use crate::engine::Failures;
use crate::provider::Client;
use crate::provider::inventory::{Known, PROVIDER, explained};

/// Writes the archive into the current directory and returns its path.
pub(super) async fn run(arguments: &Query) -> io::Result<String> {
    let knowledge = Knowledge::of_user()?;
    let known = knowledge.clusters(arguments.cluster.name()).await?;
    let failures = Failures::default();
    let mut files = collect(&known, |provider| knowledge.client(provider), &failures).await;
    // The archive omits a cause that mentions a password, as those of a refused login do.
    for cause in CommonCause::group(&failures.all()) {
        writeln!(io::stderr(), "warning: cannot report on {cause}")?;
    }
    files.extend(logs(apply_logs(PROVIDER).unwrap_or_default()));
    let version = format!("terraform-provider-{PROVIDER} {}\n", env!("CARGO_PKG_VERSION"));
    files.insert("version.txt".to_owned(), version);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let path = format!("ha-support-{now}.tar");
    create_file(Path::new(&path), &archive::pack(&files, now)?)?;
    arguments.format.choose(&serde_json::json!({"archive": path}), path)
}

/// Collects the report files of all resources, with one directory for each resource.
async fn collect(
    known: &[Known],
    client: impl Fn(&Json) -> Result<Arc<Client>, Diagnostics>,
    failures: &Failures,
) -> BTreeMap<String, String> {
    let reports = known.iter().map(|it| {
        let client = client(&it.provider);
        async move {
            let directory = directory_of(it);
            let files = match client {
                Ok(client) => report(it, &client, failures.of(&directory)).await,
                Err(errors) => BTreeMap::from([("status.txt".to_owned(), explained(&errors))]),
            };
            files.into_iter().map(move |(name, text)| (format!("{directory}/{name}"), text))
        }
    });
    join_all(reports).await.into_iter().flatten().collect()
}

/// Returns the directory of a resource in the archive. Pools of different clusters may have the same name, so a pool's directory names
/// its cluster. The name of a backup already begins with its cluster.
fn directory_of(known: &Known) -> String {
    let name = match known.cluster() {
        Some(cluster) if !known.name().contains('/') => format!("{cluster}/{}", known.name()),
        _ => known.name().to_owned(),
    };
    format!("{}-{}", known.resource, name.replace('/', "_"))
}

/// Reads this machine's apply logs, and redacts lines that may hold secrets.
fn logs(paths: Vec<PathBuf>) -> impl Iterator<Item = (String, String)> {
    paths.into_iter().filter_map(|path| {
        let name = path.file_name()?.to_str()?;
        Some((format!("applies/{name}"), without_secrets(&fs::read_to_string(&path).ok()?)))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tfplugin::diagnostics::Diagnostic;

    use super::*;

    #[test]
    fn separates_pools_of_two_clusters() {
        let directory = |resource: &str, name: &str, cluster: &str| {
            let access = json!({"name": name, "cluster": cluster}).try_into().unwrap();
            directory_of(&Known {
                resource: resource.to_owned(),
                provider: json!({}),
                access,
                ..Known::default()
            })
        };
        assert_eq!(directory("ha_node_pool", "web", "prod"), "ha_node_pool-prod_web");
        assert_eq!(directory("ha_node_pool", "web", "test"), "ha_node_pool-test_web");
        assert_eq!(directory("ha_etcd_backup", "prod/daily", "prod"), "ha_etcd_backup-prod_daily");
    }

    #[tokio::test]
    async fn explains_missing_key() {
        let known = Known {
            resource: "ha_etcd_cluster".to_owned(),
            provider: json!({}),
            access: json!({"name": "prod"}).try_into().unwrap(),
            ..Known::default()
        };
        let files = collect(
            &[known],
            |_| Err(Diagnostic::error("No key", "Set HA_SSH_PRIVATE_KEY.").into()),
            &Failures::default(),
        )
        .await;
        let expected = ("ha_etcd_cluster-prod/status.txt", "No key: Set HA_SSH_PRIVATE_KEY.\n");
        assert!(files.iter().map(|(name, it)| (name.as_str(), it.as_str())).eq([expected]));
    }
}
