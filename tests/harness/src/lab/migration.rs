//! The shell blocks of the guide "Migrate from kubeadm", run against a lab.

use std::fs;

use crate::guide::{blocks, shell_in, wrap_program};
use crate::lab::cluster::Cluster;
use crate::lab::kubeadm::Kubeadm;
use crate::paths;
use crate::run::Run;

/// An operator who follows the guide in the workspace of a lab.
pub struct Operator<'a> {
    on: &'a Cluster,
    /// The guide, with the lab's addresses and names.
    page: String,
}

impl<'a> Operator<'a> {
    /// Prepares the workspace for a migration from the hosts `old` to the hosts `new`, which take over the virtual IP.
    pub fn new(on: &'a Cluster, old: &[usize], new: &[usize]) -> Self {
        let (lab, at) = (&on.lab, &on.at);
        let [key, known_hosts, artifacts, kubeconfig] =
            [lab.key(), lab.known_hosts(), on.artifacts(), Kubeadm::new(lab).kubeconfig()]
                .map(|it| it.display().to_string());
        let (built, repository, engine) =
            (paths::built(), paths::repository(), at.engine.program());
        let (built, repository, engine) = (built.display(), repository.display(), engine.display());
        let wrappers = [
            ("ssh", format!("ssh -F none -i '{key}' -o 'UserKnownHostsFile={known_hosts}' \"$@\"")),
            (
                "kubectl",
                format!(
                    "'{artifacts}/kubectl' --kubeconfig '{kubeconfig}' --cache-dir cache \"$@\""
                ),
            ),
            (
                "terraform",
                format!(
                    "env TF_CLI_ARGS=-no-color TF_CLI_ARGS_apply=-auto-approve '{engine}' \"$@\""
                ),
            ),
            (
                "terraform-provider-ha",
                format!(
                    "'{built}/terraform-provider-ha' \"$@\" --private-key-file '{key}' --known-hosts-file '{known_hosts}' --module '{repository}/modules/control-plane'"
                ),
            ),
        ];
        for (name, command) in wrappers {
            wrap_program(at, name, &command);
        }
        at.provider("");
        fs::write(
            at.path("override.tf"),
            format!("provider \"ha\" {{\n  artifacts = {{ directory = \"{artifacts}\" }}\n}}\n"),
        )
        .unwrap();

        let addresses: Vec<_> = old.iter().map(|it| lab.address(*it)).collect();
        let names: Vec<_> = old.iter().map(|it| format!("h{it}")).collect();
        let page = fs::read_to_string(format!("{repository}/docs/guides/migrate-from-kubeadm.md"))
            .unwrap()
            .replace("10.0.0.1 10.0.0.2 10.0.0.3", &addresses.join(" "))
            .replace("10.0.0.1\n", &format!("{}\n", addresses[0]))
            .replace("cp1 cp2 cp3", &names.join(" "));
        let operator = Self { on, page };
        operator.set_hosts(new, 1 < new.len());
        operator
    }

    /// Writes `terraform.tfvars`.
    pub fn set_hosts(&self, hosts: &[usize], has_virtual_ip: bool) {
        let lab = &self.on.lab;
        let hosts: Vec<_> =
            hosts.iter().map(|it| format!("h{it} = \"{}\"", lab.address(*it))).collect();
        let virtual_ip = format!("{{ address = \"{}/24\", router_id = 71 }}", lab.virtual_ip());
        let virtual_ip = if has_virtual_ip { &virtual_ip } else { "null" };
        fs::write(
            self.on.at.path("terraform.tfvars"),
            format!("hosts = {{ {} }}\nvirtual_ip = {virtual_ip}\n", hosts.join(", ")),
        )
        .unwrap();
    }

    /// Returns a shell block of the section with this heading.
    #[track_caller]
    pub fn block(&self, heading: &str, index: usize) -> &str {
        blocks(&self.page, &format!("## {heading}"), "shell")[index]
    }

    /// Runs a shell block of the guide, which must succeed.
    #[track_caller]
    pub fn follow(&self, heading: &str, index: usize) -> Run {
        self.run(self.block(heading, index)).succeeds()
    }

    /// Runs commands in the operator's shell, which has exported the age identity.
    pub fn run(&self, commands: &str) -> Run {
        let at = &self.on.at;
        let script = format!(
            "export HA_RECOVERY_IDENTITY=\"$(grep -s AGE-SECRET-KEY key.txt)\"\n{commands}"
        );
        at.output(commands, shell_in(at, &script))
    }
}
