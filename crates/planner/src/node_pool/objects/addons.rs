//! Manifests of kube-proxy and CoreDNS. They use kubeadm's names and labels, which other tools expect.

use serde_json::{Value, json};

use super::node::ZONE_LABEL;
use super::{
    KUBECONFIG, Object, PROXY_SETTINGS, SYSTEM, binding, config_map, grant, joined, kubeconfig,
};
use crate::control_plane::Version;
use crate::node_pool::ClusterSettings;
use crate::node_pool::desired::addon_versions::{ANNOTATION, AddonVersions, FIRST_COREDNS};

/// The name, number and protocol of each port of CoreDNS.
const COREDNS_PORTS: [(&str, u16, &str); 3] =
    [("dns", 53, "UDP"), ("dns-tcp", 53, "TCP"), ("metrics", 9153, "TCP")];
/// The limit of open queries to the upstream servers. Without it, a slow upstream makes CoreDNS run out of memory.
const FORWARD_LIMIT: &str = " {\n        max_concurrent 1000\n    }";

/// Returns the objects of kube-proxy and CoreDNS, each marked with whether this pool wants it installed.
pub fn addons(
    cluster: &ClusterSettings,
    pool: &str,
    (registry, versions): (&str, &AddonVersions),
    has_proxy: bool,
    has_dns: bool,
) -> Vec<Object> {
    let proxy = kube_proxy(cluster, registry, versions.kube_proxy)
        .into_iter()
        .map(|it| it.owned(pool, has_proxy));
    proxy
        .chain(
            coredns(cluster, registry, &versions.coredns)
                .into_iter()
                .map(|it| it.owned(pool, has_dns)),
        )
        .collect()
}

/// Returns a service account, and a list of RBAC subjects that refers to it.
fn account(name: &str) -> (Object, Value) {
    (
        Object::new("v1", "ServiceAccount", (SYSTEM, name), json!({})),
        json!([{ "kind": "ServiceAccount", "namespace": SYSTEM, "name": name }]),
    )
}

/// Returns the body of a workload. Its pod template carries the digest of `config`, so a configuration change replaces the pods.
fn workload(app: &str, config: &Object, pod: &Value) -> Value {
    let labels = json!({ "k8s-app": app });
    json!({
        "metadata": { "labels": labels },
        "spec": {
            "selector": { "matchLabels": labels },
            "template": {
                "metadata": { "labels": labels, "annotations": config.digest_annotation() },
                "spec": pod,
            },
        },
    })
}

fn kube_proxy(cluster: &ClusterSettings, registry: &str, version: Version) -> Vec<Object> {
    let (at, (account, subjects)) = ((SYSTEM, "kube-proxy"), account("kube-proxy"));
    let user = json!({ "tokenFile": "/var/run/secrets/kubernetes.io/serviceaccount/token" });
    let settings = json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "clientConnection": { "kubeconfig": "/var/lib/kube-proxy/kubeconfig.conf" },
        "clusterCIDR": joined(&cluster.pod_cidrs),
    });
    let config_of = |settings: &Value| {
        let kubeconfig = kubeconfig(cluster, Some(&user)).to_string();
        config_map(at, &json!({ PROXY_SETTINGS: format!("{settings:#}"), KUBECONFIG: kubeconfig }))
    };
    let with = |key: &str, value: Value| {
        let mut settings = settings.clone();
        settings[key] = value;
        config_of(&settings)
    };
    // Kubernetes is going to change the default mode, and kube-proxy warns since 1.37 if none is set.
    let config = with("mode", "iptables".into());
    // Earlier provider versions set no mode, and the first ones turned the conntrack limit off. The pod template keeps the digest of
    // that first ConfigMap, so that an update of the provider replaces no pod.
    let former = with("conntrack", json!({ "maxPerCore": 0 }));
    let pod = json!({
        "serviceAccountName": "kube-proxy",
        "priorityClassName": "system-node-critical",
        "hostNetwork": true,
        "nodeSelector": { "kubernetes.io/os": "linux" },
        // Cloud controller managers and network add-ons need Services before they can remove their start-up taints.
        "tolerations": [{ "operator": "Exists" }],
        "containers": [{
            "name": "kube-proxy",
            "image": format!("{registry}/kube-proxy:v{version}"),
            "command": ["/usr/local/bin/kube-proxy", "--config=/var/lib/kube-proxy/config.conf", "--hostname-override=$(NODE)"],
            "env": [{ "name": "NODE", "valueFrom": { "fieldRef": { "fieldPath": "spec.nodeName" } } }],
            // Without a CPU request, kube-proxy is starved on a busy node, and Service updates on that node lag behind.
            "resources": { "requests": { "cpu": "100m" } },
            "readinessProbe": { "httpGet": { "path": "/livez", "port": 10256 }, "periodSeconds": 2, "timeoutSeconds": 5 },
            "securityContext": { "privileged": true },
            "volumeMounts": [
                { "name": "config", "mountPath": "/var/lib/kube-proxy" },
                { "name": "lock", "mountPath": "/run/xtables.lock" },
                { "name": "modules", "mountPath": "/lib/modules", "readOnly": true },
            ],
        }],
        "volumes": [
            { "name": "config", "configMap": { "name": "kube-proxy" } },
            { "name": "lock", "hostPath": { "path": "/run/xtables.lock", "type": "FileOrCreate" } },
            { "name": "modules", "hostPath": { "path": "/lib/modules" } },
        ],
    });
    let set = Object::new("apps/v1", "DaemonSet", at, workload("kube-proxy", &former, &pod))
        .reading(&config);
    vec![
        account,
        binding(("", "kubeadm:node-proxier"), "system:node-proxier", &subjects),
        config.correcting(&former).correcting(&config_of(&settings)),
        set,
    ]
}

