//! Specs and their parts for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use formats::recovery::Recipient;

use crate::control_plane::*;
use crate::host::{Metrics, Placement};
use crate::name::OnDestroy;

/// Returns a spec with these nodes, and defaults for everything else.
pub(crate) fn spec(names: &str, version: &str) -> Spec {
    let nodes = names.split_whitespace();
    let parse_all = |texts: &[&str]| texts.iter().map(|it| it.parse().unwrap()).collect();
    Spec {
        name: "prod".parse().unwrap(),
        version: match version {
            "1.34" => Version::new(34, 4),
            "1.35" => Version::new(35, 4),
            "1.36" => Version::new(36, 3),
            _ => version.parse().unwrap(),
        },
        emulated: None,
        endpoint: "api.example.test:6443".parse().unwrap(),
        etcd: Etcd {
            clone: None,
            election_timeout: None,
            endpoints: ["https://198.51.100.1:2379", "https://192.0.2.2:2379"]
                .map(|it| it.parse().unwrap())
                .into(),
            generation: 0,
        },
        route: Route::Direct,
        service_endpoints: [].into(),
        restart_triggers: BTreeMap::new(),
        etcd_prefix: "/registry".parse().unwrap(),
        nodes: nodes.map(|it| (it.parse().unwrap(), placement(it))).collect(),
        port: 6443,
        service_cidrs: vec!["10.96.0.0/12".parse().unwrap()],
        pod_cidrs: vec!["10.244.0.0/16".parse().unwrap()],
        cluster_domain: "cluster.local".parse().unwrap(),
        issuer: None,
        additional_issuers: [].into(),
        api_server: Extras::default(),
        controller_manager: Extras::default(),
        scheduler: Extras::default(),
        feature_gates: BTreeMap::new(),
        admission: Admission::default(),
        audit: Some(Audit {
            policy: None,
            max_age: 30,
            max_backups: 10,
            max_size: 100,
            webhook: None,
        }),
        encryption: Encryption::Secretbox,
        anonymous_paths: parse_all(&["/livez", "/readyz", "/healthz"]),
        jwt: Vec::new(),
        authorizers: Vec::new(),
        tls_min_version: TlsVersion::V12,
        tls_cipher_suites: None,
        metrics: Metrics::Loopback,
        kms: None,
        rotations: Generations::default(),
        manages_ca: false,
        verifies_kubelets: true,
        trusts_previous_account_key: true,
        serving_certificates: Vec::new(),
        shutdown_delay: Duration::from_secs(5),
        recipients: BTreeSet::new(),
        lost_hosts: BTreeSet::new(),
        is_protected: false,
        on_destroy: OnDestroy::Keep,
    }
}

/// Returns an authorization webhook with this name.
pub(crate) fn authorizer(name: &str) -> Authorizer {
    Authorizer {
        name: name.parse().unwrap(),
        kubeconfig: SecretFile { version: 1, content: None },
        timeout: Duration::from_secs(3),
        authorized_ttl: Duration::from_mins(5),
        unauthorized_ttl: Duration::from_secs(30),
        denies_on_failure: false,
        match_conditions: Vec::new(),
    }
}

/// Returns an OIDC issuer with this URL.
pub(crate) fn jwt(issuer: &str) -> Jwt {
    let claim = |claim: &str, prefix: &str| Mapping::Claim {
        claim: claim.to_owned(),
        prefix: Some(prefix.to_owned()),
    };
    Jwt {
        issuer: issuer.parse().unwrap(),
        discovery_url: None,
        audiences: vec!["kubernetes".to_owned()],
        certificate_authority: None,
        username: claim("email", ""),
        groups: Some(claim("groups", "oidc:")),
        uid: None,
        extra: Vec::new(),
        claim_rules: Vec::new(),
        user_rules: Vec::new(),
        refuses_admin_group: false,
    }
}

/// Returns an age recipient for the recovery bundle.
pub(crate) fn recipient() -> Recipient {
    "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj".parse().unwrap()
}

pub(crate) fn want(names: &str, version: &str) -> Desired {
    Desired::new(spec(names, version)).unwrap()
}

pub(super) fn placement(name: &str) -> Placement {
    let number = name.as_bytes()[0] - b'a' + 1;
    Placement { address: IpAddr::from([192, 0, 2, number]), is_local: false }
}

/// Returns the client URLs of etcd members on these hosts.
pub(crate) fn members(names: &str) -> Vec<EtcdEndpoint> {
    let url = |it| format!("https://{}:2379", placement(it).address).parse().unwrap();
    names.split_whitespace().map(url).collect()
}
