//! The rules of a plan (`AssertPlanValid` in Terraform's `internal/plans/objchange`).

use super::{Findings, Rule, Violation, stored_breaks};
use crate::model::Trail;
use crate::path::{Path, Step};
use crate::schema::{Attribute, Nesting, Presence};
use crate::value::{Datum, Set};

/// Returns the violations that Terraform would find in a planned object. All three values must have the schema's type.
pub fn plan_breaks(
    attributes: &[Attribute],
    config: &Datum,
    prior: &Datum,
    planned: &Datum,
) -> Vec<Violation> {
    let mut findings = Findings::default();
    if config.is_null() != planned.is_null() {
        findings.add(&Trail::Root, Rule::PlanFollowsConfig);
    }
    if !planned.is_null() {
        object(attributes, config, prior, planned, &Trail::Root, &mut findings);
    }
    // The comparison stops at an object that equals its configuration, so write-only values need a separate check.
    let stored = stored_breaks(attributes, planned).into_iter();
    findings.0.extend(stored.filter(|it| it.rule == Rule::WriteOnly));
    findings.0
}

/// Returns a violation for each replacement path that exists in neither the prior nor the planned object.
pub fn paths_break(paths: &[Path], prior: &Datum, planned: &Datum) -> Vec<Violation> {
    let exists = |path: &Path, datum: &Datum| {
        let mut here = Some(datum);
        for step in path.steps() {
            here = match (here, step) {
                // An unknown value may contain any path, whereas null contains none.
                (Some(Datum::Unknown(_)), _) => return true,
                (Some(datum), Step::Attribute(key) | Step::Key(key)) => datum.get(key),
                // An element of a set has no address.
                (Some(Datum::List(items)), Step::Index(at)) => items.get(*at),
                (_, _) => None,
            };
        }
        here.is_some()
    };
    let is_lost = |path: &&Path| !exists(path, prior) && !exists(path, planned);
    let violation = |path: &Path| Violation { path: path.clone(), rule: Rule::ReplacePath };
    paths.iter().filter(is_lost).map(violation).collect()
}

const NULL: &Datum = &Datum::Null;

fn object(
    attributes: &[Attribute],
    config: &Datum,
    prior: &Datum,
    planned: &Datum,
    at: &Trail<'_>,
    findings: &mut Findings,
) {
    for it in attributes {
        let [config, prior, planned] =
            [config, prior, planned].map(|object| object.get(it.name).unwrap_or(NULL));
        value(it, config, prior, planned, &Trail::Attribute(at, it.name), findings);
    }
}

fn value(
    attribute: &Attribute,
    config: &Datum,
    prior: &Datum,
    planned: &Datum,
    at: &Trail<'_>,
    findings: &mut Findings,
) {
    let rules = &attribute.rules;
    if rules.write_only {
        return;
    }
    let keeps_prior = alike(planned, prior) && !prior.is_null() && !config.is_null();
    if alike(planned, config) || keeps_prior || rules.presence == Presence::Computed {
        return;
    }
    if config.is_null() {
        if !rules.is_computed() {
            findings.add(at, Rule::PlannedValue);
        }
        return;
    }
    let Some((nesting, nested)) = attribute.nested() else {
        findings.add(at, Rule::PlannedValue);
        return;
    };
    if planned.is_null() {
        findings.add(at, Rule::PlanFollowsConfig);
    } else if planned.is_unknown() {
        findings.add(at, Rule::PlannedUnknown);
    } else {
        elements(nesting, nested, [config, prior, planned], at, findings);
    }
}

/// Checks the objects of a nested attribute. `planned` must be known.
fn elements(
    nesting: Nesting,
    attributes: &[Attribute],
    [config, prior, planned]: [&Datum; 3],
    at: &Trail<'_>,
    findings: &mut Findings,
) {
    match (nesting, config, planned) {
        (Nesting::Single, _, _) => object(attributes, config, prior, planned, at, findings),
        (Nesting::List, Datum::List(config), Datum::List(planned))
            if config.len() == planned.len() =>
        {
            let prior = prior.items().unwrap_or_default();
            for (index, (config, planned)) in config.iter().zip(planned).enumerate() {
                let at = Trail::Index(at, index);
                let prior = prior.get(index).unwrap_or(NULL);
                object(attributes, config, prior, planned, &at, findings);
            }
        }
        (Nesting::Map, Datum::Map(config), Datum::Map(planned))
            if config.keys().eq(planned.keys()) =>
        {
            for (key, planned) in planned {
                let at = Trail::Key(at, key);
                let [config, prior] =
                    [config.get(key), prior.get(key)].map(|it| it.unwrap_or(NULL));
                object(attributes, config, prior, planned, &at, findings);
            }
        }
        // Set elements have no address, so only their number can be compared.
        (Nesting::Set, Datum::Set(config), Datum::Set(planned)) if may_count(config, planned) => {}
        _ => findings.add(at, Rule::PlannedElements),
    }
}

/// Returns true if the planned set may have as many elements as the configured set. Unknown elements may turn out to be equal and merge
/// into one.
fn may_count(Set(config): &Set, Set(planned): &Set) -> bool {
    if !config.iter().all(Datum::is_wholly_known) {
        return true;
    }
    if planned.iter().all(Datum::is_wholly_known) {
        config.len() == planned.len()
    } else {
        (1..=planned.len()).contains(&config.len())
    }
}

/// Compares two values while ignoring the refinements of unknown values, as Terraform does in this check.
fn alike(a: &Datum, b: &Datum) -> bool {
    match (a, b) {
        (Datum::Unknown(_), Datum::Unknown(_)) => true,
        (Datum::List(a), Datum::List(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| alike(a, b))
        }
        (Datum::Map(a), Datum::Map(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && alike(a.1, b.1))
        }
        (Datum::Dynamic(a), Datum::Dynamic(b)) => a.0 == b.0 && alike(&a.1, &b.1),
        _ => a == b,
    }
}
