//! Benchmark of the host layer against OpenSSH with ControlMaster, in turns on the same five hosts. Writes its table into
//! docs/benchmarks.md.
//!
//! `cargo bench --bench hosts` starts the hosts (`harness::lab`), for which it needs root. HA_AGENT_DIRECTORY names the
//! directory with the agents that `scripts/build/agents` builds.
#![cfg(target_os = "linux")]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    dead_code,
    reason = "a program of its own, which uses a part of what benchmarks share"
)]

mod comparison;
mod openssh;
mod report;

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use std::{env, thread};

use ::host::messages::{Artifact, FactsRequest, Member};
use ::host::ssh::{self, Connection, HostKeyPolicy, Key};
use ::host::{self as hosts, Binaries, HostError, Hosts, InstallDirectory, Locked, Origin};
use ::host::{Target, Transport, WaitPolicy};
use futures_util::future::try_join_all;
use harness::lab::{Lab, cgroup, program};
use sha2::{Digest as _, Sha256};
use tokio::runtime::{Builder, Runtime};

use self::comparison::{Row, alternate, load, table, timed};
use self::openssh::OpenSsh;
use self::report::{Result, memory, outcome, report};

const HOSTS: usize = 5;
/// Number of rounds for measurements that include a handshake. `CALLS` and `UPLOADS` are those for calls and uploads.
const COLD: usize = 15;
const CALLS: usize = 200;
const UPLOADS: usize = 5;
/// Size of the uploaded artifact, in bytes.
const SIZE: u64 = 100_000_000;
/// Size of the written file, in bytes.
const FILE: usize = 4096;

const AGENTS: &str = "/usr/local/lib/ha-agent";
const PUT: &str = "/etc/ha-bench";
/// The target of OpenSSH's uploads, on the file system where artifacts are installed.
const UPLOADED: &str = "/usr/local/lib/ha-bench";
const PROJECT: &str = "bench";
const VERSION: &str = "1";
const UNITS: [&str; 4] =
    ["ssh.service", "systemd-networkd.service", "dbus.service", "ha-none.service"];

fn main() -> ExitCode {
    outcome(compare())
}

fn compare() -> Result<()> {
    let load = load()?;
    let lab = Lab::with_plain_hosts(HOSTS).ok_or("there are no hosts to measure with")?;
    let bench = Bench::on(&lab)?;
    let mut rows = bench.beginnings()?;
    rows.extend(bench.calls()?);
    rows.extend(bench.five_at_once()?);
    rows.extend(bench.uploads()?);
    let head = format!(
        "{}, {} cores, {}, load average {load} before it began; {COLD} connections, {CALLS} calls, {UPLOADS} uploads, \
         in turns; medians with their ranges.",
        openssh::version()?,
        thread::available_parallelism()?,
        env::consts::ARCH,
    );
    let table = format!("{head}\n\n{}", table("OpenSSH", &rows)?);
    eprintln!("{table}");
    report("hosts", &table)
}

struct Bench<'a> {
    lab: &'a Lab,
    runtime: Runtime,
    targets: Vec<Target>,
    agent: PathBuf,
    peer: OpenSsh<'a>,
}

impl<'a> Bench<'a> {
    fn on(lab: &'a Lab) -> Result<Self> {
        let connection = Arc::new(Connection {
            user: "root".to_owned(),
            port: 22,
            key: Key::File(lab.key()),
            passphrase: None,
            certificate_file: None,
            known_hosts_files: vec![lab.known_hosts()],
            host_key_alias: None,
            host_key_policy: HostKeyPolicy::Strict,
            sudo_password: None,
            bastions: Vec::new(),
            proxy_command: None,
            connect_timeout: Duration::from_secs(10),
            boot_wait: Duration::ZERO,
            config: None,
            origin: None,
        });
        let target = |host| {
            let transport = Transport::Ssh(ssh::Target {
                address: lab.address(host).to_owned(),
                port: 22,
                user: "root".to_owned(),
                host_key: None,
                previous_host_key: None,
                connection: Arc::clone(&connection),
                install_directory: InstallDirectory::default(),
            });
            Ok(Target { name: lab.hosts[host].name.parse()?, transport })
        };
        let targets = (0..HOSTS).map(target).collect::<Result<_>>()?;
        let agents = Binaries::find()?;
        let agent = agents.of(env::consts::ARCH).ok_or("no agent for this machine")?.path.clone();
        let runtime = Builder::new_multi_thread().enable_all().build()?;
        Ok(Self { lab, runtime, targets, agent, peer: OpenSsh::new(lab, HOSTS, None) })
    }

