//! `ha_dns_record`: all records of one name and type.

mod model;
mod spelling;

use std::collections::BTreeSet;

use clients::dns::Settings;
use planner::dns::{Data, Desired, Key, Observed, Records, Type};
use tfplugin::api::{
    Applied, Context, Created, Deleted, ImportKey, Imported, Object, Planning, Read, Resource,
    Wanted,
};
use tfplugin::diagnostics::{Diagnostic, Diagnostics};
use tfplugin::value::Value;
use tokio::time::Instant;

use self::model::{DnsRecordIdentity, DnsRecordModel};
use super::dns::{explain, fix_for, settings, stopped};
use super::provider::{Client, Ha, Unresolved};
use crate::actions::dns::{Limits, NameserverStatus, RecordReconciler, Shown};

/// The resource.
pub(super) struct DnsRecord;

impl Resource for DnsRecord {
    const NAME: &'static str = "ha_dns_record";
    type Provider = Ha;
    type Model = DnsRecordModel;
    type Identity = DnsRecordIdentity;
    type Private = ();

    fn validate(&self, config: &DnsRecordModel) -> Diagnostics {
        let mut reported = model::check_record_key(config);
        reported.extend(model::check_ttl(config));
        reported.extend(spelling::check(config));
        reported
    }

    async fn plan(&self, _: &Client, change: &mut Planning<Self>, _: &Context) -> Diagnostics {
        let planned = &mut change.planned;
        let Some(key) = model::key(planned) else { return Diagnostics::new() };
        planned.id = key.to_string().into();
        planned.fqdn = key.name.to_string().into();
        if let Some(prior) = &change.prior
            && model::key(&prior.state).is_some_and(|it| it == key)
            && spelling::are_same(key.ty, &prior.state.records, &planned.records)
        {
            planned.records = prior.state.records.clone();
        }
        Diagnostics::new()
    }

    async fn create(
        &self,
        client: &Client,
        wanted: Wanted<Self>,
        context: &Context,
    ) -> Created<Self> {
        let Wanted { planned, .. } = wanted;
        let (key, settings) = match ready(client, &planned) {
            Ok(ready) => ready,
            Err(unresolved) => return Created::Nothing(unresolved.into_error().into()),
        };
        let desired = match desired(&planned, key.ty, None) {
            Ok(desired) => desired,
            Err(error) => return Created::Nothing(error.into()),
        };
        let (mut lifecycle, limits) = (RecordReconciler::new(&settings, &key), limits(context));
        let mut diags = Diagnostics::new();
        match lifecycle.reach(&desired, &limits).await {
            Ok(found) if found.by_us => {}
            Ok(_) => diags.push(taken_over(&key)),
            Err(err) => {
                let summary = "The DNS record was not created";
                return Created::Nothing(stopped(summary, &key, &err, true).into());
            }
        }
        diags.extend(propagation(&mut lifecycle, &planned, &key, &limits).await);
        if diags.has_errors() {
            // A record set that is recorded with an error would be destroyed by the next apply.
            let saved = "Nothing is recorded, though the primary has the record set. Apply again: it is then adopted, and waited for.";
            return Created::Nothing(diags.into_iter().map(|it| it.hint(saved)).collect());
        }
        Created::Made(Applied { state: planned, private: (), diags })
    }

    async fn read(&self, client: &Client, object: Object<Self>, context: &Context) -> Read<Self> {
        let Object { mut state, .. } = object;
        let retained = |state, diag: Diagnostic| {
            Read::Present(Applied { state, private: (), diags: diag.into() })
        };
        let (key, settings) = match ready(client, &state) {
            Ok(ready) => ready,
            Err(Unresolved::Unknown(unknown)) => return retained(state, unknown.warning()),
            Err(Unresolved::Invalid(error)) => return Read::Failed(error.into()),
        };
        let observation =
            RecordReconciler::new(&settings, &key).observe(observe_until(context)).await;
        let (observed, server, is_first) = match observation {
            Ok(observation) => observation,
            Err(failed) if failed.is_transient() => {
                let summary = "A DNS record cannot be checked";
                let detail = format!("{key}: {failed}. What is stored is kept.");
                return retained(state, explain(Diagnostic::warning(summary, detail), &failed));
            }
            Err(failed) => {
                let summary = "A DNS record cannot be read";
                let detail = format!("{key}: {failed}. What is stored is kept.");
                return Read::Failed(explain(Diagnostic::error(summary, detail), &failed).into());
            }
        };
        let before = state.clone();
        if let Observed::Present(records) = &observed {
            see(&mut state, records, key.ty);
        }
        let is_gone = !matches!(observed, Observed::Present(_));
        if !is_first && (is_gone || state != before) {
            let summary = "A DNS record may have changed";
            let detail = format!(
                "{key}: {server} shows {observed}, but the first server does not answer, and others may lag behind. What is stored is kept."
            );
            let hint = "Check why the first server does not answer, then plan again.";
            return retained(before, Diagnostic::warning(summary, detail).hint(hint));
        }
        if is_gone {
            return Read::Gone;
        }
        Read::Present(Applied { state, private: (), diags: Diagnostics::new() })
    }

