//! Fault injection tests of the load balancer on in-memory hosts. Whichever change fails or is the last before the provider is killed,
//! the next run must reach the same final state, and the resource must not be tainted.
//!
//! The provider is killed before each change, which also covers a kill after the previous change. In a separate run, each change fails
//! in one of three ways, taken in turn: the connection is lost before the change, it is lost after the change, or the host rejects the
//! change.
//!
//! Testing every change takes minutes, so a normal test run samples only a few. Set `SWEEP=every` to test all of them.

mod forecasts;
mod hand_edits;
mod instances;
mod moves;
mod neighbours;
mod trials;

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value as Json, json};
use testkit::hosts::{Failure, FakeHost};
use tfplugin::api::erase_resource;

use crate::drivers::load_balancer::fake::Machines;
use crate::lifecycle::host_resource::OnHosts;
use crate::resources::load_balancer::LoadBalancer;
use crate::tests::fake_engine::{
    SimulatedHosts, Terraform, assert_same_state, mask_random_values, some,
};

/// The number of changes per scenario that a normal test run samples.
const CHANGES: usize = 3;

/// The path of the agent that keepalived runs to check that the local proxy is alive.
const PROBE: &str = "/usr/local/lib/ha/probe-api/ha-agent";

/// The addresses of the hosts.
const HOSTS: [&str; 3] = ["192.0.2.11", "192.0.2.12", "192.0.2.13"];

impl SimulatedHosts for Machines {
    fn fakes(&self) -> HashMap<String, FakeHost> {
        Self::fakes(self)
    }
}

/// An initial state, and the apply or destroy into which faults are injected.
struct Scenario {
    /// The configuration that was applied earlier, if any.
    before: Option<Json>,
    /// A change made to the hosts outside Terraform after that apply.
    event: fn(&Machines),
    /// True if the state was then lost and imported from one of the hosts.
    is_imported: bool,
    /// The configuration to apply. `None` destroys the load balancer.
    last: Option<Json>,
}

/// Builds a configuration from lists of node and backend numbers, such as "1 2". Backend 3 always has an open connection.
fn spec(nodes: &str, backends: &str, more: &Json) -> Json {
    let node = |it: &str| {
        let address = HOSTS[it.parse::<usize>().unwrap() - 1];
        (format!("lb{it}"), json!({"host": {"address": address}}))
    };
    let backend = |it: &str| (format!("cp{it}"), Json::from(format!("192.0.2.2{it}:6443")));
    let nodes: serde_json::Map<_, _> = nodes.split(' ').map(node).collect();
    let backends: serde_json::Map<_, _> = backends.split(' ').map(backend).collect();
    let mut spec = json!({
        "name": "api", "port": 6443, "nodes": nodes, "backends": backends,
        "health_check": {"protocol": "tcp"},
        "virtual_ip": {"address": "192.0.2.100/24", "router_id": 71},
    });
    for (key, value) in more.as_object().unwrap() {
        spec[key] = value.clone();
    }
    spec
}

fn plain(nodes: &str, backends: &str) -> Json {
    spec(nodes, backends, &json!({}))
}

impl Scenario {
    fn new(before: Json, last: Json) -> Self {
        Self { before: Some(before), event: |_| (), is_imported: false, last: Some(last) }
    }

    async fn begin(&self, engine: Terraform) -> (Arc<Machines>, Terraform) {
        let (machines, mut engine) = (Machines::new(&HOSTS), engine);
        if let Some(spec) = &self.before {
            engine.apply(&machines, Some(spec)).await.unwrap();
        }
        assert_eq!(machines.violations(), [""; 0]);
        (self.event)(&machines);
        machines.forgive();
        if self.is_imported {
            engine = engine.restarted();
            engine.import(&machines, &id()).await.unwrap();
        }
        (machines, engine)
    }

