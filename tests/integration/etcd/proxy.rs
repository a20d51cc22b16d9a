//! The agent's etcd proxy in front of real members, with `etcdctl` as its client.

use std::fs;
use std::io::{BufRead as _, BufReader, Lines};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use formats::etcd_proxy::{SERVER_NAME, STATUS_SOCKET, Settings, Status};
use harness::agents::agent;
use harness::engine::Engine;
use harness::local_etcd::Local;
use harness::processes::{Daemon, stdout_of, until};
use rustix::process::{Signal, kill_process};

const THREE: [&str; 3] = ["a", "b", "c"];
const FILES: [&str; 3] = ["ca.crt", "server.crt", "server.key"];

/// A proxy that prefers the members in the order of their names. It has its own copy of the credentials.
struct Proxy<'a> {
    on: &'a Local,
    _process: Daemon,
}

/// A client that watches the key `watched`.
struct Watch(Child, Lines<BufReader<ChildStdout>>);

fn socket(on: &Local, member: &str) -> SocketAddr {
    format!("{}:2379", on.address(member)).parse().unwrap()
}

fn signal(on: &Local, members: &[&str], signal: Signal) {
    for process in members.iter().flat_map(|it| on.processes(it, "etcd")) {
        kill_process(process, signal).unwrap();
    }
}

impl<'a> Proxy<'a> {
    fn configure(on: &'a Local, members: &[&str]) -> Self {
        fs::create_dir(on.path("proxy")).unwrap();
        for file in FILES {
            fs::copy(on.root("a").join("etc/etcd-prod").join(file), on.path(file)).unwrap();
            fs::copy(on.path(file), on.path("proxy").join(file)).unwrap();
        }
        let members = members.iter().map(|it| socket(on, it)).collect();
        let settings =
            Settings { members, credentials: FILES.map(str::to_owned), agent: String::new() };
        fs::write(on.path("proxy/settings.json"), serde_json::to_vec(&settings).unwrap()).unwrap();
        Self::start(on)
    }

    fn start(on: &'a Local) -> Self {
        let mut command = Command::new(agent());
        command.args(["etcd-proxy", "settings.json", "."]).current_dir(on.path("proxy"));
        let proxy = Self { on, _process: Daemon::start(&mut command) };
        proxy.until("the proxy has reached every member", Status::is_proven);
        proxy
    }

    #[track_caller]
    fn until(&self, what: &str, holds: impl Fn(&Status) -> bool) -> Status {
        let status = || {
            let socket = UnixStream::connect(self.on.path("proxy").join(STATUS_SOCKET)).ok()?;
            serde_json::from_reader(socket).ok().filter(&holds)
        };
        until(what, status)
    }

    /// Returns a client that trusts the CA, but has no certificate.
    fn anonymous(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.on.programs.join("etcdctl"));
        command
            .arg(format!("--endpoints=unixs://proxy/{SERVER_NAME}"))
            .current_dir(self.on.path(""));
        command.args(["--cacert=ca.crt", "--command-timeout=3s"]).args(arguments);
        command
    }

    fn client(&self, arguments: &[&str]) -> Command {
        self.anonymous(&[&["--cert=server.crt", "--key=server.key"], arguments].concat())
    }

    fn watch(&self) -> Watch {
        let mut process =
            self.client(&["watch", "watched", "--rev=1"]).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Watch(process, lines)
    }

    /// Writes a value through the proxy, and waits until the watch has seen it.
    fn is_watched(&self, watch: &mut Watch, value: &str) {
        until("a write", || {
            self.client(&["put", "watched", value]).output().unwrap().status.success().then_some(())
        });
        assert!(watch.1.any(|it| it.unwrap() == value));
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

mod ci {
    use super::*;

    #[test]
    fn cuts_connections_only_for_better_member() {
        let Some(on) = Local::new(Engine::Terraform) else { return };
        // The timeout rules out an election during the common pause.
        on.spec(&THREE, "election_timeout = \"3s\"\n  heartbeat_interval = \"100ms\"");
        on.apply();
        let proxy = Proxy::configure(&on, &THREE);
        let mut watch = proxy.watch();
        proxy.is_watched(&mut watch, "first");
        assert!(!proxy.anonymous(&["get", "watched"]).output().unwrap().status.success());

        // The checks fail without their key, so no member is known to be better, not even than a frozen one.
        fs::rename(on.path("proxy/server.key"), on.path("proxy/gone")).unwrap();
        proxy.until("no member passes", |it| it.passing().is_empty());
        proxy.is_watched(&mut watch, "without checks");
        fs::rename(on.path("proxy/gone"), on.path("proxy/server.key")).unwrap();
        proxy.until("all members pass", |it| it.passing().len() == 3);
        let cut = proxy.until("a status", |_| true).cut;
        assert_eq!(cut, 0);

        signal(&on, &THREE, Signal::STOP);
        sleep(Duration::from_secs(2));
        signal(&on, &THREE, Signal::CONT);
        proxy.is_watched(&mut watch, "after the pause");
        assert_eq!(proxy.until("all members pass", |it| it.passing().len() == 3).cut, 0);

        // With the default election timeout, this pause would cost a member its connections.
        signal(&on, &["a"], Signal::STOP);
        sleep(Duration::from_secs(2));
        signal(&on, &["a"], Signal::CONT);
        assert_eq!(proxy.until("all members pass", |it| it.passing().len() == 3).cut, 0);

        signal(&on, &["a"], Signal::STOP);
        proxy.until("the watch is cut", |it| 0 < it.cut);
        proxy.is_watched(&mut watch, "without a");
        signal(&on, &["a"], Signal::CONT);
        proxy.until("a passes again", |it| it.passing().len() == 3);
    }

    #[test]
    fn follows_members_across_restart_and_serves_during_alarm() {
        let Some(on) = Local::new(Engine::Terraform) else { return };
        let settings = "quota_backend_bytes = 16777216\n  defragmentation = { automatic = false }";
        on.spec(&["a"], settings);
        on.apply();
        let proxy = Proxy::configure(&on, &["a"]);
        on.spec(&THREE, settings);
        on.apply();
        proxy.until("the new members pass", |it| it.passing().len() == 3);
        let stored = || fs::read_to_string(on.path("proxy/members.json")).ok();
        until("the members are stored", || {
            stored().filter(|it| it.contains(&on.address("b")) && it.contains(&on.address("c")))
        });

        fs::write(on.path("value"), vec![b'x'; 1 << 20]).unwrap();
        until("the quota is exhausted", || {
            let put = proxy
                .client(&["put", "large"])
                .stdin(fs::File::open(on.path("value")).unwrap())
                .output()
                .unwrap();
            String::from_utf8_lossy(&put.stderr).contains("database space exceeded").then_some(())
        });
        drop(proxy);
        let proxy = Proxy::start(&on);
        signal(&on, &["a"], Signal::STOP);
        proxy.until("only the new members pass", |it| {
            it.passing() == [socket(&on, "b"), socket(&on, "c")]
        });
        assert_eq!(stdout_of(&mut proxy.client(&["del", "large"])), "1");
    }
}
