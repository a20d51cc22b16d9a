//! A test environment of local hosts, which are directories, with an etcd member on one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clients::http::{Proxy, Route};
use clients::kubernetes::Credentials;
use harness::agents::{agent, agents_made_of};
use harness::binaries::binaries;
use harness::processes::gogc;
use harness::versions::{ETCD, KUBERNETES};
use host::{Hosts, Target, Transport};
use planner::Kind;
use planner::artifacts::{Project, Source};
use planner::control_plane::{
    Admission, Audit, Desired, Encryption, Environment, Etcd, Extras, Observed, Spec, Step,
    TlsVersion,
};
use planner::etcd as etcd_domain;
use planner::host::{Metrics, Placement};
use planner::name::OnDestroy;
use planner::pki::CertificateSpec;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Map, json};
use tempfile::TempDir;
use terraform_provider_ha::drivers::OwnedResource;
use terraform_provider_ha::drivers::control_plane::{
    ADMINISTRATORS, Access, ControlPlane, HostLayout, HostObservation, KIND, Report, RunConfig,
    drift, issue, observe_all,
};
use terraform_provider_ha::drivers::etcd::{self, EtcdCluster};
use terraform_provider_ha::drivers::layer::Layer;
use terraform_provider_ha::drivers::programs::{By, ChecksumFiles, Programs};
use terraform_provider_ha::engine::{
    ApprovedChanges, Backoff, Converged, Fleet, FleetKey, Run, chain, converge,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const NAMES: [&str; 6] = ["etcd", "a", "b", "c", "d", "front"];
const ID: &str = "6f1d2a34-0000-4000-8000-000000000001";

/// Local hosts with an etcd cluster and the spec of a control plane. Dropping it kills all their processes.
pub(crate) struct Local {
    directory: TempDir,
    hosts: Arc<Hosts>,
    pub(crate) programs: PathBuf,
    etcd_programs: PathBuf,
    etcd: etcd::Access,
    /// The desired control plane. Tests edit it between runs.
    pub(crate) spec: Spec,
    pub(crate) extra_sans: Vec<String>,
    prior: Vec<String>,
    is_known: bool,
}

impl Local {
    /// Creates the environment and starts etcd. Returns `None` and prints a notice if the binaries are missing.
    pub(crate) async fn new(nodes: &[&str]) -> Option<Self> {
        Self::with_version(KUBERNETES.as_str(), nodes).await
    }

    /// Creates the environment for another Kubernetes version than [`KUBERNETES`].
    pub(crate) async fn with_version(version: &str, nodes: &[&str]) -> Option<Self> {
        let (programs, etcd_programs) = (binaries("kubernetes", version)?, binaries("etcd", ETCD)?);
        let agents = Some(agents_made_of(agent()));
        let hosts = Arc::new(Hosts::new("a test".to_owned(), agents));
        let nowhere = etcd::Access {
            name: "prod".parse().unwrap(),
            ca: String::new(),
            members: BTreeMap::new(),
        };
        let directory = tempfile::tempdir().unwrap();
        let mut at = Self {
            directory,
            hosts,
            programs,
            etcd_programs,
            etcd: nowhere,
            spec: Spec { version: version.parse().unwrap(), ..spec() },
            extra_sans: Vec::new(),
            prior: Vec::new(),
            is_known: false,
        };
        at.spec_nodes(nodes);
        at.start_etcd().await;
        Some(at)
    }

    pub(crate) fn root(&self, node: &str) -> PathBuf {
        self.directory.path().join("hosts").join(node)
    }

    /// Returns the loopback address of a node. It is derived from the process ID, so that concurrent tests do not collide.
    pub(crate) fn placement(node: &str) -> Placement {
        let [.., high, low] = std::process::id().to_be_bytes();
        let number = NAMES.iter().position(|it| *it == node).unwrap() + 10;
        let address = format!("127.{}.{low}.{number}", 128 | (high & 63)).parse().unwrap();
        Placement { address, is_local: true }
    }

    fn target(&self, node: &str) -> Target {
        Target {
            name: node.parse().unwrap(),
            transport: Transport::Local { root: self.root(node) },
        }
    }

    fn programs(&self, project: Project) -> Arc<Programs> {
        let directory = match project {
            Project::Etcd => self.etcd_programs.clone(),
            Project::Containerd | Project::Runc | Project::CniPlugins => {
                unreachable!("a control plane has none")
            }
            Project::Kubernetes => self.programs.clone(),
        };
        let route = Route { proxy: Proxy::Direct, ca_bundle: None };
        Arc::new(Programs {
            source: Source::upstream(project),
            by: By::Directory(directory),
            route,
            checksum_files: ChecksumFiles::default(),
        })
    }

    pub(crate) fn spec_nodes(&mut self, nodes: &[&str]) {
        let node = |it: &&str| (it.parse().unwrap(), Self::placement(it));
        self.spec.nodes = nodes.iter().map(node).collect();
    }

    async fn start_etcd(&mut self) {
        let placement = Self::placement("etcd");
        let desired = etcd_domain::Desired::new(etcd_domain::Spec {
            name: "prod".parse().unwrap(),
            version: ETCD.parse().unwrap(),
            members: BTreeMap::from([("etcd".parse().unwrap(), placement)]),
            ports: etcd_domain::Ports { client: 2379, peer: 2380, metrics: 2381 },
            data_dir: "/var/lib/etcd/prod".parse().unwrap(),
            wal_dir: None,
            timing: etcd_domain::Timing::new(Duration::from_millis(100), Duration::from_secs(1))
                .unwrap(),
            quota: 2 << 30,
            metrics: Metrics::Loopback,
            auto_compaction: None,
            defragmentation: None,
            arguments: etcd_domain::Arguments::default(),
            environment: etcd_domain::Environment::default(),
            restart_triggers: BTreeMap::new(),
            secrets: formats::service::Secrets::default(),
            lost_hosts: BTreeSet::new(),
            is_protected: false,
            on_destroy: OnDestroy::Purge,
        })
        .unwrap();
        let own = OwnedResource::new(etcd::KIND, "prod", ID, true, Map::new());
        let run_config = etcd::RunConfig {
            lost_control_planes: [].into(),
            evidence: planner::etcd::Evidence::default(),
            called: "etcd-prod".parse().unwrap(),
            desired: desired.clone(),
            certificates: CertificateSpec {
                cas: [].into(),
                validity: time::Duration::days(365),
                auto_renew: None,
                ca_validity: time::Duration::days(3650),
                extra_sans: Vec::new(),
            },
            own,
            known: None,
            previous: None,
            clients_trust_new_ca: false,
            generation: 0,
            last: BTreeMap::new(),
            hosts: Arc::clone(&self.hosts),
            programs: self.programs(Project::Etcd),
        };
        let root = self.root("etcd");
        let layout = etcd::HostLayout::new(
            &desired,
            "etcd".parse().unwrap(),
            "etcd".parse().unwrap(),
            placement,
            root.to_str().unwrap(),
        );
        let layouts = BTreeMap::from([("etcd".into(), layout.unwrap())]);
        let mut fleet = self.etcd_fleet();
        let boots = BTreeSet::from(["etcd".into()]);
        fleet.lock(&boots, Instant::now() + Duration::from_secs(30)).await.unwrap();
        let mut world = EtcdCluster::new(&mut fleet, run_config, layouts, false);
        let done = converge(&mut world, &run(false)).await;
        assert!(done.stopped.is_none(), "{:?}", done.stopped);
        let ca = world.observations()["etcd"].ca().unwrap();
        fleet.release().await;
        let client = std::net::SocketAddr::new(placement.address, 2379);
        self.etcd.ca = ca;
        self.etcd.members = BTreeMap::from([("etcd".into(), client)]);
        self.spec.etcd.endpoints = vec![format!("https://{client}").parse().unwrap()];
    }

    fn etcd_fleet(&self) -> Fleet {
        let targets = BTreeMap::from([("etcd".into(), self.target("etcd"))]);
        Fleet::new(Arc::clone(&self.hosts), targets, "etcd_cluster-prod")
    }

    fn run_config(&self) -> RunConfig {
        let desired = Desired::new(self.spec.clone()).unwrap();
        let applied = Map::from_iter([(
            "spec".to_owned(),
            json!(format!("{:?} {:?}", self.spec, self.extra_sans)),
        )]);
        RunConfig {
            old_hosts: None,
            called: "control-plane-prod".parse().unwrap(),
            own: OwnedResource::new(KIND, "prod", ID, !self.is_known, applied),
            certificates: CertificateSpec {
                cas: [].into(),
                validity: time::Duration::days(365),
                auto_renew: None,
                ca_validity: time::Duration::days(3650),
                extra_sans: self.extra_sans.clone(),
            },
            is_known: self.is_known,
            balanced: None,
            health_checks: [].into(),
            applied_minor: None,
            last: BTreeMap::new(),
            hosts: Arc::clone(&self.hosts),
            programs: self.programs(Project::Kubernetes),
            recovery: None,
            etcd_recovery: None,
            identity: None,
            is_route_open: false,
            etcd: self.etcd.clone(),
            desired,
        }
    }

    /// Returns the layouts and targets of the desired nodes and of the former nodes.
    fn layouts(
        &self,
        run_config: &RunConfig,
    ) -> (BTreeMap<FleetKey, HostLayout>, BTreeMap<FleetKey, Target>) {
        let (mut layouts, mut targets) = (BTreeMap::new(), BTreeMap::new());
        let wanted =
            run_config.desired.nodes.keys().map(|it| (FleetKey::current(it), it.to_string()));
        let is_former = |it: &&String| !run_config.desired.nodes.contains_key(&it.parse().unwrap());
        let former = self.prior.iter().filter(is_former);
        let former = former.map(|it| (FleetKey::former(&it.parse().unwrap()), it.clone()));
        for (key, node) in wanted.chain(former) {
            let root = self.root(&node);
            let layout = HostLayout::new(
                &run_config.desired,
                node.parse().unwrap(),
                node.parse().unwrap(),
                Self::placement(&node),
                root.to_str().unwrap(),
            );
            layouts.insert(key.clone(), layout.unwrap());
            targets.insert(key, self.target(&node));
        }
        (layouts, targets)
    }

    fn fleet(&self, targets: BTreeMap<FleetKey, Target>) -> Fleet {
        Fleet::new(Arc::clone(&self.hosts), targets, "control_plane-prod")
    }

    /// Converges the hosts to the spec, or destroys the control plane if `destroys` is true.
    pub(crate) async fn converge(&mut self, destroys: bool) -> Converged<Observed, Step> {
        let run_config = self.run_config();
        let (layouts, targets) = self.layouts(&run_config);
        let boots = targets.keys().cloned().collect();
        let (mut fleet, mut etcd) = (self.fleet(targets), self.etcd_fleet());
        fleet.lock(&boots, Instant::now() + Duration::from_secs(30)).await.unwrap();
        let mut world = ControlPlane::new(&mut fleet, &mut etcd, run_config, layouts, destroys);
        let done = Box::pin(converge(&mut world, &run(true))).await;
        for it in &done.steps {
            eprintln!("{:>7.2?} {}", it.took, it.step);
        }
        fleet.release().await;
        if let Some(stopped) = &done.stopped {
            eprintln!("stopped: {}", chain(stopped));
            eprintln!("{:?}", self.drift().await);
        }
        if done.stopped.is_none() {
            self.is_known = true;
            self.prior = self.spec.nodes.keys().map(ToString::to_string).collect();
        }
        done
    }

    /// Asserts that the run completed, and returns the texts of its steps.
    #[track_caller]
    pub(crate) fn steps(done: &Converged<Observed, Step>) -> Vec<String> {
        let why = done.stopped.as_ref().map(|it| chain(it));
        assert!(done.stopped.is_none(), "{why:?}");
        done.steps.iter().map(|it| it.step.to_string()).collect()
    }

    async fn observations(
        &self,
    ) -> (RunConfig, BTreeMap<FleetKey, HostLayout>, BTreeMap<FleetKey, HostObservation>) {
        let run_config = self.run_config();
        let (layouts, targets) = self.layouts(&run_config);
        let (observations, unreachable) =
            observe_all(&self.fleet(targets), &layouts, &run_config).await;
        assert!(unreachable.is_empty(), "{unreachable:?}");
        (run_config, layouts, observations)
    }

    /// Returns the drift that an apply would repair.
    pub(crate) async fn drift(&self) -> Vec<String> {
        let (run_config, layouts, observations) = self.observations().await;
        drift(&run_config, &layouts, &observations).iter().map(ToString::to_string).collect()
    }

    pub(crate) async fn access(&self) -> Access {
        let (run_config, _, observations) = self.observations().await;
        let socket = |(name, placement): (&planner::name::Name, &Placement)| {
            (FleetKey::current(name), run_config.desired.socket(*placement))
        };
        Access {
            name: run_config.desired.name.clone(),
            ca: observations.values().find_map(HostObservation::ca).unwrap(),
            nodes: run_config.desired.nodes.iter().map(socket).collect(),
        }
    }

    /// Issues credentials for an administrator.
    pub(crate) async fn credentials(&self) -> Credentials {
        let (_, targets) = self.layouts(&self.run_config());
        let (fleet, access) = (self.fleet(targets), self.access().await);
        let user = ("a test", ADMINISTRATORS);
        let issued = issue(&fleet, &access, user, Duration::from_mins(10)).await.unwrap();
        Credentials::new(&access.ca, &issued.certificate, &issued.key).unwrap()
    }

    pub(crate) async fn status(&self) -> Report {
        let (_, targets) = self.layouts(&self.run_config());
        let layer = Layer::ControlPlane(self.access().await);
        let by = Instant::now() + Duration::from_secs(20);
        layer.read(&self.fleet(targets), by).await.control_plane.unwrap()
    }

    /// Waits until all API servers are ready and the components have leaders. A lease that was not released expires after 15 s.
    pub(crate) async fn is_ready(&self) -> Report {
        let by = Instant::now() + Duration::from_mins(1);
        loop {
            let report = self.status().await;
            if report.is_ready() {
                return report;
            }
            assert!(Instant::now() < by, "{report:?}");
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// Returns the URL of a path on a node's API server.
    pub(crate) fn url(node: &str, path: &str) -> String {
        format!("https://{}:6443{path}", Self::placement(node).address)
    }

    /// Kills all processes of a host, including the supervisors and the agent.
    pub(crate) fn kill_all_of(&self, host: &str) {
        for (pid, _) in processes_of(&format!("{}/", self.root(host).display())) {
            // The process may have exited already.
            let _ = kill_process(pid, Signal::KILL);
        }
        for (pid, _) in processes_of(&format!("{}\0", self.root(host).display())) {
            let _ = kill_process(pid, Signal::KILL);
        }
    }

    /// Suspends a program on a host with SIGSTOP.
    pub(crate) fn freeze(&self, host: &str, program: &str) {
        let found = self.processes().into_iter().find(|it| it.0 == host && it.1 == program);
        kill_process(Pid::from_raw(found.unwrap().2).unwrap(), Signal::STOP).unwrap();
    }

    /// Returns the host, program name and process ID of each process whose binary is on one of the hosts.
    pub(crate) fn processes(&self) -> Vec<(String, String, i32)> {
        let hosts = format!("{}/", self.directory.path().join("hosts").display());
        let program = |(pid, line): (Pid, String)| {
            let rest = line.split('\0').next()?.strip_prefix(&hosts)?.to_owned();
            let (host, path) = rest.split_once('/')?;
            let program = path.rsplit('/').next()?;
            Some((host.to_owned(), program.to_owned(), pid.as_raw_nonzero().get()))
        };
        let mut found: Vec<_> = processes_of(&hosts).into_iter().filter_map(program).collect();
        found.sort();
        found
    }
}

/// Returns the ID and command line of each process whose command line contains this text.
fn processes_of(text: &str) -> Vec<(Pid, String)> {
    let process = |entry: std::fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let line = std::fs::read(entry.path().join("cmdline")).ok()?;
        let line = String::from_utf8_lossy(&line).into_owned();
        line.contains(text).then_some((pid, line))
    };
    std::fs::read_dir("/proc").unwrap().flatten().filter_map(process).collect()
}

impl Drop for Local {
    fn drop(&mut self) {
        let hosts = format!("{}/", self.directory.path().join("hosts").display());
        // This includes the supervisors, which would restart the services.
        for (pid, _) in processes_of(&hosts) {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

fn run(may_destroy: bool) -> Run {
    let mut approved = ApprovedChanges::default();
    if may_destroy {
        for kind in [Kind::Remove, Kind::MoveAside] {
            approved.add(kind, NAMES);
        }
    }
    Run {
        by: Instant::now() + Duration::from_mins(4),
        cancelled: CancellationToken::new(),
        approved,
        backoff: Backoff::seeded(1),
        retries: 3,
        lock: None,
        progress: terraform_provider_ha::engine::Progress::default(),
    }
}

fn spec() -> Spec {
    let paths = ["/livez", "/readyz", "/healthz"];
    let environment = gogc().map(|it| ("GOGC".to_owned(), it)).into_iter().collect();
    let extras =
        Extras { environment: Environment::new(environment).unwrap(), ..Extras::default() };
    Spec {
        emulated: None,
        name: "prod".parse().unwrap(),
        version: KUBERNETES.as_str().parse().unwrap(),
        endpoint: "api.example.test:6443".parse().unwrap(),
        etcd: Etcd { endpoints: Vec::new(), generation: 0, clone: None, election_timeout: None },
        route: planner::control_plane::Route::Direct,
        service_endpoints: [].into(),
        restart_triggers: BTreeMap::new(),
        etcd_prefix: "/registry".parse().unwrap(),
        nodes: BTreeMap::new(),
        port: 6443,
        service_cidrs: vec!["10.96.0.0/12".parse().unwrap()],
        pod_cidrs: vec!["10.244.0.0/16".parse().unwrap()],
        cluster_domain: "cluster.local".parse().unwrap(),
        issuer: None,
        additional_issuers: BTreeSet::new(),
        api_server: extras.clone(),
        controller_manager: extras.clone(),
        scheduler: extras,
        feature_gates: BTreeMap::new(),
        admission: Admission::default(),
        audit: Some(Audit {
            policy: None,
            max_age: 30,
            max_backups: 10,
            max_size: 100,
            webhook: None,
        }),
        encryption: Encryption::Secretbox,
        anonymous_paths: paths.iter().map(|it| it.parse().unwrap()).collect(),
        jwt: Vec::new(),
        authorizers: Vec::new(),
        tls_min_version: TlsVersion::V12,
        tls_cipher_suites: None,
        metrics: Metrics::Loopback,
        kms: None,
        rotations: planner::control_plane::Generations::default(),
        manages_ca: false,
        verifies_kubelets: true,
        trusts_previous_account_key: true,
        serving_certificates: Vec::new(),
        shutdown_delay: Duration::from_secs(1),
        recipients: BTreeSet::new(),
        lost_hosts: BTreeSet::new(),
        is_protected: false,
        on_destroy: OnDestroy::Keep,
    }
}
