//! Parses human-readable times: `--begin now+1hour`, `16:00`, `tomorrow`, `2026-12-24T18:00`, `90m`.

use hoist_proto::{clock::Timestamp, unit};
use jiff::{
    ToSpan, ZonedDateTime,
    civil::{Date, DateTime, Time},
    tz::TimeZone,
};

use crate::failure::Failure;

/// Parses a date and time, or a duration from now.
///
/// # Errors
/// Returns an error that lists the supported forms if the text matches none of them.
pub fn parse_time_flag(flag: &str, text: &str) -> Result<Timestamp, Failure> {
    read(text, &ZonedDateTime::now()).ok_or_else(|| {
        Failure::usage(format!(
            "invalid --{flag} {text:?}: expected a date and time (2026-12-24T18:00), a time (16:00, tomorrow) or a duration \
             (90m, now+1hour)"
        ))
    })
}

fn read(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let text = text.trim();
    if let Ok(at) = text.parse::<Timestamp>() {
        return Some(at);
    }
    let lower = text.to_lowercase();
    if let Some(rest) = lower.strip_prefix("now") {
        let rest = rest.trim();
        return match (rest.strip_prefix('+'), rest.strip_prefix('-')) {
            (Some(span), _) => now.timestamp().checked_add(span_of_slurm(span.trim())?).ok(),
            (_, Some(span)) => now.timestamp().checked_sub(span_of_slurm(span.trim())?).ok(),
            _ => rest.is_empty().then(|| now.timestamp()),
        };
    }
    let zoned = |at: DateTime| at.to_zoned_datetime(now.time_zone().clone()).ok().map(|at| at.timestamp());
    if let Some(time) = time(&lower) {
        // A time that has already passed today means tomorrow.
        let today = now.date().to_datetime(time);
        let later =
            if today < now.datetime() { now.date().checked_add(1.day()).ok()?.to_datetime(time) } else { today };
        return zoned(later);
    }
    let day = |word: &str| match word {
        "today" => Some(now.date()),
        "tomorrow" => now.date().checked_add(1.day()).ok(),
        _ => date(word),
    };
    let between = if lower.contains(' ') || !lower.starts_with(|c: char| c.is_ascii_digit()) { ' ' } else { 't' };
    let (first, rest) = lower.split_once(between).unwrap_or((&lower, ""));
    if let Some(day) = day(first) {
        let at = if rest.is_empty() { Some(Time::midnight()) } else { time(rest) };
        // A day without a time begins at midnight. For today that is in the past, which means now.
        return at.and_then(|at| zoned(day.to_datetime(at)));
    }
    if let Ok(local) = text.parse::<DateTime>() {
        return zoned(local);
    }
    now.timestamp().checked_add(unit::parse_duration(text).ok()?).ok()
}

/// Parses a duration: `60` seconds, `1hour`, `3 days`.
fn span_of_slurm(text: &str) -> Option<std::time::Duration> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic() || c == ' ');
    let each = match text[number.len()..].trim() {
        "" | "s" | "sec" | "secs" | "second" | "seconds" => 1,
        "m" | "min" | "mins" | "minute" | "minutes" => 60,
        "h" | "hour" | "hours" => 3600,
        "d" | "day" | "days" => 86_400,
        "w" | "week" | "weeks" => 7 * 86_400,
        _ => return unit::parse_duration(text).ok(),
    };
    Some(std::time::Duration::from_secs(number.parse::<u64>().ok()?.checked_mul(each)?))
}

/// Parses `16:00`, `16:00:30`, `4:00pm`, and Slurm's names for times of the day.
fn time(text: &str) -> Option<Time> {
    let hour = match text {
        "midnight" => Some(0),
        "elevenses" => Some(11),
        "noon" => Some(12),
        "fika" => Some(15),
        "teatime" => Some(16),
        _ => None,
    };
    if let Some(hour) = hour {
        return Time::new(hour, 0, 0, 0).ok();
    }
    let (clock, half) = match (text.strip_suffix("am"), text.strip_suffix("pm")) {
        (Some(clock), _) => (clock.trim(), Some(0)),
        (_, Some(clock)) => (clock.trim(), Some(12)),
        _ => (text, None),
    };
    let parts = clock.split(':').map(|part| part.parse::<i8>().ok()).collect::<Option<Vec<_>>>()?;
    let (hour, minute, second) = match parts[..] {
        [hour] if half.is_some() => (hour, 0, 0),
        [hour, minute] => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    let hour = match half {
        Some(half) if (1..=12).contains(&hour) => hour % 12 + half,
        Some(_) => return None,
        None => hour,
    };
    Time::new(hour, minute, second, 0).ok()
}

/// Parses a date: `2026-12-24`, `12/24/26`, `122426`.
fn date(text: &str) -> Option<Date> {
    if let Ok(date) = text.parse::<Date>().or_else(|_| Date::strptime("%m/%d/%y", text)) {
        return Some(date);
    }
    let is_short = text.len() == 6 && text.bytes().all(|byte| byte.is_ascii_digit());
    is_short.then(|| Date::strptime("%m%d%y", text).ok()).flatten()
}

/// Formats a time in this machine's time zone, in Slurm's format.
pub fn local(at: Timestamp) -> String {
    at.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%dT%H:%M:%S").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_time_formats_are_parsed() {
        let now: ZonedDateTime = "2026-12-21T15:30:00[UTC]".parse().unwrap();
        let at = |text| read(text, &now).map(|at| at.strftime("%d %H:%M:%S").to_string());
        for (text, expected) in [
            ("now+1hour", "21 16:30:00"),
            ("now+60", "21 15:31:00"),
            ("now + 2 days", "23 15:30:00"),
            ("now-1day", "20 15:30:00"),
            ("16:00", "21 16:00:00"),
            ("15:00", "22 15:00:00"),
            ("4:15pm", "21 16:15:00"),
            ("tomorrow", "22 00:00:00"),
            ("tomorrow 9:00", "22 09:00:00"),
            ("teatime", "21 16:00:00"),
            ("2026-12-24T18:00", "24 18:00:00"),
            ("2026-12-24", "24 00:00:00"),
            ("12/24/26", "24 00:00:00"),
            ("122426", "24 00:00:00"),
            ("90m", "21 17:00:00"),
        ] {
            assert_eq!(at(text).as_deref(), Some(expected), "{text}");
        }
        for wrong in ["soon", "", "25:00", "now*1", "now+x", "13pm"] {
            assert_eq!(at(wrong), None, "{wrong}");
        }
    }
}
