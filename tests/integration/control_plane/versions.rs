//! A test of Kubernetes binaries whose version differs from the configured one.

use std::fs;

use harness::binaries::COMPONENTS;
use harness::binaries::binaries;
use harness::local_control_plane::ControlPlaneEnv;
use harness::processes::until;
use harness::relabeled::{mislabel, relabel_kubernetes};
use harness::versions::{KUBERNETES, later_patch};
use rustix::process::{Signal, kill_process};

/// Expects `on` to have one node, `a`, that runs [`KUBERNETES`].
pub(super) fn refuses_and_repairs_mislabeled_kubernetes(on: &ControlPlaneEnv) {
    let later = &later_patch(KUBERNETES.as_str());
    let spec = |version: &str| {
        on.spec(&["a"], "", "");
        let text = fs::read_to_string(on.path("main.tf")).unwrap();
        on.config(&text.replace(KUBERNETES.as_str(), version));
    };
    let before = on.components("a");
    spec(later);
    on.apply_fails()
        .prints(&format!("kube-apiserver is version {KUBERNETES}, not {later}"))
        .prints(&on.path("programs/kube-apiserver").display().to_string());
    assert_eq!(on.components("a"), before, "something was restarted");
    assert_eq!(on.attributes()["version"], KUBERNETES.as_str());

    let sources = binaries("kubernetes", KUBERNETES.as_str()).unwrap();
    relabel_kubernetes(&sources, &on.path("programs"));
    spec(later);
    on.apply_until_clean();
    runs(on, later);

    // Simulate an earlier provider version, which installed binaries without checking their version.
    let installed = on.root("a").join("usr/local/lib/ha/kubernetes").join(later);
    mislabel(&installed, &sources, &COMPONENTS);
    for pid in COMPONENTS.iter().flat_map(|it| on.processes("a", it)) {
        kill_process(pid, Signal::KILL).unwrap();
    }
    on.until_kubectl("a", &["get", "--raw", "/readyz"], "ok");
    let are_back = || COMPONENTS.iter().all(|it| on.processes("a", it).len() == 1);
    until("all were started again", || are_back().then_some(()));
    runs(on, KUBERNETES.as_str());
    let drift =
        |it: &str| format!("a: {it}-prod.service runs version {KUBERNETES} instead of {later}");
    COMPONENTS.iter().fold(on.plan(), |plan, it| plan.prints(&drift(it)));
    on.apply_until_clean();
    runs(on, later);
}

#[track_caller]
fn runs(on: &ControlPlaneEnv, version: &str) {
    let text = on.kubectl("a", &["get", "--raw", "/version"]);
    assert!(text.contains(&format!("\"gitVersion\": \"v{version}\"")), "{text}");
}
