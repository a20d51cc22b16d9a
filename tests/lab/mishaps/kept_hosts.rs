//! Hosts and networks as people keep them, and the credential plugin as people use it.

use std::fs;
use std::thread::scope;
use std::time::Duration;

use harness::colleague::Colleague;
use harness::engine::Engine;
use harness::lab::stacked::Stacked;
use harness::processes::until;
use harness::run::Run;
use serde_json::Value;

use crate::chapters::run_all;

const ONE_SERVER: &str =
    "etcd_members = [\"h0\"]\ncontrol_plane_nodes = [\"h0\"]\nshutdown_delay = \"0s\"";
const LOG: &str = "/var/log/kubernetes-prod/audit.log";
const SERVER: &str = "kube-apiserver-prod";
const STATE: &str = ".local/state/terraform-provider-ha";

/// The setting of the guide "Hosts".
const KEEP_ADDRESSES: &str = "[Network]\nKeepConfiguration=static";

/// Returns the output of `status`, after it and a plan that requires health have passed.
fn advice(on: &Stacked) -> Run {
    let status = on.until_healthy(Duration::from_mins(1));
    let mut plan = on.command(&["plan", "-detailed-exitcode"]);
    plan.env("HA_REQUIRE_HEALTHY", "1");
    on.output("plan", plan).plans_nothing();
    status
}

fn until_serving(on: &Stacked) {
    on.until_kubectl("get --raw=/readyz --request-timeout=2s", |answer| answer == "ok");
}

/// Creates the cluster in a network that passes only the own address of each host.
fn names_blocked_address(on: &mut Stacked) {
    let filter = format!(
        "nft 'table ip security {{ chain output {{ type filter hook output priority 0; oifname != lo ip saddr {} drop; }}; }}'",
        on.lab.virtual_ip()
    );
    let on_both = |command: &str| [0, 1].map(|host| on.ssh(host, command));
    on_both(&filter);
    let (applied, status) = (on.apply(), advice(on));
    on_both("nft delete table ip security");
    let warning = "nor this machine";
    applied.prints(warning).prints("port security");
    status.prints(warning).never_prints("from its hosts, but not from this machine");
    advice(on).never_prints(warning);
}

fn leaves_renewals_out_of_audit_log(on: &mut Stacked) {
    let renewed =
        || on.kubectl("get lease -n kube-system kube-scheduler -o jsonpath={.spec.renewTime}");
    let first = until("a lease", || renewed().ok());
    until("its renewal", || renewed().ok().filter(|time| *time != first));
    let log = on.ssh(0, &format!("cat {LOG}"));
    let events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let leases: Vec<_> = events.filter(|it| it["objectRef"]["resource"] == "leases").collect();
    assert!(!leases.iter().any(|it| it["verb"] == "update"));
    assert!(leases.iter().any(|it| it["verb"] == "get"), "kubectl's requests are missing");
}

