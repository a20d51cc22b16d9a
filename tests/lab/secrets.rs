//! A test that secrets in the provider configuration appear in no file afterwards, and in no process list during a run. Local
//! environments are not searched, because Terraform passes its environment on to its children.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::{self, ScopedJoinHandle};

use harness::engine::Engine;
use harness::lab::cgroup;
use harness::lab::cluster::{ABC, Cluster, UNPROTECTED};
use harness::lab::{Lab, PASSWORD};
use harness::versions::ETCD;

const PASSPHRASE: &str = "planted-passphrase-of-the-key";

/// Ephemeral variables, because a plan file stores all others.
const VARIABLES: &str = "variable \"key\" {\n  ephemeral = true\n  sensitive = true\n}\n\
                         variable \"passphrase\" {\n  ephemeral = true\n  sensitive = true\n}\n";

#[test]
fn leaves_no_secret() {
    let Some(lab) = Lab::with_plain_hosts(1) else { return };
    let plain = fs::read_to_string(lab.key()).unwrap();
    let encrypted = lab.directory().join("encrypted");
    fs::copy(lab.key(), &encrypted).unwrap();
    let path = encrypted.display().to_string();
    let change = ["-q", "-p", "-P", "", "-N", PASSPHRASE, "-f", &path];
    harness::lab::program::run("ssh-keygen", &change).unwrap();
    let encrypted = fs::read_to_string(&encrypted).unwrap();

    let key = "private_key = var.key\n    passphrase = var.passphrase";
    let mut on = Cluster::on(lab, Engine::Terraform, "opspw", key);
    let at = &mut on.at;
    fs::write(at.path("variables.tf"), VARIABLES).unwrap();
    let (log, temporary) = (at.path("trace.log"), at.path("temporary"));
    fs::create_dir(&temporary).unwrap();
    let environment: [(&str, PathBuf); 6] = [
        ("TF_VAR_key", encrypted.clone().into()),
        ("TF_VAR_passphrase", PASSPHRASE.into()),
        ("HA_SUDO_PASSWORD", PASSWORD.into()),
        ("TF_LOG", "TRACE".into()),
        ("TF_LOG_PATH", log.clone()),
        ("TMPDIR", temporary),
    ];
    at.environment.extend(environment.map(|(name, value)| (name.to_owned(), value)));

    let keys = plain.lines().chain(encrypted.lines()).filter(|it| !it.starts_with("-----"));
    // All keys have the same first line.
    let keys = keys.filter(|it| !it.starts_with("b3BlbnNzaC1rZXktdjE"));
    let secrets: Vec<_> =
        [PASSPHRASE, PASSWORD].into_iter().chain(keys).map(str::to_owned).collect();

    let (observations, shown) = thread::scope(|scope| {
        let life = scope.spawn(|| live(&on));
        let seen = watch(&on.lab, &secrets, &life);
        life.join().unwrap();
        seen
    });
    assert!(50 < observations, "only {observations} scans of the processes");
    assert_eq!(shown, [""; 0]);

    // A planted sample proves that the search works.
    let here = on.at.path("");
    fs::write(on.at.path("sample"), format!("x{}y", secrets[2])).unwrap();
    assert_eq!(holders(&here, &secrets), [on.at.path("sample").display().to_string()]);
    assert!(fs::metadata(&log).unwrap().len() > 100_000);

    let mut locations = Vec::new();
    for host in &on.lab.hosts {
        // The host's changes to its image, including its journal, and its temporary file systems.
        locations.push(host.upper());
        let process = cgroup::processes(&format!("{}/payload", host.machine))[0];
        locations.extend(
            ["run", "tmp", "dev/shm"].map(|it| format!("/proc/{process}/root/{it}").into()),
        );
    }
    for directory in locations {
        assert!(directory.exists(), "{}", directory.display());
        assert_eq!(holders(&directory, &secrets), [""; 0]);
    }
    let contents = Command::new("unzip").arg("-p").arg(on.at.path("plan.out")).output().unwrap();
    assert!(contents.status.success());
    let contents = String::from_utf8_lossy(&contents.stdout);
    let journal = on.lab.ssh(0, "journalctl -o export; cat /var/lib/ha-agent/journal/*");
    for (number, secret) in secrets.iter().enumerate() {
        assert!(!contents.contains(secret), "the plan has secret {number}");
        assert!(!journal.contains(secret), "a journal has secret {number}");
    }
}

/// Runs each operation, including a failing apply.
fn live(on: &Cluster) {
    let spec = |quota: &str| {
        let more = format!("{UNPROTECTED}\n  quota_backend_bytes = {quota}");
        on.spec(ETCD, &ABC[..1], &more);
    };
    spec("1073741824");
    on.at.plan();
    on.at.apply_until_clean();
    spec("2147483648");
    on.at.apply_until_clean();
    spec("3221225472");
    on.lab.ssh(0, "mv /usr/bin/sudo /usr/bin/gone");
    on.at.apply_fails();
    on.lab.ssh(0, "mv /usr/bin/gone /usr/bin/sudo");
    on.at.apply_until_clean();
    on.at.plan();
    on.at.destroy();
}

/// Searches the command lines of all processes, and the environments of processes on hosts, until the thread finishes. Returns the
/// number of scans and the findings.
pub(crate) fn watch(
    lab: &Lab,
    secrets: &[String],
    life: &ScopedJoinHandle<'_, ()>,
) -> (usize, Vec<String>) {
    let (mut observations, mut found) = (0, Vec::new());
    while !life.is_finished() {
        let command_lines =
            fs::read_dir("/proc").unwrap().flatten().map(|it| it.path().join("cmdline"));
        let hosts = lab.hosts.iter().flat_map(|it| cgroup::processes(&it.machine));
        let hosts = hosts.map(|it| PathBuf::from(format!("/proc/{it}/environ")));
        for path in command_lines.chain(hosts) {
            let text = String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned();
            let secret = secrets.iter().position(|it| text.contains(it.as_str()));
            found.extend(secret.map(|it| format!("{}: secret {it}", path.display())));
        }
        observations += 1;
    }
    (observations, found)
}

/// Returns the files below a directory that contain a secret.
pub(crate) fn holders(directory: &Path, secrets: &[String]) -> Vec<String> {
    let mut grep = Command::new("grep");
    grep.args(["-rlFsa", "--devices=skip", "-f", "-"]).arg(directory);
    let mut grep = grep.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // The secrets stay off the command line, which another test may be scanning.
    grep.stdin.take().unwrap().write_all(secrets.join("\n").as_bytes()).unwrap();
    let output = grep.wait_with_output().unwrap();
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}
