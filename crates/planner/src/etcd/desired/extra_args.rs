//! Validation of the extra arguments and environment variables that a user passes to etcd.
//!
//! Flags outside the allowlist are rejected before any restart: etcd does not start with an unknown flag, and some known flags can lose
//! data. The names come from `server/embed/config.go` and `server/etcdmain/config.go` of 3.5.33, 3.6.16 and 3.7.1.

use std::collections::{BTreeMap, BTreeSet};

use crate::name::is_variable;

/// Extra arguments in the form `--flag=value`. etcd receives them after the provider's own arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arguments(Vec<String>);

/// Extra environment variables for the etcd process. No name begins with `ETCD_`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environment(BTreeMap<String, String>);

/// The reason why an argument or environment variable is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArgumentError {
    /// The argument does not have the form `--flag=value`.
    #[error("`{0}` must have the form `--flag=value`")]
    Malformed(String),
    /// The provider sets this flag itself.
    #[error("--{flag} is managed by the provider: {instead}")]
    Owned {
        /// The flag without dashes.
        flag: String,
        /// The advice: the attribute to use instead, or the reason why there is none.
        instead: &'static str,
    },
    /// The flag puts the data at risk.
    #[error("--{0} is not allowed because it puts the data at risk: remove it")]
    Unsafe(String),
    /// The flag is not on the allowlist for this minor version.
    #[error("--{flag} is not a supported flag for etcd 3.{minor}: correct or remove it")]
    Unknown {
        /// The flag without dashes.
        flag: String,
        /// The minor version that was checked.
        minor: u16,
    },
    /// A feature gate does not have the form `Name=true` or `Name=false`.
    #[error("`{0}` must have the form `Name=true` or `Name=false`")]
    MalformedGate(String),
    /// The argument disables a feature gate that detects corrupt data.
    #[error("the feature gate {0} cannot be disabled, because it detects corrupt data")]
    OwnedGate(String),
    /// The feature gate does not exist in this minor version.
    #[error("etcd 3.{minor} has no feature gate {gate}")]
    UnknownGate {
        /// The gate's name as the user wrote it.
        gate: String,
        /// The minor version that was checked.
        minor: u16,
    },
    /// The flag is given twice. The later value would silently override the earlier one.
    #[error("--{0} is given twice: remove one of them")]
    Twice(String),
    /// The variable begins with `ETCD_`. etcd reads flags from such variables, and does not start if a flag is set both ways.
    #[error(
        "etcd would read {0} as a flag, because its name begins with `ETCD_`: use `extra_args` instead"
    )]
    Variable(String),
    /// The variable's name is invalid, or its value could end the line in the file that stores it.
    #[error("`{0}` is not a valid variable name, or its value contains a line break")]
    MalformedVariable(String),
}

/// The advice for a certificate or a key.
const ISSUED: &str = "it issues and renews that file, so remove the flag";

