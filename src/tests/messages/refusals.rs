//! Samples of the planners' refusals, with one value for each message.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use planner::kubeadm::Obstacle;
use planner::name::Name;
use planner::{backup, etcd};

use super::{listed, s};
use crate::resources::{control_plane, etcd_backup, etcd_cluster, load_balancer};

fn n(name: &str) -> Name {
    name.parse().unwrap()
}

fn ip(address: &str) -> IpAddr {
    address.parse().unwrap()
}

fn at(endpoint: &str) -> SocketAddr {
    endpoint.parse().unwrap()
}

pub(super) fn of_etcd() -> Vec<String> {
    use etcd::{ArgumentError as A, Refusal as R, Subject, TimingError as T, VersionError as V};
    let (a, b) = (|| n("etcd-1"), || n("etcd-2"));
    let v = |it: &str| -> etcd::Version { it.parse().unwrap() };
    let ms = Duration::from_millis;
    let argument = |error| R::Argument { subject: Subject::ExtraArgs(0), error };
    let variable = |error| R::Argument { subject: Subject::Environment(s("ETCD_NAME")), error };
    let disk = etcd::Disk { mount: s("/var/lib/etcd"), device: s("/dev/vdb") };
    let all = [
        R::NoMembers,
        R::TooManyMembers(9),
        R::EvenStart(4),
        R::Address { name: a(), address: ip("0.0.0.0") },
        R::SameAddress { name: b(), other: a(), address: ip("10.0.0.11") },
        R::AddressTaken { name: b(), other: s("etcd-1") },
        R::OneOfTwoMoves(a()),
        R::OtherAddressFirst { name: a(), reported: ip("10.0.0.11") },
        R::AddressesGone(vec![(a(), ip("10.0.0.11")), (b(), ip("10.0.0.12"))]),
        R::AddressGone { name: a(), address: ip("10.0.0.11") },
        R::Ports(etcd::Port::Metrics),
        R::WalDir,
        R::Quota(8),
        R::Memory { name: a(), memory: 4 << 30, quota: 8 << 30 },
        R::Compaction(ms(1500)),
        R::Timing(T::Heartbeat),
        R::Timing(T::Election),
        R::Timing(T::TooTight { heartbeat: ms(500), election: ms(1000) }),
        R::Timing(T::TooLong(ms(1_000_000))),
        R::Timing(T::TooSlow(ms(100_000))),
        R::Version(V::Malformed),
        R::Version(V::Unknown(v("3.4.30"))),
        R::Version(V::TooOld { version: v("3.6.1"), lowest: v("3.6.14") }),
        R::Version(V::Lower { from: v("3.7.4"), to: v("3.5.33") }),
        R::Version(V::SkipsMinor { from: v("3.5.33"), to: v("3.7.1") }),
        R::Version(V::Gate { from: v("3.5.10"), gate: v("3.5.32"), to: v("3.6.16") }),
        argument(A::Malformed(s("-debug"))),
        argument(A::Owned { flag: s("data-dir"), instead: "use `data_dir`" }),
        argument(A::Unsafe(s("unsafe-no-fsync"))),
        argument(A::Unknown { flag: s("debug"), minor: 6 }),
        argument(A::MalformedGate(s("AllAlpha"))),
        argument(A::OwnedGate(s("InitialCorruptCheck"))),
        argument(A::UnknownGate { gate: s("PriorityRequest"), minor: 6 }),
        argument(A::Twice(s("log-level"))),
        variable(A::Variable(s("ETCD_NAME"))),
        variable(A::MalformedVariable(s("1A"))),
        R::SameMachine { name: b(), other: a() },
        R::StateUnknown(vec![a()]),
        R::AllUnreachable(vec![a(), b()]),
        R::FormerUnreachable(vec![a()]),
        R::NothingLeft,
        R::OnlyData(vec![a(), b()]),
        R::Inconsistent(vec![vec![s("a"), s("b")], vec![s("c"), s("d")]]),
        R::DiskMissing { name: a(), disk },
        R::Unreachable(vec![a()]),
        R::Foreign { name: a(), owner: s("the etcd_cluster \"other\" with the id 6f1c") },
        R::Newer { name: a(), format: 2 },
        R::ForeignData { name: a() },
        R::OtherCluster { found: etcd::ClusterId(0xb2), known: etcd::ClusterId(0xa1) },
        R::UnmanagedVoter(s("etcd-9 (https://10.0.0.19:2380)")),
        R::NothingInCommon,
        R::QuorumLost { healthy: 1, voters: 3, needed: 2 },
        R::WouldLoseQuorum { without: s("etcd-1"), healthy: 1, voters: 3 },
        R::StrandsApiServer {
            label: s("etcd-1"),
            control_plane: s("prod"),
            node: s("cp-1"),
            has_current_unit: true,
        },
        R::StrandsProxy { label: s("etcd-1"), control_plane: s("prod"), node: s("cp-1") },
        R::WrongMachine(a()),
        R::HalfRestored(2),
        R::Unhealthy(vec![a()]),
        R::Full { name: s("etcd-1"), size: 3 << 30, quota: 2 << 30 },
        R::QuotaTooSmall { name: s("etcd-1"), size: 3 << 30, quota: 2 << 30 },
        R::NoRoom {
            name: a(),
            directory: "/var/lib/etcd/prod".parse().unwrap(),
            shortage: formats::defragmentation::Shortage { needed: 964 << 20, free: 500 << 20 },
            enough_quota: 2560 << 20,
        },
        R::UnreachableAtDestroy(vec![a()]),
        R::Protected,
        R::InUse(vec![s("staging")]),
    ];
    listed(all.iter().map(etcd_cluster::tests::refused))
}

