//! The operations of the guides on a cluster that people live in, once with its webhooks up and once with them down.
//!
//! Each chapter begins and ends with an empty plan, so a run goes on after a failed chapter. `CHAPTER=upgrades,restores` selects chapters.

mod changes;
mod commands;
mod recovery;
mod rotations;
mod scene;

use std::env;

use harness::lived_in::webhooks::State;

use self::scene::Scene;
use crate::chapters::passes;

/// The title of the warning about refused Secrets.
pub(crate) const NOT_ENCRYPTED_TITLE: &str = "Some Secrets are not encrypted again yet";

/// The words of `status` about refused Secrets.
pub(crate) const NOT_ENCRYPTED: &str = "not encrypted again";

const CHAPTERS: [Chapter; 13] = [
    Chapter { name: "runs_commands", run: commands::runs_commands },
    Chapter { name: "repairs_services", run: recovery::repairs_services },
    Chapter { name: "changes_settings", run: changes::changes_settings },
    Chapter { name: "renames_pool", run: changes::renames_pool },
    Chapter { name: "rotates_keys", run: rotations::rotates_keys },
    Chapter { name: "maintains_hosts", run: commands::maintains_hosts },
    Chapter { name: "moves_endpoint", run: changes::moves_endpoint },
    Chapter { name: "rotates_cas", run: rotations::rotates_cas },
    Chapter { name: "replaces_hosts", run: changes::replaces_hosts },
    Chapter { name: "upgrades", run: changes::upgrades },
    Chapter { name: "restores", run: recovery::restores },
    Chapter { name: "recovers", run: recovery::recovers },
    Chapter { name: "destroys", run: changes::destroys },
];

/// One or more operations of a guide.
struct Chapter {
    name: &'static str,
    run: fn(&mut Scene),
}

mod soak {
    use super::*;

    #[test]
    fn operates_with_webhooks_up() {
        operate(State::Up);
    }

    #[test]
    fn operates_with_webhooks_down() {
        operate(State::Down);
    }
}

fn operate(webhooks: State) {
    let mut chapters = selected().into_iter();
    let Some(mut scene) = Scene::create(webhooks) else { return };
    let mut failed = Vec::new();
    for Chapter { name, run } in chapters.by_ref() {
        if passes(&format!("the chapter {name}"), || run(&mut scene)) {
            continue;
        }
        failed.push(*name);
        scene.describe();
        if !passes(&format!("the repair after {name}"), || scene.repair()) {
            break;
        }
    }
    let skipped: Vec<_> = chapters.map(|it| it.name).collect();
    assert!(failed.is_empty(), "failed: CHAPTER={}; could not run: {skipped:?}", failed.join(","));
}

/// Returns the chapters that `CHAPTER` names, or all chapters.
fn selected() -> Vec<&'static Chapter> {
    let Ok(names) = env::var("CHAPTER") else { return CHAPTERS.iter().collect() };
    let find = |name| {
        CHAPTERS.iter().find(|it| it.name == name).unwrap_or_else(|| {
            panic!("there is no chapter {name}; the chapters are {:?}", CHAPTERS.map(|it| it.name))
        })
    };
    names.split(',').map(find).collect()
}
