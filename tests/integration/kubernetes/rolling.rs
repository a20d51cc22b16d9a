//! Tests that rolling changes cause no failed client requests.

use std::fs;
use std::time::{Duration, SystemTime};

use clients::kubernetes::Api;
use harness::binaries::binaries;
use harness::versions::{KUBERNETES, KUBERNETES_PREVIOUS_MINOR};
use planner::control_plane::{Arguments, Component};
use rcgen::{CertificateParams, Issuer, KeyPair};
use time::OffsetDateTime;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::kubernetes::load::Load;
use crate::kubernetes::local::Local;

const NODES: [&str; 3] = ["a", "b", "c"];
/// An address that no node has.
const OTHER: &str = "203.0.113.9";

/// Creates a control plane of three nodes whose endpoint is the load balancer.
async fn served(version: &str) -> Option<Local> {
    let mut at = Local::with_version(version, &NODES).await?;
    at.spec.endpoint = format!("{}:6443", Local::placement("front").address).parse().unwrap();
    // More than twice the time that the load balancer needs to notice a shutdown.
    at.spec.shutdown_delay = Duration::from_secs(3);
    let done = at.converge(false).await;
    Local::steps(&done);
    at.is_ready().await;
    Some(at)
}

/// Replaces the serving certificate of an API server with an expired one for the same key.
fn expire(at: &Local, node: &str) {
    let pki = at.root(node).join("etc/kubernetes-prod/pki");
    let read = |file: &str| fs::read_to_string(pki.join(file)).unwrap();
    let key = |file: &str| KeyPair::from_pem(&read(file)).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read("ca/ca.crt"), key("ca/ca.key")).unwrap();
    let mut params = CertificateParams::new([Local::placement(node).address.to_string()]).unwrap();
    let now = OffsetDateTime::from(SystemTime::now());
    let days = time::Duration::days;
    (params.not_before, params.not_after) = (now - days(2), now - days(1));
    let signed = params.signed_by(&key("apiserver.key"), &issuer).unwrap();
    fs::write(pki.join("apiserver.crt"), signed.pem()).unwrap();
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn serves_during_change_of_arguments_and_certificates() {
        let Some(mut at) = Box::pin(served(KUBERNETES.as_str())).await else { return };
        let load = Load::begin(&at).await;
        at.spec.api_server.arguments =
            Arguments::new(Component::ApiServer, vec!["--v=1".to_owned()]).unwrap();
        let done = at.converge(false).await;
        load.end().await.is_flawless(500);
        assert_eq!(restarts(&Local::steps(&done)), 3);

        let before = at.processes();
        let load = Load::begin(&at).await;
        at.extra_sans = vec![OTHER.to_owned()];
        let done = at.converge(false).await;
        assert_eq!(restarts(&Local::steps(&done)), 0);
        until_certificates_cover(&at, OTHER).await;
        load.await_answers(50).await;
        load.end().await.is_flawless(50);
        assert_eq!(at.processes(), before, "nothing restarts");
        assert_eq!(at.drift().await, Vec::<String>::new());

        // Even expired serving certificates are replaced without a restart.
        for node in NODES {
            expire(&at, node);
        }
        let drift = at.drift().await;
        assert!(drift.len() == 3 && drift.iter().all(|it| it.contains("expired")), "{drift:?}");
        let done = at.converge(false).await;
        assert_eq!(restarts(&Local::steps(&done)), 0);
        at.is_ready().await;
        assert_eq!(at.processes(), before, "nothing restarts");
        assert_eq!(at.drift().await, Vec::<String>::new());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn serves_during_minor_upgrade() {
        let Some(later) = binaries("kubernetes", KUBERNETES.as_str()) else { return };
        let Some(mut at) = Box::pin(served(KUBERNETES_PREVIOUS_MINOR)).await else { return };
        let load = Load::begin(&at).await;
        (at.programs, at.spec.version) = (later, KUBERNETES.as_str().parse().unwrap());
        let done = at.converge(false).await;
        load.end().await.is_flawless(500);
        // Each node has one restart step for its API server, and one for its controller manager and scheduler.
        assert_eq!(restarts(&Local::steps(&done)), 6);
        let report = at.is_ready().await;
        let versions: Vec<_> = report.nodes.values().map(|it| it.version.clone()).collect();
        assert_eq!(versions, vec![Some(KUBERNETES.to_string()); 3]);
        assert_eq!(at.drift().await, Vec::<String>::new());
        assert_eq!(at.converge(false).await.steps.len(), 0, "a second run performs steps");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn serves_during_rotation_of_keys() {
        let Some(mut at) = Box::pin(served(KUBERNETES.as_str())).await else { return };
        let load = Load::begin(&at).await;
        (at.spec.rotations.encryption_key, at.spec.rotations.service_account_key) = (2, 2);
        let done = at.converge(false).await;
        load.end().await.is_flawless(500);
        // The API servers restart in three phases, and the controller managers in two.
        assert_eq!(restarts(&Local::steps(&done)), 15);
        assert_eq!(at.drift().await, Vec::<String>::new());
    }
}

fn restarts(steps: &[String]) -> usize {
    steps.iter().filter(|it| it.starts_with("restart ")).count()
}

/// Waits until every API server presents a certificate that covers this address.
async fn until_certificates_cover(at: &Local, address: &str) {
    let (credentials, by) = (at.credentials().await, Instant::now() + Duration::from_secs(90));
    for server in at.access().await.nodes.into_values() {
        loop {
            let stream = TcpStream::connect(server).await.unwrap();
            if Api::open(stream, address.parse().unwrap(), &credentials).await.is_ok() {
                break;
            }
            assert!(Instant::now() < by, "{server} shows an old certificate");
            sleep(Duration::from_millis(200)).await;
        }
    }
}
