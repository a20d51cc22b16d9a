//! A recovery from the loss of all hosts, including the encryption keys, with only a snapshot and a recovery bundle.

use std::fs;
use std::process::{Command, Output};
use std::time::Duration;

use harness::engine::Engine;
use harness::lab::cluster::VERSION as ETCD;
use harness::lab::control_plane::{ControlPlaneEnv, VERSION};
use harness::processes::until_within;

const ALL: [usize; 3] = [0, 1, 2];
/// A key pair from `age-keygen`.
const IDENTITY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

/// The time limit for three API servers to become ready on two cores.
const READY_TIMEOUT: Duration = Duration::from_mins(3);

/// Configures a member and a node on each host, with the current host keys, and a backup with the trigger `number`.
fn spec_all(on: &ControlPlaneEnv, number: u32, cluster: &str, control_plane: &str) {
    let element = |host: usize| {
        let (address, key) = (on.on.lab.address(host), on.on.host_key(host));
        format!("    h{host} = {{ host = {{ address = \"{address}\", {key} }} }}\n")
    };
    let (hosts, endpoint) = (ALL.map(element).concat(), on.on.lab.address(0));
    on.on.at.config(&format!(
        "resource \"ha_etcd_cluster\" \"this\" {{\n  name = \"store\"\n  version = \"{ETCD}\"\n  \
         deletion_protection = false\n  {cluster}\n  members = {{\n{hosts}  }}\n}}\n\
         resource \"ha_etcd_backup\" \"this\" {{\n  name = \"x\"\n  cluster = ha_etcd_cluster.this.access\n  \
         schedule = \"0 0 1 1 *\"\n  retention = {{ last = 5 }}\n  directory = \"/srv/etcd\"\n  \
         triggers = {{ it = \"{number}\" }}\n}}\n\
         resource \"ha_control_plane\" \"this\" {{\n  name = \"prod\"\n  version = \"{VERSION}\"\n  \
         endpoint = \"{endpoint}:6443\"\n  etcd = ha_etcd_cluster.this.access\n  deletion_protection = false\n  \
         recovery_recipients = [\"{RECIPIENT}\"]\n  {control_plane}\n  nodes = {{\n{hosts}  }}\n}}\n\
         resource \"ha_kubeconfig_file\" \"admin\" {{\n  control_plane = ha_control_plane.this.access\n  \
         path = \"{}\"\n}}\n",
        on.on.at.path("kubeconfig").display()
    ));
}

fn kubectl(on: &ControlPlaneEnv, host: usize, arguments: &[&str]) -> Output {
    Command::new(on.on.artifacts().join("kubectl"))
        .arg(format!("--kubeconfig={}", on.on.at.path("kubeconfig").display()))
        .arg(format!("--server=https://{}:6443", on.on.lab.address(host)))
        .arg("--request-timeout=10s")
        .args(arguments)
        .output()
        .unwrap()
}

#[track_caller]
fn until_prints(on: &ControlPlaneEnv, host: usize, arguments: &[&str], printed: &str) {
    until_within(
        READY_TIMEOUT,
        &format!("{arguments:?} through h{host} prints {printed:?}"),
        || {
            let output = kubectl(on, host, arguments);
            (String::from_utf8_lossy(&output.stdout).trim() == printed).then_some(())
        },
    );
}

/// Copies the newest snapshot and its manifest into the working directory, and returns the path of the copy.
fn copy_newest_snapshot(on: &ControlPlaneEnv) -> String {
    let mut found = Vec::new();
    for host in ALL {
        let Ok(dir) = fs::read_dir(on.on.lab.hosts[host].root().join("srv/etcd")) else {
            continue;
        };
        found.extend(dir.map(|it| it.unwrap().path()));
    }
    found.retain(|path| path.extension().is_some_and(|it| it == "zst"));
    found.sort_by_key(|it| it.file_name().unwrap().to_owned());
    let newest = found.pop().unwrap();
    let copy = on.on.at.path(newest.file_name().unwrap().to_str().unwrap());
    fs::copy(&newest, &copy).unwrap();
    let manifest_file = |it: &std::path::Path| it.with_extension("").with_extension("json");
    fs::copy(manifest_file(&newest), manifest_file(&copy)).unwrap();
    copy.display().to_string()
}

#[test]
#[ignore = "minutes; `make soak` runs it"]
fn reads_secrets_on_rebuilt_hosts() {
    let Some(mut on) = ControlPlaneEnv::new(Engine::Terraform, 3) else { return };
    spec_all(&on, 0, "", "");
    on.on.at.apply_until_clean();
    let word = ["get", "secret", "cave", "-o", "jsonpath={.data.word}"];
    let made =
        kubectl(&on, 0, &["create", "secret", "generic", "cave", "--from-literal=word=Sesame"]);
    assert!(made.status.success(), "{made:?}");
    spec_all(&on, 1, "", "");
    on.on.at.apply_until_clean();
    let snapshot = copy_newest_snapshot(&on);
    let state = on.on.at.stored_of("ha_control_plane", "this").unwrap();
    let bundle = state["attributes"]["recovery_bundle"].as_str().unwrap();
    let retained = on.on.at.path("kept.age");
    fs::write(&retained, bundle).unwrap();

    for host in ALL {
        on.on.lab.cut_power(host);
        on.on.lab.rebuild(host);
    }
    on.on.at.environment.push(("HA_RECOVERY_IDENTITY".to_owned(), IDENTITY.into()));
    let restore = format!("restore = {{ generation = 1, file = \"{snapshot}\" }}");
    spec_all(&on, 1, &restore, &format!("recover_from = file(\"{}\")", retained.display()));
    on.on.at.apply_until_clean();
    for host in ALL {
        // "Sesame" in base64. It can be read, so the nodes have the encryption key again.
        until_prints(&on, host, &word, "U2VzYW1l");
    }
    // The controller manager works: it creates the service account of a new namespace.
    let made = kubectl(&on, 1, &["create", "namespace", "shop"]);
    assert!(made.status.success(), "{made:?}");
    let account = ["get", "serviceaccount", "default", "-n", "shop", "-o", "name"];
    until_prints(&on, 2, &account, "serviceaccount/default");
    on.on.at.destroy();
}
