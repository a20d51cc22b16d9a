//! Samples of the errors of lower layers, with their chains of causes. They appear inside the detail of a diagnostic.

use std::error::Error;
use std::io;

use clients::http::RouteError;
use clients::{etcd, fetch, kubernetes as api};
use formats::backup::{BucketError, ManifestError, ProofError, ScheduleError, SettingsError};
use formats::{recovery, service};
use host::{BinariesError, HostError, HostNameError, ssh};
use planner::{artifacts, dns, name, pki};

use super::s;
use crate::drivers::control_plane::RecoveryError;
use crate::engine::chain;
use crate::engine::preflight::PreflightError;
use crate::engine::record::RecordError;

pub(super) fn of_hosts() -> Vec<String> {
    let ssh = [errors(ssh::testing::all()), errors(ssh::testing::of_config())].concat();
    [hosts(), ssh, preflight()].concat()
}

pub(super) fn of_certificates() -> Vec<String> {
    [certificates(), bundles()].concat()
}

pub(super) fn of_releases() -> Vec<String> {
    [releases(), fetches()].concat()
}

pub(super) fn of_texts() -> Vec<String> {
    [texts(), names()].concat()
}

pub(super) fn of_services() -> Vec<String> {
    [apis(), services()].concat()
}

fn errors<E: Error>(all: impl IntoIterator<Item = E>) -> Vec<String> {
    all.into_iter().map(|it| chain(&it)).collect()
}

fn json() -> serde_json::Error {
    serde_json::from_str::<u8>("x").unwrap_err()
}

fn broken() -> io::Error {
    io::Error::other("connection reset by peer")
}

fn hosts() -> Vec<String> {
    let host = || "etcd-1".parse().unwrap();
    let call = || s("start etcd-prod.service");
    let source = || broken().into();
    let calls = [
        HostError::Unreachable { host: host(), source: source() },
        HostError::Failed {
            host: host(),
            call: call(),
            reason: s("Unit etcd-prod.service is masked"),
        },
        HostError::Interrupted { host: host(), call: call(), source: source() },
    ];
    let names = [HostNameError::Empty, HostNameError::TooLong, HostNameError::Sign(' ')];
    let agents = [
        BinariesError::Missing { directory: "/usr/local/bin".into() },
        BinariesError::Unreadable {
            path: "/usr/local/bin/ha-agent_linux_amd64".into(),
            source: broken(),
        },
        BinariesError::Lost(broken()),
    ];
    [errors(calls), errors(names), errors(agents)].concat()
}

fn preflight() -> Vec<String> {
    use PreflightError as E;
    errors([
        E::Architecture(s("riscv64")),
        E::NotRoot,
        E::Space { path: s("/var/lib/etcd"), available: 1 << 20, needed: 512 << 20 },
        E::ReadOnly { path: s("/usr/local/lib/ha/etcd") },
        E::UnknownSpace { path: s("/var/lib/etcd"), reason: s("Permission denied") },
        E::Closed { user: s("etcd"), path: s("/data/etcd"), directory: s("/data"), mode: 0o700 },
        E::Hidden { path: s("/home/etcd"), directory: s("/home") },
        E::UnknownAccess { user: s("etcd"), path: s("/data/etcd"), reason: s("Permission denied") },
        E::Port { address: s("10.0.0.31"), port: 6443 },
        E::Clock(planner::health::clocks::Offset(-900_000_000_000)),
        E::SameMachine(s("etcd-2")),
        E::NoMachine,
    ])
}

