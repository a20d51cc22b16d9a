//! The cluster of the chapters: one host with etcd, the control plane and a load balancer, a second load balancer, two workers, and two
//! spare hosts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use harness::engine::Engine;
use harness::guide::{IDENTITY, RECIPIENT};
use harness::lab::nodes::pool;
use harness::lab::stacked::{BACKUP, Stacked};
use harness::lived_in::webhooks::{ON_NODES, ON_SECRETS, State};
use harness::lived_in::{LivedIn, NAMESPACE, objects};
use harness::run::Run;
use harness::versions::{ETCD_PREVIOUS_PATCH, KUBERNETES};
use serde_json::{Value, json};

use super::{NOT_ENCRYPTED, NOT_ENCRYPTED_TITLE};
use crate::overrides::Overrides;

/// The longest wait until `status` passes after a change.
const RECOVERY: Duration = Duration::from_mins(1);

/// The lab's number of the second load balancer, which a virtual IP needs.
pub(super) const BALANCER: usize = 5;

/// The timeout of a drain that is expected to be refused.
pub(super) const SHORT_DRAIN: &str = "5s";

/// The result of an apply while the webhooks are down. While they are up, each apply completes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum WhileDown {
    /// The apply writes nothing that a webhook guards.
    Completes,
    /// The apply succeeds with a warning, and a later one writes the Secrets.
    PostponesSecrets,
    /// The apply succeeds with a warning, and a later one writes the Nodes.
    PostponesNodes,
    /// The apply cannot cordon a node, and succeeds with a warning without restarting any.
    PostponesRollout,
    /// The apply cannot cordon a node that it has to remove or maintain, and fails without stopping any.
    StopsAtDrain,
}

/// The cluster, as the previous chapter has left it.
pub(super) struct Scene {
    pub(super) lived_in: LivedIn,
    pub(super) on: Stacked,
    /// The lab's number of the control plane host.
    pub(super) server: usize,
    /// The lab's numbers of the workers, whose names are `w` and that number.
    pub(super) workers: Vec<usize>,
    pub(super) pool_name: &'static str,
    /// The module's argument `node_pool`.
    pub(super) pool: Value,
    /// The labels of the pool's nodes.
    pub(super) labels: Value,
    /// The module's argument `rotations`.
    pub(super) rotations: BTreeMap<&'static str, u32>,
    /// The state of the webhooks during each operation. Between operations they are up.
    webhooks: State,
    overrides: Overrides,
}

impl Scene {
    /// Creates and furnishes the cluster. Returns `None` if this machine cannot run a lab.
    pub(super) fn create(webhooks: State) -> Option<Self> {
        let (on, began) = (Stacked::with_nodes(Engine::Terraform, BALANCER + 1)?, Instant::now());
        on.offer_etcd(&[ETCD_PREVIOUS_PATCH]);
        // A single API server has no other to which its clients could move during a delay.
        let more =
            format!("{BACKUP}\nrecovery_recipients = [{RECIPIENT:?}]\nshutdown_delay = \"0s\"");
        on.configure_versions(
            [ETCD_PREVIOUS_PATCH, KUBERNETES.as_str()],
            &[0, BALANCER],
            &[],
            &more,
        );

        let (mut overrides, mut pool, workers) = (Overrides::default(), pool(), vec![1, 2]);
        // The lab has images and kubelets only for this version.
        pool["version"] = KUBERNETES.as_str().into();
        overrides.set(&on, "etcd_members", &names(&[0]));
        overrides.set(&on, "control_plane_nodes", &names(&[0]));
        overrides.set(&on, "node_pool", &pool.to_string());
        let pools = json!({ "web": { "nodes": nodes(&on, &workers) } });
        overrides.set(&on, "node_pools", &pools.to_string());
        on.apply();
        on.install_pod_network();

        let scene = Self {
            lived_in: LivedIn::furnish(&on.path("kubeconfig"), on.lab.gateway()),
            on,
            server: 0,
            workers,
            pool_name: "web",
            pool,
            labels: json!({}),
            rotations: BTreeMap::new(),
            webhooks,
            overrides,
        };
        scene.until_pods_run();
        scene.assert_settled();
        eprintln!("the cluster was created in {:.0?}", began.elapsed());
        Some(scene)
    }

