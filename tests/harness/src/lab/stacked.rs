//! The module on the hosts of a lab, with an etcd member, an API server and a load balancer on each host.

use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use crate::bind::Bind;
use crate::engine::Engine;
use crate::lab::Lab;
use crate::lab::availability::Topology;
use crate::lab::cluster::Cluster;
use crate::lab::endpoint::METRICS_PORT;
use crate::paths;
use crate::processes::until;
use crate::release::Release;
use crate::versions::{ETCD, KUBERNETES};

/// The suite of the hosts: Debian 13.
pub const SUITE: &str = "trixie";

/// The module's argument for a backup without scheduled snapshots. The apply that adds it takes the last snapshot.
pub const BACKUP: &str =
    r#"backup = { schedule = "0 0 1 1 *", retention = { last = 2 }, triggers = { now = "1" } }"#;

/// The module's argument that restores the snapshot of [`BACKUP`].
pub const RESTORE: &str =
    r#"restore = { generation = 1, directory = "/srv/etcd", discard_current_data = true }"#;

/// The directory of the module in the repository.
const MODULE: &str = "modules/control-plane";

/// A configuration like `examples/stacked`, named `prod`, and its hosts.
pub struct Stacked {
    cluster: Cluster,
    sources: PathBuf,
}

impl Stacked {
    /// Starts bare hosts, which install HAProxy and keepalived from packages. If this machine cannot run a lab, records why and returns
    /// `None`.
    pub fn new(engine: Engine, hosts: usize) -> Option<Self> {
        Some(Self::on(Lab::with_packages_of(SUITE, hosts)?, engine))
    }

    /// Creates a cluster whose etcd members have hosts of their own. Each of the `servers` has an API server and a load balancer.
    pub fn with_external_etcd(members: &[usize], servers: &[usize]) -> Option<Self> {
        let hosts = [members, servers].concat();
        let on = Self::new(Engine::Terraform, hosts.len())?;
        let names = |hosts: &[usize]| hosts.iter().map(|it| format!("h{it}")).collect::<Vec<_>>();
        let (members, servers) = (names(members), names(servers));
        on.set(&format!(
            "etcd_members = {members:?}\ncontrol_plane_nodes = {servers:?}\nload_balancer_nodes = {servers:?}"
        ));
        on.configure(&hosts, &[], "");
        on.apply();
        Some(on)
    }

    /// Creates the workspace for the hosts of a lab.
    pub fn on(lab: Lab, engine: Engine) -> Self {
        let cluster = Cluster::in_lab(lab, engine);
        let stacked = Self { cluster, sources: paths::repository().to_owned() };
        stacked.configure_ssh("");
        stacked
    }

    /// Writes a provider block with the default timeouts. `more` has further arguments of `ssh`.
    pub fn configure_ssh(&self, more: &str) {
        let (key, known_hosts) = (self.lab.key(), self.lab.known_hosts());
        let artifacts = self.artifacts();
        self.at.provider(&format!(
            r#"
terraform {{
  required_providers {{
    ha = {{ source = "terraform-ha/ha" }}
  }}
}}

provider "ha" {{
  ssh = {{
    user             = "root"
    private_key_file = "{}"
    known_hosts_file = "{}"
    {more}
  }}

  artifacts = {{ directory = "{}" }}
}}
"#,
            key.display(),
            known_hosts.display(),
            artifacts.display()
        ));
    }

    /// Switches to the provider, the agent and the module of a release. Call it before [`Self::configure`].
    pub fn use_release(&mut self, release: &Release) {
        self.use_provider(release.provider(), release.agents());
        self.sources = release.sources();
    }

    /// Undoes [`Self::use_release`].
    pub fn use_current(&mut self) {
        self.use_provider(&paths::built(), std::env::var_os("HA_AGENT_DIRECTORY").unwrap().into());
        paths::repository().clone_into(&mut self.sources);
    }

    /// Returns the directory with the README and the modules that belong to the provider in use.
    pub fn sources(&self) -> &Path {
        &self.sources
    }

    fn use_provider(&mut self, directory: &Path, agents: PathBuf) {
        self.cluster.at.use_provider(directory, agents);
    }

