//! Validation of the arguments and environment variables that the user adds to components.
//!
//! Flags that the provider sets are refused with the attribute to use instead, and so are insecure flags. The module `known_options` checks
//! that a flag exists. The binary checks the values in a dry run before anything restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::oidc_flags;
use crate::name::is_variable;

/// A control plane binary. The variants are in the order in which a node is upgraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Component {
    ApiServer,
    ControllerManager,
    Scheduler,
}

/// Validated `--flag=value` arguments, which follow the provider's own arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arguments(Vec<String>);

/// Validated environment variables of a component.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environment(BTreeMap<String, String>);

/// The reason why an argument or environment variable is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArgumentError {
    #[error("`{0}` must have the form --flag=value")]
    Malformed(String),
    /// The provider sets this flag.
    #[error("--{flag} is managed by the provider: {instead}")]
    Owned {
        /// The flag without dashes.
        flag: String,
        /// The attribute to use instead, or the reason why there is none.
        instead: &'static str,
    },
    /// The argument repeats a default of the provider.
    #[error("`{0}` is the provider's default: remove it")]
    Repeated(String),
    /// The flag configures OIDC authentication, which the provider manages.
    #[error(
        "--{flag} is managed by the provider. Replace all OIDC flags with this attribute, next to `api_server`:\n\n{block}"
    )]
    Login {
        /// The flag without dashes.
        flag: String,
        /// The equivalent `authentication` attribute in HCL.
        block: String,
    },
    /// The flag would allow access without cluster credentials.
    #[error("--{0} is not allowed: it would grant access to clients without cluster credentials")]
    Unsafe(String),
    /// The flag is repeated: either the last value would silently win, or both would apply.
    #[error("--{0} is given twice: remove one of them")]
    Twice(String),
    /// The variable has the provider's prefix `HA_`.
    #[error(
        "`{0}` is not allowed: variable names that begin with HA_ are reserved for the provider"
    )]
    OwnedVariable(String),
    /// The name is invalid, or the value could break out of its line in the environment file.
    #[error("`{0}` is not a valid variable name, or its value contains a line break")]
    MalformedVariable(String),
}

/// The advice for a flag that no attribute replaces.
const FIXED: &str = "it cannot be changed";
/// The advice for all OIDC flags.
const LOGIN: &str = "use authentication.jwt";

/// The advice for a certificate or a key.
const ISSUED: &str = "it issues and renews that file, so remove the flag";
/// The advice for a file of the cluster's CA.
const OWN_CA: &str = "to bring your own CA, use `ca`";
/// The advice for the address and the certificate of a controller manager or a scheduler.
const METRICS: &str = "set `metrics` to \"node\", which serves on the node's address with a certificate of the cluster's CA";

/// Reserved flags with the value that the provider gives them by default. Hardening guides list most of them.
const DEFAULTS: &[&str] = &[
    "--anonymous-auth=false",
    "--audit-log-maxage=30",
    "--audit-log-maxbackup=10",
    "--audit-log-maxsize=100",
    "--authorization-mode=Node,RBAC",
    "--enable-admission-plugins=NodeRestriction",
    "--leader-elect=true",
    "--service-account-lookup=true",
    "--tls-min-version=VersionTLS12",
    "--use-service-account-credentials=true",
];

/// The flags that the provider sets for all three components, each with advice. The tables of the components take precedence.
const OWNED: &[(&str, &str)] = &[
    ("bind-address", METRICS),
    ("cert-dir", FIXED),
    ("client-ca-file", OWN_CA),
    ("feature-gates", "use `feature_gates`"),
    ("kubeconfig", FIXED),
    ("requestheader-allowed-names", FIXED),
    ("requestheader-client-ca-file", ISSUED),
    ("requestheader-extra-headers-prefix", FIXED),
    ("requestheader-group-headers", FIXED),
    ("requestheader-uid-headers", FIXED),
    ("requestheader-username-headers", FIXED),
    ("tls-cert-file", METRICS),
    ("tls-cipher-suites", "use `tls_cipher_suites`"),
    ("tls-min-version", "use `tls_min_version`"),
    ("tls-private-key-file", METRICS),
];