/// The flags that the provider manages, each with the advice for a user who sets it.
pub const OWNED: &[(&str, &str)] = &[
    ("name", "use the member's key in `members`"),
    ("data-dir", "use `data_dir`"),
    ("wal-dir", "use `wal_dir`"),
    ("heartbeat-interval", "use `heartbeat_interval`"),
    ("election-timeout", "use `election_timeout`"),
    ("quota-backend-bytes", "use `quota_backend_bytes`"),
    ("auto-compaction-retention", "use `auto_compaction_retention`"),
    ("auto-compaction-mode", "use `auto_compaction_retention`, which is always a duration"),
    ("config-file", "use the attributes of the resource"),
    ("listen-peer-urls", "use `peer_port` and the member's `address`"),
    ("listen-client-urls", "use `client_port` and the member's `address`"),
    ("listen-client-http-urls", "use `client_port` and the member's `address`"),
    (
        "listen-metrics-urls",
        "set `metrics` to \"node\" to serve them on the member's address, at `metrics_port`",
    ),
    ("initial-advertise-peer-urls", "use `peer_port` and the member's `address`"),
    ("advertise-client-urls", "use `client_port` and the member's `address`"),
    ("initial-cluster", "it follows from the cluster, so remove it"),
    ("initial-cluster-state", "it follows from the cluster, so remove it"),
    ("initial-cluster-token", "it follows from the cluster, so remove it"),
    ("strict-reconfig-check", "it is always enabled, so remove it"),
    ("experimental-initial-corrupt-check", "it is always enabled, so remove it"),
    ("experimental-compact-hash-check-enabled", "it is always enabled, so remove it"),
    ("cert-file", ISSUED),
    ("key-file", ISSUED),
    ("client-cert-file", ISSUED),
    ("client-key-file", ISSUED),
    ("client-cert-auth", "it is always enabled, so remove it"),
    ("trusted-ca-file", "to bring your own CA, use `ca`"),
    ("peer-cert-file", ISSUED),
    ("peer-key-file", ISSUED),
    ("peer-client-cert-file", ISSUED),
    ("peer-client-key-file", ISSUED),
    ("peer-client-cert-auth", "it is always enabled, so remove it"),
    ("peer-trusted-ca-file", "to bring your own CA, use `ca`"),
    ("peer-cert-allowed-cn", "remove it, because clients must not be able to join as members"),
    (
        "peer-cert-allowed-hostname",
        "remove it, because clients must not be able to join as members",
    ),
];

const UNSAFE: &[&str] = &[
    "unsafe-no-fsync",
    "force-new-cluster",
    "auto-tls",
    "peer-auto-tls",
    "enable-pprof",
    "experimental-peer-skip-client-san-verification",
    "peer-skip-client-san-verification",
];

/// The allowed flags, each with the first and last minor version that has it.
const ALLOWED: &[(&str, u16, u16)] = &[
    ("auth-token", 5, 7),
    ("auth-token-ttl", 5, 7),
    ("backend-batch-interval", 5, 7),
    ("backend-batch-limit", 5, 7),
    ("backend-bbolt-freelist-type", 5, 7),
    ("bcrypt-cost", 5, 7),
    ("bootstrap-defrag-threshold-megabytes", 6, 7),
    ("cipher-suites", 5, 7),
    ("client-cert-allowed-hostname", 5, 7),
    ("client-crl-file", 5, 7),
    ("compact-hash-check-time", 6, 7),
    ("compaction-batch-limit", 6, 7),
    ("compaction-sleep-interval", 6, 7),
    ("corrupt-check-time", 6, 7),
    ("cors", 5, 7),
    ("distributed-tracing-address", 6, 7),
    ("distributed-tracing-instance-id", 6, 7),
    ("distributed-tracing-sampling-rate", 6, 7),
    ("distributed-tracing-service-name", 6, 7),
    ("downgrade-check-time", 6, 7),
    ("enable-distributed-tracing", 6, 7),
    ("enable-grpc-gateway", 5, 7),
    ("enable-log-rotation", 5, 7),
    ("experimental-bootstrap-defrag-threshold-megabytes", 5, 6),
    ("experimental-compact-hash-check-time", 5, 6),
    ("experimental-compaction-batch-limit", 5, 6),
    ("experimental-compaction-sleep-interval", 5, 6),
    ("experimental-corrupt-check-time", 5, 6),
    ("experimental-distributed-tracing-address", 5, 6),
    ("experimental-distributed-tracing-instance-id", 5, 6),
    ("experimental-distributed-tracing-sampling-rate", 5, 6),
    ("experimental-distributed-tracing-service-name", 5, 6),
    ("experimental-downgrade-check-time", 5, 6),
    ("experimental-enable-distributed-tracing", 5, 6),
    ("experimental-enable-lease-checkpoint", 5, 6),
    ("experimental-enable-lease-checkpoint-persist", 5, 6),
    ("experimental-memory-mlock", 5, 6),
    ("experimental-snapshot-catchup-entries", 5, 6),
    ("experimental-stop-grpc-service-on-defrag", 5, 6),
    ("experimental-txn-mode-write-with-shared-buffer", 5, 6),
    ("experimental-warning-apply-duration", 5, 6),
    ("experimental-warning-unary-request-duration", 6, 6),
    ("experimental-watch-progress-notify-interval", 5, 6),
    (FEATURE_GATES, 6, 7),
    ("grpc-keepalive-interval", 5, 7),
    ("grpc-keepalive-min-time", 5, 7),
    ("grpc-keepalive-timeout", 5, 7),
    ("host-whitelist", 5, 7),
    ("initial-election-tick-advance", 5, 7),
    ("log-format", 6, 7),
    ("log-level", 5, 7),
    ("log-outputs", 5, 7),
    ("log-rotation-config-json", 5, 7),
    ("logger", 5, 7),
    ("max-concurrent-streams", 5, 7),
    ("max-request-bytes", 5, 7),
    ("max-snapshots", 5, 7),
    ("max-txn-ops", 5, 7),
    ("max-wals", 5, 7),
    ("memory-mlock", 6, 7),
    ("metrics", 5, 7),
    ("peer-crl-file", 5, 7),
    ("pre-vote", 5, 7),
    ("raft-read-timeout", 5, 7),
    ("raft-write-timeout", 5, 7),
    ("snapshot-catchup-entries", 6, 7),
    ("snapshot-count", 5, 7),
    ("socket-reuse-address", 5, 7),
    ("socket-reuse-port", 5, 7),
    ("tls-max-version", 5, 7),
    ("tls-min-version", 5, 7),
    ("warning-apply-duration", 6, 7),
    ("warning-unary-request-duration", 6, 7),
    ("watch-progress-notify-interval", 6, 7),
];

