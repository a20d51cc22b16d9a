//! The approval of pending requests for serving certificates. It reads all Node objects only if a decision depends on them.
#![expect(clippy::disallowed_methods, reason = "limits how often all nodes are listed")]

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clients::kubernetes::{Api, CallError, ListParams, Request};
use formats::kubernetes::Collection;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest as SigningRequest;
use k8s_openapi::api::core::v1::Node;
use kube_core::ResourceExt as _;
use serde_json::json;
use tokio::time::Instant;

use super::serving_request::{Claims, Reserved, check, requesting_node};
use crate::error::chain;
use crate::host::log::log;

/// The time after which a request is checked again, if another node has reported one of its addresses.
const CONFLICT_PAUSE: Duration = Duration::from_mins(1);

/// The memory of earlier rounds.
#[derive(Default)]
pub(super) struct Approvals {
    /// The log lines about the requests that stay pending, so that each is written once.
    logged: BTreeSet<String>,
    /// The requests that another node's addresses have failed, with the reason and the time of that check.
    conflicts: BTreeMap<String, (String, Instant)>,
}

/// The Node objects that one round has read.
#[derive(Default)]
struct Nodes {
    by_name: BTreeMap<String, Option<Claims>>,
    all: Option<Vec<Claims>>,
}

/// Lists the requests of kubelets that nobody has approved or denied.
pub(super) async fn pending(api: &Api) -> Result<Vec<SigningRequest>, CallError> {
    let selector = "spec.signerName=kubernetes.io/kubelet-serving";
    let mut requests: Vec<SigningRequest> =
        api.list(&Collection::all::<SigningRequest>(), selector).await?;
    requests.retain(|it| it.status.as_ref().is_none_or(|it| it.conditions.is_none()));
    Ok(requests)
}

impl Approvals {
    /// Approves the valid requests. The others stay pending: the node may report the address later, or an administrator may approve
    /// them.
    pub(super) async fn approve(
        &mut self,
        api: &Api,
        requests: &[SigningRequest],
        reserved: &Reserved,
    ) -> Result<(), CallError> {
        self.conflicts.retain(|_, (_, checked)| checked.elapsed() < CONFLICT_PAUSE);
        let logged = std::mem::take(&mut self.logged);
        let mut nodes = Nodes::default();
        for request in requests {
            let name = request.name_any();
            let user = request.spec.username.as_deref().unwrap_or_default();
            let outcome = match self.judge(api, &mut nodes, request, reserved).await? {
                Ok(()) => write_approval(api, request).await?,
                refused => refused,
            };
            let Err(why) = outcome else {
                log(&format!("approved certificate request {name} of {user:?}"));
                continue;
            };
            let line = format!("certificate request {name:?} of {user:?} is not approved: {why}");
            if !logged.contains(&line) {
                log(&line);
            }
            self.logged.insert(line);
        }
        Ok(())
    }

    /// Checks a request. The inner error is the reason why it must not be approved.
    async fn judge(
        &mut self,
        api: &Api,
        nodes: &mut Nodes,
        request: &SigningRequest,
        reserved: &Reserved,
    ) -> Result<Result<(), String>, CallError> {
        let Some(name) = requesting_node(request) else { return Ok(check(request, &[], reserved)) };
        let own = nodes.named(api, name).await?;
        let verdict = check(request, own, reserved);
        if verdict.is_err() || !own.iter().any(Claims::depends_on_others) {
            return Ok(verdict);
        }
        if let Some((why, _)) = self.conflicts.get(&request.name_any()) {
            return Ok(Err(why.clone()));
        }
        let verdict = check(request, nodes.all(api).await?, reserved);
        if let Err(why) = &verdict {
            self.conflicts.insert(request.name_any(), (why.clone(), Instant::now()));
        }
        Ok(verdict)
    }
}

