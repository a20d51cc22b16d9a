//! What the members report, each asked through its own host.
#![expect(clippy::disallowed_methods, reason = "measures how long members have been connected")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use clients::etcd::{AlarmMember, AlarmType, Api, CallError, Credentials, Members};
use futures_util::future::join_all;
use host::{Host, HostError, HostName};
use planner::etcd::{Alarm, Cluster, ClusterId, Hashes, Member, MemberId, PeerUrl, Status, Unit};
use tokio::time::{Instant, timeout};

use super::{EtcdCluster, is_alive};
use crate::actions::signing::ClientKey;

/// etcd refuses changes of the membership until its voters have been connected for so long (`HealthInterval`), which
/// they are not in the moment in which this is first seen.
const SETTLES: Duration = Duration::from_millis(5500);
/// A process that does not serve for so long hangs.
const STUCK: Duration = Duration::from_secs(30);
/// For an observation, in which a member without a quorum is one that does not serve.
const OBSERVATION_LIMIT: Duration = Duration::from_secs(3);
/// Longer than any run.
const LIFETIME: Duration = Duration::from_hours(24);

/// What one round of questions brought, and what was noticed in those before.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// By the keys of the fleet: those who answered.
    answers: BTreeMap<String, Answer>,
    list: Option<Members>,
    alarms: Vec<AlarmMember>,
    /// When its unit was first seen not to serve, since it last served or was started by us. The process does not matter:
    /// one that dies and is started again and again serves as little as one that hangs.
    since: BTreeMap<String, Instant>,
    stuck: BTreeSet<String>,
    /// Members and processes that were connected since then.
    settled: Option<(String, Instant)>,
    /// Members that the next observation does not give time to find a leader, with their processes.
    leaderless: BTreeMap<String, u32>,
    /// The members that this run has started.
    started: BTreeSet<String>,
    hashes: Hashes,
}

/// A member that answers.
#[derive(Debug)]
pub(super) struct Answer {
    api: Api,
    pub(super) id: u64,
    process: u32,
    pub(super) status: Status,
    has_leader: bool,
    pub(super) serves: bool,
    pub(super) members: Option<Members>,
    pub(super) alarms: Vec<AlarmMember>,
}

