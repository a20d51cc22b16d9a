//! Suffixes for error messages that suggest the intended value when a number was probably written in the wrong unit.

use std::time::Duration;

/// Suggests a value for a byte count that is too small. Reads numbers up to 64 as GiB, and larger ones as MiB.
pub(super) fn bytes(number: u64) -> String {
    let (unit, size) = if number <= 64 { ("GiB", 1 << 30) } else { ("MiB", 1 << 20) };
    if !(1..1 << 14).contains(&number) {
        return String::new();
    }
    format!("; for {number} {unit} write {}", number * size)
}

/// Suggests milliseconds for a duration that is too long, if it is a multiple of 10 seconds and at least 100 seconds.
pub(super) fn milliseconds(time: Duration) -> String {
    let seconds = time.as_secs();
    if time.subsec_nanos() != 0 || seconds < 100 || !seconds.is_multiple_of(10) {
        return String::new();
    }
    format!("; for {seconds} milliseconds write `{seconds}ms`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_likely_unit() {
        assert_eq!(bytes(8), "; for 8 GiB write 8589934592");
        assert_eq!(bytes(2048), "; for 2048 MiB write 2147483648");
        assert_eq!((bytes(0), bytes(u64::MAX)), (String::new(), String::new()));
        let after = |seconds| milliseconds(Duration::from_secs(seconds));
        assert_eq!(after(1000), "; for 1000 milliseconds write `1000ms`");
        assert_eq!((after(60), after(601)), (String::new(), String::new()));
    }
}
