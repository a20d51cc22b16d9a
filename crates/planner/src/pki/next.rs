//! Choice of the next certificate step, and detection of certificate drift.

use std::collections::BTreeSet;

use super::plan::{Desired, Found, Leaf, Observed, Pair, Refusal, Seen, Spec, Step};
use super::{Certificate, Profile, Reason, due};
use crate::Next;
use crate::health::Finding;

/// Returns the next step: the CA comes first, then keys, then certificates.
///
/// # Guarantees
/// - A CA is created only if every host has answered, and none has a CA key, a CA certificate or a leaf certificate.
/// - Nothing is overwritten if hosts have different CAs, or if a key or a CA certificate is unreadable.
/// - An existing key is never replaced. A renewal replaces only the certificate.
///
/// An unreachable configured host does not block steps on other hosts. The planner waits for it at the end.
pub fn next(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    plan(desired, observed).unwrap_or_else(Next::Refuse)
}

/// Returns the differences on the hosts that answered, such as "a: server certificate expires on 2027-02-03". `title` names the CA, as in
/// "the front proxy CA".
pub fn drift(desired: &Desired, observed: &Observed, title: &str) -> Vec<Finding> {
    let ca = match ca(desired, observed) {
        Ok(Some((_, ca))) => ca,
        Ok(None) => return vec![Finding::new(format!("{title} is missing"))],
        Err(refusal) => return vec![Finding::new(format!("{title} cannot be used: {refusal}"))],
    };
    let mut found = Vec::new();
    for (host, spec, seen) in specified(desired, observed) {
        if !has_ca(spec, seen) {
            // A host that only trusts the CA has another copy during each phase of a rotation, until an apply has reached it.
            let text = if spec.holds_ca {
                format!("{title} is missing")
            } else {
                format!("its copy of {title} is not up to date")
            };
            found.push(Finding::on(host, text));
        }
        for (name, profile) in &spec.leaves {
            let pair = leaf(seen, name);
            match &pair.key {
                Found::Absent => found.push(Finding::on(host, format!("{name} key is missing"))),
                Found::Broken(why) => {
                    found.push(Finding::on(host, format!("{name} key cannot be read: {why}")));
                }
                Found::Is(_) => {}
            }
            if let Some(reason) = reason(profile, &pair, ca, observed) {
                found.push(Finding::on(host, format!("{name} certificate {reason}")));
            }
        }
    }
    found
}

fn plan(desired: &Desired, observed: &Observed) -> Result<Next<Step, Refusal>, Refusal> {
    let Some((holder, ca)) = ca(desired, observed)? else {
        let mut holders = desired.hosts().iter().filter(|it| it.1.holds_ca);
        let on = holders.next().map(|it| it.0.clone()).unwrap_or_default();
        return Ok(Next::Act(Step::MakeCa { on }));
    };
    if ca.not_after <= observed.now {
        return Err(Refusal::Expired(ca.not_after.date()));
    }
    if observed.now < ca.not_before {
        return Err(Refusal::NotYetValid(ca.not_before.date()));
    }
    let lacking = |holds: bool| {
        let lack = specified(desired, observed)
            .filter(|(_, spec, seen)| spec.holds_ca == holds && !has_ca(spec, seen));
        lack.map(|it| it.0.to_owned()).collect::<Vec<_>>()
    };
    let from = || holder.to_owned();
    let to = lacking(true);
    if !to.is_empty() {
        return Ok(Next::Act(Step::CopyCa { from: from(), to }));
    }
    let to = lacking(false);
    if !to.is_empty() {
        return Ok(Next::Act(Step::Trust { from: from(), to }));
    }
    let unobserved = unobserved(desired, observed);
    let mut keys = Vec::new();
    let mut leaves = Vec::new();
    for (host, spec, seen) in specified(desired, observed) {
        for (name, profile) in &spec.leaves {
            let (pair, named) =
                (leaf(seen, name), Leaf { host: host.to_owned(), name: name.clone() });
            match &pair.key {
                Found::Absent => keys.push(named),
                Found::Broken(why) => return Err(unreadable(host, &format!("{name} key"), why)),
                Found::Is(_) => match reason(profile, &pair, ca, observed) {
                    None => {}
                    // While some hosts are unobserved, the CA that was found may be the foreign one, and the leaf may be right.
                    Some(Reason::OtherCa) if !unobserved.is_empty() => {
                        return Err(Refusal::ForeignCa { leaf: named, unobserved });
                    }
                    Some(_) => leaves.push(named),
                },
            }
        }
    }
    if !keys.is_empty() {
        return Ok(Next::Act(Step::MakeKeys(keys)));
    }
    if !leaves.is_empty() {
        return Ok(Next::Act(Step::IssueCertificates { by: from(), leaves }));
    }
    let awaited: Vec<_> =
        unobserved.into_iter().filter(|it| desired.hosts().contains_key(it)).collect();
    if awaited.is_empty() {
        return Ok(Next::Done);
    }
    Ok(Next::Wait(format!("{} to answer", awaited.join(", "))))
}

