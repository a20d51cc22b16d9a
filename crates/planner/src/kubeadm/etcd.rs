//! The version and the settings of etcd.

use super::{SNAPSHOT, StaticPod, Translation};
use crate::etcd::{Arguments, Version};
use crate::hcl::Hcl;

/// The patch release that the provider is tested with, for each minor version. Those of kubeadm are too old to be installed.
const RELEASES: [Version; 3] = [Version::new(5, 35), Version::new(6, 16), Version::new(7, 4)];

/// The flags for addresses, files and checks, which the provider sets by itself.
#[rustfmt::skip]
const MANAGED: &[&str] = &[
    "name", "data-dir", "advertise-client-urls", "listen-client-urls", "listen-metrics-urls", "listen-peer-urls",
    "initial-advertise-peer-urls", "initial-cluster", "initial-cluster-state", "experimental-initial-corrupt-check",
    "cert-file", "key-file", "trusted-ca-file", "client-cert-auth",
    "peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-client-cert-auth",
];

/// kubeadm's own values, which are left to the provider's defaults.
const USUAL: [&str; 4] = [
    "--feature-gates=InitialCorruptCheck=true",
    "--snapshot-count=10000",
    "--watch-progress-notify-interval=5s",
    "--experimental-watch-progress-notify-interval=5s",
];

impl Translation<'_> {
    pub(super) fn etcd(&mut self, server: &mut StaticPod) {
        if let Some(prefix) = server.take("etcd-prefix") {
            self.set("etcd_prefix", Hcl::text(&format!("/{}", prefix.trim_matches('/'))));
        }
        for entry in server.take_list("etcd-servers-overrides") {
            if entry.starts_with("/events#") {
                self.omit("The etcd cluster for Events: existing Events are lost, and new ones go to the main cluster.");
            } else {
                self.block(format!(
                    "--etcd-servers-overrides stores objects in a second etcd cluster ({entry}). Move them into the main cluster first."
                ));
            }
        }
        let Some(mut etcd) = self.source.pods.iter().find(|it| it.program == "etcd").cloned()
        else {
            self.set("etcd_version", Hcl::text(&RELEASES[1].to_string()));
            return self.omit(format!(
                "The settings of etcd: it is external. Set `etcd_version` to its minor version or the next one, and `etcd_quota_backend_bytes` to its quota. In the cutover, save {SNAPSHOT} with etcdctl after all API servers have exited; the provider cannot check that it is the last snapshot."
            ));
        };
        let running = etcd.version().parse::<Version>().ok();
        let version = running
            .and_then(|it| Some(it.max(*RELEASES.iter().find(|new| new.minor == it.minor)?)));
        let Some(version) = version else {
            return self.block(format!(
                "The image {} is not etcd 3.5, 3.6 or 3.7. Upgrade etcd with kubeadm first.",
                etcd.image
            ));
        };
        self.set("etcd_version", Hcl::text(&version.to_string()));
        if let Some(bytes @ 1..) =
            etcd.take("quota-backend-bytes").and_then(|it| it.parse::<u64>().ok())
        {
            self.set("etcd_quota_backend_bytes", Hcl::code(&bytes));
        }
        for (flag, name) in [
            ("heartbeat-interval", "etcd_heartbeat_interval"),
            ("election-timeout", "etcd_election_timeout"),
        ] {
            if let Some(milliseconds) = etcd.take(flag) {
                self.set(name, Hcl::text(&format!("{milliseconds}ms")));
            }
        }
        etcd.discard(MANAGED);
        let arguments = self.remaining_flags(&etcd, &USUAL, |argument| {
            let errors = Arguments::new(vec![argument])
                .map_or_else(|it| it, |it| it.unknown_to(version.minor));
            errors.first().map(|it| it.1.to_string())
        });
        if !arguments.is_empty() {
            self.set("etcd_extra_args", Hcl::texts(arguments));
        }
        self.report_rest(&etcd, "etcd_environment");
    }
}
