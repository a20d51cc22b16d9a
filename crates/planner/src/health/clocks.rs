//! The differences between the clocks of hosts, and the limits for them.

use std::collections::BTreeMap;
use std::fmt;

use super::Advisory;

const SECOND: i128 = 1_000_000_000;
/// The difference between hosts that a plan warns of. chrony and timesyncd stay within milliseconds.
const NOTICEABLE: i128 = 5 * SECOND;
/// The time by which certificates are backdated. With a larger difference, a new certificate is not valid yet on some machine.
const BACKDATED: i128 = 300 * SECOND;

/// The nanoseconds by which a clock is ahead of another. Displays as "7.2 s behind" or "7.2 s ahead of".
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Offset(pub i128);

impl Offset {
    /// Returns true if a certificate from the one machine might be rejected on the other.
    pub fn breaks_certificates(self) -> bool {
        BACKDATED < self.0.abs()
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = if self.0 < 0 { "behind" } else { "ahead of" };
        write!(f, "{}.{} s {side}", self.0.abs() / SECOND, self.0.abs() * 10 / SECOND % 10)
    }
}

/// Returns the advice for these offsets of hosts from the provider's clock. The median of the hosts counts as the right time.
pub fn advisories(offsets: &BTreeMap<String, Offset>) -> Vec<Advisory> {
    let mut sorted: Vec<_> = offsets.values().map(|it| it.0).collect();
    sorted.sort_unstable();
    // Of an even number, take the middle one that agrees better with the provider.
    let middle =
        sorted.get(sorted.len().saturating_sub(1) / 2..=sorted.len() / 2).unwrap_or_default();
    let Some(median) = middle.iter().copied().min_by_key(|it| it.abs()) else { return Vec::new() };
    let wrong = offsets.iter().filter(|(_, it)| NOTICEABLE < (it.0 - median).abs());
    let wrong = wrong.map(|(host, it)| Advisory::Clock(host.clone(), Offset(it.0 - median)));
    let local =
        Offset(median).breaks_certificates().then_some(Advisory::LocalClock(Offset(median)));
    wrong.chain(local).collect()
}

/// Two clocks that are too far apart for a new certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the clock of {ahead} is {offset} that of {behind}, and certificates tolerate 5 minutes: run `timedatectl set-ntp true` on the machine whose time is wrong"
)]
pub struct TooFarApart {
    ahead: String,
    behind: String,
    offset: Offset,
}

/// Checks that a new certificate would be valid on all these hosts, and for the provider.
///
/// # Errors
/// Names the two clocks that differ most.
pub fn check_for_certificates(offsets: &BTreeMap<String, Offset>) -> Result<(), TooFarApart> {
    let local = (Offset(0), "the machine that runs Terraform");
    let all = || offsets.iter().map(|(host, it)| (*it, host.as_str()));
    let (first, last) = (all().fold(local, Ord::min), all().fold(local, Ord::max));
    let offset = Offset(last.0.0 - first.0.0);
    if offset.breaks_certificates() {
        return Err(TooFarApart { ahead: last.1.to_owned(), behind: first.1.to_owned(), offset });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(seconds: &[i128]) -> BTreeMap<String, Offset> {
        ["a", "b", "c"]
            .into_iter()
            .zip(seconds)
            .map(|(host, it)| (host.to_owned(), Offset(it * SECOND)))
            .collect()
    }

    #[test]
    fn blames_host_that_differs_from_the_others() {
        let advice = |seconds| {
            advisories(&offsets(seconds)).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        for fine in [&[][..], &[200], &[10, 10, 10], &[-2, 0, 3]] {
            assert_eq!(advice(fine), [""; 0]);
        }
        assert_eq!(
            advice(&[10, 10, 0]),
            ["c: its clock is 10.0 s behind those of the other hosts"]
        );
        assert_eq!(advice(&[-60, 1]), ["a: its clock is 61.0 s behind those of the other hosts"]);
        assert_eq!(
            advice(&[400, 401, 400]),
            ["the clocks of the hosts are 400.0 s ahead of that of this machine"]
        );
    }

    #[test]
    fn refuses_certificates_only_above_five_minutes() {
        let check =
            |seconds| check_for_certificates(&offsets(seconds)).map_err(|it| (it.ahead, it.behind));
        assert_eq!(check(&[290, 290, 0]), Ok(()));
        assert_eq!(check(&[200, -200]), Err(("a".to_owned(), "b".to_owned())));
        assert_eq!(
            check(&[-301]),
            Err(("the machine that runs Terraform".to_owned(), "a".to_owned()))
        );
    }
}
