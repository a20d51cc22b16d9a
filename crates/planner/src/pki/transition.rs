//! The state machine of a CA rotation. It needs no key and no clock, so a plan predicts the transitions that an apply performs.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use sha256::hex;
use time::OffsetDateTime;

use super::rotation::{CaSpec, Phase, RotationError};
use super::{Certificate, Digest};

/// The status of each CA of a resource, by the name of its directory.
pub type CaStatuses = BTreeMap<String, CaStatus>;

/// The progress of the rotation of one CA, without its keys. It is stored in private data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaStatus {
    /// The number of the newest CA.
    pub generation: u32,
    /// The last phase that has begun.
    pub phase: Phase,
    /// The CA that remains when the rotation has finished.
    pub newest: Summary,
    /// The CA that is being replaced, and is still trusted.
    pub previous: Option<Summary>,
}

/// The facts about a CA certificate that decide the next transition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    fingerprint: String,
    /// True if the hosts generated this CA when the resource was created.
    is_first: bool,
    is_expired: bool,
}

/// One change of a CA on all hosts. The variants are in the order in which they can follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transition {
    /// Returns to the previous CA, and keeps trusting the new one.
    Reverse,
    /// Resumes a rotation that was reversed.
    Resume,
    /// Replaces a new CA that has expired before the hosts depended on it.
    Retry,
    /// Replaces an expired CA at once, because no service works with it.
    Replace,
    /// Performs phase 3 without waiting, because the previous CA has expired.
    LeaveExpired,
    /// Undoes phase 3.
    SwitchBack,
    /// Phase 1: hosts trust both CAs.
    Trust,
    /// Phase 2: clients get both CAs, and certificates from the new one.
    Publish,
    /// Phase 3: hosts present certificates from the new CA.
    Switch,
    /// Phase 4: the previous CA is deleted.
    Drop,
}

impl Summary {
    pub(super) fn new(certificate: &Certificate, identity: &Digest, now: OffsetDateTime) -> Self {
        Self {
            fingerprint: hex(&certificate.fingerprint),
            is_first: certificate.public_key == *identity,
            is_expired: certificate.not_after <= now,
        }
    }

    fn is(&self, pem: &str) -> bool {
        self.fingerprint == fingerprint(pem)
    }
}

fn fingerprint(pem: &str) -> String {
    Certificate::parse(pem.as_bytes()).map(|it| hex(&it.fingerprint)).unwrap_or_default()
}

impl CaStatus {
    /// Creates the status of a CA that was never rotated.
    pub fn first(certificate: &Certificate, now: OffsetDateTime) -> Self {
        let newest = Summary::new(certificate, &certificate.public_key, now);
        Self { generation: 1, phase: Phase::Drop, newest, previous: None }
    }

    /// Returns true if a previous CA is trusted and has not expired.
    pub fn has_valid_previous(&self) -> bool {
        self.previous.as_ref().is_some_and(|it| !it.is_expired)
    }

    fn is_outdated(&self, spec: &CaSpec) -> bool {
        let own = spec.own.as_ref();
        own.map_or(self.generation < spec.generation, |it| !self.newest.is(&it.certificate))
    }

    /// Returns true if the spec names the previous CA, or no longer has the `ca` that began the rotation.
    fn wants_previous(&self, spec: &CaSpec) -> bool {
        let Some(previous) = &self.previous else { return false };
        if let Some(own) = &spec.own {
            return previous.is(&own.certificate);
        }
        // After an interrupted apply, the state does not contain the `ca` that was removed from the configuration.
        let is_removed = spec.removed.as_ref().is_some_and(|it| self.newest.is(it))
            || !spec.is_managed() && previous.is_first;
        is_removed && self.generation == spec.generation && self.phase != Phase::Reversed
    }

