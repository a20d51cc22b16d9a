//! The pieces of the fixture that are only objects in the cluster.

use std::ops::Range;

use serde_json::{Value, json};

use super::finalizers::FINALIZER;
use super::{Kubectl, LABEL, NAMESPACE};
use crate::lab::nodes::IMAGE;
use crate::processes::until;

/// The name of the policy that demands [`LABEL`].
pub const POLICY: &str = "demand-labels";

/// The server block that [`edit_coredns`] adds to the Corefile.
const STUB_DOMAIN: &str = "corp.example.test:53 {\n    forward . 127.0.0.1:5353\n}\n";

/// Creates [`NAMESPACE`], and waits until Kubernetes has published the CA in it.
pub fn create_namespace(kubectl: &Kubectl) {
    kubectl.run(&format!("create namespace {NAMESPACE}"));
    let line = format!("-n {NAMESPACE} get configmap/kube-root-ca.crt serviceaccount/default");
    until("the CA in the new namespace", || kubectl.try_run(&line).ok());
}

/// Creates the Secrets `SET-NUMBER` in [`NAMESPACE`], each with `bytes` of data, the label `set=SET` and the label of the policy.
pub fn create_secrets(kubectl: &Kubectl, set: &str, numbers: Range<usize>, bytes: usize) {
    let secret = |number| {
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": { "namespace": NAMESPACE, "name": format!("{set}-{number}"), "labels": { LABEL: "team", "set": set } },
            "stringData": { "value": "x".repeat(bytes) },
        })
    };
    kubectl.create(&numbers.map(secret).collect::<Vec<_>>());
}

/// Adds a policy that refuses Secrets, ConfigMaps and Deployments without [`LABEL`], and waits until it does. It exempts `default` and
/// the namespaces of Kubernetes. Elsewhere it also refuses updates of `kube-root-ca.crt`, which has no labels.
pub fn demand_labels(kubectl: &Kubectl) {
    let exempt = ["default", "kube-system", "kube-public", "kube-node-lease"];
    let constraints = json!({
        "namespaceSelector": { "matchExpressions": [{ "key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": exempt }] },
        "resourceRules": [{
            "apiGroups": ["", "apps"],
            "apiVersions": ["v1"],
            "operations": ["CREATE", "UPDATE"],
            "resources": ["secrets", "configmaps", "deployments"],
        }],
    });
    let validation = json!({
        "expression": format!("has(object.metadata.labels) && '{LABEL}' in object.metadata.labels"),
        "message": format!("the label {LABEL} is required"),
    });
    let object = |kind: &str, spec: Value| json!({ "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": { "name": POLICY }, "spec": spec });
    kubectl.create(&[
        object(
            "ValidatingAdmissionPolicy",
            json!({ "matchConstraints": constraints, "validations": [validation] }),
        ),
        object(
            "ValidatingAdmissionPolicyBinding",
            json!({ "policyName": POLICY, "validationActions": ["Deny"] }),
        ),
    ]);
    let line = format!("-n {NAMESPACE} create configmap unlabelled --dry-run=server");
    until("a refusal by the policy", || {
        kubectl.try_run(&line).err().filter(|it| it.contains(POLICY))
    });
}

/// Creates the Deployment `shop`, whose two pods have a finalizer and a budget. A second budget allows nothing, but has lost its pods.
pub fn create_application(kubectl: &Kubectl) {
    let metadata =
        |name| json!({ "namespace": NAMESPACE, "name": name, "labels": { LABEL: "team" } });
    let pod = json!({
        "metadata": { "labels": { "app": "shop" }, "finalizers": [FINALIZER] },
        "spec": { "terminationGracePeriodSeconds": 1, "containers": [{ "name": "shop", "image": IMAGE }] },
    });
    let deployment = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": metadata("shop"),
        "spec": { "replicas": 2, "selector": { "matchLabels": { "app": "shop" } }, "template": pod },
    });
    let budget = |app, unavailable: u32| {
        json!({
            "apiVersion": "policy/v1",
            "kind": "PodDisruptionBudget",
            "metadata": metadata(app),
            "spec": { "maxUnavailable": unavailable, "selector": { "matchLabels": { "app": app } } },
        })
    };
    kubectl.create(&[deployment, budget("shop", 1), budget("retired", 0)]);
}

/// Sets the number of the application's pods that its budget lets be unavailable. It is 1 at first.
pub fn allow_disruptions(kubectl: &Kubectl, count: u32) {
    let patch = json!({ "spec": { "maxUnavailable": count } });
    kubectl.try_patch(&format!("-n {NAMESPACE} poddisruptionbudget/shop"), &patch).unwrap();
}

/// Registers the API of a metrics-server that does not exist, so that discovery fails in part.
pub fn add_unavailable_api(kubectl: &Kubectl) {
    kubectl.create(&[json!({
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": { "name": "v1beta1.metrics.k8s.io" },
        "spec": {
            "group": "metrics.k8s.io",
            "version": "v1beta1",
            "groupPriorityMinimum": 100,
            "versionPriority": 100,
            "insecureSkipTLSVerify": true,
            "service": { "namespace": "kube-system", "name": "metrics-server" },
        },
    })]);
    kubectl.run("wait apiservice/v1beta1.metrics.k8s.io --for=condition=Available=False");
}

/// Gives CoreDNS three replicas, a memory limit of 1Gi, and a further domain in its Corefile.
pub fn edit_coredns(kubectl: &Kubectl) {
    let patch =
        json!({ "data": { "Corefile": corefile(kubectl).replace(STUB_DOMAIN, "") + STUB_DOMAIN } });
    kubectl.try_patch("-n kube-system configmap/coredns", &patch).unwrap();
    let container = json!({ "name": "coredns", "resources": { "limits": { "memory": "1Gi" } } });
    let patch =
        json!({ "spec": { "replicas": 3, "template": { "spec": { "containers": [container] } } } });
    kubectl.try_patch("-n kube-system deployment/coredns", &patch).unwrap();
}

/// Asserts that CoreDNS still has the edits of [`edit_coredns`].
#[track_caller]
pub fn assert_coredns_edited(kubectl: &Kubectl) {
    let fields = "{.spec.replicas},{.spec.template.spec.containers[0].resources.limits.memory}";
    let found = kubectl.run(&format!("-n kube-system get deployment coredns -o jsonpath={fields}"));
    assert_eq!(found, "3,1Gi", "the replicas and the memory limit of CoreDNS");
    let corefile = corefile(kubectl);
    assert!(corefile.ends_with(STUB_DOMAIN), "the Corefile has lost its edit:\n{corefile}");
}

fn corefile(kubectl: &Kubectl) -> String {
    kubectl.run("-n kube-system get configmap coredns -o jsonpath={.data.Corefile}")
}