impl EtcdCluster<'_> {
    pub(super) async fn ask_members(&mut self) -> Result<(), HostError> {
        let alive: BTreeMap<String, u32> = self
            .observations
            .iter()
            .filter(|(_, it)| is_alive(it))
            .map(|(key, it)| (key.clone(), it.process))
            .collect();
        let leaderless = std::mem::take(&mut self.round.leaderless);
        self.round.answers.clear();
        (self.round.list, self.round.alarms) = (None, Vec::new());
        self.round.hashes = Hashes::Unknown;
        if !alive.is_empty() && self.credentials.is_none() {
            self.credentials = self.sign_for_us().await?;
        }
        if let Some(credentials) = self.credentials.clone() {
            let (layouts, observations, port) =
                (&self.layouts, &self.observations, self.run_config.desired.ports.client);
            let keys = alive.keys().cloned().collect();
            let asked = self.fleet.some(&keys, async |key, host| {
                // It listens where it was started, until it is restarted for another address.
                let address =
                    observations[&key].listens().unwrap_or(layouts[&key].placement.address);
                let client = SocketAddr::new(address, port).to_string();
                let asks = async {
                    let stream = host.forward(&client).await.ok()?;
                    let opened = Api::open(stream, address, &credentials).await;
                    let process = alive[&key];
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
        self.round.conclude(&alive);
        Ok(())
    }

    /// A key that never leaves this process, with a certificate of the cluster's CA. None while there is none.
    async fn sign_for_us(&mut self) -> Result<Option<Credentials>, HostError> {
        let signer = self.observations.iter().find(|(_, it)| it.signs());
        let Some((key, observation)) = signer else { return Ok(None) };
        let (layout, ca) = (&self.layouts[key], observation.ca().unwrap_or_default());
        let failed = |reason: String| HostError::Failed {
            host: layout.host.clone(),
            call: "make a certificate for the provider".to_owned(),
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

    /// A voter that serves, if possible another than this one.
    pub(super) fn voter(&self, other_than: MemberId) -> Result<(Api, HostName), HostError> {
        let voters = || {
            let serving = self.round.answers.iter().filter(|(_, it)| it.serves);
            serving.filter(|(_, it)| it.members.is_some())
        };
        let found = voters().find(|(_, it)| it.id != other_than.0).or_else(|| voters().next());
        self.api_on(found)
    }

    /// The member that leads.
    pub(super) fn leader(&self) -> Result<(Api, HostName), HostError> {
        self.api_on(self.round.answers.iter().find(|(_, it)| it.status.is_leader))
    }

    /// This very member.
    pub(super) fn member(&self, id: MemberId) -> Result<(Api, HostName), HostError> {
        self.api_on(self.round.answers.iter().find(|(_, it)| it.id == id.0))
    }

    /// What the member on the host of this key has reported of itself.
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
        let source = "no member answers that could do it".into();
        HostError::Unreachable { host, source }
    }

    /// Asks a voter for the members of this moment.
    pub(super) async fn list_now(&self) -> Result<Members, HostError> {
        let (api, host) = self.voter(MemberId(0))?;
        api.members().await.map_err(|it| explain(host, it))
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

/// `was_leaderless`: it has waited for a leader before, in vain, and is not to do so again.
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
        round.conclude(&BTreeMap::new());
        round
    }

    /// Compares the data of the voters that serve, at the newest revision that all of them have.
    pub(super) async fn compare_hashes(&mut self) {
        let voters = || self.answers.values().filter(|it| it.members.is_some());
        let Some(revision) = voters().map(|it| it.status.revision).min() else { return };
        let hashes = join_all(voters().map(|it| it.api.hash(revision))).await;
        let hashes: Result<BTreeSet<_>, _> = hashes.into_iter().collect();
        let hashes = hashes.unwrap_or_default();
        // A compaction that has reached only some members changes their hashes.
        let compactions: BTreeSet<_> = hashes.iter().map(|(_, compacted)| compacted).collect();
        self.hashes = match (compactions.len(), hashes.len()) {
            (1, 1) => Hashes::Equal,
            (1, _) => Hashes::Differ,
            _ => Hashes::Unknown,
        };
    }

    fn conclude(&mut self, alive: &BTreeMap<String, u32>) {
        let listed = self.answers.values().find(|it| it.members.is_some());
        self.list = listed.and_then(|it| it.members.clone());
        self.alarms = listed.map(|it| it.alarms.clone()).unwrap_or_default();
        let now = Instant::now();
        let serves = |key: &String| self.answers.get(key).is_some_and(|it| it.serves);
        let waiting = alive
            .keys()
            .filter(|it| !serves(it))
            .map(|key| (key.clone(), self.since.get(key).copied().unwrap_or(now)));
        self.since = waiting.collect();
        let stuck = self.since.iter().filter(|(_, it)| STUCK <= it.elapsed());
        self.stuck = stuck.map(|(key, _)| key.clone()).collect();
        let serving = self.answers.iter().filter(|(_, it)| it.serves);
        let serving: Vec<_> = serving.map(|(key, it)| (key, it.process)).collect();
        let members = self.list.iter().flat_map(|it| &it.members);
        let members: Vec<_> = members.map(|it| (it.id, it.is_learner, &it.peer_urls)).collect();
        let picture = format!("{serving:?} {members:?}");
        if self.settled.as_ref().is_none_or(|it| it.0 != picture) {
            self.settled = Some((picture, now));
        }
    }

    /// Nothing was done that could bring a leader: who has waited for one in vain need not wait in the next observation too.
    pub(super) fn expect_no_leader(&mut self) {
        let leaderless = self.answers.iter().filter(|(_, it)| !it.has_leader && !it.serves);
        self.leaderless = leaderless.map(|(key, it)| (key.clone(), it.process)).collect();
    }

    /// The units of these hosts were started just now.
    pub(super) fn started(&mut self, keys: &BTreeSet<String>) {
        self.since.retain(|key, _| !keys.contains(key));
        self.started.extend(keys.iter().cloned());
    }

    /// Whether the member of this host has answered.
    pub(super) fn has(&self, key: &str) -> bool {
        self.answers.contains_key(key)
    }

    /// Judges a unit that is not stopped. A member that was in a restart loop before this run needs no time to become ready.
    pub(super) fn unit(&self, key: &str, is_looping: bool) -> Unit {
        if self.answers.get(key).is_some_and(|it| it.serves) {
            return Unit::Running;
        }
        let is_hopeless = is_looping && !self.has(key) && !self.started.contains(key);
        if is_hopeless || self.stuck.contains(key) { Unit::Stuck } else { Unit::Starting }
    }

    pub(super) fn cluster(&self) -> Option<Cluster> {
        let mut cluster = cluster(self.list.as_ref()?, &self.alarms);
        for member in &mut cluster.members {
            let answer = self.answers.values().find(|it| it.id == member.id.0 && it.serves);
            member.status = answer.map(|it| it.status);
        }
        cluster.is_settled = self.settled.as_ref().is_some_and(|it| SETTLES <= it.1.elapsed());
        cluster.hashes = self.hashes;
        Some(cluster)
    }
}

/// What a quorum reports, without what each member reports of itself.
pub(super) fn cluster(list: &Members, alarms: &[AlarmMember]) -> Cluster {
    let members = list.members.iter().map(|it| Member {
        id: MemberId(it.id),
        name: it.name.clone(),
        peer_urls: it.peer_urls.iter().map(|it| PeerUrl::listed(it)).collect(),
        is_learner: it.is_learner,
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

/// What a member reported, as the loop understands it: what may have happened is checked again.
pub(super) fn explain(host: HostName, error: CallError) -> HostError {
    if error.is_refusal() {
        let reason = crate::engine::chain(&error);
        return HostError::Failed { host, call: "ask its member".to_owned(), reason };
    }
    HostError::Interrupted { host, call: "ask its member".to_owned(), source: Box::new(error) }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test lets time pass")]
mod tests {
    use super::*;

    /// systemd starts it again after each crash, and an observation now and then finds another process.
    #[tokio::test(start_paused = true)]
    async fn detects_crash_loop() {
        let mut round = Round::default();
        let observe = |round: &mut Round, process: u32| {
            round.conclude(&BTreeMap::from([("a".to_owned(), process)]));
            round.unit("a", false)
        };
        for process in [10, 0, 11, 12, 0, 13] {
            assert_eq!(observe(&mut round, process), Unit::Starting);
            tokio::time::advance(Duration::from_secs(5)).await;
        }
        assert_eq!(observe(&mut round, 14), Unit::Stuck);
        // The planner restarts it, and sees whether that has helped.
        round.started(&BTreeSet::from(["a".to_owned()]));
        assert_eq!(observe(&mut round, 15), Unit::Starting);
        tokio::time::advance(STUCK).await;
        assert_eq!(observe(&mut round, 16), Unit::Stuck);
        // Once it is down it is not alive, and begins again.
        round.conclude(&BTreeMap::new());
        assert_eq!(observe(&mut round, 17), Unit::Starting);
    }
}
