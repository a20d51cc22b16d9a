//! Tests of etcd minor upgrades and a downgrade, and of the checks that block an upgrade.

use std::fs;
use std::time::Duration;

use harness::engine::Engine;
use harness::lab::cluster::{ABC, Cluster, UNPROTECTED};
use harness::versions::ETCD_MINORS;

use super::client::Client;
use super::lifecycle::planned;

mod soak {
    use super::*;

    #[test]
    fn upgrades_every_minor_with_opentofu() {
        let Some(on) = Cluster::new(Engine::Tofu, 3) else { return };
        let all = [0, 1, 2];
        on.offer_etcd(&ETCD_MINORS);
        let [first, second, third] = ETCD_MINORS;
        on.spec(first, &ABC, UNPROTECTED);
        on.at.apply_until_clean();
        let client = Client::start(&on, &all);

        on.spec(third, &ABC, UNPROTECTED);
        on.at.plan_fails().prints("an upgrade cannot skip a minor version");
        on.spec(second, &ABC, UNPROTECTED);
        on.at
            .plan()
            .run
            .prints("save a verified snapshot on")
            .prints("restart etcd on a: upgrade to 3.6");
        planned(&on, &client, &all, "an upgrade to 3.6");
        on.spec(first, &ABC, UNPROTECTED);
        on.at.plan().run.prints("start etcd's downgrade to 3.5");
        planned(&on, &client, &all, "a downgrade to 3.5");
        on.spec(second, &ABC, UNPROTECTED);
        planned(&on, &client, &all, "a second upgrade to 3.6");

        // An archive that differs from the published one must never be installed.
        on.spec(third, &ABC, UNPROTECTED);
        let before = all.map(|it| on.pid(it));
        let spoiled = Spoiled::new(&on, third);
        for (spoil, printed) in [
            (Spoiled::flip as fn(&Spoiled), "failed checksum verification and was not installed"),
            (Spoiled::truncate, "failed checksum verification and was not installed"),
            (Spoiled::remove, "cannot be read"),
        ] {
            spoil(&spoiled);
            on.at
                .apply_fails()
                .prints(&format!("the step \"install etcd {third} on a, b, c\" failed"))
                .prints(printed);
            assert_eq!(all.map(|it| on.pid(it)), before);
            for host in all {
                let command = format!("test ! -e /usr/local/lib/ha/etcd/{third}");
                on.lab.ssh(host, &command);
            }
        }
        spoiled.restore();
        planned(&on, &client, &all, "an upgrade to 3.7");
        for host in all {
            assert!(on.etcdctl(host, &["endpoint", "status"]).contains(third));
        }
        assert!(client.lap().outage < Duration::from_secs(1));
        client.end();
        on.at.destroy();
    }
}

/// A release archive in the provider's artifacts directory, which the test corrupts.
struct Spoiled {
    file: std::path::PathBuf,
    original: std::path::PathBuf,
}

impl Spoiled {
    fn new(on: &Cluster, version: &str) -> Self {
        let all = fs::read_dir(on.artifacts()).unwrap().map(|it| it.unwrap().path());
        let has_version = |it: &std::path::PathBuf| it.display().to_string().contains(version);
        let file = all.into_iter().find(has_version).unwrap();
        Self { original: fs::read_link(&file).unwrap(), file }
    }

    fn write(&self, content: &[u8]) {
        fs::remove_file(&self.file).unwrap();
        fs::write(&self.file, content).unwrap();
    }

    fn flip(&self) {
        let mut content = fs::read(&self.original).unwrap();
        let middle = content.len() / 2;
        content[middle] ^= 1;
        self.write(&content);
    }

    fn truncate(&self) {
        let content = fs::read(&self.original).unwrap();
        self.write(&content[..content.len() / 2]);
    }

    fn remove(&self) {
        fs::remove_file(&self.file).unwrap();
    }

    fn restore(&self) {
        std::os::unix::fs::symlink(&self.original, &self.file).unwrap();
    }
}
