//! Faults of etcd members and of whole hosts, and their effect on the [`Clients`] of a cluster that the provider or kubeadm has built.

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use formats::etcd_proxy::{STATUS_SOCKET, Status};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::binaries::binaries;
use crate::lab::clients::{Clients, Lap, Place};
use crate::lab::control_plane::LIMIT;
use crate::lab::network::End;
use crate::lab::program::run;
use crate::lab::{Lab, cgroup};
use crate::processes::{Daemon, until_within};
use crate::versions::{ETCD, KUBERNETES};

const CONTROLLERS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];
const PEER_PORT: u16 = 2380;

/// The time for which clients are watched after a fault has ended and all servers are ready.
const AFTERMATH: Duration = Duration::from_secs(5);

/// The hosts of a cluster. Its endpoint is the lab's virtual IP.
pub struct Topology<'a> {
    /// The lab.
    pub lab: &'a Lab,
    /// The kubeconfig of an administrator.
    pub kubeconfig: PathBuf,
    /// The hosts of the etcd members.
    pub members: Vec<usize>,
    /// The directory on those hosts with `ca.crt`, `server.crt` and `server.key`, relative to the root.
    pub member_keys: &'static str,
    /// The hosts of the API servers.
    pub servers: Vec<usize>,
}

/// The role for which a host is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The host has a follower of etcd.
    Follower,
    /// The host has the leader of etcd.
    Leader,
    /// The host has the leading controller manager, and a follower.
    Controllers,
    /// The host holds the virtual IP, and has a follower.
    VirtualIp,
    /// This host, which has a follower.
    Host(usize),
}

/// A fault of one host, or of its etcd member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The host loses its power.
    PowerLoss,
    /// No connection between the member and its peers works.
    CutOff,
    /// The member can connect to its peers, but they cannot connect to it.
    OneWay,
    /// The member is cut off for three seconds, again and again.
    Flapping,
    /// The member's process is stopped by a signal.
    Frozen,
    /// The member's calls of `fsync` and `fdatasync` do not return. strace delays them.
    StalledDisk,
}

/// The observations of one period.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The measurements of the clients outside of the cluster.
    pub lap: Lap,
    /// The measurements at the further places of the trial.
    pub inside: Vec<Lap>,
    /// The number of controller managers and schedulers that exited, except on a host that lost its power.
    pub exits: usize,
    /// The number of connections that the etcd proxies cut.
    pub cut: u64,
}

/// A cluster with running clients.
pub struct Trial<'a> {
    on: &'a Topology<'a>,
    /// The clients at each place, beginning with those outside.
    clients: Vec<(Place, Clients)>,
}

impl<'a> Trial<'a> {
    /// Waits until the cluster is healthy, and starts the clients.
    pub fn start(on: &'a Topology<'a>) -> Self {
        Self::with_places(on, &[])
    }

    /// Like [`Self::start`], with further clients at these places.
    pub fn with_places(on: &'a Topology<'a>, inside: &[Place]) -> Self {
        on.until_healthy();
        let start = |it: &Place| (it.clone(), Clients::start(&on.kubeconfig, it));
        Self { on, clients: [Place::Outside].iter().chain(inside).map(start).collect() }
    }

    /// Returns what each group of clients has measured since the previous call. Panics if the cluster has lost a write that it had
    /// acknowledged.
    fn laps(&mut self) -> Vec<Lap> {
        let laps: Vec<_> = self.clients.iter_mut().map(|it| it.1.lap()).collect();
        assert!(laps.iter().all(|it| it.lost == 0), "acknowledged writes were lost: {laps:?}");
        laps
    }

    /// Observes the cluster during `work`.
    pub fn during(&mut self, what: &str, work: impl FnOnce()) -> Outcome {
        let on = self.on;
        let (controllers, proxies) = (on.controllers(), on.proxies());
        self.laps();
        work();
        let mut inside = self.laps();
        let lap = inside.remove(0);
        let (running, now) = (on.controllers(), on.proxies());
        let is_on = |host: usize| on.lab.hosts[host].is_running();
        let exits = controllers.iter().filter(|it| is_on(it.0) && !running.contains(it)).count();
        let before =
            |process: Pid| proxies.iter().find(|it| it.0 == process).map_or(0, |it| it.1.cut);
        let cut = now.iter().map(|(process, status)| status.cut - before(*process)).sum();
        let outcome = Outcome { lap, inside, exits, cut };
        eprintln!("{what}: {outcome:?}");
        outcome
    }

