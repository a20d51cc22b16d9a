//! Tests that the Terraform module exposes every configurable attribute of its resources. The `.tf` files are read as text.

use std::collections::BTreeSet;
use std::fs;

use terraform_provider_ha::registry;
use tfplugin::docs::contract;

use crate::repository;

/// Path prefixes of the attributes that the module deliberately does not set, each with the reason.
const LEFT_OUT: [(&str, &str); 11] = [
    ("ha_node_pool.default_containerd_version", "`container_runtime.version` selects a release"),
    ("ha_machines.recovery", "the module passes `recover_from`, which is checked"),
    (
        "ha_control_plane.migrate_from.zone",
        "the hosts of kubeadm are only asked whether they have stopped",
    ),
    ("ha_machines.timeouts", "each drain has a timeout of its own"),
    ("ha_node_pool.control_plane.", "`access` is passed whole"),
    ("ha_maintenance.control_plane.", "`access` is passed whole"),
    ("ha_maintenance.etcd.", "`access` is passed whole"),
    ("ha_maintenance.load_balancer.", "`access` is passed whole"),
    ("ha_control_plane.etcd.", "`access` of the cluster is passed whole"),
    ("ha_etcd_backup.cluster.", "`access` of the cluster is passed whole"),
    ("ha_kubeconfig_file.", "not every user of the module wants credentials in a file"),
];

/// Expressions that reach a variable through local values, each with a variable that has the same fields.
const INDIRECT: [(&str, &str); 6] = [
    ("local.pool_proxies[each.key]", "var.node_pool.api_proxy"),
    ("local.pool_settings[pool]", "var.node_pool"),
    ("local.pool_settings[each.key]", "var.node_pool"),
    ("local.pool_runtimes[each.key]", "var.node_pool.container_runtime"),
    ("node.host", "var.hosts"),
    ("node.taints", "var.nodes.taints"),
];

#[test]
fn passes_every_attribute() {
    let text = INDIRECT.iter().fold(module(), |text, (from, to)| text.replace(from, to));
    let passed = passed(&text);
    let missing: Vec<_> = configurable().into_iter().filter(|it| !passed.contains(it)).collect();
    let is_left_out = |path: &String| LEFT_OUT.iter().any(|(start, _)| path.starts_with(start));
    let forgotten: Vec<_> = missing.iter().filter(|it| !is_left_out(it)).collect();
    assert!(
        forgotten.is_empty(),
        "modules/control-plane does not set these attributes: pass a variable, or add a \
         reason to LEFT_OUT: {forgotten:#?}"
    );
    for (start, reason) in LEFT_OUT {
        let is_needed = missing.iter().any(|it| it.starts_with(start));
        assert!(is_needed, "LEFT_OUT entry {start} ({reason}) matches no unset attribute");
    }
}

#[test]
fn has_edit_of_every_variable() {
    let rows =
        include_str!("../lab/edits/table.txt").lines().filter(|line| !line.starts_with(['#', '[']));
    let edited: BTreeSet<_> =
        rows.filter_map(|line| Some(line.split_whitespace().next()?.to_owned())).collect();
    let declared: BTreeSet<_> =
        blocks(&module(), "variable").into_iter().map(|it| it.0.to_owned()).collect();
    let unmatched = &edited ^ &declared;
    assert!(
        unmatched.is_empty(),
        "tests/lab/edits/table.txt needs a row for each variable, and no other: {unmatched:?}"
    );
}

/// `node_pools` has no type constraint, so lists of names decide which attributes it accepts and passes on.
#[test]
fn lists_every_field_of_pools_and_nodes() {
    let text = module();
    let fields = |variable: &str| -> BTreeSet<String> {
        let (_, block) = blocks(&text, "variable").into_iter().find(|it| it.0 == variable).unwrap();
        let without_validations = block.split("validation {").next().unwrap();
        let paths = settings(without_validations).into_iter().map(|it| it.0);
        let names = paths.filter_map(|it| it.strip_prefix("type.").map(str::to_owned));
        names.filter(|it| !it.contains('.')).collect()
    };
    let listed = |start: &str, others: &[&str]| -> BTreeSet<String> {
        let list = text.split_once(start).unwrap().1.split(']').next().unwrap();
        list.split('"')
            .skip(1)
            .step_by(2)
            .chain(others.iter().copied())
            .map(str::to_owned)
            .collect()
    };
    let shared = ["registry", "network_addons", "kube_proxy", "coredns_version"];
    let not_inherited = [&shared[..], &["labels", "taints"]].concat();
    assert_eq!(listed("inherited_settings = [", &not_inherited), fields("node_pool"));
    assert_eq!(listed("host_fields = [", &[]), fields("hosts"));
    assert_eq!(listed("keys(node)]]), [", &[]), fields("nodes"));
    let mut accepted = listed("keys(pool)]), [", &shared);
    assert!(accepted.remove("nodes"));
    assert_eq!(accepted, fields("node_pool"));
}