pub(super) fn of_restores() -> Vec<String> {
    use etcd::restore::Refusal as R;
    let version = |it: &str| -> etcd::Version { it.parse().unwrap() };
    let all = [
        R::HasQuorum,
        R::UnreachableMembers(vec![n("etcd-1")]),
        R::Unreachable(vec![n("etcd-1")]),
        R::Clients(vec![s("prod")]),
        R::Shared(vec![s("prod"), s("staging")]),
        R::OtherCluster {
            name: s("other.nightly.20261129T020000Z"),
            cluster: s("other"),
            resource: s("6f1c"),
        },
        R::OtherMinor {
            name: s("prod.nightly.20261129T020000Z"),
            version: Some(version("3.5.33")),
            wanted: version("3.6.16"),
        },
        R::NewerMinor { minor: 7, wanted: version("3.6.16") },
        R::OlderMinor { minor: 4, wanted: version("3.6.16") },
        R::UnreadableSecrets(vec![s("12 with the aescbc key \"aescbckey\"")]),
        R::NoSurvivor,
        R::EmptyMember(n("etcd-1")),
        R::OtherMembers(1),
    ];
    listed(all.iter().map(etcd_cluster::tests::refused_restore))
}

pub(super) fn of_control_planes() -> Vec<String> {
    use planner::control_plane::{
        ArgumentError as A, Component, Refusal as R, Subject, UnmanagedEncryption as U,
        VersionError as V,
    };
    let (a, b) = (|| n("cp-1"), || n("cp-2"));
    let v = |it: &str| -> planner::control_plane::Version { it.parse().unwrap() };
    let range = |it: &str| -> planner::control_plane::Cidr { it.parse().unwrap() };
    let word = |it: &str| -> planner::control_plane::Word { it.parse().unwrap() };
    let subject = || Subject::ExtraArgs(Component::ApiServer, 0);
    let argument = |error| R::Argument { subject: subject(), error };
    let variable = |error| {
        let subject = Subject::Environment(Component::Scheduler, s("HA_X"));
        R::Argument { subject, error }
    };
    let path = || s("/etc/kubernetes-prod/encryption.yaml");
    let all = [
        R::NoNodes,
        R::Address { name: a(), address: ip("0.0.0.0") },
        R::SameAddress { name: b(), other: a(), address: ip("10.0.0.21") },
        R::OtherFamily { name: a(), range: range("fd00::/112") },
        R::Port,
        R::NoEtcd,
        R::Version(V::Malformed),
        R::Version(V::Unknown(v("1.20.0"))),
        R::Version(V::Lower { from: v("1.36.0"), to: v("1.34.4") }),
        R::Version(V::Emulated { version: v("1.37.3"), emulated: 35 }),
        R::Version(V::EmulatedTwice(Component::ApiServer)),
        R::Version(V::SkipsEmulated { from: 35, to: 37 }),
        R::Version(V::Irreversible { written: 37, wanted: 36 }),
        R::Version(V::SkipsMinor { from: v("1.34.4"), to: v("1.36.1") }),
        R::Families(Subject::ServiceCidrs),
        R::Size {
            subject: Subject::ServiceCidrs,
            range: range("10.0.0.0/8"),
            shortest: 12,
            longest: 28,
        },
        R::Overlap {
            subject: Subject::PodCidrs,
            range: range("10.96.0.0/16"),
            other: s("10.96.0.0/12"),
        },
        argument(A::Malformed(s("-v"))),
        argument(A::Owned { flag: s("secure-port"), instead: "use port" }),
        argument(A::Login { flag: s("oidc-issuer-url"), block: s("authentication = {}") }),
        argument(A::Unsafe(s("token-auth-file"))),
        argument(A::Twice(s("v"))),
        variable(A::OwnedVariable(s("HA_X"))),
        variable(A::MalformedVariable(s("1A"))),
        R::EnabledAndDisabled(word("NodeRestriction")),
        R::ConfiguredAndDisabled(word("PodSecurity")),
        R::UnsafePlugin(word("AlwaysAdmit")),
        R::Audit,
        R::AuditWebhook("audit-webhook-mode"),
        R::SharedIssuer("https://login.example.test".parse().unwrap()),
        R::SuitesOfTls13,
        R::NoSuiteForHttp2,
        R::ShutdownDelay(Duration::from_secs(700)),
        R::SameMachine { name: b(), other: a() },
        R::Foreign { name: a(), owner: s("the control_plane \"other\" with the id 6f1c") },
        R::Newer { name: a(), format: 2 },
        R::StateUnknown(vec![a()]),
        R::Unreachable(vec![a()]),
        R::ForeignData(s("/registry")),
        R::Cutover(Obstacle::Unseen { host: s("cp1"), cause: s("the connection timed out") }),
        R::Cutover(Obstacle::Running(vec![s("kube-apiserver runs on cp1")])),
        R::Cutover(Obstacle::NotRestored),
        R::Cutover(Obstacle::Uncompared(s("cp1: cannot connect"))),
        R::Cutover(Obstacle::OtherSnapshot { old: 912, new: 871 }),
        R::KeysDiffer { name: b(), other: a() },
        R::UnmanagedEncryption {
            name: a(),
            found: U::Keys { path: path(), found: vec![s("aescbc key \"old\"")] },
        },
        R::UnmanagedEncryption {
            name: a(),
            found: U::Unreadable { path: path(), cause: s("line 3 is not valid YAML") },
        },
        R::KeysLost,
        R::OlderKey { key: "encryption_key", present: 3 },
        R::NoKms,
        R::Undecryptable(super::health::undecryptable()),
        R::NotEncrypted,
        R::UnreachableAtRecovery(vec![a()]),
        R::NothingInCommon,
        R::WouldStopLast(a()),
        R::WouldLeaveOne { name: a(), down: vec![b()] },
        R::Failed(BTreeMap::from([(
            a(),
            Some(planner::control_plane::FailureCause {
                component: planner::control_plane::Component::ApiServer,
                line: s("Error: failed to create listener: bind: address already in use"),
            }),
        )])),
        R::UnreachableAtDestroy(vec![a()]),
        R::Protected,
    ];
    listed(all.iter().chain(&unusable_bundles()).map(control_plane::tests::refused))
}

