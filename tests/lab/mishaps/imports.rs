//! Tests of the guide's imports into the module, after the loss of the state.

use std::fs;

use harness::engine::Engine;
use harness::guide::blocks;
use harness::lab::Lab;
use harness::lab::stacked::Stacked;

use super::{configure, worker};

const GUIDE: &str = include_str!("../../../docs/guides/applies.md");

struct Import {
    address: String,
    id: String,
}

/// Returns the guide's imports of the resources that are in the state, with the addresses of the lab.
fn imports(on: &Stacked) -> Vec<Import> {
    let mut script = blocks(GUIDE, "## Lost Terraform state", "shell")[0].replace('\'', "");
    for host in 0..on.lab.hosts.len() {
        script = script.replace(&format!("10.0.0.{}1", host + 1), on.lab.address(host));
    }
    script = script.replace("/home/me/.kube/prod.yaml", on.at.path("kubeconfig").to_str().unwrap());
    let mut list = on.at.bare();
    list.args(["state", "list"]);
    let stored = on.at.output("state list", list).succeeds();
    let commands = script.lines().map(|line| {
        let (address, id) =
            line.strip_prefix("terraform import ").unwrap().split_once(' ').unwrap();
        Import { address: address.to_owned(), id: id.to_owned() }
    });
    commands.filter(|import| stored.has(&import.address)).collect()
}

/// Imports by commands and by blocks. An import sees only which resources are in the state, so each subset stands for all of its orders.
fn imports_in_any_order(on: &Stacked, count: usize) {
    let at = &on.at;
    at.apply();
    let imports = imports(on);
    let (kubeconfig, of_module) = imports.split_last().unwrap();
    assert_eq!(of_module.len(), count);
    let state = at.path("terraform.tfstate");
    let run = |import: &Import| {
        at.run(&["import", &import.address, &import.id]).succeeds().never_prints("may be outdated");
    };
    // The state of each subset, whose number has a bit for each resource.
    let mut states = vec![Vec::new()];
    for import in of_module {
        for before in states.clone() {
            fs::write(&state, before).unwrap();
            run(import);
            states.push(fs::read(&state).unwrap());
        }
    }
    run(kubeconfig);
    let changes_no_host = || {
        let applied = at.apply_until_clean().prints("0 destroyed");
        for import in of_module {
            assert!(!applied.has(&format!("{}: Modifying", import.address)), "{}", applied.text);
        }
    };
    changes_no_host();

    fs::remove_file(&state).unwrap();
    let block = |it: &Import| format!("import {{\n  to = {}\n  id = {:?}\n}}\n", it.address, it.id);
    fs::write(at.path("imports.tf"), imports.iter().map(block).collect::<String>()).unwrap();
    changes_no_host();
}

#[test]
fn imports_into_module() {
    let Some(lab) = Lab::with_hosts(2) else { return };
    let on = Stacked::on(lab, Engine::Terraform);
    configure(&on, "");
    imports_in_any_order(&on, 4);
}

mod soak {
    use super::*;

    #[test]
    fn imports_into_module_with_nodes() {
        for engine in [Engine::Terraform, Engine::Tofu] {
            let Some(on) = &Stacked::with_nodes(engine, 3) else { return };
            configure(on, &worker(on));
            imports_in_any_order(on, 5);
        }
    }
}
