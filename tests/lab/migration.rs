//! Migrations of clusters that the real kubeadm has built, by the commands of the guide.

mod variants;

use std::time::{Duration, Instant};
use std::{fs, thread};

use harness::engine::Engine;
use harness::lab::Lab;
use harness::lab::cluster::Cluster;
use harness::lab::kubeadm::{Kubeadm, install};
use harness::lab::migration::Operator;
use harness::lab::stacked::{BACKUP, RESTORE};
use harness::paths::repository;
use harness::processes::until_within;
use harness::versions::KUBERNETES;
use harness::workspace::Workspace;
use serde_json::{Value, json};

use crate::nodes::{hold, pool, serves_during};
use crate::running_apply::{during_command, kill_provider};

const LIMIT: Duration = Duration::from_mins(4);
const OLD: [usize; 3] = [0, 1, 2];
const WORKER: usize = 3;
const NEW: [usize; 3] = [4, 5, 6];

/// The files of a cluster with encryption, an audit log, Pod Security defaults and OIDC.
const FILES: [(&str, &str); 4] = [
    ("encryption-provider-config", "{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: [
        {resources: [secrets], providers: [{aescbc: {keys: [{name: key1, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}}, {identity: {}}]}]}"),
    ("audit-policy-file", "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, verbs: [delete]}]}"),
    ("admission-control-config-file", "{apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration, plugins: [
        {name: PodSecurity, configuration: {apiVersion: pod-security.admission.config.k8s.io/v1, kind: PodSecurityConfiguration,
         defaults: {enforce: baseline}, exemptions: {namespaces: [kube-system]}}}]}"),
    ("authentication-config", "{apiVersion: apiserver.config.k8s.io/v1, kind: AuthenticationConfiguration, jwt: [
        {issuer: {url: 'https://127.0.0.1:1', audiences: [a]}, claimMappings: {username: {claim: sub, prefix: 'oidc:'}}}]}"),
];

/// A kubeadm cluster and the operator who migrates it.
struct Migration<'a> {
    lab: &'a Lab,
    at: &'a Workspace,
    cluster: Kubeadm<'a>,
    operator: Operator<'a>,
}

impl<'a> Migration<'a> {
    /// Builds the control plane on the hosts `old`. `files` has flags of the API server, each with the content of its file.
    fn new(on: &'a Cluster, old: &[usize], new: &[usize], files: &[(&str, &str)]) -> Self {
        let (it, lab) = (Self::installed(on, old, new), &on.lab);
        for (host, (flag, text)) in
            old.iter().flat_map(|host| files.iter().map(move |it| (host, it)))
        {
            fs::write(lab.hosts[*host].root().join("opt").join(flag), format!("---\n{text}"))
                .unwrap();
        }
        let flags: Vec<_> = files
            .iter()
            .map(|it| json!({ "name": it.0, "value": format!("/settings/{}", it.0) }))
            .collect();
        let volume = json!({ "name": "settings", "hostPath": "/opt", "mountPath": "/settings" });
        let fields = json!({ "apiServer": { "extraArgs": flags, "extraVolumes": [volume] } });
        it.cluster.init(&if files.is_empty() { json!({}) } else { fields }, "");
        for host in &old[1..] {
            it.cluster.join_control_plane(*host);
        }
        it.cluster.kubectl("create secret generic old --from-literal=key=value");
        it
    }

    /// Installs kubeadm on the hosts `old`, without creating the cluster.
    fn installed(on: &'a Cluster, old: &[usize], new: &[usize]) -> Self {
        let (lab, on) = (&on.lab, &on);
        let it = Self {
            lab,
            at: &on.at,
            cluster: Kubeadm::new(lab),
            operator: Operator::new(on, old, new),
        };
        it.cluster.install(old);
        it
    }

    /// Joins the worker, and starts flannel and the application of `examples/cluster`.
    fn run_application(&self, worker: usize) {
        install(self.lab, worker, KUBERNETES.as_str());
        self.cluster.join(worker, "");
        for chart in ["flannel", "hello"] {
            self.cluster.kubectl(&format!(
                "apply -f {}/examples/cluster/charts/{chart}/templates",
                repository().display()
            ));
        }
        self.cluster.kubectl("rollout status deployment hello --timeout=4m");
    }

