//! Plans of the module with inputs from other resources: sensitive values, unknown values and dependencies. The plans are the first of
//! their configuration, so they contact no host.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;

use harness::directory::Directory;
use harness::engine::Engine;
use harness::paths::repository;
use harness::versions::{KUBERNETES, fill, minor};
use serde_json::{Map, Value};

/// A valid value for every variable. Each secret contains the word `sesame`.
const INPUTS: &str = include_str!("module_inputs.json");

const PROVIDER: &str = r#"
terraform {
  required_providers {
    ha = { source = "terraform-ha/ha" }
  }
}

provider "ha" {
  ssh = { user = "root", private_key_file = "/nonexistent/key" }
  dns = { rfc2136 = { servers = ["127.0.0.1:1"], timeout = "100ms", retries = 0 } }
}

resource "terraform_data" "later" {
  input = 0
}
"#;

/// A load balancer of another provider, whose targets come from the module.
const LISTENER: &str = r#"
resource "terraform_data" "listener" {
  input = [module.it.api_servers, module.it.problems]
}
"#;

fn inputs() -> Map<String, Value> {
    serde_json::from_str(&fill(INPUTS).replace("@MINOR@", minor(KUBERNETES.as_str()))).unwrap()
}

/// Returns the names of the blocks of one kind in a file of the module.
fn declared(kind: &str) -> BTreeSet<String> {
    let file = repository().join(format!("modules/control-plane/{kind}s.tf"));
    let (text, start) = (fs::read_to_string(file).unwrap(), format!("{kind} \""));
    let names = text.lines().filter_map(|it| it.strip_prefix(start.as_str())?.split('"').next());
    names.map(str::to_owned).collect()
}

/// Renders a value as HCL. Applies `wrap` to the values that are `depth` levels deep, and to the scalars above that level.
fn hcl(value: &Value, depth: usize, wrap: &dyn Fn(String) -> String) -> String {
    match value {
        Value::Object(fields) if 0 < depth => {
            let fields =
                fields.iter().map(|it| format!("{:?} = {}", it.0, hcl(it.1, depth - 1, wrap)));
            format!("{{ {} }}", fields.collect::<Vec<_>>().join(", "))
        }
        Value::Array(items) if 0 < depth => {
            let items: Vec<_> = items.iter().map(|it| hcl(it, depth - 1, wrap)).collect();
            format!("[{}]", items.join(", "))
        }
        _ => wrap(value.to_string()),
    }
}

/// Writes a call of the module with the expression that `render` returns for each input. Every output becomes a root output, which
/// fails the plan if the output is sensitive.
fn configure(on: &Directory, render: impl Fn(&str, &Value) -> String, rest: &str) {
    let mut lines = vec!["module \"it\" {\nsource = \"./modules/control-plane\"".to_owned()];
    lines.extend(inputs().iter().map(|(name, it)| format!("{name} = {}", render(name, it))));
    lines.push(format!("}}\n{rest}"));
    let outputs = declared("output").into_iter();
    lines.extend(outputs.map(|it| format!("output \"{it}\" {{ value = module.it.{it} }}\n")));
    on.config(&lines.join("\n"));
}

fn directory(engine: Engine) -> Directory {
    let on = Directory::with_ha(engine);
    on.provider(PROVIDER);
    symlink(repository().join("modules"), on.path("modules")).unwrap();
    configure(&on, |_, it| it.to_string(), "");
    on.run(&["get"]).succeeds();
    on
}

fn unknown(name: &str, value: &Value, depth: usize) -> String {
    let depth = match name {
        // These values decide which resources exist.
        "load_balancer_nodes"
        | "dns_zone"
        | "control_plane_as_nodes"
        | "prepare_machine_destroy" => return value.to_string(),
        "nodes" | "node_pools" | "backup" | "maintenance" => depth.max(1),
        _ => depth,
    };
    hcl(value, depth, &|it| format!("[{it}][terraform_data.later.output]"))
}

fn plans_with_hidden_inputs(engine: Engine, depths: &[usize]) {
    let on = directory(engine);
    for &depth in depths {
        configure(&on, |_, it| hcl(it, depth, &|it| format!("sensitive({it})")), "");
        on.plan().prints("13 to add").never_prints("sesame");
        configure(&on, |name, it| unknown(name, it, depth), "");
        on.plan().prints("13 to add").never_prints("sesame");
    }
}

#[test]
fn has_value_for_every_variable() {
    assert_eq!(inputs().keys().cloned().collect::<BTreeSet<_>>(), declared("variable"));
}

mod ci {
    use super::*;

    #[test]
    fn plans_with_sensitive_and_unknown_inputs() {
        plans_with_hidden_inputs(Engine::Terraform, &[0, 2]);
    }

    #[test]
    fn gives_workers_their_addresses_and_keeps_others_known() {
        let on = directory(Engine::Terraform);
        let render = |name: &str, value: &Value| {
            match name {
            "addresses" => {
                r#"{ w1 = "192.0.2.41", g1 = "192.0.2.42", c = ["192.0.2.33"][terraform_data.later.output] }"#.to_owned()
            }
            _ => value.to_string(),
        }
        };
        configure(&on, render, "");
        on.run(&["plan", "-out=plan"]).succeeds();
        let plan = on.run(&["show", "-json", "plan"]).succeeds().json();
        let change = |address: &str| {
            let mut all = plan["resource_changes"].as_array().unwrap().iter();
            let address = format!("module.it.{address}");
            all.find(|it| it["address"] == address).unwrap()["change"].clone()
        };
        for (pool, node, address) in [("workers", "w1", "192.0.2.41"), ("gpu", "g1", "192.0.2.42")]
        {
            for resource in
                [format!("ha_node_pool.this[\"{pool}\"]"), "ha_maintenance.this[0]".to_owned()]
            {
                assert_eq!(change(&resource)["after"]["nodes"][node]["address"], address);
            }
        }
        let etcd = change("ha_etcd_cluster.this");
        let is_unknown = |name: &str| etcd["after_unknown"]["members"][name]["address"] == true;
        assert_eq!(["a", "b", "c"].map(is_unknown), [false, false, true]);
    }

    /// A snapshot that is taken before the API servers have started contains nothing.
    #[test]
    fn takes_first_snapshot_after_control_plane() {
        let on = directory(Engine::Terraform);
        let plan = on.run(&["plan", "-target=module.it.ha_etcd_backup.this"]).succeeds();
        plan.prints("module.it.ha_control_plane.this will be created").prints("5 to add");
    }

    /// A targeted plan contains exactly the targets and the resources that they wait for.
    #[test]
    fn makes_only_nodes_wait_for_endpoint() {
        let on = directory(Engine::Terraform);
        let render = |name: &str, value: &Value| match name {
            "endpoint_depends_on" => {
                "[terraform_data.listener, terraform_data.later.id]".to_owned()
            }
            _ => value.to_string(),
        };
        configure(&on, render, LISTENER);
        // The listener depends on etcd, the control plane and the data sources, so the plan would have a cycle if one of them waited.
        let plan = on.run(&["plan", "-target=module.it.ha_node_pool.this"]).succeeds();
        plan.prints("terraform_data.listener will be created");
    }
}

mod soak {
    use super::*;

    #[test]
    fn plans_with_sensitive_and_unknown_inputs_with_tofu() {
        plans_with_hidden_inputs(Engine::Tofu, &[0, usize::MAX]);
    }
}