/// Returns the first host that has both the CA's key and its certificate, and that certificate. Refuses if hosts have different CAs.
/// Returns `None` only if it is certain that no CA exists.
fn ca<'a>(
    desired: &'a Desired,
    observed: &'a Observed,
) -> Result<Option<(&'a str, &'a Certificate)>, Refusal> {
    let all = || observed.hosts.iter().filter_map(|(host, seen)| Some((host, seen.as_ref()?)));
    for (host, seen) in all() {
        if let Found::Broken(why) = &seen.ca.key {
            return Err(unreadable(host, "CA key", why));
        }
        if let Found::Broken(why) = &seen.ca.certificate {
            return Err(unreadable(host, "CA certificate", why));
        }
    }
    let mut whole = all().filter_map(|(host, seen)| match &seen.ca {
        Pair { key: Found::Is(key), certificate: Found::Is(it) } => Some((host, key, it)),
        _ => None,
    });
    let Some((holder, key, ca)) = whole.next() else {
        return verify_no_ca_exists(desired, observed).map(|()| None);
    };
    if ca.public_key != *key {
        return Err(Refusal::CaKeyMismatch(holder.clone()));
    }
    if !ca.is_ca {
        return Err(Refusal::NoCa(holder.clone()));
    }
    for (host, seen) in all() {
        let is_other_key = matches!(&seen.ca.key, Found::Is(it) if *it != ca.public_key);
        let is_other = matches!(&seen.ca.certificate, Found::Is(it) if it != ca);
        if is_other_key || is_other {
            return Err(Refusal::Differ { host: host.clone(), other: holder.clone() });
        }
    }
    Ok(Some((holder, ca)))
}

/// Verifies that no host has a CA key, a CA certificate or a leaf certificate.
fn verify_no_ca_exists(desired: &Desired, observed: &Observed) -> Result<(), Refusal> {
    let unobserved = unobserved(desired, observed);
    if !unobserved.is_empty() {
        return Err(Refusal::StateUnknown(unobserved));
    }
    for (host, seen) in &observed.hosts {
        let Some(seen) = seen else { continue };
        let certified = seen.leaves.iter().find(|it| it.1.certificate != Found::Absent);
        let what = match (&seen.ca, certified) {
            (Pair { key: Found::Absent, certificate: Found::Absent }, None) => continue,
            (Pair { key: Found::Absent, certificate: Found::Absent }, Some((name, _))) => {
                format!("a {name} certificate")
            }
            (Pair { key: Found::Absent, .. }, _) => "the CA certificate without its key".to_owned(),
            _ => "the CA key without its certificate".to_owned(),
        };
        return Err(Refusal::Lost { host: host.clone(), what });
    }
    Ok(())
}

fn seen<'a>(observed: &'a Observed, host: &str) -> Option<&'a Seen> {
    observed.hosts.get(host)?.as_ref()
}

/// Returns the hosts that did not answer, including those that are no longer configured.
fn unobserved(desired: &Desired, observed: &Observed) -> Vec<String> {
    let all: BTreeSet<_> = desired.hosts().keys().chain(observed.hosts.keys()).collect();
    all.into_iter().filter(|it| seen(observed, it).is_none()).cloned().collect()
}

/// Returns the configured hosts that answered.
fn specified<'a>(
    desired: &'a Desired,
    observed: &'a Observed,
) -> impl Iterator<Item = (&'a str, &'a Spec, &'a Seen)> {
    let hosts = desired.hosts().iter();
    hosts.filter_map(|(host, spec)| Some((host.as_str(), spec, seen(observed, host)?)))
}

fn leaf(seen: &Seen, name: &str) -> Pair {
    seen.leaves.get(name).cloned().unwrap_or_default()
}

/// Returns true if the host has the CA certificate, and also the CA key if the spec requires it.
fn has_ca(spec: &Spec, seen: &Seen) -> bool {
    seen.ca.certificate != Found::Absent && (!spec.holds_ca || seen.ca.key != Found::Absent)
}

/// Returns the reason why the pair's certificate must be reissued. Returns `None` if the key is missing or unreadable, because the
/// callers report that separately.
fn reason(profile: &Profile, pair: &Pair, ca: &Certificate, observed: &Observed) -> Option<Reason> {
    let Found::Is(key) = &pair.key else { return None };
    let present = match &pair.certificate {
        Found::Absent => None,
        Found::Broken(_) => return Some(Reason::Unreadable),
        Found::Is(certificate) => Some(certificate),
    };
    due(profile, present, ca, key, observed.now)
}