    /// Repeats a kubectl command until it succeeds and its output contains `text`.
    #[track_caller]
    fn until(&self, line: &str, text: &str) {
        until_within(LIMIT, &format!("{text:?} from `kubectl {line}`"), || {
            thread::sleep(Duration::from_secs(1));
            self.cluster.try_kubectl(line).ok().filter(|it| it.contains(text))
        });
    }

    /// Returns the IDs of the containers on a node. A restarted container has a new ID.
    fn containers(&self, node: usize) -> String {
        let ids = self.cluster.kubectl(&format!(
            "get pods -A --field-selector=spec.nodeName=h{node} -o jsonpath={{..containerStatuses[*].containerID}}"
        ));
        assert!(ids.contains("containerd://"), "{ids}");
        ids
    }

    /// Asserts that a new pod starts, finds the application by name, and shows its log to the old kubeconfig.
    fn runs_new_pod(&self, node: &str) {
        let placement = json!({ "spec": { "nodeSelector": { "kubernetes.io/hostname": node } } });
        self.cluster.kubectl(&format!("run client --image=registry.k8s.io/e2e-test-images/agnhost:2.56 --overrides={placement}"));
        self.until("logs client", "Started HTTP server");
        self.until("exec client -- wget -qO- http://hello/hostname", "hello-");
        self.cluster.kubectl("delete pod client");
    }

    /// Creates ConfigMaps while `change` runs, and asserts that each acknowledged one exists afterwards.
    fn writes_during(&self, prefix: &str, change: impl FnOnce() + Send) {
        let (mut written, mut last, mut longest) = (Vec::new(), Instant::now(), Duration::ZERO);
        thread::scope(|scope| {
            let change = scope.spawn(change);
            for name in
                (0..).map(|it| format!("{prefix}-{it}")).take_while(|_| !change.is_finished())
            {
                if self
                    .cluster
                    .try_kubectl(&format!("create configmap {name} --request-timeout=3s"))
                    .is_ok()
                {
                    written.push(name);
                    (longest, last) = (longest.max(last.elapsed()), Instant::now());
                }
                thread::sleep(Duration::from_millis(300));
            }
        });
        eprintln!("{prefix}: {} writes, and none for {longest:?}", written.len());
        assert!(!written.is_empty());
        self.cluster.kubectl(&format!("get configmaps {}", written.join(" ")));
    }

    #[track_caller]
    fn edit(&self, change: impl FnOnce(&str) -> String) {
        let before = fs::read_to_string(self.at.path("main.tf")).unwrap();
        let after = change(&before);
        assert_ne!(before, after);
        self.at.config(&after);
    }

    fn add(&self, argument: &str) {
        self.edit(|it| {
            it.replace("  recovery_recipients", &format!("  {argument}\n  recovery_recipients"))
        });
    }

    #[track_caller]
    fn refuses(&self, message: &str) {
        self.operator.run("terraform apply").fails().prints(message);
    }

    fn finish(&self) {
        self.edit(|it| {
            let (before, rest) = it.split_once("  # Remove these three").unwrap();
            let before = before.replace("\"--node-monitor-grace-period=10m\"", "");
            format!("{before}  {BACKUP}\n}}\n{}", rest.split_once("\n}\n").unwrap().1)
        });
        self.operator.follow("Finish the migration", 0);
        self.at.plan_is_empty();
    }

    /// Asserts that the Secret from before the migration is stored with this prefix, and that the API server on a host reads it.
    #[track_caller]
    fn has_old_secret(&self, host: usize, stored: &str) {
        let address = self.lab.address(host);
        let line =
            format!("get secret old -o jsonpath={{.data.key}} --server=https://{address}:6443");
        assert_eq!(self.cluster.kubectl(&line), "dmFsdWU=");
        let pki = "/etc/kubernetes-kubernetes/pki";
        self.lab.ssh(host, &format!(
            "/usr/local/lib/ha/etcd/3.*/etcdctl --endpoints {address}:2379 --cacert {pki}/etcd/ca.crt --cert {pki}/apiserver-etcd-client.crt \
             --key {pki}/apiserver-etcd-client.key get /registry/secrets/default/old | grep -qa {stored}"
        ));
    }
}