fn certificates() -> Vec<String> {
    use pki::{CertificateError as C, ProfileError as P, Refusal as R};
    let host = || s("cp-1");
    let date = time::Date::from_calendar_date(2026, time::Month::December, 1).unwrap();
    let leaf = pki::Leaf { host: host(), name: s("server") };
    let refusals = [
        R::StateUnknown(vec![host()]),
        R::Lost { host: host(), what: s("the CA certificate without its key") },
        R::Differ { host: host(), other: s("cp-2") },
        R::ForeignCa { leaf, unobserved: vec![s("cp-2")] },
        R::CaKeyMismatch(host()),
        R::NoCa(host()),
        R::Expired(date),
        R::NotYetValid(date),
        R::Unreadable { host: host(), what: s("CA certificate"), why: C::None.to_string() },
    ];
    let profiles = [
        P::Subject { what: "common name", text: s("") },
        P::Name(s("b_c")),
        P::Lifetime(time::Duration::minutes(5)),
        P::NoUsage,
    ];
    let found = [C::None, C::Several(2), C::Block(1)];
    let desired = [pki::DesiredError::NoHolder];
    [errors(refusals), errors(profiles), errors(found), errors(desired)].concat()
}

fn bundles() -> Vec<String> {
    use recovery::{
        DecryptError as D, FileKeyError as K, OpenError as O, RecipientError as R, SealError as S,
    };
    let opened = [O::Identity, O::Malformed, O::OtherRecipients, O::Damaged, O::OtherContent];
    let recovered = [
        RecoveryError::Other { kind: s("control_plane"), name: s("other") },
        RecoveryError::Incomplete(s("sa.key")),
        RecoveryError::WithoutSecrets,
        RecoveryError::WithSecrets,
        RecoveryError::Original,
        RecoveryError::Outdated("encryption_key", 2),
    ];
    let recipients = [R::Malformed(s("age1x")), R::Secret];
    let sealed = [S::NoRecipient, S::Large(70_000), S::Cipher];
    let keys = [K::Identity, K::OtherRecipients, K::Unsupported, K::Damaged];
    let streams = [D::Header, D::Key, D::Truncated, D::End, D::Damaged, D::Trailing];
    let files = [errors(keys), errors(streams)].concat();
    [errors(opened), errors(recovered), errors(recipients), errors(sealed), files].concat()
}

fn releases() -> Vec<String> {
    use artifacts::{ChecksumError as C, DigestError as D, TemplateError as T};
    let file = || s("etcd-v3.6.16-linux-amd64.tar.gz");
    let versions = "3.6".parse::<artifacts::Version>().err();
    let templates = [
        T::Scheme,
        T::Server,
        T::Credentials,
        T::Sign(' '),
        T::Brace,
        T::Placeholder(s("verson")),
        T::File,
        T::Length,
    ];
    let checksums = [C::Unreadable(s("<html>")), C::Absent(file()), C::Twice(file())];
    let digests = [D::Length(2), D::Sign('x')];
    [errors(versions), errors(templates), errors(checksums), errors(digests)].concat()
}

fn fetches() -> Vec<String> {
    use fetch::FetchError as F;
    let url = || s("https://mirror.example/etcd-v3.6.16-linux-amd64.tar.gz");
    let client = reqwest::Proxy::all("http://[").unwrap_err();
    let routes = [
        RouteError::Proxy,
        RouteError::CaBundle,
        RouteError::Tls(rustls::Error::DecryptError),
        RouteError::Client(client),
    ];
    let all = [
        F::Url,
        F::Route { url: url(), source: RouteError::Proxy },
        F::Unreachable { url: url(), source: broken() },
        F::Status { url: url(), status: reqwest::StatusCode::NOT_FOUND },
        F::NoText { url: url() },
        F::TooLarge { url: url() },
        F::Digest { url: url(), found: "ab".repeat(32), wanted: "cd".repeat(32) },
    ];
    [errors(routes), errors(all)].concat()
}

fn texts() -> Vec<String> {
    use name::TextError as T;
    use planner::control_plane::{CidrError as C, WordError as W};
    use planner::load_balancer::TextError as B;
    let range = "10.96.0.0/12".parse().unwrap();
    let balancer = [
        B::ServerName,
        B::UriPath,
        B::Interface,
        B::Network,
        B::Endpoint,
        B::Time,
        B::Advertisement,
    ];
    let words = [
        W::Endpoint,
        W::Prefix,
        W::Domain,
        W::Issuer,
        W::UrlPath,
        W::Word,
        W::Suite,
        W::EtcdEndpoint,
        W::AuditPolicy,
    ];
    let ranges = [C::Malformed(s("10.96")), C::Inside { text: s("10.96.0.1/12"), instead: range }];
    let names = [T::Name, T::ClusterName, T::DirPath];
    [errors(names), errors(words), errors(ranges), errors(balancer)].concat()
}

