//! A cluster on local hosts with a backup to an object store, and the time and memory of its operations.

use std::fmt::Write as _;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use harness::gateway::{Gateway, SECRET, give_keys};
use harness::local_control_plane::{ControlPlaneEnv, PORT};
use harness::versions::KUBERNETES;
use serde_json::Value;

use crate::floor::logs;
use crate::report::{Result, memory};
use crate::stack::{etcd, etcdctl, new_environment};

/// The beginnings of the names of the provider and the agent in `/proc`.
const PROGRAMS: [&str; 2] = ["terraform-provi", "ha-agent"];

/// The cluster, and the settings for its next apply.
pub(crate) struct LargeCluster {
    store: Gateway,
    pub(crate) on: ControlPlaneEnv,
    mib: u32,
    pub(crate) members: Vec<&'static str>,
    /// The generation of the key of the Secrets. Without it there is no control plane.
    pub(crate) encryption_key: Option<u32>,
    pub(crate) defragmentation: &'static str,
    restore: &'static str,
    /// The trigger of the backup, and whether it has drills.
    backup: Option<(u32, bool)>,
    pub(crate) table: String,
}

impl LargeCluster {
    pub(crate) fn new(
        members: &[&'static str],
        encryption_key: Option<u32>,
        mib: u32,
    ) -> Result<Self> {
        let on = new_environment()?;
        let store = Gateway::new(&on).ok_or("there is no object store to measure with")?;
        on.provider(&store.provider(&on.path("programs")));
        let table =
            "| | time | per GiB | provider | agent |\n| --- | ---: | ---: | ---: | ---: |\n"
                .to_owned();
        let (members, backup) = (members.to_vec(), Some((0, false)));
        let it = Self {
            store,
            on,
            mib,
            members,
            encryption_key,
            defragmentation: "",
            restore: "",
            backup,
            table,
        };
        it.prepare()?;
        Ok(it)
    }

    fn configuration(&self) -> String {
        let Self { on, defragmentation, restore, .. } = self;
        let more =
            format!("quota_backend_bytes = {}\n  {defragmentation}\n  {restore}", 8_u64 << 30);
        let backup = self.backup.map(|(trigger, has_drills)| {
            let drills = if has_drills { r#"restore_drill = { schedule = "@yearly" }"# } else { "" };
            format!(
                "resource \"ha_etcd_backup\" \"this\" {{\n  name = \"x\"\n  cluster = ha_etcd_cluster.this.access\n  \
                 schedule = \"@yearly\"\n  retention = {{ last = 3 }}\n  store = \"s\"\n  triggers = {{ it = \"{trigger}\" }}\n  {drills}\n}}\n"
            )
        });
        let control_plane = self.encryption_key.map(|key| {
            format!(
                "resource \"ha_control_plane\" \"this\" {{\n  name = \"prod\"\n  version = \"{KUBERNETES}\"\n  endpoint = \"{}:{PORT}\"\n  \
                 etcd = ha_etcd_cluster.this.access\n  recovery_recipients = []\n  rotations = {{ encryption_key = {key} }}\n  nodes = {{\n{}  }}\n}}\n\
                 resource \"ha_kubeconfig_file\" \"admin\" {{\n  control_plane = ha_control_plane.this.access\n  path = \"{}\"\n}}\n",
                on.address("a"),
                on.element("a", on.address("a")),
                on.path("kubeconfig").display()
            )
        });
        [Some(etcd(on, &self.members, &more)), backup, control_plane]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Runs the engine with the current settings, and keeps the provider's log under the name `what`.
    fn engine(&self, what: &str, arguments: &[&str]) -> Result<()> {
        self.on.config(&self.configuration());
        let log = logs("large").join(format!("{} MiB, {what}.log", self.mib));
        fs::create_dir_all(logs("large"))?;
        fs::write(&log, "")?;
        let mut command = self.on.command(arguments);
        give_keys(&mut command, SECRET);
        command.env("TF_LOG_PROVIDER", "INFO").env("TF_LOG_PATH", log);
        crate::report::done(&mut command)
    }

    /// Applies the current settings without measuring that.
    pub(crate) fn prepare(&self) -> Result<()> {
        self.engine("preparation", &["apply", "-auto-approve"])
    }

    pub(crate) fn apply(&mut self, what: &str) -> Result<()> {
        self.run(what, &["apply", "-auto-approve"])
    }

    pub(crate) fn run(&mut self, what: &str, arguments: &[&str]) -> Result<()> {
        self.measure(what, |it| it.engine(what, arguments))
    }

    /// Adds a row with the duration of `work`, and with the peak memory of any provider and any agent in that time.
    pub(crate) fn measure(
        &mut self,
        what: &str,
        work: impl FnOnce(&Self) -> Result<()>,
    ) -> Result<()> {
        let (began, (running, ended)) = (Instant::now(), std::sync::mpsc::channel::<()>());
        let sampler = thread::spawn(move || {
            let mut most = [0.0_f64; 2];
            while ended.recv_timeout(Duration::from_millis(500))
                == Err(std::sync::mpsc::RecvTimeoutError::Timeout)
            {
                note_memory(&mut most);
            }
            most
        });
        work(self)?;
        let seconds = began.elapsed().as_secs_f64();
        drop(running);
        let [provider, agent] = sampler
            .join()
            .unwrap()
            .map(|it| if 0.0 < it { format!("{it:.0} MB") } else { String::new() });
        let per_gib = seconds * 1024.0 / f64::from(self.mib);
        let row = format!("| {what} | {seconds:.0} s | {per_gib:.0} s | {provider} | {agent} |");
        eprintln!("{row}");
        Ok(writeln!(self.table, "{row}")?)
    }

    /// Makes the next apply take a snapshot, and deletes the earlier ones to save disk space.
    fn trigger(&mut self, has_drills: bool) -> Result<()> {
        self.backup = self.backup.map(|it| (it.0 + 1, has_drills));
        Ok(self.store.objects().into_iter().try_for_each(fs::remove_file)?)
    }

    /// Takes a snapshot without measuring that.
    pub(crate) fn snapshot(&mut self) -> Result<()> {
        self.trigger(true)?;
        self.prepare()
    }

    pub(crate) fn snapshot_and_drill(&mut self) -> Result<()> {
        self.trigger(false)?;
        self.apply("a snapshot to S3")?;
        self.trigger(true)?;
        self.apply("a snapshot to S3 and its drill")
    }

    /// Restores the newest snapshot. The backup is removed first, so that the time includes no new snapshot.
    pub(crate) fn restore(&mut self) -> Result<()> {
        self.backup = None;
        self.prepare()?;
        self.restore = r#"restore = { generation = 1, store = "s", discard_current_data = true }"#;
        self.apply("a restore from S3")
    }

    /// Runs `etcdctl` against the first member, and returns its answer.
    pub(crate) fn etcdctl(&self, arguments: &[&str]) -> Result<Value> {
        let mut command = etcdctl(&self.on, "a", arguments);
        let output = command.args(["--write-out=json", "--command-timeout=10m"]).output()?;
        serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}").into())
    }

    /// Returns the number of keys with a prefix.
    pub(crate) fn count(&self, prefix: &str) -> Result<u64> {
        let answer = self.etcdctl(&["get", "--prefix", "--keys-only", "--limit=1", prefix])?;
        Ok(answer["count"].as_u64().ok_or("there are no such keys")?)
    }

    /// Returns the size of the largest database file of any member, in bytes.
    pub(crate) fn largest_file(&self) -> u64 {
        let file = |node| self.on.root(node).join("var/lib/etcd/store/member/snap/db");
        self.members
            .iter()
            .map(|it| fs::metadata(file(it)).unwrap().len())
            .max()
            .unwrap_or_default()
    }
}

/// Raises `most` to the peak megabytes of each running process of [`PROGRAMS`].
fn note_memory(most: &mut [f64; 2]) {
    for process in fs::read_dir("/proc").unwrap().flatten() {
        let status = fs::read_to_string(process.path().join("status")).unwrap_or_default();
        let name = status.lines().next().and_then(|it| it.strip_prefix("Name:\t"));
        if let Some(index) =
            PROGRAMS.iter().position(|it| name.is_some_and(|name| name.starts_with(it)))
        {
            most[index] = most[index].max(memory(&status, "VmHWM").unwrap_or_default());
        }
    }
}
