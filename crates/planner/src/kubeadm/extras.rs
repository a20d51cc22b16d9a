//! The flags, environment variables and mounts that have no attribute of their own.

use std::collections::BTreeMap;

use super::static_pod::is_false;
use super::{StaticPod, Translation};
use crate::control_plane::{Arguments, Component};
use crate::hcl::Hcl;

/// The flags for addresses and credentials, which the provider sets by itself.
#[rustfmt::skip]
const MANAGED: &[&str] = &[
    "advertise-address", "bind-address", "service-cluster-ip-range", "leader-elect", "encryption-provider-config-automatic-reload",
    "etcd-servers", "etcd-cafile", "etcd-certfile", "etcd-keyfile", "kubeconfig", "authentication-kubeconfig", "authorization-kubeconfig",
    "client-ca-file", "requestheader-client-ca-file", "cluster-signing-key-file", "service-account-private-key-file",
    "kubelet-client-certificate", "kubelet-client-key", "proxy-client-cert-file", "proxy-client-key-file", "tls-private-key-file",
];

/// The arguments that have the same effect as the provider's defaults.
const USUAL: &[&str] = &[
    "--allocate-node-cidrs=true",
    "--allow-privileged=true",
    "--authorization-mode=Node,RBAC",
    "--controllers=*,bootstrapsigner,tokencleaner",
    "--enable-bootstrap-token-auth=true",
    "--kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname",
    "--profiling=false",
    "--requestheader-allowed-names=front-proxy-client",
    "--requestheader-extra-headers-prefix=X-Remote-Extra-",
    "--requestheader-group-headers=X-Remote-Group",
    "--requestheader-username-headers=X-Remote-User",
    "--service-account-extend-token-expiration=true",
    "--service-account-lookup=true",
    "--tls-min-version=VersionTLS12",
    "--use-service-account-credentials=true",
];

/// The defaults of Kubernetes that the provider changes, and that workloads or nodes may notice.
const UPSTREAM_DEFAULTS: [(Component, &str, &str); 3] = [
    (Component::ApiServer, "allow-privileged", "false"),
    (Component::ApiServer, "enable-bootstrap-token-auth", "false"),
    (Component::ControllerManager, "allocate-node-cidrs", "false"),
];

/// The flags whose repetitions add up. Of any other flag, the last value counts.
const LISTS: [&str; 5] = [
    "api-audiences",
    "authorization-mode",
    "controllers",
    "cors-allowed-origins",
    "runtime-config",
];

/// The mounts that kubeadm adds for the host's trusted CAs and for volume plugins.
const SYSTEM_MOUNTS: [&str; 4] = ["/etc/ssl/", "/etc/pki", "ca-certificates", "/kubelet-plugins/"];