fn names() -> Vec<String> {
    use dns::{DataError as D, KeyError as K, NameError as N};
    let long = || s("a-label-that-is-longer-than-the-63-characters-that-the-dns-allows");
    let names = [
        N::Empty,
        N::NonAscii(s("bücher")),
        N::InvalidCharacter(s("a b")),
        N::LongLabel(long()),
        N::Long(300),
    ];
    let keys = [
        K::Zone(N::Empty),
        K::Name(N::InvalidCharacter(s("a b"))),
        K::Type("MX".parse::<dns::Type>().unwrap_err()),
        K::AliasOfZone,
        K::Form(s("api.example.test")),
    ];
    let address = |it: &str| it.parse::<std::net::Ipv4Addr>().unwrap_err();
    let address_6 = |it: &str| it.parse::<std::net::Ipv6Addr>().unwrap_err();
    let data = [
        D::A(s("10.0.0"), address("10.0.0")),
        D::Aaaa(s("10.0.0.1"), address_6("10.0.0.1")),
        D::Cname(s("a b"), N::InvalidCharacter(s("a b"))),
    ];
    [errors(names), errors(keys), errors(data)].concat()
}

pub(super) fn of_backups() -> Vec<String> {
    use ScheduleError as S;
    let field = S::Field { field: "hour", text: s("25"), low: 0, high: 23 };
    let schedules =
        [S::Fields(1), field, S::Backwards(s("FRI-MON")), S::Never, S::Zone(s("Berlin"))];
    let buckets = [BucketError::Bucket, BucketError::Keys];
    let manifests = [
        ManifestError::Form(json()),
        ManifestError::Newer(9),
        ManifestError::Other(s("prod.nightly.x")),
    ];
    let settings =
        [SettingsError::Form(json()), SettingsError::Format(9), SettingsError::Schedule(S::Never)];
    let records = [RecordError::Newer(9), RecordError::Malformed(json())];
    let snapshots = [ProofError::Empty, ProofError::Size(100), ProofError::Digest];
    [
        errors(schedules),
        errors(buckets),
        errors(manifests),
        errors(settings),
        errors(records),
        errors(snapshots),
    ]
    .concat()
}

fn apis() -> Vec<String> {
    use api::CallError as K;
    use etcd::{CallError as E, OpenError as O};
    let call = "promote a learner";
    let status = tonic::Status::unavailable("etcdserver: no leader").into();
    let etcd = [
        E::Open(O::Credentials("no certificate".into())),
        E::Open(O::Tls(broken())),
        E::Status { call, status },
        E::Late(call),
    ];
    let call = || s("read the Lease of kube-scheduler");
    let forbidden = K::Status {
        causes: Vec::new(),
        call: call(),
        status: reqwest::StatusCode::FORBIDDEN,
        reported: s("User \"x\" cannot get resource \"leases\""),
    };
    let pods = planner::kubernetes::all_pods().requests();
    let unsendable = pods.get_subresource("status", "a/b").unwrap_err();
    let kubernetes = [
        K::Open(O::Tls(broken())),
        forbidden,
        K::Broken(call(), broken().into()),
        K::Late(call()),
        K::Invalid(unsendable),
    ];
    let groups = api::Binding::administrators("system:masters").err();
    [errors(etcd), errors(kubernetes), errors(groups)].concat()
}

fn services() -> Vec<String> {
    use service::{DefinitionError, ParseError as P};
    let definition = || DefinitionError { field: "program", why: "is not absolute" };
    let units = [P::Unknown { line: 3 }, P::Invalid(definition()), P::Changed { line: 3 }];
    [errors([definition()]), errors(units)].concat()
}
