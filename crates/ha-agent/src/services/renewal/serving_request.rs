//! Validation of a kubelet's request for a serving certificate. Performs no I/O.
//!
//! The API servers' CA signs the certificate, and a kubelet writes the addresses in its Node object itself. So a kubelet must never get
//! a name of the API or of another node, whatever its Node object contains.

use std::net::IpAddr;

use formats::node::{ADDRESS_LABEL, CLOUD_LABEL, address_label};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest as SigningRequest;
use k8s_openapi::api::core::v1::Node;
use kube_core::ResourceExt as _;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::{FromDer as _, GeneralName, ParsedExtension, X509CertificationRequest};

use crate::host::pki::leaf;

const USAGES: [&str; 3] = ["server auth", "digital signature", "key encipherment"];
/// The DNS names under which Prometheus verifies the metrics of these components.
const COMPONENTS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];

/// The names and addresses of a Node object.
pub(super) struct Claims {
    name: String,
    /// The addresses that its kubelet reports.
    reported: Vec<String>,
    /// The label in which its pool has put its address.
    address_label: Option<String>,
    /// True if a cloud controller manager adds addresses that the pool does not know.
    has_cloud_addresses: bool,
}

impl Claims {
    pub(super) fn of(node: Node) -> Self {
        Self {
            name: node.name_any(),
            address_label: node.labels().get(ADDRESS_LABEL).cloned(),
            has_cloud_addresses: node.labels().contains_key(CLOUD_LABEL),
            reported: node
                .status
                .and_then(|it| it.addresses)
                .into_iter()
                .flatten()
                .map(|it| it.address)
                .collect(),
        }
    }

    /// Returns true if the node may ask for the addresses that it reports, which no other node may report too.
    pub(super) fn depends_on_others(&self) -> bool {
        self.address_label.is_none() || self.has_cloud_addresses
    }
}

/// The names and addresses by which clients identify the control plane.
pub(super) struct Reserved {
    /// The names and addresses in the certificate of the API server.
    pub(super) api_names: Vec<String>,
    /// The names of `serving_certificates`.
    pub(super) serving_names: Vec<String>,
    /// The addresses of all API servers.
    pub(super) servers: Vec<IpAddr>,
}

impl Reserved {
    /// Returns true if the name is reserved literally, rather than by a wildcard.
    fn contains(&self, name: &str) -> bool {
        COMPONENTS.contains(&name)
            || self.api_names.iter().chain(&self.serving_names).any(|it| it == name)
            || name.parse().is_ok_and(|it| self.servers.contains(&it))
    }
}

fn matches_wildcard(patterns: &[String], name: &str) -> bool {
    name.split_once('.').is_some_and(|(_, parent)| patterns.contains(&format!("*.{parent}")))
}

/// Returns the DNS names and IP addresses of a PEM certificate.
pub(super) fn names_in(certificate: &str) -> Option<Vec<String>> {
    let pem = parse_x509_pem(certificate.as_bytes()).ok()?.1;
    pem.parse_x509()
        .ok()?
        .subject_alternative_name()
        .ok()??
        .value
        .general_names
        .iter()
        .map(normalised)
        .collect()
}

/// Normalises a DNS name or an IP address for comparison. Returns `None` for other kinds of names.
fn normalised(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(it) => Some(it.trim_end_matches('.').to_ascii_lowercase()),
        GeneralName::IPAddress(it) => Some(leaf::address(it)?.to_canonical().to_string()),
        _ => None,
    }
}

/// Returns the names that a CSR requests, if its subject is `user` in the group `system:nodes`.
fn requested(pem: &[u8], user: &str) -> Option<Vec<String>> {
    let pem = parse_x509_pem(pem).ok()?.1;
    let csr = X509CertificationRequest::from_der(&pem.contents).ok()?.1;
    let info = &csr.certification_request_info;
    // If a CSR has several extension attributes, the signer reads all of them but this parser only the first.
    let is_own = info.attributes().len() == 1
        && info.subject.iter_common_name().map(|it| it.as_str().ok()).eq([Some(user)])
        && info.subject.iter_organization().map(|it| it.as_str().ok()).eq([Some("system:nodes")]);
    match csr.requested_extensions()?.collect::<Vec<_>>()[..] {
        [ParsedExtension::SubjectAlternativeName(it)] if is_own => {
            it.general_names.iter().map(normalised).collect()
        }
        _ => None,
    }
}

