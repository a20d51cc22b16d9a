//! A lab: containers that act as hosts on a private network, and helpers that inspect them.

pub mod availability;
pub mod cgroup;
pub mod claim;
pub mod clients;
pub mod cluster;
pub mod control_plane;
pub mod endpoint;
pub mod faults;
pub mod host;
pub mod kubeadm;
pub mod matrix;
pub mod migration;
pub mod network;
pub mod nodes;
pub mod program;
pub mod redundancy;
pub mod stacked;
mod verbs;
pub mod virtual_machine;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread;
use std::time::Duration;

use rustix::process::Pid;

use self::claim::Claim;
use self::host::{Host, LabContext, SUITE};
use self::program::{run, text};
use crate::processes::within;
use crate::{paths, skipped, spare_disk};

/// The password of `opspw`, which its sudo asks for.
pub const PASSWORD: &str = "lab-password";
/// A shell command that prints the password without containing it. Tests in other labs search all command lines of this machine for it.
pub const ECHO_PASSWORD: &str = "echo lab-pass''word";

/// Timeout for booting. Five hosts need three to five seconds on two idle cores.
const BOOT_TIMEOUT: Duration = Duration::from_secs(90);

/// The last octet of the first host's address.
const FIRST_OCTET: usize = 10;

/// Hosts `h0`, `h1`, … that answer SSH. Dropping the lab removes them.
pub struct Lab {
    /// The machines.
    pub hosts: Vec<Host>,
    /// The settings that the machines share.
    pub layout: LabContext,
    claim: Claim,
}

impl Lab {
    /// Starts hosts with HAProxy and keepalived installed, and waits for SSH. If this machine cannot run a lab, records why and returns
    /// `None`, as all constructors do.
    pub fn with_hosts(count: usize) -> Option<Self> {
        or_skip(Self::new(SUITE, count, &["balancers", "base"]))
    }

    /// Starts hosts that do not have HAProxy and keepalived, but can install them.
    pub fn with_packages(count: usize) -> Option<Self> {
        Self::with_packages_of(SUITE, count)
    }

    /// Like [`Self::with_packages`], with another suite of Debian or Ubuntu.
    pub fn with_packages_of(suite: &'static str, count: usize) -> Option<Self> {
        or_skip(Self::new(suite, count, &["packages", "base"]))
    }

    /// Starts hosts with the package managers of RPM distributions, and the tools that build packages for them.
    pub fn with_rpm(count: usize) -> Option<Self> {
        or_skip(Self::new(SUITE, count, &["rpm", "base"]))
    }

    /// Starts hosts that have HAProxy and keepalived, and can install containerd and run containers.
    pub fn with_nodes(count: usize) -> Option<Self> {
        or_skip(Self::new(SUITE, count, &["nodes", "base"]))
    }

    /// Like [`Self::with_nodes`], with `docker-registry`, `tinyproxy` and `ufw` installed but not enabled.
    pub fn with_services(count: usize) -> Option<Self> {
        Self::with_layer_of("lab/services", "nodes", count)
    }

    /// Like [`Self::with_nodes`], with Docker and systemd-resolved installed but not enabled.
    pub fn with_used_hosts(count: usize) -> Option<Self> {
        Self::with_layer_of("lab/used-hosts", "nodes", count)
    }

    /// Like [`Self::with_packages`], with needrestart in automatic mode, and the installed libc as a package in `/srv/libc6.deb`.
    pub fn with_needrestart(count: usize) -> Option<Self> {
        Self::with_layer_of("lab/needrestart", "packages", count)
    }

    /// Like [`Self::with_hosts`], with firewalld installed but not enabled.
    pub fn with_firewalld(count: usize) -> Option<Self> {
        Self::with_layer_of("lab/firewalld", "balancers", count)
    }

    /// Starts hosts with the layer whose path a script prints, on top of the layer `below`.
    fn with_layer_of(script: &str, below: &str, count: usize) -> Option<Self> {
        or_skip(run(&paths::script(script), &[]).and_then(|path| {
            let layer = path.trim().rsplit('/').next().unwrap();
            Self::new(SUITE, count, &[layer, below, "base"])
        }))
    }

    /// Starts hosts without HAProxy and keepalived.
    pub fn with_plain_hosts(count: usize) -> Option<Self> {
        or_skip(Self::new(SUITE, count, &["base"]))
    }

    /// Starts one host with Debian 13 that has both sudo-rs and sudo.
    pub fn with_sudo_rs() -> Option<Self> {
        or_skip(Self::new("trixie", 1, &["sudo_rs", "base"]))
    }

