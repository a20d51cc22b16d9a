//! Sizes and rates as people read them.

use std::fmt;
use std::time::Duration;

/// The usage in percent at which a quota, a disk or a load balancer is reported as nearly full.
pub const NEARLY_FULL_PERCENT: u8 = 80;

/// A number of bytes, displayed in the largest binary unit that it fills, such as `1.5 GiB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size(pub u64);

impl Size {
    /// Returns the rate at which this size passed in the time `took`, such as `85.0 MiB/s`.
    pub fn rate(self, took: Duration) -> String {
        let per_second = u128::from(self.0) * 1000 / took.as_millis().max(1);
        format!("{}/s", Self(per_second.try_into().unwrap_or(u64::MAX)))
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
        let Some((bits, unit)) = units.into_iter().find(|it| 0 < self.0 >> it.0) else {
            return write!(f, "{} B", self.0);
        };
        let tenths = (u128::from(self.0) * 10) >> bits;
        write!(f, "{}.{} {unit}", tenths / 10, tenths % 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_largest_unit() {
        let sizes = [0, 1023, 1024, (1 << 20) - 1, 3 << 29, 7 << 40].map(|it| Size(it).to_string());
        assert_eq!(sizes, ["0 B", "1023 B", "1.0 KiB", "1023.9 KiB", "1.5 GiB", "7168.0 GiB"]);
        assert_eq!(Size(170 << 20).rate(Duration::from_secs(2)), "85.0 MiB/s");
        assert_eq!(Size(0).rate(Duration::ZERO), "0 B/s");
    }
}
