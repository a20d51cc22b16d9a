//! Probes of the endpoints during a move. They verify the certificate, because a new address may belong to another cluster.

use clients::kubernetes::Api;
use futures_util::future::join_all;
use host::HostError;
use planner::control_plane::{CaKind, Endpoint};
use tokio::time::timeout;

use super::endpoint::{HOST_LIMIT, Probed, connect};
use crate::drivers::control_plane::Access;
use crate::drivers::control_plane::layout::ca;
use crate::drivers::health::{reach_api, retry_until};
use crate::engine::{Fleet, chain};

/// Finds out whether an API server of this control plane answers at an endpoint, from this machine or else from the hosts.
pub async fn probe_own_endpoint(fleet: &Fleet, access: &Access, endpoint: &Endpoint) -> Probed {
    let Err(reason) = retry_until(|| ask(access, endpoint), Result::is_ok).await else {
        return Probed::Answers;
    };
    let trusted = format!("{}/ca.crt", ca(&access.name, CaKind::Cluster));
    let from_hosts =
        fleet.first(async |_, host| match reach_api(&host, endpoint, &trusted).await? {
            None => Ok(()),
            Some(cause) => {
                Err(HostError::Unreachable { host: host.name().clone(), source: cause.into() })
            }
        });
    match timeout(HOST_LIMIT, from_hosts).await {
        Ok(Ok(())) => Probed::OnlyFromHosts(reason),
        _ => Probed::Fails(reason),
    }
}

/// Returns the endpoint that a kubeconfig should name: `endpoint`, unless one of the `previous` endpoints works better.
pub async fn choose_endpoint(
    fleet: &Fleet,
    access: &Access,
    endpoint: &str,
    previous: &[String],
) -> String {
    let rank = async |text: &str| match text.parse() {
        Ok(endpoint) => match probe_own_endpoint(fleet, access, &endpoint).await {
            Probed::Answers => Rank::Answers,
            Probed::OnlyFromHosts(_) => Rank::OnlyFromHosts,
            Probed::Fails(_) => Rank::Fails,
        },
        Err(_) => Rank::Fails,
    };
    let mut best =
        (if previous.is_empty() { Rank::Answers } else { rank(endpoint).await }, endpoint);
    if best.0 != Rank::Answers {
        let ranks = join_all(previous.iter().map(|text| rank(text))).await;
        for (rank, text) in ranks.into_iter().zip(previous) {
            if rank < best.0 {
                best = (rank, text);
            }
        }
    }
    best.1.to_owned()
}

/// The result of a probe, the best first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Answers,
    OnlyFromHosts,
    Fails,
}

/// Asks for `/readyz` from this machine. The endpoint's name may have a certificate of another CA, so the name `kubernetes` counts too.
///
/// # Errors
/// Returns the reason if no API server of this control plane is ready there.
async fn ask(access: &Access, endpoint: &Endpoint) -> Result<(), String> {
    let host = endpoint.host().trim_matches(['[', ']']);
    let mut reason = String::new();
    for name in [host, "kubernetes"] {
        let stream = connect((host, endpoint.port())).await?;
        let Err(error) = Api::check_health(stream, &access.ca, name, "/readyz").await else {
            return Ok(());
        };
        match error.status() {
            Some(500..) => return Err("the API server there is not ready".to_owned()),
            // `anonymous_paths` may lack that path.
            Some(_) => return Ok(()),
            None => reason = chain(&error),
        }
    }
    Err(format!(
        "the connection is accepted, but no API server of this control plane answers on it ({reason})"
    ))
}
