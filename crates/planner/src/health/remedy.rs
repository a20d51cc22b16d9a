//! The next action for each problem of a service.

use super::Fault;
use crate::operation::mark::Purpose;
use crate::unit_name::UnitName;

impl Fault {
    /// Returns the next action.
    pub fn advice(&self, service: &str) -> String {
        let restart = restart_command(service);
        match self {
            Self::Stopped | Self::Frozen => {
                format!("Run `terraform apply`, which starts the service again. If Terraform cannot run, use {restart}.")
            }
            Self::NoAnswer | Self::NotReady(_) => {
                format!("Run `terraform apply`, which restarts the service. If Terraform cannot run, use {restart}. If that does not help, read `journalctl -u {service}` on that host.")
            }
            Self::OutOfService { purpose: Purpose::Suspended, host } => {
                format!("Run `terraform-provider-ha resume {host}`.")
            }
            Self::OutOfService { purpose: Purpose::Leaving, host } => {
                format!("Run `terraform apply`, which goes on with the replacement or puts the host back into service. If `prepare_machine_destroy` is off, or Terraform cannot run, use `terraform-provider-ha resume {host}`.")
            }
            Self::Disabled => "Run `terraform apply`, which enables the service without a restart.".to_owned(),
            Self::RestartLoop => {
                format!("Run `terraform apply`, which repairs edited files and damaged etcd data. If the service still exits, `journalctl -u {service}` on that host shows why.")
            }
            Self::Unstable(_) => {
                format!("Read why it exits with `journalctl -u {service}` on that host. This problem ends once a process has run for longer than the last ones did.")
            }
            Self::Deviates(_) => {
                "Run `terraform apply`, which restarts the service with the configured settings. To keep a change, add it to the configuration first.".to_owned()
            }
            Self::Overridden(_) => {
                "Move what you need from that file into the configuration. Then delete the file, run `systemctl daemon-reload` on that host, and apply.".to_owned()
            }
            Self::DoubtfulSettings => format!("To be sure, run {restart}."),
            Self::FailedWrite(_) => {
                format!("If this began with a change of etcd or of the API servers, revert that change and apply. `journalctl -u {service}` on that host may show the cause.")
            }
            Self::NoLeader => {
                format!("`journalctl -u {service}` on those hosts shows the cause. Correct a setting that makes the leader exit and apply, or repair the webhook that refuses writes to Leases.")
            }
            Self::OutOfDisk | Self::DiskNearlyFull { .. } => {
                "Free space on that disk, or enlarge it. `df -h` on the host shows the usage.".to_owned()
            }
            Self::ReadOnlyDisk => {
                "Look for disk errors with `dmesg` on that host. Repair the file system and mount it for writing, or replace the host.".to_owned()
            }
            Self::OutOfMemory => "Free memory on that host, or add more memory.".to_owned(),
            Self::CutOff { evidence, .. } | Self::Unreached { evidence, .. } => evidence.advice(service),
            Self::NoQuorum => {
                "Bring back the other members: start their hosts, and apply if their etcd is stopped. Only if their data is lost for good, set `restore` with `from = \"survivor\"`.".to_owned()
            }
            Self::Lags => {
                "Run `terraform apply`. It rebuilds a minority that lags from the other members, and otherwise asks you to choose the data to keep.".to_owned()
            }
            Self::NoRunc => "Reinstall the package `runc` on that host.".to_owned(),
            Self::MissingProgram(_) => {
                "Run `terraform apply`, which installs the package again. Until then, do not restart the service or its host.".to_owned()
            }
            Self::LockedOut => "Run `terraform apply`, which restores their rights without a restart.".to_owned(),
            Self::Undecryptable { secret, .. } => format!("{}. Until then, restart no API server that is ready.", secret.advice()),
            Self::UnusableDirectory(fault) => format!("{}. Until then, only the other hosts take snapshots.", fault.advice()),
            Self::FailedSnapshot(_) => "Correct that cause. The service keeps trying, and this problem ends with its next snapshot.".to_owned(),
            Self::SharedAddress(_) => {
                "The nodes do not receive each other's VRRP advertisements. Allow VRRP (IP protocol 112) between their addresses; all but one then release the virtual IP.".to_owned()
            }
            Self::ForeignHolder(_) => {
                "If a host that was removed with `lost_hosts` has come back, switch it off and reinstall it. Otherwise \
                 remove the virtual IP from the machine with that MAC address. To find the machine's own IP address, look \
                 for the MAC address in the output of `ip neighbour` on a node.".to_owned()
            }
            Self::UnheldAddress(_) | Self::VrrpFault => {
                format!("Check the network interface and the proxy on that host. `journalctl -u {service}` shows why keepalived waits.")
            }
            Self::QuotaNearlyFull(_) => {
                "At 100 % etcd refuses writes. Raise `quota_backend_bytes` and apply. If much was deleted, run `terraform-provider-ha defragment` instead.".to_owned()
            }
            Self::LoopbackExpires(_) => {
                format!("Run {restart}. An upgrade or a reboot also renews the certificate.")
            }
            Self::RestartPending(_) => {
                format!("Run {restart}, which restarts one host at a time. Clients of a restarted host have to connect again.")
            }
            Self::LacksProxy { is_in_unit: true } => {
                format!("Run {restart}, which restarts one host at a time.")
            }
            Self::LacksProxy { is_in_unit: false } => {
                "Apply the etcd cluster and the control plane while every member runs. The proxy cannot be used with `--egress-selector-config-file`, or if the name constraints of etcd's CA forbid the DNS name `etcd-member`.".to_owned()
            }
            Self::SilentPeer { .. } => {
                "Allow that TCP port between the load balancers. While the port is blocked, the virtual IP still moves when \
                 its holder fails, but Kubernetes watches need up to 45 s to notice. A load balancer that blocks the port \
                 only for incoming connections does not take the virtual IP while the other load balancers work.".to_owned()
            }
            Self::Withholds(_) => {
                "Add the API server's host to a node pool, or repair kube-proxy and the pod network on that host. Until \
                 then, the API server gets new clients only if no other is available.".to_owned()
            }
            Self::NearlyFull(_) => {
                "Raise `max_connections` and apply. At the limit, HAProxy makes new clients wait, and Nginx turns them away.".to_owned()
            }
            Self::Sysctl(it) => it.advice(),
            Self::RefusedWrites(_) => {
                "Repair the webhook, or let the policy accept these writes. Then run `terraform apply`, which repeats them.".to_owned()
            }
        }
    }
}

/// Returns the command that restarts a unit. For the layers that clients depend on, it is one that keeps the cluster available.
fn restart_command(unit: &str) -> String {
    match UnitName::parse(unit) {
        Some(unit) => format!("`{}`", unit.restart_command()),
        None => format!("`systemctl restart {unit}` there"),
    }
}
