//! Timestamps in the format that Terraform's functions use.

use time::OffsetDateTime;

/// Formats a time as RFC 3339 in UTC, in whole seconds, which is the precision of certificates.
pub(crate) fn timestamp(at: OffsetDateTime) -> String {
    let at = at.to_utc();
    let (hour, minute, second) = at.as_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}Z", at.date())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_time_for_terraform() {
        let at = OffsetDateTime::from_unix_timestamp(1_801_627_506).unwrap();
        assert_eq!(timestamp(at), "2027-02-03T04:05:06Z");
        let east = at.to_offset(time::UtcOffset::from_hms(5, 30, 0).unwrap());
        assert_eq!(timestamp(east), "2027-02-03T04:05:06Z");
    }
}
