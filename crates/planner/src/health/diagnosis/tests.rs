//! Diagnoses of a stacked cluster on the hosts a, b and c, with load balancers on a and b.

use std::net::{IpAddr, SocketAddr};

use super::*;
use crate::health::{Evidence, Fault, Peer, Space, Topology, Unusable};

const ETCD: usize = 0;
const API: usize = 1;
const BALANCER: usize = 2;
const SERVICES: [&str; 3] = ["etcd", "kube-apiserver", "haproxy"];
const PORTS: [u16; 3] = [2379, 6443, 0];

fn ip(host: char) -> IpAddr {
    [10, 0, 0, host as u8].into()
}

struct Cluster([Health; 3]);

impl Cluster {
    fn healthy() -> Self {
        let layer = |at: usize, hosts: &str| {
            let below = at.checked_sub(1).into_iter();
            let topology = Topology {
                addresses: hosts.chars().map(|it| (it.to_string(), ip(it))).collect(),
                zones: BTreeMap::new(),
                port: PORTS[at],
                working: hosts.chars().map(String::from).collect(),
                upstream: below
                    .flat_map(|below| {
                        "abc".chars().map(move |it| SocketAddr::new(ip(it), PORTS[below]))
                    })
                    .collect(),
                reached: "abc".chars().map(ip).collect(),
            };
            Health {
                hosts: hosts.chars().map(|it| (it.to_string(), Ok(()))).collect(),
                topology,
                ..Health::default()
            }
        };
        Self([layer(ETCD, "abc"), layer(API, "abc"), layer(BALANCER, "ab")])
    }

    /// Gives these hosts a fault with which their service does not work.
    fn fails(&mut self, layer: usize, hosts: &str, fault: &Fault) -> &mut Self {
        for host in hosts.chars().map(String::from) {
            self.0[layer].topology.working.remove(&host);
            self.0[layer].problems.push(Problem::new(&host, SERVICES[layer], fault.clone()));
        }
        self
    }

    fn cuts(&mut self, layer: usize, from: &str, to: &str) -> &mut Self {
        let (role, port) = [("member", 2380), ("member", 2379), ("backend", 6443)][layer];
        for (from, to) in from.chars().flat_map(|from| to.chars().map(move |it| (from, it))) {
            let peer = Peer { role, name: to.to_string(), address: SocketAddr::new(ip(to), port) };
            let fault = Fault::Unreached {
                peer,
                detail: "timed out".to_owned(),
                evidence: Evidence::NoAnswer,
            };
            self.0[layer].problems.push(Problem::new(&from.to_string(), SERVICES[layer], fault));
        }
        self
    }

    fn reached_by_none(&mut self, layers: &[usize], host: char) -> &mut Self {
        for layer in layers {
            self.0[*layer].topology.reached.remove(&ip(host));
        }
        self
    }

    fn unchecked(&mut self, host: char) -> &mut Self {
        for health in &mut self.0 {
            health
                .hosts
                .entry(host.to_string())
                .and_modify(|it| *it = Err(Unusable::silent("no answer")));
            health.topology.working.remove(&host.to_string());
        }
        self
    }

    /// Asserts the titles of the causes, and the states of a, b and c in each layer: Failed, Unknown, Affected, Lacks a peer, or `.`.
    #[track_caller]
    fn shows(&self, titles: &[&str], states: &str) -> Diagnosis {
        let found = diagnose(&self.0.each_ref().map(|health| Layer { health, lacks_api: false }));
        assert_eq!(found.causes.iter().map(|it| &it.title).collect::<Vec<_>>(), titles);
        let letter =
            |layer, host| ['.', 'W', 'L', 'A', 'U', 'F'][found.state(layer, host) as usize];
        let row = |layer| ["a", "b", "c"].map(|it| letter(layer, it)).iter().collect::<String>();
        assert_eq!([ETCD, API, BALANCER].map(row).join(" "), states);
        found
    }
}