    async fn update(
        &self,
        client: &Client,
        prior: Object<Self>,
        wanted: Wanted<Self>,
        context: &Context,
    ) -> Applied<Self> {
        let (prior, planned) = (prior.state, wanted.planned);
        let done = |state, diags| Applied { state, private: (), diags };
        if (&prior.ttl, &prior.records) == (&planned.ttl, &planned.records) {
            return done(planned, Diagnostics::new());
        }
        let (key, settings) = match ready(client, &planned) {
            Ok(ready) => ready,
            Err(unresolved) => return done(prior, unresolved.into_error().into()),
        };
        let owned = records(&prior, key.ty).map(|it| it.data);
        let desired = match desired(&planned, key.ty, owned) {
            Ok(desired) => desired,
            Err(error) => return done(prior, error.into()),
        };
        let (mut lifecycle, limits) = (RecordReconciler::new(&settings, &key), limits(context));
        if let Err(err) = lifecycle.reach(&desired, &limits).await {
            let diag = stopped("The DNS record is not as planned", &key, &err, false);
            return done(prior, diag.into());
        }
        // The server holds the whole: what it has is the state, even when others lag behind.
        let diags = propagation(&mut lifecycle, &planned, &key, &limits).await;
        done(planned, diags)
    }

    async fn delete(
        &self,
        client: &Client,
        object: Object<Self>,
        context: &Context,
    ) -> Deleted<Self> {
        let Object { state, .. } = object;
        let remains = |state, diag: Diagnostic| {
            Deleted::Remains(Applied { state, private: (), diags: diag.into() })
        };
        let (key, settings) = match ready(client, &state) {
            Ok(ready) => ready,
            Err(unresolved) => return remains(state, unresolved.into_error()),
        };
        let owned = records(&state, key.ty).map(|it| it.data);
        let desired = Desired { records: None, owned, adopts: false };
        match RecordReconciler::new(&settings, &key).reach(&desired, &limits(context)).await {
            Ok(_) => Deleted::Gone(Diagnostics::new()),
            Err(err) => {
                remains(state, stopped("The DNS record was not removed", &key, &err, false))
            }
        }
    }

    fn identify(
        &self,
        state: &DnsRecordModel,
        _: Option<&DnsRecordIdentity>,
    ) -> Option<DnsRecordIdentity> {
        let key = model::key(state)?;
        Some(DnsRecordIdentity {
            zone: key.zone.to_string().into(),
            name: key.relative().to_owned().into(),
            r#type: key.ty.to_string().into(),
        })
    }

