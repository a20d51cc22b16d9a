//! Snapshot schedules: a five-field cron expression in a time zone.

use std::ops::RangeInclusive;

use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};

/// Seconds since 1970.
pub type UnixSeconds = i64;

/// Error from parsing a schedule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The expression does not have five fields.
    #[error(
        "the schedule has {0} fields, but cron needs five: minute, hour, day of month, month, day of week, such as `0 2 * * *`"
    )]
    Fields(usize),
    /// A field is invalid.
    #[error(
        "{text:?} is not a valid {field}: use numbers or names from {low} to {high}, `*`, ranges and steps"
    )]
    Field {
        /// Name of the field.
        field: &'static str,
        /// Text of the field as the user wrote it.
        text: String,
        /// Minimum value of the field.
        low: u8,
        /// Maximum value of the field.
        high: u8,
    },
    /// A range that ends before it begins, such as `FRI-MON`.
    #[error(
        "the range {0:?} ends before it begins: write two ranges, such as `FRI-SUN,MON` or `22-23,0-2`"
    )]
    Backwards(String),
    /// A word with `@` that names no schedule, such as `@reboot`.
    #[error(
        "{0:?} is not a known schedule: write `@hourly`, `@daily`, `@weekly`, `@monthly`, `@yearly` or the five fields of cron"
    )]
    Nickname(String),
    /// The expression matches no date, such as the 30th of February.
    #[error("the schedule matches no date")]
    Never,
    /// The time zone is not in the IANA database.
    #[error("{0:?} is not an IANA time zone, such as `Europe/Berlin`")]
    Zone(String),
}

/// The times at which snapshots are due. Each such time is called a slot.
///
/// A time that a clock change skips is delayed by the length of the gap. A time that occurs twice counts only the first time.
#[derive(Clone, Debug)]
pub struct Schedule {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// True if both the day of the month and the day of the week must match. As in cron, that is the case when either field begins with
    /// `*`. Otherwise one match is enough.
    needs_both: bool,
    zone: TimeZone,
}

struct Field {
    name: &'static str,
    range: RangeInclusive<u8>,
    /// Names of the numbers, from the start of the range. Their first three letters are accepted as well.
    names: &'static [&'static str],
}

const FIELDS: [Field; 5] = [
    Field { name: "minute", range: 0..=59, names: &[] },
    Field { name: "hour", range: 0..=23, names: &[] },
    Field { name: "day of the month", range: 1..=31, names: &[] },
    Field {
        name: "month",
        range: 1..=12,
        names: &[
            "january",
            "february",
            "march",
            "april",
            "may",
            "june",
            "july",
            "august",
            "september",
            "october",
            "november",
            "december",
        ],
    },
    // 7 is Sunday, too.
    Field {
        name: "day of the week",
        range: 0..=7,
        names: &["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"],
    },
];

/// The nicknames of crontab(5).
const NICKNAMES: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];

/// Maximum number of days to search for a slot. Two leap days can be eight years apart.
const MAX_DAYS: u32 = 8 * 366 + 2;

impl Schedule {
    /// Parses a cron expression and looks up the time zone.
    ///
    /// # Errors
    /// The expression is invalid or matches no date, or the time zone is unknown.
    pub fn new(cron: &str, zone: &str) -> Result<Self, ScheduleError> {
        // Kubernetes CronJobs accept `?` for `*`.
        let words = expand(cron.trim())?.split_whitespace();
        let words: Vec<_> = words.map(|it| if it == "?" { "*" } else { it }).collect();
        let [minutes, hours, days, months, weekdays] = words[..] else {
            return Err(ScheduleError::Fields(words.len()));
        };
        let needs_both = days.starts_with('*') || weekdays.starts_with('*');
        let [minute, hour, day, month, weekday] = &FIELDS;
        let mut weekdays = weekday.read(weekdays)?;
        weekdays |= weekdays >> 7 & 1;
        let found = Self {
            minutes: minute.read(minutes)?,
            hours: hour.read(hours)?,
            days: day.read(days)?,
            months: month.read(months)?,
            weekdays,
            needs_both,
            zone: time_zone(zone)?,
        };
        found.next(0).map(|_| found).ok_or(ScheduleError::Never)
    }

