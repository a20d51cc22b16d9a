//! Benchmark of each command, data source, ephemeral resource and action, in a small cluster and in one with thousands of nodes. Writes
//! its tables into docs/benchmarks.md.
//!
//! `scripts/bench scale` starts the hosts (`harness::lab`), for which it needs root. `SCALE_NODES` sets the number of nodes.

use std::fmt::Write as _;
use std::fs;
use std::process::{Command, Stdio};

use harness::bind::Bind;
use harness::engine::Engine;
use harness::lab::nodes::pool;
use harness::lab::stacked::Stacked;
use harness::versions::{ETCD, KUBERNETES};
use serde_json::{Map, Value, json};

use crate::comparison::numbers;
use crate::cost::{Cost, measure};
use crate::crowd;
use crate::floor::machine;
use crate::report::{Result, done, report, report_part};

const SERVERS: [usize; 3] = [0, 1, 2];
const WORKER: usize = 3;

/// The commands, in the order in which they run. `connect` follows them.
const COMMANDS: [&str; 14] = [
    "clusters",
    "status",
    "kubeconfig",
    "snapshots",
    "snapshot --yes",
    "defragment h1 --yes",
    "restart control-plane h1 --yes",
    "maintain h3 --yes -- true",
    "suspend h3 --yes",
    "resume h3 --yes",
    "support",
    "abandon",
    "completion bash",
    "forget prod",
];

/// The directory of a configuration that has a single block, so that no refresh of the module counts.
const ALONE: &str = "alone";

/// The cost of one operation.
struct Row {
    what: String,
    cost: Cost,
    /// The megabytes that this machine has received from the hosts.
    received: f64,
}

impl Row {
    fn measure(on: &Stacked, what: &str, command: Command) -> Result<Self> {
        let before = received_megabytes(on)?;
        let cost = measure(command)?;
        let row = Self { what: what.to_owned(), cost, received: received_megabytes(on)? - before };
        eprintln!("| {what} | {} |", row.cells());
        Ok(row)
    }

    fn cells(&self) -> String {
        let Cost { seconds, processor, megabytes } = self.cost;
        format!("{seconds:.1} s | {processor:.2} s | {megabytes:.0} MB | {:.2} MB", self.received)
    }
}

pub(crate) fn main() -> Result<()> {
    let nodes = *numbers("SCALE_NODES", "5000")?.first().ok_or("SCALE_NODES is empty")?;
    let on = Stacked::with_nodes(Engine::Terraform, 4).ok_or("there are no hosts")?;
    let bind = Bind::start().ok_or("there is no name server")?;
    let worker = json!({ format!("h{WORKER}"): { "address": on.lab.address(WORKER) } });
    configure(&on, &worker);
    on.apply();
    make_worker_ready(&on)?;
    prepare_single_blocks(&on)?;

    let small = measure_all(&on, &bind)?;
    crowd::add(&on, nodes, &SERVERS)?;
    let large = measure_all(&on, &bind)?;
    let mut text = format!(
        "{}, etcd {ETCD}, Kubernetes {KUBERNETES}; one run of each. The last four columns are for {nodes} further nodes and {} pods.\n\n\
         | | time | processor | memory | received | time | processor | memory | received |\n| --- |{}\n",
        machine()?,
        nodes * crowd::PODS_PER_NODE,
        " ---: |".repeat(8)
    );
    for (small, large) in small.iter().zip(&large) {
        writeln!(text, "| {} | {} | {} |", small.what, small.cells(), large.cells())?;
    }
    report("scale", &text)?;
    report_part("scale", "scale-module", &module_table(&on)?)
}

fn configure(on: &Stacked, workers: &Value) {
    let more = format!("nodes = {workers}\n  node_pool = {}\n  {}", pool(), crowd::CONTROLLERS);
    on.configure(&SERVERS, &[], &more);
}

/// Gives the worker the configuration of a pod network, without which it is not Ready. A real network would follow all nodes.
fn make_worker_ready(on: &Stacked) -> Result<()> {
    let network = json!({"cniVersion": "1.0.0", "name": "none", "plugins": [{"type": "loopback"}]});
    let directory = on.lab.hosts[WORKER].root().join("etc/cni/net.d");
    fs::create_dir_all(&directory)?;
    fs::write(directory.join("none.conflist"), network.to_string())?;
    on.until_kubectl("get nodes", |nodes| nodes.contains(" Ready"));
    Ok(())
}

/// Gives the directory [`ALONE`] the provider block, and the module's outputs as `local.prod`.
fn prepare_single_blocks(on: &Stacked) -> Result<()> {
    let access =
        |ty: &str| on.at.stored_of(ty, "this").map(|it| it["attributes"]["access"].clone());
    let prod = json!({
        "etcd": access("ha_etcd_cluster"),
        "control_plane": access("ha_control_plane"),
        "load_balancer": access("ha_load_balancer"),
    });
    let directory = on.at.path(ALONE);
    fs::create_dir(&directory)?;
    fs::copy(on.at.path("provider.tf"), directory.join("provider.tf"))?;
    done(on.at.command(&["init"]).current_dir(&directory))?;
    Ok(fs::write(directory.join("prod.tf.json"), json!({"locals": {"prod": prod}}).to_string())?)
}

