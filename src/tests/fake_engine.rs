//! A minimal stand-in for Terraform that refreshes, plans and applies one resource, and stores its state.

mod advice;
mod comparison;
mod hand_edits;
mod planned_steps;
mod scenario;
mod sequences;
mod stranded_api_servers;
mod unknown_values;
mod warnings;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use host::Hosts;
use serde_json::Value as Json;
use tempfile::TempDir;
use testkit::hosts::{FakeHost, connectors};
use tfplugin::api::{AnyResource, Context, ImportKey, Saved, Written};
use tfplugin::diagnostics::{Diagnostics, Severity};
use tfplugin::value::Datum;
use tfplugin::wire::notation::datum;
use tfplugin::{gate, plan};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use self::comparison::plain;
pub(crate) use self::comparison::{assert_same_state, mask_random_values};
pub(crate) use self::hand_edits::EditedService;
pub(crate) use self::scenario::{Fixture, Scenario, inject_faults, scenarios};
use crate::provider::Client;
use crate::provider::tests::{USUAL, client};

/// The timeout of one operation, on the test's paused clock.
const LIMIT: Duration = Duration::from_mins(40);

/// Returns a directory with a dummy agent binary of this content.
fn agents(content: &str) -> Arc<TempDir> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("ha-agent_linux_amd64"), content).unwrap();
    Arc::new(directory)
}

/// A set of in-memory hosts and their simulated environment.
pub(crate) trait SimulatedHosts {
    /// Returns the hosts by address, for the provider's connection pool.
    fn fakes(&self) -> HashMap<String, FakeHost>;
}

impl<T: SimulatedHosts> SimulatedHosts for Arc<T> {
    fn fakes(&self) -> HashMap<String, FakeHost> {
        T::fakes(self)
    }
}

/// A simulated Terraform with the state of one resource. The state survives a crash of the provider.
#[derive(Clone)]
pub(crate) struct Terraform {
    resource: Arc<dyn AnyResource<Client>>,
    /// The provider block.
    provider: Json,
    /// The directory of the agent binaries.
    agents: Arc<TempDir>,
    pub(crate) stored: Option<Saved>,
    /// The configuration of the last apply.
    configured: Option<Json>,
    /// The warnings of the last create or update.
    pub(crate) warnings: String,
    /// The warnings of the last refresh.
    refresh_warnings: String,
}

/// The result of an operation, with its errors as text.
pub(crate) type Outcome = Result<(), String>;

impl Terraform {
    pub(crate) fn new(resource: Arc<dyn AnyResource<Client>>, provider: Json) -> Self {
        let (agents, warnings) = (agents("an agent"), String::new());
        Self {
            resource,
            provider,
            agents,
            stored: None,
            configured: None,
            warnings,
            refresh_warnings: String::new(),
        }
    }

    /// Returns a copy that has lost its state.
    pub(crate) fn restarted(&self) -> Self {
        Self { stored: None, ..self.clone() }
    }

    /// Sets an entry of `artifacts.checksums` to a digest that consists of one digit.
    pub(crate) fn pin(&mut self, file: &str, digit: &str) {
        self.provider["artifacts"]["checksums"][file] = digit.repeat(64).into();
    }

    pub(crate) fn set_identity(&mut self, identity: &str) {
        self.provider["recovery_identity"] = identity.into();
    }

    /// Replaces the content of the agent binary, to simulate another provider version.
    pub(crate) fn with_agent(self, content: &str) -> Self {
        Self { agents: agents(content), ..self }
    }

    pub(crate) fn config(&self, config: &Json) -> Datum {
        datum(config, self.resource.schema().ty())
    }

    /// Returns a configured provider without open connections, as in a new process.
    pub(crate) fn client(&self, machines: &impl SimulatedHosts) -> Client {
        let mut client = client(self.provider.clone(), USUAL);
        let (caller, agents) =
            ("anna@desk, process 1".to_owned(), Some(self.agents.path().to_owned()));
        client.hosts =
            Arc::new(Hosts::new(caller, agents).with_connectors(connectors(machines.fakes())));
        client
    }

    /// Runs `terraform apply`, or `terraform destroy` if `config` is `None`.
    pub(crate) async fn apply(
        &mut self,
        machines: &impl SimulatedHosts,
        config: Option<&Json>,
    ) -> Outcome {
        let done = self.applied(machines, config);
        timeout(LIMIT * 2, done).await.unwrap_or_else(|_| Err("the operation timed out".to_owned()))
    }

    async fn applied(&mut self, machines: &impl SimulatedHosts, config: Option<&Json>) -> Outcome {
        let client = self.client(machines);
        self.refresh(&client).await?;
        let Some(config) = config else { return self.destroy(&client).await };
        self.plan_and_apply(client, config).await
    }