const OWNED_BY_API_SERVER: &[(&str, &str)] = &[
    ("admission-control-config-file", "use `admission`"),
    ("advertise-address", "use the node's `address`"),
    ("anonymous-auth", "use `anonymous_paths`"),
    ("audit-log-maxage", "use `audit.max_age`"),
    ("audit-log-maxbackup", "use `audit.max_backups`"),
    ("audit-log-maxsize", "use `audit.max_size`"),
    (
        "audit-log-path",
        "the log is in /var/log/kubernetes-<name>, and `audit_log` switches it on or off",
    ),
    ("audit-policy-file", "use `audit.policy`"),
    ("authentication-config", LOGIN),
    (
        "authorization-config",
        "Node and RBAC are always enabled; use `authorization.webhooks` to add authorizers",
    ),
    (
        "authorization-mode",
        "Node and RBAC are always enabled; use `authorization.webhooks` to add authorizers",
    ),
    ("bind-address", "use the node's `address`"),
    ("disable-admission-plugins", "use `disable_admission_plugins`"),
    ("enable-admission-plugins", "use `enable_admission_plugins`"),
    ("encryption-provider-config", "use `encryption_at_rest`"),
    ("encryption-provider-config-automatic-reload", FIXED),
    ("endpoint-reconciler-type", "use `service_endpoints`"),
    ("etcd-cafile", ISSUED),
    ("etcd-certfile", ISSUED),
    ("etcd-keyfile", ISSUED),
    ("etcd-prefix", "use `etcd_prefix`"),
    ("etcd-servers", "use `etcd`"),
    ("kubelet-certificate-authority", "use `verify_kubelet_certificates`"),
    ("kubelet-client-certificate", ISSUED),
    ("kubelet-client-key", ISSUED),
    ("oidc-ca-file", LOGIN),
    ("oidc-client-id", LOGIN),
    ("oidc-groups-claim", LOGIN),
    ("oidc-groups-prefix", LOGIN),
    ("oidc-issuer-url", LOGIN),
    ("oidc-required-claim", LOGIN),
    ("oidc-signing-algs", LOGIN),
    ("oidc-username-claim", LOGIN),
    ("oidc-username-prefix", LOGIN),
    ("proxy-client-cert-file", ISSUED),
    ("proxy-client-key-file", ISSUED),
    ("secure-port", "use `port`"),
    (
        "service-account-issuer",
        "use `service_account_issuer` and `additional_service_account_issuers`",
    ),
    ("service-account-key-file", FIXED),
    ("service-account-lookup", "it is always enabled"),
    ("service-account-signing-key-file", FIXED),
    ("service-cluster-ip-range", "use `service_cidrs`"),
    ("shutdown-delay-duration", "use `shutdown_delay`"),
    ("shutdown-send-retry-after", FIXED),
    ("shutdown-watch-termination-grace-period", FIXED),
    ("tls-cert-file", "use `serving_certificates`"),
    ("tls-private-key-file", "use `serving_certificates`"),
];

/// Leader election is fixed, because the provider reads the leases under their upstream names.
const OWNED_BY_CONTROLLERS: &[(&str, &str)] = &[
    ("authentication-kubeconfig", FIXED),
    ("authorization-kubeconfig", FIXED),
    ("cluster-cidr", "use `pod_cidrs`"),
    ("cluster-name", "use `name`"),
    ("cluster-signing-cert-file", OWN_CA),
    ("cluster-signing-key-file", OWN_CA),
    ("config", "use `scheduler_config`"),
    ("leader-elect", "it is always enabled"),
    ("leader-elect-resource-lock", FIXED),
    ("leader-elect-resource-name", FIXED),
    ("leader-elect-resource-namespace", FIXED),
    ("master", FIXED),
    ("root-ca-file", OWN_CA),
    ("service-account-private-key-file", FIXED),
    ("service-cluster-ip-range", "use `service_cidrs`"),
    ("use-service-account-credentials", "it is always enabled"),
];

/// Flags that enable plain-text credentials or unauthenticated sockets.
const UNSAFE: &[&str] = &["token-auth-file", "basic-auth-file", "debug-socket-path"];

impl Component {
    /// Every component, in order.
    pub const ALL: &[Self] = &[Self::ApiServer, Self::ControllerManager, Self::Scheduler];

    /// Returns the name of the binary.
    pub fn program(self) -> &'static str {
        match self {
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
        }
    }

    /// Returns the name of the attribute that holds the component's arguments and environment.
    pub fn attribute(self) -> &'static str {
        match self {
            Self::ApiServer => "api_server",
            Self::ControllerManager => "controller_manager",
            Self::Scheduler => "scheduler",
        }
    }

    /// Returns the flags that the provider sets, each with the advice for a user who wants another value.
    pub fn reserved_flags(self) -> BTreeMap<&'static str, &'static str> {
        let own = match self {
            Self::ApiServer => OWNED_BY_API_SERVER,
            Self::ControllerManager | Self::Scheduler => OWNED_BY_CONTROLLERS,
        };
        OWNED.iter().chain(own).copied().collect()
    }

    fn instead_of(self, flag: &str) -> Option<&'static str> {
        self.reserved_flags().get(flag).copied()
    }
}

