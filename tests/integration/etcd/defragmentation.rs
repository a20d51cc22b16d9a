//! Tests of the defragmentation service: at the quota, near it, and on a schedule under load.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::processes::until_within;
use serde_json::Value;

const ABC: [&str; 3] = ["a", "b", "c"];
const PLAIN: &str = "deletion_protection = false\n  on_destroy = \"purge\"";
/// Maximum time until all members are defragmented.
const LIMIT: Duration = Duration::from_mins(3);

/// The results of a writing client.
#[derive(Default)]
struct Writes {
    acknowledged: BTreeSet<String>,
    errors: Vec<String>,
    longest: Duration,
}

/// Writes new keys to each member in turn, until `is_over` is set or the test has run out of time.
fn write(commands: impl Fn(&str, &str) -> std::process::Command, is_over: &AtomicBool) -> Writes {
    let (mut writes, start) = (Writes::default(), Instant::now());
    for (number, node) in ABC.iter().cycle().enumerate() {
        if is_over.load(Ordering::Relaxed) || LIMIT * 2 < start.elapsed() {
            break;
        }
        let (key, began) = (format!("load/{number}"), Instant::now());
        let output = commands(node, &key).output().unwrap();
        writes.longest = writes.longest.max(began.elapsed());
        if output.status.success() {
            writes.acknowledged.insert(key);
        } else {
            writes.errors.push(String::from_utf8_lossy(&output.stderr).into_owned());
        }
    }
    writes
}

/// Leaves 20 MB of free pages in each database file.
fn fragment(on: &Local) {
    let value = "x".repeat(100_000);
    for _ in 0..200 {
        on.etcdctl("a", &["put", "large", &value]);
    }
    let reply = on.etcdctl("a", &["del", "large", "--write-out=json"]);
    let reply: Value = serde_json::from_str(&reply).unwrap();
    on.etcdctl("a", &["compact", "--physical", &reply["header"]["revision"].to_string()]);
}

fn file_size(on: &Local, node: &str) -> u64 {
    fs::metadata(on.root(node).join("var/lib/etcd/prod/member/snap/db")).unwrap().len()
}

fn is_leader(on: &Local, node: &str) -> bool {
    let reply = on.etcdctl(node, &["endpoint", "status", "--write-out=json"]);
    let reply: Value = serde_json::from_str(&reply).unwrap();
    reply[0]["Status"]["leader"] == reply[0]["Status"]["header"]["member_id"]
}

/// Returns the times at which etcd began and finished its first defragmentation, as text that sorts by time.
fn period(on: &Local, node: &str) -> [String; 2] {
    let log = on.service_log(node, "etcd-prod").unwrap();
    let entry = |line: &str| serde_json::from_str::<Value>(&line[line.find('{')?..]).ok();
    ["starting defragment", "finished defragment"].map(|message| {
        let found = log.lines().filter_map(entry).find(|it| it["msg"] == message);
        found.unwrap()["ts"].as_str().unwrap().to_owned()
    })
}

/// Asserts that the members were defragmented one at a time, and `leader` last.
fn assert_turns(on: &Local, leader: &str) {
    let mut periods = ABC.map(|it| (period(on, it), it));
    periods.sort();
    assert!(periods.windows(2).all(|it| it[0].0[1] < it[1].0[0]), "{periods:?}");
    assert_eq!(periods[2].1, leader, "{periods:?}");
}

/// Waits until the service on each of these hosts has logged `text`.
fn until_logged(on: &Local, nodes: &[&str], text: &str) {
    let has_logged = |node: &&str| {
        on.service_log(node, "defragment-etcd-prod").is_some_and(|log| log.contains(text))
    };
    until_within(LIMIT, text, || nodes.iter().all(has_logged).then_some(()));
}

mod ci {
    use std::process::Stdio;

    use super::*;

    const QUOTA: u64 = 32 << 20;

    /// Creates a cluster that has the default `defragmentation`.
    fn create(nodes: &[&str]) -> Option<Local> {
        let on = Local::new(Engine::Terraform)?;
        on.spec(nodes, &format!("{PLAIN}\n  quota_backend_bytes = {QUOTA}"));
        on.apply_until_clean();
        fs::write(on.path("object"), vec![b'x'; 500_000]).unwrap();
        Some(on)
    }

    /// Writes an object of 0.5 MB. Returns false if etcd is full.
    fn put(on: &Local, key: &str) -> bool {
        let object = fs::File::open(on.path("object")).unwrap();
        let output = on.command_of("a", &["put", key]).stdin(object).output().unwrap();
        let is_full = String::from_utf8_lossy(&output.stderr).contains("database space exceeded");
        assert!(output.status.success() || is_full, "{output:?}");
        !is_full
    }

    fn fill_with_history(on: &Local) {
        assert!((0..200).any(|_| !put(on, "object")), "every write was accepted");
    }

    fn until_writable(on: &Local) {
        let accepts = || on.command_of("a", &["put", "fruit", "apple"]).output().unwrap();
        until_within(LIMIT, "etcd accepts writes", || accepts().status.success().then_some(()));
    }

    fn status_of(on: &Local, node: &str) -> Value {
        let reply = on.etcdctl(node, &["endpoint", "status", "--write-out=json"]);
        serde_json::from_str::<Value>(&reply).unwrap()[0]["Status"].clone()
    }

    fn size(on: &Local, node: &str) -> u64 {
        status_of(on, node)["dbSize"].as_u64().unwrap()
    }

