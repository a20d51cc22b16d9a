//! The output of `status`. It answers three questions in this order: does the API answer, what is the cause, and what is to be done?

use std::collections::BTreeMap;
use std::iter::once;

use planner::health::diagnosis::{Diagnosis, HostState, Layer, diagnose};
use planner::health::{Advisory, Health};
use serde::Serialize;

use crate::commands::terminal::table;
use crate::drivers::control_plane::Probed;
use crate::provider::inventory::Known;

/// Resource types of the layers, from the bottom up, with their headings.
pub(in crate::commands) const LAYERS: [(&str, &str); 5] = [
    ("ha_etcd_cluster", "etcd cluster"),
    ("ha_control_plane", "control plane"),
    ("ha_load_balancer", "load balancer"),
    ("ha_etcd_backup", "backup"),
    ("ha_node_pool", "node pool"),
];

const GUIDE: &str =
    "https://github.com/terraform-ha/terraform-provider-ha/blob/main/docs/guides/outage.md";

/// The results for one resource.
pub(super) struct Checked<'a> {
    pub(super) known: &'a Known,
    pub(super) health: Health,
    /// The probes of a control plane's endpoint, and then of its previous endpoints.
    pub(super) api: Vec<(String, Probed)>,
}

/// The whole output. `--json` prints its fields.
#[derive(Serialize)]
pub(super) struct Status {
    pub(super) healthy: bool,
    endpoints: Vec<EndpointStatus>,
    causes: Vec<CauseStatus>,
    layers: Vec<LayerStatus>,
}

