//! Test writes, which an API server checks but does not store.

use async_recursion::async_recursion as boxed;
use formats::kubernetes::{Collection, SYSTEM};
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicyBinding;
use k8s_openapi::api::core::v1::ConfigMap;
use kube_client::api::PostParams;
use kube_client::core::request::Error::BuildRequest;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::exchange::Built;
use super::{Api, CallError};

const CALL: &str = "make a test write";

fn create(collection: &Collection, object: &Value) -> Built {
    let dry_run = PostParams { dry_run: true, ..PostParams::default() };
    collection.requests().create(&dry_run, object.to_string().into())
}

impl Api {
    /// Sends a write through authentication, authorization, the admission plugins and the connection to etcd. Kubernetes lets no
    /// webhook or policy see the bindings of policies, so nothing inside the cluster can refuse this write.
    ///
    /// # Errors
    /// The server rejects the write or does not answer. A server that throttles it answers with status 429 after a quarter of the
    /// timeout in the request, so a timeout shows that the write itself hangs.
    #[boxed]
    pub async fn try_write(&self) -> Result<(), CallError> {
        let binding = json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingAdmissionPolicyBinding",
            "metadata": {"generateName": "ha-trial-"},
            "spec": {"policyName": "ha-trial", "validationActions": ["Audit"]},
        });
        let mut request = create(&Collection::all::<ValidatingAdmissionPolicyBinding>(), &binding)?;
        let limited = http::Uri::try_from(format!("{}&timeout=8s", request.uri()));
        *request.uri_mut() = limited.map_err(|it| BuildRequest(it.into()))?;
        let answer = self.probe(Ok(request)).await.map_err(|error| match error {
            CallError::Late(_) => CallError::Late(CALL.to_owned()),
            other => other,
        })?;
        // `--runtime-config` can turn this resource off.
        answer.called(CALL).parse_found::<IgnoredAny>().map(drop)
    }

    /// Sends the write of a ConfigMap through the cluster's webhooks and policies.
    ///
    /// # Errors
    /// The server rejects the write or does not answer.
    #[boxed]
    pub async fn try_admission(&self) -> Result<(), CallError> {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "ha-trial-"}});
        let answer = self.send(create(&Collection::within::<ConfigMap>(SYSTEM), &object)).await?;
        answer.parse_found::<IgnoredAny>().map(drop)
    }
}
