//! A simulated Kubernetes control plane on [in-memory hosts](FakeHost). Each started unit has a process that reads the unit's arguments
//! and the host's files, and one etcd member stores the objects. The provider interacts with it only through the agent and the API.
//!
//! The simulation is strict: a process exits if one of its files is missing, nothing restarts automatically, and [violated
//! invariants](Machines::violations) are recorded.

mod etcd_resource;
mod leases;
mod objects;
mod process;
mod programs;
mod proxy;
mod tenants;

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use clients::etcd::fake as member;
use clients::kubernetes::fake::{Received, identity, self_signed_identity, serve_requests};
use host::messages::Subject;
use planner::control_plane::Component;
use testkit::hosts::{Failure, FakeHost};
use tokio::io::{AsyncWriteExt as _, DuplexStream};
use tokio::time::Instant;
use tonic::Status;

pub(crate) use self::objects::Objects;
pub(crate) use self::programs::Programs;
pub(crate) use self::proxy::PROXY;
pub(crate) use self::tenants::LeaseObstacle;
use crate::drivers::etcd_client;
use crate::drivers::fake::machines::{self, Hosts, SimulatedPrograms};

/// The address of the etcd host.
pub(crate) const ETCD: &str = "192.0.2.9";
const CLIENTS: &str = "192.0.2.9:2379";
const CERTIFICATE: &str = "/etc/etcd-store/server.crt";
/// One day in seconds, for certificate lifetimes.
const DAY: u32 = 24 * 3600;
const PIPE: usize = 64 << 10;

/// Simulated hosts that run a control plane.
pub(crate) type Machines = machines::Machines<Programs>;

/// Creates the CA and server certificate of an etcd member on a host. Returns the CA in PEM; each call creates a new CA.
pub(crate) fn make_etcd(host: &FakeHost) -> String {
    let home = etcd_client::ca("store");
    host.wipe(&home);
    host.make_directory(&home);
    let ca = host.make_ca(&home, "etcd-ca");
    let subject = Subject {
        common_name: "etcd-server".to_owned(),
        addresses: vec![ETCD.to_owned()],
        ..Subject::default()
    };
    host.issue_certificates(CERTIFICATE, &home, &subject, 365 * DAY);
    ca
}

impl Machines {
    /// Creates the hosts at `addresses` and an etcd host.
    pub(crate) fn with_etcd(addresses: &[&str]) -> Arc<Self> {
        let all: Vec<_> = addresses.iter().copied().chain([ETCD]).collect();
        let machines = Self::new(&all);
        make_etcd(machines.host(ETCD));
        machines
    }

    /// Simulates objects of another control plane in etcd.
    pub(crate) fn write_foreign_objects(&self) {
        self.programs().data = Some("of others".to_owned());
    }

    /// Makes the API server of a host stop responding.
    pub(crate) fn hang(&self, at: &str) {
        self.programs().hang(at);
    }

    /// Simulates the deletion of the administrators' `ClusterRoleBinding`.
    pub(crate) fn delete_binding(&self) {
        self.programs().has_admins = false;
    }
}

impl SimulatedPrograms for Programs {
    fn advance(&mut self, hosts: &Hosts, now: Instant) {
        self.catch_up(hosts, now);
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

    fn done(&mut self, what: &str) {
        if what.contains(": let ") && what.contains(" administrate through ") {
            self.has_admins = true;
        }
    }

    fn connect(machines: &Arc<Machines>, at: &str, address: &str) -> Option<DuplexStream> {
        if (at, address) == (ETCD, CLIENTS) {
            let (near, far) = tokio::io::duplex(PIPE);
            let read = |path: &str| machines.host(at).file(path).unwrap_or_default();
            let home = etcd_client::ca("store");
            let own = identity(
                &read(&format!("{home}/ca.crt")),
                &read(CERTIFICATE),
                &read(&CERTIFICATE.replace(".crt", ".key")),
            )?;
            tokio::spawn(member::serve(far, own, Member(Arc::downgrade(machines))));
            return Some(near);
        }
        connect(machines, at, address)
    }
}

impl AsMut<Self> for Programs {
    fn as_mut(&mut self) -> &mut Self {
        self
    }
}

/// Connects to a port of a component on a host. Other programs may run on the hosts too.
pub(crate) fn connect<P: SimulatedPrograms + AsMut<Programs>>(
    machines: &Arc<machines::Machines<P>>,
    at: &str,
    address: &str,
) -> Option<DuplexStream> {
    let (near, mut far) = tokio::io::duplex(PIPE);
    if address == proxy::STATUS {
        let status = serde_json::to_vec(&machines.programs().as_mut().proxy_status(at)?).ok()?;
        tokio::spawn(async move { far.write_all(&status).await });
        return Some(near);
    }
    let read = |path: &str| machines.host(at).file(path).unwrap_or_default();
    let address: SocketAddr = address.parse().ok()?;
    let mut all = machines.programs();
    let programs: &Programs = all.as_mut();
    let component = programs.listens(at, address, Instant::now())?;
    let identity = if component == Component::ApiServer {
        let [ca, chain, key] = ["client-ca-file", "tls-cert-file", "tls-private-key-file"]
            .map(|it| read(&programs.flag(at, component, it)));
        identity(&ca, &chain, &key)?
    } else {
        self_signed_identity()?
    };
    drop(all);
    let (machines, at) = (Arc::downgrade(machines), at.to_owned());
    let answer = move |request: &Received| {
        let Some(machines) = machines.upgrade() else { return Some((503, String::new())) };
        let mut all = machines.programs();
        let programs: &mut Programs = all.as_mut();
        let is_lost = programs.tenants.ends_connection(request);
        (!is_lost).then(|| programs.answer(&at, component, request))
    };
    tokio::spawn(serve_requests(far, identity, Box::new(answer)));
    Some(near)
}

/// The simulated etcd member.
#[derive(Clone)]
struct Member(Weak<Machines>);

#[tonic::async_trait]
impl member::Player for Member {
    async fn answer(&self, question: member::Question) -> Result<member::Answer, Status> {
        let machines = self.0.upgrade().ok_or_else(|| Status::unavailable("it is gone"))?;
        match question {
            member::Question::Count => {
                Ok(member::Answer::Count(machines.programs().data.is_some().into()))
            }
            member::Question::Bundle(key) => {
                Ok(member::Answer::Bundle(machines.programs().bundles.get(&key).cloned()))
            }
            member::Question::SetBundle(key, text) => set_bundle(&machines, key, text),
            member::Question::Status => {
                Ok(member::Answer::Status(machines.programs().tenants.etcd_status()))
            }
            other => Err(Status::unimplemented(format!("{other:?}"))),
        }
    }
}

fn set_bundle(
    machines: &Machines,
    key: String,
    text: Option<String>,
) -> Result<member::Answer, Status> {
    if text.is_some() && machines.programs().is_etcd_full {
        return Err(Status::resource_exhausted("etcdserver: mvcc: database space exceeded"));
    }
    let failure = machines.change("etcd: update the recovery bundle".to_owned());
    if matches!(failure, None | Some(Failure::LostAfter)) {
        let mut programs = machines.programs();
        match text {
            Some(text) => programs.bundles.insert(key, text),
            None => programs.bundles.remove(&key),
        };
    }
    failure.map_or(Ok(member::Answer::Done), |_| Err(Status::unavailable("the connection is lost")))
}