fn unusable_bundles() -> [planner::control_plane::Refusal; 5] {
    use planner::control_plane::{Refusal, UnusableBundle as B};
    let other_ca = "the CA in the bundle differs from the `ca_certificate` of this control plane";
    [
        B::Unread(s("a: cannot connect")),
        B::NoIdentity,
        B::Closed(s("the bundle is not encrypted to this identity")),
        B::Newer { key: s("encryption_key"), sealed: 2 },
        B::Unfit(s(other_ca)),
    ]
    .map(Refusal::UnusableBundle)
}

pub(super) fn of_load_balancers() -> Vec<String> {
    use planner::load_balancer::{Engine, Refusal as R};
    let (a, b) = (|| n("lb-1"), || n("lb-2"));
    let address = || ip("10.0.0.31");
    let link = || BTreeSet::from([s("52:54:00:12:34:56")]);
    let version = |it| planner::load_balancer::Version::of_package(it).unwrap();
    let all = [
        R::TooFewNodes { least: 1 },
        R::TooFewNodes { least: 2 },
        R::TooManyNodes(300),
        R::Address { name: a(), address: ip("0.0.0.0") },
        R::SameAddress { name: b(), other: a(), address: address() },
        R::Priority(a()),
        R::SamePriority { name: b(), other: a(), priority: 100 },
        R::Port,
        R::MetricsPort,
        R::NoMetrics,
        R::BindAddress,
        R::Connections(0),
        R::NoBackends,
        R::TooManyBackends(31),
        R::Backend { name: n("cp-1"), endpoint: at("0.0.0.0:6443") },
        R::SameBackend { name: n("cp-2"), other: n("cp-1"), endpoint: at("10.0.0.21:6443") },
        R::BackendIsLoadBalancer { name: n("cp-1"), node: a(), endpoint: at("10.0.0.31:6443") },
        R::VirtualIp("10.0.0.255/24".parse().unwrap()),
        R::VirtualIpOfNode(a()),
        R::AdditionalIp { name: n("internal"), address: "10.0.0.31/24".parse().unwrap() },
        R::OtherFamily { name: a(), address: ip("2001:db8::1") },
        R::LocalWithVirtualIp(a()),
        R::SameMachine { name: b(), other: a() },
        R::StateUnknown(vec![a()]),
        R::Unreachable(vec![a()]),
        R::UnreachableAtMove(vec![a()]),
        R::UnreachableLeaving(vec![a()]),
        R::Foreign { name: a(), owner: s("the load_balancer \"other\" with the id 6f1c") },
        R::Newer { name: a(), format: 2 },
        R::ForeignFile { name: a(), path: s("/etc/balancer-api/haproxy.cfg") },
        R::OpenFileLimitTooLow { name: a(), fits: 500 },
        R::AddressTaken(link()),
        R::AddressShared(link()),
        R::RouterIdTaken(BTreeSet::from([ip("10.0.0.99")])),
        R::NeighbourHasAddress { name: a(), other: s("prod") },
        R::NeighbourHasRouterId { name: a(), other: s("prod") },
        R::NoNetwork(a()),
        R::NoHolder {
            name: "api".parse().unwrap(),
            faults: BTreeMap::from([(a(), s("Netlink reports eth0 down"))]),
        },
        R::NoPrograms { engine: Engine::Haproxy, hosts: vec![a()] },
        R::OldProxy {
            name: a(),
            engine: Engine::Haproxy,
            found: version("1.8.27-5.el8"),
            least: version("2.2.0"),
        },
        R::DidNotComeUp { name: a(), printed: s("cannot bind socket [10.0.0.31:6443]") },
        R::WouldStopLast(a()),
    ];
    listed(all.iter().map(load_balancer::tests::refused))
}

