//! A test of the watchdog of the agent's own services.

use std::fs;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::Duration;

use harness::backend::wait_until;
use harness::processes::until;
use rustix::process::{Pid, Signal, kill_process};

/// Longer than the watchdog of a proxy waits.
const PAUSE: Duration = Duration::from_secs(23);

struct Service {
    process: Child,
    watchdog: Pid,
}

impl Service {
    fn start(settings: &std::path::Path) -> Self {
        let mut command = Command::new(harness::agents::agent());
        let process = command.arg("api-proxy").arg(settings).arg("0").spawn().unwrap();
        let watchdog = until("the watchdog runs", || {
            let arguments = ["-P", &process.id().to_string(), "-f", "^ha-watchdog"];
            let output = Command::new("pgrep").args(arguments).output().ok()?;
            Pid::from_raw(String::from_utf8(output.stdout).ok()?.trim().parse().ok()?)
        });
        Self { process, watchdog }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    fn runs(&mut self) -> bool {
        self.process.try_wait().unwrap().is_none()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // Either process may have exited.
        let _ = kill_process(self.watchdog, Signal::CONT);
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs pgrep")]
fn kills_hung_service_but_not_paused_host() {
    let directory = tempfile::tempdir().unwrap();
    let settings = directory.path().join("settings.json");
    fs::write(&settings, r#"{"servers": [], "endpoint": "127.0.0.1:0", "ca": ""}"#).unwrap();
    let [mut healthy, mut hung, mut paused] = [(); 3].map(|()| Service::start(&settings));

    hung.signal(Signal::STOP);
    kill_process(paused.watchdog, Signal::STOP).unwrap();
    paused.signal(Signal::STOP);
    sleep(PAUSE);
    kill_process(paused.watchdog, Signal::CONT).unwrap();
    sleep(Duration::from_secs(1));
    paused.signal(Signal::CONT);

    wait_until("the hung service is killed", || !hung.runs());
    sleep(Duration::from_secs(2));
    assert!(healthy.runs() && paused.runs());
}
