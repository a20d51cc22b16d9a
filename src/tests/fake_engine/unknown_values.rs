//! A property of all resources: if values of a valid configuration are unknown, the plan still succeeds, and each value that it shows as
//! known is kept by the plan inside the apply and by the result of the apply.
//!
//! The apply itself receives only the known configuration and the plan that was made from it. It therefore runs once, and its result is
//! compared with each plan that had unknown values.
//!
//! `SWEEP=every` tries five times as many random subsets.

mod applied;
mod planned;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt as _;
use testkit::{Rng, some_of};
use tfplugin::api::Saved;
use tfplugin::value::{Datum, Set};
use tfplugin::{gate, plan};

use super::Terraform;
use crate::provider::Client;

/// The number of random subsets for each configuration in a full sweep.
const SUBSETS: u64 = 100;

/// The attribute names, keys and indexes that lead to a value.
type Path = Vec<String>;

/// Adds the path of `value` and of each value inside it. Null values are included, because an unknown value may turn out to be null.
fn collect_paths(value: &Datum, at: &[String], all: &mut Vec<Path>) {
    let children: Vec<(String, &Datum)> = match value {
        Datum::Dynamic(inner) => return collect_paths(&inner.1, at, all),
        Datum::Map(entries) => entries.iter().map(|(key, it)| (key.clone(), it)).collect(),
        Datum::List(items) | Datum::Set(Set(items)) => {
            items.iter().enumerate().map(|(index, it)| (index.to_string(), it)).collect()
        }
        _ => Vec::new(),
    };
    all.push(at.to_vec());
    for (step, child) in children {
        let mut path = at.to_vec();
        path.push(step);
        collect_paths(child, &path, all);
    }
}

/// Makes the value at `path` unknown, unless a value around it already is.
fn make_unknown(value: &mut Datum, path: &[String]) {
    let Some((step, rest)) = path.split_first() else {
        *value = Datum::UNKNOWN;
        return;
    };
    match value {
        Datum::Dynamic(inner) => make_unknown(&mut inner.1, path),
        Datum::Map(entries) => make_unknown(entries.get_mut(step).unwrap(), rest),
        Datum::List(items) | Datum::Set(Set(items)) => {
            make_unknown(&mut items[step.parse::<usize>().unwrap()], rest);
        }
        _ => {}
    }
}

/// Returns each path alone, then the same attribute of all hosts or other elements together, then random subsets.
fn subsets(paths: &[Path]) -> Vec<Vec<&Path>> {
    let mut all: Vec<Vec<&Path>> = paths.iter().map(|it| vec![it]).collect();
    let mut groups: BTreeMap<_, Vec<&Path>> = BTreeMap::new();
    for path in paths {
        groups.entry((path.first(), path.len(), path.last())).or_default().push(path);
    }
    all.extend(groups.into_values().filter(|it| 1 < it.len()));
    let mut rng = Rng(0x9e37_79b9_7f4a_7c15);
    for _ in 0..some_of(SUBSETS) {
        let size = [2, 3, 5, 8, 21][rng.below(5)];
        all.push((0..size).map(|_| &paths[rng.below(paths.len())]).collect());
    }
    all
}

/// Validates and plans a configuration. A panic becomes an error, so that the remaining subsets are still tried.
async fn try_plan(terraform: &Terraform, client: &Client, config: &Datum) -> Result<Saved, String> {
    let planned = Box::pin(AssertUnwindSafe(terraform.plan(client, config)).catch_unwind()).await;
    planned.unwrap_or_else(|_| Err("the plan panicked, as printed above".to_owned()))
}

/// Fails unless `later` keeps each value that is known in `first`.
fn keeps(first: &Datum, what: &str, later: &Datum) -> Result<(), String> {
    let violations = gate::outcome_breaks(first, later);
    let lines: Vec<_> = violations.iter().map(|it| format!("`{}` {}", it.path, it.rule)).collect();
    if lines.is_empty() { Ok(()) } else { Err(format!("in {what}, {}", lines.join("; "))) }
}

/// A create or an update with a valid configuration.
struct Case<'a> {
    name: &'a str,
    /// The engine with the state before the operation.
    terraform: &'a Terraform,
    client: &'a Client,
    config: &'a Datum,
    /// The plan of `config`.
    planned: &'a Datum,
    /// The state after the apply, if there was one.
    applied: Option<&'a Datum>,
}

impl Case<'_> {
    /// Returns a line for each subset of values that breaks the property. Supersets of a value that breaks it alone are skipped.
    async fn failures(&self) -> Vec<String> {
        let mut paths = Vec::new();
        let attributes = self.terraform.resource.schema().attributes.iter();
        for it in attributes.filter(|it| it.rules.is_configurable()) {
            collect_paths(self.config.get(it.name).unwrap(), &[it.name.to_owned()], &mut paths);
        }
        // An unknown instance ID announces a replaced machine, which a plan may refuse.
        paths.retain(|path| path.last().is_some_and(|it| it != "instance_id"));
        let (mut failures, mut fail_alone) = (Vec::new(), BTreeSet::<&Path>::new());
        for subset in subsets(&paths) {
            // So does an unknown address, unless the configuration is known to turn `deletion_protection` off.
            let may_be_protected =
                1 < subset.len() && subset.iter().any(|it| it[0] == "deletion_protection");
            if may_be_protected || subset.iter().any(|it| fail_alone.contains(*it)) {
                continue;
            }
            let Err(why) = self.check(&subset).await else { continue };
            let names: Vec<_> = subset.iter().map(|it| it.join(".")).collect();
            failures.push(format!("{}, with unknown {}: {why}", self.name, names.join(", ")));
            if subset.len() == 1 {
                fail_alone.insert(subset[0]);
            }
        }
        failures
    }

    async fn check(&self, subset: &[&Path]) -> Result<(), String> {
        let mut config = self.config.clone();
        for path in subset {
            make_unknown(&mut config, path);
        }
        let first = try_plan(self.terraform, self.client, &config).await?.state;
        if self.replaces(&first) {
            // Terraform plans the replacement as a create.
            let new = self.terraform.restarted();
            let first = try_plan(&new, self.client, &config).await?.state;
            let last = try_plan(&new, self.client, self.config).await?.state;
            return keeps(&first, "the final plan of the replacement", &last);
        }
        keeps(&first, "the final plan", self.planned)?;
        self.applied.map_or(Ok(()), |it| keeps(&first, "the applied state", it))
    }

    fn replaces(&self, planned: &Datum) -> bool {
        let attributes = &self.terraform.resource.schema().attributes;
        self.terraform.stored.as_ref().is_some_and(|prior| {
            !plan::replacements(&plan::changes(attributes, &prior.state, planned)).is_empty()
        })
    }
}

#[track_caller]
fn assert_none(failures: &[String]) {
    assert!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n"));
}
