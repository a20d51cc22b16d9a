//! A cluster of one member with an object store, for tests of snapshots that need no quorum.

use std::fs;
use std::path::{Path, PathBuf};

use formats::backup::{Activity, Manifest, activity_path, object};
use harness::binaries::binaries;
use harness::engine::Engine;
use harness::gateway::{Gateway, SECRET, give_keys};
use harness::local_etcd::Local;
use harness::run::Run;

/// The guide whose commands the tests run.
pub(crate) const GUIDE: &str = include_str!("../../../docs/guides/disaster-recovery.md");
/// The path of a snapshot in the guide's examples, without its extension.
pub(crate) const EXAMPLE: &str = "/safe/place/prod.backup.20261129T020000Z";

/// The member `a` of the cluster `prod`, and the object store `s`.
pub(crate) struct OneMember {
    pub(crate) store: Gateway,
    pub(crate) on: Local,
    /// The directory with the binaries of the cluster's etcd version.
    pub(crate) programs: PathBuf,
    version: &'static str,
}

impl OneMember {
    /// Starts the store and configures the provider. Returns `None` and prints a notice if a binary is missing.
    pub(crate) fn new(version: &'static str) -> Option<Self> {
        let (on, programs) = (Local::new(Engine::Terraform)?, binaries("etcd", version)?);
        let store = Gateway::new(&on)?;
        on.provider(&store.provider(&programs));
        Some(Self { store, on, programs, version })
    }

    /// Configures the cluster with the further arguments `cluster`. If `backup` is given, adds the backup `x` with these arguments. Its
    /// schedule is yearly, so only applies take snapshots.
    pub(crate) fn spec(&self, cluster: &str, backup: Option<&str>) {
        let backup = backup.map(|more| {
            format!(
                "resource \"ha_etcd_backup\" \"this\" {{\n  name = \"x\"\n  cluster = ha_etcd_cluster.this.access\n  \
                 schedule = \"0 0 1 1 *\"\n  retention = {{ last = 99 }}\n  store = \"s\"\n  {more}\n}}\n"
            )
        });
        self.on.config(&format!(
            "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"prod\"\n  version = \"{}\"\n  \
             deletion_protection = false\n  on_destroy = \"purge\"\n  {cluster}\n  members = {{\n{}  }}\n}}\n{}",
            self.version,
            self.on.element("a", self.on.address("a")),
            backup.unwrap_or_default()
        ));
    }

    /// Runs the engine with the store's access keys, and with an age identity if one is given.
    pub(crate) fn run(&self, arguments: &[&str], identity: Option<&str>) -> Run {
        let mut command = self.on.command(arguments);
        give_keys(&mut command, SECRET);
        command.envs(identity.map(|it| ("HA_RECOVERY_IDENTITY", it)));
        self.on.output(&arguments.join(" "), command)
    }

    #[track_caller]
    pub(crate) fn apply(&self) -> Run {
        self.run(&["apply", "-auto-approve"], None).succeeds()
    }

    #[track_caller]
    pub(crate) fn plan_is_empty(&self) {
        self.run(&["plan", "-detailed-exitcode"], None).plans_nothing();
    }

    #[track_caller]
    pub(crate) fn destroy(&self) {
        self.run(&["destroy", "-auto-approve"], None).succeeds();
    }

    /// Runs an apply that must fail, and asserts that it has neither restarted etcd nor changed its data.
    #[track_caller]
    pub(crate) fn refuses(&self, identity: Option<&str>) -> Run {
        let observe = || (self.on.processes("a", "etcd"), self.get("fruit"));
        let before = observe();
        let run = self.run(&["apply", "-auto-approve"], identity).fails();
        assert_eq!(observe(), before, "{}", run.text);
        run
    }

    pub(crate) fn get(&self, key: &str) -> String {
        self.on.etcdctl("a", &["get", key, "--print-value-only"])
    }

    /// Returns the manifests in the store, oldest first, each with the path of its data file.
    pub(crate) fn stored(&self) -> Vec<(Manifest, PathBuf)> {
        let read = |path: PathBuf| {
            let name = path.file_name()?.to_str()?.strip_suffix(".json")?;
            let manifest = Manifest::parse(&fs::read(&path).unwrap(), name).unwrap();
            let data = path.with_file_name(object(&manifest));
            Some((manifest, data))
        };
        self.store.objects().into_iter().filter_map(read).collect()
    }

    /// Returns the results of the latest snapshots and drills, as the host has recorded them.
    pub(crate) fn activity(&self) -> Activity {
        let file = self.on.root("a").join(&activity_path("prod", "x")[1..]);
        fs::read(file).map(|it| serde_json::from_slice(&it).unwrap()).unwrap_or_default()
    }
}

/// Flips one bit in the middle of a file.
pub(crate) fn flip_bit(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
}
