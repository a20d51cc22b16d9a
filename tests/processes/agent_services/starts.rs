//! The conditions under which a service counts as started.

use std::fs;
use std::time::Instant;

use agent_api::ServiceRequest;
use agent_api::service_request::Action;
use formats::service::{Restart, Start};
use harness::agent_client::Agent;
use tonic::Code;

use crate::agent_services::host::{Host, PAST_STARTUP, TIMEOUT, UNIT, states};

#[tokio::test]
async fn starts_service_once() {
    let mut host = Host::with("echo started; exec sleep 600", |_| ()).await;
    for _ in 0..5 {
        let mut other = Agent::start(&host.root).await;
        let claim = other.lock("other").await;
        let request = ServiceRequest {
            claim: Some(claim),
            action: Action::Start.into(),
            unit: UNIT.to_owned(),
            limit: 20,
        };
        let (first, second) = tokio::join!(host.act(Action::Start), other.client.service(request));
        let (first, second) = (first.unwrap(), second.unwrap().into_inner().unit.unwrap());
        assert_eq!((states(&first), &first), ("loaded active running".to_owned(), &second));
        assert_eq!(host.running().len(), 3, "the other agent, one supervisor, one program");
        host.act(Action::Stop).await.unwrap();
        // The next agent needs the lock of this one.
        other.process.kill().await.unwrap();
    }
    assert_eq!(host.logs().await.matches("started\n").count(), 5);
}

#[tokio::test]
async fn detects_immediate_exit() {
    let mut host = Host::with("echo no; exit 3", |it| it.restart_delay = TIMEOUT).await;
    let refused = host.act(Action::Start).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert_eq!(refused.message(), "a.service did not start: exit status 3");
    assert_eq!(host.states().await, "loaded activating auto-restart");
    let refused = host.act(Action::Start).await.unwrap_err();
    assert_eq!(refused.message(), "a.service did not start: exit status 3");
    assert!(host.logs().await.starts_with("no\n"));
    host.act(Action::Stop).await.unwrap();
    assert_eq!(host.states().await, "loaded inactive dead");

    host.write("exit 3", |it| {
        it.program = "/none/at/all".to_owned();
        it.restart_delay = TIMEOUT;
    });
    host.act(Action::Start).await.unwrap_err();
    let logs = host.logs().await;
    assert!(logs.contains("cannot run /none/at/all: No such file or directory"), "{logs}");
    host.act(Action::Stop).await.unwrap();

    fs::remove_file(host.unit()).unwrap();
    let refused = host.act(Action::Start).await.unwrap_err();
    assert_eq!(refused.message(), "the unit a.service does not exist");
    assert_eq!(host.running(), Vec::<i32>::new());
}

#[tokio::test]
async fn runs_commands_around_service() {
    let argv = |script: &str| ["/bin/sh", "-c", script].map(str::to_owned).to_vec();
    let mut host = Host::with("echo main; exec sleep 600", |it| {
        it.start_pre = vec![argv("echo one"), argv("echo two; test -e ready")];
        it.stop_post = vec![argv("echo after")];
        it.restart_delay = TIMEOUT;
    })
    .await;
    let refused = host.act(Action::Start).await.unwrap_err();
    assert_eq!(refused.message(), "a.service did not start: /bin/sh: exit status 1");
    let logs = host.logs().await;
    assert!(logs.contains("one\ntwo\nafter\n") && !logs.contains("main"), "{logs}");
    fs::write(host.root.join("ready"), "").unwrap();
    host.act(Action::Restart).await.unwrap();
    host.act(Action::Stop).await.unwrap();
    let logs = host.logs().await;
    assert!(logs.contains("one\ntwo\nmain\nafter\n"), "{logs}");
}

/// Serves as the program of the next test. It reports readiness only after a service without notification would already count as
/// started.
#[test]
#[ignore = "runs as a service"]
fn notifies_as_service() {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let Ok(address) = std::env::var("NOTIFY_SOCKET") else { return };
    let name = address.strip_prefix('@').unwrap();
    let address = SocketAddr::from_abstract_name(name).unwrap();
    std::thread::sleep(2 * PAST_STARTUP);
    UnixDatagram::unbound().unwrap().send_to_addr(b"READY=1", &address).unwrap();
    std::thread::sleep(30 * TIMEOUT);
}

#[tokio::test]
async fn waits_for_notification_below_long_root() {
    let mut host = Host::below(&["a b%$\"'\\", &"x".repeat(200), &"y".repeat(200)].join("/")).await;
    let program = std::env::current_exe().unwrap().to_str().unwrap().to_owned();
    host.write("", |it| {
        it.program = program;
        it.arguments = ["--ignored", "--exact", "agent_services::starts::notifies_as_service"]
            .map(str::to_owned)
            .to_vec();
        it.start = Start::Notify;
        it.working_directory = None;
    });
    let began = Instant::now();
    assert_eq!(states(&host.act(Action::Start).await.unwrap()), "loaded active running");
    assert!(began.elapsed() >= 2 * PAST_STARTUP);
    host.act(Action::Stop).await.unwrap();
    assert_eq!(host.states().await, "loaded inactive dead");

    host.write("sleep 0.2", |it| {
        it.start = Start::Notify;
        it.working_directory = None;
        it.restart = Restart::OnFailure;
        it.restart_delay = TIMEOUT;
    });
    let refused = host.act(Action::Start).await.unwrap_err();
    assert_eq!(
        refused.message(),
        "a.service did not start: the process exited before it was ready"
    );
    host.act(Action::Stop).await.unwrap();
    assert_eq!(host.running(), Vec::<i32>::new());
}
