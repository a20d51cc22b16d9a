//! Snapshot schedules: a five-field cron expression in a time zone.

use croner::parser::CronParser;
use croner::{Cron, Direction};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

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
    /// The expression, which is evaluated in local time without a zone. With a zone, `croner` would move a skipped time to the end of
    /// the gap.
    cron: Box<Cron>,
    zone: TimeZone,
}

/// A field of a cron expression.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Field {
    name: &'static str,
    low: u8,
    high: u8,
}

/// The day of the week, in which both 0 and 7 are Sunday.
const WEEKDAY: Field = Field { name: "day of the week", low: 0, high: 7 };

const FIELDS: [Field; 5] = [
    Field { name: "minute", low: 0, high: 59 },
    Field { name: "hour", low: 0, high: 23 },
    Field { name: "day of the month", low: 1, high: 31 },
    Field { name: "month", low: 1, high: 12 },
    WEEKDAY,
];

/// The full names of months and weekdays. `croner` accepts only their first three letters.
const FULL_NAMES: &str = "JANUARY FEBRUARY MARCH APRIL JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER \
                          SUNDAY MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY";

impl Schedule {
    /// Parses a cron expression and looks up the time zone.
    ///
    /// # Errors
    /// The expression is invalid or matches no date, or the time zone is unknown.
    pub fn new(cron: &str, zone: &str) -> Result<Self, ScheduleError> {
        let found = Self { cron: Box::new(parse(cron.trim())?), zone: time_zone(zone)? };
        found.next(0).map(|_| found).ok_or(ScheduleError::Never)
    }

    /// Returns the first slot after `after`.
    pub fn next(&self, after: UnixSeconds) -> Option<UnixSeconds> {
        let (start, _) = self.local_times(after)?;
        let mut slots = self.slots(start, Direction::Forward).filter(|(_, at)| after < *at);
        let (_, first) = slots.next()?;
        let (_, end) = self.local_times(first)?;
        Some(slots.take_while(|(local, _)| *local < end).map(|(_, at)| at).fold(first, Ord::min))
    }

    /// Returns the last slot at or before `until`.
    pub fn last(&self, until: UnixSeconds) -> Option<UnixSeconds> {
        let (_, start) = self.local_times(until)?;
        let mut slots = self.slots(start, Direction::Backward).filter(|(_, at)| *at <= until);
        let (_, first) = slots.next()?;
        let (end, _) = self.local_times(first)?;
        Some(slots.take_while(|(local, _)| end < *local).map(|(_, at)| at).fold(first, Ord::max))
    }

    /// Returns the time zone of the schedule.
    pub(super) fn zone(&self) -> &TimeZone {
        &self.zone
    }

    /// Returns the earliest and the latest local time that can stand for an instant. They differ for a day after a clock change. Slots
    /// between them can be out of order: if the hour after 02:00 is skipped, the slot of 02:30 follows that of 03:00.
    fn local_times(&self, at: UnixSeconds) -> Option<(DateTime, DateTime)> {
        let at = Timestamp::from_second(at).ok()?;
        let day_before = at.checked_sub(SignedDuration::from_hours(24)).ok()?;
        let [old, new] = [day_before, at].map(|it| self.zone.to_offset(it).to_datetime(at));
        Some((old.min(new), old.max(new)))
    }

    /// Lists the local times that match the expression, from `start` in `direction`. Each comes with its time in Unix seconds.
    fn slots(
        &self,
        start: DateTime,
        direction: Direction,
    ) -> impl Iterator<Item = (DateTime, UnixSeconds)> {
        self.cron.iter_from(start, direction).map_while(|local| {
            let at = self.zone.to_ambiguous_timestamp(local).compatible().ok()?;
            Some((local, at.as_second()))
        })
    }
}

fn parse(cron: &str) -> Result<Cron, ScheduleError> {
    if cron.starts_with('@') {
        return cron.parse().map_err(|_| ScheduleError::Nickname(cron.to_owned()));
    }
    // Kubernetes CronJobs accept `?` for `*`.
    let words = cron.split_whitespace().map(|it| if it == "?" { "*" } else { it });
    let words: Vec<_> = words.collect();
    let [_, _, days, _, weekdays] = words[..] else {
        return Err(ScheduleError::Fields(words.len()));
    };
    let fields = FIELDS.iter().zip(&words).map(|(field, text)| field.check(text));
    let fields = fields.collect::<Result<Vec<_>, _>>()?;
    // As in cron, both fields for the day must match if either begins with `*`. Otherwise one match is enough.
    let needs_both = days.starts_with('*') || weekdays.starts_with('*');
    let parser = CronParser::builder().dom_and_dow(needs_both).build();
    parser.parse(&fields.join(" ")).map_err(|_| ScheduleError::Never)
}