impl fmt::Display for Component {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.program())
    }
}

impl Arguments {
    /// Validates a component's arguments and keeps their order. Returns all errors, each with its index in the list.
    pub fn new(
        component: Component,
        written: Vec<String>,
    ) -> Result<Self, Vec<(usize, ArgumentError)>> {
        let mut seen = BTreeSet::new();
        let mut errors: Vec<_> = written
            .iter()
            .enumerate()
            .filter_map(|(at, it)| Some((at, error_of(component, it, &mut seen)?)))
            .collect();
        // Only the first OIDC flag's error shows the equivalent HCL, which covers all of them.
        for (_, error) in &mut errors {
            if let ArgumentError::Owned { flag, instead: LOGIN } = error {
                let flag = std::mem::take(flag);
                *error = ArgumentError::Login { flag, block: oidc_flags::block(&written) };
                break;
            }
        }
        if errors.is_empty() { Ok(Self(written)) } else { Err(errors) }
    }

    /// Returns the flag names without leading dashes, and with `_` normalised to `-`.
    pub fn flags(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|it| Some(flag_of(it)?.replace('_', "-")))
    }

    /// Returns true if the arguments set this flag.
    pub fn has(&self, flag: &str) -> bool {
        self.flags().any(|it| it == flag)
    }

    /// Returns the value of a flag.
    pub fn value(&self, flag: &str) -> Option<&str> {
        let is_it = |it: &&String| flag_of(it).is_some_and(|name| name.replace('_', "-") == flag);
        Some(self.0.iter().find(is_it)?.split_once('=')?.1)
    }

    /// Returns the arguments as the user wrote them.
    pub fn as_slice(&self) -> &[String] {
        &self.0
    }
}

fn flag_of(argument: &str) -> Option<&str> {
    argument.strip_prefix("--")?.split_once('=').map(|(flag, _)| flag)
}