    fn now<T>(&self, work: impl Future<Output = Result<T, HostError>>) -> Result<T> {
        self.runtime.block_on(work).map_err(|err| format!("{err}: {err:?}").into())
    }

    fn connect(&self, hosts: &Hosts, host: usize) -> Result<hosts::Host> {
        self.now(hosts.connect(&self.targets[host], WaitPolicy::Once))
    }

    /// Measures a new connection up to the first answer, with and without the installation of the agent.
    fn beginnings(&self) -> Result<Vec<Row>> {
        let connect = || timed(|| self.connect(&no_connections(), 0));
        let peer = |command: &str, input| {
            let took = timed(|| self.peer.run(0, command, input));
            self.peer.leave(0)?;
            took
        };
        let install = format!(
            "mkdir {AGENTS}.peer && cd {AGENTS}.peer && cat >new && chmod 0755 new && sync new && mv new agent"
        );
        let [ours, theirs] = alternate(
            COLD,
            [
                &mut || {
                    self.lab.ssh(0, &format!("rm -rf {AGENTS} {AGENTS}.peer"));
                    connect()
                },
                &mut || peer(&install, Some(&self.agent)),
            ],
        )?;
        let first = Row::ms("first contact, agent placed", ours, theirs);
        let [ours, theirs] = alternate(COLD, [&mut || connect(), &mut || peer("true", None)])?;
        Ok(vec![first, Row::ms("connection to a known host", ours, theirs)])
    }

    /// Measures calls on an open connection.
    fn calls(&self) -> Result<Vec<Row>> {
        let host = self.connect(&no_connections(), 0)?;
        let locked = self.now(host.lock("bench", 0))?;
        let mut rows = Vec::new();

        let [ours, theirs] = alternate(
            CALLS,
            [&mut || timed(|| self.now(host.facts(FactsRequest::default()))), &mut || {
                timed(|| self.peer.run(0, "true", None))
            }],
        )?;
        rows.push(Row::ms("call: facts, nothing asked for", ours, theirs));

        let input = self.lab.directory().join("put");
        fs::write(&input, [0; FILE])?;
        let put = |first: u8| {
            let mut content = vec![0; FILE];
            content[0] = first;
            let path = PUT.to_owned();
            let file = hosts::File { path, content, mode: 0o644, ..hosts::File::default() };
            timed(|| self.now(locked.put(file)))
        };
        let (compare, replace) = (
            format!("cmp -s - {PUT}"),
            format!("cat >{PUT}.new && sync {PUT}.new && mv {PUT}.new {PUT}"),
        );
        put(0)?;
        let [ours, theirs] = alternate(
            CALLS,
            [&mut || put(0), &mut || timed(|| self.peer.run(0, &compare, Some(&input)))],
        )?;
        rows.push(Row::ms("call: put, unchanged", ours, theirs));

        let mut number = 0_u8;
        let [ours, theirs] = alternate(
            CALLS,
            [
                &mut || {
                    number = number.wrapping_add(1);
                    put(number)
                },
                &mut || timed(|| self.peer.run(0, &replace, Some(&input))),
            ],
        )?;
        rows.push(Row::ms("call: put, changed", ours, theirs));

        // The hosts use the disk of this machine, so this is also the cost of each fsync there.
        let mut journal = File::create(self.lab.directory().join("journal"))?;
        let mut append = || {
            timed(|| {
                journal.write_all(&[b'x'; 200])?;
                Ok(journal.sync_all()?)
            })
        };
        let [alone] = alternate(CALLS, [&mut append])?;
        rows.push(Row::ms("the disk alone: 200 bytes, fsync", alone, Vec::new()));
        Ok(rows)
    }

