//! Placeholders for unknown values, which allow the known parts of a configuration to be validated at plan time.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use tfplugin::model::Typed;
use tfplugin::value::Value;

use crate::attributes::etcd_access::EtcdAccessModel;
use crate::attributes::hosts::written_address;
use crate::attributes::placeholders::Placeholders;
use crate::resources::control_plane::model::{ComponentModel, ControlPlaneModel, NodeModel, nodes};
use crate::validation::checks::ip;

/// Ranges and addresses that cannot collide with real ones. They come from 0.0.0.0/8 and from the IPv6 discard prefix (RFC 6666).
struct PlaceholderNetwork {
    services: &'static str,
    pods: &'static str,
    etcd: &'static str,
    node: fn(u16) -> IpAddr,
}

const V4: PlaceholderNetwork = PlaceholderNetwork {
    services: "0.1.0.0/16",
    pods: "0.2.0.0/16",
    etcd: "https://0.3.0.1:2379",
    node: |at| IpAddr::V4(Ipv4Addr::from(u32::from(at))),
};

const V6: PlaceholderNetwork = PlaceholderNetwork {
    services: "100:0:0:1::/112",
    pods: "100:0:0:200::/56",
    etcd: "https://[100:0:0:3::1]:2379",
    node: |at| IpAddr::V6(Ipv6Addr::new(0x100, 0, 0, 4, 0, 0, 0, at)),
};

/// Returns the model with defaults for omitted values and valid placeholders for unknown values. The flag is true if no value was
/// unknown.
pub(crate) fn with_placeholders(model: &ControlPlaneModel) -> (ControlPlaneModel, bool) {
    let mut it = model.clone();
    let mut placeholders = Placeholders(true);
    // The addresses are validated against the ranges.
    if it.service_cidrs.is_unknown() {
        it.service_endpoints = Value::Null;
    }
    omit_if_unknown(&mut it.service_endpoints, &mut placeholders);
    let free = if is_v6(model) { V6 } else { V4 };
    let one = |it: &str| vec![it.to_owned()];
    // The controller manager's arguments decide which sizes of pod ranges are valid.
    if it.controller_manager.is_unknown()
        || it.controller_manager.known().is_some_and(|it| it.extra_args.is_unknown())
    {
        it.pod_cidrs = Value::Unknown;
    }
    for (ranges, free) in [(&mut it.service_cidrs, free.services), (&mut it.pod_cidrs, free.pods)] {
        if ranges.is_unknown() {
            (*ranges, placeholders.0) = (Value::Known(one(free)), false);
        }
    }
    // These two must be consistent, so validate both or neither.
    if it.tls_min_version.is_unknown() || it.tls_cipher_suites.is_unknown() {
        (it.tls_min_version, it.tls_cipher_suites) = (Value::Null, Value::Null);
        placeholders.0 = false;
    }
    omit_if_unknown(&mut it.authentication, &mut placeholders);
    omit_if_unknown(&mut it.authorization, &mut placeholders);
    omit_if_unknown(&mut it.rotations, &mut placeholders);
    placeholders.omit(&mut it.trust_previous_service_account_key);
    placeholders.omit(&mut it.verify_kubelet_certificates);
    placeholders.omit(&mut it.restart_triggers);
    placeholders.omit(&mut it.recovery_recipients);
    // These are not part of the spec.
    (it.migrate_from, it.load_balancer) = (Value::Null, Value::Null);
    // `encryption_at_rest = "kms"` would be refused once the unknown `kms` is omitted.
    if !it.kms.encode().is_wholly_known() {
        it.encryption_at_rest = Value::Null;
    }
    omit_if_unknown(&mut it.kms, &mut placeholders);
    omit_if_unknown(&mut it.serving_certificates, &mut placeholders);
    omit_if_unknown(&mut it.admission, &mut placeholders);
    // `certificates` is validated separately.
    it.certificates = Value::Null;
    // The defaults of these two could collide with a name or an issuer in another attribute.
    for (value, free) in [
        (&mut it.cluster_domain, "cluster.invalid"),
        (&mut it.service_account_issuer, "https://issuer.invalid"),
    ] {
        if value.is_unknown() {
            placeholders.text(value, free);
        }
    }
    placeholders.defaults(&mut it);
    placeholders.text(&mut it.name, "x");
    if it.version.is_unknown() {
        it.emulated_version = Value::Null;
    }
    placeholders.omit(&mut it.emulated_version);
    placeholders.omit(&mut it.scheduler_config);
    placeholders.text(&mut it.version, "1.34.0");
    placeholders.text(&mut it.endpoint, "api.invalid:6443");
    for component in [&mut it.api_server, &mut it.controller_manager, &mut it.scheduler] {
        if let Value::Known(ComponentModel { environment_wo_version, .. }) = component
            && environment_wo_version.is_unknown()
        {
            placeholders.value(environment_wo_version, 1);
        }
    }
    if let Value::Known(audit) = &mut it.audit {
        placeholders.omit(&mut audit.policy);
        omit_if_unknown(&mut audit.webhook, &mut placeholders);
    }
    etcd(&mut it.etcd, &mut placeholders, free.etcd);
    let alone = BTreeMap::from([("x".to_owned(), NodeModel::default())]);
    placeholders.value(&mut it.nodes, alone);
    if let Value::Known(nodes) = &mut it.nodes {
        for (node, at) in nodes.values_mut().zip(1..) {
            placeholders.placement(&mut node.host, &mut node.address, (free.node)(at));
        }
    }
    (it, placeholders.0)
}

/// Replaces a value with null if any part of it is unknown.
fn omit_if_unknown<T: Typed>(value: &mut Value<T>, placeholders: &mut Placeholders) {
    if !value.encode().is_wholly_known() {
        (*value, placeholders.0) = (Value::Null, false);
    }
}

fn etcd(etcd: &mut Value<EtcdAccessModel>, placeholders: &mut Placeholders, free: &str) {
    placeholders.value(etcd, EtcdAccessModel::default());
    let Value::Known(EtcdAccessModel { endpoints, generation, clone_of, election_timeout, .. }) =
        etcd
    else {
        return;
    };
    omit_if_unknown(clone_of, placeholders);
    omit_if_unknown(election_timeout, placeholders);
    placeholders.value(generation, 0);
    // If all of `etcd` was unknown, its endpoints need a placeholder too.
    placeholders.value(endpoints, vec![Value::Known(free.to_owned())]);
    for endpoint in endpoints.known_mut().into_iter().flatten() {
        placeholders.text(endpoint, free);
    }
}

/// Returns true if the first service range is IPv6. If that is unknown, uses the first known node address, which has the same family.
fn is_v6(model: &ControlPlaneModel) -> bool {
    if let Some(first) = model.service_cidrs.known().and_then(|it| it.first()) {
        return first.contains(':');
    }
    let known =
        nodes(model).find_map(|(_, it)| ip(written_address(&it.host, &it.address).known()?));
    known.is_some_and(|it| it.is_ipv6())
}
