//! Tests that the guides continue the README's cluster. Their marked code blocks are applied to the README's `main.tf` in the order of
//! the index, and each result is planned.
//!
//! No host exists, so each plan is that of a creation. It cannot refuse a change of an immutable attribute, so the test compares those
//! attributes with the plan of the README itself.

use std::collections::BTreeMap;

use crate::anchors::read;

/// The line before a block whose arguments stay in the configuration.
const KEPT: &str = "<!-- edit -->";

/// The line before a block that is an alternative, or that the reader takes back. Later edits do not build on it.
const TEMPORARY: &str = "<!-- temporary edit -->";

/// The line that stands for the existing content of a block or an object.
const REST: &str = "# …";

/// Arguments of the module, as HCL by their names.
type Arguments = BTreeMap<String, String>;

/// A marked code block.
struct Edit {
    page: String,
    arguments: Arguments,
    is_kept: bool,
}

/// Returns the edits of the README, and then those of the guides in the order of the index.
fn edits() -> Vec<Edit> {
    let mut pages = vec!["README.md".to_owned()];
    for rest in read("docs/README.md").split("\n| [").skip(1) {
        let link = rest.split_once("](").unwrap().1.split(')').next().unwrap();
        if link.starts_with("guides/") {
            pages.push(format!("docs/{link}"));
        }
    }
    let mut found = Vec::new();
    for page in pages {
        let text = read(&page);
        let parts: Vec<_> = text.split("```").collect();
        for pair in parts.chunks(2) {
            let is_kept = pair[0].trim_end().ends_with(KEPT);
            if is_kept || pair[0].trim_end().ends_with(TEMPORARY) {
                let code = pair[1].strip_prefix("hcl\n").unwrap();
                found.push(Edit { page: page.clone(), arguments: arguments(code), is_kept });
            }
        }
    }
    found
}

/// Returns the arguments in `code`, which may be wrapped in the module's block. It relies on the layout of `terraform fmt`.
fn arguments(code: &str) -> Arguments {
    let code = code.split_once("module \"control_plane\" {\n").map_or(code, |it| it.1);
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let depth = indentation(code);
    let (mut found, mut name) = (Arguments::new(), String::new());
    for line in code.lines().filter(|it| depth <= indentation(it) && !it.trim().is_empty()) {
        let begins_item = indentation(line) == depth && !line.trim().starts_with(['}', ']']);
        if !begins_item {
            found.get_mut(&name).unwrap().extend([line, "\n"]);
        } else if !line.trim().starts_with('#') {
            let (left, value) = line.split_once(" = ").unwrap();
            left.trim().clone_into(&mut name);
            found.insert(name.clone(), format!("{value}\n"));
        }
    }
    found
}

/// Returns the arguments after an edit. An object with [`REST`] keeps its other fields.
fn edited(before: &Arguments, edit: &Arguments) -> Arguments {
    let mut after = before.clone();
    for (name, value) in edit {
        let value = match before.get(name) {
            Some(previous) if value.contains(REST) => format!("merge({previous}, {value})\n"),
            _ => value.clone(),
        };
        after.insert(name.clone(), value);
    }
    after
}

#[test]
fn merges_objects_that_omit_their_fields() {
    let before = arguments("module \"control_plane\" {\n  # …\n  a = { x = 1 }\n  b = 1\n}\n");
    let after = edited(&before, &arguments("a = {\n  # …\n  y = 2\n}\n\nb = 2 # two\n"));
    assert_eq!(after["a"], "merge({ x = 1 }\n, {\n  # …\n  y = 2\n}\n)\n");
    assert_eq!(after["b"], "2 # two\n");
}

#[test]
fn finds_each_marked_block() {
    let pages = crate::anchors::files(&["docs/guides/"], &["md"]);
    let text: String = pages.iter().map(|it| read(it)).chain([read("README.md")]).collect();
    assert_eq!(edits().len(), text.matches(KEPT).count() + text.matches(TEMPORARY).count());
}