    /// Runs `terraform apply -refresh=false`.
    pub(crate) async fn apply_stale(
        &mut self,
        machines: &impl SimulatedHosts,
        config: &Json,
    ) -> Outcome {
        self.plan_and_apply(self.client(machines), config).await
    }

    /// Runs `terraform plan` and returns only its errors.
    pub(crate) async fn plan_only(
        &mut self,
        machines: &impl SimulatedHosts,
        config: &Json,
    ) -> Outcome {
        let client = self.client(machines);
        self.refresh(&client).await?;
        self.plan(&client, &self.config(config)).await.map(drop)
    }

    async fn plan_and_apply(&mut self, client: Client, config: &Json) -> Outcome {
        self.configured = Some(config.clone());
        let config = self.config(config);
        let planned = self.plan(&client, &config).await?;
        self.apply_plan(&client, &config, &planned, &context()).await
    }

    async fn apply_plan(
        &mut self,
        client: &Client,
        config: &Datum,
        planned: &Saved,
        context: &Context,
    ) -> Outcome {
        let Some(prior) = self.stored.clone() else {
            let result = self.resource.create(client, config, planned, context).await;
            let done = outcome(&result.diags);
            // If a create returns both an error and a state, Terraform taints the resource and destroys it in the next apply.
            assert!(done.is_ok() || result.saved.is_none(), "tainted: {done:?}");
            return self.store(planned, result, done);
        };
        if prior.state == planned.state {
            return Ok(());
        }
        let result = self.resource.update(client, config, &prior.state, planned, context).await;
        let done = outcome(&result.diags);
        assert!(result.saved.is_some(), "the update returned no state: {done:?}");
        self.store(planned, result, done)
    }

    fn store(&mut self, planned: &Saved, result: Written, done: Outcome) -> Outcome {
        if let (Ok(()), Some(saved)) = (&done, &result.saved) {
            let violations = gate::outcome_breaks(&planned.state, &saved.state);
            assert!(violations.is_empty(), "{}", reported(&gate::explain(&violations)));
        }
        self.warnings = warnings::warnings(&result.diags);
        self.stored = result.saved;
        done
    }

    async fn refresh(&mut self, client: &Client) -> Outcome {
        let Some(stored) = &mut self.stored else { return Ok(()) };
        // Terraform upgrades every stored object before it refreshes it.
        stored.state =
            plan::without_steps(&self.resource.schema().attributes, stored.state.clone());
        let seen = self.resource.read(client, stored, &context()).await;
        assert!(seen.saved.is_some(), "the refresh removed the resource from the state");
        self.stored = seen.saved;
        self.refresh_warnings = warnings::warnings(&seen.diags);
        outcome(&seen.diags)
    }

    /// Plans without a refresh.
    pub(crate) async fn plan(&self, client: &Client, config: &Datum) -> Result<Saved, String> {
        Ok(self.plan_with_warnings(client, config).await?.0)
    }

    async fn plan_with_warnings(
        &self,
        client: &Client,
        config: &Datum,
    ) -> Result<(Saved, String), String> {
        let attributes = &self.resource.schema().attributes;
        let before = self.stored.as_ref();
        let prior = before.map_or(Datum::Null, |it| it.state.clone());
        let proposed = plan::propose(attributes, config, &prior);
        let mut diags = plan::check(attributes, config);
        diags.extend(self.resource.validate(config));
        if before.is_some() {
            diags.extend(plan::refusals(&plan::changes(attributes, &prior, &proposed)));
        }
        outcome(&diags)?;
        let result = self.resource.plan(client, config, before, &proposed, &context()).await;
        outcome(&result.diags)?;
        let violations = gate::plan_breaks(attributes, config, &prior, &result.saved.state);
        assert!(violations.is_empty(), "{}", reported(&gate::explain(&violations)));
        let identity = before.map_or(Datum::Null, |it| it.identity.clone());
        Ok((Saved { identity, ..result.saved }, warnings::warnings(&result.diags)))
    }

    /// Destroys the resource. Like Terraform, plans the configuration first and stops if that fails.
    async fn destroy(&mut self, client: &Client) -> Outcome {
        let Some(stored) = &self.stored else { return Ok(()) };
        if let Some(config) = &self.configured {
            self.plan(client, &self.config(config)).await?;
        }
        let result = self.resource.delete(client, stored, &context()).await;
        let done = outcome(&result.diags);
        assert!(
            done.is_err() || result.saved.is_none(),
            "a successful destroy left the resource in the state"
        );
        self.stored = result.saved;
        done
    }