    /// Returns the transition that is due for the CA of this name.
    ///
    /// # Errors
    /// No transition leads to the spec.
    pub fn next(&self, name: &str, spec: &CaSpec) -> Result<Option<Transition>, RotationError> {
        let attribute = || name.replace('-', "_");
        if spec.generation < self.generation {
            let generation = self.generation;
            return Err(RotationError::Lower { attribute: attribute(), generation });
        }
        let (has_previous, is_outdated) = (self.has_valid_previous(), self.is_outdated(spec));
        if self.wants_previous(spec) {
            return match self.phase {
                _ if !has_previous => Err(RotationError::PreviousExpired),
                Phase::Reversed => Ok(Some(Transition::Resume)),
                _ => Ok(Some(Transition::Reverse)),
            };
        }
        if self.newest.is_expired {
            // The CA that a reversal has abandoned may be unusable.
            let can_use_previous = has_previous && self.phase != Phase::Reversed;
            return match (is_outdated, can_use_previous) {
                (true, true) => Ok(Some(Transition::Retry)),
                (true, false) => Ok(Some(Transition::Replace)),
                (false, true) if spec.trusts_previous => {
                    Ok((self.phase == Phase::Switch).then_some(Transition::SwitchBack))
                }
                (false, _) => Err(RotationError::Expired(attribute())),
            };
        }
        Ok(match self.phase {
            _ if is_outdated && has_previous => return Err(RotationError::Unfinished),
            Phase::Trust | Phase::Publish if !has_previous => Some(Transition::LeaveExpired),
            _ if is_outdated => Some(Transition::Trust),
            Phase::Trust => Some(Transition::Publish),
            Phase::Publish if !spec.trusts_previous => Some(Transition::Switch),
            Phase::Switch | Phase::Reversed if !spec.trusts_previous => Some(Transition::Drop),
            Phase::Switch if has_previous => Some(Transition::SwitchBack),
            _ => None,
        })
    }

    /// Returns all transitions that an apply performs for the CA of this name.
    ///
    /// # Errors
    /// No transition leads to the spec.
    pub fn predict(&self, name: &str, spec: &CaSpec) -> Result<Vec<Transition>, RotationError> {
        let (mut status, mut found) = (self.clone(), Vec::new());
        while let Some(transition) = status.next(name, spec)?.filter(|it| !found.contains(it)) {
            let own = spec.own.as_ref().map(|it| fingerprint(&it.certificate));
            let new = Summary { fingerprint: own.unwrap_or_default(), ..Summary::default() };
            transition.reorder(&mut status.newest, &mut status.previous, Some(new));
            status.phase = transition.phase();
            if transition.changes_newest() {
                status.generation = spec.generation;
            }
            found.push(transition);
        }
        Ok(found)
    }
}

impl Transition {
    /// Returns the phase that the CA is in afterwards.
    pub fn phase(self) -> Phase {
        match self {
            Self::Trust | Self::Resume | Self::Retry => Phase::Trust,
            Self::Publish | Self::SwitchBack => Phase::Publish,
            Self::Switch | Self::LeaveExpired | Self::Replace => Phase::Switch,
            Self::Reverse => Phase::Reversed,
            Self::Drop => Phase::Drop,
        }
    }

    /// Returns true if the transition needs a CA that the hosts do not have yet.
    pub fn introduces_ca(self) -> bool {
        matches!(self, Self::Trust | Self::Retry | Self::Replace)
    }

    /// Returns true if the transition does not wait for healthy services, because they may not work until it has been performed.
    pub fn is_repair(self) -> bool {
        self < Self::Trust
    }

    /// Returns true if clients that have only the previous CA stop working. A plan must show such a transition.
    pub fn removes_trust(self) -> bool {
        matches!(self, Self::Switch | Self::Drop | Self::Replace)
    }

    /// Returns true if the newest CA must be verified first. A transition back to a working CA is never blocked by verification.
    pub fn needs_trial(self) -> bool {
        self.introduces_ca() || matches!(self, Self::Resume | Self::Switch)
    }

    pub(super) fn changes_newest(self) -> bool {
        self.introduces_ca() || matches!(self, Self::Reverse | Self::Resume)
    }

    pub(super) fn reorder<T>(self, newest: &mut T, previous: &mut Option<T>, new: Option<T>) {
        match (self, new, previous.as_mut()) {
            (Self::Trust | Self::Replace, Some(new), _) => {
                *previous = Some(std::mem::replace(newest, new));
            }
            (Self::Retry, Some(new), _) => *newest = new,
            (Self::Reverse | Self::Resume, _, Some(other)) => std::mem::swap(newest, other),
            (Self::Drop, ..) => *previous = None,
            _ => {}
        }
    }
}

