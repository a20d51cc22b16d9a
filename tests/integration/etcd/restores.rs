//! Tests of restoring etcd from a snapshot on the hosts, from a local file, and from a surviving member.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use harness::local_etcd::Local;
use harness::processes::{Daemon, Running, children, until};
use harness::versions::ETCD;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::engines::for_each_engine;
use crate::etcd::repairs::end;

for_each_engine! {
    with Local::new;
    restores_deleted_keys: terraform in soak, tofu in soak;
    restores_two_then_all_hosts: terraform in soak;
}

const ABC: [&str; 3] = ["a", "b", "c"];
const DIRECTORY: &str = "directory = \"/srv/etcd\"";

/// Configures a cluster of three members and its backup. A new `trigger` takes a snapshot. `more` holds further arguments of the
/// cluster.
fn spec(on: &Local, trigger: &str, more: &str) {
    let member = |it: &&str| on.element(it, on.address(it));
    let members: String = ABC.iter().map(member).collect();
    on.config(&format!(
        "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"prod\"\n  version = \"{ETCD}\"\n  \
         deletion_protection = false\n  on_destroy = \"purge\"\n  {more}\n  members = {{\n{members}  }}\n}}\n\
         resource \"ha_etcd_backup\" \"this\" {{\n  name = \"x\"\n  cluster = ha_etcd_cluster.this.access\n  \
         schedule = \"0 0 1 1 *\"\n  retention = {{ last = 5 }}\n  directory = \"/srv/etcd\"\n  \
         triggers = {{ it = \"{trigger}\" }}\n  on_destroy = \"purge\"\n}}\n"
    ));
}

pub(crate) fn restore(generation: u32, more: &str) -> String {
    format!("restore = {{ generation = {generation}, {more} }}")
}

pub(crate) fn get(on: &Local, node: &str, key: &str) -> String {
    on.etcdctl(node, &["get", key, "--print-value-only"])
}

/// Returns the current revision of a member.
fn revision(on: &Local, node: &str) -> u64 {
    let reported = on.etcdctl(node, &["endpoint", "status", "--write-out=json"]);
    let reported: Value = serde_json::from_str(&reported).unwrap();
    reported[0]["Status"]["header"]["revision"].as_u64().unwrap()
}

fn cluster_id(on: &Local) -> String {
    let stored = on.stored_of("ha_etcd_cluster", "this").unwrap();
    stored["attributes"]["cluster_id"].as_str().unwrap().to_owned()
}

pub(crate) fn wipe(on: &Local, node: &str) {
    end(on, node);
    for entry in fs::read_dir(on.root(node)).unwrap() {
        fs::remove_dir_all(entry.unwrap().path()).unwrap();
    }
}

/// Returns the snapshots on a node, oldest first.
fn stored(on: &Local, node: &str) -> Vec<PathBuf> {
    let Ok(dir) = fs::read_dir(on.root(node).join("srv/etcd")) else { return Vec::new() };
    let mut all: Vec<_> = dir.map(|it| it.unwrap().path()).collect();
    all.retain(|path| path.extension().is_some_and(|it| it == "zst"));
    all.sort();
    all
}

/// Returns the content of a member's unit file.
fn unit(on: &Local, node: &str) -> Vec<u8> {
    fs::read(on.root(node).join("etc/systemd/system/etcd-prod.service")).unwrap()
}

/// Starts a client that watches a member, and returns it once it has received an event.
fn open_watch(on: &Local, node: &str) -> Daemon {
    let events = on.path("events");
    let mut command = on.command_of(node, &["watch", "watched"]);
    command.stdout(fs::File::create(&events).unwrap()).stderr(Stdio::null());
    let watch = Daemon::start(&mut command);
    until("the watch receives an event", || {
        on.etcdctl(node, &["put", "watched", "x"]);
        (0 < events.metadata().unwrap().len()).then_some(())
    });
    watch
}

/// Asserts that the member hit no timeout: neither in a leadership transfer while all members stopped, nor in a hash check while all
/// started.
fn assert_no_timeout_logged(on: &Local, node: &str) {
    let log = on.service_log(node, "etcd-prod").unwrap();
    let timeouts = log.lines().filter(|it| {
        it.contains("leader transfer took too long")
            || it.contains("failed hash kv request") && it.contains("deadline exceeded")
    });
    assert_eq!(timeouts.collect::<Vec<_>>(), [""; 0], "{node}");
}

