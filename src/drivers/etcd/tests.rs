//! Tests of the number of round trips in an observation, and of the preflight requirements.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use clients::http::{Proxy, Route};
use host::{Hosts, Target, Transport, WaitPolicy};
use planner::artifacts::{Project, Source};
use planner::etcd::{Arguments, Desired, Environment, OnDestroy, Placement, Ports, Spec, Timing};
use planner::host::Metrics;
use planner::pki::CertificateSpec;
use serde_json::Map;
use testkit::hosts::FakeHost;
use tokio::time::Instant;

use super::checks::preflight::needs;
use super::*;
use crate::drivers::OwnedResource;
use crate::drivers::programs::{By, ChecksumFiles, Downloads, Programs};

const ABC: [&str; 3] = ["a", "b", "c"];

pub(super) fn desired() -> Desired {
    let placement =
        |number| Placement { address: IpAddr::from([192, 0, 2, number]), is_local: false };
    let members = ABC.iter().zip(1..).map(|(name, it)| (name.parse().unwrap(), placement(it)));
    let spec = Spec {
        name: "prod".parse().unwrap(),
        version: "3.6.16".parse().unwrap(),
        members: members.collect(),
        ports: Ports { client: 2379, peer: 2380, metrics: 2381 },
        data_dir: "/var/lib/etcd/prod".parse().unwrap(),
        wal_dir: None,
        timing: Timing::default(),
        quota: 2 << 30,
        metrics: Metrics::Loopback,
        auto_compaction: None,
        defragmentation: None,
        arguments: Arguments::default(),
        environment: Environment::default(),
        restart_triggers: BTreeMap::new(),
        secrets: formats::service::Secrets::default(),
        lost_hosts: BTreeSet::new(),
        is_protected: false,
        on_destroy: OnDestroy::Keep,
    };
    Desired::new(spec).unwrap()
}

fn run_config() -> RunConfig {
    let route = Route { proxy: Proxy::Direct, ca_bundle: None };
    RunConfig {
        lost_control_planes: [].into(),
        called: "etcd-prod".parse().unwrap(),
        desired: desired(),
        certificates: CertificateSpec {
            cas: [].into(),
            validity: time::Duration::days(365),
            auto_renew: Some(false),
            ca_validity: time::Duration::days(3650),
            extra_sans: Vec::new(),
        },
        own: OwnedResource::new(KIND, "prod", "1", false, Map::new()),
        known: None,
        previous: None,
        clients_trust_new_ca: false,
        generation: 0,
        last: BTreeMap::new(),
        evidence: planner::etcd::Evidence::default(),
        hosts: Arc::new(Hosts::new("anna".to_owned(), None)),
        programs: Arc::new(Programs {
            source: Source::upstream(Project::Etcd),
            by: By::Here(Downloads::default()),
            route,
            checksum_files: ChecksumFiles::default(),
        }),
    }
}

/// On a slow network, the duration of a plan depends on the number of round trips, not on the requests in each.
#[tokio::test(start_paused = true)]
async fn reads_in_three_round_trips() {
    const TRIP: Duration = Duration::from_secs(1);
    let run_config = run_config();
    let fakes: Vec<_> = ABC.into_iter().map(FakeHost::new).collect();
    let (mut targets, mut layouts) = (BTreeMap::new(), BTreeMap::new());
    for (name, placement) in &run_config.desired.members {
        let fake = &fakes[ABC.iter().position(|it| *it == name.as_str()).unwrap()];
        let host: host::HostName = name.as_str().parse().unwrap();
        let layout =
            HostLayout::new(&run_config.desired, name.clone(), host.clone(), *placement, "")
                .unwrap();
        layouts.insert(FleetKey::current(name), layout);
        targets.insert(
            FleetKey::current(name),
            Target { name: host, transport: Transport::Custom(Arc::new(fake.clone())) },
        );
    }
    let hosts = Arc::new(Hosts::new("anna".to_owned(), None));
    // The handshake does not count.
    for target in targets.values() {
        hosts.connect(target, WaitPolicy::Once).await.unwrap();
    }
    for fake in &fakes {
        fake.set_delay(TRIP);
    }
    let fleet = Fleet::new(hosts, targets, "etcd_cluster-prod");
    let began = Instant::now();
    let ((observations, unreachable), health) = tokio::join!(
        observe_all(&fleet, &layouts, &run_config),
        query_health(&fleet, &layouts, &run_config)
    );
    assert_eq!((observations.len(), unreachable.len(), health.len()), (3, 0, 3));
    let trips = began.elapsed().as_secs_f64() / TRIP.as_secs_f64();
    assert!((0.9..3.1).contains(&trips), "{trips} round trips");
    assert!(health_issues(&run_config, &layouts, &observations, &health).is_empty());
}

#[test]
fn requires_route_to_data_of_new_member() {
    let run_config = run_config();
    let (name, placement) = run_config.desired.members.iter().next().unwrap();
    let passages = |is_local, is_new| {
        let (host, placement) = ("a".parse().unwrap(), Placement { is_local, ..*placement });
        let layout = HostLayout::new(&run_config.desired, name.clone(), host, placement, "");
        needs(&layout.unwrap(), &run_config, is_new).passages
    };
    let found = passages(false, true);
    let paths: Vec<_> = found.iter().map(|it| it.path.as_str()).collect();
    assert_eq!(paths, ["/var/lib/etcd/prod", "/usr/local/lib/ha/etcd"]);
    let is_confined = |hidden: &[String]| {
        ["/home", "/tmp"].iter().all(|it| hidden.iter().any(|other| other == it))
    };
    assert!(found.iter().all(|it| it.user == "etcd" && is_confined(&it.hidden)), "{found:?}");
    // A local service runs as the user of Terraform, and an existing member already has access to its directories.
    assert!(passages(true, true).is_empty() && passages(false, false).is_empty());
}