fn coredns(cluster: &ClusterSettings, registry: &str, version: &str) -> Vec<Object> {
    let (at, (account, subjects)) = ((SYSTEM, "coredns"), account("coredns"));
    let labels = json!({ "k8s-app": "kube-dns" });
    let config_of = |corefile: &str| config_map(at, &json!({ "Corefile": corefile }));
    let corefile = corefile(&cluster.domain);
    let config = config_of(&corefile);
    // CoreDNS reloads its file. The pod template has the digest of the file without this limit, so that adding it replaces no pod.
    let unlimited = config_of(&corefile.replace(FORWARD_LIMIT, ""));
    let spread_over = |keys: &[&str]| {
        let term = |key: &&str| json!({ "weight": 100, "podAffinityTerm": { "labelSelector": { "matchLabels": labels }, "topologyKey": key } });
        json!({ "podAntiAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": keys.iter().map(term).collect::<Vec<_>>() } })
    };
    let pod = json!({
        "serviceAccountName": "coredns",
        "priorityClassName": "system-cluster-critical",
        "dnsPolicy": "Default",
        "nodeSelector": { "kubernetes.io/os": "linux" },
        "tolerations": [
            { "key": "CriticalAddonsOnly", "operator": "Exists" },
            { "key": "node-role.kubernetes.io/control-plane", "operator": "Exists" },
        ],
        "affinity": spread_over(&["kubernetes.io/hostname"]),
        "containers": [{
            "name": "coredns",
            "image": format!("{registry}/coredns/coredns:v{version}"),
            "args": ["-conf", "/etc/coredns/Corefile"],
            "resources": { "requests": { "cpu": "100m", "memory": "70Mi" }, "limits": { "memory": "170Mi" } },
            "livenessProbe": { "httpGet": { "path": "/health", "port": 8080 }, "initialDelaySeconds": 60, "timeoutSeconds": 5 },
            "readinessProbe": { "httpGet": { "path": "/ready", "port": 8181 }, "periodSeconds": 2 },
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "readOnlyRootFilesystem": true,
                "capabilities": { "add": ["NET_BIND_SERVICE"], "drop": ["ALL"] },
            },
            "volumeMounts": [{ "name": "config", "mountPath": "/etc/coredns" }],
        }],
        "volumes": [{ "name": "config", "configMap": { "name": "coredns" } }],
    });
    let mut deployment = workload("kube-dns", &unlimited, &pod);
    deployment["spec"]["replicas"] = 2.into();
    if version != FIRST_COREDNS {
        deployment["metadata"]["annotations"][ANNOTATION] = version.into();
    }
    let mut deployment = Object::new("apps/v1", "Deployment", at, deployment).reading(&config);
    // The digest covers neither these preferences nor the ports, so that an update of the provider replaces no pod. They come with the next real change.
    let mut affinity = spread_over(&["kubernetes.io/hostname", ZONE_LABEL]);
    let is_worker =
        json!({ "key": "node-role.kubernetes.io/control-plane", "operator": "DoesNotExist" });
    let workers = json!({ "weight": 100, "preference": { "matchExpressions": [is_worker] } });
    affinity["nodeAffinity"] =
        json!({ "preferredDuringSchedulingIgnoredDuringExecution": [workers] });
    deployment.body["spec"]["template"]["spec"]["affinity"] = affinity;
    let ports_as = |field: &str| {
        COREDNS_PORTS.map(
            |(name, port, protocol)| json!({ "name": name, field: port, "protocol": protocol }),
        )
    };
    deployment.body["spec"]["template"]["spec"]["containers"][0]["ports"] =
        json!(ports_as("containerPort"));
    let service = json!({
        "metadata": { "labels": labels },
        "spec": { "clusterIP": cluster.dns_address(), "selector": labels, "ports": ports_as("port") },
    });
    // The digest does not cover these annotations either, so that an update of the provider undoes no edit of the Service.
    let mut service = Object::new("v1", "Service", (SYSTEM, "kube-dns"), service);
    service.body["metadata"]["annotations"]["prometheus.io/port"] = "9153".into();
    service.body["metadata"]["annotations"]["prometheus.io/scrape"] = "true".into();
    let budget = json!({ "maxUnavailable": 1, "unhealthyPodEvictionPolicy": "AlwaysAllow", "selector": { "matchLabels": labels } });
    let rules = json!([
        { "apiGroups": [""], "resources": ["endpoints", "services", "pods", "namespaces"], "verbs": ["list", "watch"] },
        { "apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": ["list", "watch"] },
    ]);
    let [role, binding] = grant(("", "system:coredns"), &rules, &subjects);
    vec![
        account,
        role,
        binding,
        config,
        service,
        deployment,
        Object::new("policy/v1", "PodDisruptionBudget", at, json!({ "spec": budget })),
    ]
}

