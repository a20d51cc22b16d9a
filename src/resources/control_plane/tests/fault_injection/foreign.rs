//! Tests that the provider preserves data that others wrote to etcd or to a node's files.

use super::*;

#[tokio::test(start_paused = true)]
async fn keeps_foreign_objects() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    machines.write_foreign_objects();
    let before = machines.checkpoints().remove(0).picture();
    let why = engine.apply(&machines, Some(&plain("a1 b2 c3"))).await.unwrap_err();
    assert!(why.contains("etcd already holds objects below /registry"), "{why}");
    assert_eq!(machines.checkpoints().remove(0).picture(), before);
}

#[tokio::test(start_paused = true)]
async fn adopts_only_offered_objects() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    machines.write_foreign_objects();
    let directory = planner::etcd::state_directory(&"store".parse().unwrap());
    let offer = |it: Json| {
        machines.host(ETCD).edit(&format!("{directory}/adoption.json"), it.to_string().as_bytes());
    };
    let mut config = plain("a1");
    config["etcd"]["generation"] = 2.into();
    for unfit in [json!({"generation": 1}), json!({"generation": 2, "taken_by": "another"})] {
        offer(unfit);
        let why = engine.apply(&machines, Some(&config)).await.unwrap_err();
        assert!(why.contains("etcd already holds objects below /registry"), "{why}");
    }
    offer(json!({"generation": 2}));
    engine.apply(&machines, Some(&config)).await.unwrap();
    assert!(engine.has_empty_plan(&machines, Some(&config)).await);

    // The objects now need the keys of the first control plane.
    engine.apply(&machines, None).await.unwrap();
    config["nodes"] = plain("b2")["nodes"].clone();
    let why = new_engine().apply(&machines, Some(&config)).await.unwrap_err();
    assert!(why.contains("etcd already holds objects below /registry"), "{why}");
}

/// Overwriting the added key would make the objects that it encrypts unreadable.
#[tokio::test(start_paused = true)]
async fn keeps_added_encryption_key() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    engine.apply(&machines, Some(&plain("a1 b2 c3"))).await.unwrap();
    let (host, path) = (machines.host(HOSTS[1]), "/etc/kubernetes-prod/encryption.yaml");
    let own = String::from_utf8(host.file(path).unwrap()).unwrap();
    let secret = "ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA=";
    let key = format!("  - aescbc: {{keys: [{{name: old, secret: {secret}}}]}}\n  - identity");
    host.edit(path, own.replace("  - identity", &key).as_bytes());
    let last = spec("a1 b2 c3", &json!({"shutdown_delay": "7s"}));
    let before = machines.checkpoints().remove(0).picture();
    let why = engine.apply(&machines, Some(&last)).await.unwrap_err();
    let printed = "b: /etc/kubernetes-prod/encryption.yaml has aescbc key \"old\"";
    assert!(why.contains(printed) && !why.contains(secret), "{why}");
    assert_eq!(machines.checkpoints().remove(0).picture(), before);

    host.edit(path, b"resources: [");
    let why = engine.apply(&machines, Some(&last)).await.unwrap_err();
    assert!(why.contains("cannot be read as an encryption configuration (line "), "{why}");

    let other_style = format!("# by hand\r\n{}", own.replace('\n', "\r\n"));
    host.edit(path, other_style.as_bytes());
    engine.apply(&machines, Some(&last)).await.unwrap();
    assert_eq!(host.file(path).unwrap(), own.as_bytes());
}

#[tokio::test(start_paused = true)]
async fn refuses_port_of_other_control_plane() {
    let (machines, mut engine) = (Machines::with_etcd(&HOSTS), new_engine());
    machines.host(HOSTS[0]).occupy_port("127.0.0.1", 10257);
    let why = engine.apply(&machines, Some(&plain("a1"))).await.unwrap_err();
    assert!(why.contains("port 10257 of 127.0.0.1 is already in use"), "{why}");
    assert_eq!(machines.changes(), [""; 0]);
}