impl fmt::Display for Transition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reverse => {
                "reverse the CA rotation: sign with the earlier CA again and trust both CAs, restarting services one host at a time"
            }
            Self::Resume => "resume the reversed CA rotation, restarting services one host at a time",
            Self::Retry => "replace the new CA, which has expired, restarting services one host at a time",
            Self::Replace => "replace the expired CA and all its certificates, restarting services on all hosts",
            Self::LeaveExpired => {
                "issue certificates from the new CA to all hosts and restart their services: the previous CA has expired"
            }
            Self::SwitchBack => {
                "issue certificates from the previous CA to all hosts again, restarting services one host at a time"
            }
            Self::Trust => {
                "trust the new CA in addition to the previous CA, restarting services one host at a time"
            }
            Self::Publish => "sign client certificates with the new CA from now on",
            Self::Switch => "issue certificates from the new CA to all hosts, restarting services one host at a time",
            Self::Drop => "delete the previous CA, restarting services one host at a time",
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;
    use crate::pki::rotation::Signer;

    /// The certificates of the CAs `a`, `b` and `c`. The hosts generated `a`.
    static CAS: LazyLock<[String; 3]> = LazyLock::new(|| {
        [(); 3].map(|()| rcgen::generate_simple_self_signed([]).unwrap().cert.pem())
    });

    fn pem(name: &str) -> String {
        CAS[usize::from(name.as_bytes()[0] - b'a')].clone()
    }

    /// Parses the newest and the previous CA, as in `b a!`. `!` marks an expired CA.
    fn status(generation: u32, phase: Phase, cas: &str) -> CaStatus {
        let mut cas = cas.split(' ').map(|it| Summary {
            fingerprint: fingerprint(&pem(it)),
            is_first: it.starts_with('a'),
            is_expired: it.ends_with('!'),
        });
        CaStatus { generation, phase, newest: cas.next().unwrap(), previous: cas.next() }
    }

    /// Parses a generation, a user-provided CA as `+b`, a removed CA as `-b`, and `end` for `trust_previous_ca = false`.
    fn spec(words: &str) -> CaSpec {
        let find = |sign| words.split(' ').find_map(|it| it.strip_prefix(sign)).map(pem);
        CaSpec {
            generation: words[..1].parse().unwrap(),
            own: find('+').map(|certificate| Signer { certificate, ..Signer::default() }),
            removed: find('-'),
            wants_request: false,
            trusts_previous: !words.ends_with("end"),
        }
    }

    #[test]
    fn predicts_transitions() {
        use Phase::{Drop, Publish, Reversed, Switch, Trust};
        for (generation, phase, cas, wanted, expected) in [
            (1, Drop, "a", "1", "[]"),
            (1, Drop, "a", "2", "[Trust, Publish]"),
            (2, Publish, "b a", "2", "[]"),
            (2, Publish, "b a", "2 end", "[Switch, Drop]"),
            (2, Publish, "b a", "3", "Unfinished"),
            (2, Trust, "b a", "1", "Lower"),
            (2, Switch, "b a", "2", "[SwitchBack]"),
            // Reversals.
            (2, Publish, "b a", "2 +a", "[Reverse]"),
            (1, Switch, "b a", "1", "[Reverse]"),
            (2, Switch, "c b", "2 -c", "[Reverse]"),
            (2, Publish, "c b", "2", "[]"),
            (1, Reversed, "a b", "1 -a", "[]"),
            (1, Reversed, "a b", "1 end", "[Drop]"),
            (1, Reversed, "a b", "1 +b", "[Resume, Publish]"),
            (1, Publish, "b a!", "1 +a", "PreviousExpired"),
            // Expired CAs.
            (2, Trust, "b a!", "2", "[LeaveExpired]"),
            (2, Publish, "b a!", "2 end", "[LeaveExpired, Drop]"),
            (2, Publish, "b a!", "3", "[LeaveExpired, Trust, Publish]"),
            (1, Drop, "a!", "1", "Expired"),
            (1, Drop, "a!", "2", "[Replace]"),
            (1, Publish, "b! a!", "1 +c", "[Replace]"),
            (2, Publish, "b! a", "2 end", "Expired"),
            (2, Switch, "b! a", "2", "[SwitchBack]"),
            (2, Switch, "b! a", "3", "[Retry, Publish]"),
            (1, Reversed, "a! b", "2", "[Replace]"),
        ] {
            let found = match status(generation, phase, cas).predict("ca", &spec(wanted)) {
                Ok(transitions) => format!("{transitions:?}"),
                Err(error) => format!("{error:?}"),
            };
            assert!(found.starts_with(expected), "{phase:?} {cas} to {wanted}: {found}");
        }
    }
}
