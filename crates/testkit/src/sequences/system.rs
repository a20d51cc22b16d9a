//! The trait through which a random sequence runs Terraform, breaks hosts and checks the cluster, in memory or with real components.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::{Config, Credential, Interrupt, Machine, Resource};

/// An error diagnostic.
#[derive(Clone, Debug)]
pub struct Error {
    /// The resource that reported it.
    pub resource: Resource,
    /// Its title and detail.
    pub text: String,
}

/// The result of an apply.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// It succeeded.
    Done,
    /// It succeeded, with the warning that the control plane needs a second apply.
    Postponed,
    /// The requested interrupt happened before it had finished.
    Interrupted,
    /// The plan or the apply reported errors.
    Failed(Vec<Error>),
}

/// Terraform with its state, and the machines that it manages.
///
/// A `Result` fails with a description of what was observed.
pub trait System {
    /// The largest number of control plane nodes.
    const MAX_NODES: usize;
    /// False if a key of `members` or `nodes` cannot be moved to another machine.
    const MOVES_KEYS: bool;

    /// Runs `terraform apply`, with `-target` if there is a target.
    fn apply(
        &mut self,
        config: &Config,
        target: Option<Resource>,
        interrupt: Option<Interrupt>,
    ) -> Outcome;

    /// Runs `terraform plan`, and fails unless it is empty.
    fn plan_is_empty(&mut self, config: &Config, target: Option<Resource>) -> Result<(), String>;

    /// Runs `terraform import` with one of the resource's machines.
    fn import(&mut self, config: &Config, resource: Resource, from: Machine) -> Result<(), String>;

    /// Deletes the state.
    fn lose_state(&mut self);

    /// Returns `recovery_bundle` from the state.
    fn recovery_bundle(&self) -> Option<String>;

    /// Switches a machine off for good.
    fn destroy(&mut self, machine: Machine);

    /// Replaces a machine by an empty one at the same address.
    fn reinstall(&mut self, machine: Machine);

    /// Returns the files below a directory of a machine, by their relative paths.
    fn files(&self, machine: Machine, directory: &str) -> BTreeMap<String, Vec<u8>>;

    /// Returns a directory on the machine that runs Terraform, for copies of snapshots.
    fn safe_place(&self) -> PathBuf;

    /// Reads all Secrets through the API server on a machine, as a client that trusts `ca_certificate`.
    fn secrets(&mut self, node: Machine) -> Result<BTreeSet<String>, String>;

    /// Creates a Secret through the API server on a machine.
    fn write_secret(&mut self, node: Machine, name: &str) -> Result<(), String>;

    /// Has the API server on a machine issue a service account token.
    fn token(&mut self, node: Machine) -> Result<String, String>;

    /// Returns whether the API server or etcd member on a machine authenticates a credential.
    fn accepts(&mut self, machine: Machine, credential: &Credential) -> bool;

    /// Returns whether any server has accepted a credential at some time since the last Secret was written. A system that
    /// cannot observe that returns false.
    fn accepted_meanwhile(&mut self, _credential: &Credential) -> bool {
        false
    }

    /// Adds a flag or a variable to a unit, and restarts its service. Returns false if the service does not run, or if the system
    /// cannot do that.
    fn restart_with(&mut self, _machine: Machine, _unit: &str, _name: &str, _value: &str) -> bool {
        false
    }

    /// Lists the services of a machine that run with this text in an argument or a variable.
    fn started_with(&self, _machine: Machine, _text: &str) -> Vec<String> {
        Vec::new()
    }

    /// Returns the hazards, if the system was created with them.
    fn hazards(&mut self) -> Option<&mut dyn Hazards> {
        None
    }

    /// Fails if the system itself has noticed a violation, such as a lost quorum.
    fn has_no_violations(&mut self) -> Result<(), String> {
        Ok(())
    }
}

/// What only a simulation can do to a cluster. With these hazards the machines are Terraform resources: each has an `instance_id`, and
/// an apply destroys the machines that leave the configuration after its first plan, before it updates any resource.
pub trait Hazards {
    /// Runs `terraform plan`, and returns its first error.
    fn plan(&mut self, config: &Config) -> Result<(), Error>;

    /// Changes a value in the data of the etcd member on a machine. With `is_checked`, etcd's own check of the hashes runs afterwards.
    fn corrupt(&mut self, machine: Machine, is_checked: bool);

    /// Returns whether the etcd member on a machine has wrong data.
    fn is_corrupt(&self, machine: Machine) -> bool;

    /// Sets the clocks a month ahead for the next snapshot.
    fn advance_clocks(&mut self);

    /// Returns the Secrets in the snapshot that was really taken last, among those that are on these machines.
    fn newest_snapshot(&self, machines: &[Machine]) -> Option<BTreeSet<String>>;

    /// Starts a maintenance from another copy of the state, just after the next plan that passes. It stops etcd on `machine` for a
    /// while. A service that the apply stops or starts meanwhile is a violation.
    fn maintain_meanwhile(&mut self, machine: Option<Machine>);
}
