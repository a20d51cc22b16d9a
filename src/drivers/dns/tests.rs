//! Tests of record set reconciliation against a server that injects faults.
#![expect(clippy::disallowed_methods, reason = "keeps time limits")]

use std::time::Duration;

use clients::dns::fake::{FakeServer, Quirk, ResponseCode, settings};
use planner::dns::{Data, Desired, Key, Records};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Limits, PropagationState, RecordReconciler};

/// Parses a set such as `10.0.0.1 10.0.0.2/30`. `-` means no set.
fn records(key: &Key, text: &str) -> Option<Records> {
    let (data, ttl) = text.rsplit_once('/')?;
    let data = data.split(' ').map(|it| Data::parse(key.ty, it).unwrap()).collect();
    Some(Records { ttl: ttl.parse().unwrap(), data })
}

fn limits(time: Duration) -> Limits {
    Limits { by: Instant::now() + time, cancelled: CancellationToken::new() }
}

struct Case {
    id: &'static str,
    /// Initial record sets of the server, separated by `;`.
    has: &'static str,
    wanted: &'static str,
    owned: &'static str,
    quirks: &'static [Quirk],
    /// Expected outcome. `asked` has the expected requests.
    ends: &'static str,
    asked: &'static [&'static str],
    holds: &'static str,
}

impl Case {
    const fn of(
        id: &'static str,
        has: &'static str,
        wanted: &'static str,
        owned: &'static str,
    ) -> Self {
        Self { id, has, wanted, owned, quirks: &[], ends: "by us", asked: &[], holds: "" }
    }

    async fn check(self) {
        let server = FakeServer::start().await;
        for set in self.has.split(';').filter(|it| !it.is_empty()) {
            server.has(set);
        }
        server.goes_wrong(self.quirks);
        let (key, settings): (Key, _) = (self.id.parse().unwrap(), settings(&[&server]));
        let owned = records(&key, self.owned).map(|it| it.data);
        let desired = Desired { records: records(&key, self.wanted), owned, adopts: false };
        let mut record_reconciler = RecordReconciler::new(&settings, &key);
        let ends = match record_reconciler.reach(&desired, &limits(Duration::from_secs(3))).await {
            Ok(found) if found.by_us => "by us".to_owned(),
            Ok(_) => "already".to_owned(),
            Err(stopped) => stopped.to_string(),
        };
        let name = format!("{} {} from {:?}", self.id, self.wanted, self.has);
        assert!(ends.starts_with(self.ends), "{name}: {ends}");
        assert_eq!(server.holds(), self.holds, "{name}");
        let asked = server.transcript();
        assert!(self.asked.is_empty() || asked == self.asked, "{name}: {asked:#?}");
    }
}

const API: &str = "example.test/api/a";
const CREATE: &str = "absent A, absent CNAME: add 10.0.0.1/30";
const PROBE: &str = "absent A, absent CNAME: ";
const REMOVE: &str = "10.0.0.9: remove A";
const REPLACE: &str = "10.0.0.9: remove A, add 10.0.0.1/30";

#[tokio::test]
async fn creates_then_observes_set() {
    Case {
        asked: &[CREATE, "A?"],
        holds: "api A 30 10.0.0.1",
        ..Case::of(API, "", "10.0.0.1/30", "-")
    }
    .check()
    .await;
}

#[tokio::test]
async fn keeps_foreign_set() {
    let foreign = Case {
        ends: "the record set already exists with 10.0.0.9 (TTL 60 s)",
        asked: &[CREATE, "A?", PROBE],
        holds: "api A 60 10.0.0.9",
        ..Case::of(API, "api A 60 10.0.0.9", "10.0.0.1/30", "-")
    };
    foreign.check().await;
    let changed = Case {
        ends: "the record set was changed outside Terraform",
        holds: "api A 60 10.0.0.9",
        ..Case::of(API, "api A 60 10.0.0.9", "10.0.0.1/30", "10.0.0.2/30")
    };
    changed.check().await;
    let retained = Case {
        ends: "the record set was changed outside Terraform",
        asked: &["10.0.0.2: remove A", PROBE, "A?", PROBE],
        holds: "api A 60 10.0.0.9",
        ..Case::of(API, "api A 60 10.0.0.9", "-", "10.0.0.2/30")
    };
    retained.check().await;
}

