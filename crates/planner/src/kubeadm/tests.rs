//! Translations of shortened kubeadm manifests. `tests/lab/migration.rs` reads those of the real kubeadm.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::json;

use super::*;

const SERVER: &str = "--advertise-address=10.0.0.1 --allow-privileged=true --authorization-mode=Node,RBAC --client-ca-file=/pki/ca.crt \
    --enable-admission-plugins=NodeRestriction --enable-bootstrap-token-auth=true --requestheader-client-ca-file=/pki/proxy.crt \
    --service-account-issuer=https://a.test --service-account-key-file=/pki/sa.pub --service-account-signing-key-file=/pki/sa.key \
    --service-cluster-ip-range=10.96.0.0/12 --tls-cert-file=/pki/api.crt";
const MANAGER: &str = "--allocate-node-cidrs=true --bind-address=127.0.0.1 --cluster-cidr=10.244.0.0/16 --root-ca-file=/pki/ca.crt";

const CLUSTER: &str = "{apiVersion: kubeadm.k8s.io/v1beta4, kind: ClusterConfiguration, controlPlaneEndpoint: API.test, dns: {}, proxy: {},
    apiServer: {extraEnvs: [{name: A, value: hunter2}]}, encryptionAlgorithm: RSA-2048, etcd: {local: {dataDir: /var/lib/etcd}},
    imageRepository: registry.k8s.io, networking: {serviceSubnet: 10.96.0.0/12}}";
const KUBELET: &str = "{kind: KubeletConfiguration, authentication: {anonymous: {enabled: false}, webhook: {cacheTTL: 0s, enabled: true}},
    cgroupDriver: systemd, clusterDNS: [10.96.0.10], containerRuntimeEndpoint: '', logging: {flushFrequency: 0}, memorySwap: {}}";

fn pod(program: &str, tag: &str, flags: &str) -> StaticPod {
    let container = json!({
        "name": program, "image": format!("registry.test:5000/{program}:{tag}"), "command": [program],
        "args": flags.split_whitespace().collect::<Vec<_>>(), "volumeMounts": [{ "name": "pki", "mountPath": "/pki/" }],
    });
    let manifest = json!({ "spec": { "containers": [container], "volumes": [{ "name": "pki", "hostPath": { "path": "/host" } }] } });
    StaticPod::parse(&format!("{program}.yaml"), &manifest.to_string()).unwrap()
}

/// Returns a cluster whose API server has further flags, and further files in `/pki`.
fn cluster(flags: &str, files: &[(&str, &str)]) -> Source {
    let names = ["cp1", "10.0.0.1", "10.96.0.1", "kubernetes", "api.test", "other.test"];
    let mut params = CertificateParams::new(names.map(str::to_owned)).unwrap();
    (params.is_ca, params.not_after) =
        (IsCa::Ca(BasicConstraints::Unconstrained), rcgen::date_time_ymd(2030, 1, 1));
    let pem = params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
    let certificates = ["ca.crt", "proxy.crt", "api.crt", "sa.pub"].map(|it| (it, pem.as_str()));
    let keys = ["ca.key", "proxy.key", "sa.key"].map(|it| (it, ""));
    let files = certificates.iter().chain(&keys).chain(files);
    let pods = vec![
        pod("kube-apiserver", "v1.34.4", &format!("{SERVER} {flags}")),
        pod("kube-controller-manager", "v1.34.4", MANAGER),
        pod("kube-scheduler", "v1.34.4", "--bind-address=127.0.0.1 --kubeconfig=/pki/conf"),
        pod(
            "etcd",
            "3.6.5-0@sha256:00",
            "--key-file=/pki/key --snapshot-count=10000 --quota-backend-bytes=4000000000 --metrics=extensive",
        ),
    ];
    Source {
        hosts: [(
            "cp1".to_owned(),
            OldHost { address: "10.0.0.1".to_owned(), pods: Ok(pods.clone()) },
        )]
        .into(),
        pods,
        extensions: parse("[{spec: {service: null}}, {webhooks: [{clientConfig: {url: u}}]}]")
            .unwrap(),
        configuration: parse(CLUSTER).ok(),
        documents: [CLUSTER, KUBELET].map(|it| parse(it).unwrap()).into(),
        addons: Some(Addons { has_kube_proxy: true, has_coredns: true }),
        files: files.map(|it| (format!("/host/{}", it.0), Ok(it.1.to_owned()))).collect(),
        now: rcgen::date_time_ymd(2027, 1, 1),
    }
}

