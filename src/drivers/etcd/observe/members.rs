//! Queries to the etcd members, each through the agent on its own host.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use clients::etcd::{AlarmMember, Api, CallError, Credentials, Members, StatusResponse};
use host::{Host, HostError, HostName};
use planner::etcd::{Hashes, MemberId, Status, Storage};
use tokio::time::timeout;

use super::connections::Serving;
use super::progress::Work;
use crate::drivers::etcd::{EtcdCluster, is_alive};
use crate::drivers::signing::ClientKey;
use crate::engine::{FleetKey, chain};

/// Timeout for each request of an observation. A member without a quorum exceeds it, and counts as not serving.
const OBSERVATION_LIMIT: Duration = Duration::from_secs(3);
/// Lifetime of the provider's client certificate. It is longer than any run.
const LIFETIME: Duration = Duration::from_hours(24);

/// The connection to a member that answered, and the state that the member reported.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) api: Api,
    pub(crate) id: u64,
    pub(crate) process: u32,
    pub(crate) status: Status,
    pub(crate) has_leader: bool,
    pub(crate) serves: bool,
    pub(crate) members: Option<Members>,
    pub(crate) alarms: Vec<AlarmMember>,
}

impl EtcdCluster<'_> {
    pub(crate) async fn ask_members(&mut self) -> Result<(), HostError> {
        let alive: BTreeMap<FleetKey, Work> = self
            .observations
            .iter()
            .filter(|(_, it)| is_alive(it) && !self.round.removed.iter().any(|id| it.holds(*id)))
            .map(|(key, it)| (key.clone(), it.work))
            .collect();
        let leaderless = std::mem::take(&mut self.round.leaderless);
        self.round.answers.clear();
        (self.round.list, self.round.alarms) = (None, Vec::new());
        self.round.hashes = Hashes::Unknown;
        if !alive.is_empty() && self.credentials.is_none() {
            self.credentials = self.create_credentials().await?;
        }
        if let Some(credentials) = self.credentials.clone() {
            let (layouts, observations, port) =
                (&self.layouts, &self.observations, self.run_config.desired.ports.client);
            let keys = alive.keys().cloned().collect();
            let asked = self.fleet.some(&keys, async |key, host| {
                // It listens where it was started, until it is restarted for another address.
                let address =
                    observations[&key].listen_address().unwrap_or(layouts[&key].placement.address);
                let client = SocketAddr::new(address, port).to_string();
                let asks = async {
                    let stream = host.forward(&client).await.ok()?;
                    let opened = Api::open(stream, address, &credentials).await;
                    let process = alive[&key].process;
                    ask(opened.ok()?, process, leaderless.get(&key) == Some(&process)).await
                };
                Ok(timeout(OBSERVATION_LIMIT * 2, asks).await.ok().flatten())
            });
            for (key, answer) in asked.await {
                if let Ok(Some(answer)) = answer {
                    self.round.answers.insert(key, answer);
                }
            }
        }
        self.round.conclude(alive);
        let serving = self.round.answers.iter().filter(|(_, it)| it.serves).map(|(key, it)| {
            Serving { member: it.id, process: it.process, age: self.observations[key].age }
        });
        let serving: Vec<_> = serving.collect();
        self.round.connections.update(&serving);
        Ok(())
    }

    /// Converts the error of a membership change. If etcd has rejected the change as too early, the run waits and then tries again.
    pub(crate) fn change_error(
        &mut self,
        host: HostName,
        call: &'static str,
        error: CallError,
    ) -> HostError {
        if let Some(message) = error.too_early() {
            self.round.connections.reset();
            let source = message.to_owned().into();
            return HostError::Interrupted { host, call: call.to_owned(), source };
        }
        request_error(host, call)(error)
    }

    /// Creates client credentials: a key that never leaves this process, and a certificate signed by the cluster's CA. Returns `None` if
    /// no host has the CA yet.
    async fn create_credentials(&mut self) -> Result<Option<Credentials>, HostError> {
        let signer = self.observations.iter().find(|(_, it)| it.can_sign());
        let Some((key, observation)) = signer else { return Ok(None) };
        let (layout, ca) = (&self.layouts[key], observation.ca().unwrap_or_default());
        let failed = |reason: String| HostError::Failed {
            host: layout.host.clone(),
            call: "issue an etcd client certificate for the provider".to_owned(),
            reason,
        };
        let own = ClientKey::new().map_err(failed)?;
        let request = own.request(&layout.ca(), ("provider", ""), LIFETIME);
        let made = self.fleet.one(key, async |_, host| host.sign(request.clone()).await);
        let certificate = made.await?.unwrap_or_default();
        Credentials::new(&ca, &certificate, &own.key())
            .map(Some)
            .map_err(|it| failed(it.to_string()))
    }

    /// Returns a connection to a serving voter and the name of its host. Prefers a voter other than `other_than`, and then one
    /// whose connections are old enough for a membership change.
    pub(crate) fn voter(&self, other_than: MemberId) -> Result<(Api, HostName), HostError> {
        let voters = self.round.answers.iter().filter(|(_, it)| it.serves && it.members.is_some());
        let rank = |id: u64| (id == other_than.0, !self.round.connections.is_settled(id));
        self.api_on(voters.min_by_key(|(_, it)| rank(it.id)))
    }

    /// Returns a connection to the leader and the name of its host.
    pub(crate) fn leader(&self) -> Result<(Api, HostName), HostError> {
        self.api_on(self.round.answers.iter().find(|(_, it)| it.status.is_leader))
    }

    /// Returns a connection to the member with this ID and the name of its host.
    pub(crate) fn member(&self, id: MemberId) -> Result<(Api, HostName), HostError> {
        self.api_on(self.round.answers.iter().find(|(_, it)| it.id == id.0))
    }

    /// Returns the status that the member on this host reported in the latest round.
    pub(crate) fn status_on(&self, key: &FleetKey) -> Result<Status, HostError> {
        let answer = self.round.answers.get(key);
        answer.map(|it| it.status).ok_or_else(|| self.no_member())
    }

    fn api_on(&self, found: Option<(&FleetKey, &Answer)>) -> Result<(Api, HostName), HostError> {
        let (key, answer) = found.ok_or_else(|| self.no_member())?;
        Ok((answer.api.clone(), self.layouts[key].host.clone()))
    }

    fn no_member(&self) -> HostError {
        let host = self.run_config.called.clone();
        let source = "no etcd member that can handle the request is answering".into();
        HostError::Unreachable { host, source }
    }

    /// Reads the current member list from a voter.
    pub(crate) async fn list_members(&self) -> Result<Members, HostError> {
        let (api, host) = self.voter(MemberId(0))?;
        api.members().await.map_err(request_error(host, "read the etcd member list"))
    }
}

