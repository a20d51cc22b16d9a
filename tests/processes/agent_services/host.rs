//! A local host with one service, and helpers to inspect its processes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use agent_api::service_request::Action;
use agent_api::{Claim, LogsRequest, ServiceRequest, Unit};
use formats::service::{Definition, Secrets, Service, render, render_environment};
use harness::agent_client::Agent;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::time::sleep;
use tonic::Status;

pub(crate) const UNIT: &str = "a.service";
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);
/// Longer than the supervisor watches a new process before it counts as started.
pub(crate) const PAST_STARTUP: Duration = Duration::from_millis(200);

/// A local host in a temporary directory. Its remaining processes are killed when it is dropped.
pub(crate) struct Host {
    _directory: TempDir,
    pub(crate) root: PathBuf,
    pub(crate) agent: Agent,
    pub(crate) claim: Claim,
}

impl Host {
    pub(crate) async fn new() -> Self {
        Self::below("").await
    }

    pub(crate) async fn below(path: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // Removes the trailing `/` that joining an empty path adds.
        let root: PathBuf = dir.path().join(path).components().collect();
        fs::create_dir_all(root.join("etc/systemd/system")).unwrap();
        let mut agent = Agent::start(&root).await;
        let claim = agent.lock("test").await;
        Self { _directory: dir, root, agent, claim }
    }

    /// Creates a host whose service is a shell script.
    pub(crate) async fn with(script: &str, change: impl FnOnce(&mut Service)) -> Self {
        let host = Self::new().await;
        host.write(script, change);
        host
    }

    pub(crate) fn write(&self, script: &str, change: impl FnOnce(&mut Service)) {
        let mut service = Service {
            arguments: vec!["-c".to_owned(), script.to_owned()],
            restart_delay: Duration::from_millis(10),
            working_directory: Some(self.root.to_str().unwrap().to_owned()),
            ..Service::new("a", "A service", "/bin/sh")
        };
        change(&mut service);
        let definition = Definition::new(service).unwrap();
        fs::write(self.unit(), render(&definition)).unwrap();
        let environment = self.unit().with_extension("env");
        fs::write(environment, render_environment(&definition, &Secrets::default())).unwrap();
    }

    pub(crate) fn unit(&self) -> PathBuf {
        self.root.join("etc/systemd/system").join(UNIT)
    }

    pub(crate) async fn act(&mut self, action: Action) -> Result<Unit, Status> {
        let unit = if action == Action::ReadUnits { "" } else { UNIT }.to_owned();
        let (claim, action) = (Some(self.claim.clone()), action.into());
        let request = ServiceRequest { claim, action, unit, limit: 20 };
        let reply = self.agent.client.service(request).await?.into_inner();
        Ok(reply.unit.unwrap_or_default())
    }

    pub(crate) async fn observe(&mut self) -> Unit {
        self.act(Action::Observe).await.unwrap()
    }

    pub(crate) async fn states(&mut self) -> String {
        states(&self.observe().await)
    }

    pub(crate) async fn until(&mut self, condition: impl Fn(&Unit) -> bool) -> Unit {
        let began = Instant::now();
        loop {
            let unit = self.observe().await;
            if condition(&unit) {
                return unit;
            }
            assert!(began.elapsed() < TIMEOUT, "still {unit:?}\n{}", self.logs().await);
            sleep(Duration::from_millis(5)).await;
        }
    }

    pub(crate) async fn logs(&mut self) -> String {
        let request = LogsRequest { unit: UNIT.to_owned(), lines: 0 };
        let text = self.agent.client.logs(request).await.unwrap().into_inner().text;
        String::from_utf8(text.to_vec()).unwrap()
    }

    /// Returns the supervisor's process ID, from its state file.
    pub(crate) fn supervisor(&self) -> i32 {
        supervisor(&self.root.join("var/lib/ha-agent/supervise").join(format!("{UNIT}.state")))
            .unwrap()
    }

    /// Lists the processes, except the agent, that have the host's directory in their arguments or as their working directory.
    pub(crate) fn running(&self) -> Vec<i32> {
        let agent = self.agent.process.id().unwrap_or_default().cast_signed();
        let is_ours = |id: &i32| {
            let arguments = fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
            let root = self.root.to_str().unwrap();
            String::from_utf8_lossy(&arguments).contains(root)
                || fs::read_link(format!("/proc/{id}/cwd")).is_ok_and(|it| it == self.root)
        };
        processes().into_iter().filter(|it| *it != agent && is_ours(it)).collect()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        for id in self.running() {
            let _ = kill_process(Pid::from_raw(id).unwrap(), Signal::KILL);
        }
    }
}

pub(crate) fn states(unit: &Unit) -> String {
    format!("{} {} {}", unit.load, unit.active, unit.sub)
}

pub(crate) fn supervisor(state: &Path) -> Option<i32> {
    fs::read_to_string(state).ok()?.split('\t').nth(1)?.parse().ok()
}

pub(crate) fn processes() -> Vec<i32> {
    let entries = fs::read_dir("/proc").unwrap().flatten();
    entries.filter_map(|it| it.file_name().to_str()?.parse().ok()).collect()
}

/// Returns the state and the parent of a process: the third and fourth fields of proc_pid_stat(5).
pub(crate) fn stat(id: i32) -> Option<(String, i32)> {
    let text = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    let mut fields = text.rsplit_once(')')?.1.split_whitespace();
    Some((fields.next()?.to_owned(), fields.next()?.parse().ok()?))
}

pub(crate) fn is_running(id: i32) -> bool {
    stat(id).is_some_and(|it| it.0 != "Z")
}

pub(crate) fn kill(id: i32) {
    kill_process(Pid::from_raw(id).unwrap(), Signal::KILL).unwrap();
}

pub(crate) fn id(unit: &Unit) -> i32 {
    unit.process.cast_signed()
}