    /// Configures the module on these hosts, under their host names, and installs it. `lost` lists the hosts for `lost_hosts`, and `more`
    /// has further arguments of the module.
    pub fn configure(&self, hosts: &[usize], lost: &[usize], more: &str) {
        self.configure_versions([ETCD, KUBERNETES.as_str()], hosts, lost, more);
    }

    /// Like [`Self::configure`], with these versions of etcd and Kubernetes.
    pub fn configure_versions(
        &self,
        [etcd, kubernetes]: [&str; 2],
        hosts: &[usize],
        lost: &[usize],
        more: &str,
    ) {
        let lab = &self.lab;
        let host = |it: &usize| format!("h{it} = {{ address = \"{}\" }}", lab.address(*it));
        let hosts = hosts.iter().map(host).collect::<Vec<_>>().join(", ");
        let lost = lost.iter().map(|it| format!("\"h{it}\"")).collect::<Vec<_>>().join(", ");
        let virtual_ip = lab.virtual_ip();
        let mut more = crate::local_control_plane::with_recipients(more);
        if !more.contains("control_plane_as_nodes") && !more.contains("control_plane_runs_pods") {
            more += "\n  control_plane_as_nodes = false";
        }
        self.at.config(&format!(
            r#"
locals {{
  hosts = {{ {hosts} }}
}}

module "control_plane" {{
  source = "{}"

  name               = "prod"
  etcd_version       = "{etcd}"
  kubernetes_version = "{kubernetes}"
  endpoint           = "{virtual_ip}:6443"

  hosts                      = local.hosts
  load_balancer_nodes        = keys(local.hosts)
  load_balancer_metrics_port = {METRICS_PORT}
  virtual_ip                 = {{ address = "{virtual_ip}/24", router_id = 71 }}

  lost_hosts          = [{lost}]
  deletion_protection = false
  {more}
}}

resource "ha_kubeconfig_file" "admin" {{
  control_plane = module.control_plane.control_plane
  path          = "{}"
}}
"#,
            self.sources.join(MODULE).display(),
            self.at.path("kubeconfig").display()
        ));
        self.at.run(&["init"]).succeeds();
    }

    /// Replaces arguments of the module that [`Self::configure`] sets.
    pub fn set(&self, arguments: &str) {
        let module = format!("module \"control_plane\" {{\n{arguments}\n}}\n");
        fs::write(self.at.path("arguments_override.tf"), module).unwrap();
    }

    /// Gives the provider this name server. This machine does not resolve its names, so the resource writes its kubeconfig to another
    /// file, and clients get theirs from [`Self::connect_at`].
    pub fn use_name_server(&self, bind: &Bind) {
        let at = &self.at;
        let dns = format!(
            "provider \"ha\" {{\n  dns = {{ rfc2136 = {{ servers = [\"{}\"], key_name = \"ha\", key_secret = \"{}\" }} }}\n}}\n",
            bind.server, bind.secret
        );
        fs::write(at.path("dns_override.tf"), dns).unwrap();
        let admin =
            "resource \"ha_kubeconfig_file\" \"admin\" {\n  path = abspath(\"admin.conf\")\n}\n";
        fs::write(at.path("admin_override.tf"), admin).unwrap();
    }

    /// Writes a kubeconfig for the API at this address, after [`Self::use_name_server`] and an apply.
    pub fn connect_at(&self, address: &str) {
        let written = fs::read_to_string(self.at.path("admin.conf")).unwrap();
        let (before, rest) = written.split_once("https://").unwrap();
        let after = rest.split_once(':').unwrap().1;
        fs::write(self.at.path("kubeconfig"), format!("{before}https://{address}:{after}"))
            .unwrap();
    }

    /// Describes the cluster for a [`Trial`](crate::lab::availability::Trial).
    pub fn topology(&self, members: &[usize], servers: &[usize]) -> Topology<'_> {
        Topology {
            lab: &self.lab,
            kubeconfig: self.at.path("kubeconfig"),
            members: members.to_vec(),
            member_keys: "etc/etcd-prod",
            servers: servers.to_vec(),
        }
    }

    /// Waits until the load balancer on each of these hosts considers as many API servers up as there are hosts.
    #[track_caller]
    pub fn until_balanced(&self, hosts: &[usize]) {
        let is_balanced = || hosts.iter().all(|it| self.up(*it) == hosts.len()).then_some(());
        until("the load balancers agree on the API servers", is_balanced);
    }
}

impl Deref for Stacked {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}
