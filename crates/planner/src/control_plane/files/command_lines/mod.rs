//! The command lines of the components. A default that the user may override is omitted if the user sets the flag, because a repeated
//! flag either replaces the earlier value or adds to it.

use super::etcd_proxy::{self, Route};
use super::keyring::AccountFiles;
use super::layout::Layout;
use super::{admission, authentication};
use crate::control_plane::desired::cidr::Cidr;
use crate::control_plane::desired::extra_args::Component;
use crate::control_plane::desired::value_types::Word;
use crate::control_plane::desired::{Audit, Desired, Encryption, TlsVersion, account_issuers};
use crate::host::{Metrics, Placement};

/// The default TLS 1.2 suites: only those with authenticated encryption, like all suites of TLS 1.3.
const SUITES: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,\
TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\
TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256";

/// The admission plugins that are enabled in addition to the Kubernetes defaults (CIS 1.2.3, 1.2.9 and 1.2.14).
pub(crate) const DEFAULT_PLUGINS: [&str; 3] =
    ["DenyServiceExternalIPs", "EventRateLimit", "NodeRestriction"];

/// The controller manager's files once the original CA is replaced: the CA bundle for pods, the signing certificate and its key.
pub const SIGNER_FILES: [&str; 3] = [
    "controller-manager/roots.crt",
    "controller-manager/signer.crt",
    "controller-manager/signer.key",
];

/// The only default plugin that needs a configuration.
pub(crate) const EVENT_RATE_LIMIT: &str = "EventRateLimit";

/// Returns a component's arguments, without the program name. They contain no secrets.
pub fn flags(
    desired: &Desired,
    component: Component,
    placement: Placement,
    at: &Layout,
) -> Vec<String> {
    let mut lines = match component {
        Component::ApiServer => api_server(desired, placement, at),
        Component::ControllerManager => controller_manager(desired, placement, at),
        Component::Scheduler => controller(desired, component, placement, at),
    };
    lines.extend(tls(desired));
    if !desired.feature_gates.is_empty() {
        let gates: Vec<_> =
            desired.feature_gates.iter().map(|(name, on)| format!("{name}={on}")).collect();
        lines.push(format!("--feature-gates={}", gates.join(",")));
    }
    let arguments = &desired.extras(component).arguments;
    let defaults = overridable_defaults(component).iter().filter(|(flag, _)| !arguments.has(flag));
    lines.extend(defaults.map(|(flag, value)| format!("--{flag}={value}")));
    lines.extend_from_slice(arguments.as_slice());
    lines
}

/// Returns the default flags that the user may override.
fn overridable_defaults(component: Component) -> &'static [(&'static str, &'static str)] {
    match component {
        Component::ApiServer => &[
            ("allow-privileged", "true"),
            ("enable-bootstrap-token-auth", "true"),
            // Rebalances clients across the servers after one was down (kubernetes/kubernetes#88567).
            ("goaway-chance", "0.001"),
            ("kubelet-preferred-address-types", "InternalIP,ExternalIP,Hostname"),
            ("profiling", "false"),
            ("request-timeout", "60s"),
        ],
        Component::ControllerManager => &[
            ("allocate-node-cidrs", "true"),
            ("controllers", "*,bootstrap-signer-controller,token-cleaner-controller"),
            ("profiling", "false"),
            ("terminated-pod-gc-threshold", "12500"),
        ],
        Component::Scheduler => &[("profiling", "false")],
    }
}

