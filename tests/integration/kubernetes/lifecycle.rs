//! The lifecycle of a control plane with three nodes: create, change, scale and destroy.

use std::io::Read as _;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use planner::control_plane::{
    Arguments, Authorizer, Component, Jwt, Mapping, PodSecurity, SecretFile,
};

use crate::kubernetes::local::Local;

/// Starts a server that closes every connection without a response. It stands in for a broken issuer or webhook.
fn useless_server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let at = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // Read first: closing with unread data would reset the connection, and the client would retry.
            let _ = stream.read(&mut [0; 16_384]);
        }
    });
    at
}

/// Returns the settings of an OIDC issuer at this address.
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

/// Returns a kubeconfig for a webhook at this address.
fn kubeconfig(at: SocketAddr) -> SecretFile {
    let text = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: a\n\
         clusters: [{{name: a, cluster: {{server: 'https://{at}'}}}}]\n\
         contexts: [{{name: a, context: {{cluster: a, user: a}}}}]\n\
         users: [{{name: a, user: {{token: b}}}}]\n"
    );
    SecretFile { version: 1, content: Some(text) }
}

/// Returns a webhook authorizer that denies on failure. While it is down, only Node and RBAC allow requests, which suffices for
/// administrators.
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

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn creates_changes_and_destroys_three_nodes() {
        let Some(mut at) = Local::new(&["a", "b", "c"]).await else { return };
        // No request may wait for a webhook that is down.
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
        assert_eq!(at.converge(false).await.steps.len(), 0, "a second run performs steps");
        let count = |program: &str| at.processes().iter().filter(|it| it.1 == program).count();
        let programs = Component::ALL.iter().map(|it| count(it.program())).collect::<Vec<_>>();
        assert_eq!(programs, [3, 3, 3]);

        // Only the affected component restarts.
        let before: Vec<_> =
            at.processes().into_iter().filter(|it| it.1 != "kube-scheduler").collect();
        at.spec.scheduler.arguments =
            Arguments::new(Component::Scheduler, vec!["--v=1".to_owned()]).unwrap();
        let done = at.converge(false).await;
        Local::steps(&done);
        let after: Vec<_> =
            at.processes().into_iter().filter(|it| it.1 != "kube-scheduler").collect();
        assert_eq!(before, after);

        // Adding an issuer restarts nothing. While the issuer is down, client certificates still work, both on API servers that reload the
        // file and on the new node, which starts with it.
        let before = at.processes();
        at.spec.jwt = vec![issuer(useless)];
        let done = at.converge(false).await;
        assert_eq!(Local::steps(&done)[0], "update the control plane's files on a, b, c");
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
}
