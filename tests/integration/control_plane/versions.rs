//! A test of Kubernetes binaries whose version differs from the configured one.

use std::fs;

use harness::binaries::COMPONENTS;
use harness::binaries::binaries;
use harness::local_control_plane::{ControlPlaneEnv, VERSION};
use harness::processes::until;
use harness::relabeled::{LATER_KUBERNETES as LATER, mislabel, relabel_kubernetes};
use rustix::process::{Signal, kill_process};

/// Expects `on` to have one node, `a`, that runs [`VERSION`].
pub(super) fn refuses_and_repairs_mislabeled_kubernetes(on: &ControlPlaneEnv) {
    let spec = |version: &str| {
        on.spec(&["a"], "", "");
        let text = fs::read_to_string(on.path("main.tf")).unwrap();
        on.config(&text.replace(VERSION, version));
    };
    let before = on.components("a");
    spec(LATER);
    on.apply_fails()
        .prints(&format!("kube-apiserver is version {VERSION}, not {LATER}"))
        .prints(&on.path("programs/kube-apiserver").display().to_string());
    assert_eq!(on.components("a"), before, "something was restarted");
    assert_eq!(on.attributes()["version"], VERSION);

    let sources = binaries("kubernetes", VERSION).unwrap();
    relabel_kubernetes(&sources, &on.path("programs"));
    spec(LATER);
    on.apply_until_clean();
    runs(on, LATER);

    // Simulate an earlier provider version, which installed binaries without checking their version.
    let installed = on.root("a").join("usr/local/lib/ha/kubernetes").join(LATER);
    mislabel(&installed, &sources, &COMPONENTS);
    for pid in COMPONENTS.iter().flat_map(|it| on.processes("a", it)) {
        kill_process(pid, Signal::KILL).unwrap();
    }
    on.until_kubectl("a", &["get", "--raw", "/readyz"], "ok");
    let are_back = || COMPONENTS.iter().all(|it| on.processes("a", it).len() == 1);
    until("all were started again", || are_back().then_some(()));
    runs(on, VERSION);
    let drift =
        |it: &str| format!("a: {it}-prod.service runs version {VERSION} instead of {LATER}");
    COMPONENTS.iter().fold(on.plan(), |plan, it| plan.prints(&drift(it)));
    on.apply_until_clean();
    runs(on, LATER);
}

#[track_caller]
fn runs(on: &ControlPlaneEnv, version: &str) {
    let text = on.kubectl("a", &["get", "--raw", "/version"]);
    assert!(text.contains(&format!("\"gitVersion\": \"v{version}\"")), "{text}");
}
