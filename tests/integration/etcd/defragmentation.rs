//! A test of scheduled defragmentation under load.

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
            on.apply().prints("set up scheduled defragmentation on a, b, c");
            until_within(LIMIT, "all members are defragmented", || {
                let is_done = |it: &&str| {
                    on.service_log(it, "defragment-etcd-prod")
                        .is_some_and(|log| log.contains("defragmented from"))
                };
                ABC.iter().all(is_done).then_some(())
            });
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
        let mut periods = ABC.map(|it| (period(&on, it), it));
        periods.sort();
        assert!(periods.windows(2).all(|it| it[0].0[1] < it[1].0[0]), "{periods:?}");
        assert_eq!(periods[2].1, leader, "{periods:?}");
        on.plan_is_empty();
        on.destroy();
        let unit = "etc/systemd/system/defragment-etcd-prod.service";
        assert!(ABC.iter().all(|it| !on.root(it).join(unit).exists()));
    }
}
