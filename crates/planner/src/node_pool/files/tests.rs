//! Tests of the units and configuration files.

use formats::service::render_proxy_exceptions;

use super::*;

/// Includes a file that the release which introduced pools has written to the node `w1`.
macro_rules! released {
    ($path:literal) => {
        (
            $path,
            include_str!(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/../../tests/fixtures/released/4156378d/hosts/w1",
                $path
            )),
        )
    };
}

const RELEASED: [(&str, &str); 6] = [
    released!("/etc/kubelet/ca.crt"),
    released!("/etc/sysctl.d/90-kubelet.conf"),
    released!("/etc/kubelet/config.json"),
    released!("/etc/kubelet/containerd.toml"),
    released!("/etc/systemd/system/containerd.service"),
    released!("/etc/systemd/system/kubelet.service"),
];

/// The inputs of the rendering.
struct Node {
    settings: Settings,
    cluster: ClusterSettings,
    host: HostSettings,
}

type Edit = fn(&mut Node);

impl Node {
    /// Returns the settings of the released node after an edit.
    fn with(edit: Edit) -> Self {
        let version = Version::new(34, 4);
        let kubelet = json!({
            "cgroupDriver": "cgroupfs", "evictionHard": { "memory.available": "100Mi" },
            "imageGCHighThresholdPercent": 100, "nodeStatusUpdateFrequency": "4s",
        });
        let config = "restrict_oom_score_adj = true".to_owned();
        let mut node = Self {
            settings: Settings {
                version,
                kubelet: kubelet.as_object().unwrap().clone(),
                kubelet_arguments: Vec::new(),
                has_cloud_provider: false,
                api_proxy: None,
                runtime: Runtime { config, ..Runtime::default() },
                registry: "registry.k8s.io".to_owned(),
            },
            cluster: ClusterSettings {
                emulated: None,
                name: "prod".to_owned(),
                version,
                endpoint: "10.77.0.200:6443".to_owned(),
                ca: RELEASED[0].1.to_owned(),
                service_cidrs: vec!["10.96.0.0/12".parse().unwrap()],
                pod_cidrs: vec!["10.244.0.0/16".parse().unwrap()],
                domain: "cluster.local".to_owned(),
                controller_arguments: Vec::new(),
            },
            host: HostSettings {
                name: "w1".parse().unwrap(),
                address: [10, 77, 0, 11].into(),
                binaries: "/usr/local/lib/ha".to_owned(),
            },
        };
        edit(&mut node);
        node
    }

    fn start_settings(&self) -> StartSettings {
        self.settings.start_settings(&self.cluster, &self.host, false)
    }

    fn file(&self, path: &str) -> String {
        let files = self.settings.files(&self.cluster, &self.host, false, Family::Debian);
        files.into_iter().find(|it| it.0 == path).unwrap().1
    }
}

fn set_proxy(node: &mut Node) {
    let no_proxy = vec![".corp.test".to_owned()];
    node.settings.runtime.proxy = Some(Proxy { url: "http://10.0.0.5:3128".to_owned(), no_proxy });
}

fn set_release(node: &mut Node) {
    node.settings.runtime.version = Some("2.3.4".to_owned());
}

#[test]
fn copies_release_of_plugins_where_no_package_has_them() {
    let (node, release) =
        (Node::with(|_| {}), "/usr/local/lib/ha/cni-plugins/1.9.1/.\" /opt/cni/bin");
    for (family, is_copied) in [(Family::RedHat, false), (Family::RedHat10, true)] {
        let unit = units::runtime(&node.settings.runtime, &node.cluster, &node.host, family);
        assert_eq!(unit.contains(release), is_copied, "{unit}");
    }
}

#[test]
fn persists_kernel_values_that_kubelet_only_checks() {
    let edits: [Edit; 2] = [
        |it| drop(it.settings.kubelet.insert("protectKernelDefaults".to_owned(), true.into())),
        |it| it.settings.kubelet_arguments = vec!["--protect-kernel-defaults=true".to_owned()],
    ];
    for edit in edits {
        assert!(Node::with(edit).file(paths::SYSCTL).contains("\nvm.overcommit_memory = 1\n"));
    }
    assert_eq!(Node::with(|_| {}).file(paths::SYSCTL), RELEASED[1].1);
}

#[test]
fn selects_only_settings_that_need_restart() {
    let cases: [(bool, Edit); 8] = [
        (true, set_release),
        (true, set_proxy),
        (true, |it| it.settings.kubelet_arguments = vec!["--v=2".to_owned()]),
        (true, |it| it.settings.has_cloud_provider = true),
        (true, |it| it.settings.runtime.tools.runc = Some("1.4.3".to_owned())),
        (true, |it| it.settings.runtime.tools.cni_plugins = Some("1.9.1".to_owned())),
        (true, |it| it.cluster.endpoint = "api.test:6443".to_owned()),
        (false, |it| {
            it.settings.runtime.registries = [("a.test".to_owned(), Registry::default())].into();
        }),
    ];
    let before = Node::with(|_| {}).start_settings();
    for (at, (restarts, edit)) in cases.into_iter().enumerate() {
        assert_eq!(Node::with(edit).start_settings() != before, restarts, "case {at}");
    }
}