#[derive(Serialize)]
struct EndpointStatus {
    /// The name of the control plane.
    name: String,
    endpoint: String,
    /// `None` if only the hosts can connect, so that no request was made.
    answers: Option<bool>,
    /// The reason why this machine got no answer.
    reason: Option<String>,
    /// `None` unless the endpoint is being moved.
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<EndpointRole>,
    /// True if no endpoint of the control plane answers.
    #[serde(skip)]
    is_api_down: bool,
    /// True if the endpoint is a virtual IP that does not answer the standbys either.
    #[serde(skip)]
    is_blocked: bool,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum EndpointRole {
    New,
    Previous,
}

#[derive(Serialize)]
struct CauseStatus {
    title: String,
    details: Vec<String>,
    effects: Vec<String>,
    action: String,
}

#[derive(Serialize)]
struct LayerStatus {
    #[serde(rename = "type")]
    resource: String,
    name: String,
    healthy: bool,
    state: LayerState,
    tolerated_failures: usize,
    /// `None` unless all hosts have a zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    tolerates_zone_failure: Option<bool>,
    problems: Vec<String>,
    /// Findings about services that work. They do not affect `healthy`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    advice: Vec<String>,
    hosts: BTreeMap<String, HostStatus>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum LayerState {
    Healthy,
    Degraded,
    Down,
    /// No host could be checked.
    Unknown,
}

#[derive(Serialize)]
struct HostStatus {
    address: String,
    state: &'static str,
    /// True if the cause of the host's problems is elsewhere.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    affected: bool,
}

impl Status {
    /// Judges the layers, which must be in the order of [`LAYERS`].
    pub(super) fn new(checked: &[Checked<'_>]) -> Self {
        let endpoints: Vec<_> =
            checked.iter().flat_map(|it| EndpointStatus::all(it, checked)).collect();
        let lacks_api = |known: &Known| {
            let is_own = |it: &&EndpointStatus| known.cluster() == Some(it.name.as_str());
            known.resource == "ha_node_pool"
                && endpoints.iter().filter(is_own).any(|it| it.is_api_down)
        };
        let layers: Vec<_> = checked
            .iter()
            .map(|it| Layer { health: &it.health, lacks_api: lacks_api(it.known) })
            .collect();
        let diagnosis = diagnose(&layers);
        let has_answer =
            |name: &str| endpoints.iter().any(|it| it.name == name && it.answers == Some(true));
        let answers = !endpoints.is_empty() && endpoints.iter().all(|it| has_answer(&it.name));
        let layers: Vec<_> = checked
            .iter()
            .enumerate()
            .map(|(at, it)| LayerStatus::new(it, (&diagnosis, at), answers))
            .collect();
        let causes = diagnosis.causes.into_iter().map(|it| CauseStatus {
            effects: it.effects(),
            title: it.title,
            details: it.details,
            action: it.action,
        });
        let mut causes: Vec<_> = causes.collect();
        if layers.iter().all(|it| matches!(it.state, LayerState::Healthy | LayerState::Degraded)) {
            causes.extend(
                endpoints
                    .iter()
                    .filter(|it| it.answers == Some(false))
                    .map(EndpointStatus::as_cause),
            );
        }
        Self { healthy: layers.iter().all(|it| it.healthy), endpoints, causes, layers }
    }

    /// Renders the answers, and below them one row for each host and one line for each layer.
    pub(super) fn text(&self) -> String {
        let api = once(self.endpoints.iter().map(EndpointStatus::line).collect());
        let causes = self.causes.iter().map(CauseStatus::lines);
        let layers = self.layers.iter().flat_map(LayerStatus::lines).collect();
        let guide = (!self.causes.is_empty()).then(|| vec![format!("Guide: {GUIDE}")]);
        let parts = api.chain(causes).chain([self.table(), layers]).chain(guide);
        parts.filter(|it| !it.is_empty()).map(|it| it.join("\n")).collect::<Vec<_>>().join("\n\n")
    }

    fn table(&self) -> Vec<String> {
        let mut hosts: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for (column, layer) in self.layers.iter().enumerate() {
            for (name, host) in &layer.hosts {
                let cells = hosts
                    .entry((name, &host.address))
                    .or_insert_with(|| vec!["-"; self.layers.len()]);
                cells[column] = match host.state {
                    _ if host.affected => "affected",
                    "failed" => "FAILED",
                    "unknown" => "UNKNOWN",
                    other => other,
                };
            }
        }
        let titles: Vec<_> = self.layers.iter().map(LayerStatus::title).collect();
        let head =
            ["host", "address"].into_iter().chain(titles.iter().map(String::as_str)).collect();
        let rows = hosts
            .into_iter()
            .map(|((name, address), cells)| [vec![name.as_str(), address], cells].concat());
        table(&once(head).chain(rows).collect::<Vec<_>>())
    }
}

impl Checked<'_> {
    /// Returns true if this resource is a load balancer of the control plane, and its virtual IP is blocked.
    fn blocks(&self, control_plane: &Known) -> bool {
        self.health.advisories.iter().any(|advisory| {
            let Advisory::BlockedAddress { address, .. } = advisory else { return false };
            self.known.name() == control_plane.name()
                || control_plane.endpoint() == Some(&address.to_string())
        })
    }
}

impl EndpointStatus {
    fn all(checked: &Checked<'_>, layers: &[Checked<'_>]) -> Vec<Self> {
        let is_blocked = layers.iter().any(|layer| layer.blocks(checked.known));
        let mut all = Vec::new();
        for (endpoint, probed) in checked.api.clone() {
            let (answers, reason) = match probed {
                Probed::Answers => (Some(true), None),
                // A load balancer accepts connections even without a backend.
                Probed::OnlyFromHosts(reason) if !checked.health.is_down() => (None, Some(reason)),
                Probed::OnlyFromHosts(reason) | Probed::Fails(reason) => {
                    (Some(false), Some(reason))
                }
            };
            let role = if all.is_empty() { EndpointRole::New } else { EndpointRole::Previous };
            let (name, role) =
                (checked.known.name().to_owned(), (1 < checked.api.len()).then_some(role));
            all.push(Self {
                name,
                endpoint,
                answers,
                reason,
                role,
                is_api_down: false,
                is_blocked,
            });
        }
        let is_api_down = all.iter().all(|it| it.answers == Some(false));
        all.into_iter().map(|it| Self { is_api_down, ..it }).collect()
    }

    fn line(&self) -> String {
        let (name, reason) = (&self.name, self.reason.as_deref().unwrap_or_default());
        let endpoint = match self.role {
            None => self.endpoint.clone(),
            Some(EndpointRole::New) => format!("its new endpoint {}", self.endpoint),
            Some(EndpointRole::Previous) => format!("its previous endpoint {}", self.endpoint),
        };
        match self.answers {
            Some(true) => format!("The API of {name} answers at {endpoint}."),
            Some(false) if self.is_api_down => {
                format!("The API of {name} is DOWN at {endpoint}: {reason}.")
            }
            Some(false) => format!("The API of {name} does not answer at {endpoint}: {reason}."),
            None if self.is_blocked => format!(
                "The API of {name} is not reachable at {endpoint} from this machine: {reason}. Its virtual IP does not answer the other load balancers either: see the advice below."
            ),
            None => format!(
                "The API of {name} accepts connections at {endpoint} from its hosts, but not from this machine: {reason}."
            ),
        }
    }