/// Asserts that `main.tf` contains each text, regardless of alignment and line breaks.
#[track_caller]
fn configures(source: &Source, expected: &[&str]) -> Migration {
    let migration = translate(source);
    assert!(migration.unread.is_empty() && migration.blockers.is_empty(), "{migration:?}");
    let recipient =
        &"age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj".parse().unwrap();
    let text =
        migration.configuration(source, Options { module: "./m", recipient, ssh: Vec::new() });
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for it in expected {
        assert!(words.contains(it), "{it} is not in {text}");
    }
    migration
}

#[test]
fn keeps_behaviour_of_kubeadm() {
    let migration = configures(
        &cluster("", &[]),
        &[
            r#"kubernetes_version = "1.34.4" etcd_version = "3.6.16" etcd_quota_backend_bytes = 4000000000"#,
            r#"etcd_extra_args = ["--metrics=extensive"] endpoint = "api.test:6443""#,
            r#"extra_sans = ["other.test"] verify_kubelet_certificates = false service_account_issuer = "https://a.test""#,
            r#"anonymous_paths = ["*"] disable_admission_plugins = ["DenyServiceExternalIPs", "EventRateLimit"] audit_log = false"#,
            r#"migrate_from = { cp1 = { address = "10.0.0.1" } }"#,
        ],
    );
    assert_eq!(migration.omissions, [""; 0]);
    assert_eq!(migration.key_files["front-proxy-ca/ca.key"], "/host/proxy.key");
}

#[test]
fn carries_over_addons_and_registry() {
    let mut source = cluster("", &[]);
    assert!(!format!("{:?}", translate(&source).arguments).contains("node_pool"));
    source.addons = Some(Addons { has_kube_proxy: false, has_coredns: true });
    configures(&source, &["node_pool = { kube_proxy = false }"]);
    source.addons = Some(Addons { has_kube_proxy: true, has_coredns: false });
    source.configuration = parse(&CLUSTER.replace("registry.k8s.io", "images.test/k8s/")).ok();
    configures(
        &source,
        &[r#"node_pool = { network_addons = false registry = "images.test/k8s" }"#],
    );
}

#[test]
fn reports_other_fields_of_kubeadm() {
    let documents = [
        "{kind: ClusterConfiguration, encryptionAlgorithm: RSA-4096, featureGates: {RootlessControlPlane: true}, future: {field: 1},
          etcd: {local: {dataDir: /data, serverCertSANs: [a, b]}}}",
        "{kind: KubeletConfiguration, clusterDNS: [169.254.20.10], failSwapOn: false, maxPods: 200}",
    ];
    let source =
        Source { documents: documents.map(|it| parse(it).unwrap()).into(), ..cluster("", &[]) };
    let omissions = translate(&source).omissions;
    let fields: Vec<_> =
        omissions.iter().map(|it| it.split_once(" in kubeadm's ").unwrap().0).collect();
    let expected = "clusterDNS = 169.254.20.10; encryptionAlgorithm = RSA-4096; etcd.local.dataDir = /data; etcd.local.serverCertSANs = a, b; \
                    failSwapOn = false; featureGates.RootlessControlPlane = true; future.field = 1; maxPods = 200";
    let fields: std::collections::BTreeSet<_> = fields.into_iter().collect();
    assert_eq!(fields, expected.split("; ").collect());
}

#[test]
fn never_asks_for_text_of_private_keys() {
    let unread = translate(&Source { files: BTreeMap::new(), ..cluster("", &[]) }).unread;
    assert_eq!(
        ["ca", "proxy", "sa"].map(|it| unread[&format!("/host/{it}.key")]),
        [Need::Presence; 3]
    );
}

#[test]
fn translates_flags_in_any_spelling() {
    let flags = "--event_ttl 2h --enable-aggregator-routing --feature-gates=A=True --feature-gates B=0 --anonymous-auth=False \
        --service-account-issuer=https://b.test --kubelet-certificate-authority=/pki/ca.crt --tls-min-version=VersionTLS13 \
        --oidc-issuer-url=https://login.test --oidc-client-id=${x} --oidc-required-claim=a=1 --oidc-required-claim=b=2";
    configures(
        &cluster(flags, &[]),
        &[
            r#""--enable-aggregator-routing=true", "--event-ttl=2h""#,
            r#"feature_gates = { A = true B = false } tls_min_version = "1.3""#,
            r#"additional_service_account_issuers = ["https://b.test"] anonymous_paths = ["/readyz"]"#,
            "verify_kubelet_certificates = true",
            r#"audiences = ["$${x}"]"#,
            r#"required_value = "1" }, { claim = "b""#,
        ],
    );
}