    fn new(suite: &'static str, count: usize, layers: &[&str]) -> Result<Self, String> {
        if !rustix::process::geteuid().is_root() {
            return Err("the lab needs root".into());
        }
        // The script prints the path of the image, and builds it only if it is missing.
        let image = &paths::script("lab/image");
        let image = run(image, &[&[suite], layers].concat())?;
        let image = Path::new(image.trim());
        let layers: Vec<_> = layers.iter().map(|it| image.join(it).display().to_string()).collect();

        let claim = Claim::new(&image.with_file_name("lab-runs"))?;
        let lab = claim.name();
        let address = |number| claim.address(FIRST_OCTET + number);
        let directory = claim.directory().join("hosts");
        // `Claim::clean` unmounts a spare disk, like every mount in the lab's directory.
        spare_disk::create_directory(&directory);
        let host = |number| Host::new(number, &lab, address(number), &directory);
        let hosts: Vec<_> = (0..count).map(host).collect();
        let names: Vec<_> =
            hosts.iter().map(|it| format!("{} {}\n", it.address, it.name)).collect();
        let names = format!("127.0.0.1 localhost\n{}", names.concat());
        let gateway = claim.address(1);
        let (layers, public_key) = (layers.join(":"), String::new());
        let layout = LabContext { suite, layers, public_key, names, lab, gateway };
        // From here on, dropping the lab cleans up after a failure.
        let mut lab = Self { hosts, layout, claim };
        lab.prepare()?;
        for host in &lab.hosts {
            host.start(&lab.layout);
        }
        // This machine can run a lab, so a failure from here on fails the test instead of skipping it.
        (0..count).for_each(|it| lab.answers(it).unwrap());
        Ok(lab)
    }

    fn prepare(&mut self) -> Result<(), String> {
        let key = self.key().display().to_string();
        crate::lab::program::run(
            "ssh-keygen",
            &["-q", "-t", "ed25519", "-N", "", "-C", "lab", "-f", &key],
        )?;
        self.layout.public_key = fs::read_to_string(self.key().with_extension("pub")).unwrap();
        network::create(&self.claim)?;
        thread::scope(|scope| {
            let layout = &self.layout;
            let build = |host| scope.spawn(move || Host::build(host, layout));
            let builds: Vec<_> = self.hosts.iter().map(build).collect();
            builds.into_iter().try_for_each(|it| it.join().unwrap())
        })?;
        self.write_known_hosts();
        Ok(())
    }

    /// Returns the address of this machine in the network of the lab.
    pub fn gateway(&self) -> &str {
        &self.layout.gateway
    }

    /// Returns the name of the lab. It is the name of its bridge, and the prefix of all other names that it uses on this machine.
    pub fn name(&self) -> &str {
        &self.layout.lab
    }

    /// Returns the directory with the lab's files.
    pub fn directory(&self) -> &Path {
        self.claim.directory()
    }

    /// Returns the path of the private key that every user of every host accepts.
    pub fn key(&self) -> PathBuf {
        self.directory().join("key")
    }

    /// Returns the path of the `known_hosts` file with the current host keys.
    pub fn known_hosts(&self) -> PathBuf {
        self.directory().join("known_hosts")
    }

    /// Writes `known_hosts` with the keys that the hosts have now.
    pub fn write_known_hosts(&self) {
        let lines: String = self.hosts.iter().map(Host::known_hosts_line).collect();
        fs::write(self.known_hosts(), lines).unwrap();
    }

    /// Returns the IP address of a host.
    pub fn address(&self, host: usize) -> &str {
        &self.hosts[host].address
    }

    /// Returns an address in the lab's network that no host has, for use as a virtual IP.
    pub fn virtual_ip(&self) -> String {
        self.claim.address(200)
    }

    /// Returns those of `hosts` that have `address`. A host that is off has no address.
    pub fn holders(&self, address: &str, hosts: &[usize]) -> Vec<usize> {
        let command = format!("ip -brief address show | grep -c -F ' {address}/' || true");
        let has = |host: &&usize| {
            let output = self.ssh_as("root", **host, &command);
            String::from_utf8_lossy(&output.stdout).trim() == "1"
        };
        hosts.iter().filter(has).copied().collect()
    }

    /// Runs a command on a host as a user, by the SSH client of this machine. Status 255 means that SSH failed.
    pub fn ssh_as(&self, user: &str, host: usize, command: &str) -> Output {
        self.ssh_command(user, host, command).output().unwrap()
    }

