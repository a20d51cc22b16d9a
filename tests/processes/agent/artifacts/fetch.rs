//! Downloads of artifacts, and their verification.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use agent_api::{Artifact, Member, TransfersRequest};
use sha2::{Digest as _, Sha256};
use tonic::Code;

use super::{Host, content, fetched, names, packed, program};
use crate::agent::server::Server;
use crate::agent::{Duration, Instant, Phase, ReadJournalRequest, Signal, TIMEOUT, timeout};
use crate::support::plugin_client::until;

#[tokio::test]
async fn installs_versions_next_to_each_other() {
    let server = content(1_000_000);
    let archive =
        packed(&[("v3/README.md", b"text"), ("v3/tool", &server), ("v3/toolctl", b"tool")]);
    let mut host = Host::start().await;
    let web = Server::start(archive.clone()).await;
    let member = |name: &str| Member { path: format!("v3/{name}"), name: name.to_owned() };
    let members = vec![member("tool"), member("toolctl")];
    let artifact = Artifact { members, ..program("3.6.16", "tool", &archive) };
    let request = host.request(web.url("/moved"), artifact.clone());
    let changed = fetched(&mut host.agent, request).await.unwrap();
    assert!(changed);
    assert_eq!(names(&host.path("etcd")), ["3.6.16"]);
    assert_eq!(names(&host.path("etcd/3.6.16")), [".digests", "tool", "toolctl"]);
    assert_eq!(fs::read(host.path("etcd/3.6.16/tool")).unwrap(), server);
    let mode = |path: &str| fs::metadata(host.path(path)).unwrap().permissions().mode() & 0o7777;
    assert_eq!((mode("etcd/3.6.16"), mode("etcd/3.6.16/tool")), (0o755, 0o755));

    // An installed artifact is not downloaded again: this URL would return 404.
    assert!(!host.fetch(web.url("/none"), artifact.clone()).await.unwrap());
    assert!(
        host.fetch(web.url("/unsized"), Artifact { version: "3.6.17".into(), ..artifact })
            .await
            .unwrap()
    );
    let seen = host.seen().await;
    assert_eq!((seen.current.as_str(), seen.error.as_str()), ("", ""));
    let versions: Vec<_> = seen.versions.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(versions, ["3.6.16", "3.6.17"]);
    let file = &seen.versions[0].files[0];
    assert_eq!((file.name.as_str(), &file.digest[..]), ("tool", &Sha256::digest(&server)[..]));
    assert_eq!(file.artifact[..], Sha256::digest(&archive)[..]);
}

#[tokio::test]
async fn installs_binaries_in_any_order() {
    let mut host = Host::start().await;
    let web = Server::start(b"program".to_vec()).await;
    let request = |name: &str| host.request(web.url("/file"), program("1.35.0", name, b"program"));
    let requests = ["first", "second", "third"].map(request);
    let tasks = requests.map(|request| {
        let mut client = host.agent.client.clone();
        tokio::spawn(async move {
            let mut answers = client.fetch_artifact(request).await.unwrap().into_inner();
            while timeout(TIMEOUT, answers.message()).await.unwrap().unwrap().is_some() {}
        })
    });
    for task in tasks {
        task.await.unwrap();
    }
    assert!(host.fetch(web.url("/file"), program("1.35.0", "last", b"program")).await.unwrap());
    let expected = [".digests", "first", "last", "second", "third"];
    assert_eq!(names(&host.path("etcd/1.35.0")), expected);
    assert_eq!(host.seen().await.versions[0].files.len(), 4);
}