pub(super) fn of_backups() -> Vec<String> {
    use backup::Refusal as R;
    let (a, b) = (|| n("etcd-1"), || n("etcd-2"));
    let all = [
        R::StateUnknown(vec![a()]),
        R::Foreign { name: a(), owner: s("the etcd_backup \"prod_other\" with the id 6f1c") },
        R::Newer { name: a(), format: 2 },
        R::ForeignFile { name: a(), path: s("/etc/etcd-backup/prod_nightly.json") },
        R::SameMachine { name: b(), other: a() },
        R::NoMember,
        R::UnusableDirectory { name: a(), fault: etcd_backup::tests::directory_fault() },
        R::UnreachableAtDestroy { hosts: vec![a()], lost_hosts: BTreeSet::from([a()]) },
    ];
    listed(all.iter().map(etcd_backup::tests::refused))
}

pub(super) fn of_ca_rotations() -> Vec<String> {
    use planner::pki::chain::{Flaw, Unusable};
    use planner::pki::rotation::RotationError as R;
    let flaws = [
        Flaw::Name(s("kubernetes")),
        Flaw::ConstraintKind,
        Flaw::Extension(s("1.2.3")),
        Flaw::PathLength(0),
        Flaw::Usage,
        Flaw::WeakSignature,
        Flaw::NotValid,
        Flaw::Trial(s("kube-apiserver: invalid peer certificate: UnknownIssuer")),
    ];
    let unusable = flaws.map(|flaw| R::Unusable(Unusable { subject: s("Example CA"), flaw }));
    let others = [
        R::Lower { attribute: s("ca"), generation: 2 },
        R::Unfinished,
        R::Expired(s("ca")),
        R::PreviousExpired,
        R::Unreachable(s("cp-2")),
        R::ClientBehind { name: s("prod"), node: s("cp-1") },
        R::ClientUnreachable(s("prod")),
        R::NoKey,
        R::NotValid,
        R::SameChain,
    ];
    let errors = others.into_iter().chain(unusable).map(|it| it.to_string());
    errors.chain(listed(crate::attributes::ca_settings::tests::unusable_ca())).collect()
}