/// The flag for feature gates. etcd merges the user's gates with those that the provider sets.
const FEATURE_GATES: &str = "feature-gates";

/// The feature gates that the provider enables.
const OWNED_GATES: [&str; 2] = ["CompactHashCheck", "InitialCorruptCheck"];

/// The feature gates, each with the first and last minor version that has it (`server/features/etcd_features.go`).
const GATES: &[(&str, u16, u16)] = &[
    ("AllAlpha", 6, 7),
    ("AllBeta", 6, 7),
    ("CompactHashCheck", 6, 7),
    ("FastLeaseKeepAlive", 7, 7),
    ("InitialCorruptCheck", 6, 7),
    ("LeaseCheckpoint", 6, 7),
    ("LeaseCheckpointPersist", 6, 7),
    ("PriorityRequest", 7, 7),
    ("SetMemberLocalAddr", 6, 7),
    ("StopGRPCServiceOnDefrag", 6, 7),
    ("TxnModeWriteWithSharedBuffer", 6, 7),
];

impl Arguments {
    /// Validates the arguments and preserves their order.
    ///
    /// # Errors
    /// Returns every error, each with the index of its argument.
    pub fn new(written: Vec<String>) -> Result<Self, Vec<(usize, ArgumentError)>> {
        let mut seen = BTreeSet::new();
        let errors: Vec<_> = written
            .iter()
            .enumerate()
            .filter_map(|(at, it)| Some((at, error_of(it, &mut seen)?)))
            .collect();
        if errors.is_empty() { Ok(Self(written)) } else { Err(errors) }
    }

    /// Returns an error, with its index, for each argument whose flag or feature gate this minor version lacks.
    pub fn unknown_to(&self, minor: u16) -> Vec<(usize, ArgumentError)> {
        let errors = self.0.iter().map(|it| unknown_in(it, minor)).enumerate();
        errors.filter_map(|(at, error)| Some((at, error?))).collect()
    }

    /// Returns true if an argument sets this flag.
    pub fn has(&self, flag: &str) -> bool {
        self.0.iter().any(|it| flag_of(it) == Some(flag))
    }

