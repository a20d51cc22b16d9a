//! Parsing and renewal of a service's existing certificate. Each `now` is the Unix time in nanoseconds.

use std::net::IpAddr;

use agent_api::{SignRequest, Subject};
use rcgen::SubjectPublicKeyInfo;
use sha256::{Sha256, hex};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;
use x509_parser::x509::AttributeTypeAndValue;

use super::ca::Ca;
use super::{certificate, failed, subject};
use crate::error::AgentError;

const SECOND: i64 = 1_000_000_000;

/// A leaf certificate whose signature by a known CA has been verified.
pub(crate) struct Leaf {
    /// The certificate's subject and usages, without its validity period.
    request: SignRequest,
    public_key: Vec<u8>,
    /// The validity period, in Unix seconds.
    valid: std::ops::Range<i64>,
    /// The expiry of the CA, in Unix seconds.
    latest_end: i64,
}

impl Leaf {
    /// Parses the certificate `pem`. Returns `None` unless it was signed by the CA whose PEM certificate is `ca`.
    pub(crate) fn parse(pem: &str, ca: &str) -> Option<Self> {
        let [own, ca] = [pem, ca].map(|it| parse_x509_pem(it.as_bytes()).ok());
        let (own, ca) = (own?.1, ca?.1);
        let (own, ca) = (own.parse_x509().ok()?, ca.parse_x509().ok()?);
        own.verify_signature(Some(ca.public_key())).ok()?;
        let text = |attribute: Option<&AttributeTypeAndValue>| {
            attribute.and_then(|it| it.as_str().ok()).unwrap_or_default().to_owned()
        };
        let mut subject = Subject {
            common_name: text(own.subject().iter_common_name().next()),
            organization: text(own.subject().iter_organization().next()),
            ..Subject::default()
        };
        for name in
            own.subject_alternative_name().ok()?.iter().flat_map(|it| &it.value.general_names)
        {
            match name {
                GeneralName::DNSName(it) => subject.dns_names.push((*it).to_owned()),
                GeneralName::IPAddress(it) => subject.addresses.push(address(it)?.to_string()),
                _ => return None,
            }
        }
        let usage = own.extended_key_usage().ok()??.value;
        let (server, client) = (usage.server_auth, usage.client_auth);
        Some(Self {
            request: SignRequest {
                subject: Some(subject),
                server,
                client,
                ..SignRequest::default()
            },
            public_key: own.public_key().raw.to_vec(),
            valid: own.validity().not_before.timestamp()..own.validity().not_after.timestamp(),
            latest_end: ca.validity().not_after.timestamp(),
        })
    }

    /// Returns the SHA-256 of the public key in hexadecimal, which identifies the certificate across renewals.
    pub(crate) fn id(&self) -> String {
        hex(&Sha256::digest(&self.public_key))
    }

    /// Returns true if less than two fifths of the lifetime remain, so that no plan sees a certificate in its last third. A certificate
    /// that a wrong clock dated in the future is also due. A certificate that expires with its CA is not.
    pub(crate) fn is_due(&self, now: i64) -> bool {
        let (now, begins, ends) = (now / SECOND, self.valid.start, self.valid.end);
        now < begins || (ends - now) * 5 < (ends - begins) * 2 && ends < self.latest_end
    }

    /// Returns true if this certificate can replace `earlier`: it has the same subject, usages and key, is valid now, and expires later.
    pub(crate) fn succeeds(&self, earlier: &Self, now: i64) -> bool {
        (&self.request, &self.public_key) == (&earlier.request, &earlier.public_key)
            && self.valid.contains(&(now / SECOND))
            && earlier.valid.end < self.valid.end
    }

    /// Returns the lifetime in seconds to grant when another host requests a renewal, which equals the previous lifetime. Returns `None`
    /// if this is not an API server's etcd client certificate, is not due, or has expired.
    pub(crate) fn lifetime_on_request(&self, now: i64) -> Option<u32> {
        let is_granted = self.request.subject.as_ref()?.common_name
            == formats::renewal::ETCD_CLIENT
            && self.valid.contains(&(now / SECOND))
            && self.is_due(now);
        let seconds = self.valid.end - self.valid.start - subject::BACKDATED.whole_seconds();
        seconds.try_into().ok().filter(|_| is_granted)
    }

    /// Signs a copy of this certificate that is valid for `lifetime` seconds from `now`, and returns it in PEM.
    pub(crate) fn renew(&self, ca: &Ca, lifetime: u32, now: i64) -> Result<String, AgentError> {
        let key = SubjectPublicKeyInfo::from_der(&self.public_key)
            .map_err(failed("read a public key"))?;
        certificate::sign_key(ca, &key, &SignRequest { lifetime, ..self.request.clone() }, now)
    }
}

pub(crate) fn address(bytes: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    four.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

#[cfg(test)]
mod tests {
    use formats::renewal::ETCD_CLIENT;
    use rcgen::PublicKeyData as _;

    use super::*;

    const TEN_DAYS: u32 = 10 * 86_400;

    fn day(number: i64) -> i64 {
        (20_000 + number) * 86_400 * SECOND
    }

    /// Returns a CA that is valid for 100 days from day 0, and a certificate from it that is valid for ten days from day `from`.
    fn issue(common_name: &str, from: i64) -> (Ca, Leaf) {
        let ca = Ca::generate("ca", 100, day(0)).unwrap();
        let subject = Some(Subject {
            common_name: common_name.to_owned(),
            organization: "group".to_owned(),
            dns_names: vec!["a.test".to_owned()],
            addresses: vec!["192.0.2.1".to_owned(), "2001:db8::1".to_owned()],
        });
        let request = SignRequest { subject, client: true, ..SignRequest::default() };
        let public_key = rcgen::KeyPair::generate().unwrap().subject_public_key_info();
        let draft = Leaf { request, public_key, valid: 0..0, latest_end: 0 };
        let pem = draft.renew(&ca, TEN_DAYS, day(from)).unwrap();
        let other = Ca::generate("ca", 100, day(0)).unwrap();
        assert!(Leaf::parse(&pem, &other.certificate).is_none());
        let leaf = Leaf::parse(&pem, &ca.certificate).unwrap();
        assert!(leaf.succeeds(&draft, day(from)));
        (ca, leaf)
    }

    #[test]
    fn renews_before_last_third() {
        let (_, leaf) = issue("a", 10);
        assert_eq!(
            [9, 10, 15, 16, 30].map(|it| leaf.is_due(day(it))),
            [true, false, false, true, true]
        );
        assert!(!issue("a", 95).1.is_due(day(99)), "another would end on the same day");
    }

    #[test]
    fn grants_only_valid_api_server() {
        let (_, leaf) = issue(ETCD_CLIENT, 10);
        let granted = [9, 11, 17, 21].map(|it| leaf.lifetime_on_request(day(it)));
        assert_eq!(granted, [None, None, Some(TEN_DAYS), None]);
        assert_eq!(issue("etcd-peer", 10).1.lifetime_on_request(day(17)), None);
    }

    #[test]
    fn rejects_other_key_and_wrong_clock() {
        let (ca, leaf) = issue("a", 10);
        let of_day = |it| {
            Leaf::parse(&leaf.renew(&ca, TEN_DAYS, day(it)).unwrap(), &ca.certificate).unwrap()
        };
        assert_eq!([9, 17, 18].map(|it| of_day(it).succeeds(&leaf, day(17))), [false, true, false]);
        assert!(!issue("a", 17).1.succeeds(&leaf, day(17)));
    }
}
