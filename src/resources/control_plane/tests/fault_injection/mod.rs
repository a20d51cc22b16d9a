//! Control plane operations under [injected faults](Scenario). The provider must never stop two API servers at once, let versions differ
//! by two minor releases, or generate new keys when etcd already has data.

mod addresses;
mod ca_rotation;
mod earlier_states;
mod etcd_bundle;
mod forecasts;
mod foreign;
mod hand_edits;
mod instances;
mod issuers;
mod lived_in;
mod members;
mod network;
mod postponements;
mod proxies;
mod recoveries;
mod repairs;
mod rotations;
mod trials;
mod versions;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use formats::recovery::{Bundle, Identity, Recipient, Share, seal};
use host::messages::Subject;
use rcgen::KeyPair;
use serde_json::{Value as Json, json};
use testkit::hosts::{Failure, FakeHost};
use tfplugin::api::erase_resource;

use crate::drivers::control_plane::fake::{ETCD, Machines, Programs, make_etcd};
use crate::lifecycle::host_resource::OnHosts;
use crate::resources::control_plane::ControlPlane;
use crate::tests::fake_engine::{self, Fixture, Terraform, scenarios};

/// The addresses at which the provider reaches the nodes.
pub(crate) const HOSTS: [&str; 5] =
    ["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4", "192.0.2.5"];

/// The Kubernetes versions that are available for download.
const VERSIONS: [&str; 3] = ["1.34.4", "1.34.5", "1.35.4"];

/// The first etcd CA, and the CA after etcd is recreated.
static CAS: LazyLock<[String; 2]> = LazyLock::new(|| {
    let host = FakeHost::new(ETCD);
    [(); 2].map(|()| make_etcd(&host))
});

/// The private key of [`RECIPIENT`].
const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

/// The recovery bundle of a control plane whose nodes are all lost.
static BUNDLE: LazyLock<String> = LazyLock::new(|| {
    let host = FakeHost::new("gone");
    let mut files = Vec::new();
    for (which, name) in [("ca", "kubernetes-ca"), ("front-proxy-ca", "front-proxy-ca")] {
        host.make_ca(&format!("/{which}"), name);
        files.extend(["key", "crt"].map(|it| format!("{which}/ca.{it}")));
    }
    let text = |name: &String| String::from_utf8(host.file(&format!("/{name}")).unwrap()).unwrap();
    let mut texts: Vec<_> = files.iter().map(|it| (it.clone(), text(it))).collect();
    texts.push(("sa.key".to_owned(), KeyPair::generate().unwrap().serialize_pem()));
    let secret = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=\n".to_owned();
    texts.push(("secretbox.key".to_owned(), secret));
    let (kind, name) = ("control_plane".to_owned(), "prod".to_owned());
    let plain = Bundle::new(kind, name, "1".to_owned(), texts).print().unwrap();
    let (own, to) = (Identity::of([7; 32]).unwrap(), RECIPIENT.parse::<Recipient>().unwrap());
    let secret = own.agree(to.bytes()).unwrap();
    let shares = [Share::new(to, *own.recipient().bytes(), &secret)];
    seal(&plain, &[1; 16], &[2; 16], &shares).unwrap()
});

type Scenario = fake_engine::Scenario<Programs>;

static FIXTURE: Fixture<Programs> = Fixture {
    engine: new_engine,
    machines: || Machines::with_etcd(&HOSTS),
    resource: "ha_control_plane",
    id: "prod@192.0.2.1",
    plain: without_secrets,
    outside_hosts: |it| it.programs().processes(),
    // A destroy stops all API servers, so this violation is expected at the end.
    is_allowed_at_destroy: |it| it.contains(" stops while "),
};

pub(crate) fn new_engine() -> Terraform {
    let digest = |program: &str| (program.to_owned(), Json::from("a".repeat(64)));
    let programs = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
    let files = VERSIONS.iter().flat_map(|version| {
        programs.iter().map(move |it| digest(&format!("v{version}/bin/linux/amd64/{it}")))
    });
    let checksums: serde_json::Map<_, _> = files.collect();
    let provider = json!({"artifacts": {"checksums": checksums}, "recovery_identity": IDENTITY});
    Terraform::new(erase_resource(OnHosts(ControlPlane)), provider)
}

