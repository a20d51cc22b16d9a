//! The agent as a child process, and a client on its standard input and output.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use crate::agents::built;
use crate::connection::Connection;
use agent_api::agent_client::AgentClient;
use agent_api::lock_reply::Outcome;
use agent_api::{Claim, HelloRequest, LockRequest};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::time::timeout;

const NONCE: &str = "0123456789abcdef";
const TIMEOUT: Duration = Duration::from_secs(20);

/// A running agent and its client. The process is killed when this is dropped.
pub struct Agent {
    pub process: Child,
    pub client: AgentClient<Connection>,
}

impl Agent {
    /// Starts an agent for a local host in `root`, and calls `Hello`.
    pub async fn start(root: &Path) -> Self {
        let mut process = Command::new(built())
            .args(["serve", "--nonce", NONCE, "--root"])
            .arg(root)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut output = process.stdout.take().unwrap();
        let mut line = Vec::new();
        while !line.ends_with(b"\n") {
            line.push(timeout(TIMEOUT, output.read_u8()).await.unwrap().unwrap());
        }
        let stream = tokio::io::join(output, process.stdin.take().unwrap());
        let mut client = Connection::client(stream).await;
        client.hello(HelloRequest { caller: "anna@desk".to_owned() }).await.unwrap();
        Self { process, client }
    }

    pub async fn lock(&mut self, name: &str) -> Claim {
        let request = LockRequest { name: name.to_owned(), generation: 0 };
        match self.client.lock(request).await.unwrap().into_inner().outcome {
            Some(Outcome::Held(claim)) => claim,
            other => panic!("no lock: {other:?}"),
        }
    }
}