#[test]
fn follows_files_of_enabled_admission_plugins() {
    let flags =
        "--admission-control-config-file=/pki/index --enable-admission-plugins=EventRateLimit";
    let index = "\u{feff}plugins:\r\n- {name: EventRateLimit, path: ./limit}\r\n- {name: PodNodeSelector, path: unused}\r\n";
    let migration = configures(
        &cluster(flags, &[("index", index), ("limit", "limits: [{qps: 7}]")]),
        &[
            r#"["DenyServiceExternalIPs"] admission = { plugins = { EventRateLimit = file("${path.module}/admission-EventRateLimit.json") } }"#,
        ],
    );
    assert!(migration.files["admission-EventRateLimit.json"].contains("\"qps\": 7"));
}

#[test]
fn blocks_clusters_that_cannot_move() {
    let check = |edit: fn(&mut Source), expected: &str| {
        let mut source = cluster("", &[]);
        edit(&mut source);
        let blockers = translate(&source).blockers.concat();
        assert!(blockers.contains(expected), "{expected}: {blockers}");
    };
    check(
        |it| drop(it.files.insert("/host/ca.key".to_owned(), Err(String::new()))),
        "seems to be external",
    );
    check(|it| it.now = rcgen::date_time_ymd(2031, 1, 1), "it expired on 2030-01-01");
    check(|it| it.pods[0].image = "a:v1.33.1".to_owned(), "1.33.1 is not supported");
    check(|it| it.pods[0].image = "a:v1.35.1".to_owned(), "Finish the upgrade");
    check(|it| it.pods[3].image = "a:3.4.1".to_owned(), "is not etcd 3.5");
    check(|it| it.pods.push(it.pods[0].clone()), "2 manifests of kube-apiserver");
    check(|it| it.configuration = parse("{}").ok(), "has no `controlPlaneEndpoint`");
    check(
        |it| it.configuration = parse("controlPlaneEndpoint: 10.0.0.1:6443").ok(),
        "is a control plane host",
    );
    check(
        |it| *it = cluster("--service-account-key-file=/pki/sa.pub", &[]),
        "2 service account keys",
    );
    check(
        |it| *it = cluster("--etcd-servers-overrides=/pods#https://e", &[]),
        "second etcd cluster",
    );
    check(
        |it| {
            *it = cluster(
                "--encryption-provider-config=/pki/e",
                &[("e", "resources: [{resources: [pods], providers: [kms: {}]}]")],
            );
        },
        "provider kms and the encryption of pods",
    );
}

#[test]
fn reports_what_is_not_carried_over() {
    let mut source = cluster(
        "--token-auth-file=/pki/t --tracing-config-file=/t --authorization-mode=Webhook",
        &[],
    );
    source.pods[0].environment.insert("HTTPS_PROXY".to_owned(), "http://a:hunter2@p".to_owned());
    source.pods[2].flags.remove("kubeconfig");
    source.pods[3] = pod("kube-vip", "v1", "");
    source.extensions =
        parse("[{spec: {service: {}}}, {webhooks: [{clientConfig: {service: {}}}]}]").unwrap();
    let report = configures(&source, &[]).report(&source);
    for expected in [
        "--token-auth-file is not allowed",
        "--tracing-config-file=/t of kube-apiserver: the file is not copied",
        "--authorization-mode=Node,RBAC,Webhook",
        "The variable HTTPS_PROXY",
        "The mount /pki of kube-scheduler",
        "--kubeconfig of kube-scheduler on cp1",
        "kube-vip needs",
        "The route to the aggregated API",
        "`failurePolicy` to `Ignore`",
        "etcd: it is external",
    ] {
        assert!(report.contains(expected), "{expected}: {report}");
    }
    assert!(!format!("{:?}", translate(&source)).contains("hunter2"));
}

#[test]
fn permits_only_safe_cutovers() {
    let pods = cluster("", &[]).pods;
    assert_eq!(still_running("a", &[], &pods[3..]), [""; 0]);
    assert_eq!(
        still_running("a", &["kube-apiserver".to_owned()], &pods[2..]),
        ["kube-apiserver runs on a", "a has the manifest kube-scheduler.yaml"]
    );
    assert_eq!(check_snapshot(Ok(Some(7)), Ok(Some(7))), Ok(()));
    assert_eq!(check_snapshot(Ok(None), Ok(None)), Err(Obstacle::NotRestored));
    assert_eq!(
        check_snapshot(Ok(Some(8)), Ok(Some(7))),
        Err(Obstacle::OtherSnapshot { old: 8, new: 7 })
    );
    assert_eq!(
        check_snapshot(Err(String::new()), Ok(Some(7))),
        Err(Obstacle::Uncompared(String::new()))
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn passes_on_or_reports_every_flag(name in "x[a-z-]{8}", value in "/?[!-~é]{0,12}") {
        let migration = translate(&cluster(&format!("--{name}={value}"), &[]));
        let is_passed = format!("{:?}", migration.arguments).contains(&name);
        prop_assert_ne!(is_passed, migration.omissions.concat().contains(&name));
    }
}
