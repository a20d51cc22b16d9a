//! A test of the container runtime: containerd starts a pod sandbox through CRI, as it would for the kubelet, and removes it again.
#![expect(clippy::disallowed_methods, reason = "connects to the socket of containerd")]

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agent_api::cri::runtime_service_client::RuntimeServiceClient;
use agent_api::cri::{
    DnsConfig, LinuxPodSandboxConfig, LinuxSandboxSecurityContext, ListPodSandboxRequest,
    NamespaceMode, NamespaceOption, PodSandboxConfig, PodSandboxFilter, PodSandboxMetadata,
    RemovePodSandboxRequest, RunPodSandboxRequest, StopPodSandboxRequest,
};
use agent_api::{CheckSandboxReply, CheckSandboxRequest};
use clients::etcd::Channel;
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};
use tonic::codegen::http::Uri;
use tonic::{Code, Status};

use crate::error::{AgentError, chain};
use crate::host::files::path_handle::HostPath;
use crate::host::system::clock;
use crate::host::system::program::ended;
use crate::server::change::{Host, JournaledChange};

const SOCKET: &str = "/run/containerd/containerd.sock";
/// The label of test sandboxes, by which those of an interrupted test are found.
const LABEL: &str = "terraform-provider-ha/sandbox-test";
/// Attempts to start a sandbox. A running kubelet removes sandboxes that it does not know, which can make one attempt fail.
const ATTEMPTS: usize = 3;
/// Attempts to reach the CRI service, which refuses calls until it has loaded the existing containers.
const CONNECTION_ATTEMPTS: usize = 30;
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout allows for pulling the sandbox image.
const TIMING: Timing = Timing { pause: Duration::from_secs(1), timeout: Duration::from_mins(2) };

type Runtime = RuntimeServiceClient<Channel>;

#[derive(Clone, Copy)]
struct Timing {
    /// The pause between two attempts.
    pause: Duration,
    /// The timeout of all attempts together.
    timeout: Duration,
}

/// Tests whether containerd can start a pod sandbox. A failure of the runtime is part of the reply.
pub(crate) async fn check(
    host: &Arc<Host>,
    mut request: CheckSandboxRequest,
) -> Result<CheckSandboxReply, AgentError> {
    let claim = request.claim.take();
    let journaled = JournaledChange::new("start and remove a test sandbox", &request);
    let socket = host.root.outside(&HostPath::parse(SOCKET.as_bytes())?);
    // Both parents exist on every host, so the test leaves no cgroup behind.
    let cgroup_parent = if request.systemd_cgroups { "system.slice" } else { "/" };
    let ending = host.life.ending();
    let work = async move {
        tokio::select! {
            done = test(Path::new(&socket), cgroup_parent, TIMING) => {
                Ok(CheckSandboxReply { error: done.err().unwrap_or_default() })
            }
            () = ended(Some(ending)) => Err(AgentError::Ending),
        }
    };
    host.change(claim, journaled, work).await
}

async fn test(socket: &Path, cgroup_parent: &str, timing: Timing) -> Result<(), String> {
    let mut last_error = None;
    let mut connected = None;
    let attempts = async {
        let runtime = connected.insert(connect_when_ready(socket, timing.pause).await?);
        remove_sandboxes(runtime).await;
        for attempt in 0..ATTEMPTS {
            if attempt != 0 {
                sleep(timing.pause).await;
            }
            // The state of the sandbox is not checked afterwards, because the kubelet may already have stopped it.
            match runtime.run_pod_sandbox(sandbox(cgroup_parent)).await {
                Ok(_) => return Ok(true),
                Err(status) => last_error = Some(describe(&status)),
            }
        }
        Ok::<_, String>(false)
    };
    let started = timeout(timing.timeout, attempts).await.unwrap_or(Ok(false));
    if let Some(runtime) = &mut connected {
        remove_sandboxes(runtime).await;
    }
    if started? {
        return Ok(());
    }
    let seconds = timing.timeout.as_secs();
    Err(last_error.unwrap_or_else(|| format!("containerd did not answer within {seconds} s")))
}

async fn connect_when_ready(socket: &Path, pause: Duration) -> Result<Runtime, String> {
    let mut reason = String::new();
    for _ in 0..CONNECTION_ATTEMPTS {
        match connect(socket).await {
            Ok(mut runtime) => match list_sandboxes(&mut runtime).await {
                Ok(_) => return Ok(runtime),
                Err(status) if status.code() == Code::Unimplemented => {
                    return Err("containerd runs without its CRI plugin; `journalctl -u containerd` shows why the plugin was not loaded".to_owned());
                }
                Err(status) => reason = describe(&status),
            },
            Err(error) => reason = format!("cannot connect to {SOCKET}: {error}"),
        }
        sleep(pause).await;
    }
    Err(reason)
}