    /// Returns the cause of an endpoint that does not answer although every layer works.
    fn as_cause(&self) -> CauseStatus {
        CauseStatus {
            title: format!("{} does not lead to the API servers, although they work", self.endpoint),
            details: Vec::new(),
            effects: Vec::new(),
            action: "Check the DNS record of the endpoint, the firewalls in front of it, and any load balancer that the provider does not manage.".to_owned(),
        }
    }
}

impl CauseStatus {
    fn lines(&self) -> Vec<String> {
        let details = self.details.iter().map(|it| format!("  {it}"));
        let effects = self.effects.iter().map(|it| format!("  Effect: {it}"));
        let action = (!self.action.is_empty()).then(|| format!("  What to do: {}", self.action));
        once(format!("Cause: {}", self.title)).chain(details).chain(effects).chain(action).collect()
    }
}

impl LayerStatus {
    /// Judges the layer at the position `at` of a diagnosis. `api_answers` is true if all endpoints answer.
    fn new(
        Checked { known, health, .. }: &Checked<'_>,
        (diagnosis, at): (&Diagnosis, usize),
        api_answers: bool,
    ) -> Self {
        let host = |(name, address): (&str, &str)| {
            let (state, affected) = match diagnosis.state(at, name) {
                _ if health.suspended.contains(name) => ("suspended", false),
                HostState::Ok => ("ok", false),
                HostState::Warning => ("warning", false),
                HostState::LacksPeer => ("warning", true),
                HostState::Affected => ("failed", true),
                HostState::Unknown => ("unknown", false),
                HostState::Failed => ("failed", false),
            };
            (name.to_owned(), HostStatus { address: address.to_owned(), state, affected })
        };
        let problems = health.sentences();
        // While the API answers, a host that could not be checked must be doing the work.
        let may_work =
            api_answers && health.alarms.is_empty() && health.hosts.values().any(Result::is_err);
        let state = match () {
            () if problems.is_empty() => LayerState::Healthy,
            () if health.hosts.values().all(Result::is_err) => LayerState::Unknown,
            () if health.is_down() && !may_work => LayerState::Down,
            () => LayerState::Degraded,
        };
        let advisories =
            health.advisories.iter().map(|it: &Advisory| format!("{it}. {}", it.advice()));
        let zone_risk = known.zone_risk().map(|risk| format!("{risk}. {}", risk.advice()));
        let lagging = known.lagging.iter().map(|host| {
            format!("{host} has missed a change of the configuration. The next `terraform apply` updates it.")
        });
        Self {
            resource: known.resource.clone(),
            name: known.name().to_owned(),
            healthy: problems.is_empty(),
            state,
            tolerated_failures: health.tolerated_failures,
            problems,
            tolerates_zone_failure: known.role().and(
                known.zones().tolerate_failure(&health.topology.working, health.tolerated_failures),
            ),
            advice: health
                .advice
                .iter()
                .map(ToString::to_string)
                .chain(advisories)
                .chain(zone_risk)
                .chain(lagging)
                .collect(),
            hosts: known.hosts().map(host).collect(),
        }
    }

    fn title(&self) -> String {
        let heading = LAYERS.iter().find(|(resource, _)| *resource == self.resource);
        format!("{} {}", heading.map_or(self.resource.as_str(), |it| it.1), self.name)
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        let tolerance = match self.tolerated_failures {
            0 => "no failed host".to_owned(),
            1 => "1 failed host".to_owned(),
            more => format!("{more} failed hosts"),
        };
        let verdict = match self.state {
            LayerState::Healthy => format!("healthy, tolerates {tolerance}"),
            LayerState::Degraded => format!("DEGRADED, tolerates {tolerance}"),
            LayerState::Down => "DOWN".to_owned(),
            LayerState::Unknown => "UNKNOWN, because no host could be checked".to_owned(),
        };
        once(format!("{}: {verdict}", self.title()))
            .chain(self.advice.iter().map(|it| format!("  advice: {it}")))
    }
}

#[cfg(test)]
mod tests {
    use planner::health::{Fault, Problem, Topology};
    use serde_json::json;

    use super::super::tests::known;
    use super::*;

