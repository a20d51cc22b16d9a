//! Tests of the validation and the plan of a node pool.

mod fault_injection;

use serde_json::{Value as Json, json};
use tfplugin::api::Planning;
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model::configured;
use tfplugin::value::Value;

use super::model::NodePoolModel;
use super::model::runtime::RuntimeModel;
use super::*;
use crate::lifecycle::host_resource::{Converges as _, OnHosts};
use crate::lifecycle::recorded_config::applied;
use crate::tests::plans::{self, edited, expect, planned};

fn pool(edit: &Json) -> Json {
    let nodes = json!({ "w1": { "host": { "address": "10.0.0.31" } } });
    let pool =
        json!({ "name": "workers", "control_plane": "?", "version": "1.34.4", "nodes": nodes });
    edited(pool, edit)
}

fn node(edit: &Json) -> Json {
    json!({ "nodes": { "w1": edited(json!({ "host": { "address": "10.0.0.31" } }), edit) } })
}

fn runtime(runtime: &Json) -> Json {
    json!({ "container_runtime": runtime })
}

fn hub(registry: &Json) -> Json {
    runtime(&json!({ "registries": { "docker.io": registry } }))
}

fn login(edit: &Json) -> Json {
    hub(&edited(
        json!({ "username": "pull", "password_wo": "hunter2", "password_wo_version": 1 }),
        edit,
    ))
}

fn flag(flag: &str) -> Json {
    json!({ "kubelet": { "extra_args": [flag] } })
}

fn taint(key: &str) -> Json {
    json!({ "key": key, "effect": "NoSchedule" })
}

async fn plan(
    prior: Option<&Json>,
    edit: &Json,
) -> (Diagnostics, Option<Planning<OnHosts<NodePool>>>) {
    let prior = prior.map(|it| plans::applied::<NodePoolModel>(&pool(it), |_| {}));
    planned(&OnHosts(NodePool), &pool(edit), prior, PrivateState::default()).await
}

/// Returns the CA of a registry as the nodes get it, or `None` if it is refused.
pub(crate) fn registry_ca(text: &str) -> Option<String> {
    let model: NodePoolModel = plans::checked(&pool(&hub(&json!({ "ca_certificate": text }))))?;
    model.container_runtime.or_default().settings().registries.remove("docker.io")?.ca
}

#[tokio::test]
async fn warns_of_unknown_keys() {
    let (found, _) = plan(None, &runtime(&json!({ "config": "enablecdi = true" }))).await;
    assert!(found.iter().any(|it| it.detail().contains("write `enable_cdi`")), "{found:?}");
}

#[tokio::test]
async fn refuses_pool_that_fits_no_record() {
    let labels: serde_json::Map<_, _> =
        (0..40).map(|it| (format!("l{it}"), Json::from("v".repeat(60)))).collect();
    let node = |it: u32| {
        let host = json!({ "address": format!("10.0.{}.{}", it / 200, 1 + it % 200) });
        (format!("w{it}"), json!({ "host": host, "labels": labels }))
    };
    let edit = json!({ "nodes": (0..400).map(node).collect::<serde_json::Map<_, _>>() });
    expect(&plan(None, &edit).await.0, &json!({}), "nodes", "is too large");
}

#[tokio::test]
async fn accepts_valid_and_unknown_settings() {
    for edit in [
        node(
            &json!({ "labels": { "disk": "ssd" }, "taints": [taint("a")], "provider_id": "aws:///a/i-1" }),
        ),
        node(&json!({ "labels": "?", "taints": "?", "provider_id": "?" })),
        json!({ "cloud_provider": "external", "startup_taints": [taint("a")], "taints": [taint("b")] }),
        flag("--image-credential-provider-config=/etc/a b.yaml"),
        runtime(
            &json!({ "version": "?", "runc_version": "1.4.3", "proxy": "?", "registries": "?" }),
        ),
        runtime(
            &json!({ "proxy": { "url": "http://[fd00::5]:3128/", "no_proxy": [".a.test", "10.0.0.0/8"] } }),
        ),
        runtime(&json!({ "registries": { "_default": { "mirrors": "?" }, "10.0.0.5:5000": {} } })),
        runtime(&json!({ "config": "# [plugins.cri.registry.mirrors.a]" })),
        hub(&json!({ "mirrors": ["http://10.0.0.5:5000", "https://a.test/v2/hub"] })),
        login(&json!({ "mirrors": ["https://a.test"] })),
        login(&json!({ "password_wo": "?" })),
    ] {
        let (found, _) = plan(None, &edit).await;
        assert!(!found.has_errors(), "{edit}: {found:?}");
    }
}

