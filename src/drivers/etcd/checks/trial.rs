//! The check of a changed member.

use clients::etcd::AlarmType;
use planner::etcd::{Observed, Step, Unit};
use planner::trial::{Check, Outcome, Outcomes, Report};

use crate::drivers::etcd::EtcdCluster;
use crate::drivers::etcd::observe::members::Answer;
use crate::drivers::health::Services;
use crate::drivers::trial::{Tried, on_host};
use crate::engine::record::Claim;
use crate::engine::{Fleet, FleetKey, chain};

/// The size of the test write in bytes. Custom resource definitions and the Secrets of Helm are often larger.
const WRITE_SIZE: usize = 256 << 10;

impl Tried for EtcdCluster<'_> {
    /// A learner accepts no writes, so the trial of a new member begins with its promotion.
    fn changes_service(_: &Observed, step: &Step, _: &FleetKey) -> bool {
        matches!(step, Step::Reconfigure { .. } | Step::Promote { .. })
    }

    async fn try_service(&self, observed: &Observed, key: &FleetKey) -> Report {
        let facts = key.as_current().and_then(|name| observed.hosts.get(name)?.seen());
        let Some(facts) = facts else { return Report::NoAnswer };
        let outcome = match (facts.unit, self.round.answers.get(key)) {
            (Unit::Running, Some(answer)) => try_write(answer).await,
            (Unit::Starting, _) => Outcome::Starting,
            (Unit::Stuck, _) => return self.explain_stuck_member(key).await,
            _ => Outcome::Error("etcd does not run".to_owned()),
        };
        let mut outcomes = Outcomes::new();
        if outcome == Outcome::Passed && self.keeps_access(key) {
            outcomes = Box::pin(self.try_api_servers()).await;
        }
        outcomes.insert(Check::EtcdWrite, outcome);
        Report::Checked(outcomes)
    }

    fn locked_hosts(&mut self) -> (&mut Fleet, &Claim) {
        (self.fleet, &self.run_config.own.claim)
    }
}

impl EtcdCluster<'_> {
    /// Returns true unless the member gets another address or other CAs. The API servers follow such a change only later in the apply.
    fn keeps_access(&self, key: &FleetKey) -> bool {
        let desired = &self.run_config.desired;
        let wanted = self.layouts[key].start_settings(desired, desired.version);
        let running = self.observations.get(key).and_then(|it| it.launched.settings());
        running.is_some_and(|it| wanted.keeps_access_of(it))
    }

    async fn explain_stuck_member(&self, key: &FleetKey) -> Report {
        let explain = async |host| {
            let log = Services::log(&host, &self.layouts[key].unit()).await;
            let line =
                planner::log::decisive_line(&log).map(|line| format!("; its log says: {line}"));
            let cause = format!("etcd does not become ready{}", line.unwrap_or_default());
            Ok([(Check::EtcdWrite, Outcome::Down(cause))].into())
        };
        on_host(self.fleet, key, explain).await
    }
}

async fn try_write(member: &Answer) -> Outcome {
    if let Some(alarm) = member.alarms.iter().find(|it| it.alarm() != AlarmType::None) {
        return Outcome::Error(format!("etcd has the alarm {}", alarm.alarm().as_str_name()));
    }
    match member.api.try_write(WRITE_SIZE).await {
        Ok(()) => Outcome::Passed,
        Err(error) if error.is_refusal() => Outcome::Error(chain(&error)),
        Err(error) => Outcome::Slow(chain(&error)),
    }
}
