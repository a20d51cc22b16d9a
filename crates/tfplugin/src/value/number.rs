//! Exact decimal numbers of any length.
//!
//! Terraform computes with 512-bit floats and sends integers, doubles or decimal strings. This module does no arithmetic, so it stores a
//! number exactly, as an `i64` or as canonical decimal digits.

use std::cmp::Ordering;
use std::fmt;

/// The largest accepted power of ten, positive or negative. Without a limit, the plain notation of a number could grow without bound.
/// The limit is beyond the range of a double (1.8e308, 4.9e-324).
const MAX_EXPONENT: i64 = 4_096;

/// An exact number. Equality does not depend on notation: `1`, `1.0` and `10e-1` are equal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Number(Repr);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Repr {
    Int(i64),
    /// Any number that is not an `i64`. Each number has one representation, so the derived equality is correct.
    Decimal(Box<Decimal>),
}

/// The number `±0.DIGITS × 10^point`. `digits` has no leading or trailing zeros.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Decimal {
    negative: bool,
    digits: String,
    point: i64,
}

/// An error from converting text or a double to a number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NumberError {
    /// The text is not in decimal notation.
    #[error("not a decimal number")]
    Malformed,
    /// NaN or infinite: Terraform has no such numbers.
    #[error("not a finite number")]
    NotFinite,
    /// The exponent is outside the accepted range.
    #[error("the exponent is beyond ±{MAX_EXPONENT}")]
    TooLarge,
}

impl Number {
    /// Parses decimal notation, with an optional fraction and exponent.
    ///
    /// # Errors
    /// The text is not a decimal number, or its exponent is beyond ±4096.
    pub fn parse(text: &str) -> Result<Self, NumberError> {
        let (negative, unsigned) = match text.as_bytes().first() {
            Some(b'-') => (true, &text[1..]),
            Some(b'+') => (false, &text[1..]),
            _ => (false, text),
        };
        let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, parse_exponent(exponent)?),
            None => (unsigned, 0),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let is_digits = |part: &str| part.bytes().all(|it| it.is_ascii_digit());
        if whole.len() + fraction.len() == 0 || !is_digits(whole) || !is_digits(fraction) {
            return Err(NumberError::Malformed);
        }
        let digits = [whole, fraction].concat();
        let significant = digits.trim_start_matches('0');
        let leading_zeros = count(digits.len() - significant.len());
        let point = count(whole.len()) - leading_zeros + exponent;
        Self::canonical(negative, significant.trim_end_matches('0'), point)
    }

    /// Converts a double without rounding.
    ///
    /// # Errors
    /// The double is NaN or infinite.
    pub fn from_f64(value: f64) -> Result<Self, NumberError> {
        if !value.is_finite() {
            return Err(NumberError::NotFinite);
        }
        // A double has at most 1074 binary places, and so at most 1074 decimal places. Printing that many is exact.
        Self::parse(&format!("{value:.1074}"))
    }

    /// Returns the value as an `i64`, if it is an integer in range.
    pub fn as_i64(&self) -> Option<i64> {
        match self.0 {
            Repr::Int(value) => Some(value),
            Repr::Decimal(_) => None,
        }
    }

    /// Returns the value as a `u64`, if it is an integer in range.
    pub fn as_u64(&self) -> Option<u64> {
        match &self.0 {
            Repr::Int(value) => u64::try_from(*value).ok(),
            // `u64::MAX` has 20 digits.
            Repr::Decimal(it) if it.point <= 20 => it.to_string().parse().ok(),
            Repr::Decimal(_) => None,
        }
    }

    /// Returns the nearest double.
    pub fn as_f64(&self) -> f64 {
        match &self.0 {
            Repr::Int(_) => self.to_string().parse().unwrap_or(f64::NAN),
            Repr::Decimal(it) => {
                let sign = if it.negative { "-" } else { "" };
                let text = format!("{sign}0.{}e{}", it.digits, it.point);
                text.parse().unwrap_or(f64::NAN)
            }
        }
    }

    /// Returns the double that has exactly this value, if there is one.
    pub fn as_exact_f64(&self) -> Option<f64> {
        let nearest = self.as_f64();
        (Self::from_f64(nearest).as_ref() == Ok(self)).then_some(nearest)
    }

    fn canonical(negative: bool, digits: &str, point: i64) -> Result<Self, NumberError> {
        if digits.is_empty() {
            return Ok(Self(Repr::Int(0)));
        }
        let exponent = if point > 0 { point } else { point - count(digits.len()) };
        if exponent.abs() > MAX_EXPONENT.max(count(digits.len())) {
            return Err(NumberError::TooLarge);
        }
        let decimal = Decimal { negative, digits: digits.to_owned(), point };
        // `i64::MAX` has 19 digits.
        if count(digits.len()) <= point
            && point <= 19
            && let Ok(value) = decimal.to_string().parse()
        {
            return Ok(Self(Repr::Int(value)));
        }
        Ok(Self(Repr::Decimal(Box::new(decimal))))
    }

    fn decimal(&self) -> Option<&Decimal> {
        match &self.0 {
            Repr::Int(_) => None,
            Repr::Decimal(it) => Some(it),
        }
    }
}

fn parse_exponent(text: &str) -> Result<i64, NumberError> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|it| it.is_ascii_digit()) {
        return Err(NumberError::Malformed);
    }
    let exponent: i64 = text.parse().map_err(|_| NumberError::TooLarge)?;
    if !(-MAX_EXPONENT..=MAX_EXPONENT).contains(&exponent) {
        return Err(NumberError::TooLarge);
    }
    Ok(exponent)
}

