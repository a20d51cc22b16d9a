//! Rotations while nodes go and come. The simulated API servers report when one cannot read what another may have written.

use testkit::hosts::Failure;

use super::*;

const KEYRING: &str = "/etc/kubernetes-prod/pki/keyring.json";

fn rotated(nodes: &str, generation: u32) -> Json {
    spec(
        nodes,
        &json!({"rotations": {"encryption_key": generation}, "recovery_recipients": [RECIPIENT]}),
    )
}

/// The names of the keys that an API server has.
fn keys(machines: &Machines, host: usize) -> String {
    let file = machines.host(HOSTS[host]).file("/etc/kubernetes-prod/encryption.yaml").unwrap();
    String::from_utf8(file)
        .unwrap()
        .lines()
        .filter_map(|it| Some(it.split_once("name: ")?.1))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn waits_for_node_and_continues() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    engine.apply(&machines, Some(&rotated("a1 b2", 2))).await.unwrap();
    assert_eq!(keys(&machines, 0), "k2");

    // One node gets the new key, and the other is gone.
    machines.fails_after(1, Failure::Refused("no".to_owned()));
    engine.apply(&machines, Some(&rotated("a1 b2", 3))).await.unwrap_err();
    let why = engine.apply(&machines, Some(&rotated("a1 b2", 2))).await.unwrap_err();
    assert!(why.contains("set `rotations.encryption_key` to 3 or more"), "{why}");
    machines.host(HOSTS[1]).set_unreachable(true);
    engine.apply(&machines, Some(&rotated("a1 b2", 3))).await.unwrap_err();
    assert!(keys(&machines, 0).starts_with("k2"), "it switched without the other");

    machines.host(HOSTS[1]).set_unreachable(false);
    engine.apply(&machines, Some(&rotated("a1 b2 c3", 3))).await.unwrap();
    assert_eq!([0, 1, 2].map(|it| keys(&machines, it)), ["k3"; 3]);
    assert_eq!(machines.host(HOSTS[0]).file(KEYRING), machines.host(HOSTS[2]).file(KEYRING));
    assert_eq!(machines.violations(), [""; 0]);
}
