//! Execution of the steps of the restore planner. The planner's documentation lists the guarantees of each step.

use std::collections::{BTreeMap, BTreeSet};

use formats::backup::Upgrade;
use host::HostError;
use host::messages::service_request::Action;
use host::messages::{PrepareMemberRequest, SwitchMemberRequest};
use planner::artifacts::Digest;
use planner::etcd::restore::{Begun, Step, bump, mark, verified_snapshot_path};
use planner::etcd::{ClusterId, MemberId, Name, PeerUrl, Token};

use super::super::HostObservation;
use super::super::layout::USER;
use super::Restore;
use crate::drivers::control_plane::offer_adoption;
use crate::drivers::etcd::journal::{Restoring, first_ids};
use crate::drivers::etcd::perform::initial::Initial;
use crate::drivers::random_id;
use crate::engine::{FleetKey, current_hosts, most_severe};

impl Restore<'_, '_> {
    pub(super) async fn perform_step(&mut self, step: &Step) -> Result<(), HostError> {
        let keys = |hosts: &[Name]| hosts.iter().map(FleetKey::current).collect();
        match step {
            Step::PrepareHost(step) => {
                // Note the step first, because a start whose reply is lost may have succeeded.
                self.cluster.done.note(step);
                self.cluster.perform_step(step).await
            }
            Step::Find { .. } => self.find().await,
            Step::Begin { hosts, like } => self.begin(&keys(hosts), like.as_ref()).await,
            Step::CopySnapshot { hosts } => self.copy_snapshot(&keys(hosts)).await,
            Step::Prepare { hosts } => self.prepare(&keys(hosts)).await,
            Step::StopClients { .. } => self.stop_clients().await,
            Step::StartClients { .. } => self.start_clients().await,
            Step::Stop { hosts, former } => {
                let mut all: BTreeSet<FleetKey> = keys(hosts);
                all.extend(former.iter().map(FleetKey::former));
                // A graceful stop would prolong the outage: etcd waits for the watches of API servers whose hosts are dead. The data
                // that is set aside stays complete, because etcd syncs each write before it acknowledges it.
                self.cluster.stop(&all, Action::End).await
            }
            Step::Switch { hosts } => self.switch(&keys(hosts)).await,
            Step::Start { hosts } => self.start(&keys(hosts)).await,
            Step::Finish { hosts, generation } => self.finish(&keys(hosts), *generation).await,
        }
    }

    /// Returns the peer URLs of the restored cluster's members, by name.
    fn seeds(&self) -> BTreeMap<Name, PeerUrl> {
        self.cluster.seeds()
    }

    pub(super) fn ids(&self, token: &Token) -> (ClusterId, BTreeMap<Name, MemberId>) {
        first_ids(&self.token_of(token), &self.seeds())
    }

    /// Returns the bootstrap token in the form that is passed to etcd.
    fn token_of(&self, token: &Token) -> String {
        format!("{}-{}", self.cluster.run_config.desired.name, token.0)
    }

    /// Returns the restore in progress, from the journal of any configured host.
    pub(super) fn begun(&self) -> Result<Begun, HostError> {
        let noted = |it: &HostObservation| it.host_state.restoring.as_ref().map(Restoring::begun);
        let begun = current_hosts(&self.cluster.observations)
            .map(|(_, observation)| observation)
            .find_map(noted);
        begun.ok_or_else(|| self.restore_error("no host has a record of a restore in progress"))
    }

    pub(super) fn digest(&self, begun: &Begun) -> Result<Digest, HostError> {
        begun
            .digest
            .parse()
            .map_err(|_| self.restore_error("the recorded snapshot digest is invalid"))
    }

    /// Returns the upgrade of Kubernetes that this restore undoes, from the journal of a host on which it has begun.
    pub(super) fn undone_upgrade(&self, begun: Option<&Begun>) -> Option<Upgrade> {
        let journals = current_hosts(&self.cluster.observations)
            .map(|(_, observation)| &observation.host_state);
        let mut own = journals.filter(|it| {
            it.restoring.as_ref().is_some_and(|it| begun.is_none_or(|begun| it.begun() == *begun))
        });
        own.next()?.undone_upgrade.clone()
    }

    pub(super) fn restore_error(&self, reason: &str) -> HostError {
        HostError::Failed {
            host: self.cluster.run_config.called.clone(),
            call: "restore the cluster".to_owned(),
            reason: reason.to_owned(),
        }
    }

