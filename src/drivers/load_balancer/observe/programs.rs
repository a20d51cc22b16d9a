//! The programs of a node that has been set up. A process outlives the removal of its package, but could not start again.

use host::messages::{FactsReply, FactsRequest, file};
use planner::load_balancer::Engine;

use super::host_facts::{KEEPALIVED, MODULES, program};
use crate::drivers::records::LoadBalancerRecord;

/// Returns the request for the facts that the other functions need. It must not go to a local host, which has no packages.
pub(crate) fn request() -> FactsRequest {
    let proxies = [Engine::Haproxy, Engine::Nginx].map(program);
    let others = MODULES.into_iter().chain([KEEPALIVED]).map(str::to_owned);
    let files = proxies.into_iter().chain(others).map(Into::into).collect();
    // Only the presence of the files matters.
    FactsRequest { files, digest_limit: 1, ..FactsRequest::default() }
}

/// Names the missing program or module of the proxy. An Nginx that the user has installed may have its module built in.
pub(crate) fn missing_proxy(
    facts: &FactsReply,
    engine: Engine,
    applied: &LoadBalancerRecord,
) -> Option<String> {
    let lacks_module = engine == Engine::Nginx
        && applied.installs_packages()
        && MODULES.iter().all(|path| lacks(facts, path));
    Some(program(engine))
        .filter(|path| lacks(facts, path))
        .or_else(|| lacks_module.then(|| "the stream module of Nginx".to_owned()))
}

/// Names the program of keepalived if the node needs and lacks it.
pub(crate) fn missing_keepalived(
    facts: &FactsReply,
    applied: &LoadBalancerRecord,
) -> Option<String> {
    (applied.virtual_ip().is_some() && lacks(facts, KEEPALIVED)).then(|| KEEPALIVED.to_owned())
}

fn lacks(facts: &FactsReply, path: &str) -> bool {
    facts.files.iter().any(|it| it.path == path && it.kind() == file::Kind::Absent)
}
