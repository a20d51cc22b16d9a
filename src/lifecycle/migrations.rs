//! The conversion of states and private data that releases have stored in another shape. A field that was only added needs no
//! conversion: it has a default.

use planner::health::{About, Finding, Findings};
use tfplugin::value::Value;

use crate::attributes::etcd_access::EtcdAccessModel;

/// Returns the findings that belong to `drift`. The first releases stored only the lines. Each of those gets every subject for which a
/// plan must leave an output unknown or take a snapshot.
pub(crate) fn findings(stored: &Findings, drift: &[String]) -> Findings {
    if stored.lines() == drift {
        return stored.clone();
    }
    let subjects = [About::CaRotation, About::Bundle, About::Snapshot];
    let of_line = |line| subjects.map(|about| Finding::new(line).about(about));
    Findings(drift.iter().flat_map(of_line).collect())
}

/// Returns the access to etcd with one endpoint for each host. After a failed apply, the first releases stored the new `hosts` with the
/// old `endpoints`.
pub(crate) fn etcd_access(stored: &Value<EtcdAccessModel>) -> Value<EtcdAccessModel> {
    let mut model = stored.clone();
    if let Value::Known(EtcdAccessModel { endpoints: Value::Known(all), hosts, .. }) = &mut model
        && let (Some(first), Some(hosts)) = (all.first().cloned(), hosts.known())
    {
        // Only the port of an endpoint is used.
        all.resize(hosts.len(), first);
    }
    model
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tfplugin::model::{Model as _, decode};
    use tfplugin::wire::notation::datum;

    use super::*;

    #[test]
    fn guesses_no_subject_from_drift() {
        let found = Findings(vec![Finding::on("a", "it failed").about(About::Drill)]);
        assert_eq!(findings(&found, &["a: it failed".to_owned()]), found);
        assert!(findings(&found, &[]).is_empty());

        let released = findings(&Findings::default(), &found.lines());
        assert!(!released.has(About::Drill) && released.has(About::Bundle));
    }

    #[test]
    fn drops_endpoints_of_former_members() {
        let endpoints = ["https://192.0.2.1:2379", "https://192.0.2.2:2379"];
        let stored = json!({"endpoints": endpoints, "hosts": {"b": {"address": "192.0.2.2"}}});
        let stored = decode(&datum(&stored, EtcdAccessModel::schema(0).ty())).unwrap();
        let access = etcd_access(&Value::Known(stored)).or_default();
        assert_eq!(access.endpoints.or_default().len(), 1);
    }
}
