//! Helpers for table-driven tests that plan a configuration against a state, as Terraform does. No host is contacted.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value as Json, json};
use tfplugin::api::{Context, ImportKey, Object, Planning, Resource};
use tfplugin::diagnostics::{Diagnostics, Severity};
use tfplugin::model::{Model, decode, encode_over};
use tfplugin::plan;
use tfplugin::value::Datum;
use tfplugin::wire::notation::datum;
use tokio_util::sync::CancellationToken;

use crate::engine::record::Record;
use crate::lifecycle::host_resource::HostResource;
use crate::provider::Ha;
use crate::provider::tests::offline_client;

/// Returns `object` with the attributes of `edit` added or replaced.
pub(crate) fn edited(mut object: Json, edit: &Json) -> Json {
    for (key, value) in edit.as_object().unwrap() {
        object[key] = value.clone();
    }
    object
}

/// Returns the model and the state after an apply of a configuration. `reported` sets the values that come from the hosts.
pub(crate) fn applied<M: Model>(config: &Json, reported: impl FnOnce(&mut M)) -> (M, Datum) {
    let schema = M::schema(0);
    let config = datum(config, schema.ty());
    let planned = plan::propose(&schema.attributes, &config, &Datum::Null);
    let mut model = decode(&planned).unwrap();
    reported(&mut model);
    let state = encode_over(&model, &planned);
    (model, state)
}

/// Returns the model of a configuration as it is written, or `None` if the schema refuses it.
pub(crate) fn checked<M: Model>(config: &Json) -> Option<M> {
    let schema = M::schema(0);
    let config = datum(config, schema.ty());
    if plan::check(&schema.attributes, &config).has_errors() {
        return None;
    }
    decode(&config).ok()
}

/// Validates and plans a configuration as Terraform does. Returns no plan if the validation fails.
pub(crate) async fn planned<R: Resource<Provider = Ha>>(
    resource: &R,
    config: &Json,
    prior: Option<(R::Model, Datum)>,
    private: R::Private,
) -> (Diagnostics, Option<Planning<R>>) {
    let schema = R::Model::schema(0);
    let attributes = &schema.attributes;
    let config = datum(config, schema.ty());
    let mut found = plan::check(attributes, &config);
    let model: R::Model = match decode(&config) {
        Ok(model) => model,
        Err(diags) => return (diags, None),
    };
    if !found.has_errors() {
        found.extend(resource.validate(&model));
    }
    let before = prior.as_ref().map_or(&Datum::Null, |it| &it.1);
    let proposed = plan::propose(attributes, &config, before);
    if prior.is_some() {
        found.extend(plan::refusals(&plan::changes(attributes, before, &proposed)));
    }
    if found.has_errors() {
        return (found, None);
    }
    let object = |state| Object { state, private: private.clone(), identity: None };
    let mut change = Planning {
        config: model,
        prior: prior.map(|it| object(it.0)),
        planned: decode(&proposed).unwrap(),
        private: private.clone(),
        replace: Vec::new(),
        steps: Vec::new(),
    };
    let client = offline_client(json!({}));
    let context = Context::new(CancellationToken::new(), Duration::from_secs(30));
    found.extend(resource.plan(&client, &mut change, &context).await);
    (found, Some(change))
}

/// Returns the model that an import with this ID builds from a record of the configuration `applied`.
pub(crate) fn imported<R: HostResource>(id: &str, applied: &Json) -> Result<R::Model, Diagnostics> {
    let import_target = R::import_target(ImportKey::Id(id.to_owned()))?;
    let record = Record {
        kind: R::KIND.to_owned(),
        name: import_target.record_name(),
        id: "1".to_owned(),
        complete: true,
        applied: applied.as_object().unwrap().clone(),
        consumers: BTreeSet::new(),
        revision: 0,
    };
    R::state_from_record(&record)
}

/// Asserts that there is exactly one error, that it is at `path`, and that its title or detail contains `words`.
#[track_caller]
pub(crate) fn expect(found: &Diagnostics, edit: &Json, path: &str, words: &str) {
    let errors: Vec<_> = found.iter().filter(|it| it.severity() == Severity::Error).collect();
    let [error] = errors.as_slice() else { panic!("{edit}: {errors:?}") };
    assert_eq!(error.path().to_string(), path, "{edit}: {error:?}");
    let text = format!("{}: {}", error.summary(), error.detail());
    assert!(text.contains(words), "{edit}: {text}");
}
