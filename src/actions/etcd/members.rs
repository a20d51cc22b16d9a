//! Queries to the etcd members, each through the agent on its own host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use clients::etcd::{AlarmMember, AlarmType, Api, CallError, Credentials, Members, StatusResponse};
use host::{Host, HostError, HostName};
use planner::etcd::{
    Alarm, Cluster, ClusterId, Hashes, Member, MemberId, PeerUrl, Status, Storage, Unit,
};
use tokio::time::timeout;

use super::connections::{Connections, Serving};
use super::hashes::Agreement;
use super::progress::{Deadlines, Work};
use super::{EtcdCluster, is_alive};
use crate::actions::signing::ClientKey;
use crate::engine::chain;

/// The errors with which etcd rejects a membership change that can succeed a few seconds later (api/v3rpc/rpctypes/error.go).
const TOO_EARLY: [&str; 2] = [
    "etcdserver: unhealthy cluster",
    "etcdserver: can only promote a learner member which is in sync with leader",
];
/// Timeout for each request of an observation. A member without a quorum exceeds it, and counts as not serving.
const OBSERVATION_LIMIT: Duration = Duration::from_secs(3);
/// Lifetime of the provider's client certificate. It is longer than any run.
const LIFETIME: Duration = Duration::from_hours(24);

/// The members' answers in the latest round of queries, and the timers that carry over from earlier rounds.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// The members that answered, by fleet key.
    answers: BTreeMap<String, Answer>,
    list: Option<Members>,
    alarms: Vec<AlarmMember>,
    deadlines: Deadlines,
    connections: Connections,
    /// The members that this run has removed. They are not queried, because a query could hang until their processes have exited.
    pub(super) removed: BTreeSet<MemberId>,
    /// Members, with their process IDs, for which the next observation does not wait for a leader election.
    leaderless: BTreeMap<String, u32>,
    /// The members that this run has started.
    started: BTreeSet<String>,
    hashes: Hashes,
    agreement: Agreement,
}

/// The connection to a member that answered, and the state that the member reported.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) api: Api,
    pub(super) id: u64,
    pub(super) process: u32,
    pub(super) status: Status,
    has_leader: bool,
    pub(super) serves: bool,
    pub(super) members: Option<Members>,
    pub(super) alarms: Vec<AlarmMember>,
}

