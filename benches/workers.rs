//! Benchmark of a node pool on hosts in memory, without an engine. Writes its table into docs/benchmarks.md. The control plane and the
//! settings of the pool are those in `tests/fixtures/released/4156378d`.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs};

use host::Hosts;
use host::messages::Subject;
use serde_json::{Map, Value as Json, json};
use terraform_provider_ha::provider::{Client, Ha, Settings};
use terraform_provider_ha::registry;
use testkit::hosts::connectors;
use tfplugin::api::{AnyResource, Context, Provider as _, Saved};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model::{Model as _, decode};
use tfplugin::plan;
use tfplugin::value::Datum;
use tfplugin::wire::notation::datum;
use tokio_util::sync::CancellationToken;

use crate::cluster::{API_CERTIFICATE, Cluster};
use crate::comparison::load;
use crate::floor::processor;
use crate::machines::Machines;
use crate::report::{Result, median, memory, report};

/// The first argument that starts the benchmark binary as the process with the simulated hosts.
pub(crate) const MODE: &str = "pool";
/// Number of plans that are measured.
const PLANS: usize = 3;
/// The delay before each call to the agent of a distant host.
const ROUND_TRIP: Duration = Duration::from_millis(100);
/// The version of the kubelets before and after the upgrade.
const VERSIONS: [&str; 2] = ["1.34.4", "1.34.5"];

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/released/4156378d");
/// The address of the control plane's host in the fixture.
const SERVER: &str = "10.77.0.10";

pub(crate) fn main() -> Result<()> {
    let mut table = format!(
        "{}, load average {} before it began; one apply of each operation, and the median of {PLANS} plans.\n\n\
         | workers | join | plan | plan, {} ms | upgrade | memory |\n| ---: | ---: | ---: | ---: | ---: | ---: |\n",
        processor()?,
        load()?,
        ROUND_TRIP.as_millis()
    );
    for count in ["10", "100", "1000"] {
        // The provider takes its login and the place of its inventory from the environment, so it runs in a process of its own.
        let home = tempfile::tempdir()?;
        let mut command = Command::new(env::current_exe()?);
        command.args([MODE, count]).stderr(Stdio::inherit());
        command.env("HOME", home.path()).env("HA_LOG_DIRECTORY", home.path());
        let output = command.env("SSH_AUTH_SOCK", home.path().join("unused")).output()?;
        if !output.status.success() {
            return Err(format!("the pool of {count} workers: {}", output.status).into());
        }
        writeln!(table, "{}", String::from_utf8(output.stdout)?)?;
    }
    eprintln!("{table}");
    report("workers", &table)
}

/// Measures a pool of `count` workers, and prints its row of the table.
pub(crate) fn print_row(count: &str) -> Result<()> {
    let mut pool = Pool::new(count.parse()?)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (saved, join) = runtime.block_on(pool.apply(None))?;
    let mut plans = Vec::new();
    for delay in [ROUND_TRIP, Duration::ZERO] {
        for host in pool.machines.hosts.values() {
            host.set_delay(delay);
        }
        let seconds = (0..PLANS).map(|_| runtime.block_on(pool.time_empty_plan(&saved)));
        plans.push(median(seconds.collect::<Result<Vec<_>>>()?));
    }
    pool.config["version"] = VERSIONS[1].into();
    let (saved, upgrade) = runtime.block_on(pool.apply(Some(&saved)))?;
    runtime.block_on(pool.time_empty_plan(&saved))?;
    let memory = memory(&fs::read_to_string("/proc/self/status")?, "VmHWM")?;
    let (near, far) = (plans[1], plans[0]);
    Ok(write!(
        io::stdout(),
        "| {count} | {join:.2} s | {near:.2} s | {far:.2} s | {upgrade:.2} s | {memory:.0} MB |"
    )?)
}

struct Pool {
    machines: Arc<Machines<Cluster>>,
    resource: Arc<dyn AnyResource<Client>>,
    provider: Json,
    config: Json,
}

impl Pool {
    fn new(count: usize) -> Result<Self> {
        let workers: Vec<_> =
            (0..count).map(|it| format!("10.78.{}.{}", it / 250, 1 + it % 250)).collect();
        let addresses: Vec<_> = workers.iter().map(String::as_str).chain([SERVER]).collect();
        let machines = Machines::<Cluster>::new(&addresses);
        install_control_plane(&machines)?;

        let state: Json =
            serde_json::from_slice(&fs::read(Path::new(FIXTURE).join("state.json"))?)?;
        let mut resources = state["resources"].as_array().into_iter().flatten();
        let pool = resources.find(|it| it["type"] == "ha_node_pool").ok_or("there is no pool")?;
        let released = &pool["instances"][0]["attributes"];
        let node = |(index, address): (usize, &String)| {
            let host = json!({ "address": address, "instance_id": format!("i-{index}") });
            (format!("w{index}"), json!({ "host": host }))
        };
        let nodes: Map<_, _> = workers.iter().enumerate().map(node).collect();
        let mut config =
            json!({ "nodes": nodes, "version": VERSIONS[0], "max_unavailable": count / 10 });
        for name in ["name", "control_plane", "kubelet", "container_runtime"] {
            config[name] = released[name].clone();
        }

        let digest = |it| (format!("v{it}/bin/linux/amd64/kubelet"), Json::from("a".repeat(64)));
        let provider =
            json!({ "artifacts": { "checksums": Map::from_iter(VERSIONS.map(digest)) } });
        let resource = Arc::clone(&registry().resources["ha_node_pool"]);
        Ok(Self { machines, resource, provider, config })
    }

