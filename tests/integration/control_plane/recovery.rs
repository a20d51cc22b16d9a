//! Tests of recovering the keys from a bundle after all nodes are lost: Secrets are readable again, and earlier tokens stay valid.

use std::fs;
use std::path::Path;
use std::process::Command;

use formats::recovery::{Bundle, Identity, open};
use harness::engine::Engine;
use harness::local_control_plane::ControlPlaneEnv;
use harness::processes::until;
use harness::run::Run;
use rustix::process::{Signal, kill_process};

const NODES: [&str; 2] = ["a", "b"];
/// An identity in the format of `age-keygen`.
pub(super) const IDENTITY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
pub(super) const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
const OTHER_IDENTITY: &str =
    "AGE-SECRET-KEY-1TXRCGUKQQ0X49LJ9RNEH2KFRHPEDWCX76TNC04UJZ6JN426ATHSSUNGQ9L";
const OTHER_RECIPIENT: &str = "age1d38cm6gvu37dqpfgahsq82m5fzprrffrdprjlyt50nwr0dl6yyfsj6pcfg";
pub(super) const WORD: [&str; 5] = ["get", "secret", "cave", "-o", "jsonpath={.data.word}"];

fn spec_with_bundle(on: &ControlPlaneEnv, recipients: &[&str], from: &str) {
    let quoted: Vec<_> = recipients.iter().map(|it| format!("{it:?}")).collect();
    let more = format!("recovery_recipients = [{}]\n  {from}", quoted.join(", "));
    on.spec(&NODES, &more, "");
}

/// Runs the engine with `HA_RECOVERY_IDENTITY` set and with trace logging.
pub(super) fn with_identity(
    on: &ControlPlaneEnv,
    verb: &str,
    arguments: &[&str],
    identity: &str,
) -> Run {
    let mut command = on.bare();
    command.args([verb, "-no-color", "-input=false"]).args(arguments);
    command.env("HA_RECOVERY_IDENTITY", identity);
    command.env("TF_LOG", "trace").env("TF_LOG_PATH", on.path("log"));
    on.output(verb, command)
}

fn stored_bundle(on: &ControlPlaneEnv) -> String {
    on.attributes()["recovery_bundle"].as_str().unwrap().to_owned()
}

/// Reads a file from the PKI directory of a node.
pub(super) fn key(on: &ControlPlaneEnv, node: &str, file: &str) -> String {
    let keys = on.root(node).join("etc/kubernetes-prod/pki");
    fs::read_to_string(keys.join(file)).unwrap()
}

/// Returns the name of the user that the token authenticates. The server's certificate is not verified.
pub(super) fn user_of_token(on: &ControlPlaneEnv, node: &str, token: &str) -> String {
    let output = Command::new(on.path("programs/kubectl"))
        .args([&format!("--token={token}"), "--kubeconfig=/dev/null"])
        .arg(format!("--server=https://{}:6443", on.address(node)))
        .arg("--insecure-skip-tls-verify")
        .args(["auth", "whoami", "-o", "jsonpath={.status.userInfo.username}"])
        .output()
        .unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Asserts that no secret appears in the engine's output, state, log or saved plan.
#[track_caller]
fn assert_no_secret_leaked(on: &ControlPlaneEnv, secrets: &[String], run: &Run) {
    let mut texts = vec![("output".to_owned(), run.text.clone())];
    for file in ["terraform.tfstate", "terraform.tfstate.backup", "log", "plan"] {
        if let Ok(bytes) = fs::read(on.path(file)) {
            texts.push((file.to_owned(), String::from_utf8_lossy(&bytes).into_owned()));
        }
    }
    assert!(texts.iter().any(|it| it.0 == "log"), "nothing was logged");
    for (name, text) in texts {
        for secret in secrets {
            assert!(!text.contains(secret.as_str()), "a secret is in {name}");
        }
    }
}

/// Returns the lines of a key file that are long enough to identify the key, without the PEM delimiters.
fn lines(text: &str) -> impl Iterator<Item = String> {
    let lines = text.lines().filter(|it| 40 <= it.len() && !it.starts_with("-----"));
    lines.map(str::to_owned)
}

#[track_caller]
pub(super) fn opened(text: &str, identity: &str) -> Bundle {
    open(text, &identity.parse::<Identity>().unwrap()).unwrap()
}

/// Configures one node with a rotated encryption key, or with the first one, and a backup that encrypts to the same recipient.
fn spec_with_backup(on: &ControlPlaneEnv, encryption_key: u32) {
    let more = format!(
        "recovery_recipients = [{RECIPIENT:?}]\n  shutdown_delay = \"0s\"\n  rotations = {{ encryption_key = {encryption_key} }}"
    );
    let backup = format!(
        r#"resource "ha_etcd_backup" "this" {{
  name       = "x"
  cluster    = ha_etcd_cluster.this.access
  schedule   = "0 0 1 1 *"
  retention  = {{ last = 3 }}
  directory  = "/srv/etcd"
  encryption = {{ recipients = [{RECIPIENT:?}] }}
  depends_on = [ha_control_plane.this]
}}"#
    );
    on.spec(&["a"], &more, &backup);
}

