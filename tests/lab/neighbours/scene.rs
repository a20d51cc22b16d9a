//! The clusters `prod` and `staging` in one configuration. They share the hosts of etcd and of the load balancers, and each calls its
//! first control plane host `cp1`.

use std::collections::BTreeMap;
use std::time::Instant;

use harness::engine::Engine;
use harness::lab::clients::Clients;
use harness::lab::nodes::pool;
use harness::lab::stacked::Stacked;
use harness::run::Run;
use harness::versions::{ETCD, ETCD_PREVIOUS_PATCH, KUBERNETES};

/// The hosts `e0` to `e2`, with the members of both etcd clusters. The first two have both load balancers.
pub(super) const SHARED: [usize; 3] = [0, 1, 2];
/// The host of prod's control plane.
pub(super) const PROD: usize = 3;
/// The hosts of staging's control plane.
pub(super) const STAGING: [usize; 2] = [4, 5];

const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

/// The longest pause of prod's clients while a shared host reboots, and at any other time, in seconds.
const PAUSES: [f64; 2] = [15.0, 5.0];

/// The arguments of a module, by name.
type Arguments = BTreeMap<&'static str, String>;

pub(super) struct Neighbours {
    /// The clients of prod.
    clients: Option<Clients>,
    pub(super) on: Stacked,
    /// Empty once staging is destroyed.
    pub(super) staging: Arguments,
}

