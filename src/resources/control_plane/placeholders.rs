//! A configuration of which not all is known, made whole, so that the rest can be judged before anything is built.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use tfplugin::model::Typed;
use tfplugin::value::Value;

use super::model::{ComponentModel, ControlPlaneModel, NodeModel, nodes};
use crate::resources::checks::ip;
use crate::resources::etcd_access::EtcdAccessModel;
use crate::resources::hosts::written_address;
use crate::resources::placeholders::Placeholders;

/// Ranges and addresses that no other resource has: of the network 0, which is no place for hosts, and of the discard prefix of
/// version 6 (RFC 6666).
struct Free {
    services: &'static str,
    pods: &'static str,
    etcd: &'static str,
    node: fn(u16) -> IpAddr,
}

const V4: Free = Free {
    services: "0.1.0.0/16",
    pods: "0.2.0.0/16",
    etcd: "https://0.3.0.1:2379",
    node: |at| IpAddr::V4(Ipv4Addr::from(u32::from(at))),
};

const V6: Free = Free {
    services: "100:0:0:1::/112",
    pods: "100:0:0:200::/56",
    etcd: "https://[100:0:0:3::1]:2379",
    node: |at| IpAddr::V6(Ipv6Addr::new(0x100, 0, 0, 4, 0, 0, 0, at)),
};

/// In place of what was left out stands its default, and in place of what is not known what no check refuses. The second
/// reports whether all is known.
pub(super) fn with_placeholders(model: &ControlPlaneModel) -> (ControlPlaneModel, bool) {
    let mut it = model.clone();
    let mut placeholders = Placeholders(true);
    let free = if is_v6(model) { V6 } else { V4 };
    let one = |it: &str| vec![it.to_owned()];
    for (ranges, free) in [(&mut it.service_cidrs, free.services), (&mut it.pod_cidrs, free.pods)] {
        if ranges.is_unknown() {
            (*ranges, placeholders.0) = (Value::Known(one(free)), false);
        }
    }
    // What must fit to each other is judged together or not at all.
    if it.tls_min_version.is_unknown() || it.tls_cipher_suites.is_unknown() {
        (it.tls_min_version, it.tls_cipher_suites) = (Value::Null, Value::Null);
        placeholders.0 = false;
    }
    whole(&mut it.authentication, &mut placeholders);
    whole(&mut it.authorization, &mut placeholders);
    whole(&mut it.rotations, &mut placeholders);
    placeholders.omit(&mut it.trust_previous_service_account_key);
    // It would be refused without its plugin.
    if !it.kms.encode().is_wholly_known() {
        it.encryption_at_rest = Value::Null;
    }
    whole(&mut it.kms, &mut placeholders);
    whole(&mut it.serving_certificates, &mut placeholders);
    whole(&mut it.admission, &mut placeholders);
    // They are judged on their own.
    it.certificates = Value::Null;
    placeholders.defaults(&mut it);
    placeholders.omit(&mut it.service_account_issuer);
    placeholders.text(&mut it.name, "x");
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
        whole(&mut audit.webhook, &mut placeholders);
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

/// A value that is judged as a whole, or as if it was left out.
fn whole<T: Typed>(value: &mut Value<T>, placeholders: &mut Placeholders) {
    if !value.encode().is_wholly_known() {
        (*value, placeholders.0) = (Value::Null, false);
    }
}

fn etcd(etcd: &mut Value<EtcdAccessModel>, placeholders: &mut Placeholders, free: &str) {
    placeholders.value(etcd, EtcdAccessModel::default());
    let Value::Known(EtcdAccessModel { endpoints, generation, .. }) = etcd else { return };
    placeholders.value(generation, 0);
    // Left out as a whole, it is not known either.
    placeholders.value(endpoints, vec![Value::Known(free.to_owned())]);
    for endpoint in endpoints.known_mut().into_iter().flatten() {
        placeholders.text(endpoint, free);
    }
}

/// The family of what is known: that of services comes first, and nodes have the same.
fn is_v6(model: &ControlPlaneModel) -> bool {
    if let Some(first) = model.service_cidrs.known().and_then(|it| it.first()) {
        return first.contains(':');
    }
    let known =
        nodes(model).find_map(|(_, it)| ip(written_address(&it.host, &it.address).known()?));
    known.is_some_and(|it| it.is_ipv6())
}
