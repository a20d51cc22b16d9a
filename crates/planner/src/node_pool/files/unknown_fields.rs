//! The fields of a user's configuration that the kubelet or containerd would ignore.

use serde_json::{Map, Value};

use super::top_level_keys::KEYS;
use crate::control_plane::{Case, UnknownField, find_unlisted, kubelet_fields};

const CRI: &str = "io.containerd.grpc.v1.cri";

/// The keys of the CRI plugin in configuration version 2, from `cri/config/config.go` of containerd 1.7 and 2.3.
const CRI_KEYS: &str = "
    cdi_spec_dirs cni.bin_dir cni.bin_dirs cni.conf_dir cni.conf_template cni.ip_pref cni.max_conf_num cni.setup_serially
    cni.use_internal_loopback containerd.default_runtime containerd.default_runtime_name containerd.disable_snapshot_annotations
    containerd.discard_unpacked_layers containerd.ignore_blockio_not_enabled_errors containerd.ignore_rdt_not_enabled_errors
    containerd.no_pivot containerd.runtimes.*.base_runtime_spec containerd.runtimes.*.cgroup_writable containerd.runtimes.*.cni_conf_dir
    containerd.runtimes.*.cni_max_conf_num containerd.runtimes.*.container_annotations containerd.runtimes.*.io_type
    containerd.runtimes.*.options containerd.runtimes.*.pod_annotations containerd.runtimes.*.privileged_without_host_devices
    containerd.runtimes.*.privileged_without_host_devices_all_devices_allowed containerd.runtimes.*.runtime_engine
    containerd.runtimes.*.runtime_path containerd.runtimes.*.runtime_root containerd.runtimes.*.runtime_type
    containerd.runtimes.*.sandbox_mode containerd.runtimes.*.sandboxer containerd.runtimes.*.snapshotter containerd.snapshotter
    containerd.untrusted_workload_runtime device_ownership_from_security_context disable_apparmor disable_cgroup
    disable_hugetlb_controller disable_proc_mount disable_tcp_service drain_exec_sync_io_timeout enable_cdi enable_criu
    enable_experimental_restore_via_create enable_selinux enable_tls_streaming enable_unprivileged_icmp enable_unprivileged_ports
    ignore_deprecation_warnings ignore_image_defined_volumes image_decryption.key_model image_pull_progress_timeout
    image_pull_with_sync_fs max_concurrent_downloads max_container_log_line_size netns_mounts_under_state_dir registry.auths
    registry.config_path registry.configs registry.headers registry.mirrors restrict_oom_score_adj sandbox_image selinux_category_range
    stats_collect_period stats_retention_period stream_idle_timeout stream_server_address stream_server_port systemd_cgroup
    tolerate_missing_hugetlb_controller unset_seccomp_profile x509_key_pair_streaming";

/// Returns the fields that the kubelet of this minor version does not know.
pub fn unknown_to_kubelet(config: Map<String, Value>, minor: u16) -> Vec<UnknownField> {
    find_unlisted(&config.into(), &kubelet_fields(minor), Case::Exact)
}

/// Returns the keys that containerd does not know in the table of its CRI plugin, which `config` continues. Text that is not TOML has
/// none: containerd refuses it.
pub fn unknown_to_containerd(config: &str) -> Vec<UnknownField> {
    let document: Value =
        toml::from_str(&format!("[plugins.{CRI:?}]\n{config}")).unwrap_or_default();
    // Top-level keys have a message of their own.
    let known: Vec<_> = CRI_KEYS.split_whitespace().chain(KEYS).collect();
    find_unlisted(&document["plugins"][CRI], &known, Case::Ignored)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn text(found: &[UnknownField]) -> String {
        found.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn names_fields_of_kubelet() {
        let cases = [
            (
                json!({"maxPods": 200, "featureGates": {"A": true}, "logging": {"format": "json"}}),
                34,
                "",
            ),
            (
                json!({"maxpods": 200}),
                34,
                "the document has the unknown field \"maxpods\": write `maxPods`",
            ),
            (
                json!({"reservedMemory": [{"node": 0}]}),
                34,
                "reservedMemory[0] has the unknown field \"node\"",
            ),
            (
                json!({"defaultPodSysctls": {}}),
                36,
                "the document has the unknown field \"defaultPodSysctls\"",
            ),
            (json!({"defaultPodSysctls": {}}), 37, ""),
        ];
        for (config, minor, expected) in cases {
            let config = config.as_object().unwrap().clone();
            assert_eq!(text(&unknown_to_kubelet(config, minor)), expected);
        }
    }

    #[test]
    fn names_keys_of_containerd() {
        let runtime = format!("[plugins.{CRI:?}.containerd.runtimes.kata]\n");
        let cases = [
            ("enable_cdi = true\n[debug]\nlevel = 'warn'".to_owned(), ""),
            (
                "enable-cdi = true".to_owned(),
                "the document has the unknown field \"enable-cdi\": write `enable_cdi`",
            ),
            (format!("{runtime}runtime_type = 'a'\noptions = {{ A = 1 }}"), ""),
            (
                format!("{runtime}type = 'a'"),
                "containerd.runtimes.kata has the unknown field \"type\"",
            ),
        ];
        for (config, expected) in cases {
            assert_eq!(text(&unknown_to_containerd(&config)), expected);
        }
    }
}