    fn config(&self) -> Datum {
        datum(&self.config, self.resource.schema().ty())
    }

    /// Returns a configured provider without open connections, as in a new process.
    async fn client(&self) -> Result<Client> {
        let schema = Settings::schema(0);
        let settings: Settings = decode(&datum(&self.provider, schema.ty())).map_err(describe)?;
        let mut client = Ha.configure(settings, &context()).await.map_err(describe)?;
        let hosts = Hosts::new("a benchmark".to_owned(), None);
        client.hosts = Arc::new(hosts.with_connectors(connectors(self.machines.fakes())));
        Ok(client)
    }

    async fn plan(&self, client: &Client, prior: Option<&Saved>) -> Result<Saved> {
        let state = prior.map_or(Datum::Null, |it| it.state.clone());
        let config = self.config();
        let proposed = plan::propose(&self.resource.schema().attributes, &config, &state);
        let planned = self.resource.plan(client, &config, prior, &proposed, &context()).await;
        check(planned.diags)?;
        Ok(planned.saved)
    }

    /// Creates or updates the pool, and returns its state and the seconds of the plan and the apply. Leaves the simulation paused.
    async fn apply(&self, prior: Option<&Saved>) -> Result<(Saved, f64)> {
        let simulation = tokio::spawn(Cluster::tick(Arc::clone(&self.machines)));
        let began = Instant::now();
        let (client, config) = (self.client().await?, self.config());
        let planned = self.plan(&client, prior).await?;
        let written = match prior {
            None => self.resource.create(&client, &config, &planned, &context()).await,
            Some(prior) => {
                self.resource.update(&client, &config, &prior.state, &planned, &context()).await
            }
        };
        simulation.abort();
        check(written.diags)?;
        let mut saved = written.saved.ok_or("the apply has returned no state")?;
        saved.state = plan::without_steps(&self.resource.schema().attributes, saved.state);
        Ok((saved, began.elapsed().as_secs_f64()))
    }

    /// Returns the seconds of a refresh and a plan, which must be empty.
    async fn time_empty_plan(&self, saved: &Saved) -> Result<f64> {
        let began = Instant::now();
        let client = self.client().await?;
        let read = self.resource.read(&client, saved, &context()).await;
        check(read.diags)?;
        let refreshed = read.saved.ok_or("the refresh has removed the pool")?;
        if self.plan(&client, Some(&refreshed)).await?.state != refreshed.state {
            return Err(format!("the plan is not empty: {:?}", refreshed.state.get("drift")).into());
        }
        Ok(began.elapsed().as_secs_f64())
    }
}

/// Gives the control plane's host its CA, its record and a serving certificate.
fn install_control_plane(machines: &Machines<Cluster>) -> Result<()> {
    const PKI: &str = "/etc/kubernetes-prod/pki";
    for host in machines.hosts.values() {
        host.set_distribution("debian");
    }
    let server = machines.host(SERVER);
    for file in ["ca.crt", "ca/ca.crt", "ca/ca.key", "ca-newest/ca.crt", "ca-newest/ca.key"] {
        let content = fs::read(format!("{FIXTURE}/hosts/a{PKI}/{file}"))?;
        server.edit(&format!("{PKI}/{file}"), &content);
    }
    let name = "control_plane-prod";
    let record = fs::read_to_string(format!("{FIXTURE}/hosts/a/var/lib/ha-agent/records/{name}"))?;
    // The released range has room for 256 nodes.
    let record = record.replace("10.244.0.0/16", "10.240.0.0/12");
    server.remember(name, 1, record.strip_prefix("format 1\n").ok_or("unknown record format")?);
    let subject = Subject { addresses: vec![SERVER.to_owned()], ..Subject::default() };
    server.issue_certificates(API_CERTIFICATE, &format!("{PKI}/ca"), &subject, 3600);
    Ok(())
}

fn context() -> Context {
    Context::new(CancellationToken::new(), Duration::from_mins(20))
}

fn check(diagnostics: Diagnostics) -> Result<()> {
    if diagnostics.has_errors() { Err(describe(diagnostics).into()) } else { Ok(()) }
}

fn describe(diagnostics: Diagnostics) -> String {
    let lines = diagnostics.into_iter().map(|it| format!("{}: {}", it.summary(), it.detail()));
    lines.collect::<Vec<_>>().join("\n")
}
