//! Samples of the diagnostics about unhealthy services.

use std::net::IpAddr;

use crate::provider::reported_facts::ReportedFacts;
use crate::reports::health::dated;
use formats::backup::DirectoryFault;
use planner::etcd::{HealthIssue, Obstacle, Refusal};
use planner::health::clocks::{Offset, check_for_certificates};
use planner::health::{Advisory, Expiring, Expiry, Fault, Health, Peer, Problem};
use planner::health::{Evidence, Unusable};
use planner::launch::Deviation;
use planner::node_pool::sysctl::{self, Overridden};
use planner::undecryptable::UndecryptableSecret;
use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};
use tfplugin::diagnostics::Diagnostics;

use super::{listed, s};
use crate::drivers::etcd::PlannedSnapshot;
use crate::lifecycle::host_resource::forecast::{
    destroy_error, existing_object_warning, failure_warning, obstacles_error,
    protected_object_warning,
};
use crate::reports::health::{
    Refreshed, advice, report, stays_down, still_down, unhealthy, without_effect,
};
use crate::resources::etcd_backup::unlisted_directory;
use crate::resources::etcd_cluster::lifecycle::refresh::warning;
use crate::resources::etcd_cluster::plan::doomed::Doomed;

const OBJECT: &str = "etcd cluster \"prod\"";