    /// Returns the first slot after `after`.
    pub fn next(&self, after: UnixSeconds) -> Option<UnixSeconds> {
        // Start one day early: a clock change can delay a slot of the previous date into this one.
        let mut date = self.date(after)?.checked_sub(1.day()).ok()?;
        for _ in 0..MAX_DAYS {
            let found = self.slots(date).filter(|it| after < *it).min();
            if found.is_some() {
                return found;
            }
            date = date.tomorrow().ok()?;
        }
        None
    }

    /// Returns the last slot at or before `until`.
    pub fn last(&self, until: UnixSeconds) -> Option<UnixSeconds> {
        let mut date = self.date(until)?;
        for _ in 0..MAX_DAYS {
            let found = self.slots(date).filter(|it| *it <= until).max();
            if found.is_some() {
                return found;
            }
            date = date.yesterday().ok()?;
        }
        None
    }

    /// Returns the time zone of the schedule.
    pub(super) fn zone(&self) -> &TimeZone {
        &self.zone
    }

    fn date(&self, at: UnixSeconds) -> Option<Date> {
        Some(self.zone.to_datetime(Timestamp::from_second(at).ok()?).date())
    }

    /// Returns the slots of a date, in no particular order.
    fn slots(&self, date: Date) -> impl Iterator<Item = UnixSeconds> {
        let has = |set: u64, value: i8| u8::try_from(value).is_ok_and(|it| set >> it & 1 == 1);
        let day = has(self.days, date.day());
        let weekday = has(self.weekdays, date.weekday().to_sunday_zero_offset());
        let fits = if self.needs_both { day && weekday } else { day || weekday };
        let hours = if fits && has(self.months, date.month()) { 0..24_i8 } else { 0..0 };
        hours
            .filter(move |it| has(self.hours, *it))
            .flat_map(move |hour| (0..60_i8).map(move |minute| (hour, minute)))
            .filter(move |it| has(self.minutes, it.1))
            .filter_map(move |(hour, minute)| {
                let at = self.zone.to_ambiguous_timestamp(date.at(hour, minute, 0, 0));
                Some(at.compatible().ok()?.as_second())
            })
    }
}

impl Field {
    /// Parses the field into a bit set with one bit for each matching number.
    fn read(&self, text: &str) -> Result<u64, ScheduleError> {
        text.split(',').try_fold(0, |all, part| {
            let (low, high, step) = self.part(part).ok_or_else(|| ScheduleError::Field {
                field: self.name,
                text: text.to_owned(),
                low: *self.range.start(),
                high: *self.range.end(),
            })?;
            if high < low {
                return Err(ScheduleError::Backwards(part.to_owned()));
            }
            Ok((low..=high).step_by(step.into()).fold(all, |all: u64, it| all | 1 << it))
        })
    }

    /// Parses one item of a list into its first number, last number and step.
    fn part(&self, text: &str) -> Option<(u8, u8, u8)> {
        let (range, step) = match text.split_once('/') {
            Some((range, step)) => (range, Some(number(step).filter(|it| *it != 0)?)),
            None => (text, None),
        };
        let (low, high) = match range.split_once('-') {
            _ if range == "*" => (*self.range.start(), *self.range.end()),
            Some((low, high)) => (self.number(low)?, self.number(high)?),
            // `5/15` is 5, 20, 35 and 50.
            None if step.is_some() => (self.number(range)?, *self.range.end()),
            None => (self.number(range)?, self.number(range)?),
        };
        // At the end of a range such as `MON-SUN`, Sunday is 7.
        let ends_on_sunday = self.names.first() == Some(&"sunday") && high == 0 && low != 0;
        Some((low, if ends_on_sunday { 7 } else { high }, step.unwrap_or(1)))
    }

    fn number(&self, text: &str) -> Option<u8> {
        let is_named =
            |it: &&str| text.eq_ignore_ascii_case(it) || text.eq_ignore_ascii_case(&it[..3]);
        let named = self.names.iter().position(is_named);
        let found = match named {
            Some(at) => u8::try_from(at).ok()? + *self.range.start(),
            None => number(text)?,
        };
        self.range.contains(&found).then_some(found)
    }
}

