//! A host with a kernel of its own: Debian 13 in QEMU, with software emulation.
//!
//! Its cgroup, bridge port and files are named like those of the other hosts, so the lab's claim removes them, even after a kill.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use super::host::{Host, LabContext};
use super::program::run;
use super::{FIRST_OCTET, Lab, cgroup, network, or_skip};
use crate::paths;
use crate::processes::within;

/// Timeout for a boot or a reboot, which take minutes on a busy machine.
const BOOT_TIMEOUT: Duration = Duration::from_mins(6);
const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";

/// A script that enters the cgroups and runs QEMU. It runs in a network namespace of its own, where a bridge joins the tap device to a
/// port of the lab's bridge.
const RUN_SCRIPT: &str = r#"
for procs in $LAB_CGROUPS; do echo $$ >"$procs"; done
ip link add uplink type veth peer name "$LAB_PORT" netns "$LAB_PID"
ip tuntap add tap0 mode tap
ip link add br0 up type bridge
ip link set uplink master br0 up
ip link set tap0 master br0 up
nsenter --target "$LAB_PID" --net ip link set "$LAB_PORT" master "$LAB_BRIDGE" up
exec "$@""#;

const HARDWARE: &str = "-accel tcg -m 3072 -nodefaults -display none -serial stdio -device virtio-rng-pci \
    -netdev tap,id=lab,ifname=tap0,script=no,downscript=no -device virtio-net-pci,netdev=lab,romfile=";
const KERNEL_ARGUMENTS: &str = "rw net.ifnames=0 mitigations=off";

/// The architecture and the security module of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Platform {
    AppArmor,
    Selinux,
    Arm64,
}

/// The files of a machine.
pub struct Image {
    platform: Platform,
    /// The top layer of the file system, which has the kernel.
    layer: PathBuf,
    /// Path of the archive that the machine needs: the images of pods, or the release of etcd for arm64.
    pub archive: String,
    /// A script that runs in the file system before the first boot, for work that is too slow under emulation.
    pub setup: Option<String>,
}

impl Image {
    /// Builds a worker node for a version of Kubernetes. If this machine cannot, records why and returns `None`, as all constructors do.
    pub fn new(version: &str) -> Option<Self> {
        Self::build(Platform::AppArmor, "lab/vm", &[version])
    }

    /// Builds a machine with HAProxy and keepalived that enforces SELinux.
    pub fn with_selinux() -> Option<Self> {
        Self::build(Platform::Selinux, "lab/confined", &[])
    }

    /// Builds the same machine with AppArmor instead.
    pub fn with_apparmor() -> Option<Self> {
        Self::build(Platform::AppArmor, "lab/confined", &[])
    }

    /// Builds a machine with HAProxy, keepalived and fapolicyd.
    pub fn with_fapolicyd() -> Option<Self> {
        Self::build(Platform::AppArmor, "lab/fapolicyd", &[])
    }

    /// Builds a machine with the servers and clients of NFS and SMB.
    pub fn with_shares() -> Option<Self> {
        Self::build(Platform::AppArmor, "lab/shares", &[])
    }

    /// Builds an arm64 machine for a version of etcd.
    pub fn arm64(version: &str) -> Option<Self> {
        Self::build(Platform::Arm64, "lab/arm64", &[version])
    }

    fn build(platform: Platform, script: &str, arguments: &[&str]) -> Option<Self> {
        or_skip(run(&paths::script(script), arguments).map(|printed| {
            let (layer, archive) = printed.split_once('\n').unwrap();
            Self { platform, layer: layer.into(), archive: archive.trim().to_owned(), setup: None }
        }))
    }

    /// Returns the program of QEMU and its arguments that depend on the platform.
    fn emulator(&self) -> Vec<String> {
        // This processor has few vector instructions, which are slow to emulate.
        let amd64 =
            "qemu-system-x86_64 -cpu kvm64 -device virtio-blk-pci,drive=disk -initrd initrd";
        let (command, kernel) = match self.platform {
            Platform::AppArmor => (amd64, "root=/dev/vda console=ttyS0"),
            Platform::Selinux => {
                (amd64, "root=/dev/vda console=ttyS0 security=selinux enforcing=1")
            }
            // This kernel needs no initial RAM disk for NVMe.
            Platform::Arm64 => (
                "qemu-system-aarch64 -machine virt -cpu neoverse-n1 -device nvme,drive=disk,serial=lab",
                "root=/dev/nvme0n1 rootwait console=ttyAMA0 systemd.firstboot=off",
            ),
        };
        let kernel = format!("{kernel} {KERNEL_ARGUMENTS}");
        command
            .split(' ')
            .chain(["-kernel", "kernel", "-append", &kernel])
            .map(str::to_owned)
            .collect()
    }
}

/// A running virtual machine in the network of a lab. Dropping it stops QEMU. A lab can have only one.
pub struct VirtualMachine<'a> {
    lab: &'a Lab,
    host: Host,
    qemu: Child,
}