/// Lists the kind, the type and the arguments of each block.
fn blocks(bind: &Bind) -> Vec<(&'static str, &'static str, String)> {
    let etcd = "cluster = local.prod.etcd";
    let control_plane = "control_plane = local.prod.control_plane";
    let load_balancer = "load_balancer = local.prod.load_balancer";
    let members = "etcd = local.prod.etcd";
    let layers = format!("{members}\n{control_plane}\n{load_balancer}");
    let lookup = format!("name = \"example.test\"\ntype = \"A\"\nservers = [\"{}\"]", bind.server);
    vec![
        ("data", "ha_etcd_status", etcd.to_owned()),
        ("data", "ha_etcd_snapshots", format!("{etcd}\ndirectory = \"/srv/etcd\"")),
        ("data", "ha_control_plane_status", control_plane.to_owned()),
        ("data", "ha_load_balancer_status", load_balancer.to_owned()),
        ("data", "ha_dns_lookup", lookup),
        ("ephemeral", "ha_etcd_client", etcd.to_owned()),
        ("ephemeral", "ha_kubeconfig", control_plane.to_owned()),
        ("ephemeral", "ha_node_join", control_plane.to_owned()),
        ("action", "ha_etcd_snapshot", members.to_owned()),
        ("action", "ha_etcd_defragment", format!("{members}\nhosts = [\"h1\"]")),
        ("action", "ha_restart", format!("{layers}\nlayer = \"control_plane\"\nhosts = [\"h1\"]")),
        ("action", "ha_maintain", format!("{layers}\nhosts = [\"h1\"]\ncommand = [\"true\"]")),
    ]
}

fn measure_all(on: &Stacked, bind: &Bind) -> Result<Vec<Row>> {
    let plan = on.at.command(&["plan", "-detailed-exitcode"]);
    let mut rows = vec![Row::measure(on, "a plan of the module", plan)?];
    let provider = |arguments: &[&str]| {
        let mut command = on.at.provider_command(arguments);
        command.current_dir(on.at.path(ALONE));
        command
    };
    for line in COMMANDS {
        let arguments: Vec<_> = line.split(' ').collect();
        let what = format!("`{}`", line.replace(" --yes", ""));
        rows.push(Row::measure(on, &what, provider(&arguments))?);
    }
    let mut connect = provider(&["connect", on.lab.address(0), "--user=root"]);
    connect.arg("--private-key-file").arg(on.lab.key());
    connect.arg("--known-hosts-file").arg(on.lab.known_hosts());
    rows.push(Row::measure(on, "`connect`", connect)?);

    for (kind, ty, arguments) in blocks(bind) {
        let (body, mut command) = if kind == "action" {
            let invoke = format!("-invoke=action.{ty}.this");
            (
                format!("config {{\n{arguments}\n}}"),
                on.at.command(&["apply", "-auto-approve", &invoke]),
            )
        } else {
            (arguments, on.at.command(&["plan"]))
        };
        fs::write(
            on.at.path(ALONE).join("main.tf"),
            format!("{kind} \"{ty}\" \"this\" {{\n{body}\n}}\n"),
        )?;
        command.current_dir(on.at.path(ALONE));
        rows.push(Row::measure(on, &format!("{kind} `{ty}`"), command)?);
    }
    Ok(rows)
}

fn received_megabytes(on: &Stacked) -> Result<f64> {
    let counter = format!("/sys/class/net/{}/statistics/rx_bytes", on.lab.name());
    Ok(fs::read_to_string(counter)?.trim().parse::<f64>()? / 1e6)
}

/// Measures the evaluation of the module's expressions for many workers. The console contacts no host.
fn module_table(on: &Stacked) -> Result<String> {
    let mut text =
        format!("{}; one run of each.\n\n| workers | processor |\n| ---: | ---: |\n", machine()?);
    for count in [200, 2000] {
        let address = |it: usize| format!("198.18.{}.{}", it / 250, 1 + it % 250);
        let workers: Map<_, _> =
            (0..count).map(|it| (format!("w{it}"), json!({"address": address(it)}))).collect();
        let addresses: Map<_, _> =
            (0..count).map(|it| (format!("w{it}"), json!(address(it)))).collect();
        configure(on, &workers.into());
        on.set(&format!("addresses = {}", Value::from(addresses)));
        let mut console = on.at.command(&["console"]);
        console.stdin(Stdio::null());
        writeln!(text, "| {count} | {:.2} s |", measure(console)?.processor)?;
    }
    eprintln!("{text}");
    Ok(text)
}