#[test]
fn prefers_releases_to_packages() {
    let unit = Node::with(|it| {
        set_release(it);
        it.settings.runtime.tools.runc = Some("1.4.0".to_owned());
        it.settings.runtime.tools.cni_plugins = Some("1.9.0".to_owned());
    })
    .file(paths::RUNTIME_UNIT);
    for text in [
        "\nEnvironment=\"PATH=/usr/local/lib/ha/containerd/2.3.4:/usr/local/lib/ha/runc/1.4.0:/usr/local/sbin:",
        " /opt/cni/bin\nExecStartPre=-cp -rfL \"/usr/local/lib/ha/cni-plugins/1.9.0/.\" /opt/cni/bin\nExecStart=\"/usr/local/lib/ha/containerd/2.3.4/containerd\" --config ",
    ] {
        assert!(unit.contains(text), "{unit}");
    }
    let unit = Node::with(|_| {}).file(paths::RUNTIME_UNIT);
    assert!(!unit.contains("Environment=") && !unit.contains("/usr/local/lib/ha"), "{unit}");
    assert!(with_shims_killed_on_stop(&unit).contains("KillMode=mixed\nTimeoutStopSec=10s\n"));
}

#[test]
fn requires_modules_that_node_has_had() {
    let unit = Node::with(|_| {}).file(paths::RUNTIME_UNIT);
    let modprobe = unit.lines().find(|it| it.contains("modprobe")).unwrap();
    assert!(modprobe.contains(" nf_conntrack") && modprobe.contains(" br_netfilter"), "{unit}");
    let lines = "
ExecStartPre=test -e /proc/sys/net/bridge/bridge-nf-call-iptables -o ! -e /etc/kubelet/needs-br_netfilter
ExecStartPre=-cp /proc/sys/net/bridge/bridge-nf-call-iptables /etc/kubelet/needs-br_netfilter
";
    assert!(unit.contains(lines), "{unit}");
}

#[test]
fn chooses_client_of_running_containerd() {
    let installed = ["1.7.30", "2.3.4", "2.3.40"].map(str::to_owned);
    let (package, release) = (Node::with(|_| {}), Node::with(set_release));
    for (node, expected) in [(package, None), (release, Some("2.3.4"))] {
        let directory = expected.map(|it| format!("/usr/local/lib/ha/containerd/{it}/"));
        let program = format!("ExecStart={}containerd ", directory.unwrap_or_default());
        let of_first_release = RELEASED[4].1.replace("ExecStart=containerd ", &program);
        for unit in [node.file(paths::RUNTIME_UNIT), of_first_release] {
            for configured in [None, Some("1.7.30"), Some("2.3.40")] {
                assert_eq!(release_of_client(&unit, &installed, configured), expected, "{unit}");
            }
        }
    }
    assert_eq!(release_of_client("", &installed, Some("1.7.30")), Some("1.7.30"));
    assert_eq!(release_of_client("", &installed, Some("2.4.0")), Some("2.3.40"));
    assert_eq!(release_of_client("", &[], None), None);
}

#[test]
fn exempts_cluster_from_proxy() {
    let node = Node::with(|it| {
        set_proxy(it);
        it.cluster.endpoint = "[fd00::1]:6443".to_owned();
    });
    let lines = r#"
Environment="HTTP_PROXY=http://10.0.0.5:3128"
Environment="HTTPS_PROXY=http://10.0.0.5:3128"
Environment="NO_PROXY=localhost,127.0.0.0/8,::1,10.77.0.11,fd00::1,10.96.0.0/12,10.244.0.0/16,.svc,.cluster.local,.corp.test"
"#;
    assert!(node.file(paths::RUNTIME_UNIT).contains(lines));
    assert!(!node.file(paths::KUBELET_UNIT).contains("10.0.0.5"));
    assert!(!node.file(paths::RUNTIME_UNIT).contains("inherited proxy"));
}

#[test]
fn keeps_hostile_text_in_one_word() {
    const HOSTILE: &str = "%n $HOME \" ; \\\nUser=x";
    let node = Node::with(|it| {
        it.settings.has_cloud_provider = true;
        it.settings.kubelet_arguments = vec![format!("--a={HOSTILE}"), ";".to_owned()];
        it.settings.runtime.proxy = Some(Proxy { url: HOSTILE.to_owned(), no_proxy: Vec::new() });
    });
    let words = r#" --cloud-provider=external "--a=%%n $$HOME \" ; \\\nUser=x" ";""#;
    assert!(node.file(paths::KUBELET_UNIT).contains(&format!("{words}\n")));
    let line = r#"Environment="HTTP_PROXY=%%n $HOME \" ; \\\nUser=x""#;
    assert!(node.file(paths::RUNTIME_UNIT).lines().any(|it| it == line));
}

#[test]
fn adds_only_proxy_exceptions_to_released_kubelet_unit() {
    let added = render_proxy_exceptions("kubelet", "0.0.0.0/0,::/0,.svc,10.77.0.200");
    let expected = RELEASED[5].1.replace("LimitCORE=0\n", &format!("LimitCORE=0\n{added}\n"));
    assert_eq!(Node::with(|_| {}).file(paths::KUBELET_UNIT), expected);
}

#[test]
fn keeps_default_eviction_thresholds() {
    const MERGE: &str = "mergeDefaultEvictionSettings";
    let cases: [(Value, Edit); 3] = [
        (true.into(), |_| {}),
        (Value::Null, |it| it.settings.kubelet.clear()),
        (false.into(), |it| it.settings.kubelet.extend([(MERGE.to_owned(), false.into())])),
    ];
    for (expected, edit) in cases {
        let config: Value = Node::with(edit).file(paths::KUBELET_CONFIG).parse().unwrap();
        assert_eq!(config[MERGE], expected);
    }
}