pub(super) fn undecryptable() -> UndecryptableSecret {
    UndecryptableSecret::named_in(r#"unable to transform key "/registry/secrets/shop/db""#).unwrap()
}

/// Returns a sample of each fault.
fn problems() -> Vec<Problem> {
    let address = [10, 0, 0, 100].into();
    let peer =
        Peer { role: "the etcd member", name: s("b"), address: ([10, 0, 0, 12], 2380).into() };
    let cut_off = Fault::Unreached {
        peer,
        detail: s("10.0.0.12:2380: timed out"),
        evidence: Evidence::NoAnswer,
    };
    let unresolved = Fault::CutOff {
        from: s("the object store"),
        detail: s("s3.example.test cannot be resolved: Name or service not known"),
        evidence: Evidence::UnknownName,
    };
    let failed =
        |from, detail, evidence| Fault::CutOff { from: s(from), detail: s(detail), evidence };
    let hangs = s("the file system of /srv/etcd gave no answer in 10s");
    let faults = [
        ("etcd", Fault::Stopped),
        ("etcd", Fault::RestartLoop),
        ("haproxy", failed("any backend", "10.0.0.11:6443: L6RSP", Evidence::FailedCheck)),
        (
            "nginx",
            failed("any backend", "10.0.0.11:6443: DOWN; connection refused", Evidence::Refused),
        ),
        (
            "kubelet",
            failed(
                "the Kubernetes API endpoint",
                "10.0.0.100:6443: timed out",
                Evidence::MissedChange,
            ),
        ),
        ("nginx", failed("any backend", "10.0.0.1:6443: no answer in time", Evidence::LateAnswer)),
        (
            "kube-scheduler",
            failed(
                "the API server of its node",
                "it gets no request authorised there",
                Evidence::Unexplained,
            ),
        ),
        (
            "etcd-backup",
            Fault::FailedSnapshot(s("cannot write /srv/etcd: No space left on device")),
        ),
        ("kube-scheduler", Fault::Unstable(15)),
        ("kube-apiserver", Fault::Deviates(Deviation([s("--authorization-mode")].into()))),
        ("etcd", Fault::Overridden(s("/etc/systemd/system/etcd-prod.service.d/override.conf"))),
        ("kube-apiserver", Fault::DoubtfulSettings),
        ("kube-apiserver", Fault::FailedWrite(s("no answer within 8 s"))),
        ("kube-controller-manager", Fault::NoLeader),
        ("etcd", Fault::Frozen),
        ("etcd", Fault::Disabled),
        ("etcd", Fault::NoAnswer),
        ("kube-apiserver", Fault::NotReady(vec![s("informer-sync")])),
        ("etcd", Fault::OutOfDisk),
        ("etcd", Fault::ReadOnlyDisk),
        ("etcd", Fault::OutOfMemory),
        ("etcd", cut_off),
        ("etcd-backup", unresolved),
        ("etcd", Fault::NoQuorum),
        ("etcd", Fault::Lags),
        ("containerd", Fault::NoRunc),
        ("haproxy", Fault::MissingProgram(s("/usr/sbin/haproxy"))),
        ("kube-apiserver", Fault::LockedOut),
        ("kube-apiserver", Fault::Undecryptable { secret: undecryptable(), is_ready: true }),
        ("etcd-backup", Fault::UnusableDirectory(DirectoryFault::Unusable { cause: hangs })),
        ("keepalived", Fault::SharedAddress(address)),
        ("keepalived", Fault::ForeignHolder(vec![s("52:54:00:12:34:56")])),
        ("keepalived", Fault::UnheldAddress(address)),
        ("keepalived", Fault::VrrpFault),
        ("etcd", Fault::QuotaNearlyFull(89)),
        ("etcd", Fault::DiskNearlyFull { path: s("/var/lib/etcd/prod"), percent: 93 }),
        ("kube-apiserver", Fault::LoopbackExpires(1010)),
        ("kube-apiserver", Fault::LacksProxy { is_in_unit: true }),
        ("kube-apiserver", Fault::LacksProxy { is_in_unit: false }),
        (
            "backend-monitor",
            Fault::SilentPeer { peer: s("b"), detail: s("10.0.0.12:18471: timed out") },
        ),
        ("backend-monitor", Fault::Withholds(s("d"))),
        ("haproxy", Fault::NearlyFull(formats::balancer::Load { clients: 7200, limit: 8000 })),
        ("haproxy", Fault::RestartPending(s("/usr/lib/x86_64-linux-gnu/libc.so.6"))),
        ("kubelet", Fault::RefusedWrites(s("cannot cordon c: failed calling webhook \"guard\""))),
        ("kubelet", sysctl("0", Some("/etc/sysctl.d/99-cis.conf"))),
        ("kubelet", sysctl("1", Some("/etc/sysctl.d/99-cis.conf"))),
    ];
    let mut problems: Vec<_> = faults
        .into_iter()
        .map(|(program, fault)| match program {
            "kubelet" | "containerd" => Problem::new("c", &format!("{program}.service"), fault),
            _ => Problem::new("c", &format!("{program}-prod.service"), fault),
        })
        .collect();
    problems[1].log = Some(s("walpb: crc mismatch"));
    problems
}

pub(super) fn all() -> Vec<String> {
    let (problems, address) = (problems(), IpAddr::from([10, 0, 0, 100]));
    let looping = Health { problems: vec![problems[1].clone()], ..Health::default() };
    let advisories = vec![
        Advisory::Clock(s("c"), Offset(-7_200_000_000)),
        Advisory::FullDisk(s("c")),
        Advisory::UnreachedExtensions {
            hosts: vec![s("a"), s("b")],
            extensions: vec![s("the webhook cert-manager")],
        },
        Advisory::UnwritableAuditLog(s("b")),
        Advisory::DeletedAuditLog(s("c")),
        Advisory::BlockedAddress {
            address: (address, 6443).into(),
            holder: s("a"),
            standbys: vec![s("b"), s("c")],
        },
        Advisory::Suspended(s("c")),
        Advisory::ReadOnlyDisk(s("c")),
        Advisory::LocalClock(Offset(400_000_000_000)),
    ];
    let health = Health { problems, advisories, expiries: expiries(), ..Health::default() };
    let clocks = advice(OBJECT, &health);

    let refreshed = Refreshed { warnings: damaged(), ..Refreshed::default() };
    let (drift, mut found) = report(OBJECT, refreshed, health, &ReportedFacts::default());
    found.extend(unhealthy(OBJECT, &drift.lines(), &Diagnostics::new()).unwrap());
    found.push(without_effect(stays_down(OBJECT, still_down(&looping).unwrap()), "start b"));
    found.push(unlisted_directory("/srv/etcd", "no answer within `timeouts.read`"));
    found.extend([protected_object_warning(OBJECT), existing_object_warning(OBJECT)]);
    found.extend(doomed_sources());
    found.extend(clocks.into_iter().chain(unchecked_hosts()));
    let errors = [
        obstacles_error(&[s("c: the host belongs to the etcd cluster \"test\"")]),
        destroy_error(&[s("c")]),
    ];
    found.extend(errors.iter().map(|it| failure_warning(OBJECT, it)));
    let clocks = check_for_certificates(&[(s("c"), Offset(400_000_000_000))].into()).unwrap_err();
    let exits = Refusal::KeepsExiting { name: "c".parse().unwrap(), line: s("unknown flag: -x") };
    [listed(found), vec![exits.to_string(), clocks.to_string()]].concat()
}

/// Returns the warnings for a host that is down, one whose SSH login fails, and one of which nothing is known.
fn unchecked_hosts() -> Diagnostics {
    let address = |last: u8| IpAddr::from([10, 0, 0, last]);
    let peer = Peer { role: "the etcd member", name: s("a"), address: (address(11), 2380).into() };
    let fault = Fault::Unreached {
        peer,
        detail: s("10.0.0.11:2380: timed out"),
        evidence: Evidence::NoAnswer,
    };
    let mut health =
        Health { problems: vec![Problem::new("d", "etcd.service", fault)], ..Health::default() };
    health.topology.addresses = [(s("a"), address(11)), (s("b"), address(12))].into();
    health.topology.reached.insert(address(12));
    let unchecked = [
        ("a", "connection timed out"),
        ("b", "the key was rejected"),
        ("c", "sudo asks for a password"),
    ];
    let unchecked = unchecked
        .map(|(host, cause)| (host.into(), Unusable { is_silent: host == "a", ..cause.into() }))
        .into();
    dated(
        report(
            OBJECT,
            Refreshed { unchecked, ..Refreshed::default() },
            health,
            &ReportedFacts::default(),
        )
        .1,
    )
}

fn sysctl(live: &str, file: Option<&str>) -> Fault {
    let needed = sysctl::parse("net.ipv4.ip_forward = 1").remove(0);
    let files = Vec::from_iter(file.map(|it| (s(it), s("net.ipv4.ip_forward = 0"))));
    Fault::Sysctl(Overridden::find(needed, live, &files).unwrap())
}

fn expiries() -> Vec<Expiry> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "example");
    (params.not_before, params.not_after) = (date_time_ymd(2027, 1, 1), date_time_ymd(2037, 1, 1));
    let pem = params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
    let find = |it| Expiry::find(it, pem.as_bytes(), date_time_ymd(2036, 12, 1));
    [Expiring::Ca, Expiring::FrontProxyCa, Expiring::Serving(0)]
        .into_iter()
        .flat_map(find)
        .collect()
}

