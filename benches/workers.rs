//! Plans of a node pool on hosts in memory, without an engine. The control plane and the settings of the pool are those in
//! `tests/fixtures/released/4156378d`.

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
use terraform_provider_ha::resources::registry;
use testkit::hosts::connectors;
use tfplugin::api::{AnyResource, Context, Provider as _, Saved};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model::{Model as _, decode};
use tfplugin::plan;
use tfplugin::value::Datum;
use tfplugin::wire::notation::datum;
use tokio_util::sync::CancellationToken;

use crate::cluster::{API_CERTIFICATE, Cluster};
use crate::machines::Machines;
use crate::report::{Result, median};
use crate::{PLANS, ROUND_TRIP};

/// The first argument that starts the benchmark binary as the process with the simulated hosts.
pub(crate) const MODE: &str = "workers";

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/released/4156378d");
/// The address of the control plane's host in the fixture.
const SERVER: &str = "10.77.0.10";

/// Returns the seconds of a plan without a change for `count` workers: without a delay, and with one before each call to an agent.
pub(crate) fn measure(count: usize) -> Result<[f64; 2]> {
    // The provider takes its login and the place of its inventory from the environment, so it runs in a process of its own.
    let home = tempfile::tempdir()?;
    let mut command = Command::new(env::current_exe()?);
    command.arg(MODE).arg(count.to_string()).stderr(Stdio::inherit());
    command.env("HOME", home.path()).env("HA_LOG_DIRECTORY", home.path());
    let output = command.env("SSH_AUTH_SOCK", home.path().join("unused")).output()?;
    if !output.status.success() {
        return Err(format!("the plans of {count} workers: {}", output.status).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Creates a pool of `count` workers, and prints the result of [`measure`] as JSON.
pub(crate) fn serve(count: &str) -> Result<()> {
    let pool = Pool::new(count.parse()?)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let saved = runtime.block_on(pool.create())?;
    let mut seconds = Vec::new();
    for delay in [Duration::ZERO, ROUND_TRIP] {
        for host in pool.machines.hosts.values() {
            host.set_delay(delay);
        }
        let plans = (0..PLANS).map(|_| runtime.block_on(pool.time_empty_plan(&saved)));
        seconds.push(median(plans.collect::<Result<Vec<_>>>()?));
    }
    Ok(io::stdout().write_all(&serde_json::to_vec(&seconds)?)?)
}

struct Pool {
    machines: Arc<Machines<Cluster>>,
    resource: Arc<dyn AnyResource<Client>>,
    provider: Json,
    config: Datum,
}

impl Pool {
    fn new(count: usize) -> Result<Self> {
        let workers: Vec<_> = (1..=count).map(|it| format!("10.77.0.{}", 10 + it)).collect();
        let addresses: Vec<_> = workers.iter().map(String::as_str).chain([SERVER]).collect();
        let machines = Machines::<Cluster>::new(&addresses);
        install_control_plane(&machines)?;

        let state: Json =
            serde_json::from_slice(&fs::read(Path::new(FIXTURE).join("state.json"))?)?;
        let mut resources = state["resources"].as_array().into_iter().flatten();
        let pool = resources.find(|it| it["type"] == "ha_node_pool").ok_or("there is no pool")?;
        let released = &pool["instances"][0]["attributes"];
        let node = |(index, address): (usize, &String)| {
            (format!("w{index}"), json!({ "host": { "address": address } }))
        };
        let nodes: Map<_, _> = workers.iter().enumerate().map(node).collect();
        let mut config = json!({ "nodes": nodes, "deletion_protection": false });
        for name in ["name", "version", "control_plane", "kubelet", "container_runtime"] {
            config[name] = released[name].clone();
        }

        let version = released["version"].as_str().ok_or("the pool has no version")?;
        let kubelet = format!("v{version}/bin/linux/amd64/kubelet");
        let provider = json!({ "artifacts": { "checksums": { kubelet: "a".repeat(64) } } });
        let resource = Arc::clone(&registry().resources["ha_node_pool"]);
        let config = datum(&config, resource.schema().ty());
        Ok(Self { machines, resource, provider, config })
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
        let proposed = plan::propose(&self.resource.schema().attributes, &self.config, &state);
        let planned = self.resource.plan(client, &self.config, prior, &proposed, &context()).await;
        check(planned.diags)?;
        Ok(planned.saved)
    }

    /// Creates the pool, and leaves the simulation paused, so that its work is not counted as the provider's.
    async fn create(&self) -> Result<Saved> {
        // The simulation visits every node at each call. With many nodes, it is much faster to advance it at intervals.
        let machines = Arc::clone(&self.machines);
        let ticker = tokio::spawn(async move {
            loop {
                machines.programs().is_paused = false;
                machines.programs().is_paused = true;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        let client = self.client().await?;
        let planned = self.plan(&client, None).await?;
        let created = self.resource.create(&client, &self.config, &planned, &context()).await;
        ticker.abort();
        check(created.diags)?;
        let mut saved = created.saved.ok_or("the pool was not created")?;
        saved.state = plan::without_steps(&self.resource.schema().attributes, saved.state);
        Ok(saved)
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
    server.remember(name, 1, record.strip_prefix("format 1\n").ok_or("unknown record format")?);
    let subject = Subject { addresses: vec![SERVER.to_owned()], ..Subject::default() };
    server.issue_certificates(API_CERTIFICATE, &format!("{PKI}/ca"), &subject, 3600);
    Ok(())
}

fn context() -> Context {
    Context::new(CancellationToken::new(), Duration::from_mins(3))
}

fn check(diagnostics: Diagnostics) -> Result<()> {
    if diagnostics.has_errors() { Err(describe(diagnostics).into()) } else { Ok(()) }
}

fn describe(diagnostics: Diagnostics) -> String {
    let lines = diagnostics.into_iter().map(|it| format!("{}: {}", it.summary(), it.detail()));
    lines.collect::<Vec<_>>().join("\n")
}