fn error_of(
    component: Component,
    argument: &str,
    seen: &mut BTreeSet<String>,
) -> Option<ArgumentError> {
    let is_name = |name: &&str| {
        !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    let flag = flag_of(argument).filter(is_name).filter(|_| !argument.contains(char::is_control));
    let Some(flag) = flag else {
        return Some(ArgumentError::Malformed(argument.escape_debug().to_string()));
    };
    // The binaries read `_` as `-`.
    let flag = flag.replace('_', "-");
    if UNSAFE.contains(&flag.as_str()) || flag.starts_with("insecure-") {
        return Some(ArgumentError::Unsafe(flag));
    }
    if let Some(instead) = component.instead_of(&flag) {
        let is_local_controller =
            component != Component::ApiServer && argument == "--bind-address=127.0.0.1";
        if DEFAULTS.contains(&argument) || is_local_controller {
            return Some(ArgumentError::Repeated(argument.to_owned()));
        }
        return Some(ArgumentError::Owned { flag, instead });
    }
    if !seen.insert(flag.clone()) {
        return Some(ArgumentError::Twice(flag));
    }
    None
}

impl Environment {
    /// Validates environment variables. Returns all errors, each with the variable's name.
    pub fn new(written: BTreeMap<String, String>) -> Result<Self, Vec<(String, ArgumentError)>> {
        let error = |(name, value): (&String, &String)| {
            if name.starts_with("HA_") {
                return Some((name.clone(), ArgumentError::OwnedVariable(name.clone())));
            }
            let shown = || ArgumentError::MalformedVariable(name.escape_debug().to_string());
            (!is_variable(name, value)).then(|| (name.clone(), shown()))
        };
        let errors: Vec<_> = written.iter().filter_map(error).collect();
        if errors.is_empty() { Ok(Self(written)) } else { Err(errors) }
    }

    /// Returns the names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::Component::{ApiServer, ControllerManager, Scheduler};
    use super::*;

    #[test]
    fn accepts_or_explains_flag() {
        let check = |component, argument: &str, refusal: &str| {
            let errors = Arguments::new(component, vec![argument.to_owned()]).err();
            let texts: Vec<_> = errors.iter().flatten().map(|(_, it)| it.to_string()).collect();
            assert_eq!(texts.join(", "), refusal, "{argument}");
        };
        check(ApiServer, "--max-requests-inflight=800", "");
        check(ApiServer, "--profiling=true", "");
        let malformed = "`--profiling` must have the form --flag=value";
        check(ApiServer, "--profiling", malformed);
        check(ApiServer, "-v=2", "`-v=2` must have the form --flag=value");
        check(ApiServer, "--v=2\n", "`--v=2\\n` must have the form --flag=value");
        check(ApiServer, "--a b=2", "`--a b=2` must have the form --flag=value");
        let owned = "--etcd-servers is managed by the provider: use `etcd`";
        check(ApiServer, "--etcd-servers=https://192.0.2.9:2379", owned);
        // The binaries read both spellings.
        check(ApiServer, "--etcd_servers=https://192.0.2.9:2379", owned);
        let anonymous = "--anonymous-auth is managed by the provider: use `anonymous_paths`";
        check(ApiServer, "--anonymous-auth=true", anonymous);
        let config = "--authentication-config is managed by the provider. Replace all OIDC flags with this attribute, next to `api_server`:\n\nauthentication = {";
        let found = Arguments::new(ApiServer, vec!["--authentication-config=/x".to_owned()]);
        assert!(found.unwrap_err()[0].1.to_string().starts_with(config));
        let mode = "--authorization-mode is managed by the provider: Node and RBAC are always enabled; use `authorization.webhooks` to add authorizers";
        check(ApiServer, "--authorization-mode=AlwaysAllow", mode);
        let token = "--token-auth-file is not allowed: it would grant access to clients without cluster credentials";
        check(ApiServer, "--token-auth-file=/x", token);
        let repeated = "`--anonymous-auth=false` is the provider's default: remove it";
        check(ApiServer, "--anonymous-auth=false", repeated);
        check(ControllerManager, "--node-cidr-mask-size=25", "");
        check(ControllerManager, "--etcd-servers=x", "");
        let pods = "--cluster-cidr is managed by the provider: use `pod_cidrs`";
        check(ControllerManager, "--cluster-cidr=10.0.0.0/16", pods);
        let message = "--leader-elect is managed by the provider: it is always enabled";
        check(Scheduler, "--leader-elect=false", message);
        let gates = "--feature-gates is managed by the provider: use `feature_gates`";
        for component in Component::ALL {
            check(*component, "--feature-gates=A=true", gates);
        }
    }

    #[test]
    fn locates_every_error() {
        let written = ["--v=2", "--bind-address=::", "--v=3"].map(str::to_owned);
        let errors = Arguments::new(Scheduler, written.to_vec()).unwrap_err();
        let locations: Vec<_> = errors.iter().map(|(at, _)| *at).collect();
        assert_eq!(locations, [1, 2]);
        assert_eq!(errors[1].1, ArgumentError::Twice("v".to_owned()));
    }

    #[test]
    fn shows_equivalent_block_once() {
        let written = ["--oidc-issuer-url=https://a.test", "--oidc_client_id=x"].map(str::to_owned);
        let errors = Arguments::new(ApiServer, written.to_vec()).unwrap_err();
        let block = oidc_flags::block(&written);
        let first = ArgumentError::Login { flag: "oidc-issuer-url".to_owned(), block };
        let second = ArgumentError::Owned { flag: "oidc-client-id".to_owned(), instead: LOGIN };
        assert_eq!(errors, [(0, first), (1, second)]);
    }

    #[test]
    fn lists_flags_once() {
        for list in [OWNED, OWNED_BY_API_SERVER, OWNED_BY_CONTROLLERS] {
            assert!(list.is_sorted());
        }
        let own = OWNED_BY_API_SERVER.iter().chain(OWNED_BY_CONTROLLERS);
        for (flag, advice) in own {
            assert!(!OWNED.contains(&(*flag, *advice)), "{flag}");
            assert!(!UNSAFE.contains(flag), "{flag}");
        }
    }

    #[test]
    fn refuses_provider_variables() {
        let check = |name: &str, is_fine: bool| {
            let written = BTreeMap::from([(name.to_owned(), "1".to_owned())]);
            assert_eq!(Environment::new(written).is_ok(), is_fine, "{name}");
        };
        check("GOMAXPROCS", true);
        check("HA_ETCD_GENERATION", false);
        check("A B", false);
    }
}
