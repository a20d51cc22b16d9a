//! Unit files: reloading, enabling and masking them, and their validity for systemd.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use agent_api::service_request::Action;
use agent_api::{EnsureUserRequest, MakeDirectoryRequest, PutRequest, Unit};
use formats::service::{
    self, Definition, Hardening, Restart, Service, Signal as UnitSignal, Start, render,
};
use tonic::Code;

use crate::agent_services::host::Host;

#[tokio::test]
async fn reloads_running_service() {
    let script = "trap 'echo again' HUP; echo first; while :; do sleep 0.02; done";
    let mut host = Host::with(script, |it| it.reload = Some(UnitSignal::Hup)).await;
    assert_eq!(host.act(Action::Reload).await.unwrap_err().code(), Code::FailedPrecondition);
    let unit = host.act(Action::Start).await.unwrap();
    assert_eq!(host.act(Action::Reload).await.unwrap(), unit);
    assert_eq!(host.logs().await, "first\nagain\n");
    host.act(Action::Stop).await.unwrap();
    // A program that does not handle the reload signal dies from it, and the reload fails.
    host.write("exec sleep 600", |it| it.reload = Some(UnitSignal::Hup));
    host.act(Action::Start).await.unwrap();
    let refused = host.act(Action::Reload).await.unwrap_err();
    assert_eq!(refused.message(), "a.service exited during the reload");
    host.write("exec sleep 600", |_| ());
    host.act(Action::ReadUnits).await.unwrap();
    let refused = host.act(Action::Reload).await.unwrap_err();
    assert_eq!(refused.message(), "a.service does not support reloading");
}

#[tokio::test]
async fn marks_edited_unit_stale() {
    let mut host = Host::with("exec sleep 600", |_| ()).await;
    let unit = host.act(Action::Start).await.unwrap();
    host.write("echo new; exec sleep 700", |_| ());
    assert_eq!(host.observe().await, Unit { stale: true, ..unit.clone() });
    host.act(Action::ReadUnits).await.unwrap();
    assert_eq!(host.observe().await, unit, "rereading the unit must not restart the service");
    host.act(Action::Restart).await.unwrap();
    assert_eq!(host.logs().await.lines().last(), Some("new"));
    // A restart with an invalid unit file leaves the running process alone.
    let before = host.observe().await;
    fs::write(host.unit(), "[Service]\nType=forking\n").unwrap();
    let refused = host.act(Action::Restart).await.unwrap_err();
    assert!(refused.message().starts_with("the unit a.service cannot be run"), "{refused}");
    let unit = host.observe().await;
    assert_eq!(
        (unit.load.as_str(), unit.stale, unit.process),
        ("bad-setting", true, before.process)
    );
    fs::remove_file(host.unit()).unwrap();
    host.act(Action::ReadUnits).await.unwrap();
    assert_eq!(host.states().await, "not-found active running");
    host.act(Action::Stop).await.unwrap();
    assert_eq!(host.states().await, "not-found inactive dead");
}

#[tokio::test]
async fn enables_and_masks_units() {
    let mut host = Host::with("exec sleep 600", |_| ()).await;
    assert_eq!(host.act(Action::Enable).await.unwrap().enabled, "enabled");
    assert_eq!(host.act(Action::Disable).await.unwrap().enabled, "disabled");
    host.act(Action::Mask).await.unwrap_err();
    fs::remove_file(host.unit()).unwrap();
    assert_eq!(host.act(Action::Mask).await.unwrap().enabled, "masked");
    let refused = host.act(Action::Start).await.unwrap_err();
    assert_eq!(refused.message(), "the unit a.service is masked");
    assert_eq!(host.act(Action::Unmask).await.unwrap().load, "not-found");
}

#[tokio::test]
async fn maps_all_users_to_one() {
    let mut host = Host::new().await;
    let (client, claim) = (&mut host.agent.client, Some(host.claim.clone()));
    let request = EnsureUserRequest {
        claim: claim.clone(),
        name: "etcd".to_owned(),
        group: "etcd".to_owned(),
        home: b"/var/lib/etcd".to_vec().into(),
    };
    let user = client.ensure_user(request).await.unwrap().into_inner();
    let own = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    assert_eq!((user.changed, (user.user, user.group)), (false, own));
    let request = PutRequest {
        claim: claim.clone(),
        path: b"/a".to_vec().into(),
        mode: 0o600,
        user: "etcd".to_owned(),
        group: "etcd".to_owned(),
        ..PutRequest::default()
    };
    assert!(client.put(request).await.unwrap().into_inner().changed);
    let request = MakeDirectoryRequest {
        claim,
        path: b"/b/c".to_vec().into(),
        mode: 0o700,
        user: "etcd".to_owned(),
        group: "etcd".to_owned(),
        parents: true,
        tree: false,
    };
    assert!(client.make_directory(request).await.unwrap().into_inner().changed);
}

mod ci {
    use super::*;

    /// Prints a note and passes if `systemd-analyze` is not installed.
    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs systemd-analyze")]
    fn renders_units_that_systemd_reads() {
        let dir = tempfile::tempdir().unwrap();
        let words = |values: &[&str]| values.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>();
        let plain = Service::new("plain", "Nothing special", "/bin/true");
        let full = Service {
            arguments: words(&[
                "50%", "$HOME", "${HOME}", "a b", "\"", "'", "\\", ";", "", "-x", "ä",
            ]),
            environment: BTreeMap::from([("A".to_owned(), "50% of \"$B\" \\n '".to_owned())]),
            user: Some("root".to_owned()),
            group: Some("root".to_owned()),
            working_directory: Some("/tmp".to_owned()),
            restart: Restart::OnFailure,
            restart_delay: Duration::from_millis(1500),
            reload: Some(UnitSignal::Hup),
            start: Start::Notify,
            after: words(&["network-online.target"]),
            wants: words(&["network-online.target"]),
            open_files: Some(65536),
            hardening: Hardening::ALL.iter().copied().collect(),
            writable: words(&["/var/lib/a b", "/var/\"'%"]),
            capabilities: Some(words(&["CAP_NET_ADMIN", "CAP_NET_RAW"])),
            state_directories: words(&["a", "b"]),
            runtime_directories: words(&["a"]),
            start_pre: vec![words(&["/bin/true", "50%"]), words(&["/bin/true"])],
            stop_post: vec![words(&["/bin/true", "$MAINPID"])],
            ..Service::new("full", "Everything: 100% \"so\"", "/bin/true")
        };
        let none =
            Service { capabilities: Some(Vec::new()), ..Service::new("none", "A", "/bin/true") };
        for service in [plain, full, none] {
            let definition = Definition::new(service).unwrap();
            let path = dir.path().join(definition.unit());
            fs::write(&path, render(&definition)).unwrap();
            let verify = std::process::Command::new("systemd-analyze")
                .args(["verify", "--man=no", "--recursive-errors=no"])
                .arg(&path)
                .output();
            let Ok(verified) = verify else {
                harness::skipped::record_or_fail_in_ci(
                    "systemd-analyze is not installed; `scripts/setup all` installs it",
                );
                return;
            };
            let reported = String::from_utf8_lossy(&verified.stderr).into_owned();
            let name = definition.unit();
            let errors: Vec<_> = reported.lines().filter(|it| it.contains(&name)).collect();
            assert!(errors.is_empty() && verified.status.success(), "{reported}");
            let environment =
                service::render_environment(&definition, &service::Secrets::default());
            let read = service::parse(&definition.name, &render(&definition), &environment);
            assert_eq!(read, Ok(definition));
        }
    }
}