    fn health(hosts: &[&str], working: &[&str]) -> Health {
        let topology = Topology {
            working: working.iter().map(|it| (*it).to_owned()).collect(),
            ..Topology::default()
        };
        Health {
            hosts: hosts.iter().map(|it| ((*it).to_owned(), Ok(()))).collect(),
            topology,
            ..Health::default()
        }
    }

    #[test]
    fn prints_api_then_causes_then_hosts() {
        let mut etcd = health(&["a", "b"], &[]);
        etcd.problems = vec![
            Problem::new("a", "etcd-prod.service", Fault::NoQuorum),
            Problem::new("b", "etcd-prod.service", Fault::Stopped),
        ];
        etcd.advisories.push(Advisory::NoBackup);
        let servers = Health {
            hosts: [("c".to_owned(), Err(planner::health::Unusable::silent("timed out")))].into(),
            ..Health::default()
        };
        let pool = Health { tolerated_failures: 1, ..health(&["a", "w1"], &["a", "w1"]) };
        let all = [
            known("ha_etcd_cluster", "prod", &["a", "b"]),
            known("ha_control_plane", "prod", &["c"]),
            known("ha_node_pool", "web", &["a", "w1"]),
        ];
        let status = Status::new(&[
            Checked { known: &all[0], health: etcd, api: Vec::new() },
            Checked {
                known: &all[1],
                health: servers,
                api: vec![(
                    "api.test:6443".to_owned(),
                    Probed::Fails("the connection timed out".to_owned()),
                )],
            },
            Checked { known: &all[2], health: pool, api: Vec::new() },
        ]);
        let text = status.text();
        let lines: Vec<_> = text
            .lines()
            .map(|it| {
                it.split_once("What to do: ").or(it.split_once(". Deleted")).map_or(it, |it| it.0)
            })
            .collect();
        let expected = "\
The API of prod is DOWN at api.test:6443: the connection timed out.

Cause: c cannot be checked
  timed out
\x20\x20

Cause: etcd-prod.service on b does not run
  Effect: etcd-prod.service on a has no quorum
\x20\x20

host  address  etcd cluster prod  control plane prod  node pool web
a     a.test   affected           -                   ok
b     b.test   FAILED             -                   -
c     c.test   -                  UNKNOWN             -
w1    w1.test  -                  -                   ok

etcd cluster prod: DOWN
  advice: the cluster has no backup
control plane prod: UNKNOWN, because no host could be checked
node pool web: healthy, tolerates 1 failed host";
        assert_eq!(lines.join("\n"), format!("{expected}\n\nGuide: {GUIDE}"));
        let expected = json!({
            "type": "ha_node_pool", "name": "web", "healthy": true, "state": "healthy", "tolerated_failures": 1, "problems": [],
            "hosts": {"a": {"address": "a.test", "state": "ok"}, "w1": {"address": "w1.test", "state": "ok"}},
        });
        assert_eq!(json!(status)["layers"][2], expected);
        assert_eq!(
            json!(status)["layers"][0]["hosts"]["a"],
            json!({"address": "a.test", "state": "failed", "affected": true})
        );
    }

    #[test]
    fn reports_both_endpoints_of_move() {
        let known = known("ha_control_plane", "prod", &["a"]);
        let api = vec![
            ("new.test:6443".to_owned(), Probed::Fails("the connection timed out".to_owned())),
            ("old.test:6443".to_owned(), Probed::Answers),
        ];
        let status = Status::new(&[Checked { known: &known, health: health(&["a"], &["a"]), api }]);
        let expected = "\
The API of prod does not answer at its new endpoint new.test:6443: the connection timed out.
The API of prod answers at its previous endpoint old.test:6443.
";
        assert!(status.text().starts_with(expected), "{}", status.text());
        assert_eq!(json!(status)["endpoints"][1]["role"], "previous");
    }

    #[test]
    fn blames_way_to_endpoint_if_all_layers_work() {
        let known = known("ha_control_plane", "prod", &["a"]);
        let status = |api| {
            Status::new(&[Checked {
                known: &known,
                health: health(&["a"], &["a"]),
                api: vec![("api.test:6443".to_owned(), api)],
            }])
        };
        let failed = status(Probed::Fails("the name is unknown".to_owned()));
        assert!(
            failed.healthy
                && failed.text().contains("Cause: api.test:6443 does not lead to the API servers")
        );
        assert!(
            status(Probed::OnlyFromHosts("the connection timed out".to_owned())).causes.is_empty()
        );
    }
}
