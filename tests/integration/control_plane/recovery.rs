//! A test of recovering the keys from a bundle after all nodes are lost: Secrets are readable again, and earlier tokens stay valid.

use std::fs;
use std::path::Path;
use std::process::Command;

use formats::recovery::{Bundle, Identity, open};
use harness::engine::Engine;
use harness::local_control_plane::ControlPlaneEnv;
use harness::run::Run;

const NODES: [&str; 2] = ["a", "b"];
/// An identity in the format of `age-keygen`.
pub(super) const IDENTITY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
pub(super) const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
const OTHER_IDENTITY: &str =
    "AGE-SECRET-KEY-1TXRCGUKQQ0X49LJ9RNEH2KFRHPEDWCX76TNC04UJZ6JN426ATHSSUNGQ9L";
const OTHER_RECIPIENT: &str = "age1d38cm6gvu37dqpfgahsq82m5fzprrffrdprjlyt50nwr0dl6yyfsj6pcfg";
const WORD: [&str; 5] = ["get", "secret", "cave", "-o", "jsonpath={.data.word}"];

fn spec_with_bundle(on: &ControlPlaneEnv, recipients: &[&str], from: &str) {
    let quoted: Vec<_> = recipients.iter().map(|it| format!("{it:?}")).collect();
    let more = format!("recovery_recipients = [{}]\n  {from}", quoted.join(", "));
    on.spec(&NODES, &more, "");
}

/// Runs the engine with `HA_RECOVERY_IDENTITY` set and with trace logging.
fn with_identity(on: &ControlPlaneEnv, verb: &str, arguments: &[&str], identity: &str) -> Run {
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
fn key(on: &ControlPlaneEnv, node: &str, file: &str) -> String {
    let keys = on.root(node).join("etc/kubernetes-prod/pki");
    fs::read_to_string(keys.join(file)).unwrap()
}

/// Returns the name of the user that the token authenticates. The server's certificate is not verified.
fn user_of_token(on: &ControlPlaneEnv, node: &str, token: &str) -> String {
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
fn opened(text: &str, identity: &str) -> Bundle {
    open(text, &identity.parse::<Identity>().unwrap()).unwrap()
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
        let hint = "With its recovery bundle in `recover_from`";
        plan(IDENTITY)
            .succeeds()
            .prints(hint)
            .prints("A destroy still works and removes the remaining services");
        with_identity(&on, "apply", &["plan"], IDENTITY).fails().prints(hint);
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

        // The state is lost together with the nodes. Without the bundle, the objects in etcd count as another control plane's.
        for node in NODES {
            on.end(node);
        }
        for node in NODES {
            rebuild(&on, node);
        }
        on.forget("ha_control_plane.this");
        spec_with_bundle(&on, &[RECIPIENT], "");
        on.apply_fails().prints("etcd already holds objects below /registry");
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
fn rebuild(on: &ControlPlaneEnv, node: &str) {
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
