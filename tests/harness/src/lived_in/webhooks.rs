//! Validating webhooks on Secrets, Nodes and Leases, whose server runs in the test's process.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustls::{ServerConnection, StreamOwned};
use serde_json::{Value, json};

use super::Kubectl;
use crate::backend::{Trust, head};
use crate::processes::until;

/// The name of the webhook on Secrets, as the API server's refusals have it.
pub const ON_SECRETS: &str = "secrets.example.test";

/// The name of the webhook on Nodes.
pub const ON_NODES: &str = "nodes.example.test";

/// The name of the webhook on Leases.
pub const ON_LEASES: &str = "leases.example.test";

/// The behaviour of the server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum State {
    /// It allows every request.
    Up,
    /// It denies every request with status 409, which otherwise means a passing conflict.
    Denying,
    /// It answers after this time. An API server waits for 10 s, the default.
    Slow(Duration),
    /// It closes each connection without an answer. The port stays bound, so that no other test can take it.
    Down,
}

/// The server of the webhooks. Dropping this value takes it down.
pub struct Webhooks {
    address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    trust: Trust,
    state: Mutex<State>,
    calls: AtomicUsize,
}

impl Webhooks {
    /// Starts the server on a free port of this IP address. It is up.
    pub fn start(address: &str) -> Self {
        let listener = TcpListener::bind((address, 0)).unwrap();
        let (trust, state) = (Trust::for_name(address), Mutex::new(State::Up));
        let shared = Arc::new(Shared { trust, state, calls: AtomicUsize::new(0) });
        let webhooks =
            Self { address: listener.local_addr().unwrap(), shared: Arc::clone(&shared) };
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = Arc::clone(&shared);
                thread::spawn(move || serve(stream, &shared));
            }
        });
        webhooks
    }

    /// Sets the behaviour for all later calls.
    pub fn set(&self, state: State) {
        *self.shared.state.lock().unwrap() = state;
    }

    /// Returns the number of calls that the server has received, in any state.
    pub fn calls(&self) -> usize {
        self.shared.calls.load(Ordering::SeqCst)
    }

    /// Registers the webhook for new and changed Secrets, and waits until it is called. `failure_policy` is `Fail` or `Ignore`.
    pub fn guard_secrets(&self, kubectl: &Kubectl, failure_policy: &str) {
        self.register(kubectl, ON_SECRETS, "secrets", &["CREATE", "UPDATE"], failure_policy);
        let before = self.calls();
        until("a call of the webhook", || {
            // A webhook that is down fails the write, but is called all the same.
            let _ = kubectl.try_run("create secret generic probe --dry-run=server");
            (before < self.calls()).then_some(())
        });
    }

    /// Registers the webhook for changed and deleted Nodes. It leaves out new ones: a kubelet tries to create its Node at every start,
    /// and reports no status until that is admitted.
    pub fn guard_nodes(&self, kubectl: &Kubectl) {
        self.register(kubectl, ON_NODES, "nodes", &["UPDATE", "DELETE"], "Fail");
    }

    /// Registers the webhook for changed Leases. API servers ignore its failures.
    pub fn watch_leases(&self, kubectl: &Kubectl) {
        self.register(kubectl, ON_LEASES, "leases", &["UPDATE"], "Ignore");
    }

    fn register(
        &self,
        kubectl: &Kubectl,
        name: &str,
        resource: &str,
        operations: &[&str],
        failure_policy: &str,
    ) {
        kubectl.create(&[json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingWebhookConfiguration",
            "metadata": { "name": name },
            "webhooks": [{
                "name": name,
                "admissionReviewVersions": ["v1"],
                "sideEffects": "None",
                "failurePolicy": failure_policy,
                "clientConfig": { "url": format!("https://{}/", self.address), "caBundle": BASE64_STANDARD.encode(&self.shared.trust.pem) },
                "rules": [{ "apiGroups": ["*"], "apiVersions": ["v1"], "operations": operations, "resources": [resource] }],
            }],
        })]);
    }
}

impl Drop for Webhooks {
    fn drop(&mut self) {
        self.set(State::Down);
    }
}

/// Answers the calls on one connection, until the API server closes it or the webhooks are down.
fn serve(stream: TcpStream, shared: &Shared) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let connection = ServerConnection::new(Arc::clone(&shared.trust.server)).unwrap();
    let mut stream = StreamOwned::new(connection, stream);
    loop {
        let head = head(&mut stream)?.to_ascii_lowercase();
        let (_, length) = head.split_once("content-length: ")?;
        let mut body = vec![0; length.lines().next()?.parse().ok()?];
        stream.read_exact(&mut body).ok()?;
        shared.calls.fetch_add(1, Ordering::SeqCst);

        let state = *shared.state.lock().unwrap();
        match state {
            State::Up | State::Denying => {}
            State::Slow(delay) => thread::sleep(delay),
            State::Down => return None,
        }
        let review: Value = serde_json::from_slice(&body).ok()?;
        let response = json!({ "uid": review["request"]["uid"], "allowed": state != State::Denying, "status": { "code": 409 } });
        let text = json!({ "apiVersion": review["apiVersion"], "kind": review["kind"], "response": response }).to_string();
        let answer = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{text}",
            text.len()
        );
        stream.write_all(answer.as_bytes()).ok()?;
    }
}