/// Replaces a nickname such as `@daily` with its five fields.
fn expand(cron: &str) -> Result<&str, ScheduleError> {
    if !cron.starts_with('@') {
        return Ok(cron);
    }
    let found = NICKNAMES.iter().find(|it| it.0.eq_ignore_ascii_case(cron));
    found.map(|it| it.1).ok_or_else(|| ScheduleError::Nickname(cron.to_owned()))
}

/// Parses a decimal number without a sign.
fn number(text: &str) -> Option<u8> {
    text.bytes().all(|it| it.is_ascii_digit()).then(|| text.parse().ok())?
}

fn time_zone(name: &str) -> Result<TimeZone, ScheduleError> {
    // Reject zones without an IANA name, such as the local zone of the machine.
    let found = TimeZone::get(name).ok().filter(|it| it.iana_name().is_some());
    found.ok_or_else(|| ScheduleError::Zone(name.to_owned()))
}

/// Formats a time as in snapshot names: `20261129T020000Z`.
pub fn stamp(at: UnixSeconds) -> String {
    let at = Timestamp::from_second(at).unwrap_or_default();
    at.strftime("%Y%m%dT%H%M%SZ").to_string()
}

/// Parses the output of [`stamp`].
pub fn unstamp(text: &str) -> Option<UnixSeconds> {
    let at = DateTime::strptime("%Y%m%dT%H%M%SZ", text).ok()?;
    Some(TimeZone::UTC.to_timestamp(at).ok()?.as_second())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_time(text: &str) -> UnixSeconds {
        text.parse::<Timestamp>().unwrap().as_second()
    }

    /// Checks the slots that follow a time, searching both forwards and backwards.
    fn check(cron: &str, zone: &str, after: &str, expected: &[&str]) {
        let schedule = Schedule::new(cron, zone).unwrap();
        let mut at = parse_time(after);
        for slot in expected {
            let next = schedule.next(at).unwrap();
            assert_eq!(next, parse_time(slot), "{cron} {zone} after {at}: {}", stamp(next));
            assert_eq!(schedule.last(next), Some(next), "{cron}");
            assert!(schedule.last(next - 1).is_none_or(|it| it <= at), "{cron}");
            at = next;
        }
    }

    #[test]
    fn matches_cron_slots() {
        check("0 2 * * *", "UTC", "2026-11-29T02:00:00Z", &["2026-11-30T02:00:00Z"]);
        check(
            "*/20 * * * *",
            "UTC",
            "2026-12-31T23:39:59Z",
            &["2026-12-31T23:40:00Z", "2027-01-01T00:00:00Z", "2027-01-01T00:20:00Z"],
        );
        check(
            "5/25 3,22-23 * * *",
            "UTC",
            "2026-01-01T03:05:00Z",
            &["2026-01-01T03:30:00Z", "2026-01-01T03:55:00Z", "2026-01-01T22:05:00Z"],
        );
        // Both 0 and 7 mean Sunday.
        for sunday in ["0", "7", "sun", "SUN"] {
            let cron = format!("0 0 * * {sunday}");
            check(
                &cron,
                "UTC",
                "2026-11-29T00:00:00Z",
                &["2026-12-06T00:00:00Z", "2026-12-13T00:00:00Z"],
            );
        }
        check("0 0 * * mon-fri/2", "UTC", "2026-11-29T00:00:00Z", &["2026-11-30T00:00:00Z"]);
        // Either day field may match, unless one begins with a star: then both must match.
        check(
            "0 0 13 * fri",
            "UTC",
            "2026-11-28T00:00:00Z",
            &["2026-12-04T00:00:00Z", "2026-12-11T00:00:00Z", "2026-12-13T00:00:00Z"],
        );
        check("0 0 */13 * fri", "UTC", "2026-11-28T00:00:00Z", &["2027-01-01T00:00:00Z"]);
        check("0 0 29 feb *", "UTC", "2026-01-01T00:00:00Z", &["2028-02-29T00:00:00Z"]);
        check("0 0 29 feb *", "UTC", "2096-03-01T00:00:00Z", &["2104-02-29T00:00:00Z"]);
    }

    #[test]
    fn equates_spellings_of_schedule() {
        let slots = |cron: &str| {
            let schedule = Schedule::new(cron, "UTC").unwrap();
            let slots = std::iter::successors(schedule.next(0), |it| schedule.next(*it));
            slots.take(10).collect::<Vec<_>>()
        };
        for (spelling, plain) in [
            ("@hourly", "0 * * * *"),
            ("@daily", "0 0 * * *"),
            (" @DAILY\r\n", "0 0 * * *"),
            ("@midnight", "0 0 * * *"),
            ("@weekly", "0 0 * * sun"),
            ("@monthly", "0 0 1 * *"),
            ("@yearly", "0 0 1 jan *"),
            ("@annually", "0 0 1 jan *"),
            ("0 2 * * MON-SUN", "0 2 * * *"),
            ("0 2 * * sat-sun", "0 2 * * 6,0"),
            ("0 2 * * 5-0", "0 2 * * 5-7"),
            ("0 2 * * SUN-SUN", "0 2 * * 0"),
            ("0 2 * * MON-SUN/2", "0 2 * * 1,3,5,0"),
            ("0 2 * March Monday-Friday", "0 2 * 3 1-5"),
            ("0\u{a0}2\t? * MON", "0 2 * * 1"),
        ] {
            assert_eq!(slots(spelling), slots(plain), "{spelling}");
        }
    }

    #[test]
    fn handles_clock_change_once() {
        // The hour from 02:00 to 03:00 is skipped on 29 March and occurs twice on 25 October.
        check(
            "30 2 * * *",
            "Europe/Berlin",
            "2026-03-28T00:30:00Z",
            &["2026-03-28T01:30:00Z", "2026-03-29T01:30:00Z", "2026-03-30T00:30:00Z"],
        );
        check(
            "30 2 * * *",
            "Europe/Berlin",
            "2026-10-24T00:30:00Z",
            &["2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"],
        );
        check(
            "0 * * * *",
            "America/New_York",
            "2026-03-08T05:00:00Z",
            &["2026-03-08T06:00:00Z", "2026-03-08T07:00:00Z", "2026-03-08T08:00:00Z"],
        );
    }

    #[test]
    fn refuses_invalid_schedule() {
        let refused = |cron: &str, zone: &str| Schedule::new(cron, zone).unwrap_err().to_string();
        for (cron, printed) in [
            ("", "the schedule has 0 fields"),
            ("daily", "the schedule has 1 fields"),
            ("@reboot", "\"@reboot\" is not a known schedule"),
            ("@every 1h", "\"@every 1h\" is not a known schedule"),
            ("0 2 * * FRI-MON", "the range \"FRI-MON\" ends before it begins"),
            ("0 2 * * * *", "the schedule has 6 fields"),
            ("60 2 * * *", "\"60\" is not a valid minute: use numbers or names from 0 to 59"),
            ("0 24 * * *", "\"24\" is not a valid hour"),
            ("0 2 0 * *", "\"0\" is not a valid day of the month"),
            ("0 2 * 13 *", "\"13\" is not a valid month"),
            ("0 2 * * 8", "\"8\" is not a valid day of the week"),
            ("5-3 2 * * *", "the range \"5-3\" ends before it begins"),
            ("*/0 2 * * *", "\"*/0\" is not a valid minute"),
            ("1, 2 * * *", "\"1,\" is not a valid minute"),
            ("+1 2 * * *", "\"+1\" is not a valid minute"),
            ("0 2 30 feb *", "the schedule matches no date"),
        ] {
            assert!(refused(cron, "UTC").starts_with(printed), "{cron}: {}", refused(cron, "UTC"));
        }
        for zone in ["", "Mars/Base", "local", "+01:00", "../etc/passwd"] {
            assert!(refused("0 2 * * *", zone).contains("is not an IANA time zone"), "{zone}");
        }
    }

    #[test]
    fn formats_time_without_spaces() {
        assert_eq!(stamp(parse_time("2026-11-29T02:03:04Z")), "20261129T020304Z");
        assert_eq!(unstamp("20261129T020304Z"), Some(parse_time("2026-11-29T02:03:04Z")));
        assert_eq!(unstamp("20261329T020304Z"), None);
    }
}