fn api_server(desired: &Desired, placement: Placement, at: &Layout) -> Vec<String> {
    let pki = |file: &str| at.pki(file);
    let mut lines = vec![
        format!("--bind-address={}", placement.address),
        format!("--advertise-address={}", placement.address),
        format!("--secure-port={}", desired.port),
        format!("--etcd-servers={}", etcd_servers(desired, placement, at)),
        format!("--etcd-prefix={}", desired.etcd_prefix),
        format!("--etcd-cafile={}", pki("etcd/ca.crt")),
        format!("--etcd-certfile={}", pki("apiserver-etcd-client.crt")),
        format!("--etcd-keyfile={}", pki("apiserver-etcd-client.key")),
        format!("--service-cluster-ip-range={}", join(&desired.service_cidrs)),
    ];
    lines.extend(account_issuers::flags(desired));
    lines.extend([
        format!("--service-account-key-file={}", pki(AccountFiles::of(desired).trusted)),
        format!("--service-account-signing-key-file={}", pki(AccountFiles::of(desired).signer)),
        "--service-account-lookup=true".to_owned(),
        format!("--client-ca-file={}", pki("ca.crt")),
        format!("--tls-cert-file={}", pki("apiserver.crt")),
        format!("--tls-private-key-file={}", pki("apiserver.key")),
        format!("--kubelet-certificate-authority={}", pki("ca.crt")),
        format!("--kubelet-client-certificate={}", pki("apiserver-kubelet-client.crt")),
        format!("--kubelet-client-key={}", pki("apiserver-kubelet-client.key")),
        format!("--proxy-client-cert-file={}", pki("front-proxy-client.crt")),
        format!("--proxy-client-key-file={}", pki("front-proxy-client.key")),
        format!("--requestheader-client-ca-file={}", pki("front-proxy-ca.crt")),
        "--requestheader-allowed-names=front-proxy-client".to_owned(),
        "--requestheader-extra-headers-prefix=X-Remote-Extra-".to_owned(),
        "--requestheader-group-headers=X-Remote-Group".to_owned(),
        "--requestheader-username-headers=X-Remote-User".to_owned(),
        if desired.authorizers.is_empty() {
            "--authorization-mode=Node,RBAC".to_owned()
        } else {
            format!("--authorization-config={}", at.config("authorization.yaml"))
        },
    ]);
    if !desired.verifies_kubelets {
        lines.retain(|it| !it.starts_with("--kubelet-certificate-authority="));
    }
    // The load balancers take the clients from an API server that is not ready, so it must wait for a stalled etcd as long as etcd does.
    if let Some(timeout) = desired.etcd_patience() {
        lines.push(format!("--etcd-readycheck-timeout={}ms", timeout.as_millis()));
    }
    // A Service endpoint must not be a loopback address.
    if placement.is_local || !desired.service_endpoints.is_empty() {
        lines.push("--endpoint-reconciler-type=none".to_owned());
    }
    // With the configuration file, `--anonymous-auth` must be absent, whatever its value.
    lines.push(if authentication::is_needed(desired) {
        format!("--authentication-config={}", at.config("authentication.yaml"))
    } else {
        "--anonymous-auth=false".to_owned()
    });
    lines
        .extend(desired.serving_certificates.iter().zip(0..).map(|(it, index)| it.flag(index, at)));
    lines.extend(admission(desired, at));
    if desired.encryption != Encryption::None {
        let file = at.config("encryption.yaml");
        lines.push(format!("--encryption-provider-config={file}"));
        lines.push("--encryption-provider-config-automatic-reload=true".to_owned());
    }
    lines.extend(desired.audit.iter().flat_map(|it| audit(desired, it, at)));
    lines.extend([
        format!("--shutdown-delay-duration={}ms", desired.shutdown_delay.as_millis()),
        // Without these two flags, a shutdown waits for the clients' watches until `--request-timeout`.
        "--shutdown-send-retry-after=true".to_owned(),
        "--shutdown-watch-termination-grace-period=5s".to_owned(),
    ]);
    lines
}

/// Returns the proxy's socket, or all members. etcd's client spreads its requests over all members in the list.
fn etcd_servers(desired: &Desired, placement: Placement, at: &Layout) -> String {
    if desired.route == Route::Proxy {
        return etcd_proxy::endpoint(placement, at);
    }
    let mut all: Vec<_> = desired.etcd.endpoints.iter().collect();
    all.sort_by_key(|it| it.address() != Some(placement.address));
    let all: Vec<_> = all
        .into_iter()
        .map(crate::control_plane::desired::value_types::EtcdEndpoint::as_str)
        .collect();
    all.join(",")
}

/// Returns the enabled plugins. Defaults that the user disabled are omitted: the API server does not start with a plugin in both lists.
pub(crate) fn plugins(desired: &Desired) -> Vec<&str> {
    let own = DEFAULT_PLUGINS.into_iter();
    let own = own.filter(|own| desired.admission.disabled.iter().all(|it| it.as_str() != *own));
    let chosen = desired.admission.enabled.iter().chain(desired.admission.plugins.keys());
    let mut all: Vec<_> = own.chain(chosen.map(Word::as_str)).collect();
    all.sort_unstable();
    all.dedup();
    all
}

