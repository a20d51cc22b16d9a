//! The injection of the matrix's faults into one host.

use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::scope;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::cells::{Damage, Fault, Illness, Link, Mishap, Proxy, Unit};
use crate::lab::availability::Topology;
use crate::lab::cgroup;
use crate::lab::program::run;
use crate::processes::until_within;

/// The directory of the member's data.
const DATA: &str = "/var/lib/etcd/prod";

/// The directory that has the member's data while its file system is exchanged.
const COPY: &str = "/srv/data";

/// The condition for the packets that a lossy link drops.
const FIFTH: &str = "numgen random mod 100 < 20";

/// The memory that a host may use beyond what its processes have, in MiB.
const SPARE_MEMORY: u64 = 200;

/// The time in which systemd must have restarted a unit that has exited.
const RESTART_LIMIT: Duration = Duration::from_secs(10);

/// A host that gets a fault.
pub(super) struct Victim<'a> {
    pub(super) on: &'a Topology<'a>,
    pub(super) host: usize,
    pub(super) proxy: Proxy,
}

impl Victim<'_> {
    /// Does the work that a fault needs beforehand, and that clients would notice.
    pub(super) fn prepare(&self, fault: Fault) {
        if fault == Fault::Host(Mishap::OutOfDisk) {
            // Earlier faults have added data, so a fixed size may be too small. After the fault, etcd needs room to repair its log.
            let size = format!("$(($(du -sm --apparent-size {COPY} | cut -f1) + 512))m");
            self.move_data(&format!("mount -t tmpfs -o size={size} lab {DATA}"));
        }
    }

    /// Undoes [`Self::prepare`].
    pub(super) fn tidy(&self, fault: Fault) {
        if fault == Fault::Host(Mishap::OutOfDisk) {
            self.move_data(&format!("umount {DATA}"));
        }
    }

    /// Injects the fault, runs `observe`, and ends the fault.
    pub(super) fn suffer<T>(&self, fault: Fault, observe: impl FnOnce() -> T) -> T {
        match fault {
            Fault::Unit(unit, illness) => self.fall_ill(unit, illness, observe),
            Fault::Link(link, damage) => self.damage(link, damage, observe),
            Fault::Host(mishap) => self.meet(mishap, observe),
        }
    }

    fn fall_ill<T>(&self, unit: Unit, illness: Illness, observe: impl FnOnce() -> T) -> T {
        // A controller that has lost its lease in the previous cell exits up to 10 s later, so systemd may be about to restart it.
        let running = || Some(self.processes(unit)).filter(|processes| !processes.is_empty());
        let processes = until_within(RESTART_LIMIT, &format!("{unit:?} runs"), running);
        let signal = |signal| {
            for process in &processes {
                // The process may have exited.
                let _ = kill_process(*process, signal);
            }
        };
        let (stop, resume) = (|| signal(Signal::STOP), || signal(Signal::CONT));
        match illness {
            Illness::Killed => around(|| signal(Signal::KILL), observe, || {}),
            Illness::Frozen => around(stop, observe, resume),
            Illness::Starved => alternate([900, 100], stop, observe, resume),
        }
    }

    fn damage<T>(&self, link: Link, damage: Damage, observe: impl FnOnce() -> T) -> T {
        let client = self.on.lab.gateway();
        let to_port = |port: u16| [format!("tcp dport {port}"), format!("tcp dport {port}")];
        // The packets that arrive and those that leave. Between hosts, a direction is that of the connection.
        let [inbound, outbound] = match link {
            Link::Clients => [
                format!("ip saddr {client} tcp dport 6443"),
                format!("ip daddr {client} tcp sport 6443"),
            ],
            Link::EtcdPeers => to_port(2380),
            Link::EtcdClients => to_port(2379),
            Link::Monitors => to_port(18_471),
            Link::Vrrp => ["ip protocol 112"; 2].map(str::to_owned),
            Link::ApiServers => {
                [format!("ip saddr != {client} tcp dport 6443"), "tcp dport 6443".to_owned()]
            }
        };
        let [arriving, leaving] = [&inbound, &outbound].map(|packets| match damage {
            Damage::Lossy if packets.contains("dport") && link != Link::Clients => {
                // The replies on the same connections are lost too.
                format!(
                    "{packets} {FIFTH} drop; {} {FIFTH} drop;",
                    packets.replace("dport", "sport")
                )
            }
            Damage::Lossy => format!("{packets} {FIFTH} drop;"),
            _ => format!("{packets} drop;"),
        });
        let cut = || match damage {
            Damage::CutInbound => self.filter(&arriving, ""),
            Damage::CutOutbound => self.filter("", &leaving),
            _ => self.filter(&arriving, &leaving),
        };
        if damage == Damage::Flapping {
            return alternate([3000, 3000], cut, observe, || self.filter("", ""));
        }
        around(cut, observe, || self.filter("", ""))
    }

    fn meet<T>(&self, mishap: Mishap, observe: impl FnOnce() -> T) -> T {
        let (lab, host) = (self.on.lab, self.host);
        match mishap {
            Mishap::PowerLoss => around(|| lab.cut_power(host), observe, || lab.start(host)),
            Mishap::Frozen => around(|| lab.freeze(host), observe, || lab.thaw(host)),
            Mishap::Paused => {
                lab.isolate(host);
                around(
                    || lab.freeze(host),
                    observe,
                    || {
                        lab.heal();
                        lab.thaw(host);
                    },
                )
            }
            Mishap::Rebooted => around(|| lab.reboot(host), observe, || {}),
            Mishap::Firewalled => {
                let wall = "iif lo accept; meta l4proto tcp ct state established accept; tcp dport 22 accept; drop;";
                around(|| self.filter(wall, ""), observe, || self.filter("", ""))
            }
            Mishap::Lossy => {
                let arriving = format!("iif lo accept; tcp dport 22 accept; {FIFTH} drop;");
                let leaving = format!("oif lo accept; tcp sport 22 accept; {FIFTH} drop;");
                around(|| self.filter(&arriving, &leaving), observe, || self.filter("", ""))
            }
            Mishap::OutOfDisk => around(|| self.exhaust_disk(), observe, || lab.free(host, DATA)),
            Mishap::OutOfMemory => around(
                || self.exhaust_memory(),
                observe,
                || {
                    cgroup::limit_memory(&lab.hosts[host].machine, None);
                    lab.ssh(host, "systemctl stop hog");
                },
            ),
        }
    }

    fn processes(&self, unit: Unit) -> Vec<Pid> {
        let group = format!("/{}-prod.service", unit.name(self.proxy));
        let mut all = cgroup::processes(&self.on.lab.hosts[self.host].machine);
        all.retain(|process| {
            fs::read_to_string(format!("/proc/{process}/cgroup"))
                .is_ok_and(|it| it.contains(&group))
        });
        all
    }

    /// Replaces the host's rules for packets that arrive and for those that leave.
    fn filter(&self, arriving: &str, leaving: &str) {
        let chain = |hook, rules| {
            format!("chain {hook} {{ type filter hook {hook} priority 0; {rules} }};")
        };
        let (input, output) = (chain("input", arriving), chain("output", leaving));
        let script = format!("flush ruleset; table ip fault {{ {input} {output} }}");
        let (process, _) = self.on.lab.process(self.host, "systemd-journald").unwrap();
        run("nsenter", &["--net", &format!("--target={process}"), "nft", &script]).unwrap();
    }

    /// Copies the member's data to the file system that `change` puts at its directory.
    fn move_data(&self, change: &str) {
        let script = format!(
            "systemctl stop etcd-prod && mkdir {COPY} && cp -a {DATA}/. {COPY} && rm -r {DATA}/* && {change} && \
             cp -a {COPY}/. {DATA} && rm -r {COPY} && systemctl start etcd-prod"
        );
        self.on.lab.ssh(self.host, &script);
        self.on.until_healthy();
    }

    /// Fills the member's file system, and writes until the member has used up the space that it had reserved.
    fn exhaust_disk(&self) {
        let member = || self.on.lab.process(self.host, "etcd").map(|(process, _)| process);
        let (before, value) = (member(), "x".repeat(120_000));
        self.on.lab.fill(self.host, DATA);
        for _ in 0..1000 {
            if member() != before {
                return;
            }
            // The write that ends the member may fail.
            let _ = self.on.etcdctl(&["put", "--command-timeout=1s", "/filler", &value]);
        }
        panic!("the member does not run out of space");
    }

    /// Limits the host's memory, and starts a process that takes all of it, again and again.
    fn exhaust_memory(&self) {
        let (lab, host) = (self.on.lab, self.host);
        let limit = (lab.memory(host) << 10) + (SPARE_MEMORY << 20);
        cgroup::limit_memory(&lab.hosts[host].machine, Some(limit));
        // The limit of its own protects this machine, in case that of the host does not apply.
        let options =
            "--unit=hog -p Restart=always -p RestartSec=1 -p StartLimitIntervalSec=0 -p LimitAS=4G";
        lab.ssh(host, &format!("systemd-run {options} perl -e 'push @_, \"x\" x 1e6 while 1'"));
    }
}

fn around<T>(begin: impl FnOnce(), observe: impl FnOnce() -> T, end: impl FnOnce()) -> T {
    begin();
    let observed = observe();
    end();
    observed
}

/// Begins and ends a fault in turn while `observe` runs. The two phases last this many milliseconds.
fn alternate<T>(
    [faulty, healthy]: [u64; 2],
    begin: impl Fn() + Send,
    observe: impl FnOnce() -> T,
    end: impl Fn() + Send,
) -> T {
    let (observing, finished) = mpsc::channel::<()>();
    scope(|scope| {
        scope.spawn(move || {
            let lasts = |milliseconds| {
                finished.recv_timeout(Duration::from_millis(milliseconds))
                    == Err(RecvTimeoutError::Timeout)
            };
            loop {
                begin();
                lasts(faulty);
                end();
                if !lasts(healthy) {
                    return;
                }
            }
        });
        let observed = observe();
        drop(observing);
        observed
    })
}
