//! Tests that the code blocks of the guides, and the examples, use only variables, fields and outputs that the module has. Terraform
//! silently drops an unknown field of an object, so `terraform validate` does not find it. Values and types are not checked.
//!
//! An argument outside of any block counts as an argument of the module.

use crate::anchors::{files, read};

/// The names that lead to an argument or a field, such as `backup`, `retention`, `last`. In the path of a type, `*` stands for any key of a
/// map, and `**` for anything below a value of the type `any`.
type FieldPath = Vec<String>;

const MODULE: &str = "module control_plane";

#[test]
fn uses_only_names_of_module() {
    let mut pages = files(&["docs/guides/"], &["md"]);
    pages.extend(["README.md", "modules/control-plane/README.md"].map(str::to_owned));
    let mut sources = Vec::new();
    for page in &pages {
        for block in read(page).split("```").skip(1).step_by(2) {
            let (language, code) = block.split_once('\n').unwrap();
            if matches!(language, "terraform" | "hcl") {
                sources.push((page.clone(), code.to_owned()));
            }
        }
    }
    assert!(50 < sources.len(), "only {} code blocks", sources.len());
    for file in files(&["examples/"], &["tf"]) {
        let code = read(&file);
        sources.push((file, code));
    }

    let (types, outputs) = (types(), read("modules/control-plane/outputs.tf"));
    let mut problems = Vec::new();
    for (file, code) in &sources {
        for name in unknown_fields(code, &types) {
            problems.push(format!("{file}: the module has no {name}"));
        }
        for rest in code.split("module.control_plane.").skip(1) {
            let name = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
            // A name with `ha_` is the address of a resource, as in a `moved` block.
            if !name.starts_with("ha_") && !outputs.contains(&format!("output \"{name}\"")) {
                problems.push(format!("{file}: the module has no output {name}"));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn finds_fields_that_terraform_would_drop() {
    let code = r#"
serving_certificates = [{ certificate = "${file("a = b")}", private_key_wo = var.key }] # c = d
node_pools           = { gpu = { nodes = { g1 = { adress = "" } }, kubelet = { config = { any = 1 } } } }

module "control_plane" {
  source = "./modules/control-plane"
  hosts  = { for name, it in var.hosts : name => { address = it, id = it == "" } }
  backup = { retention = { last = 1, yearly = 1 } }
}

resource "other" "this" {
  unchecked = true
}
"#;
    let wanted = [
        "serving_certificates.private_key_wo",
        "node_pools.gpu.nodes.g1.adress",
        "hosts.*.id",
        "backup.retention.yearly",
    ];
    assert_eq!(unknown_fields(code, &types()), wanted);
}

/// Returns the paths of the module's variables and of their fields.
fn types() -> Vec<FieldPath> {
    let mut all = vec![vec!["source".to_owned()]];
    for mut path in paths(&read("modules/control-plane/variables.tf")) {
        if path.get(1).is_some_and(|it| it == "type") {
            path.remove(1);
            path[0] = path[0].replace("variable ", "");
            all.push(path);
        }
    }
    all
}

/// Returns the arguments and fields that `code` passes to the module, and that `types` lacks.
fn unknown_fields(code: &str, types: &[FieldPath]) -> Vec<String> {
    let mut unknown = Vec::new();
    for path in paths(code) {
        let names: Vec<&str> = path.iter().map(String::as_str).collect();
        let given = match names.as_slice() {
            [MODULE, rest @ ..] => rest,
            [block, ..] if block.contains(' ') => continue,
            all => all,
        };
        // `node_pools` has the type `any`, but the fields of `nodes` and `node_pool`.
        let declared = match given {
            ["node_pools", _, "nodes", rest @ ..] => [["nodes"].as_slice(), rest].concat(),
            ["node_pools", _, rest @ ..] => [["node_pool"].as_slice(), rest].concat(),
            all => all.to_vec(),
        };
        if !types.iter().any(|it| admits(it, &declared)) {
            unknown.push(given.join("."));
        }
    }
    unknown
}

/// Returns true if `path` is the path `declared`, or its beginning, or lies below its `**`.
fn admits(declared: &[String], path: &[&str]) -> bool {
    let is_open = declared.last().is_some_and(|it| it == "**");
    let agrees = declared.iter().zip(path).all(|(own, name)| own.starts_with('*') || own == name);
    agrees && (is_open || path.len() <= declared.len())
}

/// Returns the path of each argument and field in `code`. The name of a block is its type and its labels, and always contains a space.
fn paths(code: &str) -> Vec<FieldPath> {
    let tokens = tokens(code);
    let (mut parents, mut name) = (Vec::<String>::new(), String::new());
    let (mut line, mut found) = (0, Vec::new());
    for (index, token) in tokens.iter().copied().enumerate() {
        let previous = tokens[index.saturating_sub(1)];
        let path = |last: &[&str]| -> FieldPath {
            let all = parents.iter().map(String::as_str).chain(last.iter().copied());
            all.filter(|it| !it.is_empty()).map(str::to_owned).collect()
        };
        match token {
            "=" => {
                name = previous.replace('"', "");
                found.push(path(&[name.as_str()]));
            }
            "=>" => name = String::from("*"),
            "any" if tokens.get(index + 1) != Some(&"=") => {
                found.push(path(&[name.as_str(), "**"]));
            }
            "(" if previous == "map" => {
                found.push(path(&[name.as_str(), "*"]));
                parents.push(name);
                name = String::from("*");
            }
            "{" if parents.is_empty() && name.is_empty() => {
                let labels = tokens[line + 1..index].join(" ").replace('"', "");
                parents.push(format!("{} {labels}", tokens[line]));
            }
            "{" | "(" | "[" => parents.push(std::mem::take(&mut name)),
            "}" | ")" | "]" => name = parents.pop().unwrap(),
            "\n" => {
                name.clear();
                line = index + 1;
            }
            _ => (),
        }
    }
    found
}

/// Splits HCL into words, strings, operators, line ends and single other characters. Omits comments and spaces.
fn tokens(code: &str) -> Vec<&str> {
    let is_word = |c: char| c.is_alphanumeric() || "_-.".contains(c);
    let is_operator = |c: char| "=<>!".contains(c);
    let (mut rest, mut found) = (code, Vec::new());
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '#' => rest.find('\n'),
            '"' => Some(string_length(rest)),
            _ if is_word(first) => rest.find(|c: char| !is_word(c)),
            _ if is_operator(first) => rest.find(|c: char| !is_operator(c)),
            _ => Some(first.len_utf8()),
        };
        let (token, after) = rest.split_at(length.unwrap_or(rest.len()));
        if !matches!(first, '#' | ' ') {
            found.push(token);
        }
        rest = after;
    }
    found
}

/// Returns the length of the string literal at the beginning of `code`. Quotes inside `${…}` do not end it.
fn string_length(code: &str) -> usize {
    let (mut depth, mut previous) = (0, ' ');
    for (index, character) in code.char_indices().skip(1) {
        match character {
            '"' if depth == 0 && previous != '\\' => return index + 1,
            '{' if previous == '$' || 0 < depth => depth += 1,
            '}' if 0 < depth => depth -= 1,
            _ => (),
        }
        previous = if previous == '\\' { ' ' } else { character };
    }
    panic!("a string does not end: {code}")
}
