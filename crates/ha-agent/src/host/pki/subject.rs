//! Certificate subjects, and the parameters that all certificates share.

use std::net::IpAddr;

use agent_api::Subject;
use rcgen::{CertificateParams, DistinguishedName, DnType, SanType, SerialNumber};
use rustix::rand::{GetRandomFlags, getrandom};
use time::{Duration, OffsetDateTime};

use crate::error::AgentError;

/// The maximum length of a common name or an organisation: `ub-common-name` and `ub-organization-name` in RFC 5280.
const MAX_NAME_LENGTH: usize = 64;
/// The maximum length of a DNS name (RFC 1035).
const MAX_DNS_NAME_LENGTH: usize = 253;
/// The time by which certificates are backdated, because the clocks of other hosts may be behind.
pub(super) const BACKDATED: Duration = Duration::minutes(5);

/// Validates a subject and returns certificate parameters that contain only its names.
pub(super) fn params(subject: Option<&Subject>) -> Result<CertificateParams, AgentError> {
    let Some(subject) = subject else {
        return Err(AgentError::Invalid("the request has no subject".to_owned()));
    };
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    if !subject.organization.is_empty() {
        let organization = name("organization", &subject.organization)?;
        params.distinguished_name.push(DnType::OrganizationName, organization);
    }
    params.distinguished_name.push(DnType::CommonName, name("common name", &subject.common_name)?);
    for text in &subject.dns_names {
        params.subject_alt_names.push(dns_name(text)?);
    }
    for text in &subject.addresses {
        let address: Result<IpAddr, _> = text.parse();
        let address =
            address.map_err(|_| AgentError::Invalid(format!("{text:?} is not an IP address")))?;
        params.subject_alt_names.push(SanType::IpAddress(address));
    }
    Ok(params)
}

/// Sets a random serial number and the backdated start of validity. Returns `now`, the Unix time in nanoseconds, as a date.
pub(super) fn begin(
    params: &mut CertificateParams,
    now: i64,
) -> Result<OffsetDateTime, AgentError> {
    let now = OffsetDateTime::from_unix_timestamp(now / 1_000_000_000)
        .map_err(|_| AgentError::Refused("the host's clock is out of range".to_owned()))?;
    params.not_before = now - BACKDATED;
    params.serial_number = Some(serial()?);
    Ok(now)
}

/// Returns a 16-byte serial number with 126 random bits. The two fixed bits make it positive and of constant length.
fn serial() -> Result<SerialNumber, AgentError> {
    let mut bytes = [0; 16];
    // The kernel always fills a buffer this small completely.
    getrandom(&mut bytes, GetRandomFlags::empty())
        .map_err(AgentError::failed("get random bytes"))?;
    bytes[0] = bytes[0] & 0x3f | 0x40;
    Ok(SerialNumber::from_slice(&bytes))
}

pub(super) fn name<'a>(kind: &str, text: &'a str) -> Result<&'a str, AgentError> {
    if text.is_empty()
        || text.chars().count() > MAX_NAME_LENGTH
        || text.chars().any(char::is_control)
    {
        return Err(AgentError::Invalid(format!(
            "the {kind} {text:?} must have 1 to {MAX_NAME_LENGTH} characters and no control characters"
        )));
    }
    Ok(text)
}

fn dns_name(text: &str) -> Result<SanType, AgentError> {
    let is_label = |label: &str| {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || it == '-';
        !label.is_empty() && label.len() < MAX_NAME_LENGTH && label.chars().all(is_allowed)
    };
    let plain = text.strip_prefix("*.").unwrap_or(text);
    match text.try_into() {
        Ok(name) if text.len() <= MAX_DNS_NAME_LENGTH && plain.split('.').all(is_label) => {
            Ok(SanType::DnsName(name))
        }
        _ => Err(AgentError::Invalid(format!("{text:?} is not a DNS name"))),
    }
}