#[tokio::test]
async fn adopts_matching_set() {
    let case = Case {
        ends: "already",
        asked: &[CREATE, "A?"],
        holds: "api A 30 10.0.0.1",
        ..Case::of(API, "api A 30 10.0.0.1", "10.0.0.1/30", "-")
    };
    case.check().await;
}

#[tokio::test]
async fn replaces_and_removes_own_set() {
    let replaced = Case {
        asked: &["A?", REPLACE, "A?"],
        holds: "api A 30 10.0.0.1",
        ..Case::of(API, "api A 60 10.0.0.9", "10.0.0.1/30", "10.0.0.9/60")
    };
    replaced.check().await;
    let removed =
        Case { asked: &[REMOVE], ..Case::of(API, "api A 60 10.0.0.9", "-", "10.0.0.9/60") };
    removed.check().await;
    let gone =
        Case { ends: "already", asked: &[REMOVE, PROBE], ..Case::of(API, "", "-", "10.0.0.9/60") };
    gone.check().await;
}

#[tokio::test]
async fn observes_after_lost_answer() {
    let applied = Case {
        quirks: &[Quirk::AnswerLost],
        asked: &[CREATE, "A?"],
        holds: "api A 30 10.0.0.1",
        ..Case::of(API, "", "10.0.0.1/30", "-")
    };
    applied.check().await;
    let lost = Case {
        quirks: &[Quirk::Lost],
        asked: &[CREATE, "A?", CREATE, "A?"],
        holds: "api A 30 10.0.0.1",
        ..Case::of(API, "", "10.0.0.1/30", "-")
    };
    lost.check().await;
    let replaced = Case {
        quirks: &[Quirk::Fine, Quirk::AnswerLost],
        asked: &["A?", REPLACE, "A?"],
        holds: "api A 30 10.0.0.1",
        ..Case::of(API, "api A 60 10.0.0.9", "10.0.0.1/30", "10.0.0.9/60")
    };
    replaced.check().await;
    let removed = Case {
        quirks: &[Quirk::AnswerLost],
        asked: &[REMOVE, "A?"],
        ..Case::of(API, "api A 60 10.0.0.9", "-", "10.0.0.9/60")
    };
    removed.check().await;
}

#[tokio::test]
async fn retries_failing_server() {
    let case = Case {
        quirks: &[Quirk::Code(ResponseCode::ServFail), Quirk::Lost, Quirk::Unsigned],
        holds: "api A 30 10.0.0.1",
        ..Case::of(API, "", "10.0.0.1/30", "-")
    };
    case.check().await;
}

#[tokio::test]
async fn keeps_cause_when_time_runs_out() {
    let server = FakeServer::start().await;
    server.goes_wrong(&[Quirk::Code(ResponseCode::ServFail), Quirk::Lost]);
    let (key, settings): (Key, _) = (API.parse().unwrap(), settings(&[&server]));
    let desired = Desired { records: records(&key, "10.0.0.1/30"), owned: None, adopts: false };
    // After the first pause, too little time is left for an answer.
    let limits = limits(Duration::from_millis(400));
    let stopped = RecordReconciler::new(&settings, &key).reach(&desired, &limits).await;
    let text = stopped.unwrap_err().to_string();
    assert!(text.contains("the server returned SERVFAIL"), "{text}");
}

#[tokio::test]
async fn stops_at_refusal() {
    let case = Case {
        quirks: &[Quirk::Code(ResponseCode::Refused)],
        ends: "no DNS server accepted the update: 127.0.0.1:",
        asked: &[CREATE],
        ..Case::of(API, "", "10.0.0.1/30", "-")
    };
    case.check().await;
}