fn admission(desired: &Desired, at: &Layout) -> Vec<String> {
    let enabled = plugins(desired);
    let mut lines = Vec::new();
    if admission::render(desired).is_some() {
        let file = at.config("admission.yaml");
        lines.push(format!("--admission-control-config-file={file}"));
    }
    if !enabled.is_empty() {
        lines.push(format!("--enable-admission-plugins={}", enabled.join(",")));
    }
    if !desired.admission.disabled.is_empty() {
        let disabled: Vec<_> = desired.admission.disabled.iter().map(Word::as_str).collect();
        lines.push(format!("--disable-admission-plugins={}", disabled.join(",")));
    }
    lines
}

fn audit(desired: &Desired, audit: &Audit, at: &Layout) -> Vec<String> {
    let mut lines = vec![
        format!("--audit-policy-file={}", at.config("audit-policy.yaml")),
        format!("--audit-log-path={}/audit.log", at.log()),
        format!("--audit-log-maxage={}", audit.max_age),
        format!("--audit-log-maxbackup={}", audit.max_backups),
        format!("--audit-log-maxsize={}", audit.max_size),
    ];
    if audit.webhook.is_some() {
        lines.push(format!("--audit-webhook-config-file={}", at.config(&Audit::webhook_file())));
        // In batch mode no request waits for the webhook. Events that the webhook does not accept are only in the log file.
        lines.push("--audit-webhook-mode=batch".to_owned());
        // A stopping API server waits until all retries have failed. With the default backoff of 10 s, that exceeds its stop timeout.
        if !desired.api_server.arguments.has("audit-webhook-initial-backoff") {
            lines.push("--audit-webhook-initial-backoff=1s".to_owned());
        }
    }
    lines
}

/// Returns the flags that the controller manager and the scheduler share.
fn controller(
    desired: &Desired,
    component: Component,
    placement: Placement,
    at: &Layout,
) -> Vec<String> {
    let file = at.kubeconfig(component);
    let address = desired.metrics.address(placement);
    let mut lines = vec![
        format!("--kubeconfig={file}"),
        format!("--authentication-kubeconfig={file}"),
        format!("--authorization-kubeconfig={file}"),
        format!("--bind-address={address}"),
        "--leader-elect=true".to_owned(),
        format!("--client-ca-file={}", at.pki("ca.crt")),
        format!("--requestheader-client-ca-file={}", at.pki("front-proxy-ca.crt")),
    ];
    if desired.extras(component).config.is_some() {
        lines.push(format!("--config={}", at.config(super::scheduler::SCHEDULER_FILE)));
    }
    // Without these flags the component uses a self-signed certificate, which a client cannot verify before it sends a token.
    if desired.metrics == Metrics::Node {
        let leaf = at.pki(component.program().trim_start_matches("kube-"));
        lines.push(format!("--tls-cert-file={leaf}.crt"));
        lines.push(format!("--tls-private-key-file={leaf}.key"));
    }
    lines
}

fn controller_manager(desired: &Desired, placement: Placement, at: &Layout) -> Vec<String> {
    let mut lines = controller(desired, Component::ControllerManager, placement, at);
    // The controller manager signs only with a file that holds exactly one certificate.
    let [roots, certificate, key] = if desired.manages_ca {
        SIGNER_FILES
    } else {
        ["ca.crt", "ca.crt", "controller-manager/ca.key"]
    };
    lines.extend([
        format!("--cluster-name={}", desired.name),
        format!("--cluster-cidr={}", join(&desired.pod_cidrs)),
        format!("--service-cluster-ip-range={}", join(&desired.service_cidrs)),
        format!("--root-ca-file={}", at.pki(roots)),
        // These are copies that the controller manager's user may read.
        format!("--cluster-signing-cert-file={}", at.pki(certificate)),
        format!("--cluster-signing-key-file={}", at.pki(key)),
        format!("--service-account-private-key-file={}", at.pki(AccountFiles::of(desired).manager)),
        "--use-service-account-credentials=true".to_owned(),
    ]);
    lines
}

fn tls(desired: &Desired) -> Vec<String> {
    if desired.tls_min_version == TlsVersion::V13 {
        return vec!["--tls-min-version=VersionTLS13".to_owned()];
    }
    let suites = match &desired.tls_cipher_suites {
        Some(suites) => suites
            .iter()
            .map(crate::control_plane::desired::value_types::Suite::as_str)
            .collect::<Vec<_>>()
            .join(","),
        None => SUITES.to_owned(),
    };
    vec!["--tls-min-version=VersionTLS12".to_owned(), format!("--tls-cipher-suites={suites}")]
}

fn join(ranges: &[Cidr]) -> String {
    ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests;
