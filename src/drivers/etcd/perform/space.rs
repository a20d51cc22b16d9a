//! The steps that free space in the members' databases, and the service that defragments them between applies.

use std::collections::BTreeSet;

use clients::etcd::Api;
use formats::defragmentation::{COMPACTION_ROUNDS, Settings};
use formats::service::AgentService;
use futures_util::future::join_all;
use host::messages::FactsReply;
use host::{HostError, HostName};
use planner::etcd::{ClusterName, MemberId};

use crate::drivers::agent_service::InlineService;
use crate::drivers::etcd::observe::members::request_error;
use crate::drivers::etcd::{EtcdCluster, HostLayout, RunConfig};
use crate::drivers::etcd_client::SERVER;
use crate::drivers::ownership::{MAINTENANCE, record_name};
use crate::engine::{FleetKey, most_severe};

fn name(cluster: &ClusterName) -> String {
    format!("defragment-etcd-{cluster}")
}

/// Returns the unit that defragments the member of a host.
pub(crate) fn unit(cluster: &ClusterName) -> String {
    format!("{}.service", name(cluster))
}

/// Returns the directory of the database file, in which a defragmentation writes its copy.
pub(crate) fn database_directory(layout: &HostLayout) -> String {
    format!("{}/snap", layout.member_path())
}

/// Returns the paths of the copies that defragmentations have begun. `facts` must list the [`database_directory`].
pub(crate) fn copies(layout: &HostLayout, facts: &FactsReply) -> Vec<String> {
    let names = facts.directories.iter().flat_map(|it| &it.names);
    let copies = names.filter(|it| it.starts_with("db.tmp"));
    copies.map(|it| format!("{}/{it}", database_directory(layout))).collect()
}

impl RunConfig {
    /// Returns the service that defragments the member of this host.
    pub(crate) fn defragmentation<'a>(
        &self,
        layout: &'a HostLayout,
    ) -> InlineService<'a, Settings> {
        let desired = &self.desired;
        let settings = desired.defragmentation.clone().map(|policy| Settings {
            policy,
            locks: vec![record_name(&self.own.claim), MAINTENANCE.to_owned()],
            endpoint: (layout.placement.address, desired.ports.client).into(),
            credentials: [layout.certificate("ca"), layout.certificate(SERVER), layout.key(SERVER)],
            data_dir: layout.data_dir().to_owned(),
            quota: desired.quota,
            cluster: desired.name.to_string(),
        });
        InlineService {
            kind: &AgentService::DEFRAGMENTATION,
            name: name(&desired.name),
            description: format!("Defragmentation of etcd-{}", desired.name),
            owner: self.desired.name.to_string(),
            binaries: &layout.binaries,
            root: &layout.root,
            settings,
            permit: |_, _| {},
        }
    }
}

impl EtcdCluster<'_> {
    /// Installs, updates or removes the defragmentation service on these hosts.
    pub(crate) async fn schedule(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let observations = &self.observations;
        let done = self
            .fleet
            .some(keys, async |key, host| observations[&key].defragmentation.perform(&host).await);
        most_severe(done.await).map(drop)
    }

    /// Removes the copies that the latest observation found. Their member has answered a read since, which it does not do while it is
    /// defragmented, so none of them is still being written.
    pub(crate) async fn remove_copies(
        &mut self,
        keys: &BTreeSet<FleetKey>,
    ) -> Result<(), HostError> {
        let observations = &self.observations;
        let done = self.fleet.some(keys, async |key, host| {
            for path in &observations[&key].facts.database_copies {
                host.remove(path, false).await?;
            }
            Ok(())
        });
        most_severe(done.await).map(drop)
    }

    /// Compacts the history, and waits until every voter reports the size of its live data.
    pub(crate) async fn compact(&self, revision: u64) -> Result<(), HostError> {
        let members = self.round.cluster().into_iter().flat_map(|it| it.members);
        let voters = members.filter(|it| !it.is_learner && it.is_healthy());
        let voters: Vec<_> = voters.map(|it| self.member(it.id)).collect::<Result<_, _>>()?;
        for _ in 0..COMPACTION_ROUNDS {
            let mut requests = Vec::new();
            for (api, host) in &voters {
                let explain = request_error(host.clone(), "compact etcd's history");
                requests.push(async move { api.compact(revision).await.map_err(explain) });
            }
            join_all(requests).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Defragments a member. The step is repeated only if the connection was lost and the member has kept running.
    pub(crate) async fn defragment(&mut self, member: MemberId) -> Result<(), HostError> {
        const CALL: &str = "defragment the etcd database";
        let (api, host) = self.member(member)?;
        let failed = |reason| HostError::Failed { host: host.clone(), call: CALL.into(), reason };
        if let Some(seen) = self.observations.values().find(|it| it.holds(member))
            && self
                .defragmenting
                .insert(member, seen.work.process)
                .is_some_and(|it| it != seen.work.process)
        {
            let line = seen.facts.exit.as_ref().map_or("see its log", |it| it.line.as_str());
            return Err(failed(format!("etcd exited during the defragmentation ({line})")));
        }
        match api.defragment().await {
            Ok(()) => Ok(()),
            Err(error) => Err(match error.internal_error() {
                Some(reason) => failed(reason.to_owned()),
                None => request_error(host.clone(), CALL)(error),
            }),
        }
    }

    /// Clears the NOSPACE alarm of every member that has raised it.
    pub(crate) async fn accept_writes(&self) -> Result<(), HostError> {
        let (api, host) = self.voter(MemberId(0))?;
        accept_writes(&api, host).await
    }
}

/// Clears all NOSPACE alarms through the member on `host`.
pub(crate) async fn accept_writes(api: &Api, host: HostName) -> Result<(), HostError> {
    api.accept_writes().await.map_err(request_error(host, "clear etcd's NOSPACE alarm"))
}