    /// Returns the command that [`Self::ssh_as`] runs.
    pub fn ssh_command(&self, user: &str, host: usize, command: &str) -> Command {
        let mut ssh = Command::new("timeout");
        ssh.args(["120", "ssh", "-F", "none", "-o", "BatchMode=yes", "-o", "LogLevel=ERROR"]);
        ssh.args(["-o", "ConnectTimeout=3", "-o", "ServerAliveInterval=2"]);
        ssh.args(["-o", "IdentitiesOnly=yes", "-o", "StrictHostKeyChecking=yes"]);
        // The default takes several times as long.
        ssh.args(["-o", "KexAlgorithms=curve25519-sha256"]);
        ssh.arg("-i").arg(self.key());
        ssh.arg("-o").arg(format!("UserKnownHostsFile={}", self.known_hosts().display()));
        ssh.arg(format!("{user}@{}", self.address(host))).arg(command);
        ssh.stdin(std::process::Stdio::null());
        ssh
    }

    /// Runs a command as root, and returns its output. It must succeed.
    pub fn ssh(&self, host: usize, command: &str) -> String {
        let output = self.ssh_as("root", host, command);
        assert!(output.status.success(), "h{host}: `{command}`: {}", text(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the private dirty memory of a host's processes, in KiB. Pages of shared files are not counted.
    pub fn memory(&self, host: usize) -> u64 {
        let all = cgroup::processes(&self.hosts[host].machine);
        let text = all.iter().map(|it| fs::read_to_string(format!("/proc/{it}/smaps_rollup")));
        let text: String = text.map(Result::unwrap_or_default).collect();
        let own = text.lines().filter_map(|it| it.strip_prefix("Private_Dirty:"));
        own.filter_map(|it| it.trim().strip_suffix(" kB")?.parse::<u64>().ok()).sum()
    }

    /// Returns the ID and the command line of the process that runs `program` on a host. The arguments are separated by NUL.
    pub fn process(&self, host: usize, program: &str) -> Option<(Pid, String)> {
        cgroup::processes(&self.hosts[host].machine).into_iter().find_map(|process| {
            let line = fs::read_to_string(format!("/proc/{process}/cmdline")).ok()?;
            let is_program = line.split('\0').next()?.rsplit('/').next()? == program;
            is_program.then_some((process, line))
        })
    }

    /// Asserts that each unit runs, and that systemd rates its exposure at most 4 of 10.
    #[track_caller]
    pub fn assert_confined(&self, host: usize, units: &[&str]) {
        for unit in units {
            let command = format!("systemctl is-active {unit} && systemd-analyze security {unit}");
            let report = self.ssh(host, &command);
            let (_, rating) = report.rsplit_once(".service: ").unwrap();
            let exposure: f32 = rating.split(' ').next().unwrap().parse().unwrap();
            eprintln!("exposure of {unit}: {exposure}");
            assert!(exposure <= 4.0, "{report}");
        }
    }

    /// Returns true if root can log in now.
    pub fn is_reachable(&self, host: usize) -> bool {
        self.ssh_as("root", host, "true").status.success()
    }

    /// Waits until every user can log in.
    pub fn answers(&self, host: usize) -> Result<(), String> {
        let mut printed = String::new();
        let is_settled = within(BOOT_TIMEOUT, || {
            // While this file is there, only root may log in.
            let output = self.ssh_as("root", host, "test ! -e /run/nologin");
            printed = text(&output);
            output.status.success() || !self.hosts[host].is_running()
        });
        if is_settled && self.hosts[host].is_running() {
            return Ok(());
        }
        Err(format!("h{host} does not answer: {printed}\n{}", self.end_of_console(host)))
    }

    /// Returns the last lines on the console of a host, for the message of a failure.
    fn end_of_console(&self, host: usize) -> String {
        let console = fs::read(self.hosts[host].console()).unwrap_or_default();
        let console = String::from_utf8_lossy(&console);
        let lines: Vec<_> = console.lines().collect();
        format!("on its console:\n{}", lines[lines.len().saturating_sub(30)..].join("\n"))
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let cleaned = self.claim.clean();
        // Reap the child processes.
        for host in &self.hosts {
            host.is_running();
        }
        match cleaned {
            Err(err) if thread::panicking() => eprintln!("the lab was not cleaned: {err}"),
            cleaned => cleaned.expect("the lab can be cleaned"),
        }
    }
}

/// Skips the test on a machine that cannot run a lab, except in CI.
fn or_skip<T>(lab: Result<T, String>) -> Option<T> {
    lab.inspect_err(|reason| skipped::record_or_fail_in_ci(reason)).ok()
}

/// Keeps the hosts of a failed test for inspection, until the file named by `LAB_HOLD` is removed.
pub fn hold() {
    while std::env::var_os("LAB_HOLD").is_some_and(|it| fs::metadata(it).is_ok()) {
        thread::sleep(Duration::from_secs(1));
    }
}
