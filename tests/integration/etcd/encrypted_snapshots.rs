//! Tests of snapshots that are encrypted with age, against the `age` command.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use agent_api::BackUpRequest;
use formats::backup::Manifest;
use harness::agent_client::Agent;
use harness::gateway::files;
use harness::guide::{blocks, shell};
use harness::hand_made_etcd::HandMadeEtcd;
use harness::local_etcd::Local;
use harness::processes::stdout_of;
use harness::versions::ETCD;
use tokio::runtime::Builder;

use crate::etcd::one_member::{EXAMPLE, GUIDE, OneMember, flip_bit};
use crate::etcd::restores::restore;

/// A value that must not appear in any file outside etcd's data directory.
const CONFIDENTIAL: &str = "a-confidential-apple";
/// The first bytes of a Zstandard frame.
const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Generates an age key in the file `name`, and returns its identity and its recipient.
fn generate_key(on: &Local, name: &str) -> (String, String) {
    stdout_of(Command::new("age-keygen").arg("-o").arg(on.path(name)));
    let text = fs::read_to_string(on.path(name)).unwrap();
    let identity = text.lines().find(|it| it.starts_with("AGE-SECRET-KEY-")).unwrap();
    (identity.to_owned(), stdout_of(Command::new("age-keygen").arg("-y").arg(on.path(name))))
}

/// Asserts that no unencrypted snapshot, compressed or not, is in the store or on the host, and that `identity` is in no file there.
fn assert_no_plaintext(cluster: &OneMember, identity: &str) {
    let on = &cluster.on;
    let all = [files(&on.root("a")), cluster.store.objects(), vec![on.path("terraform.tfstate")]];
    let skipped = ["var/lib/etcd", "usr/local/lib/ha"].map(|it| on.root("a").join(it));
    for path in all.concat().iter().filter(|path| !skipped.iter().any(|it| path.starts_with(it))) {
        let bytes = fs::read(path).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let is_plain = bytes.starts_with(&ZSTD) || text.contains(CONFIDENTIAL);
        assert!(!is_plain && !text.contains(identity), "{}", path.display());
    }
}

/// Asserts that the guide's commands decrypt and restore a stored snapshot without the provider.
fn assert_age_decrypts(on: &Local, data: &Path) {
    let commands = blocks(GUIDE, "## Restore without the provider", "shell");
    let commands = [commands[1], commands[0]].concat();
    let commands = commands
        .replace(&format!("{EXAMPLE}.db.zst.age"), data.to_str().unwrap())
        .replace(EXAMPLE, "decrypted");
    stdout_of(&mut shell(&commands, &on.path(""), &on.programs));
    let restored = HandMadeEtcd::start(&on.programs, on.number(50), &on.path("restored"));
    assert_eq!(restored.etcdctl(&["get", "fruit", "--print-value-only"]), CONFIDENTIAL);
}

mod soak {
    use super::*;

    #[test]
    fn encrypts_drills_and_restores_snapshots() {
        let Some(cluster) = OneMember::new(ETCD) else { return };
        let on = &cluster.on;
        let [(identity, recipient), (_, second), (wrong, _)] =
            ["key.txt", "second.txt", "wrong.txt"].map(|it| generate_key(on, it));
        let spec = |restore: &str, trigger: u32| {
            let backup = format!(
                "encryption = {{ recipients = [\"{second}\", \"{recipient}\"] }}\n  \
                 restore_drill = {{ schedule = \"@yearly\" }}\n  triggers = {{ it = \"{trigger}\" }}"
            );
            cluster.spec(restore, Some(&backup));
        };
        cluster.spec("", None);
        cluster.apply();
        on.etcdctl("a", &["put", "fruit", CONFIDENTIAL]);
        spec("", 0);
        cluster.apply();
        cluster.plan_is_empty();
        let (first, data) = cluster.stored().pop().unwrap();
        let activity = cluster.activity();
        assert_eq!(activity.drill_failure, None);
        assert_eq!(activity.drill.unwrap().snapshot, first.name);
        assert_no_plaintext(&cluster, &identity);
        assert_age_decrypts(on, &data);

        on.etcdctl("a", &["put", "fruit", "pear"]);
        spec("", 1);
        cluster.apply();
        let (damaged, data) = cluster.stored().pop().unwrap();
        assert_ne!(damaged.name, first.name);
        flip_bit(&data);

        spec(&restore(1, "store = \"s\", discard_current_data = true"), 1);
        cluster.refuses(None).prints("HA_RECOVERY_IDENTITY");
        cluster
            .refuses(Some(&wrong))
            .prints("the file is not encrypted to this identity")
            .never_prints(&wrong);
        let latest = |it: &Manifest| {
            format!("`latest` stands for the snapshot {}, which was taken", it.name)
        };
        // A plan reads only manifests, so it cannot see the flipped bit.
        cluster.run(&["plan"], Some(&identity)).succeeds().prints(&latest(&damaged));
        cluster
            .run(&["apply", "-auto-approve"], Some(&identity))
            .succeeds()
            .prints(&latest(&first))
            .prints(&format!("The newer snapshot {} is damaged and is skipped", damaged.name))
            .never_prints(&identity);
        assert_eq!(cluster.get("fruit"), CONFIDENTIAL);
        cluster.plan_is_empty();
        assert_no_plaintext(&cluster, &identity);
        cluster.destroy();
    }

    #[test]
    fn keeps_two_snapshots_of_one_second() {
        let Some(cluster) = OneMember::new(ETCD) else { return };
        cluster.spec("", Some(""));
        cluster.apply();
        let mut taken: Vec<Manifest> = cluster.stored().into_iter().map(|it| it.0).collect();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut agent = Agent::start(&cluster.on.root("a")).await;
            let request = BackUpRequest {
                claim: Some(agent.lock("snapshots").await),
                settings: b"/etc/etcd-backup/prod_x.json".to_vec().into(),
                ..BackUpRequest::default()
            };
            let mut is_same_second = false;
            while !is_same_second {
                assert!(
                    taken.len() < 50,
                    "no snapshot was requested in the second of the one before"
                );
                // A write gives each snapshot another content.
                cluster.on.etcdctl("a", &["put", "fruit", &taken.len().to_string()]);
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
                is_same_second = now == taken.last().unwrap().taken.unsigned_abs();
                let reply = agent.client.back_up(request.clone()).await.unwrap().into_inner();
                taken.push(serde_json::from_slice(&reply.manifest).unwrap());
            }
        });
        let stored = cluster.stored();
        let expected: BTreeSet<_> = taken.iter().map(|it| (&it.name, &it.sha256)).collect();
        let found: BTreeSet<_> = stored.iter().map(|it| (&it.0.name, &it.0.sha256)).collect();
        assert_eq!((found, stored.len()), (expected, taken.len()));
        assert!(stored.iter().all(|it| it.1.exists()), "{stored:?}");
        cluster.plan_is_empty();
    }
}