impl Drop for Migration<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            let objects =
                self.cluster.try_kubectl("get nodes,pods -A -o wide --request-timeout=3s");
            eprintln!("{}", objects.unwrap_or_else(|it| it));
            hold();
        }
    }
}

fn hosts(engine: Engine, count: usize) -> Option<Cluster> {
    Some(Cluster::in_lab(Lab::with_nodes(count)?, engine))
}

#[test]
fn reads_kubeadm_host() {
    let Some(on) = hosts(Engine::Tofu, 2) else { return };
    let it = Migration::new(&on, &[0], &[1], &FILES);
    let digest = || it.lab.ssh(0, "find /etc/kubernetes -type f | sort | xargs sha256sum");
    let (create_key, read) = it.operator.block("Read the cluster", 0).split_once('\n').unwrap();
    let before = digest();
    it.operator.run(create_key).succeeds();

    let other = read.replace(it.lab.address(0), it.lab.address(1));
    it.operator.run(&other).fails().prints("is not a kubeadm control plane host");
    it.lab.ssh(0, "mv /etc/kubernetes/pki/front-proxy-ca.key /");
    it.operator.run(read).fails().prints("The CA seems to be external");
    assert!(it.at.path("report.txt").exists() && !it.at.path("kubeadm.age").exists());
    it.lab.ssh(0, "mv /front-proxy-ca.key /etc/kubernetes/pki/");

    it.operator.run(read).succeeds().prints("Wrote audit-policy.yaml, kubeadm.age, main.tf");
    it.operator.run(read).fails().prints("is not overwritten");
    assert_eq!(digest(), before);
    let bundle: Value =
        it.operator.run("age --decrypt --identity key.txt kubeadm.age").succeeds().json();
    assert_eq!(bundle["files"]["sa.key"], it.lab.ssh(0, "cat /etc/kubernetes/pki/sa.key"));
    it.operator
        .run("terraform fmt -check -diff main.tf; terraform init; terraform plan")
        .succeeds()
        .prints("kube-apiserver runs on h0")
        .prints("\"baseline\"")
        .prints("\"oidc:\"");
}

mod soak {
    use super::*;

    /// A cluster with kubeadm's defaults meets each refusal and its way out, an interrupted apply, and the way back.
    #[test]
    fn refuses_unsafe_cutovers_and_goes_back() {
        let Some(on) = hosts(Engine::Tofu, 3) else { return };
        let it = Migration::new(&on, &[0], &[1], &[]);
        let operator = &it.operator;
        it.run_application(2);
        operator.follow("Read the cluster", 0).prints("are not carried over: - dns.imageTag = v1.13.1 in kubeadm's ClusterConfiguration: CoreDNS keeps its image, and you change it with kubectl. Wrote");
        operator.follow("Prepare the new hosts", 0);
        operator.follow("Cut over", 0);
        let containers = it.containers(2);
        let snapshot = operator.block("Cut over", 2).lines().next().unwrap();
        serves_during(it.lab, 2, || {
            it.refuses("kube-apiserver runs on h0");
            operator.follow("Cut over", 1);
            operator.run(&format!("{snapshot}; mv snapshot.db early.db")).succeeds();
            it.refuses("the new etcd does not have the objects");
            it.lab.unplug(0);
            it.refuses("the API server on h0 is not known to be stopped");
            it.lab.plug(0);
            it.cluster.endpoint("replace");

            operator.run(operator.block("Go back", 0).lines().next().unwrap()).succeeds();
            it.until("create configmap late", "created");
            operator.follow("Cut over", 1);
            operator.run(&format!("{snapshot}; mv early.db snapshot.db")).succeeds();
            it.refuses("the restored snapshot is not the last one");
            it.lab.ssh(1, "test ! -e /etc/kubernetes-kubernetes");

            operator.run(snapshot).succeeds();
            it.edit(|it| it.replace("generation               = 1", "generation = 2"));
            let mut apply = it.at.command(&["apply", "-auto-approve"]);
            apply.env(
                "HA_RECOVERY_IDENTITY",
                fs::read_to_string(it.at.path("key.txt")).unwrap().lines().last().unwrap(),
            );
            let running = during_command(it.at, apply, "to cluster-admin");
            kill_provider(&running);
            assert!(!running.end_within(LIMIT).status.success());
            operator.run("terraform apply").succeeds();
            it.cluster.kubectl(&format!(
                "get configmap late --server=https://{}:6443",
                it.lab.address(1)
            ));
            it.has_old_secret(1, "value");
            it.add("rotations = { encryption_key = 2 }");
            it.at.apply_until_clean();
            it.has_old_secret(1, "secretbox:v1:k2");

            it.lab.cut_power(1);
            operator.follow("Go back", 0);
            it.cluster.kubectl("get configmap/late secret/old");
            it.runs_new_pod("h2");
        });
        assert_eq!(it.containers(2), containers);
    }

