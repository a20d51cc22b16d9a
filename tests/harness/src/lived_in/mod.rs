//! A cluster that people live in: a policy, webhooks, finalizers, budgets, an unavailable aggregated API, large Secrets and edits of
//! CoreDNS. [`LivedIn::furnish`] adds all of them to a running cluster. A test that needs one piece calls that piece alone.

mod finalizers;
mod kubectl;
pub mod objects;
pub mod webhooks;

use std::path::Path;

pub use finalizers::FinalizerController;
pub use kubectl::Kubectl;
pub use webhooks::Webhooks;

/// The namespace of the application and the Secrets.
pub const NAMESPACE: &str = "team";

/// The label that the policy demands.
pub const LABEL: &str = "owner";

/// The number of large Secrets, which are named `release-0` and so on.
pub const LARGE_SECRETS: usize = 4;

/// The size of a large Secret. Kubernetes allows 1 MiB, and Helm releases come close to that.
pub const LARGE_SECRET_BYTES: usize = 900_000;

/// The parts of the fixture that run in the test's process. Dropping it stops them, and leaves the objects in the cluster.
pub struct LivedIn {
    /// The administrator's kubectl.
    pub kubectl: Kubectl,
    /// The server of the webhooks on Secrets and Nodes, which is up at first.
    pub webhooks: Webhooks,
    _finalizers: FinalizerController,
}

impl LivedIn {
    /// Furnishes a cluster. Its API servers must reach this machine at `address`: `127.0.0.1` for local hosts, and the gateway for
    /// those of a lab. CoreDNS is edited only if a pool has installed it.
    pub fn furnish(kubeconfig: &Path, address: &str) -> Self {
        let kubectl = Kubectl::new(kubeconfig);
        objects::create_namespace(&kubectl);
        objects::create_secrets(&kubectl, "release", 0..LARGE_SECRETS, LARGE_SECRET_BYTES);
        objects::create_application(&kubectl);
        if kubectl.try_run("-n kube-system get deployment coredns").is_ok() {
            objects::edit_coredns(&kubectl);
        }
        objects::demand_labels(&kubectl);
        objects::add_unavailable_api(&kubectl);

        let finalizers = FinalizerController::start(&kubectl);
        let webhooks = Webhooks::start(address);
        webhooks.guard_nodes(&kubectl);
        webhooks.guard_secrets(&kubectl, "Fail");
        Self { kubectl, webhooks, _finalizers: finalizers }
    }

    /// Asserts that the large Secrets are readable and whole, and that the policy and the webhooks are unchanged.
    #[track_caller]
    pub fn assert_intact(&self) {
        let template = r#"{{range.items}}{{.data.value|base64decode|len}}{{"\n"}}{{end}}"#;
        let line = format!("-n {NAMESPACE} get secrets -l set=release -o go-template={template}");
        let sizes = format!("{LARGE_SECRET_BYTES}\n").repeat(LARGE_SECRETS);
        assert_eq!(self.kubectl.run(&line), sizes);

        let kinds = "validatingwebhookconfigurations,validatingadmissionpolicies,validatingadmissionpolicybindings";
        let line = format!("get {kinds} -o jsonpath={{.items[*].metadata.generation}}");
        assert_eq!(self.kubectl.run(&line), "1 1 1 1", "a webhook or the policy was changed");
    }
}
