//! Tests of rolling back a failed upgrade, and of repairing dead, hung and lost nodes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use harness::relabeled::{digest, relabel};
use harness::versions::{KUBERNETES, later_patch};
use planner::control_plane::{Arguments, Component};
use terraform_provider_ha::engine::chain;

use crate::kubernetes::local::Local;

/// The line that the bad API server logs before it exits.
const CAUSE: &str = "Error: failed to create listener";

/// Returns a wrapper script for the API server. On `host`, the script rejects the port of the first dry run as already in use, passes a
/// dry run on any other port, and exits with an error at a real start.
fn bad_on(host: &str, server: &Path) -> String {
    let first = server.with_file_name("first-dry-run");
    fs::write(&first, "").unwrap();
    fs::set_permissions(&first, fs::Permissions::from_mode(0o666)).unwrap();
    let (first, server) = (first.display(), server.display());
    format!(
        r#"#!/bin/sh -e
case "$*" in
*/hosts/{host}/*--cert-dir=*)
    [ -s {first} ] || echo "$*" >{first}
    if [ "$*" = "$(cat {first})" ]; then echo '{CAUSE}: bind: address already in use' >&2; exit 1; fi ;;
*/hosts/{host}/*) echo '{CAUSE}' >&2; exit 3 ;;
esac
exec {server} "$@"
"#
    )
}

/// Writes the binaries as a later patch release to `release`, with an API server that fails on b. Returns the path of a working API server.
fn release(at: &Local) -> PathBuf {
    let to = at.root("release");
    let good = at.root("good");
    for dir in [&to, &good] {
        fs::create_dir_all(dir).unwrap();
    }
    // The agent runs the script without privileges to read its version, so the wrapped binary must be accessible to all users.
    let top = good.parent().and_then(Path::parent).unwrap();
    fs::set_permissions(top, fs::Permissions::from_mode(0o755)).unwrap();
    let relabel = |binary: &str, to: &Path| {
        relabel(
            &at.programs.join(binary),
            to,
            &format!("v{KUBERNETES}"),
            &format!("v{}", later_patch(KUBERNETES.as_str())),
        );
    };
    let server = good.join("kube-apiserver");
    relabel("kube-apiserver", &server);
    let bad = to.join("kube-apiserver");
    fs::write(&bad, bad_on("b", &server)).unwrap();
    fs::set_permissions(&bad, fs::Permissions::from_mode(0o755)).unwrap();
    for binary in ["kube-controller-manager", "kube-scheduler"] {
        relabel(binary, &to.join(binary));
    }
    for binary in ["kube-apiserver", "kube-controller-manager", "kube-scheduler"] {
        fs::write(to.join(format!("{binary}.sha256")), digest(&to.join(binary))).unwrap();
    }
    server
}

/// Polls `/readyz` of the nodes in a thread. Returns the flag that stops it, the highest number of nodes that were not ready at once,
/// and the thread.
fn watch(nodes: &[&str]) -> (Arc<AtomicBool>, Arc<AtomicUsize>, std::thread::JoinHandle<()>) {
    let (ends, worst) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
    let urls: Vec<_> = nodes.iter().map(|it| Local::url(it, "/readyz")).collect();
    let (end, seen) = (Arc::clone(&ends), Arc::clone(&worst));
    let watching = std::thread::spawn(move || {
        while !end.load(Ordering::Relaxed) {
            let is_away = |url: &&String| {
                let mut curl = Command::new("curl");
                curl.args(["-skf", "-m", "2", "-o", "/dev/null", url]);
                !curl.status().unwrap().success()
            };
            seen.fetch_max(urls.iter().filter(is_away).count(), Ordering::Relaxed);
            // A restart takes seconds.
            std::thread::sleep(Duration::from_millis(400));
        }
    });
    (ends, worst, watching)
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn rolls_back_upgrade_that_does_not_serve() {
        let Some(mut at) = Local::new(&["a", "b", "c"]).await else { return };
        let done = at.converge(false).await;
        Local::steps(&done);
        let good = release(&at);
        at.programs = at.root("release");
        let (current, later) = (KUBERNETES.as_str(), &*later_patch(KUBERNETES.as_str()));
        at.spec.version = later.parse().unwrap();
        let (end, worst, watching) = watch(&["a", "b", "c"]);
        let done = at.converge(false).await;
        end.store(true, Ordering::Relaxed);
        watching.join().unwrap();
        assert_eq!(worst.load(Ordering::Relaxed), 1, "nodes that were away at the same time");
        let stopped = chain(done.stopped.as_ref().unwrap());
        assert!(stopped.contains("the new settings were rolled back on b because"), "{stopped}");
        let (_, quoted) = stopped.split_once("kube-apiserver on b logged").expect(&stopped);
        assert!(quoted.contains("failed to create listener"), "{stopped}");
        let steps: Vec<_> = done.steps.iter().map(|it| it.step.to_string()).collect();
        let is_put_back =
            |it: &String| it.starts_with(&format!("roll back b to Kubernetes {current}"));
        assert!(steps.iter().any(is_put_back), "{steps:?}");
        at.is_ready().await;
        let releases = |at: &Local| {
            ["a", "b", "c"].map(|host| {
                let unit = at.root(host).join("etc/systemd/system/kube-apiserver-prod.service");
                let text = fs::read_to_string(unit).unwrap();
                if text.contains(&format!("/{later}/")) { later } else { current }
            })
        };
        assert_eq!(releases(&at), [later, current, current]);

        // The source is corrected, and the next apply replaces the installed binary.
        fs::copy(&good, at.programs.join("kube-apiserver")).unwrap();
        fs::write(at.programs.join("kube-apiserver.sha256"), digest(&good)).unwrap();
        let done = at.converge(false).await;
        Local::steps(&done);
        assert_eq!(releases(&at), [later; 3]);
        at.is_ready().await;
        assert_eq!(at.drift().await, Vec::<String>::new());
        assert!(!at.root("b").join("etc/kubernetes-prod/previous").exists());

        // An unknown flag is rejected before anything restarts.
        let before = at.processes();
        at.spec.api_server.arguments =
            Arguments::new(Component::ApiServer, vec!["--no-such-flag=1".to_owned()]).unwrap();
        let done = at.converge(false).await;
        let stopped = chain(done.stopped.as_ref().unwrap());
        assert!(stopped.contains("unknown flag: --no-such-flag"), "{stopped}");
        assert_eq!(at.processes(), before);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn recovers_dead_hung_and_lost_nodes() {
        let Some(mut at) = Local::new(&["a", "b"]).await else { return };
        let done = at.converge(false).await;
        Local::steps(&done);
        // The node b loses all its processes and its disk.
        at.kill_all_of("b");
        fs::remove_dir_all(at.root("b")).unwrap();
        let done = at.converge(false).await;
        let steps = Local::steps(&done);
        assert!(steps.iter().any(|it| it == "start the API server of the new node b"), "{steps:?}");
        at.is_ready().await;

        // An administrator edits a file and removes a certificate.
        let policy = at.root("a").join("etc/kubernetes-prod/audit-policy.yaml");
        fs::write(&policy, "edited").unwrap();
        fs::remove_file(at.root("b").join("etc/kubernetes-prod/pki/scheduler.crt")).unwrap();
        let drift = at.drift().await;
        let expected = [
            "a: kube-apiserver-prod.service or a file that it reads was edited",
            "b: scheduler certificate is missing",
        ];
        assert_eq!(drift, expected);
        let before = at.processes();
        let done = at.converge(false).await;
        Local::steps(&done);
        assert_eq!(at.drift().await, Vec::<String>::new());
        assert_eq!(at.processes(), before, "nothing restarts");

        // The frozen process neither responds nor exits on SIGTERM.
        at.freeze("a", "kube-scheduler");
        let done = at.converge(false).await;
        let steps = Local::steps(&done);
        assert_eq!(steps, ["restart kube-scheduler on a: it hangs or fails its health check"]);
        at.is_ready().await;
    }
}
