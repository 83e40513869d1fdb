//! Schedules with the five fields of cron: minute, hour, day of the month, month, and day of the week.

use std::{fmt, str::FromStr};

use jiff::{Timestamp, ToSpan, civil::DateTime, tz::TimeZone};

/// A schedule without any date in this many years never matches.
const MAX_SEARCH_YEARS: i64 = 9;

const MONTH_NAMES: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAY_NAMES: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// The values that each field allows, as bits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CronSchedule {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Whether both the day of the month and the day of the week are restricted: then either of them has to match.
    either: bool,
}

/// The problem with a schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidSchedule(String);

/// Parses a schedule and its time zone; without a zone, it is UTC.
///
/// # Errors
/// The message describes the problem for users.
pub fn read_schedule(schedule: &str, zone: &str) -> Result<(CronSchedule, TimeZone), String> {
    let parsed = schedule.parse::<CronSchedule>().map_err(|error| error.to_string())?;
    let found = if zone.is_empty() { Ok(TimeZone::UTC) } else { TimeZone::get(zone) };
    Ok((parsed, found.map_err(|_| format!("no such time zone: {zone:?}"))?))
}

impl fmt::Display for InvalidSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for CronSchedule {
    type Err = InvalidSchedule;

    fn from_str(text: &str) -> Result<Self, InvalidSchedule> {
        let fields: Vec<&str> = match text.trim() {
            "@hourly" => "0 * * * *",
            "@daily" | "@midnight" => "0 0 * * *",
            "@weekly" => "0 0 * * 0",
            "@monthly" => "0 0 1 * *",
            "@yearly" | "@annually" => "0 0 1 1 *",
            word if word.starts_with('@') => {
                return Err(InvalidSchedule(format!(
                    "schedule {word:?} is not supported: expected @hourly, @daily, @midnight, @weekly, @monthly, @yearly \
                     or @annually"
                )));
            }
            fields => fields,
        }
        .split_whitespace()
        .collect();
        let [minute, hour, day, month, weekday] = fields[..] else {
            return Err(InvalidSchedule(format!(
                "schedule {text:?} has {} fields, not the five of cron: minute, hour, day of the month, month, day of the \
                 week",
                fields.len()
            )));
        };
        let mut weekdays = field("day of the week", weekday, 0, 7, &WEEKDAY_NAMES)?;
        // Both 0 and 7 mean Sunday.
        weekdays |= weekdays >> 7 & 1;
        let schedule = Self {
            minutes: field("minute", minute, 0, 59, &[])?,
            hours: field("hour", hour, 0, 23, &[])?,
            days: field("day of the month", day, 1, 31, &[])?,
            months: field("month", month, 1, 12, &MONTH_NAMES)?,
            weekdays,
            either: !day.starts_with(['*', '?']) && !weekday.starts_with(['*', '?']),
        };
        // A leap day occurs at least every eight years, but the 30th of February never does.
        if schedule.after(Timestamp::UNIX_EPOCH, &TimeZone::UTC).is_none() {
            return Err(InvalidSchedule(format!("schedule {text:?} never matches: there is no such day")));
        }
        Ok(schedule)
    }
}

/// Parses `*`, `5`, `1-5`, `*/15`, `1-30/2`, `mon-fri`, and lists of these.
fn field(name: &str, text: &str, first: u32, last: u32, names: &[&str]) -> Result<u64, InvalidSchedule> {
    let wrong = |part: &str| InvalidSchedule(format!("{name} {part:?} is not within {first}-{last}"));
    let value = |text: &str| -> Option<u32> {
        let named = names.iter().position(|name| text.eq_ignore_ascii_case(name));
        // Months are counted from 1, days of the week from 0.
        let named = named.and_then(|place| u32::try_from(place).ok()).map(|place| place + first);
        named.or_else(|| text.parse().ok()).filter(|value| (first..=last).contains(value))
    };
    let mut bits = 0;
    for part in text.split(',') {
        let (range, step) = match part.split_once('/') {
            Some((range, step)) => (range, step.parse().ok().filter(|step| *step > 0).ok_or_else(|| wrong(part))?),
            None => (part, 1_usize),
        };
        let (from, to) = match range {
            "*" | "?" => (first, last),
            range => match range.split_once('-') {
                Some((from, to)) => (value(from).ok_or_else(|| wrong(part))?, value(to).ok_or_else(|| wrong(part))?),
                None => {
                    let from = value(range).ok_or_else(|| wrong(part))?;
                    // `5/15` continues to the end of the range.
                    (from, if part.contains('/') { last } else { from })
                }
            },
        };
        if from > to {
            return Err(wrong(part));
        }
        bits |= (from..=to).step_by(step).fold(0, |bits, value| bits | 1 << value);
    }
    Ok(bits)
}

