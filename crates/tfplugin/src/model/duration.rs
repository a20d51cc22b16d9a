//! Durations in Go's notation, which Terraform users know: `"250ms"`, `"1h30m"`, `"1.5h"`. Unlike in Go, they may also use days of 24
//! hours and weeks of 7 days: `"90d"`, `"2w"`.

use std::time::Duration;

use crate::value::Datum;

/// An error from parsing a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The text is empty, or has no digits where a number is expected.
    #[error("a number is missing")]
    NoNumber,
    /// A number has no unit, or an unknown unit.
    #[error("a number needs one of the units ns, us, ms, s, m, h, d, w")]
    NoUnit,
    /// The duration is longer than Rust or Go can represent.
    #[error("the duration is too long")]
    TooLong,
}

/// The longest duration that Go can hold: 2^63 - 1 nanoseconds, about 292 years.
const MAX_NANOS: u128 = i64::MAX as u128;

/// Parses a non-negative duration.
///
/// # Errors
/// The text is not a sequence of numbers with units, or the sum is above 292 years.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let mut rest = text;
    let mut nanos: u128 = 0;
    loop {
        let end = rest.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(rest.len());
        let (number, tail) = rest.split_at(end);
        let end = tail.find(|it: char| it.is_ascii_digit() || it == '.').unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(end);
        nanos += nanoseconds(number, unit_nanos(number, unit)?)?;
        if MAX_NANOS < nanos {
            return Err(DurationError::TooLong);
        }
        if tail.is_empty() {
            return u64::try_from(nanos)
                .map(Duration::from_nanos)
                .map_err(|_| DurationError::TooLong);
        }
        rest = tail;
    }
}

fn unit_nanos(number: &str, unit: &str) -> Result<u128, DurationError> {
    match unit {
        _ if number.is_empty() => Err(DurationError::NoNumber),
        "ns" => Ok(1),
        "us" | "µs" => Ok(1_000),
        "ms" => Ok(1_000_000),
        "s" => Ok(1_000_000_000),
        "m" => Ok(60_000_000_000),
        "h" => Ok(3_600_000_000_000),
        "d" => Ok(86_400_000_000_000),
        "w" => Ok(604_800_000_000_000),
        _ => Err(DurationError::NoUnit),
    }
}

/// Converts `number` units of `unit` nanoseconds each to nanoseconds. Fractions of a nanosecond are truncated, as in Go.
fn nanoseconds(number: &str, unit: u128) -> Result<u128, DurationError> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.len() + fraction.len() == 0 || fraction.contains('.') {
        return Err(DurationError::NoNumber);
    }
    // More than 19 digits exceed the longest duration in every unit. Up to 19 digits cannot overflow.
    if 19 < whole.len() {
        return Err(DurationError::TooLong);
    }
    let digits = |text: &str| text.bytes().fold(0, |sum, it| sum * 10 + u128::from(it - b'0'));
    let fraction = &fraction[..fraction.len().min(18)];
    let scale = fraction.bytes().fold(1, |scale, _| scale * 10);
    Ok(digits(whole) * unit + digits(fraction) * unit / scale)
}

/// Formats a duration in units that both [`parse_duration`] and Go read.
pub fn format_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    if nanos == 0 {
        return "0s".to_owned();
    }
    if !nanos.is_multiple_of(1_000_000_000) {
        return match nanos {
            it if it.is_multiple_of(1_000_000) => format!("{}ms", it / 1_000_000),
            it if it.is_multiple_of(1_000) => format!("{}us", it / 1_000),
            it => format!("{it}ns"),
        };
    }
    let seconds = duration.as_secs();
    let parts = [(seconds / 3600, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s")];
    let parts = parts.iter().filter(|(count, _)| *count != 0);
    parts.map(|(count, unit)| format!("{count}{unit}")).collect::<Vec<_>>().concat()
}

/// Returns true if two strings denote the same duration. Intended for `same_when`.
pub fn same_duration(one: &Datum, other: &Datum) -> bool {
    let read = |datum: &Datum| datum.as_str().and_then(|it| parse_duration(it).ok());
    one == other || read(one).is_some_and(|it| Some(it) == read(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_go_durations() {
        let check = |text, nanos: Result<u64, DurationError>| {
            assert_eq!(parse_duration(text), nanos.map(Duration::from_nanos), "{text}");
        };
        check("250ms", Ok(250_000_000));
        check("1h30m", Ok(5_400_000_000_000));
        check("1.5h", Ok(5_400_000_000_000));
        check(".5s", Ok(500_000_000));
        check("0", Ok(0));
        check("8760h", Ok(31_536_000_000_000_000));
        check("1.0000000001s", Ok(1_000_000_000));
        check("", Err(DurationError::NoNumber));
        check("s", Err(DurationError::NoNumber));
        check("-1s", Err(DurationError::NoNumber));
        check("1..2s", Err(DurationError::NoNumber));
        check("10", Err(DurationError::NoUnit));
        check("1d", Ok(86_400_000_000_000));
        check("1w1.5d", Ok(734_400_000_000_000));
        check("1y", Err(DurationError::NoUnit));
        check("9999999999999999999w", Err(DurationError::TooLong));
        check("9999999h", Err(DurationError::TooLong));
        check("99999999999999999999999999h", Err(DurationError::TooLong));
    }

    #[test]
    fn equates_spellings_of_duration() {
        let check = |one: &str, other: &str, expected: bool| {
            assert_eq!(same_duration(&one.into(), &other.into()), expected, "{one} {other}");
        };
        check("60m", "1h", true);
        check("0.1s", "100ms", true);
        check("365d", "8760h", true);
        check("1m", "1h", false);
        check("soon", "soon", true);
        check("soon", "later", false);
        assert!(!same_duration(&Datum::Null, &"1h".into()));
    }

    #[test]
    fn round_trips_duration() {
        for text in ["0s", "250ms", "1h30m", "8760h", "1us", "3ns", "1m1s"] {
            assert_eq!(format_duration(parse_duration(text).unwrap()), text);
        }
    }
}
