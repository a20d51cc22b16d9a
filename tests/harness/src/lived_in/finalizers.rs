//! A controller that delays the deletion of Nodes, and of the application's pods, by some seconds.

use std::collections::BTreeSet;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;

use super::{Kubectl, NAMESPACE};

pub(super) const FINALIZER: &str = "example.test/hold";

/// The pause between two passes. A deleted object is released in the second pass that sees it, so after one or two pauses.
const PAUSE: Duration = Duration::from_secs(3);

/// The running controller. Dropping this value stops it.
pub struct FinalizerController {
    _running: Sender<()>,
}

#[derive(Deserialize)]
struct List {
    items: Vec<Object>,
}

#[derive(Deserialize)]
struct Object {
    kind: String,
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    #[serde(default)]
    finalizers: Vec<String>,
    deletion_timestamp: Option<String>,
}

impl FinalizerController {
    /// Starts the controller in a thread. It outlasts outages of the API and refused writes.
    pub fn start(kubectl: &Kubectl) -> Self {
        let (kubectl, (running, stopped)) = (kubectl.clone(), channel());
        thread::spawn(move || {
            let mut deleted = reconcile(&kubectl, &BTreeSet::new());
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                deleted = reconcile(&kubectl, &deleted);
            }
        });
        Self { _running: running }
    }
}

/// Adds the finalizer to each Node, and removes it from the objects in `due`. Returns the deleted objects that it has seen.
fn reconcile(kubectl: &Kubectl, due: &BTreeSet<String>) -> BTreeSet<String> {
    let mut deleted = BTreeSet::new();
    let scope = format!("--request-timeout=15s -n {NAMESPACE}");
    let Ok(list) = kubectl.try_run(&format!("{scope} get nodes,pods -o json")) else {
        return deleted;
    };
    for Object { kind, metadata } in serde_json::from_str::<List>(&list).unwrap().items {
        let object = format!("{scope} {kind}/{}", metadata.name);
        let is_held = metadata.finalizers.iter().any(|it| it == FINALIZER);
        let is_deleted = metadata.deletion_timestamp.is_some();
        // The next pass repeats a patch that has failed.
        if kind == "Node" && !is_held && !is_deleted {
            let _ =
                kubectl.try_patch(&object, &json!({ "metadata": { "finalizers": [FINALIZER] } }));
        }
        if is_held && is_deleted {
            if due.contains(&object) {
                let release = json!({ "$deleteFromPrimitiveList/finalizers": [FINALIZER] });
                let _ = kubectl.try_patch(&object, &json!({ "metadata": release }));
            }
            deleted.insert(object);
        }
    }
    deleted
}
