//! A simulated etcd on [in-memory hosts](testkit::hosts). Each started unit gets a process that uses the unit's flags and the host's
//! data, and these processes form clusters. The provider reaches them only through the agent and etcd's own protocol.
//!
//! The simulation is strict: a process with a wrong member list exits, nothing restarts automatically, and [violations of safety
//! invariants](Machines::violations) are recorded.

mod answers;
mod cluster;
mod corruption;
mod flags;
mod log;
mod programs;
mod restored;
mod space;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use clients::etcd::fake::{Answer, Player, Question, serve};
use planner::etcd::MAX_QUOTA;
use testkit::hosts::Failure;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use self::answers::Declined;
pub(crate) use self::corruption::DATA_DIR;
pub(crate) use self::programs::Programs;
use crate::drivers::fake::machines::{self, Hosts, SimulatedPrograms};

/// etcd fails a request after waiting this long for a quorum.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
const PIPE_BYTES: usize = 64 << 10;
const NO_OPS_PER_CHANGE: usize = 500;

/// In-memory hosts that run the simulated etcd.
pub(crate) type Machines = machines::Machines<Programs>;

impl Machines {
    /// Returns the members of each cluster that has a quorum, by cluster ID. Each member has its ID, its name and a description such as
    /// "c (learner) https://10.0.0.3:2380".
    pub(crate) fn clusters(&self) -> BTreeMap<u64, Vec<(u64, String, String)>> {
        let programs = self.programs();
        let simulated = |(id, it): (&u64, &cluster::SimulatedMember)| {
            let kind = if it.is_learner { " (learner)" } else { "" };
            (*id, it.name.clone(), format!("{}{kind} {}", it.name, it.peer_url))
        };
        let clusters = programs.clusters.iter().filter(|(_, it)| it.has_quorum);
        clusters.map(|(id, it)| (*id, it.members.iter().map(simulated).collect())).collect()
    }

    /// Simulates writes that exhaust the quota. `live` bytes are current values, and the rest is history that compaction can free.
    pub(crate) fn fill(&self, live: u64) {
        for cluster in self.programs().clusters.values_mut() {
            let first = cluster.voters().next().unwrap_or_default();
            cluster.alarms.insert((first, clients::etcd::AlarmType::Nospace.into()));
            (cluster.live, cluster.is_compacted) = (live, false);
            cluster.sizes = cluster.members.keys().map(|id| (*id, MAX_QUOTA)).collect();
        }
    }

    /// Makes every defragmentation fail with this error, or succeed again.
    pub(crate) fn set_disk_error(&self, error: Option<&'static str>) {
        for cluster in self.programs().clusters.values_mut() {
            cluster.disk_error = error;
        }
    }
}

impl Programs {
    /// Counts a no-op entry, and returns true if it should count as a change. Only a few do, because thousands are appended.
    fn is_first_of_many(&mut self) -> bool {
        self.asked += 1;
        self.asked % NO_OPS_PER_CHANGE == 1
    }

    /// Returns true if the member on `at` rejects this membership change because its connections are too new. That depends on the time
    /// between two applies, so the request does not count as a change.
    fn is_too_early(&self, hosts: &Hosts, at: &str, question: &Question) -> bool {
        let Some(process) = self.on(at) else { return false };
        let Some(mut cluster) = self.clusters.get(&process.cluster).cloned() else { return false };
        let (own, present, now) = (process.member, self.present(hosts, &cluster), Instant::now());
        let done = match question {
            Question::AddLearner(url) => cluster.add(url.clone(), own, &present, now),
            Question::Remove(id) => cluster.remove(*id, own, &present, now).map(drop),
            _ => Ok(()),
        };
        done.is_err_and(|it| it.code() == Code::Unavailable)
    }
}

impl SimulatedPrograms for Programs {
    fn advance(&mut self, hosts: &Hosts, now: Instant) {
        self.catch_up(hosts, now);
        self.send_databases(hosts);
    }

    fn picture(&self) -> String {
        self.in_words()
    }