fn lacks(dependency: &str) -> Fault {
    Fault::CutOff {
        from: dependency.to_owned(),
        detail: "refused".to_owned(),
        evidence: Evidence::Refused,
    }
}

#[test]
fn blames_only_the_host_that_lost_power() {
    let mut it = Cluster::healthy();
    it.shows(&[], "... ... ...");
    it.unchecked('a').reached_by_none(&[ETCD, API, BALANCER], 'a');
    it.cuts(ETCD, "bc", "a").cuts(API, "bc", "a").cuts(BALANCER, "b", "a");
    let found = it.shows(&["a cannot be checked: the host is down or cut off"], "FLL FLL FL.");
    assert_eq!(
        found.causes[0].effects(),
        [
            "etcd on b, c cannot reach member a",
            "kube-apiserver on b, c cannot reach member a",
            "haproxy on b cannot reach backend a"
        ]
    );
    assert!(found.causes[0].action.contains("`lost_hosts = [\"a\"]`"));
}

#[test]
fn advises_against_replacing_host_whose_login_fails() {
    let found = Cluster::healthy().unchecked('c').shows(&["c cannot be checked"], "..U ..U ...");
    assert!(found.causes[0].action.contains("Connections still reach c"));
}

#[test]
fn blames_member_that_is_cut_off() {
    let mut it = Cluster::healthy();
    it.cuts(ETCD, "c", "ab").shows(&["c is cut off from a, b"], "..F ... ...");
    it.cuts(ETCD, "ab", "c")
        .reached_by_none(&[ETCD], 'c')
        .shows(&["c is cut off from a, b"], "LLF ... ...");
    it.cuts(API, "ab", "c").fails(API, "c", &lacks("a quorum")).cuts(BALANCER, "ab", "c");
    let found = it.shows(&["c is cut off from a, b"], "LLF LLA LL.");
    assert!(found.causes[0].action.contains("are blocked: 2379, 2380"));
}

#[test]
fn blames_both_ends_of_one_broken_connection() {
    let mut it = Cluster::healthy();
    it.cuts(ETCD, "a", "c")
        .cuts(ETCD, "c", "a")
        .shows(&["a and c cannot reach each other"], "F.F ... ...");
    Cluster::healthy()
        .cuts(API, "b", "a")
        .shows(&["kube-apiserver on b cannot reach member a"], "... .F. ...");
}

#[test]
fn blames_backend_instead_of_load_balancers() {
    let mut it = Cluster::healthy();
    it.cuts(BALANCER, "ab", "c").reached_by_none(&[BALANCER], 'c');
    it.shows(&["haproxy on a, b cannot reach backend c"], "... ..F LL.");
    it.fails(API, "c", &Fault::Stopped).shows(&["kube-apiserver on c does not run"], "... ..F LL.");
}

#[test]
fn blames_stopped_members_for_outage_of_all_layers() {
    let mut it = Cluster::healthy();
    it.fails(ETCD, "a", &Fault::NoQuorum).fails(ETCD, "bc", &Fault::Stopped);
    it.fails(API, "ab", &lacks("a quorum")).fails(API, "c", &Fault::RestartLoop).fails(
        BALANCER,
        "ab",
        &lacks("any backend"),
    );
    it.shows(&["etcd on b, c does not run"], "AFF AAA AA.");
    assert!(it.0.iter().all(Health::is_down));
}

#[test]
fn keeps_independent_causes_apart() {
    let mut it = Cluster::healthy();
    it.0[ETCD].problems.push(Problem::new("a", "etcd", Fault::QuotaNearlyFull(90)));
    it.fails(ETCD, "b", &Fault::Frozen).fails(API, "c", &Fault::RestartLoop);
    let titles = [
        "etcd on b is frozen",
        "kube-apiserver on c exits at every start",
        "etcd on a is close to its quota",
    ];
    it.shows(&titles, "WF. ..F ...");
    assert!(!it.0.iter().any(Health::is_down));
}