/// Converts a length to `i64`. No string in memory is longer than `i64::MAX`.
fn count(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

impl From<i64> for Number {
    fn from(value: i64) -> Self {
        Self(Repr::Int(value))
    }
}

impl From<u64> for Number {
    fn from(value: u64) -> Self {
        if let Ok(value) = i64::try_from(value) {
            return value.into();
        }
        let text = value.to_string();
        let digits = text.trim_end_matches('0').to_owned();
        let point = count(text.len());
        Self(Repr::Decimal(Box::new(Decimal { negative: false, digits, point })))
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.negative {
            f.write_str("-")?;
        }
        let Ok(point) = usize::try_from(self.point) else {
            let zeros = usize::try_from(-self.point).unwrap_or(0);
            return write!(f, "0.{}{}", "0".repeat(zeros), self.digits);
        };
        if point == 0 {
            return write!(f, "0.{}", self.digits);
        }
        if point >= self.digits.len() {
            // Do not pad with a format width, which panics above 65535.
            return write!(f, "{}{}", self.digits, "0".repeat(point - self.digits.len()));
        }
        let (whole, fraction) = self.digits.split_at(point);
        write!(f, "{whole}.{fraction}")
    }
}

/// Formats the number in plain decimal notation without an exponent, as Terraform prints and sends it.
impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Repr::Int(value) => value.fmt(f),
            Repr::Decimal(value) => value.fmt(f),
        }
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        if let (Some(a), Some(b)) = (self.as_i64(), other.as_i64()) {
            return a.cmp(&b);
        }
        let (a, b) = (parts(self), parts(other));
        let by_size = (a.1, &a.2).cmp(&(b.1, &b.2));
        a.0.cmp(&b.0).then(if a.0 < 0 { by_size.reverse() } else { by_size })
    }
}

/// Returns the sign, power of ten and digits of a number, to be compared in that order. The digits compare correctly as strings because
/// they have no trailing zeros: if one is a prefix of the other, the longer is larger.
fn parts(number: &Number) -> (i8, i64, String) {
    match (number.as_i64(), number.decimal()) {
        (Some(0), _) | (None, None) => (0, 0, String::new()),
        (Some(value), _) => {
            let text = value.unsigned_abs().to_string();
            let sign = if value < 0 { -1 } else { 1 };
            (sign, count(text.len()), text.trim_end_matches('0').to_owned())
        }
        (None, Some(it)) => (if it.negative { -1 } else { 1 }, it.point, it.digits.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, canonical: &str) {
        match Number::parse(text) {
            Ok(number) => assert_eq!(number.to_string(), canonical, "from {text}"),
            Err(err) => assert_eq!(err.to_string(), canonical, "from {text}"),
        }
    }

    #[test]
    fn prints_plain_number() {
        check("0", "0");
        check("-0.00", "0");
        check("007", "7");
        check("1.50", "1.5");
        check("-1e3", "-1000");
        check("12.5e-4", "0.00125");
        check("9223372036854775807", "9223372036854775807");
        check("-9223372036854775808", "-9223372036854775808");
        check("9223372036854775808", "9223372036854775808");
        check("18446744073709551616000", "18446744073709551616000");
        check(".5", "0.5");
        check("", "not a decimal number");
        check(".", "not a decimal number");
        check("1e", "not a decimal number");
        check("0x10", "not a decimal number");
        check("--1", "not a decimal number");
        check("1e99999", "the exponent is beyond ±4096");
        check("1e-9223372036854775808", "the exponent is beyond ±4096");
        check("1e99999999999999999999", "the exponent is beyond ±4096");
    }

    #[test]
    fn prints_long_number() {
        let digits = "9".repeat(70_000);
        check(&digits, &digits);
        check(&format!("0.{digits}"), &format!("0.{digits}"));
        check(&format!("{digits}.5"), &format!("{digits}.5"));
    }

    #[test]
    fn keeps_double_exactly() {
        let number = |value| Number::from_f64(value).unwrap();
        assert_eq!(number(0.5), Number::parse("0.5").unwrap());
        assert_ne!(number(0.1), Number::parse("0.1").unwrap());
        assert_eq!(number(3.0), Number::from(3_i64));
        for value in [f64::MAX, f64::MIN_POSITIVE, 5e-324, -0.1, 1e22] {
            assert_eq!(number(value).as_exact_f64(), Some(value));
        }
        assert_eq!(Number::parse("0.1").unwrap().as_exact_f64(), None);
        assert_eq!(Number::from_f64(f64::NAN), Err(NumberError::NotFinite));
    }

    #[test]
    fn limits_unsigned_numbers() {
        assert_eq!(Number::from(u64::MAX).as_u64(), Some(u64::MAX));
        assert_eq!(Number::parse("18446744073709551616").unwrap().as_u64(), None);
        assert_eq!(Number::from(-1_i64).as_u64(), None);
        assert_eq!(Number::parse("1.5").unwrap().as_u64(), None);
    }

    #[test]
    fn orders_numbers() {
        let texts =
            ["-1e30", "-2", "-1.5", "-0.01", "0", "0.001", "0.1", "1", "1.01", "10", "1e30"];
        let numbers: Vec<_> = texts.iter().map(|it| Number::parse(it).unwrap()).collect();
        assert!(numbers.is_sorted_by(|a, b| a < b));
    }
}
