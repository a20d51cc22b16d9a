//! The life of a control plane of three nodes.

use std::io::Read as _;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use planner::kubernetes::{
    Arguments, Authorizer, Component, Jwt, Mapping, PodSecurity, SecretFile,
};

use crate::kubernetes::local::Local;

/// A server that hangs up on everybody: as issuer and as webhook, of no use.
fn useless_server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let at = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // With unread data the connection would be reset, and tried again.
            let _ = stream.read(&mut [0; 16_384]);
        }
    });
    at
}

/// An issuer that is down.
fn issuer(at: SocketAddr) -> Jwt {
    let claim = |claim: &str, prefix: &str| Mapping::Claim {
        claim: claim.to_owned(),
        prefix: Some(prefix.to_owned()),
    };
    Jwt {
        issuer: format!("https://{at}").parse().unwrap(),
        discovery_url: None,
        audiences: vec!["kubernetes".to_owned()],
        certificate_authority: None,
        username: claim("email", ""),
        groups: Some(claim("groups", "oidc:")),
        uid: None,
        extra: Vec::new(),
        claim_rules: Vec::new(),
        user_rules: Vec::new(),
        refuses_admin_group: false,
    }
}

/// Credentials for a webhook there.
fn kubeconfig(at: SocketAddr) -> SecretFile {
    let text = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: a\n\
         clusters: [{{name: a, cluster: {{server: 'https://{at}'}}}}]\n\
         contexts: [{{name: a, context: {{cluster: a, user: a}}}}]\n\
         users: [{{name: a, user: {{token: b}}}}]\n"
    );
    SecretFile { version: 1, content: Some(text) }
}

/// It is down, and refuses whatever neither Node nor RBAC allows: administrators get in all the same.
fn authorizer(at: SocketAddr) -> Authorizer {
    Authorizer {
        name: "policy".parse().unwrap(),
        kubeconfig: kubeconfig(at),
        timeout: Duration::from_secs(3),
        authorized_ttl: Duration::from_mins(5),
        unauthorized_ttl: Duration::from_secs(30),
        denies_on_failure: true,
        match_conditions: vec!["request.user != 'nobody'".to_owned()],
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn creates_changes_and_destroys_three_nodes() {
    let Some(mut at) = Local::new(&["a", "b", "c"]).await else { return };
    // No request waits for a webhook that is gone.
    let useless = useless_server();
    at.spec.audit.as_mut().unwrap().webhook = Some(kubeconfig(useless));
    at.spec.authorizers = vec![authorizer(useless)];
    let baseline = Some("baseline".to_owned());
    at.spec.admission.pod_security =
        Some(PodSecurity { enforce: baseline, ..PodSecurity::default() });
    let done = at.converge(false).await;
    Local::steps(&done);
    at.is_ready().await;
    assert_eq!(at.drift().await, Vec::<String>::new());
    assert_eq!(at.converge(false).await.steps.len(), 0, "it is as specified");
    let count = |program: &str| at.processes().iter().filter(|it| it.1 == program).count();
    let programs = Component::ALL.iter().map(|it| count(it.program())).collect::<Vec<_>>();
    assert_eq!(programs, [3, 3, 3]);

    // Only what is concerned restarts.
    let before: Vec<_> = at.processes().into_iter().filter(|it| it.1 != "kube-scheduler").collect();
    at.spec.scheduler.arguments =
        Arguments::new(Component::Scheduler, vec!["--v=1".to_owned()]).unwrap();
    let done = at.converge(false).await;
    Local::steps(&done);
    let after: Vec<_> = at.processes().into_iter().filter(|it| it.1 != "kube-scheduler").collect();
    assert_eq!(before, after);

    // Nothing restarts for an issuer, and while it is down certificates are accepted as before: by those that read it while
    // they run, and by the new node, which starts with it.
    let before = at.processes();
    at.spec.jwt = vec![issuer(useless)];
    let done = at.converge(false).await;
    assert_eq!(Local::steps(&done)[0], "rewrite the files of the control plane on a, b, c");
    assert_eq!(at.processes(), before);
    assert_eq!(at.drift().await, Vec::<String>::new());
    at.is_ready().await;

    at.spec_nodes(&["a", "b", "c", "d"]);
    let done = at.converge(false).await;
    Local::steps(&done);
    at.is_ready().await;
    at.spec_nodes(&["b", "c", "d"]);
    let done = at.converge(false).await;
    Local::steps(&done);
    at.is_ready().await;
    assert!(!at.processes().iter().any(|it| it.0 == "a"));

    let done = at.converge(true).await;
    Local::steps(&done);
    assert!(at.processes().iter().all(|it| it.0 == "etcd"), "{:?}", at.processes());
}
