//! Execution of the steps of the etcd planner. The planner's documentation lists the guarantees of each step.

mod api_servers;
pub(super) mod certificates;
mod disconnection;
mod downgrade;
pub(super) mod initial;
mod install;
mod learner;
mod raft_snapshot;
mod removal;
mod snapshot;
pub(super) mod space;
mod start_stop;

use std::collections::{BTreeMap, BTreeSet};

use clients::etcd::{AlarmType, Members};
use formats::service::DefinitionError;
use host::messages::service_request::Action;
use host::{HostError, Locked};
use planner::etcd::{MemberId, Name, PeerUrl, Step, Token, Version};

use self::initial::Initial;
use self::removal::Data;
use super::EtcdCluster;
use super::journal::{HostState, first_ids};
use super::layout::{HostLayout, USER};
use super::observe::consumers::Recorded;
use super::observe::members::request_error;
use crate::drivers::journal::Journal as _;
use crate::drivers::services::{UNITS, write_unit};
use crate::drivers::{launches, write_record};
use crate::engine::record::Record;
use crate::engine::{FleetKey, most_severe};

impl EtcdCluster<'_> {
    pub(super) async fn perform_step(&mut self, step: &Step) -> Result<(), HostError> {
        match step {
            Step::TakeOwnership { hosts } => self.claim(&Self::keys(hosts)).await,
            Step::CleanUp { hosts } => self.clean(&Self::keys(hosts), Data::Aside).await,
            Step::IssueCertificates { hosts } => match hosts.first() {
                Some(first) => self.issue_certificates(&FleetKey::current(first)).await,
                None => Ok(()),
            },
            Step::InstallRelease { hosts, version } => {
                self.install_release(&Self::keys(hosts), *version).await
            }
            Step::Prepare { hosts, version } => self.prepare(&Self::keys(hosts), *version).await,
            Step::Rewrite { hosts } => {
                self.write_units(&Self::keys(hosts), self.run_config.desired.version, None).await
            }
            Step::Bootstrap { hosts } => self.bootstrap(&Self::keys(hosts)).await,
            Step::RecordFormed { hosts } => self.record_formed(&Self::keys(hosts)).await,
            Step::Start { hosts } => {
                let keys = self.present_keys(hosts);
                self.start(&keys, Action::Start).await
            }
            Step::CorrectOwner { hosts } => self.correct_owner(&self.present_keys(hosts)).await,
            Step::Restart { host } => {
                self.start(&BTreeSet::from([FleetKey::current(host)]), Action::Restart).await
            }
            Step::Reconfigure { host, version } => self.reconfigure(host, *version).await,
            Step::AddLearner { host, peer_url } => self.add_learner(host, peer_url).await,
            Step::StartLearner { host } => self.start_learner(host).await,
            Step::Promote { member, .. } => {
                self.record_voters(Some(*member), None).await?;
                let (api, host) = self.voter(*member)?;
                let promoted = api.promote(member.0).await;
                promoted.map_err(|it| self.change_error(host, "promote the etcd learner", it))
            }
            Step::DropLearner { member, .. } => self.remove(*member, true).await,
            Step::ResetLearner { host, member } => {
                self.remove(*member, true).await?;
                let left = self.list_members().await?;
                if left.members.iter().any(|it| it.id == member.0) {
                    return Ok(());
                }
                self.remove_partial_transfers(&FleetKey::current(host)).await?;
                self.move_aside(&BTreeSet::from([FleetKey::current(host)])).await
            }
            Step::RemoveMember { member, .. } => {
                self.remove(*member, false).await?;
                self.record_voters(None, Some(*member)).await
            }
            Step::RestartApiServer { id, node, .. } => self.restart_consumer(id, node).await,
            Step::MoveLeader { member, .. } => {
                let (api, host) = self.leader()?;
                api.move_leader(member.0).await.map_err(request_error(host, "move the etcd leader"))
            }
            Step::MoveAside { host } => {
                self.move_aside(&BTreeSet::from([FleetKey::current(host)])).await
            }
            Step::Decommission { host } => {
                self.clean(&BTreeSet::from([FleetKey::former(host)]), Data::Aside).await
            }
            Step::Purge { host } => {
                self.clean(&BTreeSet::from([FleetKey::former(host)]), Data::Deleted).await
            }
            Step::UpdatePeerUrl { host, member, peer_url } => {
                let address = self.layouts[host.as_str()].placement.address;
                let keys = BTreeSet::from([FleetKey::current(host)]);
                self.edit_journals(&keys, |_, it| it.reported = Some(address)).await?;
                let (api, host) = self.voter(MemberId(0))?;
                let updated = api.update(member.0, peer_url.as_str()).await;
                updated.map_err(request_error(host, "update the peer URL of an etcd member"))
            }
            Step::Snapshot { hosts, .. } => self.snapshot(hosts).await,
            Step::ForceRaftSnapshot { hosts, .. } => {
                self.force_raft_snapshots(&Self::keys(hosts)).await
            }
            Step::EnableDowngrade { minor } => self.enable_downgrade(*minor).await,
            Step::CancelDowngrade { member } => self.cancel_downgrade(*member).await,
            Step::Disarm { member } => {
                let (api, host) = self.voter(MemberId(0))?;
                let done = api.disarm(member.0, AlarmType::Corrupt).await;
                done.map_err(request_error(host, "clear etcd's CORRUPT alarm"))
            }
            Step::RemoveCopies { hosts } => self.remove_copies(&Self::keys(hosts)).await,
            Step::Compact { revision } => self.compact(*revision).await,
            Step::Defragment { member, .. } => self.defragment(*member).await,
            Step::Schedule { hosts, .. } => self.schedule(&Self::keys(hosts)).await,
            Step::AcceptWrites => self.accept_writes().await,
            Step::Record { hosts } => self.record(&Self::keys(hosts)).await,
            Step::Destroy { hosts, is_purged } => {
                let data = if *is_purged { Data::Deleted } else { Data::Aside };
                let former = hosts.iter().map(FleetKey::former);
                let keys = hosts.iter().map(FleetKey::current).chain(former);
                // Hosts that belong to another resource are left unchanged.
                let is_ours = |key: &FleetKey| {
                    self.observations.get(key).is_some_and(|it| it.facts.is_ours())
                };
                let keys = keys.filter(is_ours).collect();
                self.clean(&keys, data).await
            }
        }
    }

    /// Returns the fleet key for each name: that of the configured host, or that of the former host if the name is no longer configured.
    fn present_keys(&self, names: &[Name]) -> BTreeSet<FleetKey> {
        let key = |it: &Name| {
            if self.layouts.contains_key(it.as_str()) {
                FleetKey::current(it)
            } else {
                FleetKey::former(it)
            }
        };
        names.iter().map(key).collect()
    }

    /// Applies `edit` to the journal of each of these hosts, and writes the journal back.
    pub(super) async fn edit_journals(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        edit: impl Fn(&HostLayout, &mut HostState) + Sync,
    ) -> Result<(), HostError> {
        let (layouts, observations, claim) =
            (&self.layouts, &self.observations, &self.run_config.own.claim);
        let done = self.fleet.some(keys, async |key, host| {
            let observation = observations.get(&key);
            let mut host_state = observation.map(|it| it.host_state.clone()).unwrap_or_default();
            host_state.disks = observation.map(|it| it.disks.clone()).unwrap_or_default();
            edit(&layouts[&key], &mut host_state);
            host_state.put(&host, claim).await?;
            Ok(host_state)
        });
        for (key, host_state) in most_severe(done.await)? {
            if let Some(observation) = self.observations.get_mut(&key) {
                observation.host_state = host_state;
            }
        }
        Ok(())
    }

    /// Records the IDs of the voters on all hosts. Call it before a promotion and after a removal.
    async fn record_voters(
        &mut self,
        promoted: Option<MemberId>,
        removed: Option<MemberId>,
    ) -> Result<(), HostError> {
        let members = self.round.cluster().into_iter().flat_map(|it| it.members);
        let voters = members.filter(|it| !it.is_learner).map(|it| it.id);
        let voters = voters.chain(promoted).filter(|it| Some(*it) != removed).map(|it| it.0);
        let voters: BTreeSet<u64> = voters.collect();
        let ours = self.observations.iter().filter(|(_, it)| it.facts.is_ours());
        let keys = ours.map(|(key, _)| key.clone()).collect();
        let host_state = || self.observations.values().map(|it| &it.host_state);
        let generation = host_state().map(|it| it.generation).max().unwrap_or_default();
        let revision = host_state().map(|it| it.revision).max().unwrap_or_default();
        self.edit_journals(&keys, |_, it| {
            it.voters.clone_from(&voters);
            // Copy these to hosts that joined after the last restore, so that they survive the loss of all older hosts.
            (it.generation, it.revision) = (generation, revision);
        })
        .await
    }

    async fn claim(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let known = self.observations.values().find_map(|it| it.host_state.token.clone());
        let token = known.map_or_else(crate::drivers::random_id, Ok);
        let token = token.map_err(|reason| {
            let call = "generate a cluster token".to_owned();
            HostError::Failed { host: self.run_config.called.clone(), call, reason }
        })?;
        self.edit_journals(keys, |_, it| it.token = Some(token.clone())).await?;
        // New members inherit the list of control planes, which would otherwise leave with the last original host.
        let Recorded { ids, details } = Recorded::on(self.observations.values());
        let own = &self.run_config.own;
        let record = Record { consumers: ids, ..own.record(false) };
        let done = self.fleet.some(keys, async |_, host| {
            if !details.0.is_empty() {
                details.put(&host, &own.claim).await?;
            }
            write_record(&host, &own.claim, &record).await
        });
        most_severe(done.await).map(drop)
    }

    pub(super) fn token(&self) -> Token {
        let token = self.observations.values().find_map(|it| it.host_state.token.clone());
        Token(token.unwrap_or_default())
    }

    pub(super) fn seeds(&self) -> BTreeMap<Name, PeerUrl> {
        let desired = &self.run_config.desired;
        desired.members.iter().map(|(name, at)| (name.clone(), desired.peer_url(*at))).collect()
    }

    /// Returns the peer URLs of the listed members by name. The entry with the peer URL of `new_member`, which has no name yet, gets the
    /// name of `new_member`.
    pub(super) fn listed(
        list: &Members,
        new_member: Option<&HostLayout>,
    ) -> BTreeMap<Name, PeerUrl> {
        let entry = |it: &clients::etcd::Member| {
            let url = PeerUrl::listed(it.peer_urls.first()?);
            let name = match new_member {
                Some(new) if new.peer_url == url => new.name.clone(),
                // A member whose key was renamed has its old name until it restarts. etcd compares only the URLs of this list.
                Some(new) if new.name.as_str() == it.name => {
                    format!("m{:x}", it.id).parse().ok()?
                }
                _ => it.name.parse().ok()?,
            };
            Some((name, url))
        };
        list.members.iter().filter_map(entry).collect()
    }

    async fn prepare(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        version: Version,
    ) -> Result<(), HostError> {
        let initial = match self.round.cluster() {
            Some(_) => {
                let list = self.list_members().await?;
                let members = Self::listed(&list, None);
                self.edit_journals(keys, |_, it| it.is_formed = true).await?;
                Initial::new(&self.run_config.desired, &self.token(), &members, false)
            }
            None => Initial::new(&self.run_config.desired, &self.token(), &self.seeds(), true),
        };
        self.write_units(keys, version, Some(initial)).await
    }

    /// Creates the data directories and writes the unit files. Without `initial`, the existing bootstrap variables are kept.
    pub(super) async fn write_units(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        version: Version,
        initial: Option<Initial>,
    ) -> Result<(), HostError> {
        let (layouts, observations, desired) =
            (&self.layouts, &self.observations, &self.run_config.desired);
        let token = self.token();
        let existing = self.round.cluster().is_some();
        let done = self.fleet.some(keys, async |key, host| {
            let layout = &layouts[&key];
            make_directories(&host, layout).await?;
            let retained = observations.get(&key).map(|it| it.initial.clone()).unwrap_or_default();
            let existing =
                existing || observations.get(&key).is_some_and(|it| it.facts.data.is_some());
            let initial = match &initial {
                Some(initial) => initial.clone(),
                // The unit was removed, or the data is on a new machine. A member that has data ignores the bootstrap variables.
                None if retained == Initial::default() && existing => {
                    Initial::new(desired, &token, &BTreeMap::new(), false)
                }
                None => retained,
            };
            let failed = |error: DefinitionError| HostError::Failed {
                host: host.name().clone(),
                call: format!("write {}", layout.unit()),
                reason: error.to_string(),
            };
            let files = layout.unit_files(desired, version, initial).map_err(failed)?;
            let launch = layout.launch(desired, version, &files).map_err(failed)?;
            if let Some(observation) = observations.get(&key) {
                launches::put(&host, &layout.unit(), &observation.launched.before_write(launch))
                    .await?;
            }
            let [environment, unit] = files;
            host.put(environment).await?;
            write_unit(&host, unit).await
        });
        most_severe(done.await).map(drop)
    }

    async fn bootstrap(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        self.check_first_routes().await?;
        let (token, name) = (self.token(), &self.run_config.desired.name);
        let (cluster, members) = first_ids(&format!("{name}-{}", token.0), &self.seeds());
        let voters: BTreeSet<u64> = members.values().map(|it| it.0).collect();
        self.edit_journals(keys, |layout, journal| {
            journal.cluster = Some(cluster.0);
            journal.member = members.get(&layout.name).map(|it| it.0);
            journal.voters.clone_from(&voters);
            journal.reported = Some(layout.placement.address);
        })
        .await?;
        self.start(keys, Action::Start).await
    }

    async fn record_formed(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let list = self.list_members().await?;
        let members = Self::listed(&list, None);
        let initial = Initial::new(&self.run_config.desired, &self.token(), &members, false);
        let voters: BTreeSet<u64> =
            list.members.iter().filter(|it| !it.is_learner).map(|it| it.id).collect();
        self.edit_journals(keys, |_, it| {
            it.is_formed = true;
            it.cluster = Some(list.cluster);
            it.voters.clone_from(&voters);
        })
        .await?;
        let mut by_version: BTreeMap<Version, BTreeSet<FleetKey>> = BTreeMap::new();
        for key in keys {
            let on_disk = self.observations.get(key).and_then(|it| it.facts.on_disk);
            let version = on_disk.map_or(self.run_config.desired.version, |it| it.version);
            by_version.entry(version).or_default().insert(key.clone());
        }
        for (version, keys) in by_version {
            self.write_units(&keys, version, Some(initial.clone())).await?;
        }
        Ok(())
    }

    async fn remove(&mut self, member: MemberId, is_learner: bool) -> Result<(), HostError> {
        let list = self.list_members().await?;
        let found = list.members.iter().find(|it| it.id == member.0);
        let Some(found) = found.filter(|it| it.is_learner == is_learner) else { return Ok(()) };
        self.disconnect_if_silent(found).await;
        let (api, host) = self.voter(member)?;
        let removed = api.remove(member.0).await;
        removed.map_err(|it| self.change_error(host, "remove an etcd member", it))?;
        self.round.removed.insert(member);
        Ok(())
    }

    async fn record(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        self.record_voters(None, None).await?;
        let (observations, run_config) = (&self.observations, &self.run_config);
        let done = self.fleet.some(keys, async |key, host| {
            let mut record = run_config.own.record(true);
            if let Some(observation) = observations.get(&key) {
                record.consumers.clone_from(&observation.consumers);
            }
            write_record(&host, &run_config.own.claim, &record).await
        });
        most_severe(done.await).map(drop)
    }
}

async fn make_directories(host: &Locked, layout: &HostLayout) -> Result<(), HostError> {
    let (user, units) = tokio::join!(
        host.ensure_user(USER, USER, layout.data_dir()),
        host.make_shared_directory(UNITS)
    );
    user.and(units)?;
    for path in layout.data_dirs() {
        host.make_directory(path, 0o700, (USER, USER), true).await?;
    }
    Ok(())
}