/// Returns a colleague with a kubeconfig that calls the plugin, and the arguments of that call. The cache is empty.
fn plugin_user(on: &Stacked, name: &str) -> (Colleague, String) {
    let user = Colleague::new(&on.at, name).with_key(&on.lab.key());
    fs::copy(on.lab.known_hosts(), user.path(".ssh/known_hosts")).unwrap();
    user.run(&format!("connect {}", on.lab.address(0))).succeeds();
    user.run("kubeconfig --exec -o config").succeeds();
    fs::remove_dir_all(user.path(STATE).join("credentials")).unwrap();
    let config = fs::read_to_string(user.path("config")).unwrap();
    let exec: Value = serde_json::from_str(config.split_once("exec: ").unwrap().1).unwrap();
    let words: Vec<_> = exec["args"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
    let line = words.join(" ");
    (user, line)
}

fn renews_once_for_all(on: &mut Stacked) {
    let (user, line) = plugin_user(on, "busy");
    let mut answers: Vec<_> = scope(|scope| {
        let calls = [(); 20].map(|()| scope.spawn(|| user.run(&line)));
        calls.map(|call| call.join().unwrap().succeeds().json()["status"].clone()).into()
    });
    answers.dedup();
    assert_eq!(answers.len(), 1);
    user.kubectl(&on.artifacts().join("kubectl"), "auth whoami").succeeds().prints("on-call@");
}

fn renews_without_question(on: &mut Stacked) {
    let (user, line) = plugin_user(on, "unattended");
    // The pipeline has added h1, whose key this user does not know.
    fs::write(user.path(".ssh/known_hosts"), on.lab.hosts[0].known_hosts_line()).unwrap();
    for file in fs::read_dir(user.path(STATE).join("objects")).unwrap() {
        let path = file.unwrap().path();
        let mut entry: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        entry["access"]["hosts"].as_object_mut().unwrap().remove("h1");
        fs::write(path, entry.to_string()).unwrap();
    }
    let mut questions = 0;
    let answer = user.confirm(&line, || questions += 1).succeeds();
    assert_eq!(questions, 0);

    let status = &answer.json()["status"];
    fs::write(user.path("client.crt"), status["clientCertificateData"].as_str().unwrap()).unwrap();
    let mut openssl =
        user.command("openssl".as_ref(), "x509 -in client.crt -noout -enddate -dateopt iso_8601");
    let end =
        harness::processes::stdout_of(&mut openssl).replace("notAfter=", "").replace(' ', "T");
    assert!(status["expirationTimestamp"].as_str().unwrap() < end.as_str(), "{end}");
}

fn keeps_address_when_networkd_restarts(on: &mut Stacked) {
    assert!(include_str!("../../../docs/guides/hosts.md").contains(KEEP_ADDRESSES));
    let (address, directory) = (on.lab.virtual_ip(), "/etc/systemd/network/10-host0.network.d");
    let holder = on.lab.holders(&address, &[0, 1])[0];
    let events = on.ssh(
        holder,
        &format!(
            "mkdir {directory} && echo '{KEEP_ADDRESSES}' >{directory}/keep.conf &&
            (timeout 4 ip monitor address & sleep 1; systemctl restart systemd-networkd; wait)"
        ),
    );
    assert!(!events.contains(&address), "{events}");
}

fn starts_without_log_directory(on: &mut Stacked) {
    on.ssh(0, "rm -r /var/log/*");
    let deleted = advice(on);
    on.cut_power(0);
    on.lab.start(0);
    until_serving(on);
    deleted.prints("the audit log in /var/log was deleted");
    advice(on).never_prints("audit log");
}

fn names_lost_audit_log(on: &mut Stacked) {
    on.lab.small_disk(0, "/var/log", 8);
    on.ssh(0, &format!("systemctl restart {SERVER}"));
    until_serving(on);
    on.lab.fill(0, "/var/log");
    advice(on).prints("the disk with the audit log in /var/log is full");
    on.lab.free(0, "/var/log");
    advice(on).never_prints("audit log");
}

/// An earlier version has written the unit, which does not create the directory.
fn repairs_earlier_unit(on: &mut Stacked) {
    let unit = format!("/etc/systemd/system/{SERVER}.service");
    on.ssh(0, &format!("sed -i /^LogsDirectory/d {unit} && systemctl daemon-reload"));
    on.ssh(0, &format!("rm -rf /var/log/kubernetes-prod; systemctl restart {SERVER} || true"));
    let status = on.status();
    on.apply_until_clean();
    status.prints("/var/log/kubernetes-prod: No such file or directory");
    until_serving(on);
}

mod soak {
    use super::*;

    #[test]
    fn works_on_hosts_as_people_keep_them() {
        let Some(mut on) = Stacked::new(Engine::Tofu, 2) else { return };
        on.configure(&[0, 1], &[], ONE_SERVER);
        run_all(
            &mut on,
            &[
                ("names_blocked_address", names_blocked_address),
                ("leaves_renewals_out_of_audit_log", leaves_renewals_out_of_audit_log),
                ("renews_once_for_all", renews_once_for_all),
                ("renews_without_question", renews_without_question),
                ("keeps_address_when_networkd_restarts", keeps_address_when_networkd_restarts),
                ("starts_without_log_directory", starts_without_log_directory),
                ("names_lost_audit_log", names_lost_audit_log),
                ("repairs_earlier_unit", repairs_earlier_unit),
            ],
        );
    }
}