    async fn begin(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        like: Option<&Begun>,
    ) -> Result<(), HostError> {
        let (begun, has_file) = match (like, &self.found) {
            (Some(begun), _) => (begun.clone(), None),
            (None, Some((found, key))) => {
                let token = Token(random_id().map_err(|it| self.restore_error(&it))?);
                let noted = self.cluster.observations.values().map(|it| it.host_state.revision);
                let reported = self.cluster.layouts.keys();
                let reported = reported.filter_map(|it| self.cluster.status_on(it).ok());
                let highest = noted.chain(reported.map(|it| it.revision)).max().unwrap_or_default();
                let wanted = &self.requested.wanted;
                let begun = Begun {
                    generation: wanted.generation,
                    source: wanted.source.clone(),
                    cluster: self.ids(&token).0,
                    token,
                    digest: found.digest.clone(),
                    size: found.size,
                    bump: bump(wanted.generation, found.revision, highest),
                };
                (begun, Some(key.clone()))
            }
            (None, None) => return Err(self.restore_error("no snapshot was found")),
        };
        if like.is_none() {
            // This comes before the journals, because a resumed restore does not inspect the snapshot again.
            let cluster = &self.cluster.run_config.desired.name;
            let offered = self.is_adoptable.then_some(begun.generation);
            let written = self
                .cluster
                .fleet
                .some(keys, async |_, host| offer_adoption(&host, cluster, offered).await);
            most_severe(written.await)?;
        }
        let upgrade = if like.is_some() { self.undone_upgrade(like) } else { self.upgrade.clone() };
        let holder = has_file.and_then(|it| self.cluster.layouts.get(&it));
        let holder = holder.map(|it| it.name.clone());
        self.cluster
            .edit_journals(keys, |layout, host_state| {
                let before = host_state.restoring.as_ref().filter(|it| it.begun() == begun);
                let had = before.is_some_and(|it| it.has_file);
                let has_file = had || holder.as_ref() == Some(&layout.name);
                host_state.restoring = Some(Restoring::new(&begun, has_file));
                host_state.undone_upgrade.clone_from(&upgrade);
            })
            .await
    }

    async fn prepare(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let (begun, seeds) = (self.begun()?, self.seeds());
        let desired = self.cluster.run_config.desired.clone();
        // A member that loses its data must never bootstrap a cluster of its own.
        let initial = Initial::new(&desired, &begun.token, &seeds, false);
        self.cluster.write_units(keys, desired.version, Some(initial)).await?;
        let members: Vec<_> = seeds.iter().map(|(name, url)| format!("{name}={url}")).collect();
        let (members, token) = (members.join(","), self.token_of(&begun.token));
        let digest = self.digest(&begun)?;
        let layouts = &self.cluster.layouts;
        let prepared = self.cluster.fleet.some(keys, async |key, host| {
            let layout = &layouts[&key];
            let request = PrepareMemberRequest {
                snapshot: verified_snapshot_path(&desired.name).into(),
                digest: digest.bytes().to_vec().into(),
                programs: format!("{}/{}", layout.programs(), desired.version).into(),
                name: layout.name.to_string(),
                initial_cluster: members.clone(),
                token: token.clone(),
                peer_url: layout.peer_url.to_string(),
                data_dir: layout.data_dir().to_owned().into(),
                wal_dir: layout.wal_dir().unwrap_or_default().to_owned().into(),
                wal_name: layout.log_name().to_owned(),
                bump: begun.bump,
                user: USER.to_owned(),
                group: USER.to_owned(),
                mark: mark(&begun),
                ..PrepareMemberRequest::default()
            };
            host.prepare_member(request).await
        });
        most_severe(prepared.await).map(drop)
    }

    async fn switch(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let begun = self.begun()?;
        let layouts = &self.cluster.layouts;
        let label = format!("before-{}", begun.token.0);
        let switched = self.cluster.fleet.some(keys, async |key, host| {
            let layout = &layouts[&key];
            let request = SwitchMemberRequest {
                data_dir: layout.data_dir().to_owned().into(),
                wal_dir: layout.wal_dir().unwrap_or_default().to_owned().into(),
                label: label.clone(),
                mark: mark(&begun),
                ..SwitchMemberRequest::default()
            };
            host.switch_member(request).await
        });
        for (key, aside) in most_severe(switched.await)? {
            let path = aside.unwrap_or_else(|| "none: the host had no data".to_owned());
            tracing::info!(host = %key, path, "moved the data from before the restore aside");
        }
        Ok(())
    }

    async fn start(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let begun = self.begun()?;
        let (cluster, members) = self.ids(&begun.token);
        let voters: BTreeSet<u64> = members.values().map(|it| it.0).collect();
        self.cluster
            .edit_journals(keys, |layout, journal| {
                journal.token = Some(begun.token.0.clone());
                (journal.cluster, journal.is_formed) = (Some(cluster.0), true);
                journal.member = members.get(&layout.name).map(|it| it.0);
                journal.voters.clone_from(&voters);
                journal.reported = Some(layout.placement.address);
            })
            .await?;
        self.cluster.start(keys, Action::Start).await
    }

    async fn finish(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        generation: u64,
    ) -> Result<(), HostError> {
        let path = verified_snapshot_path(&self.cluster.run_config.desired.name);
        let removed =
            self.cluster.fleet.some(keys, async |_, host| host.remove(&path, false).await);
        most_severe(removed.await)?;
        let reported = self.cluster.layouts.keys().filter_map(|it| self.cluster.status_on(it).ok());
        let revision = reported.map(|it| it.revision).max().unwrap_or_default();
        self.cluster
            .edit_journals(keys, |_, it| {
                (it.generation, it.restoring, it.undone_upgrade) = (generation, None, None);
                it.revision = it.revision.max(revision);
            })
            .await
    }
}
