//! Non-disruptive repairs that apply to every service: resuming and enabling units. They run before the planner of the resource, which
//! starts and restarts services.

use std::convert::Infallible;
use std::fmt;

use super::{Activity, Service};
use crate::{Kind, Next};

/// A unit on a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit {
    /// The name of the host in the configuration.
    pub host: String,
    /// The name of the unit.
    pub name: String,
}

/// One repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Lets a frozen service continue.
    Resume(Unit),
    /// Makes a service start at boot.
    Enable(Unit),
}

/// Returns the next repair.
///
/// A unit that is stopped is never enabled here: a restore or a change of the proxy may have disabled it on purpose.
pub fn next(services: &[(Unit, Service)]) -> Next<Step, Infallible> {
    let step = |(unit, service): &(Unit, Service)| match service.activity {
        Activity::Stopped | Activity::Failed => None,
        _ if service.is_frozen => Some(Step::Resume(unit.clone())),
        _ => (!service.is_enabled).then(|| Step::Enable(unit.clone())),
    };
    services.iter().find_map(step).map_or(Next::Done, Next::Act)
}

impl Step {
    /// Returns the unit that the step changes.
    pub fn unit(&self) -> &Unit {
        let (Self::Resume(unit) | Self::Enable(unit)) = self;
        unit
    }
}

impl crate::Step for Step {
    fn kind(&self) -> Kind {
        Kind::Prepare
    }

    fn hosts(&self) -> Vec<&str> {
        vec![&self.unit().host]
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Resume(Unit { host, name }) => write!(f, "resume the frozen {name} on {host}"),
            Self::Enable(Unit { host, name }) => write!(f, "enable {name} on {host}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn repairs_only_units_that_run() {
        let unit = Unit { host: "a".to_owned(), name: "x.service".to_owned() };
        let decide = |activity, is_enabled, is_frozen| {
            let (age, earlier_life) = (Duration::ZERO, Duration::ZERO);
            let service =
                Service { activity, is_enabled, is_frozen, restarts: 0, age, earlier_life };
            next(&[(unit.clone(), service)])
        };
        assert_eq!(decide(Activity::Running, true, false), Next::Done);
        assert_eq!(decide(Activity::Stopped, false, false), Next::Done);
        assert_eq!(decide(Activity::Running, false, false), Next::Act(Step::Enable(unit.clone())));
        assert_eq!(decide(Activity::Running, false, true), Next::Act(Step::Resume(unit.clone())));
    }
}