/// The module and the provider are released together, so an older provider may lack attributes that the module sets.
#[test]
fn requires_provider_version() {
    let wanted = format!("version = \">= {}\"\n", env!("CARGO_PKG_VERSION"));
    assert!(module().contains(&wanted), "modules/control-plane/versions.tf needs {wanted}");
}

#[test]
fn follows_variables_into_objects() {
    let text = r#"
variable "a" {
  description = "Not = this."
  type = object({
    b = optional(object({ c = string }))
    d = optional(string, "e")
  })
}

resource "x" "this" {
  # Not = this.
  whole = var.a
  part  = var.a.b
  many  = { for key in var.keys : key => { f = var.g[key] } }
  both  = merge(var.a.b, { h = i.j })
}
"#;
    let found: Vec<_> = passed(text).into_iter().collect();
    let wanted = "x.both x.both.c x.both.h x.many x.many.f x.part x.part.c \
                  x.whole x.whole.b x.whole.b.c x.whole.d";
    assert_eq!(found.join(" "), wanted);
}

/// Returns the paths of all configurable resource attributes, such as `ha_control_plane.audit.max_age`.
fn configurable() -> Vec<String> {
    let mut found = Vec::new();
    for page in contract(&registry(), "ha") {
        let Some(file) = page.path.strip_prefix("resources/") else { continue };
        let resource = file.trim_end_matches(".txt");
        let schema = page.text.split("\nidentity, ").next().unwrap();
        for (path, facts) in schema.lines().filter_map(|it| it.split_once(": ")) {
            if !facts.contains("; set by the provider") {
                let path = path.replace("{}", "").replace("[]", "");
                found.push(format!("{resource}.{path}"));
            }
        }
    }
    found
}

/// Returns the concatenated `.tf` files of the module.
fn module() -> String {
    let mut text = String::new();
    for entry in fs::read_dir(repository().join("modules/control-plane")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|it| it == "tf") {
            text.push('\n');
            text.push_str(&fs::read_to_string(path).unwrap());
        }
    }
    text
}

/// Returns the paths of the attributes that the resources in `text` set. An attribute that is set from an object variable also
/// contributes the fields of that object.
fn passed(text: &str) -> BTreeSet<String> {
    let mut fields = Vec::new();
    for (variable, block) in blocks(text, "variable") {
        for (path, _) in settings(block) {
            fields.extend(path.strip_prefix("type.").map(|it| format!("{variable}.{it}")));
        }
    }
    let mut passed = BTreeSet::new();
    for (resource, block) in blocks(text, "resource") {
        for (path, variable) in settings(block) {
            let object = format!("{variable}.");
            let nested = fields.iter().filter_map(|it| it.strip_prefix(object.as_str()));
            passed.extend(nested.map(|it| format!("{resource}.{path}.{it}")));
            passed.insert(format!("{resource}.{path}"));
        }
    }
    passed
}

/// Returns the first label and the remaining text of each top-level block of `kind`. Relies on `terraform fmt`, which indents
/// everything between a block's first line and its closing brace.
pub(crate) fn blocks<'a>(text: &'a str, kind: &str) -> Vec<(&'a str, &'a str)> {
    let start = format!("\n{kind} \"");
    let blocks = text.split(start.as_str()).skip(1);
    blocks.map(|it| it.split("\n}").next().unwrap().split_once('"').unwrap()).collect()
}

/// Returns pairs of an attribute path that `block` sets, such as `nodes.host`, and a variable that its value refers to, such as
/// `backup.retention`. Every path also appears once with an empty variable.
fn settings(block: &str) -> Vec<(String, String)> {
    let lines: Vec<_> = block.lines().filter(|it| !it.trim_start().starts_with('#')).collect();
    // Drop the string literals: they are every second part between quotes.
    let mut code: String = lines.join("\n").split('"').step_by(2).collect();
    for sign in ["{", "}", "(", ")", "[", "]", ","] {
        code = code.replace(sign, &format!(" {sign} "));
    }
    let words: Vec<_> = code.split_whitespace().collect();
    let (mut parents, mut name, mut found) = (Vec::new(), "", Vec::new());
    for (index, word) in words.iter().copied().enumerate() {
        let variable = word.strip_prefix("var.");
        if ["{", "(", "["].contains(&word) {
            parents.push(name);
            name = "";
        } else if ["}", ")", "]"].contains(&word) {
            name = parents.pop().unwrap_or_default();
        } else if words.get(index + 1) == Some(&"=") {
            name = word;
        }
        if variable.is_some() || name == word {
            let path = parents.iter().copied().chain([name]).filter(|it| !it.is_empty());
            let path: Vec<_> = path.collect();
            found.push((path.join("."), variable.unwrap_or_default().to_owned()));
        }
    }
    found
}