async fn connect(socket: &Path) -> Result<Runtime, String> {
    let stream = UnixStream::connect(socket).await.map_err(|it| it.to_string())?;
    let channel = Channel::open_without_tls(stream).await.map_err(|it| chain(&it))?;
    Ok(Runtime::with_origin(channel, Uri::from_static("http://localhost")))
}

/// Returns a request for a sandbox in the host's network namespace, which needs no pod network.
fn sandbox(cgroup_parent: &str) -> RunPodSandboxRequest {
    let namespaces = NamespaceOption { network: NamespaceMode::Node.into() };
    let config = PodSandboxConfig {
        metadata: Some(PodSandboxMetadata {
            name: "sandbox-test".to_owned(),
            // containerd keeps the name of an interrupted attempt reserved, and the UID is part of that name.
            uid: format!("sandbox-test-{}", clock::now()),
            namespace: "terraform-provider-ha".to_owned(),
        }),
        // Without a name server, containerd would need the host's /etc/resolv.conf. The sandbox resolves no names.
        dns_config: Some(DnsConfig { servers: vec!["127.0.0.1".to_owned()] }),
        labels: labels(),
        linux: Some(LinuxPodSandboxConfig {
            cgroup_parent: cgroup_parent.to_owned(),
            security_context: Some(LinuxSandboxSecurityContext {
                namespace_options: Some(namespaces),
            }),
        }),
    };
    RunPodSandboxRequest { config: Some(config) }
}

fn labels() -> HashMap<String, String> {
    HashMap::from([(LABEL.to_owned(), "true".to_owned())])
}

/// Returns the IDs of the test sandboxes.
async fn list_sandboxes(runtime: &mut Runtime) -> Result<Vec<String>, Status> {
    let filter = Some(PodSandboxFilter { label_selector: labels() });
    let items =
        runtime.list_pod_sandbox(ListPodSandboxRequest { filter }).await?.into_inner().items;
    // The label is checked again, because a runtime that ignored the filter would lose all its pods.
    Ok(items.into_iter().filter(|it| it.labels.contains_key(LABEL)).map(|it| it.id).collect())
}

/// Removes all test sandboxes. Errors are ignored: the kubelet may be removing the same sandbox, and it also removes any that is left.
async fn remove_sandboxes(runtime: &mut Runtime) {
    let removals = async {
        for id in list_sandboxes(runtime).await.unwrap_or_default() {
            let stop = StopPodSandboxRequest { pod_sandbox_id: id.clone() };
            let _ = runtime.stop_pod_sandbox(stop).await;
            let _ =
                runtime.remove_pod_sandbox(RemovePodSandboxRequest { pod_sandbox_id: id }).await;
        }
    };
    let _ = timeout(REMOVAL_TIMEOUT, removals).await;
}