#[test]
fn gives_one_edit_for_all_hosts_that_a_quorum_lacks() {
    let mut it = Cluster::healthy();
    for host in ['a', 'b'] {
        it.unchecked(host).reached_by_none(&[ETCD, API, BALANCER], host);
    }
    it.0[ETCD].hosts.insert("b".to_owned(), Err(Unusable::silent("no route")));
    it.cuts(ETCD, "c", "ab").fails(ETCD, "c", &Fault::NoQuorum);
    let found = it.shows(&["a, b cannot be checked: the hosts are down or cut off"], "FFA FF. FF.");
    let edit = "`lost_hosts = [\"a\", \"b\"]` and `restore = { generation = 1, from";
    assert!(found.causes[0].action.contains(edit), "{found:?}");
}

#[test]
fn suggests_higher_quota_unless_the_file_is_mostly_free() {
    let mut it = Cluster::healthy();
    it.0[ETCD].alarms.push("c: NOSPACE".to_owned());
    for (in_use, action) in [(57, "to 134217728. Then run"), (9, "Run `terraform apply`")] {
        it.0[ETCD].exhausted =
            Some(Space { file: 63 << 20, in_use: in_use << 20, quota: 64 << 20 });
        let found = it.shows(&["etcd refuses writes"], "... ... ...");
        assert!(found.causes[0].action.contains(action), "{found:?}");
        assert!(found.causes[0].details[1].contains("its quota of 64 MiB: its file has 63 MiB"));
    }
}

#[test]
fn names_zone_whose_hosts_are_all_down() {
    let mut it = Cluster::healthy();
    for health in &mut it.0 {
        let zones = [("a", "north"), ("b", "south"), ("c", "south")];
        health.topology.zones = zones.map(|(host, zone)| (host.to_owned(), zone.to_owned())).into();
    }
    it.unchecked('c').reached_by_none(&[ETCD, API, BALANCER], 'c').cuts(ETCD, "a", "c");
    it.shows(&["c cannot be checked: the host is down or cut off"], "L.F ..F ...");
    // No host has tried to connect to b, as to a worker.
    it.unchecked('b').reached_by_none(&[ETCD, API, BALANCER], 'b').fails(
        ETCD,
        "a",
        &Fault::NoQuorum,
    );
    it.shows(&["the zone south is down or cut off: b, c cannot be checked"], "AFF .FF .F.");
}

#[test]
fn blames_no_firewall_for_rejected_health_checks() {
    let mut cluster = Cluster::healthy();
    for problem in &mut cluster.cuts(BALANCER, "b", "ac").0[BALANCER].problems {
        if let Fault::Unreached { evidence, .. } = &mut problem.fault {
            *evidence = Evidence::FailedCheck;
        }
    }
    let causes = diagnose(&[Layer { health: &cluster.0[BALANCER], lacks_api: false }]).causes;
    assert!(causes[0].title.contains("gets no passing health check"), "{causes:?}");
    assert!(causes.iter().all(|it| !it.action.contains("firewall")), "{causes:?}");
}

#[test]
fn advises_apply_for_host_that_has_missed_a_change() {
    let mut cluster = Cluster::healthy();
    let health = &mut cluster.fails(API, "a", &lacks("the endpoint")).0[API];
    health.note_missed_change(&["a".to_owned()]);
    let action = &diagnose(&[Layer { health, lacks_api: false }]).causes[0].action;
    assert!(action.ends_with("Run `terraform apply`.") && !action.contains("firewall"), "{action}");
}

#[test]
fn advises_lost_hosts_only_for_silent_host() {
    for (reason, is_advised) in
        [(Unusable::silent("no answer"), true), ("the key was rejected".into(), false)]
    {
        let health = &Health { hosts: [("a".to_owned(), Err(reason))].into(), ..Health::default() };
        let causes = diagnose(&[Layer { health, lacks_api: false }]).causes;
        assert_eq!(causes[0].action.contains("lost_hosts"), is_advised, "{causes:?}");
    }
}