    pub(super) fn has_webhooks_down(&self) -> bool {
        self.webhooks == State::Down
    }

    /// Sets an argument of the module.
    pub(super) fn set(&mut self, argument: &'static str, value: &str) {
        self.overrides.set(&self.on, argument, value);
    }

    /// Configures these control plane hosts and etcd members, with the SSH host keys that they have now.
    pub(super) fn set_hosts(&mut self, servers: &[usize], members: &[usize]) {
        let hosts = [servers, &[BALANCER]].concat();
        let entry = |host: &usize| {
            let (address, key) = (self.on.lab.address(*host), self.on.host_key(*host));
            format!("h{host} = {{ address = \"{address}\", {key} }}")
        };
        let entries: Vec<_> = hosts.iter().map(entry).collect();
        self.set("hosts", &format!("{{ {} }}", entries.join(", ")));
        self.set("load_balancer_nodes", &names(&hosts));
        self.set("control_plane_nodes", &names(servers));
        self.set("etcd_members", &names(members));
    }

    /// Runs kubectl, which must succeed.
    #[track_caller]
    pub(super) fn kubectl(&self, line: &str) -> String {
        self.lived_in.kubectl.run(line)
    }

    /// Runs an operation with the webhooks in the state of this test.
    pub(super) fn operate<T>(&self, operation: impl FnOnce() -> T) -> T {
        self.lived_in.webhooks.set(self.webhooks);
        let result = operation();
        self.lived_in.webhooks.set(State::Up);
        result
    }

    /// Applies the configuration with the webhooks in the state of this test, and asserts the result. Leaves postponed work undone.
    #[track_caller]
    pub(super) fn begin(&mut self, expected: WhileDown) -> Run {
        let expected = if self.has_webhooks_down() { expected } else { WhileDown::Completes };
        let cannot_drain =
            matches!(expected, WhileDown::PostponesRollout | WhileDown::StopsAtDrain);
        self.write_settings(if cannot_drain { SHORT_DRAIN } else { "2m" });
        self.operate(|| match expected {
            WhileDown::Completes => {
                let run = self.run_apply().succeeds();
                self.on.plan_is_empty();
                run
            }
            WhileDown::PostponesSecrets => {
                let run = self.run_apply().succeeds().prints(NOT_ENCRYPTED_TITLE);
                self.on.run(&["plan", "-detailed-exitcode"]).exits_with(2);
                self.on.until_healthy(RECOVERY).prints(NOT_ENCRYPTED);
                run.prints(&format!("{NAMESPACE}/release-0")).prints(ON_SECRETS)
            }
            WhileDown::PostponesNodes => {
                let run = self.run_apply().succeeds().prints(ON_NODES);
                self.on.run(&["plan", "-detailed-exitcode"]).exits_with(2);
                run
            }
            WhileDown::PostponesRollout => {
                let before = self.kubelets();
                let run = self.run_apply().succeeds().prints(ON_NODES);
                self.on.run(&["plan", "-detailed-exitcode"]).exits_with(2);
                assert_eq!(self.kubelets(), before, "a kubelet was restarted without a drain");
                run
            }
            WhileDown::StopsAtDrain => {
                let before = self.kubelets();
                let run = self.run_apply().fails().prints(ON_NODES);
                assert_eq!(self.kubelets(), before, "a kubelet was restarted without a drain");
                run
            }
        })
    }

    /// Applies the work that [`Self::begin`] has left, with the webhooks up, and asserts that the cluster has settled.
    #[track_caller]
    pub(super) fn finish(&mut self, expected: WhileDown) {
        if self.has_webhooks_down() && expected != WhileDown::Completes {
            self.write_settings("2m");
            self.run_apply().succeeds();
            self.on.plan_is_empty();
        }
        self.assert_settled();
    }