    fn five_at_once(&self) -> Result<Vec<Row>> {
        let all = |hosts: &Hosts| {
            let one = async |target| {
                hosts.connect(target, WaitPolicy::Once).await?.facts(request()).await
            };
            self.now(try_join_all(self.targets.iter().map(one)))
        };
        let ask = format!(
            "uname -a; cat /etc/os-release /etc/machine-id /proc/meminfo; ip -o address; df -B1 /; \
             systemctl show {}; ss -Hltn; sha256sum /etc/hostname",
            UNITS.join(" ")
        );
        let peers = || self.peer.run_on_all_hosts(&ask);
        let cold = alternate(
            COLD,
            [&mut || timed(|| all(&no_connections())), &mut || {
                let took = timed(peers);
                (0..HOSTS).try_for_each(|it| self.peer.leave(it))?;
                took
            }],
        )?;
        let open = no_connections();
        let warm = alternate(CALLS / 4, [&mut || timed(|| all(&open)), &mut || timed(peers)])?;
        let [ours, theirs] = cold;
        let cold = Row::ms("facts of five hosts, with handshakes", ours, theirs);
        let [ours, theirs] = warm;
        Ok(vec![cold, Row::ms("facts of five hosts, connected", ours, theirs)])
    }

    /// Measures uploads, and the agent's memory usage.
    fn uploads(&self) -> Result<Vec<Row>> {
        let host = self.connect(&no_connections(), 0)?;
        let before = self.agent_memory("VmRSS")?;
        let locked = self.now(host.lock("bench", 0))?;
        let file = self.lab.directory().join("artifact");
        io::copy(&mut File::open("/dev/urandom")?.take(SIZE), &mut File::create(&file)?)?;
        let digest = Sha256::digest(fs::read(&file)?).to_vec();
        // Sync before each upload, so that it does not pay for flushing the previous one.
        let sync_disks = || program::run("sync", &[]).map(drop);

        let aes = OpenSsh::new(self.lab, HOSTS, Some("aes256-gcm@openssh.com"));
        let upload = |by: &OpenSsh<'_>, and: &str| {
            by.run(0, &format!("rm -f {UPLOADED}"), None)?;
            sync_disks()?;
            timed(|| by.run(0, &format!("cat >{UPLOADED}{and}"), Some(&file)))
        };
        let verify = format!(" && sha256sum {UPLOADED} && sync {UPLOADED}");
        let [ours, cat, cat_aes, verified] = alternate(
            UPLOADS,
            [
                &mut || {
                    self.now(locked.uninstall(PROJECT, VERSION))?;
                    sync_disks()?;
                    timed(|| self.install(&locked, &digest, &file))
                },
                &mut || upload(&self.peer, ""),
                &mut || upload(&aes, ""),
                &mut || upload(&aes, &verify),
            ],
        )?;
        let size = fs::metadata(&self.agent)?.len();
        let megabytes =
            |what, figure| Row { what, unit: "MB", ours: vec![figure], peer: Vec::new() };
        Ok(vec![
            Row::ms("100 MB, next to `cat`", ours.clone(), cat),
            Row::ms("100 MB, next to `cat` with AES", ours.clone(), cat_aes),
            Row::ms("100 MB, next to `cat`, `sha256sum` and `sync` with AES", ours, verified),
            megabytes("agent: size", f64::from(u32::try_from(size)?) / 1e6),
            megabytes("agent: memory, connected", before),
            megabytes("agent: memory after the uploads", self.agent_memory("VmRSS")?),
            megabytes("agent: memory at most", self.agent_memory("VmHWM")?),
        ])
    }

    fn install(&self, locked: &Locked, digest: &[u8], file: &std::path::Path) -> Result<()> {
        let artifact = Artifact {
            project: PROJECT.to_owned(),
            version: VERSION.to_owned(),
            file: PROJECT.to_owned(),
            digest: digest.to_vec().into(),
            members: vec![Member { path: String::new(), name: PROJECT.to_owned() }],
        };
        let is_new = self.now(locked.install(artifact, Origin::File(file)))?;
        if is_new { Ok(()) } else { Err("it was there already".into()) }
    }

    /// Returns the megabytes in a line of `/proc/PID/status` for the largest agent on the first host.
    fn agent_memory(&self, line: &str) -> Result<f64> {
        let mut most = 0.0_f64;
        for process in cgroup::processes(&self.lab.hosts[0].machine) {
            // The process may be the agent of an earlier connection, and may have exited.
            let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
            if status.starts_with("Name:\tha-agent\n") && status.contains(line) {
                most = most.max(memory(&status, line)?);
            }
        }
        Ok(most)
    }
}

fn no_connections() -> Hosts {
    Hosts::new("bench".to_owned(), None)
}

/// Returns a request of the size that a cluster sends to each host.
fn request() -> FactsRequest {
    FactsRequest {
        disks: vec!["/".into()],
        units: UNITS.map(String::from).to_vec(),
        files: vec!["/etc/hostname".into()],
        listeners: true,
        ..FactsRequest::default()
    }
}