    #[test]
    fn accepts_writes_again_without_apply() {
        let Some(on) = &create(&ABC) else { return };
        let processes = ABC.map(|it| on.processes(it, "etcd"));
        let leader = ABC.into_iter().find(|it| is_leader(on, it)).unwrap();
        let events = fs::File::create(on.path("events")).unwrap();
        let mut watch = on.command_of("b", &["watch", "fruit"]);
        let mut watch = watch.stdin(Stdio::null()).stdout(events).spawn().unwrap();

        fill_with_history(on);
        until_writable(on);
        until_within(LIMIT, "the watch has survived the compaction", || {
            fs::read_to_string(on.path("events")).unwrap().contains("apple").then_some(())
        });
        watch.kill().unwrap();
        watch.wait().unwrap();
        assert_eq!(on.etcdctl("c", &["get", "object", "--print-value-only"]).len(), 500_000);
        assert_eq!(ABC.map(|it| on.processes(it, "etcd")), processes);
        assert_turns(on, leader);
        on.subcommand(&["status"]).succeeds().prints("its hosts freed space and cleared the alarm");
        on.plan_is_empty();

        // The hosts do not repeat that at once, but an apply does.
        fill_with_history(on);
        until_within(LIMIT, "a host postpones its turn", || {
            let logs = ABC.map(|it| on.service_log(it, "defragment-etcd-prod").unwrap());
            logs.concat().contains("postponed").then_some(())
        });
        on.subcommand(&["status"]).exits_with(1).prints("less than 5 minutes ago");
        on.apply_until_clean();
        assert!(put(on, "object"));
        on.destroy();
        let activity = "var/lib/ha-agent/defragmentation-prod.json";
        assert!(ABC.iter().all(|it| !on.root(it).join(activity).exists()));
    }

    #[test]
    fn recovers_single_member() {
        let Some(on) = &create(&["a"]) else { return };
        fill_with_history(on);
        until_writable(on);
    }

    #[test]
    fn keeps_alarm_if_live_data_fill_quota() {
        let Some(on) = &create(&["a"]) else { return };
        assert!((0..200).any(|it| !put(on, &format!("object-{it}"))), "every write was accepted");
        until_logged(on, &["a"], "postponed");
        on.subcommand(&["status"]).exits_with(1).prints("which leaves too little room");
        assert!(!on.service_log("a", "etcd-prod").unwrap().contains("starting defragment"));
    }

    #[test]
    fn defragments_mostly_empty_file_near_quota() {
        let Some(on) = &create(&ABC) else { return };
        let leader = ABC.into_iter().find(|it| is_leader(on, it)).unwrap();
        while ABC.iter().any(|it| size(on, it) < QUOTA * 82 / 100) {
            assert!(put(on, "object"));
        }
        // Nothing was compacted without the alarm.
        on.etcdctl("a", &["get", "object", "--rev=2", "--keys-only"]);
        let revision = status_of(on, "a")["header"]["revision"].to_string();
        on.etcdctl("a", &["compact", "--physical", &revision]);
        // etcd counts the pages as free only after further commits.
        for node in ABC {
            on.etcdctl(node, &["put", "fruit", node]);
        }

        until_logged(on, &ABC, "near the quota: defragmented from");
        assert!(ABC.iter().all(|it| size(on, it) < QUOTA / 4));
        assert_turns(on, leader);
        on.plan_is_empty();
        on.subcommand(&["status"]).succeeds().prints("was defragmented on a, b, c");
    }
}

mod soak {
    use super::*;

    #[test]
    fn defragments_itself_under_load() {
        let Some(on) = Local::new(Engine::Terraform) else { return };
        on.spec(&ABC, PLAIN);
        on.apply_until_clean();
        fragment(&on);
        let before = ABC.map(|it| (file_size(&on, it), on.processes(it, "etcd")));
        let leader = ABC.into_iter().find(|it| is_leader(&on, it)).unwrap();

        let is_over = AtomicBool::new(false);
        let put = |node: &str, key: &str| {
            on.command_of(node, &["put", key, "x", "--command-timeout=30s"])
        };
        let writes = thread::scope(|scope| {
            let writer = scope.spawn(|| write(put, &is_over));
            on.spec(&ABC, &format!("{PLAIN}\n  defragmentation = {{ schedule = \"* * * * *\" }}"));
            on.apply().prints("set up the defragmentation service on a, b, c");
            until_logged(&on, &ABC, "defragmented from");
            is_over.store(true, Ordering::Relaxed);
            writer.join().unwrap()
        });
        println!("{} writes, longest wait {:?}", writes.acknowledged.len(), writes.longest);
        assert_eq!(writes.errors, [""; 0]);
        assert!(!writes.acknowledged.is_empty());

        for (node, (size, processes)) in ABC.into_iter().zip(before) {
            assert!(file_size(&on, node) < size / 4, "{node}");
            assert_eq!(on.processes(node, "etcd"), processes, "{node} has restarted");
            let keys = on.etcdctl(node, &["get", "--prefix", "load/", "--keys-only"]);
            let keys: BTreeSet<_> = keys.split_whitespace().map(str::to_owned).collect();
            assert_eq!(keys, writes.acknowledged, "{node}");
        }
        assert_turns(&on, leader);
        on.plan_is_empty();
        on.destroy();
        let unit = "etc/systemd/system/defragment-etcd-prod.service";
        assert!(ABC.iter().all(|it| !on.root(it).join(unit).exists()));
    }
}