    /// Injects a fault for the time `lasts`. Returns the observations during the fault, and those from its end until all is well.
    pub fn inject(&mut self, fault: Fault, role: Role, lasts: Duration) -> [Outcome; 2] {
        let (on, lab) = (self.on, self.on.lab);
        let host = on.choose(role, fault);
        // Choosing the host may have moved the leaders. Check for lost writes before these clients are replaced.
        self.laps();
        // New clients spread over all API servers. The old ones have left the hosts of earlier faults.
        for (place, clients) in &mut self.clients {
            clients.stop();
            *clients = Clients::start(&on.kubeconfig, place);
        }
        let (member, mut tracer) = (lab.process(host, "etcd").unwrap().0, None);
        let what = format!("{fault:?} of {role:?} h{host}");
        let during = self.during(&what, || {
            let end = Instant::now() + lasts;
            match fault {
                Fault::PowerLoss => lab.cut_power(host),
                Fault::CutOff => on.cut_off(host),
                Fault::OneWay => lab.block_port(PEER_PORT, End::Anyone, End::Host(host)),
                Fault::Flapping => on.flap(host, end),
                Fault::Frozen => kill_process(member, Signal::STOP).unwrap(),
                Fault::StalledDisk => tracer = Some(stall_disk(member)),
            }
            sleep(end.saturating_duration_since(Instant::now()));
        });
        let after = self.during(&format!("{what} ends"), || {
            match fault {
                Fault::PowerLoss => lab.start(host),
                Fault::CutOff | Fault::OneWay | Fault::Flapping => lab.heal(),
                Fault::Frozen => kill_process(member, Signal::CONT).unwrap(),
                Fault::StalledDisk => drop(tracer),
            }
            on.until_healthy();
            sleep(AFTERMATH);
        });
        [during, after]
    }

    /// Observes the cluster for the time `lasts`, while the disk of each member stalls in turn, and then all of them at once. After
    /// each stall, the disks work for the same time.
    pub fn slow_down_disks(&mut self, stall: Duration, lasts: Duration) -> Outcome {
        let members = self.on.etcd_processes();
        let turns = members.chunks(1).chain([members.as_slice()]).cycle();
        self.during("all disks stall now and then", || {
            let end = Instant::now() + lasts;
            for stalled in turns.take_while(|_| Instant::now() < end) {
                let tracers: Vec<_> = stalled.iter().copied().map(stall_disk).collect();
                sleep(stall);
                drop(tracers);
                sleep(stall);
            }
        })
    }

    /// Stops all members for the time `lasts`, as a snapshot of their virtual machines does, and observes the cluster for 25 s more.
    pub fn pause_etcd(&mut self, lasts: Duration) -> Outcome {
        let members = self.on.etcd_processes();
        self.during("all members pause", || {
            for (signal, pause) in [(Signal::STOP, lasts), (Signal::CONT, Duration::from_secs(25))]
            {
                for member in &members {
                    kill_process(*member, signal).unwrap();
                }
                sleep(pause);
            }
        })
    }
}

/// Holds back the syncs of a process until the result is dropped.
fn stall_disk(process: Pid) -> Daemon {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-e", "trace=fsync,fdatasync"]);
    strace.args(["-e", "inject=fsync,fdatasync:delay_enter=600s"]);
    Daemon::start(strace.args(["-p", &process.to_string()]).stderr(Stdio::null()))
}

