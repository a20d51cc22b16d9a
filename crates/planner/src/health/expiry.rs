//! Certificates that expire soon and that no service renews.

use std::fmt;

use time::{Duration, OffsetDateTime};

use crate::pki::Certificate;

/// A certificate is reported for this long before it expires, or for the last third of its life if that is shorter.
const NOTICE: Duration = Duration::days(90);

/// The purpose of a certificate that only the user can replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiring {
    /// The CA of the resource, a CA above it, or the previous CA during a rotation.
    Ca,
    /// The CA of the aggregation layer.
    FrontProxyCa,
    /// An element of `serving_certificates`, or an intermediate CA in it.
    Serving(usize),
}

/// A certificate that expires soon, or has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    purpose: Expiring,
    name: String,
    not_after: OffsetDateTime,
    is_expired: bool,
}

impl Expiry {
    /// Returns the certificates of a PEM bundle that need the user's attention now.
    pub fn find(purpose: Expiring, bundle: &[u8], now: OffsetDateTime) -> Vec<Self> {
        let is_due =
            |it: &Certificate| it.not_after - now <= NOTICE.min((it.not_after - it.not_before) / 3);
        let due = Certificate::parse_all(bundle).unwrap_or_default().into_iter().filter(is_due);
        due.map(|it| Self {
            purpose,
            name: it.common_names.iter().chain(&it.dns_names).next().cloned().unwrap_or_default(),
            not_after: it.not_after.to_utc().into(),
            is_expired: it.not_after <= now,
        })
        .collect()
    }

    /// Returns the next action.
    pub fn advice(&self) -> &'static str {
        match self.purpose {
            Expiring::Ca => {
                "No certificate outlives its CA, and nothing renews a CA. Raise `rotations.ca` and apply, then finish the rotation with `trust_previous_ca = false`."
            }
            Expiring::FrontProxyCa => {
                "Aggregated APIs stop working without it. Raise `rotations.front_proxy_ca` and apply, then finish the rotation with `trust_previous_ca = false`."
            }
            Expiring::Serving(_) => {
                "Set the renewed `certificate` and apply. If it has a new key, set `private_key_wo` and raise `private_key_wo_version` too."
            }
        }
    }
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match self.purpose {
            Expiring::Ca => write!(f, "the CA {name:?}"),
            Expiring::FrontProxyCa => write!(f, "the front proxy CA {name:?}"),
            Expiring::Serving(index) => write!(f, "{name:?} in `serving_certificates[{index}]`"),
        }?;
        let verb = if self.is_expired { "expired" } else { "expires" };
        let (date, (hour, minute, _)) = (self.not_after.date(), self.not_after.to_hms());
        write!(f, " {verb} on {date} at {hour:02}:{minute:02} UTC")
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    /// 2030-01-01 00:00 UTC.
    fn end() -> OffsetDateTime {
        OffsetDateTime::from_unix_timestamp(1_893_456_000).unwrap()
    }

    fn certificate(name: &str, life: Duration) -> String {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        (params.not_before, params.not_after) = (end() - life, end());
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
    }

    #[test]
    fn reports_last_90_days_or_last_third() {
        let bundle =
            certificate("long", Duration::days(3650)) + &certificate("short", Duration::days(30));
        let with = |days_left| {
            let found =
                Expiry::find(Expiring::Ca, bundle.as_bytes(), end() - Duration::days(days_left));
            found.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(with(91), [""; 0]);
        assert_eq!(with(90), ["the CA \"long\" expires on 2030-01-01 at 00:00 UTC"]);
        assert_eq!((with(11).len(), with(10).len()), (1, 2));
        assert_eq!(with(0)[1], "the CA \"short\" expired on 2030-01-01 at 00:00 UTC");
    }
}