#[tokio::test]
async fn refuses_invalid_node_settings() {
    let machine =
        |address: &str| json!({ "host": { "address": address }, "provider_id": "hcloud://1" });
    let twins = json!({ "nodes": { "a": machine("10.0.0.1"), "b": machine("10.0.0.2") } });
    let cloud = taint("node.cloudprovider.kubernetes.io/uninitialized");
    for (edit, path, words) in [
        (
            node(&json!({ "labels": { "a": "b c" } })),
            r#"nodes["w1"].labels["a"]"#,
            "Invalid node label",
        ),
        (
            node(&json!({ "taints": [taint("a"), taint("a")] })),
            r#"nodes["w1"].taints[1]"#,
            "An earlier taint",
        ),
        (node(&json!({ "provider_id": "a b" })), r#"nodes["w1"].provider_id"#, "without spaces"),
        (twins, r#"nodes["b"].provider_id"#, "a has the same"),
        (json!({ "taints": [cloud] }), "taints[0]", "`cloud_provider"),
        (
            json!({ "taints": [taint("a")], "startup_taints": [taint("a")] }),
            "startup_taints[0]",
            "put it back",
        ),
        (json!({ "cloud_provider": "aws" }), "cloud_provider", "external"),
        (flag("--node_ip=10.0.0.1"), "kubelet.extra_args[0]", "use the node's `address`"),
        (flag("--anonymous-auth"), "kubelet.extra_args[0]", "conflicts with a setting"),
        (flag("--anonymous-auth=false"), "kubelet.extra_args[0]", "already has"),
        (flag("--v 2"), "kubelet.extra_args[0]", "as one item"),
        (flag("--v=2\nUser=x"), "kubelet.extra_args[0]", "line breaks"),
        (flag("--"), "kubelet.extra_args[0]", "as one item"),
    ] {
        expect(&plan(None, &edit).await.0, &edit, path, words);
    }
}

#[tokio::test]
async fn refuses_invalid_runtime_settings() {
    let proxy = |url: &str| runtime(&json!({ "proxy": { "url": url } }));
    let named = |name: &str| runtime(&json!({ "registries": { name: {} } }));
    let mirror = |url: &str| login(&json!({ "mirrors": ["https://a.test", url] }));
    let list = runtime(&json!({ "proxy": { "url": "http://a", "no_proxy": ["a,b"] } }));
    let second = r#"registries["docker.io"].mirrors[1]"#;
    for (edit, path, words) in [
        (runtime(&json!({ "runc_version": "1.4.3" })), "runc_version", "downloads a release"),
        (proxy("http://me:hunter2@10.0.0.5:3128"), "proxy.url", "systemctl show"),
        (proxy("10.0.0.5:3128"), "proxy.url", "Use a URL"),
        (proxy("http://a:70000"), "proxy.url", "Use a URL"),
        (list, "proxy.no_proxy[0]", "its own item"),
        (named("../../etc"), r#"registries["../../etc"]"#, "Invalid registry name"),
        (named(".."), r#"registries[".."]"#, "Invalid registry name"),
        (named("library"), r#"registries["library"]"#, "Invalid registry name"),
        (named("_default"), r#"registries["_default"].mirrors"#, "Set `mirrors`"),
        (mirror("https://me:hunter2@b.test"), second, "Use a URL"),
        (mirror("https://b.test/\"]"), second, "Use a URL"),
        (mirror("https://a.test"), second, "same URL"),
        (mirror("http://b.test"), second, "unencrypted"),
        (login(&json!({ "username": null })), r#"registries["docker.io"].username"#, "no value"),
        (
            login(&json!({ "password_wo": "" })),
            r#"registries["docker.io"].password_wo"#,
            "no value",
        ),
        (
            login(&json!({ "password_wo_version": null })),
            r#"registries["docker.io"].password_wo_version"#,
            "no value",
        ),
    ] {
        let (found, _) = plan(None, &edit).await;
        expect(&found, &edit, &format!("container_runtime.{path}"), words);
        assert!(!format!("{found:?}").contains("hunter2"), "{edit}");
    }
}

#[tokio::test]
async fn refuses_mirrors_in_config_only_when_new() {
    let edit = runtime(
        &json!({ "config": r#"[plugins."io.containerd.grpc.v1.cri".registry.mirrors."docker.io"]"# }),
    );
    for prior in [None, Some(&json!({}))] {
        expect(&plan(prior, &edit).await.0, &edit, "container_runtime.config", "Move the mirrors");
    }
    assert!(!plan(Some(&edit), &edit).await.0.has_errors());
}

#[tokio::test]
async fn refuses_top_level_key_of_containerd_only_when_changed() {
    let config = |text: &str| runtime(&json!({ "config": text }));
    let edit = config("root = '/data/containerd'");
    for prior in [None, Some(&json!({})), Some(&config("root = '/srv'"))] {
        expect(&plan(prior, &edit).await.0, &edit, "container_runtime.config", "ignores `root`");
    }
    for planned in [&edit, &config("enable_cdi = true\nroot = '/data/containerd'")] {
        let (found, _) = plan(Some(&edit), planned).await;
        let titles: Vec<_> = found.iter().map(tfplugin::diagnostics::Diagnostic::summary).collect();
        assert_eq!(titles, ["A top-level key of containerd has no effect"]);
        assert!(!found.has_errors());
    }
}

#[tokio::test]
async fn passes_password_only_to_hosts() {
    let change = plan(None, &login(&json!({}))).await.1.unwrap();
    let password = |model: &NodePoolModel| {
        let mut registries = model.container_runtime.or_default().settings().registries;
        registries.remove("docker.io").unwrap().credentials.unwrap().password
    };
    assert_eq!(password(&change.planned), None);
    let model = NodePool::with_secrets(&change.planned, &change.config);
    assert_eq!(password(&model).as_deref(), Some("hunter2"));
    let record = Json::Object(applied(&model));
    let debug = format!("{model:?} {:?}", model.container_runtime.or_default().settings());
    assert!(!format!("{record} {debug}").contains("hunter2"));

    // An import reads the record, which has the user name and the version but no password.
    let imported: RuntimeModel = configured(&record["container_runtime"]).unwrap();
    assert_eq!(Value::Known(imported), change.planned.container_runtime);
}

#[test]
fn finds_settings_that_need_restart() {
    let model = |edit: &Json| plans::applied::<NodePoolModel>(&pool(edit), |_| {}).0;
    let before = model(&json!({})).restart_settings();
    for (edit, restarts) in [
        (login(&json!({})), false),
        (json!({ "kubelet": { "extra_args": [] }, "container_runtime": {} }), false),
        (json!({ "startup_taints": [taint("a")] }), false),
        (flag("--v=2"), true),
        (json!({ "cloud_provider": "external" }), true),
        (runtime(&json!({ "proxy": { "url": "http://a" } })), true),
        (runtime(&json!("?")), true),
    ] {
        assert_eq!(model(&edit).restart_settings() != before, restarts, "{edit}");
    }
}

#[tokio::test]
async fn says_that_long_plan_is_incomplete() {
    let node = |it| (format!("w{it}"), json!({ "host": { "address": format!("10.0.1.{it}") } }));
    for (count, is_complete) in [(10, true), (100, false)] {
        let nodes: serde_json::Map<_, _> = (1..=count).map(node).collect();
        let upgraded = json!({ "nodes": nodes, "version": "1.34.5" });
        let steps = plan(Some(&json!({ "nodes": nodes })), &upgraded).await.1.unwrap().steps;
        assert_eq!(
            steps.last().unwrap().ends_with("the remaining nodes"),
            !is_complete,
            "{steps:?}"
        );
    }
}