impl Neighbours {
    /// Creates both clusters in one apply. Returns `None` if this machine cannot run a lab.
    pub(super) fn create() -> Option<Self> {
        let on = Stacked::with_nodes(Engine::Terraform, 6)?;
        on.offer_etcd(&[ETCD_PREVIOUS_PATCH]);
        let mut it = Self { clients: None, on, staging: Arguments::new() };
        it.staging = it.arguments("staging", &STAGING, 72);
        it.set("etcd_version", &format!("{ETCD_PREVIOUS_PATCH:?}"));
        for (name, port) in [
            ("etcd_client_port", "2479"),
            ("etcd_peer_port", "2480"),
            ("etcd_metrics_port", "2481"),
        ] {
            it.set(name, port);
        }
        it.set("backup", r#"{ schedule = "0 0 1 1 *", every_member = false }"#);
        it.set("maintenance", r#"{ triggers = { round = "0" }, reboot = true }"#);
        it.write();
        it.on.at.run(&["init"]).succeeds();
        it.apply().succeeds();
        it.on.install_pod_network();
        let flannel =
            it.on.sources().join("examples/cluster/charts/flannel/templates/flannel.yaml");
        it.kubectl_of_staging(&format!("apply -f {}", flannel.display()));
        it.on.kubectl("wait --for=condition=Ready --timeout=3m node/cp1").unwrap();
        it.await_nodes_of_staging();
        it.clients = Some(Clients::start_slowly(&it.on.at.path("kubeconfig")));
        Some(it)
    }

    fn arguments(&self, name: &str, servers: &[usize], router_id: u8) -> Arguments {
        let address = self.virtual_ip(name);
        let names: Vec<_> = (1..=servers.len()).map(|number| format!("cp{number}")).collect();
        let source = self.on.sources().join("modules/control-plane");
        Arguments::from([
            ("source", format!("\"{}\"", source.display())),
            ("name", format!("{name:?}")),
            ("etcd_version", format!("{ETCD:?}")),
            ("kubernetes_version", format!("\"{KUBERNETES}\"")),
            ("endpoint", format!("\"{address}:6443\"")),
            ("virtual_ip", format!("{{ address = \"{address}/24\", router_id = {router_id} }}")),
            ("hosts", self.hosts(servers)),
            ("etcd_members", r#"["e0", "e1", "e2"]"#.to_owned()),
            ("load_balancer_nodes", r#"["e0", "e1"]"#.to_owned()),
            ("control_plane_nodes", format!("{names:?}")),
            ("control_plane_runs_pods", "true".to_owned()),
            ("node_pool", pool().to_string()),
            ("recovery_recipients", format!("[{RECIPIENT:?}]")),
            ("deletion_protection", "false".to_owned()),
        ])
    }

    /// Returns the argument `hosts` with the shared hosts and these hosts of a control plane.
    pub(super) fn hosts(&self, servers: &[usize]) -> String {
        let shared = SHARED.iter().map(|host| (format!("e{host}"), *host));
        let own = (1..).zip(servers).map(|(number, host)| (format!("cp{number}"), *host));
        let entry =
            |(name, host)| format!("{name} = {{ address = {:?} }}", self.on.lab.address(host));
        format!("{{ {} }}", shared.chain(own).map(entry).collect::<Vec<_>>().join(", "))
    }

    pub(super) fn virtual_ip(&self, cluster: &str) -> String {
        let address = self.on.lab.virtual_ip();
        if cluster == "prod" {
            address
        } else {
            format!("{}.201", address.rsplit_once('.').unwrap().0)
        }
    }

    /// Sets an argument of staging's module, and returns its previous value.
    pub(super) fn set(&mut self, name: &'static str, value: &str) -> String {
        self.staging.insert(name, value.to_owned()).unwrap_or_else(|| "null".to_owned())
    }

    fn write(&self) {
        let prod = self.arguments("prod", &[PROD], 71);
        let mut blocks = Vec::new();
        for (name, arguments, file) in
            [("prod", &prod, "kubeconfig"), ("staging", &self.staging, "staging.conf")]
        {
            if arguments.is_empty() {
                continue;
            }
            let lines: Vec<_> =
                arguments.iter().map(|(name, value)| format!("  {name} = {value}\n")).collect();
            blocks.push(format!("module {name:?} {{\n{}}}\n", lines.concat()));
            blocks.push(format!(
                "resource \"ha_kubeconfig_file\" {name:?} {{\n  control_plane = module.{name}.control_plane\n  path = \"{}\"\n}}\n",
                self.on.at.path(file).display()
            ));
        }
        self.on.at.config(&blocks.concat());
    }

    /// Applies the configuration, with the private key of the recovery bundles.
    pub(super) fn apply(&self) -> Run {
        self.apply_with(&[])
    }

    pub(super) fn apply_to(&self, target: &str) -> Run {
        self.apply_with(&["-target", target])
    }

    fn apply_with(&self, arguments: &[&str]) -> Run {
        self.write();
        let mut command = self.on.at.bare();
        command.args(["apply", "-no-color", "-input=false", "-auto-approve"]).args(arguments);
        command.env("HA_RECOVERY_IDENTITY", IDENTITY);
        self.on.at.output("apply", command)
    }

    /// Runs a command of the provider.
    pub(super) fn run(&self, line: &str) -> Run {
        let words: Vec<&str> = line.split(' ').collect();
        let mut command = self.on.at.provider_command(&words);
        // `support` writes its archive into the current directory.
        let run = Run::new(line, &command.current_dir(self.on.at.path("")).output().unwrap());
        eprintln!("$ {}", run.text);
        run
    }

    #[track_caller]
    pub(super) fn kubectl_of_staging(&self, line: &str) -> String {
        let kubeconfig = self.on.at.path("staging.conf");
        self.on.kubectl(&format!("--kubeconfig={} {line}", kubeconfig.display())).unwrap()
    }

    pub(super) fn await_nodes_of_staging(&self) {
        self.kubectl_of_staging("wait --for=condition=Ready --timeout=3m node/cp1 node/cp2");
    }

    /// Runs an operation on staging. Asserts that no process of prod restarts, that its clients notice nothing, and that the plan is empty.
    pub(super) fn leaves_prod_alone(&mut self, what: &str, operation: impl FnOnce(&mut Self)) {
        let before = self.processes_of_prod();
        self.judge(what, PAUSES[1], operation);
        assert_eq!(self.processes_of_prod(), before, "{what}");
    }

    /// Like [`Self::leaves_prod_alone`], for an operation that stops prod's services on a shared host.
    pub(super) fn keeps_prod_available(&mut self, what: &str, operation: impl FnOnce(&mut Self)) {
        self.judge(what, PAUSES[0], operation);
    }

    fn judge(&mut self, what: &str, pause: f64, operation: impl FnOnce(&mut Self)) {
        let began = Instant::now();
        self.clients.as_mut().unwrap().lap();
        operation(self);
        let clients = self.clients.as_mut().unwrap();
        clients.await_progress();
        let lap = clients.lap();
        eprintln!("{what}, in {:.0?}: {lap:?}", began.elapsed());
        assert!(0 < lap.writes && lap.lost == 0, "{what}");
        assert!(lap.pauses.writers.max(lap.pauses.watches) < pause, "{what}");
        self.write();
        self.on.at.plan_is_empty();
    }

    /// Returns the process ID of each of prod's services, and the inode of each of its copies of the agent.
    fn processes_of_prod(&self) -> Vec<String> {
        let show = "for unit in $(ls /etc/systemd/system | grep 'prod.*service$'); do systemctl show -p Id -p MainPID $unit; done; \
                    grep -ho '/usr/local/lib/ha/[^\"]*/ha-agent' /etc/systemd/system/*prod*.service | sort -u | xargs ls -i";
        SHARED.iter().chain(&[PROD]).map(|host| self.on.lab.ssh(*host, show)).collect()
    }
}