    /// Applies the configuration to its end. Returns the first apply.
    #[track_caller]
    pub(super) fn apply(&mut self, expected: WhileDown) -> Run {
        let run = self.begin(expected);
        self.finish(expected);
        run
    }

    /// Runs an apply that can open recovery bundles.
    fn run_apply(&self) -> Run {
        let (mut apply, began) = (self.on.command(&["apply", "-auto-approve"]), Instant::now());
        apply.env("HA_RECOVERY_IDENTITY", IDENTITY);
        let run = self.on.output("apply", apply);
        eprintln!("  an apply exited with {:?} after {:.0?}", run.code, began.elapsed());
        run
    }

    /// Writes the fields of the scene into the configuration.
    fn write_settings(&mut self, drain_timeout: &str) {
        self.pool["drain"] = json!({ "timeout": drain_timeout });
        self.set("node_pool", &self.pool.to_string());
        let pool = json!({ "nodes": nodes(&self.on, &self.workers), "labels": self.labels });
        self.set("node_pools", &json!({ self.pool_name: pool }).to_string());
        self.set("rotations", &json!(self.rotations).to_string());
    }

    /// Returns the kubelet's process on each host that has one.
    pub(super) fn kubelets(&self) -> Vec<String> {
        let hosts = 0..self.on.lab.hosts.len();
        let processes = hosts.filter_map(|host| self.on.lab.process(host, "kubelet"));
        processes.map(|(id, _)| id.to_string()).collect()
    }

    /// Replaces the pods that use the API, so that they get new tokens and CAs. A drain does not restart those of DaemonSets.
    pub(super) fn restart_system_pods(&self) {
        self.kubectl("-n kube-system delete pods --all --grace-period=1");
        self.until_pods_run();
    }

    pub(super) fn until_pods_run(&self) {
        self.kubectl("-n kube-system rollout status daemonset,deployment --timeout=3m");
        self.kubectl(&format!("-n {NAMESPACE} rollout status deployment/shop --timeout=3m"));
    }

    /// Asserts that `status` passes, that exactly the workers are in service, and that the people's objects and edits are as they were.
    #[track_caller]
    pub(super) fn assert_settled(&self) {
        self.on.until_healthy(RECOVERY).never_prints(NOT_ENCRYPTED);
        self.on.until_kubectl("get nodes --no-headers", |nodes| {
            let count = self.workers.len();
            nodes.lines().count() == count && nodes.matches(" Ready ").count() == count
        });
        self.lived_in.assert_intact();
        objects::assert_coredns_edited(&self.lived_in.kubectl);
    }

    /// Prints the nodes and the pods, to explain a failure.
    pub(super) fn describe(&self) {
        let all = self.lived_in.kubectl.try_run("get nodes,pods -A -o wide --request-timeout=10s");
        eprintln!("{}", all.unwrap_or_else(|error| error));
        harness::lab::hold();
    }

    /// Brings the cluster back to an empty plan after a failed chapter.
    pub(super) fn repair(&mut self) {
        self.lived_in.webhooks.set(State::Up);
        for worker in &self.workers {
            self.on.subcommand(&["resume", &format!("w{worker}"), "--yes"]);
        }
        self.write_settings("2m");
        self.run_apply().succeeds();
        for worker in &self.workers {
            self.kubectl(&format!("uncordon w{worker}"));
        }
        objects::edit_coredns(&self.lived_in.kubectl);
        self.until_pods_run();
        self.on.plan_is_empty();
    }
}

/// Returns the keys of these hosts in the configuration, as a list in HCL.
fn names(hosts: &[usize]) -> String {
    format!("{:?}", hosts.iter().map(|host| format!("h{host}")).collect::<Vec<_>>())
}

/// Returns the `nodes` of a pool with these workers.
fn nodes(on: &Stacked, workers: &[usize]) -> Value {
    let node = |host: &usize| (format!("w{host}"), json!({ "address": on.lab.address(*host) }));
    Value::Object(workers.iter().map(node).collect())
}
