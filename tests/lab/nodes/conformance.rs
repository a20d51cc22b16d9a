//! A run of the Kubernetes conformance tests for traffic between nodes, compared with the result in the nodes guide.

use std::fs;
use std::process::Command;

use harness::engine::Engine;
use harness::lab::program::run;

use super::{NodesEnv, VERSION, hosts};

/// The selected tests, whose pods need only the agnhost image.
const FOCUS: &str = r"(two untainted nodes|Granular Checks: Pods|Services should .*(functioning NodePort|session affinity|serve )).*\[Conformance\]";

#[test]
#[ignore = "minutes: run by `make soak`"]
fn passes_conformance_tests() {
    let Some(on) = hosts(Engine::Tofu, 3) else { return };
    let built = run(&harness::paths::script("lab-conformance"), &[VERSION]);
    let (built, at) = (built.unwrap().trim().to_owned(), &on.control_plane.on.at);
    let mut env = NodesEnv::new(&on, &[("a", 0)], &[("w1", 1), ("w2", 2)]);
    let image = format!("{built}/agnhost.tar");
    env.pool["image_archives"][&image] = run("sha256sum", &[&image]).unwrap()[..64].into();
    env.example().apply_until_clean();

    fs::write(at.path("registries.yaml"), "promoterE2eRegistry: localhost/e2e").unwrap();
    let output = Command::new(format!("{built}/e2e.test"))
        .args(["--provider=skeleton", "--ginkgo.no-color", "--ginkgo.silence-skips"])
        .arg(format!("--ginkgo.focus={FOCUS}"))
        .arg(format!(
            "--kubectl-path={}",
            on.control_plane.on.artifacts().join("kubectl").display()
        ))
        .env("KUBECONFIG", at.path("kubeconfig"))
        .env("KUBE_TEST_REPO_LIST", at.path("registries.yaml"))
        .env("HOME", at.path("home"))
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{report}{}", String::from_utf8_lossy(&output.stderr));
    let passed = report.split_once("SUCCESS! -- ").unwrap().1.split(' ').next().unwrap();
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/guides/nodes.md"));
    assert!(page.unwrap().contains(&format!("passes {passed} conformance tests")), "{report}");
}