#[tokio::test]
async fn ignores_wildcard_answers() {
    const WILD: &str = "* A 60 10.0.0.9";
    let created = Case {
        asked: &[CREATE, "A?"],
        holds: "* A 60 10.0.0.9; api A 30 10.0.0.1",
        ..Case::of(API, WILD, "10.0.0.1/30", "-")
    };
    created.check().await;
    // A third party removed the set, and a read mistook the wildcard for it.
    let again = Case {
        asked: &["A?", REPLACE, PROBE, CREATE, "A?"],
        holds: "* A 60 10.0.0.9; api A 30 10.0.0.1",
        ..Case::of(API, WILD, "10.0.0.1/30", "10.0.0.9/60")
    };
    again.check().await;
    let removed = Case {
        ends: "already",
        asked: &[REMOVE, PROBE],
        holds: WILD,
        ..Case::of(API, WILD, "-", "10.0.0.9/60")
    };
    removed.check().await;
    let other = Case {
        ends: "already",
        asked: &["10.0.0.1: remove A", PROBE],
        holds: WILD,
        ..Case::of(API, WILD, "-", "10.0.0.1/60")
    };
    other.check().await;
}

#[tokio::test]
async fn refuses_record_next_to_alias() {
    let at_alias = Case {
        ends: "the name is an alias (CNAME) of web.example.test",
        asked: &[CREATE, "A?", PROBE],
        holds: "api CNAME 60 web.example.test.",
        ..Case::of(API, "api CNAME 60 web.example.test.", "10.0.0.1/30", "-")
    };
    at_alias.check().await;
    let occupied = Case {
        ends: "the name has records of other types",
        asked: &["unused: add web.example.test./30", "CNAME?", "unused: "],
        holds: "api A 60 10.0.0.9",
        ..Case::of("example.test/api/cname", "api A 60 10.0.0.9", "web.example.test/30", "-")
    };
    occupied.check().await;
}

#[tokio::test]
async fn stops_waiting_on_interrupt() {
    let server = FakeServer::start().await;
    server.goes_wrong(&[Quirk::Lost; 20]);
    let (key, settings): (Key, _) = (API.parse().unwrap(), settings(&[&server]));
    let desired = Desired { records: records(&key, "10.0.0.1/30"), owned: None, adopts: false };
    let limits = limits(Duration::from_mins(1));
    limits.cancelled.cancel();
    let stopped =
        RecordReconciler::new(&settings, &key).reach(&desired, &limits).await.unwrap_err();
    assert_eq!(stopped.to_string(), "interrupted");
}

#[tokio::test]
async fn waits_for_lagging_server() {
    let (primary, secondary) = (FakeServer::start().await, FakeServer::start().await);
    primary.has("@ NS 60 ns1.example.test. ns2.example.test.");
    primary.has("ns1 A 60 127.0.0.1");
    primary.has("api A 30 10.0.0.1");
    let (key, settings): (Key, _) = (API.parse().unwrap(), settings(&[&primary, &secondary]));
    let wanted = records(&key, "10.0.0.1/30").unwrap();
    let mut record_reconciler = RecordReconciler::new(&settings, &key);
    let seen =
        record_reconciler.propagation(&wanted, &limits(Duration::from_secs(2))).await.unwrap();
    let [first, second] = &seen[..] else { panic!("{seen:?}") };
    assert!(matches!(first.shown, PropagationState::All), "{first:?}");
    assert!(matches!(second.shown, PropagationState::Nothing(_)), "{second:?}");
    assert_eq!(second.server, "ns2.example.test");

    primary.has("api A 30 10.0.0.2");
    let seen =
        record_reconciler.propagation(&wanted, &limits(Duration::from_secs(1))).await.unwrap();
    assert!(matches!(seen[0].shown, PropagationState::Old(_)), "{seen:?}");
}
