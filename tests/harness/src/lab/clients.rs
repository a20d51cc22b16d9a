//! Kubernetes clients on the real client-go: writers, informers, and probes of both controllers. See `tests/tools/clients`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::LazyLock;

use rustix::process::Pid;
use serde::Deserialize;

use crate::lab::program::run;
use crate::paths;

/// The place from which clients reach the API.
#[derive(Clone, Debug)]
pub enum Place {
    /// This machine, through the endpoint.
    Outside,
    /// The network of the pod with this process, through the Service `kubernetes`. These clients only write and watch.
    Pod(Pid),
    /// The kubelet of this node, which must run the pod `on-<node>`. `watches` is the time in which it reports a change of that pod.
    Kubelet(&'static str),
}

/// The running clients. Dropping this value stops them.
pub struct Clients {
    process: Child,
    output: BufReader<ChildStdout>,
}

/// The measurements of one period. Times are in seconds.
#[derive(Clone, Debug, Deserialize)]
pub struct Lap {
    /// The number of writes that began.
    pub writes: usize,
    /// The number of those that failed.
    pub failed: usize,
    /// The number of acknowledged writes that a later write found missing, since the previous lap.
    pub lost: usize,
    /// The time from the beginning of the lap to the beginning of the last write that failed.
    pub last_failure: f64,
    /// The error of that write.
    pub last_error: String,
    /// The longest time without progress, for each kind of client.
    pub pauses: Pauses,
}

/// The longest time for which one client of each kind made no progress.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pauses {
    /// The time between two successful writes of a writer.
    pub writers: f64,
    /// The time between two events of an informer.
    pub watches: f64,
    /// The time in which a change of a Deployment reaches its status.
    pub controller_manager: f64,
    /// The time in which a new pod is found to fit no node.
    pub scheduler: f64,
}

/// Returns the path of the clients' program, and builds it if necessary.
pub fn program() -> &'static str {
    static PATH: LazyLock<String> =
        LazyLock::new(|| run(&paths::script("lab/clients"), &[]).unwrap());
    PATH.trim()
}

/// Deletes the objects of earlier clients, which grow with each run. No clients may be running.
pub fn delete_leftovers(kubeconfig: &Path) {
    run(program(), &["-clear", kubeconfig.to_str().unwrap()]).unwrap();
}

impl Clients {
    /// Starts the clients, and waits until all of them work.
    pub fn start(kubeconfig: &Path, place: &Place) -> Self {
        Self::start_with(kubeconfig, place, &[])
    }

    /// Starts the same clients on this machine, with a third of the writes. Their pauses are accurate only to a second.
    pub fn start_slowly(kubeconfig: &Path) -> Self {
        Self::start_with(kubeconfig, &Place::Outside, &["-slow"])
    }

    fn start_with(kubeconfig: &Path, place: &Place, options: &[&str]) -> Self {
        let program = program();
        let mut command =
            Command::new(if matches!(place, Place::Pod(_)) { "nsenter" } else { program });
        match place {
            Place::Outside => &mut command,
            Place::Pod(process) => command.args([
                "--net",
                &format!("--target={process}"),
                program,
                "-server=https://10.96.0.1",
            ]),
            Place::Kubelet(node) => command.args(["-node", node]),
        };
        command.args(options).arg(kubeconfig).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap());
        let mut clients = Self { process, output };
        assert_eq!(clients.line(), "ready\n");
        clients
    }

    /// Begins a new lap, and returns the previous one once its writes have ended.
    pub fn lap(&mut self) -> Lap {
        self.split_lap();
        self.finish_lap()
    }

    /// Ends the lap without waiting for its writes. [`Self::finish_lap`] must follow.
    pub fn split_lap(&mut self) {
        writeln!(self.process.stdin.as_mut().unwrap()).unwrap();
    }

    /// Returns the lap that [`Self::split_lap`] has ended.
    pub fn finish_lap(&mut self) -> Lap {
        serde_json::from_str(&self.line()).unwrap()
    }

    /// Waits until every client has made progress again, so that the lap has the whole of each pause. Gives up after a minute.
    pub fn await_progress(&mut self) {
        writeln!(self.process.stdin.as_mut().unwrap(), "await").unwrap();
        self.line();
    }

    /// Returns the ID of the clients' process.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Stops the clients, which closes their connections.
    pub fn stop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        line
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.stop();
    }
}