    async fn import(
        &self,
        client: &Client,
        key: ImportKey<DnsRecordIdentity>,
        context: &Context,
    ) -> Result<Imported<Self>, Diagnostics> {
        let id = match key {
            ImportKey::Id(id) => id,
            ImportKey::Identity(DnsRecordIdentity { zone, name, r#type }) => {
                let part = |it: Value<String>| it.into_known().unwrap_or_default();
                format!("{}/{}/{}", part(zone), part(name), part(r#type))
            }
        };
        let key: Key = id.parse().map_err(|err| {
            Diagnostic::error("Invalid id of a DNS record", &err)
                .hint("It is `<zone>/<name>/<type>`, such as `example.test/api/A`; the name `@` is the zone itself.")
        })?;
        let settings = client.dns().and_then(settings).map_err(Unresolved::into_error)?;
        let observation =
            RecordReconciler::new(&settings, &key).observe(observe_until(context)).await;
        let (observed, server, _) = observation.map_err(|failed| {
            let detail = format!("{key}: {failed}.");
            explain(Diagnostic::error("The DNS record cannot be checked", detail), &failed)
        })?;
        let Observed::Present(records) = observed else {
            let detail = format!("{key}: {server} shows {observed}.");
            return Err(Diagnostic::error("There is no such DNS record", detail)
                .hint("Check zone, name and type; what does not exist is created by an apply.")
                .into());
        };
        let state = model::imported(&key, &records);
        let object = Object { state, private: (), identity: None };
        Ok(Imported { object, diags: Diagnostics::new() })
    }
}

/// Everything that a message needs.
fn ready(client: &Client, state: &DnsRecordModel) -> Result<(Key, Settings), Unresolved> {
    let settings = client.dns().and_then(settings)?;
    // The values have passed the same check before.
    let key = model::key(state).ok_or_else(|| {
        let detail = "`zone`, `name` and `type` do not name a record set.";
        Unresolved::Invalid(Diagnostic::error("The name of the DNS record is invalid", detail))
    })?;
    Ok((key, settings))
}

fn limits(context: &Context) -> Limits {
    let by = Instant::from_std(context.deadline());
    Limits { by, cancelled: context.cancelled().clone() }
}

/// A read that takes its whole time is an error, and so nothing could be stated about it.
fn observe_until(context: &Context) -> Instant {
    let spare = context.remaining() / 10;
    Instant::from_std(context.deadline()) - spare
}

/// What a plan wants. Without records that can be read it is refused: none at all would mean to remove them.
fn desired(
    planned: &DnsRecordModel,
    ty: Type,
    owned: Option<BTreeSet<Data>>,
) -> Result<Desired, Diagnostic> {
    let Some(records) = records(planned, ty) else {
        let detail = "`records` and `ttl` do not make a record set.";
        return Err(Diagnostic::error("The DNS record has no records", detail));
    };
    let adopts = planned.on_conflict.known().is_some_and(|it| it == "adopt");
    Ok(Desired { records: Some(records), owned, adopts })
}

/// The record set that a model describes.
fn records(model: &DnsRecordModel, ty: Type) -> Option<Records> {
    let ttl = u32::try_from(*model.ttl.known()?).ok()?;
    let data = model.records.known()?.iter();
    let data = data.map(|it| Data::parse(ty, it)).collect::<Result<_, _>>().ok()?;
    Some(Records { ttl, data })
}

/// What an observation reports: the server holds the whole.
fn see(state: &mut DnsRecordModel, records: &Records, ty: Type) {
    let none = BTreeSet::new();
    let own = state.records.known().unwrap_or(&none);
    state.records = spelling::in_words_of(own, records, ty).into();
    state.ttl = i64::from(records.ttl).into();
}

fn taken_over(key: &Key) -> Diagnostic {
    let detail = format!(
        "{key} existed already, and was exactly as planned. It is managed here from now on, and will be removed by a destroy."
    );
    Diagnostic::warning("An existing DNS record was adopted", detail)
        .hint("If something else manages it, remove it from the state with `terraform state rm`.")
}

/// Waits for all name servers of the zone, if that is wanted.
async fn propagation(
    lifecycle: &mut RecordReconciler<'_>,
    planned: &DnsRecordModel,
    key: &Key,
    limits: &Limits,
) -> Diagnostics {
    let waits = planned.wait_for.known().is_some_and(|it| it == "all");
    let Some(records) = records(planned, key.ty).filter(|_| waits) else {
        return Diagnostics::new();
    };
    let seen = match lifecycle.propagation(&records, limits).await {
        Ok(seen) => seen,
        Err(failed) => {
            let detail = format!("{key}: {failed}.");
            let summary = "The name servers of the zone are not known";
            return explain(Diagnostic::warning(summary, detail), &failed).into();
        }
    };
    seen.into_iter().filter_map(|it| lagging(key, it)).collect()
}

/// What a name server shows when the waiting ends, unless that is all.
pub(super) fn lagging(key: &Key, it: NameserverStatus) -> Option<Diagnostic> {
    match it.shown {
        Shown::All => None,
        Shown::Old(observed) => {
            let detail = format!("{key}: {} still shows {observed}.", it.server);
            Some(Diagnostic::error("A name server of the zone lags behind", detail)
                .hint("Check that it gets NOTIFY messages and may transfer the zone; or raise `timeouts`, or set `wait_for = \"primary\"`."))
        }
        Shown::Nothing(error) => {
            let detail = format!("{key}: {}: {error}. It was not waited for.", it.server);
            let summary = "A name server of the zone cannot be asked";
            Some(Diagnostic::warning(summary, detail).hint(fix_for(&error)))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::planned::{applied, planned};

    #[tokio::test]
    async fn plans_nothing_for_other_spelling() {
        let config = |zone: &str, name: &str| json!({"zone": zone, "name": name, "type": "A", "records": ["10.0.0.1"]});
        let prior = applied(&config("example.test", "api"), |it: &mut DnsRecordModel| {
            it.id = "example.test/api/a".into();
            it.fqdn = "api.example.test".into();
        });
        for (zone, name) in [
            ("example.test", "api"),
            ("Example.TEST", "api"),
            ("example.test.", "api"),
            ("example.test", "API"),
        ] {
            let config = config(zone, name);
            let (diags, change) = planned(&DnsRecord, &config, Some(prior.clone()), ()).await;
            assert!(!diags.has_errors(), "{config}: {diags:?}");
            assert_eq!(change.unwrap().planned, prior.0, "{config}");
        }
    }
}
