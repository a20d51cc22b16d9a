//! The ephemeral resource `ha_kubeconfig`: credentials for a control plane, for one Terraform run.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use planner::control_plane::Endpoint;
use tfplugin::api::{Context, Ephemeral, Opened};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::{Secret, Value};

use crate::attributes::control_plane_access::{
    ControlPlaneAccessModel, ControlPlaneClusterModel, open, open_cluster,
};
use crate::attributes::kubeconfig::{
    self, ClientSubject, Server, credentials, discovered_credentials, file,
};
use crate::attributes::timestamp::timestamp;
use crate::drivers::control_plane::Tunnel;
use crate::provider::{Client, Ha, Unresolved};
use crate::validation::client_certificate;

const TTL: Duration = Duration::from_hours(1);
/// A name that the certificate of every API server has.
const SERVER_NAME: &str = "kubernetes";

model! {
    /// A client key and certificate for a control plane, for use during one Terraform run.
    ///
    /// The provider generates the key in memory and never writes it to the state, a plan or a host. Any reachable control plane node
    /// signs the certificate, which is valid only for client authentication. Kubernetes cannot revoke the certificate before it expires,
    /// but checks the permissions of its user and groups at each request.
    ///
    /// To configure the `kubernetes` or `helm` provider, set `cluster` from a module output or a local value. OpenTofu does not open an
    /// ephemeral resource during the plan if a resource that it references directly, or through `depends_on`, has a pending change. With
    /// a precondition or postcondition, indirect references count as well.
    pub(crate) struct KubeconfigModel {
        /// The control plane to connect to: the attribute `cluster` of an `ha_control_plane`. It stays known while a CA rotation or a
        /// new node is planned, because the endpoint and the CA are read from the hosts. Set either `cluster` or `control_plane`.
        cluster: Value<ControlPlaneClusterModel> = optional().from_resource(),
        /// The control plane to connect to: the attribute `access` of an `ha_control_plane`. While a part of it is unknown, as in the
        /// plan of a CA rotation, there are no credentials before the apply.
        control_plane: Value<ControlPlaneAccessModel> = optional().from_resource(),
        /// User name in Kubernetes.
        user: Value<String> = optional().default("admin").check(client_certificate::user()),
        /// Kubernetes groups of the user. Members of `ha:cluster-admins` have full access; `system:masters` is not allowed.
        groups: Value<BTreeSet<String>> = optional().default(kubeconfig::administrators()).check(kubeconfig::groups()),
        /// Lifetime of the certificate, from `10m` to `24h`.
        ttl: Value<Duration> = optional().default("1h").check(client_certificate::ttl()),
        /// Address of the Kubernetes API in the kubeconfig, as `host:port`. Default: the endpoint of the control plane. Use one of the
        /// control plane's `api_servers` to bypass the load balancer.
        endpoint: Value<String> = optional().check(text("`host:port`, such as `api.example.test:6443`", |it| it.parse::<Endpoint>().is_ok())),
        /// If `true`, `host` and `kubeconfig` name a loopback port of this machine, from which the provider forwards each connection
        /// through SSH to a ready API server. Use it if only the hosts can be reached, as through a bastion. TLS is not interrupted, so
        /// pass `tls_server_name` to the client too. The port closes when Terraform closes the resource. Default: `false`.
        tunnel: Value<bool> = optional(),
        /// Name by which a client must verify the API server's certificate. Null unless `tunnel` is `true`.
        tls_server_name: Value<String> = computed(),
        /// Contents of a kubeconfig file for `kubectl` and other clients.
        kubeconfig: Value<Secret<String>> = computed().sensitive(),
        /// URL of the Kubernetes API.
        host: Value<String> = computed(),
        /// CA certificate that verifies the Kubernetes API, in PEM format.
        cluster_ca_certificate: Value<String> = computed(),
        /// Client certificate, in PEM format.
        client_certificate: Value<String> = computed(),
        /// Private key of the client certificate, in PEM format.
        client_key: Value<Secret<String>> = computed().sensitive(),
        /// Expiry time of the certificate, such as `2027-02-03T04:05:06Z`.
        expires_at: Value<String> = computed(),
    }
}

/// The ephemeral resource `ha_kubeconfig`.
pub(crate) struct Kubeconfig;

impl Ephemeral for Kubeconfig {
    const NAME: &'static str = "ha_kubeconfig";
    type Provider = Ha;
    type Model = KubeconfigModel;
    /// The port of the tunnel.
    type Lease = Option<u16>;