#[tokio::test]
async fn refuses_unexpected_download() {
    let whole = content(1_000_000);
    let [archive, other] = [b"tool", b"loot"].map(|it| packed(&[("v3/tool", it)]));
    let mut host = Host::start().await;
    let web = Server::start(whole.clone()).await;
    let wanted = program("3.6.16", "tool", &whole);
    let wrong = program("3.6.16", "tool", b"other");
    let [actual, expected] = [&wanted, &wrong].map(|it| sha256::hex(&it.digest));
    let sums = format!("its 1000000 bytes have the SHA-256 {actual}, not {expected}");
    for (path, artifact, code, text) in [
        ("/file", &wrong, Code::FailedPrecondition, sums.as_str()),
        (
            "/none?token=secret",
            &wanted,
            Code::FailedPrecondition,
            "/none answered with status 404 Not Found",
        ),
        ("/truncated", &wanted, Code::Internal, "cannot fetch"),
        (
            "/truncated-unsized",
            &wanted,
            Code::FailedPrecondition,
            "its 500000 bytes have the SHA-256",
        ),
        ("/loop", &wanted, Code::Internal, "too many redirects"),
        ("/huge", &wanted, Code::FailedPrecondition, "bytes, which exceeds the limit of"),
    ] {
        let refused = host.fetch(web.url(path), artifact.clone()).await.unwrap_err();
        assert_eq!(refused.code(), code, "{path}: {refused}");
        assert!(
            refused.message().contains(text) && !refused.message().contains("secret"),
            "{refused}"
        );
        assert_eq!(names(&host.path("etcd")), Vec::<OsString>::new(), "after {path}");
    }
    // An archive with the wrong digest is refused, although it is well-formed and contains the requested file.
    let members = vec![Member { path: "v3/tool".to_owned(), name: "tool".to_owned() }];
    let packed = Artifact { members, ..program("3.6.16", "tool", &archive) };
    let mirror = Server::start(other).await;
    let refused = host.fetch(mirror.url("/file"), packed).await.unwrap_err();
    assert!(refused.message().contains("failed checksum verification"), "{refused}");
    assert_eq!(names(&host.path("etcd")), Vec::<OsString>::new());
    let refused = host.fetch("http://127.0.0.1:1/x".to_owned(), wanted.clone()).await.unwrap_err();
    assert_eq!(refused.code(), Code::Internal, "{refused}");
    let journal = host.agent.client.read_journal(ReadJournalRequest::default()).await.unwrap();
    let last = journal.into_inner().entries.pop().unwrap();
    assert_eq!(
        (last.phase(), last.what.as_str()),
        (Phase::Failed, "fetch etcd 3.6.16: tool-linux-amd64")
    );
    assert!(host.fetch(web.url("/file"), wanted).await.unwrap());
}

#[tokio::test]
async fn refuses_path_in_archive() {
    let mut host = Host::start().await;
    let web = Server::start(b"x".to_vec()).await;
    let fine = program("3.6.16", "tool", b"x");
    for hostile in ["", "..", "../x", "a/b", "/etc", "-rf", ".x", "a b", "a\n", "a\0", "ä", "$(id)"]
    {
        let hostile = || hostile.to_owned();
        for artifact in [
            Artifact { project: hostile(), ..fine.clone() },
            Artifact { version: hostile(), ..fine.clone() },
            Artifact { file: hostile(), ..fine.clone() },
            program("3.6.16", &hostile(), b"x"),
        ] {
            let refused = host.fetch(web.url("/file"), artifact.clone()).await.unwrap_err();
            assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
            host.upload(artifact, 1, b"x").await.unwrap_err();
        }
        host.switch(&hostile()).await.unwrap_err();
        host.remove(&hostile()).await.unwrap_err();
    }
    assert!(!host.path("").exists());
    for url in ["file:///etc/passwd", "ftp://a/b", "/etc/passwd", ""] {
        let refused = host.fetch(url.to_owned(), fine.clone()).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    }
    host.claim.generation += 1;
    host.fetch(web.url("/file"), fine.clone()).await.unwrap_err();
    host.upload(fine, 1, b"x").await.unwrap_err();
    assert!(!host.path("").exists());
}

#[tokio::test]
async fn sends_whole_url_to_proxy() {
    let mut host = Host::start().await;
    let proxy = Server::start(b"x".to_vec()).await;
    let url = "http://mirror.invalid/file".to_owned();
    let mut request = host.request(url, program("3.6.16", "tool", b"x"));
    fetched(&mut host.agent, request.clone()).await.unwrap_err();
    request.proxy = proxy.url("").replace("http://", "http://me:secret@");
    assert!(fetched(&mut host.agent, request).await.unwrap());
}

#[tokio::test]
async fn ends_download_with_client() {
    let whole = content(1_000_000);
    let mut host = Host::start().await;
    let web = Server::start(whole.clone()).await;
    let artifact = program("3.6.16", "tool", &whole);
    let request = host.request(web.url("/slow"), artifact.clone());
    let answers = host.agent.client.fetch_artifact(request).await.unwrap().into_inner();
    let mut client = host.agent.client.clone();
    let mut progress = async || {
        let all = client.transfers(TransfersRequest {}).await.unwrap().into_inner().transfers;
        all.iter().map(|it| (it.done, it.total)).collect::<Vec<_>>()
    };
    timeout(TIMEOUT, async { while progress().await != [(500_000, 1_000_000)] {} }).await.unwrap();
    assert_eq!(names(&host.path("etcd")).len(), 1);
    let refused = host.fetch(web.url("/file"), artifact.clone()).await.unwrap_err();
    assert!(refused.message().ends_with("is being installed by another process"), "{refused}");
    drop(answers);
    until("the removal of the partial file", || names(&host.path("etcd")).is_empty()).await;
    assert_eq!(progress().await, []);

    let request = host.request(web.url("/slow"), artifact.clone());
    let _answers = host.agent.client.fetch_artifact(request).await.unwrap();
    until("the partial file", || names(&host.path("etcd")).len() == 1).await;
    let began = Instant::now();
    host.agent.signal(Signal::TERM);
    assert!(host.agent.ended().await.success());
    assert!(began.elapsed() < Duration::from_secs(5));
    assert!(names(&host.path("etcd")).is_empty());
}
