//! The lifecycle of a service: start, stop, crashes and restarts.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use agent_api::service_request::Action;
use agent_api::{FactsRequest, LogsRequest};
use formats::service::{Restart, Signal as UnitSignal};
use harness::agent_client::Agent;
use tokio::time::sleep;

use crate::agent_services::host::{
    Host, TIMEOUT, UNIT, id, is_running, kill, processes, stat, states,
};

#[tokio::test]
async fn starts_and_stops_service() {
    let script =
        "echo \"$GREETING $STATE_DIRECTORY\"; echo to stderr >&2; sleep 600 & exec sleep 600";
    let mut host = Host::with(script, |it| {
        it.environment = BTreeMap::from([("GREETING".to_owned(), "50% of \"$HOME\"".to_owned())]);
        it.state_directories = vec!["a".to_owned()];
        it.runtime_directories = vec!["a".to_owned()];
        it.open_files = Some(99);
    })
    .await;
    assert_eq!(host.states().await, "loaded inactive dead");
    host.act(Action::Stop).await.unwrap();
    let began = Instant::now();
    let unit = host.act(Action::Start).await.unwrap();
    eprintln!("start: {:?}", began.elapsed());
    assert_eq!(states(&unit), "loaded active running");
    assert_eq!((unit.enabled.as_str(), unit.restarts, unit.stale), ("disabled", 0, false));
    assert!(is_running(id(&unit)));
    let limits = fs::read_to_string(format!("/proc/{}/limits", unit.process)).unwrap();
    assert!(limits.lines().any(|it| it.starts_with("Max open files") && it.contains(" 99 ")));
    let root = host.root.display().to_string();
    assert_eq!(host.logs().await, format!("50% of \"$HOME\" {root}/var/lib/a\nto stderr\n"));
    assert!(host.root.join("run/a").is_dir());
    // Starting a running service keeps its process.
    assert_eq!(id(&host.act(Action::Start).await.unwrap()), id(&unit));
    let facts = FactsRequest { units: vec![UNIT.to_owned()], ..FactsRequest::default() };
    let facts = host.agent.client.facts(facts).await.unwrap().into_inner();
    // Only facts describe the process. The shell has replaced itself with `sleep 600`.
    let agent_api::Unit { process_id, started, environment, .. } = facts.units[0].clone();
    assert!(process_id.contains(&format!("/{}/", unit.process)), "{process_id}");
    assert!((0..60_000_000_000).contains(&(facts.clock - started)), "{started}");
    assert_eq!(environment["RUNTIME_DIRECTORY"].len(), 32, "a digest in place of the value");
    let arguments = vec!["600".to_owned()];
    let agent_api::Unit { cpu_milliseconds, read_bytes, .. } = facts.units[0];
    let unit = agent_api::Unit { cpu_milliseconds, read_bytes, ..unit };
    let expected = agent_api::Unit { arguments, process_id, started, environment, ..unit };
    assert_eq!((facts.systemd, facts.units), (false, vec![expected]));
    assert_eq!(host.running().len(), 3, "a supervisor, the program, and what it started");

    let began = Instant::now();
    let unit = host.act(Action::Stop).await.unwrap();
    eprintln!("stop: {:?}", began.elapsed());
    assert_eq!((states(&unit).as_str(), unit.process), ("loaded inactive dead", 0));
    assert_eq!(host.running(), Vec::<i32>::new());
    assert!(!host.root.join("run/a").exists() && host.root.join("var/lib/a").is_dir());
    assert_eq!(zombies(&host), 0);
}

/// Counts the agent's children that have exited but were not reaped.
fn zombies(host: &Host) -> usize {
    let agent = host.agent.process.id().unwrap().cast_signed();
    let is_left = |id: &i32| stat(*id).is_some_and(|it| it == ("Z".to_owned(), agent));
    processes().iter().filter(|it| is_left(it)).count()
}

#[tokio::test]
async fn raises_pause_after_crashes() {
    let mut host = Host::with("date +%s%3N; sleep 0.15; exit 7", |it| {
        it.restart_delay = Duration::from_millis(100);
    })
    .await;
    host.act(Action::Start).await.unwrap();
    let unit = host.until(|it| it.restarts == 3 && it.active == "active").await;
    assert!(!unit.stale);
    let logs = host.logs().await;
    let starts: Vec<u64> = logs.lines().filter_map(|it| it.parse().ok()).collect();
    let intervals: Vec<_> = starts.windows(2).map(|it| it[1] - it[0]).collect();
    // Each run takes 150 ms.
    assert!(intervals[0] >= 240 && intervals[1] >= 340 && intervals[2] >= 540, "{intervals:?}");
    assert!(logs.contains("ha-agent: a.service has ended: exit status 7\n"), "{logs}");
    let unit = host.until(|it| it.sub == "auto-restart").await;
    assert_eq!((states(&unit).as_str(), unit.process), ("loaded activating auto-restart", 0));
    // An explicit start does not wait for the restart delay.
    host.act(Action::Start).await.unwrap();
    host.act(Action::Stop).await.unwrap();
    assert_eq!(host.states().await, "loaded inactive dead");
    assert_eq!(host.running(), Vec::<i32>::new());
}

#[tokio::test]
async fn restarts_killed_process() {
    let mut host = Host::with("sleep 600 & sleep 600", |_| ()).await;
    let first = host.act(Action::Start).await.unwrap();
    for restarts in 1..=3 {
        kill(id(&host.observe().await));
        let unit = host.until(|it| it.restarts == restarts && it.active == "active").await;
        assert_ne!(unit.process, first.process);
        assert_eq!(host.running().len(), 4, "processes of the previous run remain");
    }
    host.act(Action::Stop).await.unwrap();
    assert_eq!(host.running(), Vec::<i32>::new());
}

