//! A test that moves the data of a hand-made control plane into the module, by following the disaster recovery guide.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::Duration;

use harness::engine::Engine;
use harness::guide::{blocks, shell};
use harness::hand_made_etcd::HandMadeEtcd;
use harness::local_control_plane::{ControlPlaneEnv, PORT};
use harness::paths;
use harness::processes::{Daemon, stdout_of, until_within};
use harness::versions::{ETCD, KUBERNETES};

const GUIDE: &str = include_str!("../../../docs/guides/disaster-recovery.md");
const SECTION: &str = "## Restore a snapshot of another tool";

/// Returns a `kubectl` command for the hand-started API server.
fn old_kubectl(on: &ControlPlaneEnv, arguments: &[&str]) -> Command {
    let mut command = Command::new(on.path("programs/kubectl"));
    command
        .arg(format!("--server=https://{}:{PORT}", on.number(51)))
        .arg(format!("--certificate-authority={}", on.path("old/apiserver.crt").display()))
        .args(["--kubeconfig=/dev/null", "--token=admin-token", "--request-timeout=10s"])
        .args(arguments)
        .env("HOME", on.path("home"));
    command
}

/// Starts an API server that stores Secrets without encryption, and waits until it is ready.
fn start_api_server(on: &ControlPlaneEnv, etcd: &HandMadeEtcd) -> Daemon {
    let key = rcgen::KeyPair::generate().unwrap();
    fs::write(on.path("old/sa.key"), key.serialize_pem()).unwrap();
    fs::write(on.path("old/sa.pub"), key.public_key_pem()).unwrap();
    fs::write(on.path("old/tokens.csv"), "admin-token,admin,admin,system:masters\n").unwrap();
    let server = Daemon::start(
        Command::new(on.path("programs/kube-apiserver"))
            .arg(format!("--etcd-servers={}", etcd.endpoint))
            .arg(format!("--bind-address={}", on.number(51)))
            .arg(format!("--advertise-address={}", on.number(51)))
            .arg(format!("--cert-dir={}", on.path("old").display()))
            .args(["--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/12"])
            .args(["--token-auth-file=tokens.csv", "--authorization-mode=RBAC"])
            .args([
                "--service-account-key-file=sa.pub",
                "--service-account-signing-key-file=sa.key",
            ])
            .arg("--service-account-issuer=https://kubernetes.default.svc.cluster.local")
            .current_dir(on.path("old"))
            .stderr(File::create(on.path("old/apiserver.log")).unwrap()),
    );
    until_within(Duration::from_mins(2), "the hand-started API server is ready", || {
        let output = old_kubectl(on, &["get", "--raw", "/readyz"]).output().unwrap();
        output.status.success().then_some(())
    });
    server
}

/// Configures the guide's module block, with one host and a backup in place of the omitted arguments.
fn configure(on: &ControlPlaneEnv, block: &str) {
    let arguments = format!(
        "source = \"./modules/control-plane\"\n  name = \"prod\"\n  etcd_version = \"{ETCD}\"\n  \
         kubernetes_version = \"{KUBERNETES}\"\n  endpoint = \"{address}:{PORT}\"\n  \
         hosts = {{ a = {{ address = \"{address}\", transport = \"local\", root = \"{root}\" }} }}\n  \
         backup = {{ schedule = \"@yearly\", directory = \"/srv/etcd\", retention = {{ last = 9 }} }}\n  \
         recovery_recipients = []\n  deletion_protection = false\n  on_destroy = \"purge\"",
        address = on.address("a"),
        root = on.root("a").display()
    );
    on.config(&format!(
        "{}resource \"ha_kubeconfig_file\" \"admin\" {{\n  control_plane = module.control_plane.control_plane\n  \
         path = \"{}\"\n}}\n",
        block.replace("# …", &arguments),
        on.path("kubeconfig").display()
    ));
}

/// Returns the uncompressed content of the oldest snapshot that the module's backup has taken.
fn first_snapshot(on: &ControlPlaneEnv) -> String {
    let files = fs::read_dir(on.root("a").join("srv/etcd")).unwrap().map(|it| it.unwrap().path());
    let first = files.filter(|path| path.extension().is_some_and(|it| it == "zst")).min().unwrap();
    let bytes = zstd::stream::decode_all(File::open(first).unwrap()).unwrap();
    String::from_utf8_lossy(&bytes).into_owned()
}

mod soak {
    use super::*;

    #[test]
    fn restores_hand_made_cluster_through_module() {
        let Some(on) = ControlPlaneEnv::new(Engine::Terraform) else { return };
        let local = |block: &str| block.replace("/safe/place", on.path("old").to_str().unwrap());
        let programs = on.path("programs");
        fs::create_dir(on.path("old")).unwrap();
        let etcd = HandMadeEtcd::start(&programs, on.number(50), &on.path("old/etcd"));
        let api_server = start_api_server(&on, &etcd);
        let create = |arguments: &[&str]| stdout_of(old_kubectl(&on, &["create"]).args(arguments));
        create(&["namespace", "shop"]);
        create(&["configmap", "menu", "-n", "shop", "--from-literal=fruit=apple"]);
        create(&["secret", "generic", "cave", "-n", "shop", "--from-literal=word=Sesame"]);
        assert!(etcd.etcdctl(&["get", "/registry/secrets/shop/cave"]).contains("Sesame"));
        drop(api_server);
        let save = local(blocks(GUIDE, SECTION, "shell")[0]);
        stdout_of(
            shell(&save, &on.path("old"), &programs).env("ETCDCTL_ENDPOINTS", &etcd.endpoint),
        );
        drop(etcd);

        let module = local(blocks(GUIDE, SECTION, "hcl")[0]);
        configure(&on, &module);
        symlink(paths::repository().join("modules"), on.path("modules")).unwrap();
        on.run(&["get"]).succeeds();
        on.apply_until_clean().prints("Unencrypted Secrets in the snapshot: 1.");
        let read = |kind: &str, name: &str, key: &str| {
            on.kubectl(
                "a",
                &["get", kind, name, "-n", "shop", "-o", &format!("jsonpath={{.data.{key}}}")],
            )
        };
        assert_eq!(read("configmap", "menu", "fruit"), "apple");
        // "Sesame" in base64.
        assert_eq!(read("secret", "cave", "word"), "U2VzYW1l");
        // The controllers work with the restored data.
        let account = ["get", "serviceaccount", "default", "-n", "shop", "-o", "name"];
        on.until_kubectl("a", &account, "serviceaccount/default");

        // Only the new control plane binds this group, so the first snapshot was taken after the control plane was created.
        let snapshot = first_snapshot(&on);
        for text in ["/registry/configmaps/shop/menu", "ha:cluster-admins"] {
            assert!(snapshot.contains(text), "the first snapshot lacks {text}");
        }

        // The guide's rotation encrypts the Secret that the old cluster stored in plain text.
        let rotation = blocks(GUIDE, SECTION, "hcl")[1];
        configure(&on, &module.replace("# …", &format!("# …\n  {rotation}")));
        on.apply_until_clean();
        let keys = on.root("a").join("etc/etcd-prod");
        let stored = stdout_of(
            Command::new(programs.join("etcdctl"))
                .arg(format!("--endpoints=https://{}:2379", on.address("a")))
                .args(["--cacert=ca.crt", "--cert=server.crt", "--key=server.key"])
                .args(["get", "/registry/secrets/shop/cave", "--print-value-only"])
                .current_dir(keys),
        );
        assert!(stored.starts_with("k8s:enc:secretbox:"), "{stored}");
        on.destroy_all();
    }
}