fn restores_deleted_keys(on: &Local) {
    spec(on, "0", "");
    on.apply_until_clean();
    on.etcdctl("a", &["put", "fruit", "apple"]);
    spec(on, "1", "");
    on.apply_until_clean();
    on.etcdctl("a", &["del", "fruit"]);
    on.etcdctl("a", &["put", "later", "pear"]);
    let (before, old) = (revision(on, "b"), cluster_id(on));

    // A restore is refused without `discard_current_data`, and from a damaged snapshot.
    spec(on, "1", &restore(1, DIRECTORY));
    on.plan_fails().prints("the cluster has a quorum").prints("discard_current_data");
    let source = format!("{DIRECTORY}, discard_current_data = true");
    let holder = ABC.into_iter().find(|it| !stored(on, it).is_empty()).unwrap();
    let newest = stored(on, holder).pop().unwrap();
    let whole = fs::read(&newest).unwrap();
    let mut damaged = whole.clone();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 1;
    fs::write(&newest, damaged).unwrap();
    // The snapshot is named, because `latest` would fall back to an older one.
    let file = newest.file_name().unwrap().to_str().unwrap();
    spec(on, "1", &restore(1, &format!("{source}, snapshot = \"{file}\"")));
    let units = ABC.map(|it| unit(on, it));
    on.apply_fails().prints("cannot be restored: ");
    assert_eq!(ABC.map(|it| unit(on, it)), units);
    assert_eq!(get(on, "c", "later"), "pear");
    fs::write(&newest, &whole).unwrap();
    spec(on, "1", &restore(1, &source));

    // The provider is killed once members have stopped. The next apply continues the restore.
    on.plan()
        .prints("stop etcd on a, b, c")
        .prints("keep the previous data next to it")
        .prints("`latest` stands for the snapshot prod.x.");
    let mut command = on.command(&["apply", "-auto-approve"]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let running = Running::new(command.spawn().unwrap());
    let is_down = || ABC.iter().any(|it| on.processes(it, "etcd").is_empty());
    until("the members stop", || is_down().then_some(()));
    for pid in children(running.pid()) {
        let _ = kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), Signal::KILL);
    }
    assert!(!running.end().status.success());
    // The agents hold their locks until they finish the current step.
    let next = until("the locks are free", || {
        let run = on.run(&["apply", "-auto-approve"]);
        (!run.has("another run holds the lock")).then_some(run)
    });
    next.succeeds();
    on.plan_is_empty();
    for node in ABC {
        assert_eq!(get(on, node, "fruit"), "apple", "{node}");
        assert_eq!(get(on, node, "later"), "", "{node}");
        assert!(before + 900_000_000 < revision(on, node), "{node}");
        let data = on.root(node).join("var/lib/etcd");
        let names = fs::read_dir(data).unwrap();
        let names: Vec<_> =
            names.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
        assert_eq!(names.iter().filter(|it| it.starts_with("prod.aside-before-")).count(), 1);
        assert_eq!(names.len(), 2, "{names:?}");
        assert_no_timeout_logged(on, node);
    }
    assert_ne!(cluster_id(on), old);
    on.etcdctl("a", &["put", "more", "plum"]);

    // A generation is restored only once, even if the source changes. Removing `restore` does not lower the generation.
    spec(on, "1", &restore(1, "from = \"survivor\""));
    on.apply();
    on.plan_is_empty();
    assert_eq!(get(on, "b", "more"), "plum");
    spec(on, "1", "");
    on.apply();
    on.plan_is_empty();
    let state = on.stored_of("ha_etcd_cluster", "this").unwrap();
    assert_eq!(state["attributes"]["access"]["generation"], 1);

    // Restore the same snapshot again, from a local file. Revisions are never reused.
    let before = revision(on, "b");
    let retained = on.path(file);
    fs::write(&retained, &whole).unwrap();
    let source = format!("file = \"{}\", discard_current_data = true", retained.display());
    spec(on, "1", &restore(2, &source));
    let manifest = newest.with_extension("").with_extension("json");
    let manifest_file = retained.with_extension("").with_extension("json");
    let text = fs::read_to_string(&manifest).unwrap();
    fs::write(
        &manifest_file,
        text.replace(&format!("\"etcd_version\": \"{ETCD}\""), "\"etcd_version\": \"3.5.33\""),
    )
    .unwrap();
    on.apply_fails().prints("was taken with etcd 3.5.33");
    let id = &state["attributes"]["id"].as_str().unwrap();
    fs::write(&manifest_file, text.replace(id, "another")).unwrap();
    on.apply_fails().prints("belongs to another cluster (name prod, id another)");
    assert_eq!(get(on, "b", "more"), "plum");
    fs::write(&manifest_file, &text).unwrap();
    // An open watch, such as that of an API server on a dead host, delays a graceful stop. The restore does not wait for it.
    let graceful_stops =
        || on.service_log("b", "etcd-prod").unwrap().matches("closed etcd server").count();
    let (watch, stops) = (open_watch(on, "b"), graceful_stops());
    on.apply();
    assert_eq!(graceful_stops(), stops);
    drop(watch);
    on.plan_is_empty();
    assert_eq!((get(on, "c", "fruit"), get(on, "c", "more")), ("apple".to_owned(), String::new()));
    assert!(before < revision(on, "c"));
    on.destroy();
}

fn restores_two_then_all_hosts(on: &Local) {
    spec(on, "0", "");
    on.apply_until_clean();
    on.etcdctl("a", &["put", "fruit", "apple"]);
    spec(on, "1", "");
    on.apply_until_clean();
    on.etcdctl("a", &["put", "later", "pear"]);
    let holder = ABC.into_iter().find(|it| !stored(on, it).is_empty()).unwrap();
    let newest = stored(on, holder).pop().unwrap();
    let retained = on.path(newest.file_name().unwrap().to_str().unwrap());
    fs::copy(&newest, &retained).unwrap();
    let json = |it: &PathBuf| it.with_extension("").with_extension("json");
    fs::copy(json(&newest), json(&retained)).unwrap();

    // Two hosts are wiped, so only the third has data.
    wipe(on, "a");
    wipe(on, "b");
    on.plan().prints("the data of a, b is missing, and too few members remain for a quorum");
    spec(on, "1", &restore(1, "from = \"survivor\""));
    on.plan().prints("verify the newest data of the surviving members");
    on.apply();
    on.plan_is_empty();
    for node in ABC {
        assert_eq!(get(on, node, "later"), "pear", "{node}");
    }

    // All hosts are wiped, but a copy of the snapshot was kept elsewhere.
    for node in ABC {
        wipe(on, node);
    }
    spec(on, "1", &restore(2, &format!("file = \"{}\"", retained.display())));
    on.apply();
    on.plan_is_empty();
    for node in ABC {
        assert_eq!(
            (get(on, node, "fruit"), get(on, node, "later")),
            ("apple".to_owned(), String::new())
        );
    }
    on.destroy();
}