impl EtcdCluster<'_> {
    pub(super) async fn ask_members(&mut self) -> Result<(), HostError> {
        let alive: BTreeMap<String, Work> = self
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
    pub(super) fn change_error(
        &mut self,
        host: HostName,
        call: &'static str,
        error: CallError,
    ) -> HostError {
        if let CallError::Status { status, .. } = &error
            && TOO_EARLY.contains(&status.message())
        {
            self.round.connections.reset();
            let source = status.message().to_owned().into();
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
    pub(super) fn voter(&self, other_than: MemberId) -> Result<(Api, HostName), HostError> {
        let voters = self.round.answers.iter().filter(|(_, it)| it.serves && it.members.is_some());
        let rank = |id: u64| (id == other_than.0, !self.round.connections.is_settled(id));
        self.api_on(voters.min_by_key(|(_, it)| rank(it.id)))
    }

    /// Returns a connection to the leader and the name of its host.
    pub(super) fn leader(&self) -> Result<(Api, HostName), HostError> {
        self.api_on(self.round.answers.iter().find(|(_, it)| it.status.is_leader))
    }

    /// Returns a connection to the member with this ID and the name of its host.
    pub(super) fn member(&self, id: MemberId) -> Result<(Api, HostName), HostError> {
        self.api_on(self.round.answers.iter().find(|(_, it)| it.id == id.0))
    }

    /// Returns the status that the member on this host reported in the latest round.
    pub(super) fn status_on(&self, key: &str) -> Result<Status, HostError> {
        let answer = self.round.answers.get(key);
        answer.map(|it| it.status).ok_or_else(|| self.no_member())
    }

    fn api_on(&self, found: Option<(&String, &Answer)>) -> Result<(Api, HostName), HostError> {
        let (key, answer) = found.ok_or_else(|| self.no_member())?;
        Ok((answer.api.clone(), self.layouts[key].host.clone()))
    }

    fn no_member(&self) -> HostError {
        let host = self.run_config.called.clone();
        let source = "no etcd member that can handle the request is answering".into();
        HostError::Unreachable { host, source }
    }

    /// Reads the current member list from a voter.
    pub(super) async fn list_members(&self) -> Result<Members, HostError> {
        let (api, host) = self.voter(MemberId(0))?;
        api.members().await.map_err(request_error(host, "read the etcd member list"))
    }
}

/// Asks the member that listens on this address of its host. Returns `None` if it does not answer.
pub(super) async fn ask_through(
    host: &Host,
    address: SocketAddr,
    credentials: &Credentials,
) -> Option<Answer> {
    let stream = host.forward(&address.to_string()).await.ok()?;
    ask(Api::open(stream, address.ip(), credentials).await.ok()?, 0, false).await
}

pub(super) fn storage(reported: &StatusResponse) -> Storage {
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
pub(super) async fn ask(api: Api, process: u32, was_leaderless: bool) -> Option<Answer> {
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

impl Round {
    /// Creates a round of these answers alone, for a read.
    pub(super) fn of(answers: BTreeMap<String, Answer>) -> Self {
        let mut round = Self { answers, ..Self::default() };
        round.conclude(BTreeMap::new());
        round
    }

    /// Compares the data of the voters that serve, at the newest revision that all of them have.
    pub(super) async fn compare_hashes(&mut self) {
        let voters: Vec<_> = self.answers.values().filter(|it| it.members.is_some()).collect();
        self.hashes = self.agreement.compare(&voters).await;
    }

    /// Returns the answers of the voters, with or without a quorum, by fleet key.
    pub(super) fn voters(&self) -> impl Iterator<Item = (&String, &Answer)> {
        // Only a learner serves without a member list.
        self.answers.iter().filter(|(_, it)| it.members.is_some() || !it.serves)
    }

    fn conclude(&mut self, mut alive: BTreeMap<String, Work>) {
        let listed = self.answers.values().find(|it| it.members.is_some());
        self.list = listed.and_then(|it| it.members.clone());
        self.alarms = listed.map(|it| it.alarms.clone()).unwrap_or_default();
        alive.retain(|key, _| !self.answers.get(key).is_some_and(|it| it.serves));
        self.deadlines.update(&alive);
    }

    /// Makes the next observation skip the wait for a leader on members that have none. Call it after a step that cannot restore the
    /// quorum.
    pub(super) fn expect_no_leader(&mut self) {
        let leaderless = self.answers.iter().filter(|(_, it)| !it.has_leader && !it.serves);
        self.leaderless = leaderless.map(|(key, it)| (key.clone(), it.process)).collect();
    }

    /// Records that the members on these hosts were just started, which restarts their timers for becoming ready.
    pub(super) fn started(&mut self, keys: &BTreeSet<String>) {
        self.deadlines.reset(keys);
        self.started.extend(keys.iter().cloned());
    }

    /// Returns true if the member on this host answered in the latest round.
    pub(super) fn has(&self, key: &str) -> bool {
        self.answers.contains_key(key)
    }

    /// Classifies a unit that is not stopped. A member that was in a restart loop before this run counts as stuck at once.
    pub(super) fn unit(&self, key: &str, is_looping: bool) -> Unit {
        if self.answers.get(key).is_some_and(|it| it.serves) {
            return Unit::Running;
        }
        let is_hopeless = is_looping && !self.has(key) && !self.started.contains(key);
        if is_hopeless || self.deadlines.is_stuck(key) { Unit::Stuck } else { Unit::Starting }
    }

    pub(super) fn cluster(&self) -> Option<Cluster> {
        let mut cluster = cluster(self.list.as_ref()?, &self.alarms);
        for member in &mut cluster.members {
            let answer = self.answers.values().find(|it| it.id == member.id.0 && it.serves);
            member.status = answer.map(|it| it.status);
        }
        cluster.is_settled = self.connections.allow_change(&cluster);
        cluster.hashes = self.hashes.clone();
        Some(cluster)
    }
}

/// Converts the member list and the alarms to the planner's [`Cluster`], without the status of each member.
pub(super) fn cluster(list: &Members, alarms: &[AlarmMember]) -> Cluster {
    let members = list.members.iter().map(|member| Member {
        id: MemberId(member.id),
        name: member.name.clone(),
        peer_urls: member.peer_urls.iter().map(|it| PeerUrl::listed(it)).collect(),
        is_learner: member.is_learner,
        status: None,
    });
    let alarm = |it: &AlarmMember| match it.alarm() {
        AlarmType::Nospace => Some((MemberId(it.member_id), Alarm::NoSpace)),
        AlarmType::Corrupt => Some((MemberId(it.member_id), Alarm::Corrupt)),
        AlarmType::None => None,
    };
    Cluster {
        id: ClusterId(list.cluster),
        members: members.collect(),
        alarms: alarms.iter().filter_map(alarm).collect(),
        is_settled: false,
        hashes: Hashes::Unknown,
    }
}

/// Returns a function that converts the error of an etcd request. `call` names the request: "read the etcd member list".
///
/// A definite refusal becomes `Failed`. After any other error the request may have taken effect, so the error becomes `Interrupted`
/// and the run observes the cluster again.
pub(super) fn request_error(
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
#[allow(clippy::disallowed_methods, reason = "a test lets time pass")]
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

    /// systemd restarts the member after each crash, so observations see different process IDs.
    #[tokio::test(start_paused = true)]
    async fn detects_crash_loop() {
        let mut round = Round::default();
        let observe = |round: &mut Round, process: u32| {
            round.conclude([("a".to_owned(), Work { process, ..Work::default() })].into());
            round.unit("a", false)
        };
        for process in [10, 0, 11, 12, 0, 13] {
            assert_eq!(observe(&mut round, process), Unit::Starting);
            tokio::time::advance(Duration::from_secs(5)).await;
        }
        assert_eq!(observe(&mut round, 14), Unit::Stuck);
        // The planner restarts the member, which resets its timer.
        round.started(&BTreeSet::from(["a".to_owned()]));
        assert_eq!(observe(&mut round, 15), Unit::Starting);
        tokio::time::advance(Duration::from_secs(30)).await;
        assert_eq!(observe(&mut round, 16), Unit::Stuck);
        // Stopping the member also resets its timer.
        round.conclude(BTreeMap::new());
        assert_eq!(observe(&mut round, 17), Unit::Starting);
    }
}
