//! `ha_etcd_client`: a key and a certificate for one run.

use std::collections::BTreeMap;
use std::time::Duration;

use formats::renewal::ETCD_CLIENT;
use tfplugin::api::{Context, Ephemeral, Opened};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model;
use tfplugin::path::Path;
use tfplugin::value::{Secret, Value};

use super::client_certificate::unsigned;
use super::etcd_access::{EtcdAccessModel, open};
use super::provider::{Client, Ha};
use crate::actions::Issued;
use crate::actions::etcd::issue;

const TTL: Duration = Duration::from_hours(1);

model! {
    /// Client key and certificate for an etcd cluster, for one run.
    ///
    /// The key is created in the memory of the provider and written nowhere: neither to the state or a plan nor to a host. Any host
    /// of the cluster that answers signs the certificate. It is for clients alone, and etcd cannot revoke it before it expires.
    pub(crate) struct EtcdClientModel {
        /// The cluster: `access` of an `ha_etcd_cluster`.
        cluster: Value<EtcdAccessModel> = required().from_resource(),
        /// Common name of the certificate: the user whom etcd knows, once its authentication is switched on.
        user: Value<String> = optional().default("root").check(crate::resources::client_certificate::user()).check(text("a name other than `kube-apiserver-etcd-client`, which is reserved for API servers", |it| it != ETCD_CLIENT)),
        /// How long the certificate is valid, from `10m` to `24h`.
        ttl: Value<Duration> = optional().default("1h").check(crate::resources::client_certificate::ttl()),
        /// URLs of the members.
        endpoints: Value<Vec<Value<String>>> = computed(),
        /// Certificate of the cluster's CA, in PEM.
        ca_certificate: Value<String> = computed(),
        /// Certificate of the client, in PEM.
        client_certificate: Value<String> = computed(),
        /// Its private key, in PEM.
        client_key: Value<Secret<String>> = computed().sensitive(),
    }
}

/// The ephemeral resource.
pub(super) struct EtcdClient;

impl Ephemeral for EtcdClient {
    const NAME: &'static str = "ha_etcd_client";
    type Provider = Ha;
    type Model = EtcdClientModel;
    type Lease = ();

    async fn open(
        &self,
        client: &Client,
        mut model: EtcdClientModel,
        context: &Context,
    ) -> Result<Opened<Self>, Diagnostics> {
        let opened = open(&model.cluster, &Path::root("cluster"), client);
        let (access, fleet) =
            opened.map_err(|unresolved| Diagnostics::from(unresolved.into_error()))?;
        let user = model.user.known().cloned().unwrap_or_else(|| "root".to_owned());
        let ttl = model.ttl.known().copied().unwrap_or(TTL);
        let signing = issue(&fleet, &access, &user, ttl);
        let issued = tokio::time::timeout(context.remaining(), signing).await;
        let Issued { certificate, key } = issued
            .unwrap_or_else(|_| Err(BTreeMap::new()))
            .map_err(|why| unsigned(("cluster", "host"), &Path::root("cluster"), why))?;
        let cluster = model.cluster.known().cloned().unwrap_or_default();
        model.user = Value::Known(user);
        model.ttl = Value::Known(ttl);
        model.endpoints = cluster.endpoints;
        model.ca_certificate = cluster.ca_certificate;
        model.client_certificate = Value::Known(certificate);
        model.client_key = Value::Known(Secret::new(key));
        Ok(Opened { value: model, lease: (), renew_at: None, diags: Diagnostics::new() })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tfplugin::model::Model as _;
    use tfplugin::plan::check;
    use tfplugin::wire::notation::datum;

    use super::*;

    /// The hosts of etcd would renew such a certificate on request, again and again.
    #[test]
    fn refuses_user_of_api_servers() {
        let schema = EtcdClientModel::schema(0);
        for (user, is_refused) in [("root", false), (ETCD_CLIENT, true)] {
            let config = datum(&json!({"cluster": "?", "user": user}), schema.ty());
            assert_eq!(check(&schema.attributes, &config).has_errors(), is_refused, "{user}");
        }
    }
}