#[tokio::test]
async fn ends_service_with_supervisor() {
    let mut host = Host::with("sleep 600 & exec sleep 600", |_| ()).await;
    let unit = host.act(Action::Start).await.unwrap();
    kill(host.supervisor());
    let began = Instant::now();
    while is_running(id(&unit)) {
        assert!(began.elapsed() < TIMEOUT);
        sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(host.states().await, "loaded failed failed");
    assert_eq!(host.running().len(), 1, "the program's child remains until the next start");
    assert_eq!(states(&host.act(Action::Start).await.unwrap()), "loaded active running");
    assert_eq!(host.running().len(), 3);
    kill(host.supervisor());
    host.until(|it| it.active == "failed").await;
    host.act(Action::Stop).await.unwrap();
    assert_eq!(host.running(), Vec::<i32>::new());
    assert_eq!(states(&host.act(Action::ResetFailed).await.unwrap()), "loaded inactive dead");
    assert_eq!(zombies(&host), 0);
}

#[tokio::test]
async fn keeps_service_after_agent() {
    let mut host = Host::with("exec sleep 600", |_| ()).await;
    let unit = host.act(Action::Start).await.unwrap();
    host.agent.process.kill().await.unwrap();
    host.agent = Agent::start(&host.root).await;
    host.claim = host.agent.lock("test").await;
    assert_eq!(host.observe().await, unit);
    let again = host.act(Action::Restart).await.unwrap();
    assert_ne!(again.process, unit.process);
    host.act(Action::Stop).await.unwrap();
    assert_eq!(host.running(), Vec::<i32>::new());
}

#[tokio::test]
async fn kills_hung_service() {
    let script = "trap 'echo asked' TERM; while :; do sleep 0.05; done";
    let mut host = Host::with(script, |it| {
        it.stop_timeout = Duration::from_millis(500);
        it.stop_post = vec![["/bin/sh", "-c", "echo after"].map(str::to_owned).to_vec()];
    })
    .await;
    host.act(Action::Start).await.unwrap();
    let began = Instant::now();
    let unit = host.act(Action::Stop).await.unwrap();
    assert!((500..5000).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    assert_eq!(states(&unit), "loaded failed failed");
    let logs = host.logs().await;
    assert!(logs.contains("asked\nafter\n"), "{logs}");
    assert!(logs.contains("the process did not exit within 500ms and was killed\n"), "{logs}");
    assert_eq!(host.running(), Vec::<i32>::new());
}

#[tokio::test]
async fn ends_hung_service_before_its_time() {
    let mut host = Host::with("trap '' TERM; while :; do sleep 0.05; done", |it| {
        it.stop_timeout = Duration::from_mins(2);
    })
    .await;
    host.act(Action::Start).await.unwrap();
    // `End` returns within the call's timeout, which is far below the unit's stop timeout.
    host.act(Action::End).await.unwrap();
    assert_eq!(host.running(), Vec::<i32>::new());
}

#[tokio::test]
async fn sends_chosen_stop_signal() {
    let mut host = Host::with("trap 'echo by INT; exit' INT; while :; do sleep 0.05; done", |it| {
        it.stop_signal = UnitSignal::Int;
    })
    .await;
    host.act(Action::Start).await.unwrap();
    assert_eq!(states(&host.act(Action::Stop).await.unwrap()), "loaded inactive dead");
    assert!(host.logs().await.starts_with("by INT\n"));
}

#[tokio::test]
async fn accepts_clean_exit() {
    let mut host = Host::with("sleep 0.3", |it| it.restart = Restart::OnFailure).await;
    host.act(Action::Start).await.unwrap();
    host.until(|it| it.active == "inactive").await;
    let began = Instant::now();
    while !host.running().is_empty() {
        assert!(began.elapsed() < TIMEOUT);
        sleep(Duration::from_millis(5)).await;
    }
    // A service that dies from a signal is restarted, also after SIGTERM.
    for signal in ["KILL", "TERM"] {
        host.write(&format!("sleep 0.2; kill -{signal} $$"), |it| it.restart = Restart::OnFailure);
        host.act(Action::Start).await.unwrap();
        host.until(|it| it.restarts > 1).await;
        host.act(Action::Stop).await.unwrap();
    }
}

#[tokio::test]
async fn rotates_full_log() {
    let script = "yes 0123456789012345678901234567890123456789 | head -c 25000000; echo; echo end; \
                  exec sleep 600";
    let mut host = Host::with(script, |_| ()).await;
    host.act(Action::Start).await.unwrap();
    let began = Instant::now();
    while !host.logs().await.ends_with("\nend\n") {
        assert!(began.elapsed() < TIMEOUT);
        sleep(Duration::from_millis(20)).await;
    }
    let dir = host.root.join("var/log/ha");
    let length = |name: &str| fs::metadata(dir.join(name)).unwrap().len();
    assert!((10 << 20..11 << 20).contains(&length("a.log.1")));
    assert!(length("a.log") < 11 << 20);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 2);
    let request = LogsRequest { unit: UNIT.to_owned(), lines: 1000 };
    let text = host.agent.client.logs(request).await.unwrap().into_inner().text;
    assert!(text.len() <= 64 << 10 && text.starts_with(b"0123456789"));
    host.act(Action::Stop).await.unwrap();
}
