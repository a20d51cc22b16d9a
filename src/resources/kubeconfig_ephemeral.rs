//! `ha_kubeconfig`: credentials for a control plane, for one run.

use std::collections::BTreeSet;
use std::time::Duration;

use planner::kubernetes::Endpoint;
use tfplugin::api::{Context, Ephemeral, Opened};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model;
use tfplugin::value::{Secret, Value};

use super::control_plane_access::ControlPlaneAccessModel;
use super::kubeconfig::{ClientSubject, credentials, file};
use super::provider::{Client, Ha};
use super::timestamp::timestamp;

const TTL: Duration = Duration::from_hours(1);

model! {
    /// Client key and certificate for a control plane, for one run.
    ///
    /// The key is created in the memory of the provider and written nowhere: neither to the state or a plan nor to a host. Any node
    /// that answers signs the certificate. It is for clients alone, and Kubernetes cannot revoke it before it expires; what its user
    /// and groups may do is decided there at each request.
    pub(crate) struct KubeconfigModel {
        /// The control plane: `access` of an `ha_control_plane`.
        control_plane: Value<ControlPlaneAccessModel> = required().from_resource(),
        /// User name in Kubernetes.
        user: Value<String> = optional().default("admin").check(crate::resources::client_certificate::user()),
        /// Groups of the user. Those of `ha:cluster-admins` may do everything; `system:masters` is refused.
        groups: Value<BTreeSet<String>> = optional().default(crate::resources::kubeconfig::administrators()).check(crate::resources::kubeconfig::groups()),
        /// How long the certificate is valid, from `10m` to `24h`.
        ttl: Value<Duration> = optional().default("1h").check(crate::resources::client_certificate::ttl()),
        /// Where the user finds the control plane, `host:port`. Default: that of the control plane; one of its
        /// `api_servers` leads past the load balancer.
        endpoint: Value<String> = optional().check(text("`host:port`, such as `api.example.test:6443`", |it| it.parse::<Endpoint>().is_ok())),
        /// What `kubectl` and other clients read.
        kubeconfig: Value<Secret<String>> = computed().sensitive(),
        /// URL of the API.
        host: Value<String> = computed(),
        /// Certificate of the CA of the API, in PEM.
        cluster_ca_certificate: Value<String> = computed(),
        /// Certificate of the client, in PEM.
        client_certificate: Value<String> = computed(),
        /// Its private key, in PEM.
        client_key: Value<Secret<String>> = computed().sensitive(),
        /// When the certificate expires, like `2027-02-03T04:05:06Z`.
        expires_at: Value<String> = computed(),
    }
}

/// The ephemeral resource.
pub(super) struct Kubeconfig;

impl Ephemeral for Kubeconfig {
    const NAME: &'static str = "ha_kubeconfig";
    type Provider = Ha;
    type Model = KubeconfigModel;
    type Lease = ();

    async fn open(
        &self,
        client: &Client,
        mut model: KubeconfigModel,
        context: &Context,
    ) -> Result<Opened<Self>, Diagnostics> {
        let user = model.user.known().cloned().unwrap_or_else(|| "admin".to_owned());
        let groups = model.groups.or_default();
        let group = groups.first().map_or(crate::actions::kubernetes::ADMINISTRATORS, |it| it);
        let ttl = model.ttl.known().copied().unwrap_or(TTL);
        let subject = ClientSubject { user: &user, group, ttl };
        let credentials = credentials(client, &model.control_plane, subject, context).await?;
        let access = model.control_plane.or_default();
        let endpoint = model.endpoint.known().cloned();
        let endpoint = endpoint.unwrap_or_else(|| access.endpoint.or_default());
        let ca = access.ca_certificate.or_default();
        let kubeconfig = file(&access.name.or_default(), &endpoint, &ca, (&user, &credentials));
        model.user = Value::Known(user);
        model.groups = Value::Known(BTreeSet::from([group.to_owned()]));
        model.ttl = Value::Known(ttl);
        model.kubeconfig = Value::Known(Secret::new(kubeconfig));
        model.host = Value::Known(format!("https://{endpoint}"));
        model.cluster_ca_certificate = Value::Known(ca);
        model.client_certificate = Value::Known(credentials.certificate);
        model.client_key = Value::Known(Secret::new(credentials.key));
        model.expires_at = Value::Known(timestamp(credentials.expires));
        Ok(Opened { value: model, lease: (), renew_at: None, diags: Diagnostics::new() })
    }
}
