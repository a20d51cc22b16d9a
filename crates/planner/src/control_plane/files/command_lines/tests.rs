//! Tests of the rendered command lines.

use super::super::secret_file::SecretFile;
use super::*;
use crate::control_plane::desired::Spec;
use crate::control_plane::desired::extra_args::Arguments;
use crate::control_plane::tests::notation::{authorizer, jwt, spec};

fn lines(component: Component, edit: impl Fn(&mut Spec)) -> Vec<String> {
    let mut spec = spec("a b c", "1.34");
    edit(&mut spec);
    let desired = Desired::new(spec).unwrap();
    let layout = Layout::new(&desired.name, "").unwrap();
    let placement = desired.nodes[&"b".parse().unwrap()];
    flags(&desired, component, placement, &layout)
}

fn check(component: Component, edit: impl Fn(&mut Spec), with: &[&str], without: &[&str]) {
    let found = lines(component, edit);
    for line in with {
        assert!(found.iter().any(|it| it == line), "{line} is not in {found:#?}");
    }
    for flag in without {
        assert!(!found.iter().any(|it| it.starts_with(flag)), "{flag} is in {found:#?}");
    }
}

const API_SERVER: &str = "\
--bind-address=192.0.2.2
--advertise-address=192.0.2.2
--secure-port=6443
--etcd-servers=https://192.0.2.2:2379,https://198.51.100.1:2379
--etcd-prefix=/registry
--etcd-cafile=/etc/kubernetes-prod/pki/etcd/ca.crt
--etcd-certfile=/etc/kubernetes-prod/pki/apiserver-etcd-client.crt
--etcd-keyfile=/etc/kubernetes-prod/pki/apiserver-etcd-client.key
--service-cluster-ip-range=10.96.0.0/12
--service-account-issuer=https://kubernetes.default.svc.cluster.local
--service-account-key-file=/etc/kubernetes-prod/pki/sa.pub
--service-account-signing-key-file=/etc/kubernetes-prod/pki/sa.key
--service-account-lookup=true
--client-ca-file=/etc/kubernetes-prod/pki/ca.crt
--tls-cert-file=/etc/kubernetes-prod/pki/apiserver.crt
--tls-private-key-file=/etc/kubernetes-prod/pki/apiserver.key
--kubelet-certificate-authority=/etc/kubernetes-prod/pki/ca.crt
--kubelet-client-certificate=/etc/kubernetes-prod/pki/apiserver-kubelet-client.crt
--kubelet-client-key=/etc/kubernetes-prod/pki/apiserver-kubelet-client.key
--proxy-client-cert-file=/etc/kubernetes-prod/pki/front-proxy-client.crt
--proxy-client-key-file=/etc/kubernetes-prod/pki/front-proxy-client.key
--requestheader-client-ca-file=/etc/kubernetes-prod/pki/front-proxy-ca.crt
--requestheader-allowed-names=front-proxy-client
--requestheader-extra-headers-prefix=X-Remote-Extra-
--requestheader-group-headers=X-Remote-Group
--requestheader-username-headers=X-Remote-User
--authorization-mode=Node,RBAC
--authentication-config=/etc/kubernetes-prod/authentication.yaml
--admission-control-config-file=/etc/kubernetes-prod/admission.yaml
--enable-admission-plugins=DenyServiceExternalIPs,EventRateLimit,NodeRestriction
--encryption-provider-config=/etc/kubernetes-prod/encryption.yaml
--encryption-provider-config-automatic-reload=true
--audit-policy-file=/etc/kubernetes-prod/audit-policy.yaml
--audit-log-path=/var/log/kubernetes-prod/audit.log
--audit-log-maxage=30
--audit-log-maxbackup=10
--audit-log-maxsize=100
--shutdown-delay-duration=5000ms
--shutdown-send-retry-after=true
--shutdown-watch-termination-grace-period=5s
--tls-min-version=VersionTLS12
--tls-cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,\
TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\
TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
--allow-privileged=true
--enable-bootstrap-token-auth=true
--goaway-chance=0.001
--kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname
--profiling=false
--request-timeout=60s";

const CONTROLLER_MANAGER: &str = "\
--kubeconfig=/etc/kubernetes-prod/controller-manager.conf
--authentication-kubeconfig=/etc/kubernetes-prod/controller-manager.conf
--authorization-kubeconfig=/etc/kubernetes-prod/controller-manager.conf
--bind-address=127.0.0.1
--leader-elect=true
--client-ca-file=/etc/kubernetes-prod/pki/ca.crt
--requestheader-client-ca-file=/etc/kubernetes-prod/pki/front-proxy-ca.crt
--cluster-name=prod
--cluster-cidr=10.244.0.0/16
--service-cluster-ip-range=10.96.0.0/12
--root-ca-file=/etc/kubernetes-prod/pki/ca.crt
--cluster-signing-cert-file=/etc/kubernetes-prod/pki/ca.crt
--cluster-signing-key-file=/etc/kubernetes-prod/pki/controller-manager/ca.key
--service-account-private-key-file=/etc/kubernetes-prod/pki/controller-manager/sa.key
--use-service-account-credentials=true
--tls-min-version=VersionTLS13
--allocate-node-cidrs=true
--controllers=*,bootstrap-signer-controller,token-cleaner-controller
--profiling=false
--terminated-pod-gc-threshold=12500";