    #[test]
    fn migrates_cluster_under_load() {
        let Some(on) = hosts(Engine::Terraform, 8) else { return };
        let it = Migration::new(&on, &OLD, &NEW, &FILES[..3]);
        let operator = &it.operator;
        it.run_application(WORKER);
        let token = it.cluster.kubectl("create token default");
        operator.follow("Read the cluster", 0);
        operator.follow("Prepare the new hosts", 0);
        serves_during(it.lab, WORKER, || {
            operator.follow("Cut over", 0);
            let containers = it.containers(WORKER);
            it.writes_during("cutover", || {
                it.until("get configmaps", "cutover-");
                operator.follow("Cut over", 1);
                it.cluster.endpoint("delete");
                operator.follow("Cut over", 2);
                it.at.plan_is_empty();
                it.runs_new_pod("h3");
            });
            it.until("logs deployment/hello", "Started HTTP server");
            let ask = format!(
                "curl -fsS --cacert /etc/kubernetes/pki/ca.crt -H 'Authorization: Bearer {}' https://10.96.0.1/api",
                token.trim()
            );
            until_within(LIMIT, "the API accepts an old token at its Service address", || {
                it.lab.ssh_as("root", WORKER, &ask).status.success().then_some(())
            });
            it.finish();
            assert_eq!(it.containers(WORKER), containers);
        });
        for host in OLD {
            it.lab.cut_power(host);
        }

        it.lab.cut_power(NEW[0]);
        operator.set_hosts(&[5, 6, 7], true);
        it.add("lost_hosts = [\"h4\"]");
        it.at.apply_until_clean();
        it.has_old_secret(7, "aescbc:v1:key1");

        it.edit(|text| {
            let is_lax = |line: &&str| {
                ["anonymous_paths", "disable_admission"].iter().any(|it| line.contains(it))
            };
            text.lines().filter(|it| !is_lax(it)).flat_map(|it| [it, "\n"]).collect()
        });
        it.add("rotations = { encryption_key = 2 }");
        it.at.apply_until_clean();
        it.has_old_secret(7, "secretbox:v1:k2");
        it.lab.ssh(7, "! grep aescbc /etc/kubernetes-kubernetes/encryption.yaml");

        // The snapshot is from before the rotation, so its Secret needs kubeadm's key again.
        it.cluster.kubectl("delete secret old");
        it.add(&RESTORE.replace("generation = 1", "generation = 2"));
        it.at.apply_until_clean().never_prints("the key for these Secrets");
        it.has_old_secret(7, "secretbox:v1:k2");

        // A reinstalled machine and the new hosts join pools, and use kubeadm's add-ons.
        on.offer_of("node", KUBERNETES.as_str());
        it.lab.rebuild(0);
        it.add(&format!(
            "nodes = {{ w = {{ address = \"{}\" }} }}\ncontrol_plane_as_nodes = true\nnode_pool = {}",
            it.lab.address(0),
            pool()
        ));
        it.at.apply_until_clean();
        it.runs_new_pod("w");
    }
}
