//! The HTTP proxy of containerd.

use super::{ClusterSettings, HostSettings};

/// An HTTP proxy through which containerd pulls images.
#[derive(Clone, Debug)]
pub struct Proxy {
    /// URL of the proxy. It has no password, because every user of the host can read the variables of a unit.
    pub url: String,
    /// Hosts, domains and address ranges that the user has exempted.
    pub no_proxy: Vec<String>,
}

impl Proxy {
    /// Returns the environment variables of containerd. CNI plugins inherit them and may call the API, so the cluster's own addresses
    /// are exempt. The kubelet gets no proxy, so it reaches the API and containerd's streaming server for `kubectl exec` directly.
    pub(super) fn variables(
        &self,
        cluster: &ClusterSettings,
        host: &HostSettings,
    ) -> [(&'static str, String); 3] {
        let endpoint = cluster.endpoint.rsplit_once(':').map_or(&*cluster.endpoint, |it| it.0);
        let mut exempt: Vec<_> = ["localhost", "127.0.0.0/8", "::1"].map(str::to_owned).into();
        exempt.extend([host.address.to_string(), endpoint.trim_matches(['[', ']']).to_owned()]);
        exempt.extend(
            cluster.service_cidrs.iter().chain(&cluster.pod_cidrs).map(ToString::to_string),
        );
        exempt.extend([".svc".to_owned(), format!(".{}", cluster.domain)]);
        exempt.extend_from_slice(&self.no_proxy);
        [
            ("HTTP_PROXY", self.url.clone()),
            ("HTTPS_PROXY", self.url.clone()),
            ("NO_PROXY", exempt.join(",")),
        ]
    }
}
