//! Tests of restores from other tools' snapshots, from encrypted snapshots, and from `latest`, on fake hosts.

use std::io::Write as _;
use std::sync::Arc;

use formats::backup::{Compression, Manifest, stamp};
use formats::recovery::Encryptor;
use planner::etcd::state_directory;
use serde_json::{Value as Json, json};

use super::{HOSTS, Machines, new_engine, spec};
use crate::tests::fake_engine::Terraform;
use crate::tests::plans::edited;

const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

/// Returns the configuration of one member with a restore from `source`.
fn restore(source: &Json) -> Json {
    let usual = json!({"generation": 1, "discard_current_data": true});
    spec("a1", json!({"restore": edited(usual, source)}))
}

async fn running() -> (Arc<Machines>, Terraform) {
    let (machines, mut terraform) = (Machines::new(&HOSTS), new_engine());
    terraform.apply(&machines, Some(&spec("a1", json!({})))).await.unwrap();
    (machines, terraform)
}

/// Returns the snapshot from which the member's data was restored.
fn restored(machines: &Machines) -> String {
    let data = machines.host(HOSTS[0]).file("/var/lib/etcd/prod/member/snapshot");
    String::from_utf8(data.unwrap()).unwrap()
}

fn offers_adoption(machines: &Machines) -> bool {
    let path = format!("{}/adoption.json", state_directory(&"prod".parse().unwrap()));
    machines.host(HOSTS[0]).file(&path).is_some()
}

/// Asserts that the apply fails with these words, and that the cluster keeps running unchanged.
async fn refuses(machines: &Arc<Machines>, terraform: &mut Terraform, config: &Json, words: &str) {
    let before = machines.clusters();
    let why = terraform.apply(machines, Some(config)).await.unwrap_err();
    assert!(why.contains(words), "{why}");
    assert_eq!(machines.clusters(), before);
    assert!(machines.host(HOSTS[0]).runs("etcd-prod.service"));
}

/// Returns the manifest of a snapshot of the cluster with the ID "7".
fn manifest(taken: i64) -> Manifest {
    Manifest {
        name: format!("prod.n.{}", stamp(taken)),
        cluster: "prod".to_owned(),
        cluster_resource: "7".to_owned(),
        etcd_version: "3.6.14".to_owned(),
        compression: Compression::None,
        taken,
        ..Manifest::empty()
    }
}

fn keep(machines: &Machines, directory: &str, manifest: &Manifest, data: &[u8]) {
    let host = machines.host(HOSTS[0]);
    host.edit(&format!("{directory}/{}", manifest.file()), data);
    let text = manifest.print().unwrap();
    host.edit(&format!("{directory}/{}.json", manifest.name), text.as_bytes());
}

#[tokio::test(start_paused = true)]
async fn creates_cluster_from_file_of_any_name() {
    let dir = tempfile::tempdir().unwrap();
    let (machines, mut terraform) = (Machines::new(&HOSTS), new_engine());
    let path = dir.path().join("my snapshot (1)");
    let config = restore(&json!({"file": path}));
    let warnings = terraform.plan_warnings(&machines, &config).await;
    assert!(warnings.contains("The snapshot to restore is not available yet"), "{warnings}");

    let data = json!({"etcd_version": "3.5", "secrets": [["identity", "", 2]]}).to_string();
    std::fs::write(&path, &data).unwrap();
    assert!(!terraform.plan_warnings(&machines, &config).await.contains("not available"));
    terraform.apply(&machines, Some(&config)).await.unwrap();
    assert_eq!(restored(&machines), data);
    assert!(terraform.warnings.contains("Unencrypted Secrets in the snapshot: 2"));
    assert!(offers_adoption(&machines));
    assert!(!machines.changes().iter().any(|it| it.contains("my snapshot")));
    assert!(terraform.has_empty_plan(&machines, Some(&config)).await);

    // The hosts remember the restore when the state is lost.
    let (before, mut without) = (machines.clusters(), terraform.restarted());
    without.resume(&machines, Some(&config), ("ha_etcd_cluster", "prod@192.0.2.1")).await.unwrap();
    assert_eq!(machines.clusters(), before);

    // A later restore of a snapshot with a manifest withdraws the offer.
    keep(&machines, "/srv", &manifest(100), b"ours");
    let again = restore(&json!({"generation": 2, "directory": "/srv", "cluster_resource": "7"}));
    without.apply(&machines, Some(&again)).await.unwrap();
    assert!(!offers_adoption(&machines));
}

#[tokio::test(start_paused = true)]
async fn restores_object_without_manifest() {
    let name = "etcd-snapshot-a-1764381600.zip";
    for (source, directory) in
        [(json!({"store": "s"}), "/store"), (json!({"directory": "/srv"}), "/srv")]
    {
        let (machines, mut terraform) = running().await;
        let config = restore(&edited(source, &json!({"snapshot": name})));
        refuses(&machines, &mut terraform, &config, &format!("snapshot named {name}")).await;
        machines.host(HOSTS[0]).edit(&format!("{directory}/{name}"), b"of K3s");
        terraform.apply(&machines, Some(&config)).await.unwrap();
        assert_eq!(restored(&machines), "of K3s");
    }
}

