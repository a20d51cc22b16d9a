//! The capture of the state and the host files that the released provider has written.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, thread};

use harness::release::Release;
use serde_json::{Value, json};

use super::{HOSTS, NodesEnv};

const RECORDS: &str = "var/lib/ha-agent/records";
const MAINTENANCE_NOTE: &str = "var/lib/ha-agent/records/maintenance-host.notes";
/// Prefixes of the paths that are captured.
const CAPTURED: [&str; 12] = [
    "/etc/balancer-",
    "/etc/etcd-",
    "/etc/kubelet/",
    "/etc/kubernetes-",
    "/etc/sysctl.d/",
    "/etc/systemd/system/",
    "/srv/backups/",
    "/usr/local/lib/ha/",
    "/var/lib/etcd/store/member/ha-",
    "/var/lib/ha/",
    "/var/lib/ha-agent/",
    "/var/lib/kube-etcd-proxy-",
];
/// Parts of paths that are left out: files of the lab itself, lock files, snapshots and the credentials of kubelets.
const SKIPPED: [&str; 5] = ["/lab", ".lock", ".db", "/bootstrap.conf", "/kubelet.conf"];
/// The size limit that leaves out programs.
const LARGEST: usize = 16 << 10;
const JOURNAL_ENTRIES: usize = 20;

/// A writer of fixtures.
pub(super) struct Capture<'a> {
    cluster: &'a NodesEnv<'a>,
    fixtures: &'a Path,
}

impl<'a> Capture<'a> {
    /// Returns true if the environment has `UPDATE=released`, which asks the test to save its cluster as fixtures.
    pub(super) fn is_requested() -> bool {
        env::var("UPDATE").is_ok_and(|it| it == "released")
    }

    /// Returns a writer that saves the cluster in the directory `fixtures`, or `None` unless `UPDATE=released` is set.
    pub(super) fn if_requested(cluster: &'a NodesEnv<'a>, fixtures: &'a Path) -> Option<Self> {
        Self::is_requested().then_some(Self { cluster, fixtures })
    }

    /// Runs `apply`, and saves the files that exist only meanwhile: the first host's maintenance notes and trials, and the unfinished
    /// creates.
    pub(super) fn during(&self, apply: impl FnOnce() + Send) {
        let note = self.root(0).join(MAINTENANCE_NOTE);
        thread::scope(|scope| {
            let apply = scope.spawn(apply);
            while !apply.is_finished() {
                let text = fs::read_to_string(&note).unwrap_or_default();
                for phase in ["Begun", "Ran"].iter().filter(|it| text.contains(**it)) {
                    self.write(&format!("maintenance/{phase}"), text.as_bytes());
                }
                self.save_trials();
                self.save_inventory("unfinished");
                thread::sleep(Duration::from_millis(200));
            }
        });
    }

    /// Saves the state, the Node objects and the files of the hosts.
    pub(super) fn save(&self) {
        let (cluster, at) = (self.cluster, &self.cluster.on.at);
        self.write("state.json", &fs::read(at.path("terraform.tfstate")).unwrap());
        self.write("nodes.json", cluster.kubectl("get --raw /api/v1/nodes").as_bytes());
        let _ = fs::remove_dir_all(self.fixtures.join("hosts"));
        for (name, host) in HOSTS {
            self.save_host(name, host);
        }
        let unit = cluster.on.lab.ssh(0, "cat /run/systemd/system/ha-maintenance.service");
        self.write("maintenance/ha-maintenance.service", unit.as_bytes());
        // Only later releases have a monitor. Its report is in memory, and so is not among the files of the host.
        let report = cluster.on.lab.ssh(0, "cat /run/*/monitor.json 2>/dev/null || true");
        if !report.is_empty() {
            self.write("monitor.json", report.as_bytes());
        }
        self.save_inventory("objects");
        self.save_backup_fingerprint();
        self.save_pool_with_drift();
    }

    /// Suspends `w1` with the release's command, saves the marks on both hosts, and resumes it.
    pub(super) fn save_marks(&self, release: &Release) {
        let at = &self.cluster.on.at;
        let operate = |verb| {
            let command = at.command_of_provider_in(release.provider(), &[verb, "w1", "--yes"]);
            at.output(verb, command).succeeds();
        };
        operate("suspend");
        for (name, host) in HOSTS {
            self.save_json_files(
                &self.root(host).join("var/lib/ha/suspended"),
                &format!("suspended/{name}"),
            );
        }
        operate("resume");
    }

    /// Saves the files that the release's commands write: the manifest of a copied snapshot, and a kubeconfig with its cached certificate.
    pub(super) fn save_files_of_commands(&self, release: &Release) {
        let at = &self.cluster.on.at;
        let run = |line: &str| {
            let arguments: Vec<_> = line.split(' ').collect();
            at.output(line, at.command_of_provider_in(release.provider(), &arguments)).succeeds();
        };
        run(&format!("snapshot --yes --output {}", at.path("copy").display()));
        self.write("copy.manifest.json", &fs::read(at.path("copy.manifest.json")).unwrap());

        run(&format!("kubeconfig --exec --user on-call --output {}", at.path("exec").display()));
        let text = fs::read_to_string(at.path("exec")).unwrap();
        let text = text.replace(release.provider().to_str().unwrap(), "/release");
        self.write("exec-kubeconfig", text.as_bytes());
        self.save_inventory("credentials");
    }

