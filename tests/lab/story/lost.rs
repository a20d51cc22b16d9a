//! Tests that the commands and the configuration in the guide "Everything is lost" recover the README's cluster.

use std::fs;
use std::os::unix::fs::symlink;

use harness::engine::Engine;
use harness::guide::{IDENTITY, RECIPIENT, blocks, shell_in, wrap_program};
use harness::lab::stacked::Stacked;
use harness::paths;
use harness::run::Run;
use harness::versions::KUBERNETES;

use super::readme;
use crate::overrides::Overrides;

const GUIDE: &str = include_str!("../../../docs/guides/everything-is-lost.md");

/// The name of the snapshot in the guide.
const SNAPSHOT: &str = "prod.backup.20261129T020000Z";

/// The placeholder for a host key in the guide's configuration. The test replaces it by the real keys.
const HOST_KEY: &str = "ssh-ed25519 AAAA…";

/// The directory that stands for the guide's `/safe/place`.
const SAFE_PLACE: &str = "safe-place";

const HOSTS: [usize; 3] = [0, 1, 2];

#[derive(Clone, Copy, PartialEq)]
enum State {
    Kept,
    Lost,
}

/// A user who follows the guide.
struct Reader {
    on: Stacked,
    /// The guide, with the lab's addresses and the real name of the snapshot.
    page: String,
}

impl Reader {
    /// Creates the README's cluster with a Secret, and keeps what the README says to keep.
    fn prepare(on: Stacked) -> Self {
        symlink(on.sources().join("modules"), on.path("modules")).unwrap();
        fs::write(on.path("recovery.pub"), format!("{RECIPIENT}\n")).unwrap();
        fs::write(on.path("key.txt"), format!("# public key: {RECIPIENT}\n{IDENTITY}\n")).unwrap();
        on.config(&readme::configuration(&on));
        Overrides::default().set(&on, "kubernetes_version", &format!("\"{KUBERNETES}\""));
        install_programs(&on);

        let mut reader = Self { on, page: GUIDE.replace("/safe/place", SAFE_PLACE) };
        reader.run(&format!(
            "terraform init && terraform apply
            mkdir {SAFE_PLACE}
            terraform-provider-ha kubeconfig --output old-kubeconfig
            kubectl --kubeconfig old-kubeconfig create secret generic cave --from-literal=word=Sesame
            terraform-provider-ha snapshot --yes"
        ));
        let snapshot = reader.keep_newest_snapshot();
        reader.page = reader.page.replace(SNAPSHOT, &snapshot);
        for host in HOSTS {
            let example = format!("10.0.0.1{}", host + 1);
            reader.page = reader.page.replace(&example, reader.on.lab.address(host));
        }
        reader
    }

    /// Copies both files of the newest snapshot to the safe place, and returns its name.
    fn keep_newest_snapshot(&self) -> String {
        let directories = HOSTS.map(|host| self.on.lab.hosts[host].root().join("srv/etcd"));
        let mut snapshots = Vec::new();
        for directory in directories {
            for entry in fs::read_dir(&directory).into_iter().flatten() {
                let file = entry.unwrap().file_name().into_string().unwrap();
                if let Some(name) = file.strip_suffix(".db.zst") {
                    snapshots.push((name.to_owned(), directory.clone()));
                }
            }
        }
        let (name, directory) = snapshots.into_iter().max().unwrap();
        for file in ["json", "db.zst"].map(|end| format!("{name}.{end}")) {
            fs::copy(directory.join(&file), self.on.path(SAFE_PLACE).join(&file)).unwrap();
        }
        name
    }

    /// Replaces all hosts by empty machines. `known_hosts` keeps the keys of the old ones.
    fn lose_hosts(&self) {
        let known_hosts = fs::read(self.on.lab.known_hosts()).unwrap();
        for host in HOSTS {
            self.on.cut_power(host);
        }
        for host in HOSTS {
            self.on.rebuild(host);
        }
        fs::write(self.on.lab.known_hosts(), known_hosts).unwrap();
    }

    /// Runs the first shell block below the guide's heading `step`, and asserts that it succeeds.
    #[track_caller]
    fn follow(&self, step: &str) -> Run {
        self.run(blocks(&self.page, &format!("### {step}"), "shell")[0])
    }

    #[track_caller]
    fn run(&self, commands: &str) -> Run {
        let mut command = shell_in(&self.on, commands);
        command.env("HOME", self.on.path(""));
        self.on.output(commands, command).succeeds()
    }

    /// Makes the guide's edit of the configuration, with the host keys in the output of the previous step.
    fn edit_configuration(&self, printed_keys: &Run) {
        let block = blocks(&self.page, "### 3. Edit the configuration", "hcl")[0];
        let mut edit = block.to_owned();
        for key in printed_keys.text.lines().filter(|line| line.starts_with("ssh-ed25519 ")) {
            edit = edit.replacen(HOST_KEY, key.trim(), 1);
        }
        assert!(!edit.contains(HOST_KEY), "a host key is missing in:\n{}", printed_keys.text);
        fs::write(self.on.path("recovery_override.tf"), edit).unwrap();
    }
}

/// Wraps `ssh`, `terraform` and the guide's other programs, so that they use the lab's keys and binaries, and
/// skip the prompts for a new host key and for the approval of an apply.
fn install_programs(on: &Stacked) {
    let [key, known_hosts, artifacts, built] =
        [on.lab.key(), on.lab.known_hosts(), on.artifacts(), paths::built()]
            .map(|path| path.display().to_string());
    let engine = on.engine.program().display().to_string();
    let ssh_options = format!(
        "-F none -o StrictHostKeyChecking=accept-new -o 'UserKnownHostsFile={known_hosts}'"
    );
    let programs = [
        ("ssh", format!("ssh {ssh_options} -i '{key}'")),
        ("ssh-keygen", format!("ssh-keygen -f '{known_hosts}'")),
        ("kubectl", format!("'{artifacts}/kubectl'")),
        ("terraform", format!("env TF_CLI_ARGS_apply='-no-color -auto-approve' '{engine}'")),
        ("terraform-provider-ha", format!("'{built}/terraform-provider-ha'")),
    ];
    for (name, command) in programs {
        wrap_program(on, name, &format!("{command} \"$@\""));
    }
}

fn recover(state: State) {
    let Some(on) = Stacked::new(Engine::Terraform, HOSTS.len()) else { return };
    let reader = Reader::prepare(on);
    reader.lose_hosts();
    if state == State::Lost {
        reader.run("rm -r terraform.tfstate* .terraform");
    }

    reader.follow("1. Collect the files");
    let printed_keys = reader.follow("2. Prepare empty hosts");
    reader.edit_configuration(&printed_keys);
    if state == State::Lost {
        reader.follow("4. Only without the state: forget the old cluster");
    }
    reader.follow("5. Apply");
    reader.follow("6. Check the cluster").prints("The API of prod answers").prints("cave");
    reader.follow("7. Finish").prints("No changes.");

    let read = "get secret cave -o 'go-template={{.data.word|base64decode}}'";
    reader.run(&format!("kubectl --kubeconfig old-kubeconfig {read}")).prints("Sesame");
}

mod soak {
    use super::*;

    #[test]
    fn recovers_with_state() {
        recover(State::Kept);
    }

    #[test]
    fn recovers_without_state() {
        recover(State::Lost);
    }
}