mod ci {
    use std::fs;
    use std::net::TcpListener;
    use std::os::unix::fs::symlink;

    use harness::directory::Directory;
    use harness::engine::Engine;
    use harness::guide::RECIPIENT;
    use serde_json::Value;

    use super::*;
    use crate::repository;

    #[test]
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs Terraform")]
    fn plans_edits_of_guides_in_order() {
        let bucket = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = workspace(&bucket);
        let readme = read("README.md");
        let mut kept =
            arguments(readme.split("```terraform\n").nth(1).unwrap().split("```").next().unwrap());
        let original = plan(&at, "README.md", &kept);
        assert!(original.contains_key("module.control_plane.ha_etcd_backup.this[0].name"));

        let edits = edits();
        assert!(20 < edits.len(), "only {} edits", edits.len());
        for edit in edits {
            let after = edited(&kept, &edit.arguments);
            for (attribute, value) in plan(&at, &edit.page, &after) {
                let before = original.get(&attribute).unwrap_or(&value);
                assert_eq!(*before, value, "{} changes the immutable {attribute}", edit.page);
            }
            if edit.is_kept {
                kept = after;
            }
        }
    }

    /// Creates the reader's directory. Its provider cannot connect to the addresses in the guides, and downloads nothing.
    fn workspace(bucket: &TcpListener) -> Directory {
        let mut at = Directory::with_ha(Engine::Terraform);
        let agent = at.path("absent-agent");
        at.environment.push(("SSH_AUTH_SOCK".to_owned(), agent));
        symlink(repository().join("modules"), at.path("modules")).unwrap();
        fs::write(at.path("recovery.pub"), format!("{RECIPIENT}\n")).unwrap();
        fs::write(at.path("haproxy-token"), "token\n").unwrap();
        let (endpoint, directory) = (bucket.local_addr().unwrap(), at.path(""));
        at.provider(&format!(
            r#"terraform {{
              required_providers {{
                ha = {{ source = "terraform-ha/ha" }}
              }}
            }}
            provider "ha" {{
              ssh           = {{ proxy_command = ["false"] }}
              connections   = {{ edge = {{ proxy_command = ["false"] }} }}
              artifacts     = {{ directory = "{}" }}
              object_stores = {{
                s3 = {{ s3 = {{ bucket = "etcd", region = "test", endpoint = "https://{endpoint}", access_key = "a", secret_key = "b" }} }}
              }}
            }}
            "#,
            directory.display()
        ));
        at
    }

    /// Plans the module with these arguments. Returns the values of the immutable top-level attributes, by their addresses.
    fn plan(at: &Directory, page: &str, arguments: &Arguments) -> BTreeMap<String, Value> {
        let lines: Vec<_> = arguments.iter().map(|(name, it)| format!("{name} = {it}")).collect();
        let module = format!("module \"control_plane\" {{\n{}}}\n", lines.concat());
        at.config(&module);
        at.run(&["get"]).succeeds();
        let run = at.run(&["plan", "-out=plan"]);
        assert_eq!(run.code, Some(0), "an edit in {page} is refused:\n{module}\n{}", run.text);

        let shown = at.run(&["show", "-json", "plan"]).succeeds().json();
        let mut values = BTreeMap::new();
        for resource in shown["resource_changes"].as_array().unwrap() {
            if resource["mode"] != "managed" {
                continue;
            }
            let [address, ty] = ["address", "type"].map(|it| resource[it].as_str().unwrap());
            let contract = read(&format!("tests/fixtures/contract/resources/{ty}.txt"));
            for line in contract.lines().filter(|it| it.contains("change: refuse")) {
                let name = line.split(':').next().unwrap();
                if let Some(value) = resource["change"]["after"].get(name) {
                    values.insert(format!("{address}.{name}"), value.clone());
                }
            }
        }
        values
    }
}
