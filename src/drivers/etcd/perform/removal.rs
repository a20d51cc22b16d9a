//! Removal of members' services, files and data from their hosts.

use std::collections::BTreeSet;

use formats::defragmentation::activity_path;
use formats::service::AgentService;
use host::HostError;
use host::messages::service_request::Action;
use planner::etcd::{Unit, state_directory};

use crate::drivers::agent_service::remove_program;
use crate::drivers::etcd::EtcdCluster;
use crate::drivers::etcd::journal::HostState;
use crate::drivers::etcd::layout::is_certificate;
use crate::drivers::etcd::observe::consumers::Consumers;
use crate::drivers::journal::Journal as _;
use crate::drivers::services::{remove_service, remove_services};
use crate::drivers::{record_name, remove_own_files};
use crate::engine::{Answers, FleetKey, most_severe};

/// The fate of a member's data when its host is cleaned: moved aside or deleted.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Data {
    Aside,
    Deleted,
}

impl EtcdCluster<'_> {
    pub(crate) async fn move_aside(&mut self, keys: &BTreeSet<FleetKey>) -> Result<(), HostError> {
        let (layouts, observations) = (&self.layouts, &self.observations);
        let done = self.fleet.some(keys, async |key, host| {
            let layout = &layouts[&key];
            if observations.get(&key).is_none_or(|it| it.facts.unit != Unit::Absent) {
                host.service(Action::Stop, &layout.unit()).await?;
            }
            let member =
                observations.get(&key).and_then(|it| it.host_state.member).unwrap_or_default();
            for path in layout.data_dirs() {
                host.move_aside(path, &format!("{member:x}")).await?;
            }
            Ok(())
        });
        most_severe(done.await)?;
        self.edit_journals(keys, |_, it| it.forget_data()).await
    }

    /// Clears a separate WAL directory before a new member starts. WAL files may outlive the data directory, and etcd would resume from
    /// them.
    pub(crate) async fn clear_wal_dir(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        new_member: u64,
    ) -> Result<(), HostError> {
        let layouts = &self.layouts;
        let done = self.fleet.some(keys, async |key, host| {
            for path in layouts[&key].data_dirs().skip(1) {
                // An empty directory is removed. Any other directory is moved aside.
                match host.remove(path, false).await {
                    Err(HostError::Failed { .. }) => {
                        host.move_aside(path, &format!("before-{new_member:x}")).await?;
                    }
                    other => drop(other?),
                }
            }
            Ok(())
        });
        most_severe(done.await)?;
        for (_, layout) in self.layouts.iter_mut().filter(|(key, _)| keys.contains(*key)) {
            layout.reset_wal();
        }
        Ok(())
    }

    /// Removes the member's services, certificates and records, and deletes its data or moves it aside. The ownership record is removed
    /// last, so that the next run still recognises the host after an interruption.
    pub(crate) async fn clean(
        &mut self,
        keys: &BTreeSet<FleetKey>,
        data: Data,
    ) -> Result<(), HostError> {
        let mut done = Answers::new();
        for batch in self.leader_last(keys) {
            let (layouts, observations, claim) =
                (&self.layouts, &self.observations, &self.run_config.own.claim);
            let name = &self.run_config.desired.name;
            let cleaned = self.fleet.some(&batch, async |key, host| {
                let layout = &layouts[&key];
                let renewal = self.run_config.renewal(layout);
                remove_service(&host, &renewal.unit()).await?;
                remove_service(&host, &super::space::unit(name)).await?;
                let defragmentation =
                    AgentService::DEFRAGMENTATION.program(&layout.binaries, Some(name.as_str()));
                for program in [renewal.program(), defragmentation] {
                    remove_program(&host, &program).await?;
                }
                host.remove(&activity_path(name.as_str()), false).await?;
                // No graceful shutdown is needed: clients have no requests to finish, and etcd's data is always consistent.
                remove_services(&host, &[vec![layout.unit()]], Action::End).await?;
                let member =
                    observations.get(&key).and_then(|it| it.host_state.member).unwrap_or_default();
                if data == Data::Deleted {
                    host.remove(&state_directory(name), true).await?;
                }
                for path in layout.data_dirs() {
                    if data == Data::Deleted {
                        host.remove(path, true).await?;
                    } else {
                        host.move_aside(path, &format!("{member:x}")).await?;
                    }
                }
                remove_own_files(&host, &layout.certificates(), is_certificate).await?;
                host.remove_record(&Consumers::name(claim)).await?;
                host.remove_record(&HostState::name(claim)).await?;
                host.remove_record(&record_name(claim)).await.map(drop)
            });
            done.extend(cleaned.await);
        }
        most_severe(done).map(drop)
    }
}