#[tokio::test(start_paused = true)]
async fn refuses_unfit_snapshot_until_allowed() {
    let (machines, mut terraform) = running().await;
    let source = json!({"directory": "/srv", "snapshot": "db"});
    let secrets = json!([["aescbc", "key1", 3]]);
    for (data, words) in [
        (json!({"damaged": true}), "cannot be restored: it is damaged"),
        (json!({"etcd_version": "3.7"}), "set `version` to 3.7.1"),
        (json!({"etcd_version": "3.4"}), "set `version` to 3.5.33"),
        (json!({"checksum": false}), "it has no checksum"),
        (json!({"secrets": secrets}), "3 with the aescbc key \"key1\""),
    ] {
        machines.host(HOSTS[0]).edit("/srv/db", data.to_string().as_bytes());
        refuses(&machines, &mut terraform, &restore(&source), words).await;
    }
    let data = json!({"checksum": false, "secrets": secrets}).to_string();
    machines.host(HOSTS[0]).edit("/srv/db", data.as_bytes());
    let allowed = json!({"allow_missing_checksum": true, "allow_unreadable_secrets": true});
    terraform.apply(&machines, Some(&restore(&edited(source, &allowed)))).await.unwrap();
    assert!(
        terraform.warnings.contains("Secrets in the snapshot need a key from the recovery bundle")
    );
    assert!(!offers_adoption(&machines));
}

#[tokio::test(start_paused = true)]
async fn refuses_different_files_of_one_name() {
    let machines = Machines::new(&HOSTS);
    for at in &HOSTS[..2] {
        machines.host(at).edit("/srv/db", at.as_bytes());
    }
    let source = json!({"generation": 1, "directory": "/srv", "snapshot": "db"});
    let config = spec("a1 b2 c3", json!({"restore": source}));
    let why = new_engine().apply(&machines, Some(&config)).await.unwrap_err();
    assert!(why.contains("a and b have different snapshots named db"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn names_latest_and_skips_damaged_snapshots() {
    for (source, directory) in
        [(json!({"store": "s"}), "/store"), (json!({"directory": "/srv"}), "/srv")]
    {
        let (machines, mut terraform) = running().await;
        let [intact, damaged, unlisted] = [100, 200, 300].map(manifest);
        keep(&machines, directory, &damaged, br#"{"damaged": true}"#);
        machines.host(HOSTS[0]).edit(&format!("{directory}/{}.json", unlisted.name), b"{");
        let source = edited(source, &json!({"cluster_resource": "7"}));
        let config = restore(&source);
        refuses(&machines, &mut terraform, &config, "every snapshot that was tried is damaged")
            .await;

        keep(&machines, directory, &intact, b"intact");
        let named = restore(&edited(source, &json!({"snapshot": damaged.file()})));
        refuses(&machines, &mut terraform, &named, "it is damaged").await;
        let planned = terraform.plan_warnings(&machines, &config).await;
        let chosen = |it: &Manifest| format!("stands for the snapshot {}, which was", it.name);
        let skipped = format!("The newer snapshot {} is skipped", unlisted.name);
        assert!(planned.contains(&chosen(&damaged)) && planned.contains(&skipped), "{planned}");

        terraform.apply(&machines, Some(&config)).await.unwrap();
        assert_eq!(restored(&machines), "intact");
        let late = format!("The newer snapshot {} is damaged and is skipped", damaged.name);
        for words in [chosen(&intact), skipped, late] {
            assert!(terraform.warnings.contains(&words), "{}", terraform.warnings);
        }
        assert!(!terraform.plan_warnings(&machines, &config).await.contains("latest"));
    }
}

#[tokio::test(start_paused = true)]
async fn plans_although_lookup_fails() {
    let (machines, terraform) = running().await;
    let config = restore(&json!({"store": "s"}));
    let warnings = terraform.plan_warnings(&machines, &config).await;
    assert!(warnings.contains("in the bucket b at Amazon S3"), "{warnings}");
    machines.host(HOSTS[0]).set_unreachable(true);
    let warnings = terraform.plan_warnings(&machines, &config).await;
    assert!(warnings.contains("The apply looks again"), "{warnings}");
}

#[tokio::test(start_paused = true)]
async fn warns_of_missing_key_in_plan() {
    let (machines, terraform) = running().await;
    let known = json!({"1": {"name": "k", "hosts": {}, "encryption_key": "new"}});
    machines.host(HOSTS[0]).remember("etcd_cluster-prod.consumers", 1, &known.to_string());
    let encryption_keys = [("k".to_owned(), "old".to_owned())].into();
    keep(&machines, "/srv", &Manifest { encryption_keys, ..manifest(100) }, b"data");
    let config = restore(&json!({"directory": "/srv", "snapshot": manifest(100).name}));
    let warnings = terraform.plan_warnings(&machines, &config).await;
    assert!(warnings.contains("with the key old, but the nodes only have new"), "{warnings}");
}

/// An older snapshot that needs no identity must not be restored instead.
#[tokio::test(start_paused = true)]
async fn decrypts_only_with_right_identity() {
    // A valid identity that is not a recipient: the private key is 32 times the byte 1.
    const OTHER: &str =
        "AGE-SECRET-KEY-1QYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZ9K4CN";
    let (machines, mut terraform) = running().await;
    let mut encryptor = Encryptor::new(Vec::new(), &[RECIPIENT.parse().unwrap()]).unwrap();
    encryptor.write_all(b"newest").unwrap();
    let encrypted = manifest(200).encrypted_to(vec![RECIPIENT.to_owned()]);
    keep(&machines, "/srv", &encrypted, &encryptor.finish().unwrap());
    keep(&machines, "/srv", &manifest(100), b"older");
    let config = restore(&json!({"directory": "/srv", "cluster_resource": "7"}));
    refuses(&machines, &mut terraform, &config, "no identity is set").await;
    terraform.set_identity(OTHER);
    refuses(&machines, &mut terraform, &config, "not encrypted to this identity").await;
    refuses(&machines, &mut terraform, &config, &format!("the private key of {RECIPIENT}")).await;
    terraform.set_identity(IDENTITY);
    terraform.apply(&machines, Some(&config)).await.unwrap();
    assert_eq!(restored(&machines), "newest");
}