    /// Returns the arguments as they are passed to etcd.
    pub fn as_slice(&self) -> &[String] {
        &self.0
    }
}

fn flag_of(argument: &str) -> Option<&str> {
    argument.strip_prefix("--")?.split_once('=').map(|(flag, _)| flag)
}

/// Returns the feature gates that an argument sets, each in the form `Name=true`.
fn gates_of(argument: &str) -> impl Iterator<Item = &str> {
    let value = argument.strip_prefix("--").and_then(|it| it.split_once('='));
    let value = value.filter(|(flag, _)| *flag == FEATURE_GATES).map(|(_, value)| value);
    value.into_iter().flat_map(|it| it.split(','))
}

/// Returns an error if this minor version lacks the argument's flag or one of its feature gates.
fn unknown_in(argument: &str, minor: u16) -> Option<ArgumentError> {
    let has = |table: &[(&str, u16, u16)], name: &str| {
        table.iter().any(|(it, from, to)| *it == name && (*from..=*to).contains(&minor))
    };
    let flag = flag_of(argument)?;
    if !has(ALLOWED, flag) {
        return Some(ArgumentError::Unknown { flag: flag.to_owned(), minor });
    }
    let mut gates = gates_of(argument).filter_map(|it| Some(it.split_once('=')?.0));
    let gate = gates.find(|it| !has(GATES, it))?;
    Some(ArgumentError::UnknownGate { gate: gate.to_owned(), minor })
}

fn gate_error(gate: &str) -> Option<ArgumentError> {
    match gate.split_once('=') {
        Some((name, "false")) if OWNED_GATES.contains(&name) => {
            Some(ArgumentError::OwnedGate(name.to_owned()))
        }
        Some((_, "true" | "false")) => None,
        _ => Some(ArgumentError::MalformedGate(gate.to_owned())),
    }
}

fn error_of<'a>(argument: &'a str, seen: &mut BTreeSet<&'a str>) -> Option<ArgumentError> {
    let Some(flag) = flag_of(argument).filter(|_| !argument.contains(char::is_control)) else {
        return Some(ArgumentError::Malformed(argument.escape_debug().to_string()));
    };
    if let Some((_, instead)) = OWNED.iter().find(|(it, _)| *it == flag) {
        return Some(ArgumentError::Owned { flag: flag.to_owned(), instead });
    }
    if UNSAFE.contains(&flag) && argument.ends_with("=false") {
        let instead = "it is always disabled, so remove it";
        return Some(ArgumentError::Owned { flag: flag.to_owned(), instead });
    }
    if UNSAFE.contains(&flag) || flag.starts_with("unsafe") {
        return Some(ArgumentError::Unsafe(flag.to_owned()));
    }
    if !seen.insert(flag) {
        return Some(ArgumentError::Twice(flag.to_owned()));
    }
    gates_of(argument).find_map(gate_error)
}

impl Environment {
    /// Validates the variables.
    ///
    /// # Errors
    /// Returns every error, each with the name of its variable.
    pub fn new(written: BTreeMap<String, String>) -> Result<Self, Vec<(String, ArgumentError)>> {
        let error = |(name, value): (&String, &String)| {
            if name.to_ascii_uppercase().starts_with("ETCD_") {
                return Some((name.clone(), ArgumentError::Variable(name.clone())));
            }
            let is_fine = is_variable(name, value);
            let shown = || ArgumentError::MalformedVariable(name.escape_debug().to_string());
            (!is_fine).then(|| (name.clone(), shown()))
        };
        let errors: Vec<_> = written.iter().filter_map(error).collect();
        if errors.is_empty() { Ok(Self(written)) } else { Err(errors) }
    }