/// Removes encryption keys (32 bytes in base64) from a line, because they differ in each run.
fn without_secrets(line: &str) -> String {
    let is_sign = |it: char| it.is_ascii_alphanumeric() || it == '+' || it == '/';
    let mut plain = String::new();
    for part in line.split_inclusive('=') {
        let rest = part.trim_end_matches('=').trim_end_matches(is_sign);
        let is_key = part.len() - rest.len() == 44 && part.ends_with('=');
        plain.push_str(if is_key { rest } else { part });
    }
    plain
}

/// Returns a configuration. `nodes` has the form "a1 b2 c3": each node's name, followed by the number of its host.
fn spec(nodes: &str, more: &Json) -> Json {
    let node = |it: &str| {
        let (key, host) = it.split_at(it.len() - 1);
        let address = HOSTS[host.parse::<usize>().unwrap() - 1];
        (key.to_owned(), json!({"host": {"address": address}}))
    };
    let nodes: serde_json::Map<_, _> = nodes.split(' ').map(node).collect();
    let mut spec = json!({
        "name": "prod", "version": "1.34.4", "endpoint": "api.example.test:6443",
        "etcd": etcd(0), "nodes": nodes, "deletion_protection": false, "recovery_recipients": [],
    });
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    spec
}

/// Returns the `etcd` attribute after `generation` restores. Each generation has its own CA.
fn etcd(generation: usize) -> Json {
    json!({
        "id": "7", "name": "store", "ca_certificate": CAS[generation],
        "generation": generation, "endpoints": [format!("https://{ETCD}:2379")],
        "hosts": {"x": {"host": {"address": ETCD}, "address": ETCD}},
    })
}

pub(crate) fn plain(nodes: &str) -> Json {
    spec(nodes, &json!({}))
}

fn scenario(before: &[Json], last: Json) -> Scenario {
    Scenario::new(&FIXTURE, before, last)
}

/// Returns a scenario that applies the attributes in `more` to three existing nodes.
fn change(more: &Json) -> Scenario {
    scenario(&[plain("a1 b2 c3")], spec("a1 b2 c3", more))
}

/// Returns a scenario in which `event` happens to three nodes, and the unchanged configuration is applied again.
fn event(event: fn(&Machines)) -> Scenario {
    Scenario { event, ..change(&json!({})) }
}

