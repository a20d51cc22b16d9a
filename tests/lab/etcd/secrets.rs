//! A test that an etcd cluster's private keys exist only in their directory on its hosts, and nowhere after a destroy.

use std::fs;
use std::path::PathBuf;
use std::thread;

use harness::engine::Engine;
use harness::lab::cgroup;
use harness::lab::cluster::{ABC, Cluster, UNPROTECTED};
use harness::lab::{Lab, PASSWORD};
use harness::versions::ETCD;

use crate::secrets::{holders, watch};

#[test]
fn leaks_no_keys() {
    let Some(lab) = Lab::with_plain_hosts(4) else { return };
    let key = format!("private_key_file = \"{}\"", lab.key().display());
    let mut on = Cluster::on(lab, Engine::Terraform, "opspw", &key);
    let (log, temporary) = (on.at.path("trace.log"), on.at.path("temporary"));
    fs::create_dir(&temporary).unwrap();
    let environment: [(&str, PathBuf); 4] = [
        ("HA_SUDO_PASSWORD", PASSWORD.into()),
        ("TF_LOG", "TRACE".into()),
        ("TF_LOG_PATH", log.clone()),
        ("TMPDIR", temporary),
    ];
    on.at.environment.extend(environment.map(|(name, value)| (name.to_owned(), value)));
    on.spec(ETCD, &ABC, UNPROTECTED);
    on.at.apply_until_clean();

    let secrets = secrets(&on, &[0, 1, 2]);
    // The CA key and two leaf keys for each host, with at least two lines each.
    assert!(2 * 7 < secrets.len());
    let (observations, shown) = thread::scope(|scope| {
        let life = scope.spawn(|| {
            on.spec(ETCD, &[&ABC[..], &[("d", 3)]].concat(), UNPROTECTED);
            on.at.plan();
            on.at.apply_until_clean();
        });
        let seen = watch(&on.lab, &secrets, &life);
        life.join().unwrap();
        seen
    });
    assert!(50 < observations, "only {observations} scans of the processes");
    assert_eq!(shown, [""; 0]);

    for host in 0..4 {
        let upper = on.lab.hosts[host].upper();
        let found = holders(&upper, &secrets);
        let home = upper.join("etc/etcd-prod").display().to_string();
        assert!(found.iter().any(|it| it.ends_with("/ca/ca.key")), "{found:?}");
        let misplaced: Vec<_> = found.iter().filter(|it| !it.starts_with(&home)).collect();
        assert!(misplaced.is_empty(), "{misplaced:?}");
        let readable = on.lab.ssh(host, "find /etc/etcd-prod -name '*.key' -perm /077");
        assert_eq!(readable, "");
    }
    nowhere_else(&on, &secrets);
    assert!(fs::metadata(&log).unwrap().len() > 100_000);

    on.at.destroy();
    for host in 0..4 {
        let upper = on.lab.hosts[host].upper();
        assert_eq!(holders(&upper, &secrets), [""; 0], "after the end");
    }
}

/// Returns the lines of all private keys on these hosts, and the sudo password.
fn secrets(on: &Cluster, hosts: &[usize]) -> Vec<String> {
    let keys = ["ca/ca.key", "server.key", "peer.key"];
    let of = |host: &usize| {
        let home = on.lab.hosts[*host].root().join("etc/etcd-prod");
        keys.map(|it| fs::read_to_string(home.join(it)).unwrap())
    };
    let text: String = hosts.iter().flat_map(of).collect();
    // The first line only encodes the key type.
    let lines = text
        .lines()
        .filter(|it| !it.starts_with("-----") && !it.starts_with("MIGHAgEAMBMGByqGSM49"));
    let mut all: Vec<_> = lines.map(str::to_owned).collect();
    all.sort();
    all.dedup();
    // A short line could match by chance.
    all.retain(|it| 20 < it.len());
    all.push(PASSWORD.to_owned());
    all
}

/// Asserts that no secret is in the working directory, the plan file, or a host's temporary file systems or journals.
fn nowhere_else(on: &Cluster, secrets: &[String]) {
    assert_eq!(holders(&on.at.path(""), secrets), [""; 0]);
    let plan = std::process::Command::new("unzip").arg("-p").arg(on.at.path("plan.out")).output();
    let plan = String::from_utf8_lossy(&plan.unwrap().stdout).into_owned();
    assert!(plan.len() > 1000 && !secrets.iter().any(|it| plan.contains(it)));
    for (number, host) in on.lab.hosts.iter().enumerate() {
        let process = cgroup::processes(&format!("{}/payload", host.machine))[0];
        for directory in ["run", "tmp", "dev/shm"] {
            let directory = PathBuf::from(format!("/proc/{process}/root/{directory}"));
            assert_eq!(holders(&directory, secrets), [""; 0], "{}", directory.display());
        }
        let journal = on.lab.ssh(number, "journalctl -o export; cat /var/lib/ha-agent/journal/*");
        assert!(!secrets.iter().any(|it| journal.contains(it)), "the journal of h{number}");
    }
}