    /// Saves the files in which the control plane and the pool keep their postponed work on the first host.
    pub(super) fn save_postponed_work(&self) {
        let journal = format!("{RECORDS}/control_plane-prod.notes");
        for (name, path) in [("control-plane", &*journal), ("node", "etc/kubelet/postponed.json")] {
            self.write(&format!("postponed/{name}"), &fs::read(self.root(0).join(path)).unwrap());
        }
    }

    /// Saves the records of the first host's trials.
    fn save_trials(&self) {
        for entry in fs::read_dir(self.root(0).join(RECORDS)).into_iter().flatten().flatten() {
            let content = fs::read(entry.path()).unwrap_or_default();
            if entry.path().extension().is_some_and(|it| it == "trial") && !content.is_empty() {
                self.write(&format!("trials/{}", entry.file_name().display()), &content);
            }
        }
    }

    /// Saves the key and the value with which etcd has the fingerprint of the backup's settings.
    fn save_backup_fingerprint(&self) {
        // The keys of the provider begin with NUL, which no argument can contain. They come first, and there are few of them.
        let keys = self
            .cluster
            .on
            .etcdctl_of("store", 0, &["get", "", "--from-key", "--limit=5"])
            .unwrap();
        let mut lines = keys.lines().skip_while(|it| !it.contains("/backup-settings/"));
        if let (Some(key), Some(value)) = (lines.next(), lines.next()) {
            let entry = json!({ "key": key, "value": value });
            self.write("backup-fingerprint.json", format!("{entry}\n").as_bytes());
        }
    }

    /// Saves a directory of the inventory on the machine that runs Terraform.
    fn save_inventory(&self, directory: &str) {
        let home = self.cluster.on.at.path("state-home/terraform-provider-ha");
        self.save_json_files(&home.join(directory), &format!("inventory/{directory}"));
    }

    fn save_json_files(&self, from: &Path, to: &str) {
        // During an apply, the directory and its files come and go.
        for entry in fs::read_dir(from).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.extension().is_some_and(|it| it == "json")
                && let Ok(content) = fs::read(&path)
            {
                self.write(&format!("{to}/{}", entry.file_name().display()), &content);
            }
        }
    }

    fn save_host(&self, name: &str, host: usize) {
        let files = self.cluster.on.lab.hosts[host].own_files();
        for path in files.iter().filter(|path| CAPTURED.iter().any(|it| path.starts_with(it))) {
            let file = self.root(host).join(&path[1..]);
            if file.is_symlink() || SKIPPED.iter().any(|it| path.contains(it)) {
                continue;
            }
            let mut content = fs::read(&file).unwrap();
            if path.ends_with("/journal/entries") {
                let lines: Vec<_> = content.split_inclusive(|it| *it == b'\n').collect();
                content = lines[lines.len().saturating_sub(JOURNAL_ENTRIES)..].concat();
            }
            // The pool marks each imported archive with an empty file.
            let is_needed = !content.is_empty() || path.starts_with("/etc/kubelet/images/");
            if is_needed && content.len() <= LARGEST {
                self.write(&format!("hosts/{name}{path}"), &content);
            }
        }
    }

    /// Saves the pool as a refresh stores it while one node needs a start and the other a drain. Then repairs both nodes.
    fn save_pool_with_drift(&self) {
        let (cluster, lab) = (self.cluster, &self.cluster.on.lab);
        let refreshed = cluster.on.at.path("refreshed.tfstate");
        lab.ssh(0, "systemctl stop kubelet");
        lab.ssh(1, "echo >>/etc/kubelet/config.json");
        let output = format!("-state-out={}", refreshed.display());
        cluster.example.run_on_state("refresh", &[&output]).succeeds();
        lab.ssh(1, "truncate --size=-1 /etc/kubelet/config.json");
        lab.ssh(0, "systemctl start kubelet");

        let state: Value = fs::read_to_string(refreshed).unwrap().parse().unwrap();
        let resources = state["resources"].as_array().unwrap();
        let pool = resources.iter().find(|it| it["type"] == "ha_node_pool").unwrap();
        self.write("pool-with-drift.json", format!("{:#}\n", pool["instances"][0]).as_bytes());
    }

    fn root(&self, host: usize) -> PathBuf {
        self.cluster.on.lab.hosts[host].root()
    }

    fn write(&self, path: &str, content: &[u8]) {
        let file = self.fixtures.join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        // The inventory has the path of the lab's SSH key, and fixtures must not name the cache of a developer.
        let key = self.cluster.on.lab.key();
        let lab = key.parent().unwrap().to_str().unwrap();
        let text = str::from_utf8(content).map(|it| it.replace(lab, "/lab"));
        fs::write(file, text.as_ref().map_or(content, String::as_bytes)).unwrap();
    }
}