scenarios! {
    creates_nodes {
        creates_first_node = scenario(&[], plain("a1"));
        creates_three_nodes = scenario(&[], plain("a1 b2 c3"));
        creates_with_keys_of_bundle = scenario(&[], with_bundle(&json!(*BUNDLE)));
    }
    rotates_keys {
        rotates_encryption_key =
            scenario(&[plain("a1 b2")], spec("a1 b2", &json!({"rotations": {"encryption_key": 2}})));
    }
    repairs_nodes {
        // The certificates of every API server and scheduler have expired, so no client trusts any API server.
        renews_expired_certificates = {
            let expire = |it: &Machines| {
                for address in HOSTS.iter().take(3) {
                    let pki = "/etc/kubernetes-prod/pki";
                    let subject = Subject {
                        common_name: "kube-apiserver".to_owned(),
                        addresses: vec![(*address).to_owned()],
                        ..Subject::default()
                    };
                    for leaf in ["apiserver", "scheduler"] {
                        it.host(address).expire(
                            &format!("{pki}/{leaf}.crt"),
                            &format!("{pki}/ca"),
                            &subject,
                        );
                    }
                }
            };
            event(expire)
        };
        restarts_stopped_api_server =
            event(|it| it.host(HOSTS[0]).crash("kube-apiserver-prod.service"));
        repairs_edited_files =
            event(|it| it.host(HOSTS[1]).edit("/etc/kubernetes-prod/audit-policy.yaml", b"# mine"));
        // etcd was restored with another CA, so every component must restart.
        restarts_for_other_etcd = {
            let event = |it: &Machines| drop(make_etcd(it.host(ETCD)));
            Scenario { event, ..change(&json!({"etcd": etcd(1)})) }
        };
    }
    replaces_lost_nodes {
        adds_rebuilt_machine = {
            let mut last = plain("a1 b2 c3");
            last["nodes"]["c"]["host"]["host_key"] = FakeHost::new("new").host_key().into();
            let event = |it: &Machines| it.host(HOSTS[2]).rebuild("new");
            Scenario { event, ..scenario(&[plain("a1 b2 c3")], last) }
        };
        removes_unreachable_node = {
            let event = |it: &Machines| it.host(HOSTS[2]).set_unreachable(true);
            Scenario { event, ..scenario(&[plain("a1 b2 c3")], plain("a1 b2")) }
        };
        replaces_unreachable_node = {
            let event = |it: &Machines| it.host(HOSTS[0]).set_unreachable(true);
            Scenario { event, ..scenario(&[plain("a1 b2 c3")], plain("b2 c3 d4")) }
        };
    }
    restores_keys {
        changes_bundle_recipients = {
            let other = "age1d38cm6gvu37dqpfgahsq82m5fzprrffrdprjlyt50nwr0dl6yyfsj6pcfg";
            let last = spec("a1 b2 c3", &json!({"recovery_recipients": [RECIPIENT, other]}));
            scenario(&[with_bundle(&Json::Null)], last)
        };
        recovers_from_etcd = {
            let event = |it: &Machines| {
                it.host(HOSTS[0]).crash("kube-apiserver-prod.service");
                it.host(HOSTS[0]).wipe("/etc/kubernetes-prod");
            };
            let spec = spec("a1", &json!({"recovery_recipients": [RECIPIENT]}));
            Scenario { event, ..scenario(std::slice::from_ref(&spec), spec.clone()) }
        };
        adds_node_with_bundle = {
            let more = json!({"recovery_recipients": [RECIPIENT]});
            scenario(&[spec("a1 b2", &more)], spec("a1 b2 c3", &more))
        };
        // Two nodes have lost all their files, and the third has lost one key.
        recreates_nodes_without_keys = {
            let event = |it: &Machines| {
                for address in HOSTS.iter().take(3) {
                    it.host(address).crash("kube-apiserver-prod.service");
                }
                it.host(HOSTS[0]).wipe("/etc/kubernetes-prod");
                it.host(HOSTS[1]).wipe("/etc/kubernetes-prod");
                it.host(HOSTS[2]).wipe("/etc/kubernetes-prod/pki/secretbox.key");
            };
            let spec = with_bundle(&json!(*BUNDLE));
            Scenario { event, ..scenario(std::slice::from_ref(&spec), spec.clone()) }
        };
    }
    destroys_nodes {
        destroys_and_keeps_keys =
            Scenario { last: None, ..scenario(&[plain("a1 b2 c3")], Json::Null) };
        destroys_with_keys = {
            let before = spec("a1 b2 c3", &json!({"on_destroy": "purge"}));
            Scenario { last: None, ..scenario(&[before], Json::Null) }
        };
        destroys_with_lost_host = {
            let before = spec("a1 b2 c3", &json!({"lost_hosts": ["c"]}));
            let event = |it: &Machines| it.host(HOSTS[2]).set_unreachable(true);
            Scenario { event, last: None, ..scenario(&[before], Json::Null) }
        };
    }
}

mod soak {
    use super::*;
    use crate::resources::control_plane::tests::{authorizer, login};

    scenarios! {
        #[cfg_attr(not(feature = "all-tests"), ignore = "takes minutes to hours")]
        moves_nodes {
            adds_nodes = scenario(&[plain("a1")], plain("a1 b2 c3"));
            removes_nodes = scenario(&[plain("a1 b2 c3")], plain("c3"));
            replaces_one_node = scenario(&[plain("a1 b2 c3")], plain("b2 c3 d4"));
            moves_node_to_other_machine = scenario(&[plain("a1 b2 c3")], plain("a1 b2 c4"));
            renames_key = scenario(&[plain("a1 b2 c3")], plain("a1 b2 d3"));
        }
        #[cfg_attr(not(feature = "all-tests"), ignore = "takes minutes to hours")]
        changes_settings {
            changes_api_server_argument = change(&json!({"shutdown_delay": "7s"}));
            changes_argument_of_every_component = change(&json!({"tls_min_version": "1.3"}));
            changes_issuers = change(&login(json!({})));
            changes_webhooks = change(&authorizer(json!({})));
            installs_patch = change(&json!({"version": "1.34.5"}));
            installs_minor = change(&json!({"version": "1.35.4"}));
            changes_certificate_names =
                change(&json!({"certificates": {"extra_sans": ["vip.example.test"]}}));
            imports_then_changes =
                Scenario { is_imported: true, ..change(&json!({"shutdown_delay": "7s"})) };
        }
    }
}