impl Nodes {
    /// Returns the node with this name, or nothing.
    async fn named(&mut self, api: &Api, name: &str) -> Result<&[Claims], CallError> {
        let node = match self.by_name.entry(name.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(api.get(&Collection::all::<Node>().object(name)).await?.map(Claims::of))
            }
        };
        Ok(node.as_slice())
    }

    async fn all(&mut self, api: &Api) -> Result<&[Claims], CallError> {
        if self.all.is_none() {
            let collection = Collection::all::<Node>();
            self.all = Some(api.list_with(&collection, ListParams::default(), Claims::of).await?);
        }
        Ok(self.all.as_deref().unwrap_or_default())
    }
}

/// Marks a request as approved. The inner error is the API server's refusal, which concerns only this request.
async fn write_approval(
    api: &Api,
    request: &SigningRequest,
) -> Result<Result<(), String>, CallError> {
    let change = json!({
        "metadata": { "resourceVersion": request.metadata.resource_version },
        "status": { "conditions": [{ "type": "Approved", "status": "True", "reason": "NodeVerified" }] },
    });
    let key = Collection::all::<SigningRequest>().object(&request.name_any());
    match api.request(Request::PatchSubresource("approval", &change), &key).await {
        Ok(_) => Ok(Ok(())),
        Err(error) if error.status().is_some() => Ok(Err(chain(&error))),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::{Arc, Mutex};

    use clients::kubernetes::fake::{Received, self_signed_identity, serve_requests};
    use formats::node::ADDRESS_LABEL;

    use super::*;
    use crate::services::renewal::serving_request::tests::request;

    /// Answers for a cluster in which `a` belongs to a pool, and `b` and `c` report the same address.
    fn answer(received: &Received) -> (u16, String) {
        let node = |name: &str| {
            let labels = if name == "a" { json!({ ADDRESS_LABEL: "10.0.0.1" }) } else { json!({}) };
            let addresses =
                [name, "10.0.0.2"].map(|it| json!({ "type": "InternalIP", "address": it }));
            json!({ "metadata": { "name": name, "labels": labels }, "status": { "addresses": addresses } })
        };
        match received.path.strip_prefix("/api/v1/nodes") {
            Some("") => (200, json!({ "items": (["a", "b", "c"].map(node)) }).to_string()),
            Some(name) => (200, node(&name[1..]).to_string()),
            None if received.path.contains("guarded") => (403, "{}".to_owned()),
            None => (200, "{}".to_owned()),
        }
    }

    /// Runs rounds for requests with a name, a node and an address. Returns the end of the path of each call.
    async fn calls(rounds: u32, requests: &[[&str; 3]]) -> Vec<String> {
        let paths = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&paths);
        let handler = Box::new(move |received: &Received| {
            noted.lock().unwrap().push(received.path.rsplit("/v1/").next().unwrap().to_owned());
            Some(answer(received))
        });
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(serve_requests(far, self_signed_identity().unwrap(), handler));
        let api = Api::open_anonymous(near, Ipv4Addr::LOCALHOST.into()).await.unwrap();
        let parse = |[name, node, address]: &[&str; 3]| {
            let mut request = request(node, address);
            request["metadata"]["name"] = (*name).into();
            serde_json::from_value(request).unwrap()
        };
        let requests: Vec<_> = requests.iter().map(parse).collect();
        let reserved =
            Reserved { api_names: Vec::new(), serving_names: Vec::new(), servers: Vec::new() };
        let mut approvals = Approvals::default();
        for _ in 0..rounds {
            approvals.approve(&api, &requests, &reserved).await.unwrap();
            tokio::time::sleep(CONFLICT_PAUSE / 3).await;
        }
        paths.lock().unwrap().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn reads_only_own_node_for_invalid_requests() {
        let requests = [["first", "a", "10.9.9.9"], ["second", "a", "10.9.9.8"]];
        assert_eq!(calls(2, &requests).await, ["nodes/a"; 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn lists_nodes_once_a_minute_for_shared_address() {
        let expected = ["nodes/b", "nodes", "nodes/b", "nodes/b", "nodes/b", "nodes"];
        assert_eq!(calls(4, &[["first", "b", "10.0.0.2"]]).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn continues_after_refused_approval() {
        let calls = calls(1, &[["guarded", "a", "10.0.0.1"], ["second", "a", "10.0.0.1"]]).await;
        assert_eq!(calls.last().unwrap(), "certificatesigningrequests/second/approval");
    }
}