impl Topology<'_> {
    /// Returns the process of each etcd member.
    fn etcd_processes(&self) -> Vec<Pid> {
        self.members.iter().map(|host| self.lab.process(*host, "etcd").unwrap().0).collect()
    }

    /// Returns the process and the status of each etcd proxy that runs.
    pub fn proxies(&self) -> Vec<(Pid, Status)> {
        let all =
            self.servers.iter().flat_map(|it| cgroup::processes(&self.lab.hosts[*it].machine));
        let status = |process: Pid| {
            // The directory alone does not identify a proxy, because its watchdog has the same one.
            let line = fs::read_to_string(format!("/proc/{process}/cmdline")).ok()?;
            if line.split('\0').nth(1) != Some("etcd-proxy") {
                return None;
            }
            let socket =
                UnixStream::connect(format!("/proc/{process}/cwd/{STATUS_SOCKET}")).ok()?;
            Some((process, serde_json::from_reader(socket).ok()?))
        };
        all.filter_map(status).collect()
    }

    /// Returns the host of the member to which the etcd proxies have the most connections.
    pub(super) fn busiest_member(&self) -> usize {
        let members: Vec<_> = self.proxies().into_iter().flat_map(|it| it.1.members).collect();
        let connections = |host: &usize| -> usize {
            let own =
                members.iter().filter(|it| it.address.ip().to_string() == self.lab.address(*host));
            own.map(|it| it.connections).sum()
        };
        self.members.iter().copied().max_by_key(connections).unwrap()
    }

    /// Waits until all members and API servers are ready, and all controllers run.
    pub fn until_healthy(&self) {
        until_within(LIMIT, "all members are healthy", || {
            self.etcdctl(&["endpoint", "health"]).ok()
        });
        for host in &self.servers {
            let server = format!("--server=https://{}:6443", self.lab.address(*host));
            until_within(LIMIT, "the API server is ready", || {
                self.kubectl(&["get", "--raw=/readyz", &server]).ok()
            });
        }
        let all = CONTROLLERS.len() * self.servers.len();
        until_within(LIMIT, "all controllers run", || {
            (self.controllers().len() == all).then_some(())
        });
    }

    /// Returns the host that holds the virtual IP.
    pub fn holder(&self) -> usize {
        let all: Vec<_> = (0..self.lab.hosts.len()).collect();
        until_within(LIMIT, "one holder", || {
            <[usize; 1]>::try_from(self.lab.holders(&self.lab.virtual_ip(), &all)).ok()
        })[0]
    }

    fn controllers(&self) -> Vec<(usize, Pid)> {
        let on = |host: usize| CONTROLLERS.map(|it| Some((host, self.lab.process(host, it)?.0)));
        self.servers.iter().flat_map(|it| on(*it)).flatten().collect()
    }

    /// Chooses a host, and moves the leaders so that it has this role. A host that loses its power has no other role, if that can be
    /// arranged. Any other fault hits the member next to the leading controller manager, which is the worst case.
    fn choose(&self, role: Role, fault: Fault) -> usize {
        let holder = self.holder();
        if fault == Fault::PowerLoss && role == Role::Controllers {
            self.move_controllers_from(holder);
        }
        let (leaders, used) = (self.leaders(), self.reconnect_proxies());
        let is_unused = |host: usize| !used.iter().any(|it| it == self.lab.address(host));
        let host = match role {
            Role::VirtualIp => holder,
            Role::Host(host) => host,
            Role::Controllers => leaders[0],
            _ if fault != Fault::PowerLoss && self.members.contains(&leaders[0]) => leaders[0],
            _ => *self
                .members
                .iter()
                .min_by_key(|it| (is_unused(**it), **it == holder, leaders.contains(it)))
                .unwrap(),
        };
        if fault == Fault::PowerLoss && role != Role::Controllers {
            self.move_controllers_from(host);
        }
        let other = self.members.iter().find(|it| **it != host).unwrap();
        self.make_leader(if role == Role::Leader { host } else { *other });
        // Let the clients and the proxies settle after these changes.
        sleep(Duration::from_secs(3));
        host
    }

    /// Restarts the proxies, so that each API server uses its preferred member again, whatever fault came before. Returns the addresses
    /// of the members that have connections.
    fn reconnect_proxies(&self) -> Vec<String> {
        for (process, _) in self.proxies() {
            kill_process(process, Signal::TERM).unwrap();
        }
        sleep(Duration::from_secs(2));
        self.until_healthy();
        let members = self.proxies().into_iter().flat_map(|it| it.1.members);
        members.filter(|it| 0 < it.connections).map(|it| it.address.ip().to_string()).collect()
    }

    /// Returns the hosts of the leading controller manager and the leading scheduler.
    fn leaders(&self) -> [usize; 2] {
        CONTROLLERS.map(|lease| until_within(LIMIT, "a leader", || self.leader(lease)))
    }

    pub(super) fn leader(&self, lease: &str) -> Option<usize> {
        let holder =
            self.kubectl(&["get", "lease", lease, "-o=jsonpath={.spec.holderIdentity}"]).ok()?;
        holder.strip_prefix('h')?.split('_').next()?.parse().ok()
    }

    /// Makes other hosts lead. It needs the provider's units.
    fn move_controllers_from(&self, host: usize) {
        for name in CONTROLLERS.into_iter().filter(|it| self.leader(it) == Some(host)) {
            self.lab.ssh(host, &format!("systemctl stop {name}-prod"));
            until_within(LIMIT, "another leader", || self.leader(name).filter(|it| *it != host));
            self.lab.ssh(host, &format!("systemctl start {name}-prod"));
            // The new leader has to fill its caches.
            sleep(Duration::from_secs(3));
        }
    }

    /// Returns the host of etcd's leader.
    pub(super) fn etcd_leader(&self) -> usize {
        until_within(LIMIT, "etcd has a leader", || {
            let all: Value = self.etcdctl(&["endpoint", "status", "-w=json"]).ok()?.parse().ok()?;
            let leads = |it: &Value| it["Status"]["leader"] == it["Status"]["header"]["member_id"];
            Some(self.members[all.as_array()?.iter().position(leads)?])
        })
    }

    pub(super) fn make_leader(&self, host: usize) {
        let all: Value = self.etcdctl(&["endpoint", "status", "-w=json"]).unwrap().parse().unwrap();
        let status = &all[self.members.iter().position(|it| *it == host).unwrap()]["Status"];
        if status["leader"] != status["header"]["member_id"] {
            self.etcdctl(&[
                "move-leader",
                &format!("{:x}", status["header"]["member_id"].as_u64().unwrap()),
            ])
            .unwrap();
        }
    }

    fn cut_off(&self, host: usize) {
        self.lab.block_port(PEER_PORT, End::Anyone, End::Host(host));
        self.lab.block_port(PEER_PORT, End::Host(host), End::Anyone);
    }

    fn flap(&self, host: usize, end: Instant) {
        while Instant::now() < end {
            self.cut_off(host);
            sleep(Duration::from_secs(3));
            self.lab.heal();
            sleep(Duration::from_secs(3));
        }
    }

    fn kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        let kubeconfig = format!("--kubeconfig={}", self.kubeconfig.display());
        let cache = format!("--cache-dir={}/cache", self.lab.directory().display());
        let common = [&kubeconfig, &cache, "--namespace=kube-system", "--request-timeout=3s"];
        let program = binaries("kubernetes", KUBERNETES.as_str()).unwrap().join("kubectl");
        run(program.to_str().unwrap(), &[&common, arguments].concat())
    }

    pub(super) fn etcdctl(&self, arguments: &[&str]) -> Result<String, String> {
        let keys = self.lab.hosts[self.members[0]].root().join(self.member_keys);
        let files = [("cacert", "ca.crt"), ("cert", "server.crt"), ("key", "server.key")];
        let files = files.map(|(flag, file)| format!("--{flag}={}", keys.join(file).display()));
        let endpoints: Vec<_> = self
            .members
            .iter()
            .map(|it| format!("https://{}:2379", self.lab.address(*it)))
            .collect();
        let endpoints = format!("--endpoints={}", endpoints.join(","));
        let common = [files[0].as_str(), &files[1], &files[2], &endpoints];
        let program = binaries("etcd", ETCD).unwrap().join("etcdctl");
        run(program.to_str().unwrap(), &[&common, arguments].concat())
    }
}