    async fn inject_faults(self) {
        let engine = Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
        let (start, before) = self.begin(engine).await;
        let (machines, mut engine) = (start.fork(), before.clone());
        let done = engine.apply(&machines, self.last.as_ref()).await;
        done.unwrap_or_else(|why| panic!("undisturbed: {why}\n{}", history(&machines)));
        let changes = machines.changes();
        assert!(!changes.is_empty());
        let expected = self.end("undisturbed", &machines, &mut engine).await;

        let numbered: Vec<_> = changes.iter().enumerate().collect();
        for (round, (number, change)) in some(&numbered, CHANGES).enumerate() {
            let (machines, mut engine) = (start.fork(), before.clone());
            let killed = machines.kills_at(*number);
            tokio::select! {
                done = engine.apply(&machines, self.last.as_ref()) => {
                    panic!("not killed before {change:?}: {done:?}");
                }
                () = killed.cancelled() => {}
            }
            machines.forget_the_kill();
            // A killed provider saves no state.
            let mut engine = before.clone();
            let context = format!("killed before {change:?}");
            self.again(&context, &machines, &mut engine, &expected).await;

            let failure = match round % 3 {
                0 => Failure::LostBefore,
                1 => Failure::LostAfter,
                _ => Failure::Refused("no".to_owned()),
            };
            let (machines, mut engine) = (start.fork(), before.clone());
            machines.fails_at(*number, failure.clone());
            let done =
                engine.resume(&machines, self.last.as_ref(), ("ha_load_balancer", &id())).await;
            let context = format!("{failure:?} at {change:?}, then {done:?}");
            self.again(&context, &machines, &mut engine, &expected).await;
        }
    }

    /// Applies again without faults, and checks that the final state is the expected one.
    async fn again(
        &self,
        context: &str,
        machines: &Arc<Machines>,
        engine: &mut Terraform,
        expected: &[String],
    ) {
        let done = engine.resume(machines, self.last.as_ref(), ("ha_load_balancer", &id())).await;
        done.unwrap_or_else(|why| panic!("{context}, then {why}\n{}", history(machines)));
        let found = self.end(context, machines, engine).await;
        assert_same_state(context, &found, expected, &history(machines));
    }

    /// Checks the invariants, and returns the final state of the hosts and of Terraform with random values removed.
    async fn end(
        &self,
        context: &str,
        machines: &Arc<Machines>,
        engine: &mut Terraform,
    ) -> Vec<String> {
        let mut violations = machines.violations();
        // During a destroy, it is expected that no node serves.
        violations.retain(|_| self.last.is_some());
        assert_eq!(violations, [""; 0], "{context}\n{}", history(machines));
        let has_empty_plan = engine.has_empty_plan(machines, self.last.as_ref()).await;
        assert!(has_empty_plan, "{context}: the plan is not empty\n{}", history(machines));
        let on_hosts = HOSTS.iter().flat_map(|at| {
            let contents = machines.host(at).contents().into_iter();
            contents.map(move |it| format!("{at} {}", mask_random_values(&it)))
        });
        let mut end: Vec<String> = on_hosts.chain(machines.running()).collect();
        end.extend(engine.describe_state());
        end
    }
}

/// Returns the import ID of the load balancer.
fn id() -> String {
    format!("api@{}", HOSTS[0])
}

fn history(machines: &Machines) -> String {
    format!("changes:\n  {}", machines.changes().join("\n  "))
}