fn corefile(domain: &str) -> String {
    format!(
        "\
.:53 {{
    errors
    health {{
        lameduck 5s
    }}
    ready
    kubernetes {domain} in-addr.arpa ip6.arpa {{
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
    }}
    prometheus :9153
    forward . /etc/resolv.conf{FORWARD_LIMIT}
    cache 30
    loop
    reload
    loadbalance
}}
"
    )
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::kubernetes::ConfigMap;
    use crate::kubernetes::Metadata as _;
    use crate::node_pool::objects::Change;

    const PODS: &str = "10.244.0.0/16";
    const EDITED: &str = "mode: nftables";

    pub(crate) fn cluster() -> ClusterSettings {
        ClusterSettings {
            name: "prod".to_owned(),
            version: "1.34.4".parse().unwrap(),
            emulated: None,
            endpoint: "api.example.test:6443".to_owned(),
            ca: String::new(),
            service_cidrs: vec!["10.96.0.0/12".parse().unwrap()],
            pod_cidrs: vec![PODS.parse().unwrap()],
            domain: "cluster.local".to_owned(),
            controller_arguments: Vec::new(),
        }
    }

    fn object(kind: &str, ca: &str, pods: &str) -> Object {
        let (ca, pod_cidrs) = (ca.to_owned(), vec![pods.parse().unwrap()]);
        let cluster = ClusterSettings { ca, pod_cidrs, ..cluster() };
        let versions =
            AddonVersions { kube_proxy: cluster.version, coredns: FIRST_COREDNS.to_owned() };
        let all = addons(&cluster, "a", ("registry.k8s.io", &versions), true, true);
        all.into_iter().find(|it| it.title() == format!("{kind} kube-proxy")).unwrap()
    }

    fn read(object: Object) -> ConfigMap {
        serde_json::from_value(object.body).unwrap()
    }

    /// Returns the ConfigMap of kube-proxy as released providers wrote it, with the CA "first".
    fn released() -> ConfigMap {
        let mut found = read(object("ConfigMap", "first", PODS));
        let mut settings: Value = found.data["config.conf"].parse().unwrap();
        settings["conntrack"] = json!({ "maxPerCore": 0 });
        assert_eq!(settings.as_object_mut().unwrap().remove("mode"), Some("iptables".into()));
        found.data.insert("config.conf".to_owned(), format!("{settings:#}"));
        let digest = "d2399a53e9cfb612f9527aa849e2ce1b".to_owned();
        found
            .metadata
            .annotations
            .as_mut()
            .unwrap()
            .insert("terraform-ha.io/digest".to_owned(), digest);
        found
    }

    fn edited(mut found: ConfigMap) -> ConfigMap {
        found.data.insert("config.conf".to_owned(), EDITED.to_owned());
        let kubeconfig = found.data[KUBECONFIG].replace("api.", "other.");
        found.data.insert(KUBECONFIG.to_owned(), kubeconfig);
        found
    }

    #[test]
    fn corrects_conntrack_limit_without_replacing_pods() {
        let wanted = object("ConfigMap", "first", PODS);
        assert_eq!(wanted.change(Some(&released()), false), Some(Change::Apply));
        let written = read(wanted.clone().keeping_edits(&released()));
        assert!(!written.data["config.conf"].contains("conntrack"), "{written:?}");
        assert_eq!(wanted.change(Some(&written), false), None);

        // The digest of the DaemonSet that released providers wrote.
        let set = read(object("DaemonSet", "first", PODS));
        assert_eq!(
            set.metadata.annotation("terraform-ha.io/digest"),
            Some("061f8605d5da1a7b7f97b8326507ed52")
        );
    }

    #[test]
    fn keeps_edits_when_ca_changes() {
        for found in [released(), read(object("ConfigMap", "first", PODS))].map(edited) {
            for ca in ["first", "second"] {
                let wanted = object("ConfigMap", ca, PODS);
                assert_eq!(read(wanted.clone().keeping_edits(&found)), edited(read(wanted)));
            }
        }
    }

    #[test]
    fn keeps_edited_settings_when_cluster_changes() {
        let config_of = |cluster: &ClusterSettings| {
            let mut all = kube_proxy(cluster, "registry.k8s.io", cluster.version).into_iter();
            all.find(|it| it.title() == "ConfigMap kube-proxy").unwrap()
        };
        let settings = |ranges: &str| format!("# Ours.\n{EDITED}\nclusterCIDR: {ranges}\n");
        let first = ClusterSettings { ca: "first".to_owned(), ..cluster() };
        let moved = ClusterSettings { endpoint: "10.0.0.9:6443".to_owned(), ..first.clone() };
        let mut dual = first.clone();
        dual.pod_cidrs.push("fd00:1::/56".parse().unwrap());
        for (cluster, before, after) in [
            (&moved, PODS, PODS),
            (&dual, PODS, "10.244.0.0/16,fd00:1::/56"),
            (&dual, "10.0.0.0/8", "10.0.0.0/8"),
        ] {
            let mut found = read(config_of(&first));
            found.data.insert(PROXY_SETTINGS.to_owned(), settings(before));
            let written = config_of(cluster).merged_with(&Value::Null, &found);
            assert_eq!(written.edit, None);
            let data = read(written).data;
            assert_eq!(data[PROXY_SETTINGS], settings(after));
            assert_eq!(data[KUBECONFIG], read(config_of(cluster)).data[KUBECONFIG]);
        }
        // An edited kubeconfig is still replaced, and the plan says so.
        let written = config_of(&dual).merged_with(&Value::Null, &edited(read(config_of(&first))));
        assert!(written.edit.is_some_and(|it| it.to_string().contains(KUBECONFIG)));
    }

    #[test]
    fn keeps_edited_corefile_when_own_one_changes() {
        let wanted = |domain: &str| {
            let cluster = ClusterSettings { domain: domain.to_owned(), ..cluster() };
            let mut all = coredns(&cluster, "registry.k8s.io", FIRST_COREDNS).into_iter();
            all.find(|it| it.title() == "ConfigMap coredns").unwrap()
        };
        let over = |found: &ConfigMap| wanted("b.test").merged_with(&Value::Null, found);
        let mut found = read(wanted("a.test"));
        assert_eq!((over(&found).body, over(&found).edit), (wanted("b.test").body, None));

        found.data.get_mut("Corefile").unwrap().push_str("import custom/*\n");
        let written = over(&found);
        let warning = written.edit.clone().unwrap().to_string();
        assert!(warning.contains("- import custom/*\n+ kubernetes b.test"), "{warning}");
        let written = read(written);
        assert_eq!(written.data, found.data);
        assert_eq!(read(over(&written)).data, found.data);
    }

    #[test]
    fn gives_coredns_limit_ports_and_annotations_of_kubeadm() {
        let all = coredns(&cluster(), "registry.k8s.io", FIRST_COREDNS);
        let body = |title: &str| &all.iter().find(|it| it.title() == title).unwrap().body;
        let corefile = body("ConfigMap coredns")["data"]["Corefile"].as_str().unwrap();
        assert!(corefile.contains("resolv.conf {\n        max_concurrent 1000\n    }\n"));
        let container = &body("Deployment coredns")["spec"]["template"]["spec"]["containers"][0];
        let metrics = json!({ "name": "metrics", "containerPort": 9153, "protocol": "TCP" });
        assert_eq!(container["ports"][2], metrics);
        let annotations = &body("Service kube-dns")["metadata"]["annotations"];
        assert_eq!(annotations["prometheus.io/scrape"], "true");
    }

    #[test]
    fn lets_kube_proxy_tolerate_every_taint() {
        let set = object("DaemonSet", "first", PODS).body;
        let tolerations = &set["spec"]["template"]["spec"]["tolerations"];
        assert_eq!(*tolerations, json!([{ "operator": "Exists" }]));
    }
}