/// Empties all hosts, and configures the restore of the file `snapshot`.
fn lose_everything(on: &ControlPlaneEnv, snapshot: &str, generation: u32) {
    for host in ["a", "etcd"] {
        on.end(host);
        for pid in on.processes(host, "etcd") {
            let _ = kill_process(pid, Signal::KILL);
        }
        until("the processes have ended", || on.processes(host, "").is_empty().then_some(()));
        rebuild(on, host);
    }
    let restore = format!(
        "resource \"ha_etcd_cluster\" \"this\" {{\n  restore = {{ generation = {generation}, file = {:?} }}\n}}\n",
        on.path(snapshot).to_str().unwrap()
    );
    fs::write(on.path("restore_override.tf"), restore).unwrap();
}

mod ci {
    use super::*;

    #[test]
    fn recovers_from_one_snapshot_and_private_key() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        spec_with_backup(&on, 1);
        on.apply();
        on.kubectl("a", &["create", "secret", "generic", "cave", "--from-literal=word=Sesame"]);
        let account = ["get", "serviceaccount", "default", "-o", "name"];
        on.until_kubectl("a", &account, "serviceaccount/default");
        let token = on.kubectl("a", &["create", "token", "default"]);
        let recover = || {
            with_identity(&on, "apply", &["-auto-approve"], IDENTITY).succeeds();
            on.plan_is_empty();
            assert_eq!(on.kubectl("a", &WORD), "U2VzYW1l");
            assert_eq!(user_of_token(&on, "a", &token), "system:serviceaccount:default:default");
        };

        // The rotation takes a snapshot by itself. The state is kept.
        spec_with_backup(&on, 2);
        on.apply_until_clean();
        let files = fs::read_dir(on.root("etcd").join("srv/etcd")).unwrap();
        let files = files.map(|it| it.unwrap().path());
        let newest = files.filter(|it| it.extension().is_some_and(|it| it == "age")).max();
        fs::copy(newest.unwrap(), on.path("own.db.zst.age")).unwrap();
        lose_everything(&on, "own.db.zst.age", 1);
        recover();

        // A snapshot of etcdctl has the keys too. The state is lost.
        on.etcdctl(&["snapshot", "save", on.path("etcdctl.db").to_str().unwrap()], b"");
        lose_everything(&on, "etcdctl.db", 2);
        for file in ["terraform.tfstate", "kubeconfig"] {
            fs::remove_file(on.path(file)).unwrap();
        }
        on.apply_fails().prints("set `recovery_identity` of the provider");
        recover();
    }
}

mod soak {
    use super::*;

    #[test]
    fn recovers_lost_nodes_from_bundle() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        on.spec(&NODES, "recovery_recipients = null", "");
        on.apply_fails().prints("`recovery_recipients` is not set").prints("age-keygen");
        spec_with_bundle(&on, &[RECIPIENT], "");
        on.apply_until_clean();
        on.kubectl("a", &["create", "secret", "generic", "cave", "--from-literal=word=Sesame"]);
        let account = ["get", "serviceaccount", "default", "-o", "name"];
        on.until_kubectl("a", &account, "serviceaccount/default");
        let token = on.kubectl("b", &["create", "token", "default"]);