    /// Runs `terraform import`.
    pub(crate) async fn import(&mut self, machines: &impl SimulatedHosts, id: &str) -> Outcome {
        let client = self.client(machines);
        let key = ImportKey::Id(id.to_owned());
        let result = self.resource.import(&client, key, &context()).await;
        self.stored = result.saved;
        outcome(&result.diags)?;
        self.refresh(&client).await
    }

    /// Runs `terraform plan` and returns true if the plan is empty.
    pub(crate) async fn has_empty_plan(
        &mut self,
        machines: &impl SimulatedHosts,
        config: Option<&Json>,
    ) -> bool {
        let client = self.client(machines);
        if let Err(why) = self.refresh(&client).await {
            panic!("{why}");
        }
        let Some(config) = config else { return self.stored.is_none() };
        let planned = self.plan(&client, &self.config(config)).await;
        let planned = planned.unwrap_or_else(|why| panic!("{why}"));
        self.stored.as_ref().is_some_and(|it| it.state == planned.state)
    }
}

impl Terraform {
    /// Refreshes, and returns the lines of `drift` and then each diagnostic, as `Warning: title: detail`.
    pub(crate) async fn findings(&self, client: &Client) -> Vec<String> {
        let seen = self.resource.read(client, self.stored.as_ref().unwrap(), &context()).await;
        let state = &seen.saved.as_ref().unwrap().state;
        let drift = state.entries().into_iter().flatten().find(|(name, _)| *name == "drift");
        let Some((_, Datum::List(drift))) = drift else { panic!("there is no `drift`") };
        let diags = seen.diags.iter();
        let diags =
            diags.map(|it| format!("{:?}: {}: {}", it.severity(), it.summary(), it.detail()));
        drift.iter().map(|it| format!("{it:?}")).chain(diags).collect()
    }

    /// Applies the configuration. If the error advises an import, because a create finished without reaching the state, imports the
    /// resource and applies again.
    pub(crate) async fn resume(
        &mut self,
        machines: &impl SimulatedHosts,
        config: Option<&Json>,
        (resource, id): (&str, &str),
    ) -> Outcome {
        let done = self.apply(machines, config).await;
        if let (None, true, Err(why)) = (&self.stored, config.is_some(), &done)
            && why.contains(&format!("`terraform import {resource}.NAME {id}`"))
        {
            self.import(machines, id).await.unwrap();
            return self.apply(machines, config).await;
        }
        done
    }

    /// Returns the private data and the state as comparable lines, with random values masked.
    pub(crate) fn describe_state(&self) -> Vec<String> {
        let Some(stored) = &self.stored else { return Vec::new() };
        let mut private: Json = serde_json::from_slice(&stored.private).unwrap();
        // The plan of a resumed run approves fewer steps.
        private["announced"] = Json::Null;
        let state = stored.state.entries().into_iter().flatten();
        // The hosts in `cluster` of a control plane depend on what earlier refreshes have found.
        let is_control_plane = stored.state.get("api_servers").is_some();
        let state = state.filter(|(name, _)| !is_control_plane || *name != "cluster");
        let state = state.map(|(name, it)| mask_random_values(&format!("{name} = {}", plain(it))));
        let private = mask_random_values(&format!("private data: {private}"));
        std::iter::once(private).chain(state).collect()
    }
}

/// Returns a context whose deadline allows for the paused clock, which runs ahead of the system clock.
pub(crate) fn context() -> Context {
    cancellable(CancellationToken::new())
}

fn cancellable(cancelled: CancellationToken) -> Context {
    let ahead = Instant::now().into_std().saturating_duration_since(std::time::Instant::now());
    Context::new(cancelled, ahead + LIMIT)
}

fn outcome(diags: &Diagnostics) -> Outcome {
    if diags.has_errors() { Err(reported(diags)) } else { Ok(()) }
}

fn reported(diags: &Diagnostics) -> String {
    let errors = diags.iter().filter(|it| it.severity() == Severity::Error);
    errors.map(|it| format!("{}: {}", it.summary(), it.detail())).collect::<Vec<_>>().join("\n")
}

/// Returns at most `max` evenly spaced items, or all items with `SWEEP=every`. Each comes from the middle of its interval, because a
/// fault before the first change tests little.
pub(crate) fn some<T>(all: &[T], max: usize) -> impl Iterator<Item = &T> {
    let is_full = std::env::var("SWEEP").is_ok_and(|it| it == "every");
    let step = if is_full { 1 } else { all.len().div_ceil(max).max(1) };
    all.iter().skip(step / 2).step_by(step)
}