    fn violations(&mut self) -> &mut Vec<String> {
        &mut self.violations
    }

    fn ends(&self) -> &[String] {
        &self.ends
    }

    fn connect(machines: &Arc<Machines>, at: &str, address: &str) -> Option<DuplexStream> {
        connect(machines, at, address)
    }
}

impl AsMut<Self> for Programs {
    fn as_mut(&mut self) -> &mut Self {
        self
    }
}

/// Connects to a port of the member on a host. Other programs may run on the hosts too.
pub(crate) fn connect<P: SimulatedPrograms + AsMut<Programs>>(
    machines: &Arc<machines::Machines<P>>,
    at: &str,
    address: &str,
) -> Option<DuplexStream> {
    let address: SocketAddr = address.parse().ok()?;
    let mut all = machines.programs();
    let programs: &Programs = all.as_mut();
    let own = programs.on(at).map(|it| it.flags.metrics);
    let (near, mut far) = tokio::io::duplex(PIPE_BYTES);
    if Some(address) == own {
        let health = programs.health(at)?.to_owned();
        let metrics = programs.metrics(at)?;
        tokio::spawn(async move {
            let mut request = [0; 1024];
            if far.read(&mut request).await.is_ok() {
                let is_health = request.starts_with(b"GET /health ");
                let text = if is_health { health } else { metrics };
                let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", text.len());
                let _ = far.write_all((head + &text).as_bytes()).await;
            }
        });
        return Some(near);
    }
    // An agent only forwards to addresses of its own host.
    if programs.on(at)?.flags.client != address {
        return None;
    }
    let identity = programs.identity(machines.host(at), at)?;
    let member_process = MemberProcess { machines: Arc::downgrade(machines), at: at.to_owned() };
    tokio::spawn(serve(far, identity, member_process));
    Some(near)
}

/// The gRPC handler of the simulated member on one host.
#[derive(Clone)]
struct MemberProcess<P> {
    machines: Weak<machines::Machines<P>>,
    at: String,
}

#[tonic::async_trait]
impl<P: SimulatedPrograms + AsMut<Programs>> Player for MemberProcess<P> {
    async fn answer(&self, question: Question) -> Result<Answer, Status> {
        let lost = || Status::unavailable("the connection is lost");
        let machines = self.machines.upgrade().ok_or_else(lost)?;
        if question == Question::Hash {
            let hash_time = {
                let mut all = machines.programs();
                let programs: &mut Programs = all.as_mut();
                programs.hash_requests.push(Instant::now());
                programs.hash_time
            };
            if !hash_time.is_zero() {
                sleep(hash_time).await;
            }
        }
        let is_change = match question {
            Question::Status
            | Question::Members
            | Question::Alarms
            | Question::Count
            | Question::Bundle(_)
            | Question::TryWrite
            | Question::Hash => false,
            Question::Pass => machines.programs().as_mut().is_first_of_many(),
            _ => !machines.programs().as_mut().is_too_early(&machines.hosts, &self.at, &question),
        };
        let failure = if is_change {
            let what = match &question {
                Question::SetBundle(..) => "update the recovery bundle".to_owned(),
                other => format!("{other:?}"),
            };
            machines.change(format!("etcd on {}: {what}", self.at))
        } else {
            None
        };
        match failure {
            Some(Failure::LostBefore) => return Err(lost()),
            Some(Failure::Refused(text)) => return Err(Status::failed_precondition(text)),
            Some(Failure::LostAfter) | None => {}
        }
        let answer = {
            let mut programs = machines.programs();
            programs.as_mut().answer(&machines.hosts, &self.at, question, Instant::now())
        };
        match answer {
            _ if failure.is_some() => Err(lost()),
            Ok(answer) => Ok(answer),
            Err(Declined::Answered(status)) => Err(status),
            Err(Declined::Late) => {
                sleep(REQUEST_TIMEOUT).await;
                Err(Status::unavailable("etcdserver: request timed out"))
            }
        }
    }
}