impl Field {
    /// Returns the field in the spelling of `croner`, or an error that names the field, which those of `croner` do not.
    fn check(self, text: &str) -> Result<String, ScheduleError> {
        let is_range = |low: &str, high: &str| self.read(&format!("{low}-{high}")).is_some();
        let is_backwards = |item: &&str| {
            let range = item.split('/').next().and_then(|it| it.split_once('-'));
            range.is_some_and(|(low, high)| !is_range(low, high) && is_range(high, low))
        };
        let Self { name, low, high } = self;
        self.read(text).ok_or_else(|| match text.split(',').find(is_backwards) {
            Some(item) => ScheduleError::Backwards(item.to_owned()),
            None => ScheduleError::Field { field: name, text: text.to_owned(), low, high },
        })
    }

    /// Returns the field in the spelling of `croner`, if that accepts it.
    fn read(self, text: &str) -> Option<String> {
        let shorten = |text: String, name: &str| text.replace(name, &name[..3]);
        let text = FULL_NAMES.split(' ').fold(text.to_ascii_uppercase(), shorten);
        let items: Vec<_> = text.split(',').map(|it| self.with_explicit_end(it)).collect();
        let text = items.join(",");
        let alone = FIELDS.map(|it| if it == self { text.as_str() } else { "*" });
        alone.join(" ").parse::<Cron>().is_ok().then_some(text)
    }

    /// Gives a range the explicit end that `croner` needs. The minutes `5/15` become `5-59/15`, and the weekdays `5-0` become `5-7`.
    fn with_explicit_end(self, item: &str) -> String {
        let (range, step) = item.split_at(item.find('/').unwrap_or(item.len()));
        let is_sunday = |day: &str| self == WEEKDAY && (day == "SUN" || day.parse() == Ok(0_u8));
        match range.split_once('-') {
            Some((low, high)) if is_sunday(high) => {
                format!("{low}-{}{step}", if is_sunday(low) { 0 } else { 7 })
            }
            None if range != "*" && !step.is_empty() => format!("{range}-{}{step}", self.high),
            _ => item.to_owned(),
        }
    }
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
            ("0 2 * * 0-SUN", "0 2 * * 0"),
            ("0 2 * * 1/2", "0 2 * * 1,3,5,0"),
            ("? 2 1 jan,July,SEPTEMBER ?", "* 2 1 1,7,9 *"),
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

    /// Compares both searches, from each quarter of an hour around a clock change, with a list of all slots.
    #[test]
    fn finds_nearest_slots_around_clock_changes() {
        for (zone, change) in [
            ("Europe/Berlin", "2026-03-29T01:00:00Z"),
            ("Europe/Berlin", "2026-10-25T01:00:00Z"),
            // These clocks change at midnight.
            ("America/Santiago", "2024-09-08T04:00:00Z"),
            ("America/Santiago", "2024-04-07T03:00:00Z"),
            // These change by half an hour.
            ("Australia/Lord_Howe", "2024-10-05T15:30:00Z"),
            ("Australia/Lord_Howe", "2024-04-06T15:00:00Z"),
        ] {
            let change = parse_time(change);
            for cron in ["30 2 * * *", "15 0,23 * * *", "*/25 * * * *", "10,45 2-3 * * *"] {
                let schedule = Schedule::new(cron, zone).unwrap();
                let (start, _) = schedule.local_times(change - 2 * 86_400).unwrap();
                let slots = schedule.slots(start, Direction::Forward).map(|(_, at)| at);
                let slots: Vec<_> = slots.take(400).collect();
                for at in (-12..12).map(|it| change + it * 900) {
                    let next = slots.iter().copied().filter(|it| at < *it).min();
                    let last = slots.iter().copied().filter(|it| *it <= at).max();
                    let found = (schedule.next(at), schedule.last(at));
                    assert_eq!(found, (next, last), "{cron} in {zone} at {}", stamp(at));
                }
            }
        }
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
            ("0 2 * * monkey", "\"monkey\" is not a valid day of the week"),
            ("0 2 * friday *", "\"friday\" is not a valid month"),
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