fn damaged() -> Diagnostics {
    let no_room = Obstacle::NoRoom { free: 100 << 20, needed: 900 << 20 };
    let issue = |obstacle| {
        let name = || "c".parse().unwrap();
        HealthIssue::Damaged(
            name(),
            Refusal::Damaged { name: name(), line: s("walpb: crc mismatch"), obstacle },
        )
    };
    [Obstacle::NoQuorum, Obstacle::HashesDiffer, no_room]
        .map(issue)
        .iter()
        .chain([
            &HealthIssue::Inconsistent(vec![vec![s("a")], vec![s("b")]]),
            &HealthIssue::HalfRestored(2),
        ])
        .map(warning)
        .collect()
}

/// Returns the diagnostics of a restore whose source does not outlast the machines that a plan replaces.
fn doomed_sources() -> Vec<tfplugin::diagnostics::Diagnostic> {
    let doomed = Doomed {
        gone: [s("a"), s("b")].into(),
        leaving: [s("c")].into(),
        excess: Some(s("Terraform may destroy the machines of a, b before the provider runs.")),
        ..Doomed::default()
    };
    let only_on = |host: &str| {
        let name = s("prod.nightly.20261129T020000Z");
        let manifest =
            Some(formats::backup::Manifest { name, ..formats::backup::Manifest::empty() });
        doomed.check_hosts_of(&PlannedSnapshot {
            is_cloned: false,
            manifest,
            hosts: [s(host)].into(),
            latest: Vec::new(),
        })
    };
    [doomed.refuse_restored(1), doomed.refuse_member("a", &[]), only_on("a"), only_on("c")]
        .into_iter()
        .flatten()
        .collect()
}