impl<'a> VirtualMachine<'a> {
    /// Creates a disk and starts the machine, without waiting for it to boot.
    pub fn start(lab: &'a Lab, image: &Image) -> Self {
        let number = lab.hosts.len();
        let address = lab.claim.address(FIRST_OCTET + number);
        let host = Host::new(number, lab.name(), address, lab.directory());
        let disk = create_disk(lab, &host, image);
        let mut known_hosts = File::options().append(true).open(lab.known_hosts()).unwrap();
        known_hosts.write_all(host.known_hosts_line().as_bytes()).unwrap();

        let cgroups = cgroup::create(&host.machine);
        let cgroups: Vec<_> = cgroups.iter().map(|it| it.display().to_string()).collect();
        let console = File::create(host.console()).unwrap();
        let qemu = Command::new("unshare")
            .args(["--net", "sh", "-ec", RUN_SCRIPT, "sh"])
            .args(image.emulator())
            .args(HARDWARE.split_whitespace())
            .args(["-drive", &format!("file={disk},format=raw,if=none,id=disk,cache=unsafe")])
            .current_dir(image.layer.join("boot"))
            .env("LAB_CGROUPS", cgroups.join(" "))
            .env("LAB_PORT", network::port(&host.machine))
            .env("LAB_BRIDGE", lab.name())
            .env("LAB_PID", std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(console.try_clone().unwrap())
            .stderr(console)
            .spawn()
            .unwrap();
        Self { lab, host, qemu }
    }

    /// Returns the IP address.
    pub fn address(&self) -> &str {
        &self.host.address
    }

    /// Runs a command as root, and returns its output. It must succeed.
    #[track_caller]
    pub fn ssh(&self, command: &str) -> String {
        self.try_ssh(command).unwrap()
    }

    /// Runs a command as root. The timeouts of [`Lab::ssh`] are too short for emulation.
    fn try_ssh(&self, command: &str) -> Result<String, String> {
        let options = "120 ssh -F none -o BatchMode=yes -o LogLevel=ERROR -o ConnectTimeout=30 -o IdentitiesOnly=yes \
            -o StrictHostKeyChecking=yes -o KexAlgorithms=curve25519-sha256";
        let known_hosts = format!("UserKnownHostsFile={}", self.lab.known_hosts().display());
        let key = self.lab.key().display().to_string();
        let login = format!("root@{}", self.address());
        let mut arguments: Vec<_> = options.split_whitespace().collect();
        arguments.extend(["-o", known_hosts.as_str(), "-i", &key, &login, command]);
        run("timeout", &arguments)
    }

    /// Waits until root can log in.
    pub fn wait_for_boot(&mut self) {
        self.wait_for_other_boot("");
    }

    /// Reboots the machine in an orderly way, and waits until root can log in again.
    pub fn reboot(&mut self) {
        let before = self.ssh(BOOT_ID);
        // The machine may go down before SSH gets an answer.
        let _ = self.try_ssh("systemctl reboot");
        self.wait_for_other_boot(&before);
    }

    fn wait_for_other_boot(&mut self, previous_id: &str) {
        let mut answer = Ok(String::new());
        let has_booted = within(BOOT_TIMEOUT, || {
            assert_eq!(self.qemu.try_wait().unwrap(), None, "QEMU has exited");
            // Each login takes CPU time from the boot.
            thread::sleep(Duration::from_secs(3));
            answer = self.try_ssh(BOOT_ID);
            answer.as_ref().is_ok_and(|it| it != previous_id)
        });
        assert!(has_booted, "the virtual machine does not boot: {answer:?}");
    }
}

impl Drop for VirtualMachine<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            let console = self.host.console().display().to_string();
            let journal = self.try_ssh("journalctl -n 80");
            for text in [run("tail", &["-n", "30", &console]), journal] {
                eprintln!("{}", text.unwrap_or_else(|it| it));
            }
            super::hold();
        }
        let _ = self.qemu.kill();
        let _ = self.qemu.wait();
    }
}

/// Creates the file system of a host as for a container, and copies it to a disk. Returns the path of the disk.
fn create_disk(lab: &Lab, host: &Host, image: &Image) -> String {
    let mut layers = image.layer.display().to_string();
    if image.platform != Platform::Arm64 {
        layers = format!("{layers}:{}", image.layer.with_file_name("base").display());
    }
    let layout = LabContext {
        suite: "trixie",
        layers,
        public_key: lab.layout.public_key.clone(),
        names: format!("{}{} {}\n", lab.layout.names, host.address, host.name),
        lab: lab.name().to_owned(),
        gateway: lab.gateway().to_owned(),
    };
    host.build(&layout).unwrap();
    // Pods need a name server besides the stub of systemd-resolved. None answers there.
    let network = host.root().join("etc/systemd/network/10-host0.network");
    let settings = fs::read_to_string(&network).unwrap().replace("Name=host0", "Name=eth0");
    fs::write(network, format!("{settings}DNS={}\n", host.address)).unwrap();

    let root = host.root().display().to_string();
    if let Some(script) = &image.setup {
        run("chroot", &[&root, "sh", "-ec", script]).unwrap();
    }
    if image.platform == Platform::Selinux {
        let contexts = "/etc/selinux/default/contexts/files/file_contexts";
        run("chroot", &[&root, "/usr/sbin/setfiles", "-m", "-F", contexts, "/"]).unwrap();
    }
    let disk = lab.directory().join("disk").display().to_string();
    run("mkfs.ext4", &["-q", "-d", &root, &disk, "8G"]).unwrap();
    disk
}
