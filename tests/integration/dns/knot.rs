//! Records in a zone that Knot signs.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Child, Command};

use clients::dns::Server;
use harness::bind::free_port;
use harness::engine::Engine;
use harness::processes::until;
use harness::skipped;

use crate::dns::workspace::Workspace;

const KNOTD: &str = "/usr/sbin/knotd";
const SECRET: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

/// A server for the zone `example.test`, which is killed when it is dropped.
struct Knot {
    child: Child,
    port: u16,
}

impl Knot {
    fn start(directory: &Path) -> Self {
        let (port, at) = (free_port(Ipv4Addr::LOCALHOST.into()), directory.display());
        let configuration = format!(
            "server:\n  rundir: {at}\n  listen: 127.0.0.1@{port}\n\
             database:\n  storage: {at}\n\
             log:\n  - target: stderr\n    any: info\n\
             key:\n  - id: ha\n    algorithm: hmac-sha256\n    secret: {SECRET}\n\
             acl:\n  - id: ha\n    key: ha\n    action: update\n\
             zone:\n  - domain: example.test\n    file: {at}/zone\n    acl: ha\n    dnssec-signing: on\n"
        );
        let zone = "@ 30 SOA ns admin 1 60 60 600 30\n@ 30 NS ns\nns 30 A 127.0.0.1\n";
        fs::write(directory.join("zone"), zone).unwrap();
        fs::write(directory.join("knot.conf"), configuration).unwrap();
        let child = Command::new(KNOTD).arg("-c").arg(directory.join("knot.conf")).spawn().unwrap();
        // Knot logs to the output of the test, which shows why it did not start.
        let knot = Self { child, port };
        until("Knot has signed the zone", || {
            knot.answer("example.test", "SOA").contains("RRSIG").then_some(())
        });
        knot
    }

    /// Returns the records and signatures of a name and type, with single spaces between all words.
    fn answer(&self, name: &str, ty: &str) -> String {
        let mut dig = Command::new("dig");
        dig.args(["@127.0.0.1", "-p", &self.port.to_string(), name, ty]);
        let output = dig.args(["+dnssec", "+noall", "+answer", "+tries=1"]).output().unwrap();
        String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

impl Drop for Knot {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

mod ci {
    use super::*;

    #[test]
    fn changes_cname_in_signed_zone() {
        if !Path::new(KNOTD).exists() {
            return skipped::record_or_fail_in_ci(
                "Knot is not installed; `scripts/setup all` installs it",
            );
        }
        let (directory, mut at) = (tempfile::tempdir().unwrap(), Workspace::new(Engine::Terraform));
        let knot = Knot::start(directory.path());
        at.secret(SECRET);
        at.servers(&[&Server { address: "127.0.0.1".to_owned(), port: knot.port }], "");
        for (target, ttl) in [("old.test", 30), ("new.test", 30), ("new.test", 60)] {
            at.record(&format!(
                "type = \"CNAME\"\nrecords = [\"{target}\"]\nttl = {ttl}\ntimeouts = {{ update = \"15s\" }}"
            ));
            at.apply_until_clean();
            let answer = knot.answer("api.example.test", "CNAME");
            assert!(
                answer.starts_with(&format!("api.example.test. {ttl} IN CNAME {target}.")),
                "{answer}"
            );
        }
        at.destroy();
        assert_eq!(knot.answer("api.example.test", "CNAME"), "");
    }
}
