//! Execution of the planner's steps. The planner's documentation states what each step must guarantee.

pub(super) mod adoption;
mod dry_run;
pub(super) mod etcd_proxy;
pub(super) mod etcd_requests;
pub(super) mod handover;
pub(super) mod migration;
mod removal;
pub(super) mod restart;
pub(super) mod upgrade;

use std::collections::{BTreeMap, BTreeSet};

use clients::kubernetes::is_blocked_write;
use host::HostError;
use host::messages::BindAdministratorsRequest;
use host::messages::service_request::Action;
use planner::artifacts::{self, Release};
use planner::control_plane::{CaKind, ClusterWork, Component, Data, KUBELET_CLIENT, Step, Version};
use planner::name::Name;

use self::removal::Keys;
use super::access::ADMINISTRATORS;
use super::journal::HostState;
use super::{ControlPlane, PostponedWork};
use crate::drivers::binaries::Binaries;
use crate::drivers::journal::Journal as _;
use crate::drivers::write_record;
use crate::engine::{FleetKey, most_severe};

impl ControlPlane<'_> {
    pub(super) async fn perform_step(&mut self, step: &Step) -> Result<(), HostError> {
        self.replace_outdated_binaries(step).await?;
        let one = |host: &Name| BTreeSet::from([FleetKey::current(host)]);
        match step {
            Step::TakeOwnership { hosts } => self.record(hosts, false).await,
            Step::Record { hosts } => {
                self.register_again().await;
                self.record(hosts, true).await
            }
            Step::CleanUp { hosts } => self.clean(&Self::keys(hosts), Keys::Wiped).await,
            Step::Reset { hosts } => self.clean(&Self::keys(hosts), Keys::AsideForRecovery).await,
            Step::Recover { hosts } => self.recover(hosts).await,
            Step::StoreBundle { from, hosts } => self.store_bundle(from.as_ref(), hosts).await,
            Step::UpdateEtcdBundle { from } => self.update_etcd_bundle(from.as_ref()).await,
            Step::ShareKeyring { hosts } => self.share_keyring(hosts).await,
            Step::RotateKeys { phase, hosts } => self.rotate_keys(*phase, hosts).await,
            Step::ForgetBundle { hosts } => self.forget_bundle(hosts).await,
            Step::IssueCertificates { hosts } => self.issue_certificates(hosts).await,
            Step::UpdateProxy { hosts } => self.update_proxies(&Self::keys(hosts)).await,
            Step::InstallRelease { hosts, version } => {
                self.install_release(&Self::keys(hosts), *version).await
            }
            Step::Prepare { hosts, version } => {
                let keys = Self::keys(hosts);
                self.dry_run(&keys, Component::ALL, *version).await?;
                self.write(&keys, Component::ALL, *version).await
            }
            Step::Begin { hosts } | Step::Join { hosts } => self.begin(&Self::keys(hosts)).await,
            Step::BindAdmins { on } => self.bind_administrators(on).await,
            Step::Start { hosts, components } => {
                self.free_abandoned_leases(components).await;
                self.run(&Self::keys(hosts), components, Action::Start).await
            }
            Step::Restart { host, component } => {
                self.run(&one(host), &[*component], Action::Restart).await
            }
            Step::Reconfigure { host, components, version } => {
                self.reconfigure(host, components, *version).await
            }
            Step::RecordMinor { hosts, minor, from } => {
                if let Some(from_minor) = *from {
                    self.back_up_before_upgrade(from_minor).await?;
                }
                self.update_journal(&Self::keys(hosts), |_, it| it.minor = Some(*minor)).await
            }
            Step::FollowRestore { hosts, minor } => self.follow_restore(hosts, *minor).await,
            Step::Confirm { hosts, .. } => {
                let keys = Self::keys(hosts);
                self.remove_credentials(&keys).await?;
                self.remove_rollback_copy(&keys).await
            }
            Step::Rollback { host, .. } => self.roll_back(host).await,
            Step::Decommission { host, .. } => self.decommission(&FleetKey::former(host)).await,
            Step::Rewrite { hosts } => {
                let (keys, version) = (Self::keys(hosts), self.run_config.desired.version);
                // An API server that rejects new issuers keeps the old ones, but would fail at its next start. Validate them first.
                if !self.run_config.desired.jwt.is_empty() {
                    self.dry_run(&keys, &[Component::ApiServer], version).await?;
                }
                self.write(&keys, Component::ALL, version).await
            }
            Step::Destroy { hosts, is_purged } => {
                let former = hosts.iter().map(FleetKey::former);
                let keys = hosts.iter().map(FleetKey::current).chain(former);
                // Skip hosts that this control plane does not own.
                let is_ours = |it: &FleetKey| {
                    self.observations.get(it).is_some_and(super::HostObservation::is_ours)
                };
                let keys = keys.filter(is_ours).collect();
                if *is_purged {
                    self.purge_etcd_bundle().await;
                }
                let becomes = if *is_purged { Keys::Deleted } else { Keys::Aside };
                self.clean(&keys, becomes).await
            }
        }
    }

    /// Replaces the binaries that a step is about to start, if their source has been corrected.
    async fn replace_outdated_binaries(&mut self, step: &Step) -> Result<(), HostError> {
        let desired = self.run_config.desired.version;
        let (components, version) = match step {
            Step::Prepare { version, .. } => (Component::ALL, *version),
            Step::Begin { .. } | Step::Join { .. } => (&[Component::ApiServer][..], desired),
            Step::Start { components, .. } => (&components[..], desired),
            Step::Restart { component, .. } => (std::slice::from_ref(component), desired),
            Step::Reconfigure { components, version, .. } => (&components[..], *version),
            _ => return Ok(()),
        };
        let (hosts, binaries) = (planner::Step::hosts(step), Binaries::ControlPlane(components));
        self.run_config.programs.replace_outdated(self.fleet, &hosts, binaries, &version).await
    }

    /// Applies `edit` to the journal of each host in `keys`, and writes the journal to the host.
    pub(super) async fn update_journal(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        edit: impl Fn(&FleetKey, &mut HostState) + Sync,
    ) -> Result<(), HostError> {
        let (observations, claim) = (&self.observations, &self.run_config.own.claim);
        let done = self.fleet.some(keys, async |key, host| {
            let mut host_state =
                observations.get(&key).map(|it| it.host_state.clone()).unwrap_or_default();
            edit(&key, &mut host_state);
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

    async fn record(&mut self, hosts: &[Name], is_complete: bool) -> Result<(), HostError> {
        let (claim, record) = (&self.run_config.own.claim, self.run_config.own.record(is_complete));
        let keys = Self::keys(hosts);
        let written =
            self.fleet.some(&keys, async |_, host| write_record(&host, claim, &record).await);
        most_severe(written.await).map(drop)
    }

    async fn install_release(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        version: Version,
    ) -> Result<(), HostError> {
        let (observations, programs) = (&self.observations, &self.run_config.programs);
        let done = self.fleet.some(keys, async |key, host| {
            let architecture = observations.get(&key).and_then(|it| it.architecture);
            let releases = |version: artifacts::Version, on| {
                Component::ALL
                    .iter()
                    .map(|it| Release::kubernetes(version.clone(), on, it.program()))
                    .collect()
            };
            programs.install_version(&host, &version.to_string(), architecture, releases).await
        });
        most_severe(done.await).map(drop)
    }

    /// Starts API servers for the first time. The journal is written first, so that a later run knows that etcd may hold their objects.
    async fn begin(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        if !self.run_config.is_known
            && self.run_config.recovery.is_none()
            && matches!(self.data, Data::Absent | Data::Adoptable)
        {
            // Another control plane may have written to etcd since the last check.
            self.data = self.find_data().await;
            if self.data == Data::Present {
                return Err(HostError::Failed {
                    host: self.run_config.called.clone(),
                    call: "start the first API servers".to_owned(),
                    reason: format!(
                        "another control plane has written objects below {} in etcd during this apply",
                        self.run_config.desired.etcd_prefix
                    ),
                });
            }
        }
        let minors = self.observations.iter().map(|(key, it)| (key.clone(), it.minors().on_disk));
        let minors: BTreeMap<_, _> = minors.collect();
        self.update_journal(keys, |key, it| {
            (it.is_begun, it.minor) = (true, it.minor.max(minors.get(key).copied().flatten()));
        })
        .await?;
        // From now on a check would find this control plane's own objects.
        self.data = Data::Unknown;
        self.run(keys, &[Component::ApiServer], Action::Start).await
    }

    async fn bind_administrators(&mut self, on: &Name) -> Result<(), HostError> {
        let (layouts, desired) = (&self.layouts, &self.run_config.desired);
        let keys = BTreeSet::from([FleetKey::current(on)]);
        let bound = self.fleet.some(&keys, async |key, host| {
            let layout = &layouts[&key];
            host.bind_administrators(BindAdministratorsRequest {
                server: layout.socket(desired, Component::ApiServer).to_string(),
                ca: layout.ca(CaKind::Cluster).into(),
                group: ADMINISTRATORS.to_owned(),
                kubelet_client: KUBELET_CLIENT.to_owned(),
                ..BindAdministratorsRequest::default()
            })
            .await
        });
        match most_severe(bound.await) {
            Err(HostError::Failed { reason, .. }) if is_blocked_write(&reason) => {
                let cause = format!("Kubernetes refused a request: {reason}");
                self.postpone(PostponedWork::new(ClusterWork::Bindings, cause));
                Ok(())
            }
            bound => {
                self.has_bound_administrators |= bound.is_ok();
                bound.map(drop)
            }
        }
    }
}
