//! The answers of etcd that the provider recognises by their text (ADR 0040).

use std::net::IpAddr;

use clients::etcd::{Api, Credentials};
use harness::binaries::binaries;
use harness::engine::Engine;
use harness::hand_made_etcd::HandMadeEtcd;
use harness::local_etcd::Local;
use harness::versions::{ETCD, ETCD_MINORS};
use tokio::net::TcpStream;

async fn recognises_answers(version: &str) {
    let (Some(on), Some(programs)) = (Local::new(Engine::Tofu), binaries("etcd", version)) else {
        return;
    };
    let address: IpAddr = on.address("a").parse().unwrap();
    let listen = format!("--listen-client-urls=http://{address}:2379,https://{address}:2479");
    let etcd =
        HandMadeEtcd::start_with(&programs, address, &on.path("data"), &[&listen, "--auto-tls"]);
    let stream = TcpStream::connect((address, 2479)).await.unwrap();
    let api = Api::open(stream, address, &Credentials::none().unwrap()).await.unwrap();

    etcd.etcdctl(&["put", "key", "value"]);
    api.compact(2).await.unwrap();
    api.compact(2).await.unwrap();
    // A future revision has the same code.
    api.compact(9).await.unwrap_err();

    // Neither of the new members ever starts.
    let peer = |port: u16| format!("http://{address}:{port}");
    api.add_learner(&peer(2480)).await.unwrap();
    let taken = api.add_learner(&peer(2480)).await.unwrap_err();
    assert_eq!(taken.too_early(), None, "{version}: {taken}");
    let members = etcd.etcdctl(&["member", "list"]);
    let (id, _) = members.lines().find(|it| it.contains(":2480")).unwrap().split_once(',').unwrap();
    let behind = api.promote(u64::from_str_radix(id, 16).unwrap()).await.unwrap_err();
    assert!(behind.too_early().is_some(), "{version}: {behind}");

    etcd.etcdctl(&["member", "remove", id]);
    etcd.etcdctl(&["member", "add", "voter", &format!("--peer-urls={}", peer(2481))]);
    let unhealthy = api.add_learner(&peer(2482)).await.unwrap_err();
    assert!(unhealthy.too_early().is_some(), "{version}: {unhealthy}");
}

#[tokio::test(flavor = "multi_thread")]
async fn recognises_answers_of_newest_minor() {
    recognises_answers(ETCD).await;
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn recognises_answers_of_older_minors() {
        for version in ETCD_MINORS.into_iter().filter(|it| *it != ETCD) {
            recognises_answers(version).await;
        }
    }
}
