//! `ha_node_join`: what a machine needs for `kubeadm join`.

use std::time::Duration;

use planner::pki::Certificate;
use serde_json::json;
use sha256::hex;
use tfplugin::api::{Context, Ephemeral, Opened};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::{Secret, Value};

use super::control_plane_access::{ControlPlaneAccessModel, session};
use super::provider::{Client, Ha, Unresolved};
use super::timestamp::timestamp;
use crate::actions::pool::invite;

const TTL: Duration = Duration::from_hours(1);
const FILE: &str = "/run/kubeadm-discovery.conf";

model! {
    /// A short-lived token with which machines join by `kubeadm join`: from cloud-init, an autoscaling group or Packer. They need
    /// containerd, the kubelet and kubeadm.
    ///
    /// Each plan and each apply creates a token in the cluster, and updates the ConfigMaps and roles that kubeadm reads. The token
    /// outlives the run, and is deleted when it expires. kube-proxy and CoreDNS come with an `ha_node_pool`, which may have no nodes.
    pub(crate) struct NodeJoinModel {
        /// The control plane: `access` of an `ha_control_plane`.
        control_plane: Value<ControlPlaneAccessModel> = required().from_resource(),
        /// How long the token is valid, from `10m` to `24h`.
        ttl: Value<Duration> = optional().default("1h").check(crate::resources::client_certificate::ttl()),
        /// The bootstrap token.
        token: Value<Secret<String>> = computed().sensitive(),
        /// For `--discovery-token-ca-cert-hash`, which needs `/api/v1/namespaces/kube-public/configmaps/cluster-info` in
        /// `anonymous_paths` of the control plane.
        ca_certificate_hash: Value<String> = computed(),
        /// For `kubeadm join --discovery-file`: a kubeconfig with endpoint, CA and token.
        discovery_file: Value<Secret<String>> = computed().sensitive(),
        /// User data for cloud-init that writes this file and runs that command.
        cloud_init: Value<Secret<String>> = computed().sensitive(),
        /// When the token expires, like `2027-02-03T04:05:06Z`.
        expires_at: Value<String> = computed(),
    }
}

/// The ephemeral resource.
pub(super) struct NodeJoin;

impl Ephemeral for NodeJoin {
    const NAME: &'static str = "ha_node_join";
    type Provider = Ha;
    type Model = NodeJoinModel;
    type Lease = ();

    async fn open(
        &self,
        client: &Client,
        mut model: NodeJoinModel,
        _: &Context,
    ) -> Result<Opened<Self>, Diagnostics> {
        let session = session(&model.control_plane, client).map_err(Unresolved::into_error)?;
        let ttl = model.ttl.known().copied().unwrap_or(TTL);
        let it = invite(&session, ttl, timestamp).await.map_err(|it| no_token(&it))?;
        let cloud_init = json!({
            "write_files": [{ "path": FILE, "permissions": "0600", "content": it.discovery_file }],
            "runcmd": [["kubeadm", "join", "--discovery-file", FILE], ["rm", FILE]],
        });
        let cas = Certificate::parse_all(session.access.ca.as_bytes()).unwrap_or_default();
        model.ca_certificate_hash =
            cas.first().map(|it| format!("sha256:{}", hex(&it.public_key))).into();
        model.ttl = Value::Known(ttl);
        model.token = Value::Known(Secret::new(it.token));
        model.discovery_file = Value::Known(Secret::new(it.discovery_file));
        model.cloud_init = Value::Known(Secret::new(format!("#cloud-config\n{cloud_init:#}\n")));
        model.expires_at = Value::Known(it.expires);
        Ok(Opened { value: model, lease: (), renew_at: None, diags: Diagnostics::new() })
    }
}

pub(super) fn no_token(error: &host::HostError) -> Diagnostic {
    Diagnostic::error("No join token was created", error).at(Path::root("control_plane"))
        .hint("It needs one API server that is ready. To repair the control plane first, apply it with `-target`.")
}