impl CronSchedule {
    /// Returns the first time after `from`, in the schedule's time zone. A time in the hour that is skipped when clocks
    /// are set forward is moved to the end of that hour. A time that occurs twice counts once.
    pub fn after(&self, from: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let mut at = zone.to_datetime(from);
        let last = at.checked_add(MAX_SEARCH_YEARS.years()).ok()?;
        loop {
            at = self.next(at, last)?;
            let moment = zone.to_timestamp(at).ok()?;
            if moment > from {
                return Some(moment);
            }
        }
    }

    /// Returns the first minute after `at` that matches the schedule.
    fn next(&self, at: DateTime, last: DateTime) -> Option<DateTime> {
        let on = |bits: u64, value: i8| bits >> value & 1 == 1;
        let midnight = |at: DateTime| at.date().at(0, 0, 0, 0);
        let mut at = at.date().at(at.hour(), at.minute(), 0, 0).checked_add(1.minute()).ok()?;
        while at <= last {
            if !on(self.months, at.month()) {
                at = midnight(at.date().first_of_month().checked_add(1.month()).ok()?.at(0, 0, 0, 0));
            } else if !self.is_day(at) {
                at = midnight(at.checked_add(1.day()).ok()?);
            } else if !on(self.hours, at.hour()) {
                at = at.date().at(at.hour(), 0, 0, 0).checked_add(1.hour()).ok()?;
            } else if !on(self.minutes, at.minute()) {
                at = at.checked_add(1.minute()).ok()?;
            } else {
                return Some(at);
            }
        }
        None
    }

    fn is_day(&self, at: DateTime) -> bool {
        let day = self.days >> at.day() & 1 == 1;
        let weekday = self.weekdays >> at.weekday().to_sunday_zero_offset() & 1 == 1;
        if self.either { day || weekday } else { day && weekday }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(schedule: &str, from: &str, zone: &str) -> String {
        let zone = TimeZone::get(zone).unwrap();
        schedule.parse::<CronSchedule>().unwrap().after(from.parse().unwrap(), &zone).unwrap().to_string()
    }

    #[test]
    fn next_run_is_computed_in_the_schedules_time_zone() {
        for (schedule, from, expected) in [
            ("0 3 * * *", "2026-11-28T02:59:59Z", "2026-11-28T03:00:00Z"),
            ("0 3 * * *", "2026-11-28T03:00:00Z", "2026-11-29T03:00:00Z"),
            ("*/15 9-17 * * mon-fri", "2026-11-28T12:00:00Z", "2026-11-30T09:00:00Z"),
            ("30 4 1,15 * 5", "2026-11-28T00:00:00Z", "2026-12-01T04:30:00Z"),
            ("0 0 29 feb *", "2026-01-01T00:00:00Z", "2028-02-29T00:00:00Z"),
            ("@weekly", "2026-11-28T00:00:00Z", "2026-11-29T00:00:00Z"),
            ("5/20 * * * *", "2026-11-28T00:30:00Z", "2026-11-28T00:45:00Z"),
            ("0 0 * * 7", "2026-11-28T00:00:00Z", "2026-11-29T00:00:00Z"),
        ] {
            assert_eq!(next(schedule, from, "UTC"), expected, "{schedule}");
        }
        assert_eq!(next("0 3 * * *", "2026-11-28T01:59:00Z", "Europe/Berlin"), "2026-11-28T02:00:00Z");
    }

    #[test]
    fn skipped_dst_hour_runs_late_and_repeated_hour_runs_once() {
        assert_eq!(next("30 2 * * *", "2026-03-28T12:00:00Z", "Europe/Berlin"), "2026-03-29T01:30:00Z");
        let first = next("30 2 * * *", "2026-10-24T12:00:00Z", "Europe/Berlin");
        assert_eq!(first, "2026-10-25T00:30:00Z");
        assert_eq!(next("30 2 * * *", &first, "Europe/Berlin"), "2026-10-26T01:30:00Z");
    }

    #[test]
    fn invalid_schedules_are_rejected_with_a_reason() {
        for (text, words) in [
            ("0 3 * *", "has 4 fields"),
            ("60 * * * *", "minute \"60\" is not within 0-59"),
            ("* * * * fun", "day of the week \"fun\""),
            ("* * 5-1 * *", "day of the month \"5-1\""),
            ("*/0 * * * *", "minute \"*/0\""),
            ("@reboot", "@reboot\" is not supported"),
            ("0 0 30 2 *", "never matches"),
        ] {
            let error = text.parse::<CronSchedule>().unwrap_err().to_string();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