/// Asks the member that listens on this address of its host. Returns `None` if it does not answer.
pub(crate) async fn ask_through(
    host: &Host,
    address: SocketAddr,
    credentials: &Credentials,
) -> Option<Answer> {
    let stream = host.forward(&address.to_string()).await.ok()?;
    ask(Api::open(stream, address.ip(), credentials).await.ok()?, 0, false).await
}

fn storage(reported: &StatusResponse) -> Storage {
    let minor = |version: &str| version.split('.').nth(1)?.parse().ok();
    let downgrade = reported.downgrade_info.as_ref().filter(|it| it.enabled);
    Storage {
        minor: minor(&reported.storage_version),
        downgrade: downgrade.and_then(|it| minor(&it.target_version)),
    }
}

/// Queries the status, member list and alarms of a member. Returns `None` if it does not answer.
///
/// If `was_leaderless` is true and the member still has no leader, the member list is not requested: that request has already timed out
/// once.
pub(crate) async fn ask(api: Api, process: u32, was_leaderless: bool) -> Option<Answer> {
    let reported = timeout(OBSERVATION_LIMIT, api.status()).await.ok()?.ok()?;
    let header = reported.header.unwrap_or_default();
    let mut answer = Answer {
        id: header.member_id,
        process,
        status: Status {
            is_leader: reported.leader == header.member_id,
            version: reported.version.parse().ok()?,
            raft_index: reported.raft_index,
            revision: u64::try_from(header.revision).unwrap_or_default(),
            db_size: u64::try_from(reported.db_size).unwrap_or_default(),
            db_size_in_use: u64::try_from(reported.db_size_in_use).unwrap_or_default(),
            storage: storage(&reported),
        },
        has_leader: reported.leader != 0,
        // A learner answers no linearizable read.
        serves: reported.is_learner,
        members: None,
        alarms: Vec::new(),
        api,
    };
    if !reported.is_learner && (answer.has_leader || !was_leaderless) {
        let list = timeout(OBSERVATION_LIMIT, answer.api.members()).await;
        answer.members = list.ok().and_then(Result::ok);
        answer.serves = answer.members.is_some();
        if answer.serves {
            answer.alarms = timeout(OBSERVATION_LIMIT, answer.api.alarms()).await.ok()?.ok()?;
        }
    }
    Some(answer)
}

/// Returns a function that converts the error of an etcd request. `call` names the request: "read the etcd member list".
///
/// A definite refusal becomes `Failed`. After any other error the request may have taken effect, so the error becomes `Interrupted`
/// and the run observes the cluster again.
pub(crate) fn request_error(
    host: HostName,
    call: &'static str,
) -> impl FnOnce(CallError) -> HostError {
    move |error: CallError| {
        // `call` already names the request, so only the cause is taken from the error.
        let reason = match &error {
            CallError::Status { status, .. } => status.message().to_owned(),
            CallError::Late(_) => "etcd did not answer in time".to_owned(),
            CallError::Open(_) => chain(&error),
        };
        let call = call.to_owned();
        if error.is_refusal() {
            HostError::Failed { host, call, reason }
        } else {
            HostError::Interrupted { host, call, source: reason.into() }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_error_text_of_etcd() {
        let check = |status: tonic::Status, is_transient: bool| {
            let ending = format!(" defragment the database: {}", status.message());
            let error = CallError::Status { call: "x", status: Box::new(status) };
            let error = request_error("c".parse().unwrap(), "defragment the database")(error);
            let text = chain(&error);
            assert!(text.ends_with(&ending) && !text.contains("connection"), "{text}");
            assert_eq!(error.is_transient(), is_transient, "{text}");
        };
        check(tonic::Status::unknown("no space left on device"), true);
        check(tonic::Status::permission_denied("etcdserver: permission denied"), false);
    }
}
