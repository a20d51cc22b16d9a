//! The name, version, endpoint and address ranges of the cluster, and the comparison of its hosts.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use super::{Need, StaticPod, Translation};
use crate::control_plane::{Cidr, Component, Endpoint, Version};
use crate::hcl::Hcl;
use crate::kubernetes::api_types;
use crate::name::ClusterName;
use crate::pki::Certificate;

api_types! {
    /// The fields of kubeadm's `ClusterConfiguration` that no manifest shows.
    pub struct ClusterConfiguration {
        control_plane_endpoint: String,
        pub(super) image_repository: String,
        pub(super) networking: Networking,
    }

    pub(super) struct Networking {
        dns_domain: String,
        pub(super) service_subnet: String,
    }
}

/// The flags whose values differ from host to host.
const PER_HOST: [&str; 3] = ["advertise-address", "bind-address", "etcd-servers"];

impl Translation<'_> {
    pub(super) fn identity(&mut self, server: &StaticPod, manager: &mut StaticPod) {
        let mut name = manager.take("cluster-name").unwrap_or_else(|| "kubernetes".to_owned());
        if name.parse::<ClusterName>().is_err() {
            self.omit(format!(
                "The cluster name {name:?}: a name has up to 40 lower-case letters, digits and `-`. The control plane is named `kubernetes`."
            ));
            "kubernetes".clone_into(&mut name);
        }
        self.set("name", Hcl::text(&name));
        self.result.name = name;
        match server.version().parse::<Version>().map(Version::check_known) {
            Ok(Ok(())) => self.set("kubernetes_version", Hcl::text(server.version())),
            Ok(Err(why)) => self.block(format!("{why}. Upgrade an older cluster with kubeadm first, or use a newer provider for a newer one.")),
            Err(_) => self.block(format!("The image {} does not name its Kubernetes version. Give it a tag such as v1.34.4.", server.image)),
        }
    }

    pub(super) fn network(&mut self, server: &mut StaticPod, manager: &mut StaticPod) {
        let port = server.take("secure-port").and_then(|it| it.parse().ok()).unwrap_or(6443_u16);
        let endpoint = self.endpoint(port);
        self.set("api_server_port", Hcl::code(&port));
        let services = server.take_list("service-cluster-ip-range");
        self.set("service_cidrs", Hcl::texts(&services));
        let pods = manager.take_list("cluster-cidr");
        if pods.is_empty() {
            self.omit("The range of pods: kubeadm has no `podSubnet`, so the pod network assigns the addresses, as it will afterwards. Set `pod_cidrs` to its range before you add a node pool.");
        } else {
            self.set("pod_cidrs", Hcl::texts(&pods));
        }
        let domain = self.source.configuration.as_ref().map(|it| it.networking.dns_domain.as_str());
        let domain = domain.filter(|it| !it.is_empty()).unwrap_or("cluster.local");
        self.set("cluster_domain", Hcl::text(domain));

        let path = server.take("tls-cert-file").unwrap_or_default();
        let text = self.file(server, &path, Need::Text).unwrap_or_default();
        let Some(certificate) =
            Certificate::parse_all(text.as_bytes()).into_iter().flatten().next()
        else {
            return self.omit(format!("The names in {path}: it is not a certificate. List the names of the API in `extra_sans`."));
        };
        let mut names = certificate.dns_names;
        names.extend(certificate.addresses.iter().map(ToString::to_string));
        let service = format!("kubernetes.default.svc.{domain}");
        let address = services
            .first()
            .and_then(|it| it.parse::<Cidr>().ok())
            .map(|it| it.second().to_string());
        let automatic = ["kubernetes", "kubernetes.default", "kubernetes.default.svc", &service];
        names.retain(|it| {
            !automatic.contains(&it.as_str())
                && address.as_ref() != Some(it)
                && endpoint.as_ref().is_none_or(|endpoint| endpoint.host() != it)
                && !self.is_old_host(it)
        });
        if !names.is_empty() {
            self.set("extra_sans", Hcl::texts(names));
        }
    }

    fn endpoint(&mut self, default_port: u16) -> Option<Endpoint> {
        let written =
            self.source.configuration.as_ref()?.control_plane_endpoint.to_ascii_lowercase();
        let with_port = match written.parse::<Ipv6Addr>() {
            Ok(_) => format!("[{written}]:{default_port}"),
            Err(_) => format!("{written}:{default_port}"),
        };
        let problem = match with_port.parse::<Endpoint>().or_else(|_| written.parse()) {
            _ if written.is_empty() => "The cluster has no `controlPlaneEndpoint`".to_owned(),
            Ok(it) if self.is_old_host(it.host()) => {
                format!("The `controlPlaneEndpoint` {it} is a control plane host")
            }
            Ok(it) => {
                self.set("endpoint", Hcl::text(&it.to_string()));
                return Some(it);
            }
            Err(_) => format!("The `controlPlaneEndpoint` {written:?} is not a host with a port"),
        };
        self.block(format!(
            "{problem}, so its clients cannot follow the API to new hosts. Give the cluster a DNS name or a virtual IP first: in the API server's certificate, in the ConfigMaps kubeadm-config, kube-proxy and cluster-info, and in kubelet.conf of each worker."
        ));
        None
    }

    fn is_old_host(&self, name_or_address: &str) -> bool {
        self.source
            .hosts
            .iter()
            .any(|(name, it)| name == name_or_address || it.address == name_or_address)
    }

    /// Reports the static pods that kubeadm did not write.
    pub(super) fn other_pods(&mut self) {
        let is_own =
            |it: &str| it == "etcd" || Component::ALL.iter().any(|own| own.program() == it);
        for pod in self.source.pods.iter().filter(|it| !is_own(&it.program)) {
            let advice = if pod.image.contains("kube-vip") {
                "kube-vip needs an API server on its own host. Set `virtual_ip` to its address, so that keepalived takes it over; BGP is not supported. If kube-vip also serves Services, run it as a DaemonSet on the workers first"
            } else if ["haproxy", "keepalived"].iter().any(|it| pod.image.contains(it)) {
                "set `virtual_ip`, so that the module's load balancer replaces it"
            } else {
                "the new hosts run no static pods. If you still need it, run it elsewhere before the cutover"
            };
            self.omit(format!("The static pod {}: {advice}.", pod.file));
        }
    }

    /// Reports the hosts whose components differ from those of the host that is read.
    pub(super) fn other_hosts(&mut self) {
        let source = self.source;
        for (name, host) in &source.hosts {
            let pods = match &host.pods {
                Ok(pods) => pods,
                Err(why) => {
                    self.omit(format!(
                        "The settings of {name}: {why}. The cutover must reach this host. Correct its entry in `migrate_from`, or remove the entry if the machine is gone for good."
                    ));
                    continue;
                }
            };
            for program in Component::ALL.iter().map(|it| it.program()) {
                let both =
                    [&source.pods, pods].map(|all| all.iter().find(|it| it.program == program));
                let [Some(read), Some(other)] = both else { continue };
                if read.version() != other.version() {
                    self.block(format!(
                        "{name} runs {program} {}, and another host {}. Finish the upgrade with kubeadm.",
                        other.version(),
                        read.version()
                    ));
                }
                let flags: BTreeSet<_> = read.flags.keys().chain(other.flags.keys()).collect();
                for flag in flags.into_iter().filter(|it| !PER_HOST.contains(&it.as_str())) {
                    if read.flags.get(flag) != other.flags.get(flag) {
                        self.omit(format!(
                            "--{flag} of {program} on {name}: it differs from the host that was read, whose settings all new hosts get."
                        ));
                    }
                }
            }
        }
    }
}