/// Returns the text of an error, which is never empty.
fn describe(status: &Status) -> String {
    match status.message().trim() {
        "" => status.code().description().to_owned(),
        message => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use agent_api::cri::runtime_service_server::{RuntimeService, RuntimeServiceServer};
    use agent_api::cri::{
        ListPodSandboxResponse, PodSandbox, RemovePodSandboxResponse, RunPodSandboxResponse,
        StopPodSandboxResponse,
    };
    use hyper::server::conn::http2;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use hyper_util::service::TowerToHyperService;
    use tokio::net::UnixListener;
    use tonic::{Request, Response};

    use super::*;

    const FAST: Timing =
        Timing { pause: Duration::from_millis(1), timeout: Duration::from_secs(30) };

    /// A runtime that ignores filters.
    #[derive(Default)]
    struct Fake {
        sandboxes: Mutex<Vec<PodSandbox>>,
        /// The errors of the next calls to start a sandbox, and to list the sandboxes.
        run_errors: Mutex<Vec<Status>>,
        list_errors: Mutex<Vec<Status>>,
        hangs: bool,
        fails_to_stop: bool,
    }

    #[tonic::async_trait]
    impl RuntimeService for Fake {
        async fn run_pod_sandbox(
            &self,
            request: Request<RunPodSandboxRequest>,
        ) -> Result<Response<RunPodSandboxResponse>, Status> {
            if self.hangs {
                std::future::pending::<()>().await;
            }
            self.run_errors.lock().unwrap().pop().map_or(Ok(()), Err)?;
            let config = request.into_inner().config.unwrap();
            let namespaces = config.linux.unwrap().security_context.unwrap().namespace_options;
            assert_eq!(namespaces.unwrap().network(), NamespaceMode::Node);
            let id = config.metadata.unwrap().uid;
            let sandbox = PodSandbox { id: id.clone(), labels: config.labels };
            self.sandboxes.lock().unwrap().push(sandbox);
            Ok(Response::new(RunPodSandboxResponse { pod_sandbox_id: id }))
        }

        async fn stop_pod_sandbox(
            &self,
            _: Request<StopPodSandboxRequest>,
        ) -> Result<Response<StopPodSandboxResponse>, Status> {
            if self.fails_to_stop {
                return Err(Status::not_found("not found"));
            }
            Ok(Response::new(StopPodSandboxResponse {}))
        }

        async fn remove_pod_sandbox(
            &self,
            request: Request<RemovePodSandboxRequest>,
        ) -> Result<Response<RemovePodSandboxResponse>, Status> {
            let id = request.into_inner().pod_sandbox_id;
            self.sandboxes.lock().unwrap().retain(|it| it.id != id);
            Ok(Response::new(RemovePodSandboxResponse {}))
        }

        async fn list_pod_sandbox(
            &self,
            _: Request<ListPodSandboxRequest>,
        ) -> Result<Response<ListPodSandboxResponse>, Status> {
            self.list_errors.lock().unwrap().pop().map_or(Ok(()), Err)?;
            let items = self.sandboxes.lock().unwrap().clone();
            Ok(Response::new(ListPodSandboxResponse { items }))
        }
    }

    /// Tests a runtime that has a user's pod and a leftover test sandbox. Returns the result and the IDs of the remaining sandboxes.
    async fn run(fake: Fake, timing: Timing) -> (Result<(), String>, Vec<String>) {
        let existing = [("pod", HashMap::new()), ("leftover", labels())];
        let existing = existing.map(|(id, labels)| PodSandbox { id: id.to_owned(), labels });
        fake.sandboxes.lock().unwrap().extend(existing);
        let (fake, directory) = (Arc::new(fake), tempfile::tempdir().unwrap());
        let socket = directory.path().join("cri.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let service = RuntimeServiceServer::from_arc(Arc::clone(&fake));
        let server = tokio::spawn(async move {
            loop {
                let stream = TokioIo::new(listener.accept().await.unwrap().0);
                let service = TowerToHyperService::new(service.clone());
                let builder = http2::Builder::new(TokioExecutor::new());
                tokio::spawn(builder.serve_connection(stream, service));
            }
        });
        let result = test(&socket, "/", timing).await;
        server.abort();
        let remaining = fake.sandboxes.lock().unwrap().iter().map(|it| it.id.clone()).collect();
        (result, remaining)
    }

    fn errors(count: usize, text: &str) -> Mutex<Vec<Status>> {
        Mutex::new(vec![Status::unknown(text); count])
    }

    #[tokio::test]
    async fn starts_sandbox_and_removes_only_its_own() {
        for fake in [
            Fake::default(),
            Fake { list_errors: errors(2, "server is not initialized yet"), ..Fake::default() },
            Fake { run_errors: errors(2, "removed by the kubelet"), ..Fake::default() },
            Fake { fails_to_stop: true, ..Fake::default() },
        ] {
            assert_eq!(run(fake, FAST).await, (Ok(()), vec!["pod".to_owned()]));
        }
    }

    #[tokio::test]
    async fn reports_error_of_runtime() {
        let text = "failed to start shim";
        let broken = Fake { run_errors: errors(ATTEMPTS, text), ..Fake::default() };
        assert_eq!(run(broken, FAST).await, (Err(text.to_owned()), vec!["pod".to_owned()]));

        let list_errors = Mutex::new(vec![Status::unimplemented("unknown service")]);
        let error = run(Fake { list_errors, ..Fake::default() }, FAST).await.0.unwrap_err();
        assert!(error.contains("without its CRI plugin"), "{error}");

        let timing = Timing { timeout: Duration::from_millis(200), ..FAST };
        let error = run(Fake { hangs: true, ..Fake::default() }, timing).await.0.unwrap_err();
        assert!(error.starts_with("containerd did not answer"), "{error}");

        let directory = tempfile::tempdir().unwrap();
        let error = test(&directory.path().join("none"), "/", FAST).await.unwrap_err();
        assert!(error.starts_with("cannot connect to /run/containerd/"), "{error}");
    }
}