impl Translation<'_> {
    /// Translates what is left of the pods, which are in the order of [`Component::ALL`].
    pub(super) fn extras(&mut self, mut pods: [&mut StaticPod; 3]) {
        self.feature_gates(&mut pods);
        self.tls(&mut pods);
        let is_loopback =
            |it: &&mut StaticPod| matches!(it.flag("bind-address"), Some("127.0.0.1" | "::1"));
        if !pods[1..].iter().all(is_loopback) {
            self.set("metrics", Hcl::text("node"));
        }
        // The controller manager takes the pods of a silent node out of their Services. Kubelets are silent until the endpoint has moved.
        if let Some(own) =
            pods[1].flags.insert("node-monitor-grace-period".to_owned(), vec!["10m".to_owned()])
        {
            self.omit(format!(
                "--node-monitor-grace-period={} of kube-controller-manager: it is 10m for the cutover. Set it back afterwards.",
                own.join(",")
            ));
        }
        for (&component, pod) in Component::ALL.iter().zip(pods) {
            pod.discard(MANAGED);
            for (_, flag, value) in UPSTREAM_DEFAULTS.into_iter().filter(|it| it.0 == component) {
                pod.flags.entry(flag.to_owned()).or_insert_with(|| vec![value.to_owned()]);
            }
            let arguments = self.remaining_flags(pod, USUAL, |argument| {
                Some(Arguments::new(component, vec![argument]).err()?.first()?.1.to_string())
            });
            let public: Vec<_> =
                pod.environment.extract_if(.., |name, value| is_public(name, value)).collect();
            let mut fields = Vec::new();
            if !arguments.is_empty() {
                fields.push(("extra_args", Hcl::texts(arguments)));
            }
            if !public.is_empty() {
                fields.push((
                    "environment",
                    Hcl::object(public.iter().map(|it| (&it.0, Hcl::text(&it.1)))),
                ));
            }
            if !fields.is_empty() {
                self.set(component.attribute(), Hcl::object(fields));
            }
            self.report_rest(pod, "component_environment_wo");
        }
    }

    fn feature_gates(&mut self, pods: &mut [&mut StaticPod]) {
        let mut gates = BTreeMap::new();
        for pod in pods {
            let list = pod.take_list("feature-gates");
            let own: BTreeMap<_, _> = list.iter().filter_map(|it| it.split_once('=')).collect();
            for (name, value) in own {
                let is_on = !is_false(value);
                if *gates.entry(name.trim().to_owned()).or_insert(is_on) != is_on {
                    self.omit(format!("The feature gate {name}={value} of {}: all components share `feature_gates`.", pod.program));
                }
            }
        }
        if !gates.is_empty() {
            self.set("feature_gates", Hcl::object(gates.iter().map(|it| (it.0, Hcl::code(it.1)))));
        }
    }

    /// Gives all components the TLS settings of the API server. Other values stay in their pods, and are reported later.
    fn tls(&mut self, pods: &mut [&mut StaticPod; 3]) {
        let mut server = pods[0].clone();
        for pod in pods {
            let is_shared =
                |name: &String| ["tls-min-version", "tls-cipher-suites"].contains(&name.as_str());
            pod.flags
                .retain(|name, values| !is_shared(name) || server.flags.get(name) != Some(values));
        }
        let suites = server.take_list("tls-cipher-suites");
        match server.flag("tls-min-version") {
            Some("VersionTLS13") => return self.set("tls_min_version", Hcl::text("1.3")),
            None | Some("VersionTLS12") => {}
            Some(older) => {
                self.omit(format!("--tls-min-version={older}: clients need TLS 1.2 or later."));
            }
        }
        if !suites.is_empty() {
            self.set("tls_cipher_suites", Hcl::texts(suites));
        }
    }

    /// Returns the remaining flags of a pod as extra arguments, without the `usual` ones. Reports those that name a file, and those for
    /// which `refusal` returns a reason.
    pub(super) fn remaining_flags(
        &mut self,
        pod: &StaticPod,
        usual: &[&str],
        refusal: impl Fn(String) -> Option<String>,
    ) -> Vec<String> {
        let mut arguments = Vec::new();
        for (name, values) in &pod.flags {
            let last = pod.flag(name).unwrap_or_default();
            let value =
                if LISTS.contains(&name.as_str()) { values.join(",") } else { last.to_owned() };
            let argument = format!("--{name}={value}");
            if usual.contains(&argument.as_str()) {
                continue;
            }
            let is_file = value.starts_with('/') || value.starts_with("unix:");
            let reason = refusal(argument.clone()).or_else(|| is_file.then(|| file_advice(name)));
            match reason {
                Some(reason) => self.omit(format!("{argument} of {}: {reason}.", pod.program)),
                None => arguments.push(argument),
            }
        }
        arguments
    }

    /// Reports the remaining variables, mounts and containers of a pod. `attribute` is the place for its variables.
    pub(super) fn report_rest(&mut self, pod: &StaticPod, attribute: &str) {
        let program = &pod.program;
        for name in pod.environment.keys() {
            self.omit(format!("The variable {name} of {program}: its value may be a secret. If it is still needed, set it in `{attribute}`."));
        }
        for mount in
            pod.unused_mounts().filter(|it| !SYSTEM_MOUNTS.iter().any(|own| it.contains(own)))
        {
            self.omit(format!("The mount {mount} of {program}: no translated flag uses it, and its files are not copied."));
        }
        for addition in &pod.additions {
            self.omit(format!("In {}, {addition}: {program} runs as a service on the new hosts. Set up a replacement there.", pod.file));
        }
    }
}

/// Returns true for the variables that cannot hold a secret: settings of Go's runtime, and proxies without credentials.
fn is_public(name: &str, value: &str) -> bool {
    let is_proxy =
        ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"].iter().any(|it| it.eq_ignore_ascii_case(name));
    is_proxy && !value.contains('@')
        || ["GOGC", "GODEBUG", "GOMAXPROCS", "GOMEMLIMIT"].contains(&name)
}

fn file_advice(flag: &str) -> String {
    let action = match flag {
        "audit-webhook-config-file" => "Set `audit.webhook`",
        "authorization-webhook-config-file" => "Set `authorization.webhooks`",
        "tls-sni-cert-key" => "Set `serving_certificates`",
        _ => {
            "Put it on each new host, readable for the component's user, and add the flag to `extra_args`"
        }
    };
    format!("the file is not copied. {action}")
}