#[tokio::test(start_paused = true)]
async fn creates_two_nodes() {
    let last = Some(plain("1 2", "1 2"));
    Scenario { before: None, event: |_| (), is_imported: false, last }.inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn adds_backend() {
    Scenario::new(plain("1 2", "1 2"), plain("1 2", "1 2 3")).inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn removes_backend() {
    Scenario::new(plain("1 2", "1 2"), plain("1 2", "1")).inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn drains_backend_with_clients() {
    Scenario::new(plain("1 2", "1 2 3"), plain("1 2", "1 2")).inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn changes_parameters() {
    let last = spec("1 2", "1 2 3", &json!({"balance": "source"}));
    Scenario::new(plain("1 2", "1 2 3"), last).inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn raises_connections() {
    let last = spec("1 2", "1 2", &json!({"max_connections": 9000}));
    Scenario::new(plain("1 2", "1 2"), last).inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn replaces_haproxy_with_nginx() {
    let last = spec("1 2", "1 2", &json!({"engine": "nginx"}));
    Scenario::new(plain("1 2", "1 2"), last).inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn changes_backends_of_nginx() {
    let nginx = |backends: &str| spec("1 2", backends, &json!({"engine": "nginx"}));
    Scenario::new(nginx("1 2"), nginx("2 3")).inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn replaces_one_node() {
    Scenario::new(plain("1 2", "1 2"), plain("2 3", "1 2")).inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn changes_virtual_ip() {
    let virtual_ip = json!({"virtual_ip": {"address": "192.0.2.101/24", "router_id": 72}});
    Scenario::new(plain("1 2", "1 2"), spec("1 2", "1 2", &virtual_ip)).inject_faults().await;
}

/// Each node must restart Nginx, while the other node still holds the previous address.
#[tokio::test(start_paused = true)]
async fn changes_virtual_ip_of_nginx() {
    let nginx = |address: &str, router_id: u8| {
        let virtual_ip = json!({"address": address, "router_id": router_id});
        spec("1 2", "1 2", &json!({"engine": "nginx", "virtual_ip": virtual_ip}))
    };
    let (before, last) = (nginx("192.0.2.100/24", 71), nginx("192.0.2.101/24", 72));
    Scenario::new(before, last).inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn removes_command_for_new_holder() {
    let virtual_ip = json!({
        "virtual_ip": {
            "address": "192.0.2.100/24", "router_id": 71, "on_change": {"command": ["/bin/x"]},
        },
        "additional_virtual_ips": {"v6": {"address": "2001:db8::100/64"}},
    });
    Scenario::new(spec("1 2", "1 2", &virtual_ip), plain("1 2", "1 2")).inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn removes_virtual_ip() {
    let last = spec("1 2", "1 2", &json!({"virtual_ip": null}));
    Scenario::new(plain("1 2", "1 2"), last).inject_faults().await;
}

#[tokio::test(start_paused = true)]
async fn repairs_stopped_and_edited_node() {
    let event = |it: &Machines| {
        it.host(HOSTS[0]).crash("keepalived-api.service");
        it.host(HOSTS[1]).edit("/etc/balancer-api/haproxy.cfg", b"# mine");
    };
    Scenario { event, ..Scenario::new(plain("1 2", "1 2"), plain("1 2", "1 2")) }
        .inject_faults()
        .await;
}

/// Earlier provider versions installed the probe after the files, and may have been killed in between.
#[tokio::test(start_paused = true)]
async fn places_missing_probe() {
    let event = |it: &Machines| {
        it.host(HOSTS[0]).wipe(PROBE);
        it.host(HOSTS[0]).crash("keepalived-api.service");
    };
    let scenario = Scenario { event, ..Scenario::new(plain("1 2", "1 2"), plain("1 2", "1 2")) };
    let engine = Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
    let (machines, mut engine) = scenario.begin(engine).await;
    assert_eq!(machines.host(HOSTS[0]).file(PROBE), None);
    engine.apply(&machines, scenario.last.as_ref()).await.unwrap();
    assert!(machines.host(HOSTS[0]).file(PROBE).is_some(), "{}", history(&machines));
    scenario.end("placed", &machines, &mut engine).await;
}

#[tokio::test(start_paused = true)]
async fn places_probe_in_chosen_directory() {
    let provider = json!({"install_directory": "/opt/ha"});
    let mut engine = Terraform::new(erase_resource(OnHosts(LoadBalancer)), provider);
    let (machines, last) = (Machines::new(&HOSTS), plain("1 2", "1 2"));
    engine.apply(&machines, Some(&last)).await.unwrap();
    let host = machines.host(HOSTS[0]);
    let probe = "/opt/ha/bin/probe-api/ha-agent";
    assert!(host.file(probe).is_some(), "{}", history(&machines));
    for file in ["/etc/balancer-api/keepalived.conf", "/etc/systemd/system/keepalived-api.service"]
    {
        let text = String::from_utf8(host.file(file).unwrap()).unwrap();
        assert!(text.contains(probe), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn renders_units_for_selinux() {
    let last = Some(plain("1 2", "1 2"));
    let event = |it: &Machines| it.host(HOSTS[0]).enforce_selinux();
    let scenario = Scenario { before: None, event, is_imported: false, last };
    let engine = Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
    let (machines, mut engine) = scenario.begin(engine).await;
    engine.apply(&machines, scenario.last.as_ref()).await.unwrap();
    let keeps_privileges = [0, 1].map(|host| {
        let unit = machines.host(HOSTS[host]).file("/etc/systemd/system/haproxy-api.service");
        String::from_utf8(unit.unwrap()).unwrap().contains("NoNewPrivileges=yes")
    });
    assert_eq!(keeps_privileges, [false, true]);
    scenario.end("made", &machines, &mut engine).await;
}

#[tokio::test(start_paused = true)]
async fn keeps_foreign_files() {
    let without_virtual_ip = spec("1 2", "1 2", &json!({"virtual_ip": null}));
    for config in [plain("1 2", "1 2"), without_virtual_ip] {
        for file in ["haproxy.cfg", "haproxy.cfg.good", "keepalived.conf"] {
            let (machines, path) = (Machines::new(&HOSTS), format!("/etc/balancer-api/{file}"));
            machines.host(HOSTS[0]).edit(&path, b"# mine");
            let mut engine = Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
            let refused = engine.apply(&machines, Some(&config)).await.unwrap_err();
            assert!(refused.contains(&format!("{path} on lb1 already exists")), "{refused}");
            assert_eq!(machines.changes(), [""; 0]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn keeps_foreign_unit_of_new_engine() {
    let path = "/etc/systemd/system/nginx-api.service";
    let mut engine = Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
    let machines = Machines::new(&HOSTS);
    engine.apply(&machines, Some(&plain("1 2", "1 2"))).await.unwrap();
    machines.host(HOSTS[0]).edit(path, b"# mine");
    let nginx = spec("1 2", "1 2", &json!({"engine": "nginx"}));
    let refused = engine.apply(&machines, Some(&nginx)).await.unwrap_err();
    assert!(refused.contains(&format!("{path} on lb1 already exists")), "{refused}");
    engine.apply(&machines, None).await.unwrap();
    assert_eq!(machines.host(HOSTS[0]).file(path), Some(b"# mine".to_vec()));
}

#[tokio::test(start_paused = true)]
async fn removes_only_own_files() {
    let mut engine = Terraform::new(erase_resource(OnHosts(LoadBalancer)), json!({}));
    let machines = Machines::new(&HOSTS);
    engine.apply(&machines, Some(&plain("1 2", "1 2"))).await.unwrap();
    for host in &HOSTS[..2] {
        // A CA bundle left by an earlier health check, and a file that an administrator created.
        machines.host(host).edit("/etc/balancer-api/ca-874cdb61.crt", b"old");
        machines.host(host).edit("/etc/balancer-api/notes.txt", b"mine");
    }
    let left = |host: &str| -> Vec<String> {
        let all = machines.host(host).contents().into_iter();
        all.filter(|it| it.starts_with("/etc/balancer-api")).collect()
    };
    // Only the directory and the administrator's file remain.
    let expected = ["/etc/balancer-api 755 \"\"", "/etc/balancer-api/notes.txt 644 \"mine\""];
    engine.apply(&machines, Some(&plain("2 3", "1 2"))).await.unwrap();
    assert_eq!(left(HOSTS[0]), expected);
    engine.apply(&machines, None).await.unwrap();
    assert_eq!(left(HOSTS[1]), expected);
    assert_eq!(left(HOSTS[2]), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn imports_then_changes() {
    let last = spec("1 2", "1 2", &json!({"balance": "source"}));
    Scenario { is_imported: true, ..Scenario::new(plain("1 2", "1 2"), last) }
        .inject_faults()
        .await;
}

#[tokio::test(start_paused = true)]
async fn destroys_load_balancer() {
    Scenario { last: None, ..Scenario::new(plain("1 2", "1 2"), Json::Null) }.inject_faults().await;
}