        // The bundle holds exactly the keys and CA certificates of the nodes.
        let bundles = stored_bundle(&on);
        fs::write(on.path("kept.age"), &bundles).unwrap();
        let bundle = opened(&bundles, IDENTITY);
        let files: Vec<_> = bundle.files.keys().map(String::as_str).collect();
        let keys = ["ca/ca.key", "front-proxy-ca/ca.key", "sa.key", "secretbox.key"];
        let certificates = ["ca/ca.crt", "front-proxy-ca/ca.crt"];
        assert_eq!(files, [certificates[0], keys[0], certificates[1], keys[1], keys[2], keys[3]]);
        for file in files {
            assert_eq!(bundle.files[file], key(&on, "b", file), "{file}");
        }
        let mut secrets: Vec<_> = keys.iter().flat_map(|it| lines(&bundle.files[*it])).collect();
        secrets.push(IDENTITY.to_owned());
        let record = "var/lib/ha-agent/records/control_plane-prod.recovery";
        let copies = NODES.map(|it| fs::read(on.root(it).join(record)).unwrap());
        assert_eq!(copies[0], copies[1]);

        // Adding a recipient restarts nothing.
        let before = NODES.map(|it| on.components(it));
        spec_with_bundle(&on, &[RECIPIENT, OTHER_RECIPIENT], "");
        on.plan().prints("seal the keys in a recovery bundle and store it on a, b");
        on.apply_until_clean();
        assert_eq!(opened(&stored_bundle(&on), OTHER_IDENTITY).files, bundle.files);
        assert_eq!(NODES.map(|it| on.components(it)), before);

        // The machine b is rebuilt, and a loses its keys.
        for node in NODES {
            on.end(node);
        }
        rebuild(&on, "b");
        fs::remove_dir_all(on.root("a").join("etc/kubernetes-prod")).unwrap();
        let left = || fs::read_dir(on.root("a").join("etc")).unwrap().count();
        let untouched = left();
        let plan = |identity: &str| with_identity(&on, "plan", &["-out=plan"], identity);
        // The plan only warns, because an error would also block the plan that precedes a destroy.
        let hint = "A destroy still works and removes the remaining services";
        on.plan().prints("With `recovery_identity` of the provider set").prints(hint);
        on.apply_fails().prints("etcd has their recovery bundle");
        let from = format!("recover_from = file({:?})", on.path("kept.age"));
        spec_with_bundle(&on, &[RECIPIENT], &from);
        let wrong = plan(OTHER_IDENTITY).fails();
        wrong.prints("the bundle is not encrypted to this identity").prints("recover_from");
        assert_eq!(left(), untouched);
        plan(IDENTITY)
            .succeeds()
            .prints("stop the control plane on a, b and rename its files to `*.aside-*`")
            .prints("restore the keys from the recovery bundle on a, b");
        let run = with_identity(&on, "apply", &["plan"], IDENTITY).succeeds();
        assert_no_secret_leaked(&on, &secrets, &run);
        // The identity is no longer needed.
        on.plan_is_empty();
        assert_recovered(&on, &token);
        let again = opened(&stored_bundle(&on), IDENTITY);
        assert_eq!((again.files, again.id), (bundle.files, bundle.id));

        // The state is lost together with the nodes. Without the identity, the bundle in etcd stays closed.
        for node in NODES {
            on.end(node);
        }
        for node in NODES {
            rebuild(&on, node);
        }
        on.forget("ha_control_plane.this");
        spec_with_bundle(&on, &[RECIPIENT], "");
        on.apply_fails().prints("etcd has their recovery bundle");
        spec_with_bundle(&on, &[RECIPIENT], &from);
        let run = with_identity(&on, "apply", &["-auto-approve"], IDENTITY).succeeds();
        assert_no_secret_leaked(&on, &secrets, &run);
        on.plan_is_empty();
        assert_recovered(&on, &token);
        on.destroy_all();
        for node in NODES {
            assert!(!on.root(node).join(record).exists(), "{node}");
        }
        assert!(Path::new(&on.path("kept.age")).exists());
    }
}

/// Empties the root directory of a node, as if its machine were reinstalled.
pub(super) fn rebuild(on: &ControlPlaneEnv, node: &str) {
    fs::remove_dir_all(on.root(node)).unwrap();
    fs::create_dir(on.root(node)).unwrap();
}

/// Asserts that every node decrypts the earlier Secret and accepts the earlier token.
#[track_caller]
fn assert_recovered(on: &ControlPlaneEnv, token: &str) {
    for node in NODES {
        assert_eq!(on.kubectl(node, &WORD), "U2VzYW1l", "{node}");
        assert_eq!(
            user_of_token(on, node, token),
            "system:serviceaccount:default:default",
            "{node}"
        );
    }
}