    fn validate(&self, config: &KubeconfigModel) -> Diagnostics {
        if config.tunnel.or_default() && config.endpoint.is_known() {
            let detail = "A tunnel chooses an API server itself. Remove `endpoint` or `tunnel`.";
            return Diagnostic::error("`endpoint` and `tunnel` exclude each other", detail)
                .at(Path::root("endpoint"))
                .into();
        }
        let error = if config.cluster.is_null() && config.control_plane.is_null() {
            let detail = "Set `cluster` to the attribute `cluster` of an `ha_control_plane`. If that attribute is null, the state is from an earlier provider version: plan without `-refresh=false`.";
            Diagnostic::error("`cluster` or `control_plane` is missing", detail)
        } else if config.cluster.is_known() && config.control_plane.is_known() {
            let detail = "Set `cluster` or `control_plane`, not both.";
            Diagnostic::error("`cluster` and `control_plane` exclude each other", detail)
        } else {
            return Diagnostics::new();
        };
        error.at(Path::root("cluster")).into()
    }

    async fn open(
        &self,
        client: &Client,
        mut model: KubeconfigModel,
        context: &Context,
    ) -> Result<Opened<Self>, Diagnostics> {
        let user = model.user.known().cloned().unwrap_or_else(|| "admin".to_owned());
        let groups = model.groups.or_default();
        let group = groups.first().map_or(crate::drivers::control_plane::ADMINISTRATORS, |it| it);
        let ttl = model.ttl.known().copied().unwrap_or(TTL);
        let subject = ClientSubject { user: &user, group, ttl };
        let (name, endpoint, ca, credentials) = if let Some(cluster) = model.cluster.known() {
            let (found, signed) = discovered_credentials(client, cluster, subject, context).await?;
            (cluster.name.or_default(), found.endpoint, found.ca, signed)
        } else {
            let signed = credentials(client, &model.control_plane, subject, context).await?;
            let access = model.control_plane.or_default();
            let ca = access.ca_certificate.or_default();
            (
                access.name.or_default(),
                kubeconfig::endpoint_in_use(client, &model.control_plane).await,
                ca,
                signed,
            )
        };
        let tunnel =
            if model.tunnel.or_default() { Some(open_tunnel(client, &model).await?) } else { None };
        let server_name = tunnel.map(|_| SERVER_NAME);
        let endpoint = tunnel
            .map(|address| address.to_string())
            .or(model.endpoint.known().cloned())
            .unwrap_or(endpoint);
        let server = Server { endpoint: &endpoint, ca: &ca, name: server_name };
        let kubeconfig = file(&name, server, &user, &credentials);
        model.tls_server_name = server_name.map(str::to_owned).into();
        model.user = Value::Known(user);
        model.groups = Value::Known(BTreeSet::from([group.to_owned()]));
        model.ttl = Value::Known(ttl);
        model.kubeconfig = Value::Known(Secret::new(kubeconfig));
        model.host = Value::Known(format!("https://{endpoint}"));
        model.cluster_ca_certificate = Value::Known(ca);
        model.client_certificate = Value::Known(credentials.certificate);
        model.client_key = Value::Known(Secret::new(credentials.key));
        model.expires_at = Value::Known(timestamp(credentials.expires));
        let lease = tunnel.map(|address| address.port());
        Ok(Opened { value: model, lease, renew_at: None, diags: Diagnostics::new() })
    }

    async fn close(&self, client: &Client, tunnel: Option<u16>, _: &Context) -> Diagnostics {
        if let Some(port) = tunnel {
            client.tunnels.close(port);
        }
        Diagnostics::new()
    }
}

/// Opens a tunnel that `client` keeps, and returns its address.
async fn open_tunnel(client: &Client, model: &KubeconfigModel) -> Result<SocketAddr, Diagnostic> {
    let opened = match model.cluster.known() {
        Some(cluster) => open_cluster(cluster, &Path::root("cluster"), client),
        None => open(&model.control_plane, &Path::root("control_plane"), client)
            .map(|(access, fleet)| (access.name, fleet)),
    };
    let (name, fleet) = opened.map_err(Unresolved::into_error)?;
    let tunnel = Tunnel::open(fleet, name).await.map_err(|error| no_tunnel(&error))?;
    let address = tunnel.address();
    client.tunnels.keep(tunnel);
    Ok(address)
}

pub(crate) fn no_tunnel(error: &io::Error) -> Diagnostic {
    let detail = format!("No port on 127.0.0.1 of this machine can be opened: {error}.");
    Diagnostic::error("Cannot open a tunnel to the API", detail).at(Path::root("tunnel"))
}