fn unreadable(host: &str, what: &str, why: &str) -> Refusal {
    Refusal::Unreadable { host: host.to_owned(), what: what.to_owned(), why: why.to_owned() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use time::Duration;

    use super::super::samples::{Ca, Fleet, desired, now};
    use super::*;

    /// Checks the next step for hosts in this notation. CA files: `A` key and certificate, `K` only the key, `C` only the certificate,
    /// `B` another CA, `x` an unreadable key. Leaf files: `k` only a key, `l` a key with a valid certificate, `o` with one that is due
    /// for renewal, `f` with one from another CA. `?` marks an unreachable host.
    fn check(hosts: &str, expected: &str) {
        let (ca, other) = (Ca::new("ca"), Ca::new("ca"));
        let fleet = Fleet::of(hosts, &ca, &other);
        let printed = match next(&desired("a b -c"), &fleet.observed()) {
            Next::Done => "done".to_owned(),
            Next::Act(step) => step.to_string(),
            Next::Wait(reason) => format!("wait for {reason}"),
            Next::Refuse(refusal) => format!("refuse: {refusal}"),
        };
        assert!(printed.starts_with(expected), "{hosts}: {printed}");
    }

    #[test]
    fn creates_ca_then_keys_then_certificates() {
        check("a: b: c:", "create the CA on a");
        check("a:k b:k c:k", "create the CA on a");
        check("a:A b: c:", "copy the CA from a to b");
        check("a: b:A c:", "copy the CA from b to a");
        check("a:A b:K c:", "copy the CA from a to b");
        check("a:C b:A c:", "copy the CA from b to a");
        check("a:A b:A c:", "copy the CA certificate from a to c");
        check("a:A b:A c:C", "generate private keys (server on a, server on b, server on c)");
        check("a:Al b:A c:C", "generate private keys (server on b, server on c)");
        check("a:Al b:Ak c:Co", "issue certificates (server on b, server on c) with the CA on a");
        check("a:Al b:Al c:Cf", "issue certificates (server on c) with the CA on a");
        check("a:Al b:Al c:Cl", "done");
        // The only host with the CA may be one that is being removed.
        check("a: b: c:C z:A", "copy the CA from z to a, b");
    }

    #[test]
    fn continues_without_unreachable_host() {
        check("a:A b:? c:C", "generate private keys (server on a, server on c)");
        check("a:Al b:? c:Cl", "wait for b to answer");
        check("a:Al c:Cl", "wait for b to answer");
        check("a:Al b:Al c:Cl z:?", "done");
        check(
            "a:Al b:Af c:Cl z:?",
            "refuse: the server certificate on b was signed by another CA, which may be on an unreachable host (z)",
        );
    }

    #[test]
    fn creates_ca_only_if_none_exists() {
        let unobserved =
            "refuse: no reachable host has the CA, but an unreachable host may have it";
        check("a: b:? c:", &format!("{unobserved}. Make b reachable first"));
        check("a: b: c: z:?", &format!("{unobserved}. Make z reachable first"));
        check("a: c:", &format!("{unobserved}. Make b reachable first"));
        let lost = "refuse: no host has the complete CA any more, but";
        check("a: b:l c:", &format!("{lost} b still has a server certificate"));
        check("a: b: c:f", &format!("{lost} c still has a server certificate"));
        check("a: b: c: z:l", &format!("{lost} z still has a server certificate"));
        check("a:K b: c:", &format!("{lost} a still has the CA key without its certificate"));
        check("a: b: c:C", &format!("{lost} c still has the CA certificate without its key"));
    }

    #[test]
    fn keeps_doubtful_files() {
        check("a:A b:B c:", "refuse: b and a have different CAs");
        check("a:A b:A c: z:B", "refuse: z and a have different CAs");
        check("a:x b: c:", "refuse: the CA key on a cannot be read: it is x");
        check("a:A b:x c:", "refuse: the CA key on b cannot be read: it is x");
    }

    #[test]
    fn reports_drift() {
        let (ca, other) = (Ca::new("ca"), Ca::new("ca"));
        let drift = |hosts: &str| {
            crate::health::Findings(drift(
                &desired("a b -c"),
                &Fleet::of(hosts, &ca, &other).observed(),
                "the CA",
            ))
            .lines()
        };
        assert_eq!(drift("a:Al b:Al c:Cl"), [""; 0]);
        assert_eq!(
            drift("a:Ao b:k c:C"),
            [
                "a: server certificate expires on 2030-04-11",
                "b: the CA is missing",
                "b: server certificate is missing",
                "c: server key is missing",
            ]
        );
        assert_eq!(
            drift("a:l b: c:"),
            [
                "the CA cannot be used: no host has the complete CA any more, but a still has a server certificate. Restore the CA's directory from a copy, or start again by removing the remaining CA files and certificates from all hosts"
            ]
        );
    }

    #[test]
    fn refuses_invalid_ca() {
        let ca = Ca::new("ca");
        let at = |when| {
            let observed = Observed { now: when, ..Fleet::of("a:A b:A c:C", &ca, &ca).observed() };
            match next(&desired("a b -c"), &observed) {
                Next::Refuse(refusal) => refusal.to_string(),
                other => panic!("{other:?}"),
            }
        };
        let late = at(ca.certificate.not_after);
        assert_eq!(
            late,
            "the CA expired on 2039-01-01: raise its number in `rotations`, or set a new `ca.certificate`"
        );
        let early = at(now() - Duration::days(3650));
        assert!(early.starts_with("the CA is not valid before 2029-01-01"));
    }

    #[test]
    fn requires_ca_holder() {
        let ca = desired("a").ca().clone();
        let hosts = BTreeMap::from([("a".to_owned(), Spec::default())]);
        Desired::new(ca, hosts).unwrap_err();
    }
}