const SCHEDULER: &str = "\
--kubeconfig=/etc/kubernetes-prod/scheduler.conf
--authentication-kubeconfig=/etc/kubernetes-prod/scheduler.conf
--authorization-kubeconfig=/etc/kubernetes-prod/scheduler.conf
--bind-address=127.0.0.1
--leader-elect=true
--client-ca-file=/etc/kubernetes-prod/pki/ca.crt
--requestheader-client-ca-file=/etc/kubernetes-prod/pki/front-proxy-ca.crt
--tls-min-version=VersionTLS13
--profiling=false";

#[test]
fn renders_command_lines() {
    let tls = |it: &mut Spec| it.tls_min_version = TlsVersion::V13;
    assert_eq!(lines(Component::ApiServer, |_| ()).join("\n"), API_SERVER);
    assert_eq!(lines(Component::ControllerManager, tls).join("\n"), CONTROLLER_MANAGER);
    assert_eq!(lines(Component::Scheduler, tls).join("\n"), SCHEDULER);
}

#[test]
fn omits_disabled_flags() {
    let off = |it: &mut Spec| {
        it.audit = None;
        it.encryption = Encryption::None;
        it.anonymous_paths.clear();
        it.admission.disabled.insert("EventRateLimit".parse().unwrap());
        it.admission.enabled.insert("PodNodeSelector".parse().unwrap());
    };
    check(
        Component::ApiServer,
        off,
        &[
            "--anonymous-auth=false",
            "--enable-admission-plugins=DenyServiceExternalIPs,NodeRestriction,PodNodeSelector",
            "--disable-admission-plugins=EventRateLimit",
        ],
        &["--audit", "--encryption", "--authentication-config", "--admission-control"],
    );
}

#[test]
fn asks_webhooks_after_own_authorizers() {
    let edit = |it: &mut Spec| {
        it.authorizers = vec![authorizer("policy")];
        it.admission.plugins.insert("ImagePolicyWebhook".parse().unwrap(), "a: b".to_owned());
    };
    let file = "--authorization-config=/etc/kubernetes-prod/authorization.yaml";
    let plugins = "--enable-admission-plugins=DenyServiceExternalIPs,EventRateLimit,ImagePolicyWebhook,NodeRestriction";
    check(Component::ApiServer, edit, &[file, plugins], &["--authorization-mode"]);
}

#[test]
fn never_waits_for_audit_webhook() {
    let edit = |it: &mut Spec| {
        it.audit.as_mut().unwrap().webhook = Some(SecretFile { version: 1, content: None });
    };
    let file = "--audit-webhook-config-file=/etc/kubernetes-prod/webhook-audit.conf";
    let batch = ["--audit-webhook-mode=batch", "--audit-webhook-initial-backoff=1s", file];
    check(Component::ApiServer, edit, &batch, &[]);
}

#[test]
fn reads_issuers_without_anonymous_paths() {
    let closed = |it: &mut Spec| {
        it.anonymous_paths.clear();
        it.jwt = vec![jwt("https://login.example.test")];
    };
    let file = "--authentication-config=/etc/kubernetes-prod/authentication.yaml";
    check(Component::ApiServer, closed, &[file], &["--anonymous-auth"]);
}

#[test]
fn signs_with_first_issuer_and_accepts_all() {
    let rendered = |additional: &[&str], arguments: &[&str]| {
        let mut found = lines(Component::ApiServer, |spec| {
            spec.issuer = Some("https://m.test".parse().unwrap());
            spec.additional_issuers = additional.iter().map(|it| it.parse().unwrap()).collect();
            let written = arguments.iter().map(|it| (*it).to_owned()).collect();
            spec.api_server.arguments = Arguments::new(Component::ApiServer, written).unwrap();
        });
        found.retain(|it| it.contains("-issuer=") || it.contains("audiences="));
        found.join(" ").replace("--service-account-issuer=", "").replace("https://", "")
    };
    assert_eq!(rendered(&[], &[]), "m.test");
    assert_eq!(rendered(&["https://m.test"], &[]), "m.test");
    let all = ["https://z.test", "https://m.test", "https://a.test"];
    assert_eq!(rendered(&all, &[]), "m.test a.test z.test --api-audiences=m.test,a.test,z.test");
    assert_eq!(rendered(&all, &["--api_audiences=x"]), "m.test a.test z.test --api_audiences=x");
}

#[test]
fn binds_local_node_to_its_address() {
    let local = |it: &mut Spec| {
        for (at, placement) in (2..).zip(it.nodes.values_mut()) {
            *placement = Placement { address: [127, 0, 0, at].into(), is_local: true };
        }
    };
    let reconciler = ["--bind-address=127.0.0.3", "--endpoint-reconciler-type=none"];
    check(Component::ApiServer, local, &reconciler, &[]);
    check(Component::Scheduler, local, &["--bind-address=127.0.0.3"], &["--endpoint"]);
}

#[test]
fn keeps_user_arguments() {
    let edit = |it: &mut Spec| {
        let written = ["--profiling=true", "--request_timeout=90s"].map(str::to_owned);
        it.api_server.arguments = Arguments::new(Component::ApiServer, written.to_vec()).unwrap();
        it.feature_gates.insert("AllAlpha".parse().unwrap(), false);
        it.feature_gates.insert("ABeta".parse().unwrap(), true);
    };
    let gates = "--feature-gates=ABeta=true,AllAlpha=false";
    let own = ["--profiling=true", "--request_timeout=90s", gates];
    check(Component::ApiServer, edit, &own, &["--profiling=false", "--request-timeout"]);
    check(Component::Scheduler, edit, &["--profiling=false", gates], &["--request_", "--request-"]);
}

#[test]
fn binds_no_wildcard_address() {
    for component in Component::ALL {
        check(*component, |_| (), &[], &["--bind-address=0.0.0.0", "--insecure"]);
    }
}