fn is_plain(text: &str) -> bool {
    text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-.:".contains(&it))
}

/// Returns the name of the node that has made a request, or `None` if the user is no node.
pub(super) fn requesting_node(request: &SigningRequest) -> Option<&str> {
    let is_in_node_group = request.spec.groups.iter().flatten().any(|it| it == "system:nodes");
    let name = request.spec.username.as_deref()?.strip_prefix("system:node:")?;
    // The name becomes part of a URL.
    (is_in_node_group && !name.is_empty() && is_plain(name)).then_some(name)
}

/// Checks a `CertificateSigningRequest`. The error is the reason why it must not be approved. More `nodes` can only add reasons.
pub(super) fn check(
    request: &SigningRequest,
    nodes: &[Claims],
    reserved: &Reserved,
) -> Result<(), String> {
    let spec = &request.spec;
    let user = spec.username.as_deref().unwrap_or_default();
    let name = requesting_node(request).ok_or("the requesting user is not a node")?;
    let (own, others): (Vec<_>, Vec<_>) = nodes.iter().partition(|it| it.name == name);
    let own = own.first().ok_or("the requesting node is not registered")?;
    // The request's name becomes part of a URL.
    let request_name = request.metadata.name.as_deref().unwrap_or_default();
    if request_name.is_empty() || !is_plain(request_name) {
        return Err("the request's name has characters that kubelets do not use".to_owned());
    }
    if !spec.usages.iter().flatten().all(|it| USAGES.contains(&it.as_str())) {
        return Err(
            "the request has key usages that a serving certificate does not need".to_owned()
        );
    }
    let names = requested(&spec.request.0, user);
    for asked in names.ok_or("the request's subject or extensions do not match that kubelet")? {
        let reports = |node: &&Claims| node.reported.contains(&asked);
        // The wildcard certificate of a company often covers the names of its machines.
        let is_reserved = reserved.contains(&asked)
            || matches_wildcard(&reserved.api_names, &asked)
            || asked != name && matches_wildcard(&reserved.serving_names, &asked);
        let is_reported =
            is_plain(&asked) && !is_reserved && reports(own) && !others.iter().any(reports);
        let is_granted = match (own.address_label.as_deref(), asked.parse::<IpAddr>()) {
            // The node pool has set this address in the label, so it is allowed even on a control plane host.
            (Some(label), Ok(address)) => label == address_label(address),
            // A control plane host may use a reserved name, because it already has the API server's key.
            (Some(label), Err(_)) => {
                let is_server = reserved.servers.iter().any(|it| label == address_label(*it));
                asked == name && (is_server || !reserved.contains(&asked))
            }
            (None, _) => is_reported,
        };
        if !(is_granted || own.has_cloud_addresses && is_reported) {
            return Err(format!(
                "{asked:?} is reserved for the control plane, or does not belong exclusively to that node"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use base64::Engine as _;
    use base64::prelude::BASE64_STANDARD;
    use rcgen::{CertificateParams, DnType, KeyPair};
    use serde_json::{Value, json};

    use super::*;

    /// Checks objects in JSON. A label whose value is null is left out.
    fn check(request: &Value, nodes: &[Value], reserved: &Reserved) -> Result<(), String> {
        let node = |mut node: Value| {
            if let Some(Value::Object(labels)) = node.pointer_mut("/metadata/labels") {
                labels.retain(|_, it| !it.is_null());
            }
            Claims::of(serde_json::from_value(node).unwrap())
        };
        let nodes: Vec<_> = nodes.iter().cloned().map(node).collect();
        super::check(&serde_json::from_value(request.clone()).unwrap(), &nodes, reserved)
    }

    pub(crate) fn request(node: &str, name: &str) -> Value {
        let mut params = CertificateParams::new([node.to_owned(), name.to_owned()]).unwrap();
        let user = format!("system:node:{node}");
        params.distinguished_name.push(DnType::CommonName, &user);
        params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
        let pem = params.serialize_request(&KeyPair::generate().unwrap()).unwrap().pem().unwrap();
        let spec = json!({ "username": user, "groups": ["system:nodes"], "usages": USAGES, "request": BASE64_STANDARD.encode(pem) });
        json!({ "metadata": { "name": "csr-1" }, "spec": spec })
    }

    /// `a` is of a pool, on a host of the control plane. `b` claims more than it has.
    fn is_approved(request: &Value) -> bool {
        let node = |name: &str, label: Option<&str>, addresses: &str| {
            let addresses: Vec<_> =
                addresses.split(' ').map(|it| json!({ "address": it })).collect();
            json!({ "metadata": { "name": name, "labels": { ADDRESS_LABEL: label } }, "status": { "addresses": addresses } })
        };
        let claimed = "b 10.0.0.2 b.internal a 10.0.0.100 ::ffff:10.0.0.100 kubernetes Kubernetes. *.default x.api.test";
        let nodes =
            [node("a", Some("10.0.0.1"), "a 10.0.0.1 10.0.0.9 more"), node("b", None, claimed)];
        check(request, &nodes, &reserved()).is_ok()
    }

    fn reserved() -> Reserved {
        Reserved {
            api_names: ["10.0.0.100", "kubernetes", "cp1", "*.api.test"].map(str::to_owned).into(),
            serving_names: ["k8s.example.test", "*.company.test"].map(str::to_owned).into(),
            servers: vec![IpAddr::from([10, 0, 0, 1])],
        }
    }

    #[test]
    fn reserves_names_of_control_plane() {
        let (kubeadm, worker, server) = (None, Some("10.0.0.2"), Some("10.0.0.1"));
        for (label, name, asked, expected) in [
            (kubeadm, "b", "kube-scheduler", false),
            (kubeadm, "b", "kube-controller-manager", false),
            (kubeadm, "b", "k8s.example.test", false),
            (kubeadm, "b", "k8s.company.test", false),
            (kubeadm, "b", "10.0.0.1", false),
            (kubeadm, "b.company.test", "10.0.0.2", true),
            (kubeadm, "b.api.test", "10.0.0.2", false),
            (worker, "kubernetes", "10.0.0.2", false),
            (worker, "kube-scheduler", "10.0.0.2", false),
            (worker, "k8s.example.test", "10.0.0.2", false),
            (worker, "w1.api.test", "10.0.0.2", true),
            (server, "cp1", "10.0.0.1", true),
        ] {
            let node = json!({
                "metadata": { "name": name, "labels": { ADDRESS_LABEL: label } },
                "status": { "addresses": [{ "address": name }, { "address": asked }] },
            });
            let checked = check(&request(name, asked), &[node], &reserved());
            assert_eq!(checked.is_ok(), expected, "{name}: {asked}");
        }
    }

    #[test]
    fn approves_addresses_from_cloud() {
        for (cloud, asked, expected) in [
            (Some("external"), "203.0.113.2", true),
            (Some("external"), "ip-10-0-0-2.internal", true),
            (Some("external"), "10.0.0.100", false),
            (Some("external"), "10.0.0.3", false),
            (None, "203.0.113.2", false),
        ] {
            let labels = json!({ ADDRESS_LABEL: "10.0.0.2", CLOUD_LABEL: cloud });
            let own = json!({
                "metadata": { "name": "b", "labels": labels },
                "status": { "addresses": [{ "address": asked }] },
            });
            let other = json!({ "status": { "addresses": [{ "address": "10.0.0.3" }] } });
            let checked = check(&request("b", asked), &[own, other], &reserved());
            assert_eq!(checked.is_ok(), expected, "{asked}");
        }
    }

    #[test]
    fn approves_own_names_alone() {
        for (node, names, expected) in [
            ("a", "10.0.0.1", true),
            ("a", "10.0.0.9 more", false),
            ("b", "10.0.0.2 b.internal", true),
            (
                "b",
                "10.0.0.3 a 10.0.0.100 ::ffff:10.0.0.100 kubernetes Kubernetes. *.default x.api.test",
                false,
            ),
            ("c", "10.0.0.3", false),
        ] {
            for name in names.split(' ') {
                assert_eq!(is_approved(&request(node, name)), expected, "{node}: {name}");
            }
        }
    }

    #[test]
    fn refuses_other_requesters_and_usages() {
        for (path, value) in [
            ("/spec/username", json!("system:node:b")),
            ("/spec/username", json!("a")),
            ("/spec/groups", json!([])),
            ("/spec/usages", json!(["server auth", "client auth"])),
            ("/spec/request", json!("AAAA")),
            ("/metadata/name", json!("a?b")),
            ("/metadata/name", json!("")),
        ] {
            let mut request = request("a", "10.0.0.1");
            *request.pointer_mut(path).unwrap() = value;
            assert!(!is_approved(&request), "{path}");
        }
    }
}
