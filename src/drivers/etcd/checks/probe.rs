//! The member on one host as an operation sees it, which knows only the name of the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use clients::etcd::AlarmType;
use formats::defragmentation::{Shortage, fits_quota};
use host::messages::FactsRequest;
use host::{Host, HostError};
use planner::etcd::{ClusterName, MemberId};
use planner::pki::rotation::issuers;
use tokio::time::timeout;

use crate::drivers::ca_rotation::read_text;
use crate::drivers::etcd::observe::members::{Answer, ask_through, request_error};
use crate::drivers::etcd_client::{certificates, credentials_of_host};
use crate::engine::chain;

/// The time limit for all questions to the member. Without a quorum it takes 3 s.
const ANSWER_LIMIT: Duration = Duration::from_secs(8);

/// A member that has answered, with an open connection to it.
#[derive(Debug)]
pub(crate) struct Member {
    host: Host,
    /// The address at which clients reach the member.
    pub(crate) address: SocketAddr,
    /// The data directory, as the process sees it.
    data_dir: String,
    /// The size at which the member raises the alarm NOSPACE.
    quota: Option<u64>,
    answer: Answer,
}

/// Returns the units of a member in the order in which they are stopped.
pub(crate) fn units(name: &ClusterName) -> Vec<String> {
    let [member, _, defragmentation] = super::health::units(name);
    vec![defragmentation, member]
}

impl Member {
    /// Asks the member on a host. Returns `None` if it does not run or does not answer.
    pub(crate) async fn ask(host: &Host, name: &ClusterName) -> Result<Option<Self>, HostError> {
        let [unit, ..] = super::health::units(name);
        let facts =
            host.facts(FactsRequest { units: vec![unit], ..FactsRequest::default() }).await?;
        let arguments = || facts.units.iter().flat_map(|unit| &unit.arguments);
        let flag = |prefix: &str| arguments().find_map(|argument| argument.strip_prefix(prefix));
        let Some(address) = flag("--advertise-client-urls=https://").and_then(|it| it.parse().ok())
        else {
            return Ok(None);
        };
        let data_dir = flag("--data-dir=").unwrap_or_default().to_owned();
        let quota = flag("--quota-backend-bytes=").and_then(|it| it.parse().ok());
        let credentials = credentials_of_host(host, name).await?;
        let answer =
            Box::pin(timeout(ANSWER_LIMIT, ask_through(host, address, &credentials))).await;
        Ok(answer.ok().flatten().map(|answer| Self {
            host: host.clone(),
            address,
            data_dir,
            quota,
            answer,
        }))
    }

    pub(crate) fn id(&self) -> MemberId {
        MemberId(self.answer.id)
    }

    /// Returns the number of voters, if this member is one of them and has a quorum.
    pub(crate) fn voters(&self) -> Option<usize> {
        Some(self.answer.members.as_ref()?.members.iter().filter(|it| !it.is_learner).count())
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.answer.status.is_leader
    }

    /// Returns true if the cluster has any alarm.
    pub(crate) fn knows_alarm(&self) -> bool {
        self.answer.alarms.iter().any(|alarm| alarm.alarm() != AlarmType::None)
    }

    /// Returns true if the cluster refuses writes, because it has the alarm NOSPACE.
    pub(crate) fn lacks_space(&self) -> bool {
        self.answer.alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Nospace)
    }

    /// Returns true if the database of this member leaves room in its quota, so that the next writes raise no alarm.
    pub(crate) fn fits_quota(&self) -> bool {
        self.quota.is_some_and(|quota| fits_quota(self.answer.status.db_size, quota))
    }

    /// Clears the alarm NOSPACE of all members.
    pub(crate) async fn accept_writes(&self) -> Result<(), HostError> {
        crate::drivers::etcd::perform::space::accept_writes(
            &self.answer.api,
            self.host.name().clone(),
        )
        .await
    }

    /// Lists the members that have the alarm CORRUPT.
    pub(crate) fn corrupt_members(&self) -> impl Iterator<Item = MemberId> {
        let alarms = self.answer.alarms.iter().filter(|alarm| alarm.alarm() == AlarmType::Corrupt);
        alarms.map(|alarm| MemberId(alarm.member_id))
    }

    /// Returns the space that the member's disk lacks for a defragmentation. `root` is the directory of a local host.
    pub(crate) async fn shortage(&self, root: &str) -> Result<Option<Shortage>, HostError> {
        let path = self.data_dir.strip_prefix(root).unwrap_or(&self.data_dir).to_owned();
        let facts = self
            .host
            .facts(FactsRequest { disks: vec![path.into()], ..FactsRequest::default() })
            .await?;
        let disk = facts.disks.iter().find(|disk| disk.error.is_empty());
        Ok(disk.and_then(|disk| Shortage::find(self.answer.status.db_size_in_use, disk.available)))
    }

    /// Defragments the member. No error is transient, because a second attempt could end the process again.
    pub(crate) async fn defragment(&self) -> Result<(), HostError> {
        self.answer.api.defragment().await.map_err(|error| HostError::Failed {
            host: self.host.name().clone(),
            call: "defragment the etcd database".to_owned(),
            reason: error.internal_error().map_or_else(|| chain(&error), str::to_owned),
        })
    }

    /// Makes `successor` the leader. A failure is only logged: etcd tries the same when it is stopped.
    pub(crate) async fn hand_over(&self, successor: MemberId) {
        let explain = request_error(self.host.name().clone(), "move the etcd leader");
        if let Err(error) = self.answer.api.move_leader(successor.0).await.map_err(explain) {
            tracing::warn!(error = %chain(&error), "the leader is stopped without a handover");
        }
    }
}

/// Reads the CA certificates that the member on a host trusts. Returns `None` if it has none.
pub async fn trusted_cas(host: &Host, name: &ClusterName) -> Option<String> {
    let text = read_text(host, &certificates(name.as_str()), "ca.crt").await.ok()?;
    (!issuers(&text).is_empty()).then_some(text)
}