/// Returns a configuration of three nodes with a recovery recipient and this `recover_from`.
fn with_bundle(recover_from: &Json) -> Json {
    let more = json!({"recovery_recipients": [RECIPIENT], "recover_from": recover_from});
    spec("a1 b2 c3", &more)
}

/// Returns a configuration of three nodes that have the keys of their `recover_from`.
pub(crate) fn with_own_bundle() -> Json {
    with_bundle(&json!(*BUNDLE))
}

/// The second recovery must not overwrite the files that the first one moved aside.
#[tokio::test(start_paused = true)]
async fn recovers_lost_keys_twice() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    let spec = with_bundle(&json!(*BUNDLE));
    engine.apply(&machines, Some(&spec)).await.unwrap();
    for times in 1..=2 {
        for address in HOSTS.iter().take(3) {
            machines.host(address).crash("kube-apiserver-prod.service");
            machines.host(address).wipe("/etc/kubernetes-prod/pki/sa.key");
        }
        engine.apply(&machines, Some(&spec)).await.unwrap();
        assert!(engine.has_empty_plan(&machines, Some(&spec)).await);
        let on_disk = |it: &String| it.contains("/etc/kubernetes-prod.aside-");
        let rests: BTreeSet<_> =
            machines.host(HOSTS[0]).contents().into_iter().filter(on_disk).collect();
        let rests: BTreeSet<_> = rests.iter().filter_map(|it| it.split('/').nth(2)).collect();
        assert_eq!(rests.len(), times, "{rests:?}");
    }
}

/// Files that an interrupted apply wrote must not be reported as manual edits.
#[tokio::test(start_paused = true)]
async fn ignores_own_interrupted_writes() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    engine.apply(&machines, Some(&plain("a1 b2 c3"))).await.unwrap();
    let last = spec("a1 b2 c3", &json!({"shutdown_delay": "7s"}));
    let other = machines.checkpoints().remove(0).resume();
    engine.clone().apply(&other, Some(&last)).await.unwrap();
    let is_it = |it: &String| it.starts_with("192.0.2.3: put /etc/systemd/system/kube-apiserver-");
    let change = other.changes().iter().position(is_it).unwrap();
    machines.fails_after(change, Failure::Refused("no space left on device".to_owned()));
    engine.apply(&machines, Some(&last)).await.unwrap_err();
    assert!(!engine.has_empty_plan(&machines, Some(&last)).await);
    let state = engine.stored.unwrap().state;
    let drift = state.entries().into_iter().flatten().find(|it| it.0 == "drift");
    let drift = format!("{drift:?}");
    // The leader is on the first host and would have been restarted last.
    assert!(
        drift.contains("b: kube-apiserver-prod.service has settings from an unfinished apply"),
        "{drift}"
    );
    assert!(!drift.contains("was edited"), "{drift}");
}

#[tokio::test(start_paused = true)]
async fn restores_deleted_binding() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    let spec = plain("a1");
    engine.apply(&machines, Some(&spec)).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&spec)).await);
    machines.delete_binding();
    assert!(!engine.has_empty_plan(&machines, Some(&spec)).await);
    engine.apply(&machines, Some(&spec)).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&spec)).await);
}

#[tokio::test(start_paused = true)]
async fn issues_certificates_to_node_named_etcd() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    let spec = plain("a1 etcd2");
    engine.apply(&machines, Some(&spec)).await.unwrap();
    assert!(machines.host(HOSTS[1]).file("/etc/kubernetes-prod/pki/etcd/ca.crt").is_some());
    assert!(engine.has_empty_plan(&machines, Some(&spec)).await);
}
