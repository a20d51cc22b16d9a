//! The checks of services that an administrator has changed by hand. They are the same for every resource.

use std::collections::BTreeSet;

use formats::service::environment_path;
use serde_json::Value as Json;
use testkit::hosts::FakeHost;

use super::{SimulatedHosts, Terraform};
use crate::drivers::fake::machines::{Machines, SimulatedPrograms};
use crate::drivers::load_balancer;

/// A value that no message may show.
const SECRET: &str = "s3cret";

/// Hosts that record violations of the safety rules.
pub(crate) trait Watched: SimulatedHosts {
    /// Returns the violations since the last call.
    fn take_violations(&self) -> Vec<String>;
}

impl<P: SimulatedPrograms> Watched for Machines<P> {
    fn take_violations(&self) -> Vec<String> {
        std::mem::take(self.programs().violations())
    }
}

impl Watched for load_balancer::fake::Machines {
    fn take_violations(&self) -> Vec<String> {
        let found = self.violations();
        self.forgive();
        found
    }
}

/// One service of a resource that has been applied with `config`.
pub(crate) struct EditedService<'a, M> {
    pub(crate) machines: &'a M,
    pub(crate) terraform: &'a mut Terraform,
    pub(crate) config: &'a Json,
    pub(crate) address: &'a str,
    pub(crate) unit: &'a str,
}

impl<M: Watched> EditedService<'_, M> {
    /// Restarts the service with another flag or variable. Asserts that the plan names it, and that the apply removes it, even if the
    /// administrator has put the file back.
    pub(crate) async fn assert_resets(&mut self, name: &str) {
        let (host, is_flag) = (self.host(), name.starts_with('-'));
        let path =
            if is_flag { FakeHost::unit_path(self.unit) } else { environment_path(self.unit) };
        let original = host.file(&path).unwrap();
        for is_put_back in [false, true] {
            host.restart_with(self.unit, name, SECRET);
            self.machines.take_violations();
            if is_put_back {
                host.edit(&path, &original);
            }
            let found = self.findings().await;
            assert!(found.contains(self.unit) && found.contains(name), "{name}: {found}");
            assert!(!found.contains(SECRET), "{found}");

            let others = self.other_processes();
            self.apply().await;
            assert!(host.runs(self.unit));
            assert_eq!(host.started_with(SECRET), [""; 0], "{name} of {}", self.unit);
            assert_eq!(self.other_processes(), others);
        }
    }

    /// Asserts that a drop-in with limits is no fault, and that one with a command is named, kept, and causes no restart.
    pub(crate) async fn assert_names_drop_in(&mut self) {
        let host = self.host();
        let unit = String::from_utf8(host.file(&FakeHost::unit_path(self.unit)).unwrap()).unwrap();
        let command = unit.lines().find(|it| it.starts_with("ExecStart=")).unwrap();
        let path = format!("{}.d/override.conf", FakeHost::unit_path(self.unit));
        for (lines, is_fault) in [
            ("MemoryMax=8G\nLimitNPROC=4096".to_owned(), false),
            (format!("ExecStart=\n{command} --log-file={SECRET}"), true),
        ] {
            host.edit(&path, format!("[Service]\n{lines}\n").as_bytes());
            host.crash(self.unit);
            host.start(self.unit);
            self.machines.take_violations();
            let (found, process) = (self.findings().await, host.reads(self.unit));
            assert_eq!(found.contains(&path), is_fault, "{}: {found}", self.unit);
            assert!(!found.contains(SECRET), "{found}");
            self.apply().await;
            assert_eq!(host.reads(self.unit), process);
            assert!(host.file(&path).is_some());
        }

        // Without the drop-in, the process is one that the provider has not started.
        host.wipe(&path);
        let process = host.reads(self.unit);
        assert!(self.findings().await.contains("--log-file"));
        self.apply().await;
        assert_ne!(host.reads(self.unit), process);
    }

    fn host(&self) -> FakeHost {
        self.machines.fakes().remove(self.address).unwrap()
    }

    async fn findings(&self) -> String {
        self.terraform.findings(&self.terraform.client(self.machines)).await.join("\n")
    }

    async fn apply(&mut self) {
        self.terraform.apply(self.machines, Some(self.config)).await.unwrap();
        assert_eq!(self.machines.take_violations(), [""; 0]);
        assert!(self.terraform.has_empty_plan(self.machines, Some(self.config)).await);
    }

    /// Lists the processes of the other hosts.
    fn other_processes(&self) -> BTreeSet<(String, u32)> {
        let others = self.machines.fakes().into_iter().filter(|it| it.0 != self.address);
        others.flat_map(|(_, host)| host.processes()).map(|(unit, id, _)| (unit, id)).collect()
    }
}