    /// Iterates over the names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(argument: &str, minor: u16, refusal: &str) {
        let errors = match Arguments::new(vec![argument.to_owned()]) {
            Ok(arguments) => arguments.unknown_to(minor),
            Err(errors) => errors,
        };
        let texts: Vec<_> = errors.iter().map(|(_, it)| it.to_string()).collect();
        assert_eq!(texts.join(", "), refusal, "{argument}");
    }

    #[test]
    fn accepts_or_explains_flag() {
        check("--snapshot-count=5000", 5, "");
        check("--snapshot-count", 5, "`--snapshot-count` must have the form `--flag=value`");
        check("-snapshot-count=1", 5, "`-snapshot-count=1` must have the form `--flag=value`");
        check("--cors=a\nb", 5, "`--cors=a\\nb` must have the form `--flag=value`");
        let disabled = "--auto-tls is managed by the provider: it is always disabled, so remove it";
        check("--auto-tls=false", 6, disabled);
        check("--data-dir=/x", 6, "--data-dir is managed by the provider: use `data_dir`");
        check(
            "--unsafe-no-fsync=true",
            6,
            "--unsafe-no-fsync is not allowed because it puts the data at risk: remove it",
        );
        check(
            "--force-new-cluster=true",
            6,
            "--force-new-cluster is not allowed because it puts the data at risk: remove it",
        );
        check(
            "--corrupt-check-time=1h",
            5,
            "--corrupt-check-time is not a supported flag for etcd 3.5: correct or remove it",
        );
        check("--corrupt-check-time=1h", 6, "");
        check("--experimental-corrupt-check-time=1h", 6, "");
        check(
            "--experimental-corrupt-check-time=1h",
            7,
            "--experimental-corrupt-check-time is not a supported flag for etcd 3.7: correct or remove it",
        );
    }

    #[test]
    fn accepts_or_explains_feature_gate() {
        let check = |gates: &str, minor, refusal: &str| {
            check(&format!("--feature-gates={gates}"), minor, refusal);
        };
        check("LeaseCheckpoint=true,CompactHashCheck=true", 6, "");
        check("FastLeaseKeepAlive=false", 7, "");
        check("FastLeaseKeepAlive=false", 6, "etcd 3.6 has no feature gate FastLeaseKeepAlive");
        check(
            "AllBeta=true",
            5,
            "--feature-gates is not a supported flag for etcd 3.5: correct or remove it",
        );
        let owned = "the feature gate InitialCorruptCheck cannot be disabled, because it detects corrupt data";
        check("AllAlpha=true,InitialCorruptCheck=false", 6, owned);
        for (gates, part) in [("", ""), ("A", "A"), ("AllBeta=true,", ""), ("A=on", "A=on")] {
            check(gates, 6, &format!("`{part}` must have the form `Name=true` or `Name=false`"));
        }
    }

    #[test]
    fn locates_every_error() {
        let written = ["--metrics=basic", "--name=x", "--metrics=extensive"].map(str::to_owned);
        let errors = Arguments::new(written.to_vec()).unwrap_err();
        let locations: Vec<_> = errors.iter().map(|(at, _)| *at).collect();
        assert_eq!(locations, [1, 2]);
        assert_eq!(errors[1].1, ArgumentError::Twice("metrics".to_owned()));
    }

    #[test]
    fn lists_flags_once() {
        for (flag, from, to) in ALLOWED {
            assert!(from <= to && !UNSAFE.contains(flag), "{flag}");
            assert!(OWNED.iter().all(|(it, _)| it != flag), "{flag}");
        }
        assert!(ALLOWED.is_sorted() && GATES.is_sorted());
    }

    #[test]
    fn refuses_flag_as_variable() {
        let check = |name: &str, value: &str, is_fine: bool| {
            let written = BTreeMap::from([(name.to_owned(), value.to_owned())]);
            assert_eq!(Environment::new(written).is_ok(), is_fine, "{name}={value}");
        };
        check("GOMEMLIMIT", "2GiB", true);
        check("ETCD_UNSAFE_NO_FSYNC", "true", false);
        check("GOGC", "1\nETCD_NAME=x", false);
        check("A B", "", false);
        check("1A", "", false);
        check("", "", false);
    }
}
