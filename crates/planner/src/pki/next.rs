//! What is to be done about the certificates of a cluster.

use std::collections::BTreeSet;

use super::plan::{Desired, Found, Leaf, Observed, Pair, Refusal, Seen, Spec, Step};
use super::{Certificate, Profile, Reason, due};
use crate::Next;

/// The one next step: the CA first, then keys, then certificates.
///
/// # Guarantees
/// - A CA is made only when every host was seen, and none has any part of one, nor a certificate.
/// - Where there are two CAs, or there is what cannot be read, nothing is overwritten.
/// - A key that is there stays: what is renewed is the certificate.
///
/// A desired host that was not seen is waited for in the end, and holds up nothing before.
pub fn next(desired: &Desired, observed: &Observed) -> Next<Step, Refusal> {
    plan(desired, observed).unwrap_or_else(Next::Refuse)
}

/// What is not as desired, a sentence each: "a: server certificate expires on 2027-02-03". Of hosts that were seen.
pub fn drift(desired: &Desired, observed: &Observed) -> Vec<String> {
    let Ok(Some((_, ca))) = ca(desired, observed) else {
        return vec!["the CA is missing or in doubt".to_owned()];
    };
    let mut sentences = Vec::new();
    for (host, spec, seen) in specified(desired, observed) {
        if !has_ca(spec, seen) {
            sentences.push(format!("{host}: the CA is missing"));
        }
        for (name, profile) in &spec.leaves {
            let pair = leaf(seen, name);
            match &pair.key {
                Found::Absent => sentences.push(format!("{host}: {name} key is missing")),
                Found::Broken(why) => sentences.push(format!("{host}: {name} key: {why}")),
                Found::Is(_) => {}
            }
            if let Some(reason) = reason(profile, &pair, ca, observed) {
                sentences.push(format!("{host}: {name} certificate {reason}"));
            }
        }
    }
    sentences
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
                    // While not all were seen, it may be this CA that is foreign.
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

/// The one CA of all hosts, and the first that holds the whole of it. None when there is none, beyond doubt.
fn ca<'a>(
    desired: &'a Desired,
    observed: &'a Observed,
) -> Result<Option<(&'a str, &'a Certificate)>, Refusal> {
    let all = || observed.hosts.iter().filter_map(|(host, seen)| Some((host, seen.as_ref()?)));
    for (host, seen) in all() {
        if let Found::Broken(why) = &seen.ca.key {
            return Err(unreadable(host, "key of the CA", why));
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
        return nowhere(desired, observed).map(|()| None);
    };
    if ca.public_key != *key {
        return Err(Refusal::Torn(holder.clone()));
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

/// That no host has any part of a CA, nor anything that one has signed.
fn nowhere(desired: &Desired, observed: &Observed) -> Result<(), Refusal> {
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
            (Pair { key: Found::Absent, .. }, _) => "its certificate without the key".to_owned(),
            _ => "its key without the certificate".to_owned(),
        };
        return Err(Refusal::Lost { host: host.clone(), what });
    }
    Ok(())
}

fn seen<'a>(observed: &'a Observed, host: &str) -> Option<&'a Seen> {
    observed.hosts.get(host)?.as_ref()
}

/// Hosts of the cluster that did not answer, desired or not.
fn unobserved(desired: &Desired, observed: &Observed) -> Vec<String> {
    let all: BTreeSet<_> = desired.hosts().keys().chain(observed.hosts.keys()).collect();
    all.into_iter().filter(|it| seen(observed, it).is_none()).cloned().collect()
}

/// The desired hosts that were seen.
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

/// As much of it as specified.
fn has_ca(spec: &Spec, seen: &Seen) -> bool {
    seen.ca.certificate != Found::Absent && (!spec.holds_ca || seen.ca.key != Found::Absent)
}

/// Why the certificate of a pair has to be signed again. A missing key is reported elsewhere, and no certificate is of one.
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

    /// Hosts by words: `A` whole CA, `K` its key, `C` its certificate, `B` another whole one, `x` something
    /// that is none; `k` a key of a leaf, `l` with its certificate, `o` with one that is old, `f` with a foreign one,
    /// `?` unobserved.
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
        check("a: b: c:", "make the CA on a");
        check("a:k b:k c:k", "make the CA on a");
        check("a:A b: c:", "copy the CA from a to b");
        check("a: b:A c:", "copy the CA from b to a");
        check("a:A b:K c:", "copy the CA from a to b");
        check("a:C b:A c:", "copy the CA from b to a");
        check("a:A b:A c:", "copy the CA certificate from a to c");
        check("a:A b:A c:C", "make the keys server of a, server of b, server of c");
        check("a:Al b:A c:C", "make the keys server of b, server of c");
        check("a:Al b:Ak c:Co", "sign on a the certificates server of b, server of c");
        check("a:Al b:Al c:Cf", "sign on a the certificates server of c");
        check("a:Al b:Al c:Cl", "done");
        // The holder that signs may be on its way out.
        check("a: b: c:C z:A", "copy the CA from z to a, b");
    }

    #[test]
    fn continues_without_unreachable_host() {
        check("a:A b:? c:C", "make the keys server of a, server of c");
        check("a:Al b:? c:Cl", "wait for b to answer");
        check("a:Al c:Cl", "wait for b to answer");
        check("a:Al b:Al c:Cl z:?", "done");
        check(
            "a:Al b:Af c:Cl z:?",
            "refuse: the server certificate of b was signed by another CA, which may be on z",
        );
    }

    #[test]
    fn creates_ca_only_if_none_exists() {
        let unobserved = "refuse: no host that answers holds the CA, and it may be on";
        check("a: b:? c:", &format!("{unobserved} b: make it reachable first"));
        check("a: b: c: z:?", &format!("{unobserved} z: make it reachable first"));
        check("a: c:", &format!("{unobserved} b: make it reachable first"));
        let lost = "refuse: no host holds the CA any more, but";
        check("a: b:l c:", &format!("{lost} b has a server certificate"));
        check("a: b: c:f", &format!("{lost} c has a server certificate"));
        check("a: b: c: z:l", &format!("{lost} z has a server certificate"));
        check("a:K b: c:", &format!("{lost} a has its key without the certificate"));
        check("a: b: c:C", &format!("{lost} c has its certificate without the key"));
    }

    #[test]
    fn keeps_doubtful_files() {
        check("a:A b:B c:", "refuse: b has another CA than a");
        check("a:A b:A c: z:B", "refuse: z has another CA than a");
        check("a:x b: c:", "refuse: on a the key of the CA cannot be read: it is x");
        check("a:A b:x c:", "refuse: on b the key of the CA cannot be read: it is x");
    }

    #[test]
    fn reports_drift() {
        let (ca, other) = (Ca::new("ca"), Ca::new("ca"));
        let drift =
            |hosts: &str| drift(&desired("a b -c"), &Fleet::of(hosts, &ca, &other).observed());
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
        assert_eq!(drift("a:l b: c:"), ["the CA is missing or in doubt"]);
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
