use std::time::Duration;

use super::UnitError;

/// The units and spaces that are accepted beyond Go's own syntax.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DurationSyntax {
    Go,
    /// Also accepts days and weeks.
    Compose,
    /// Also accepts days and weeks, and spaces around the parts.
    Flag,
}

/// Parses a duration as Go does: `1h30m`, `-1.5s`, `500ms`, `10us`. Returns nanoseconds.
pub fn go_duration(text: &str) -> Option<i64> {
    let (sign, text) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    nanoseconds(text, DurationSyntax::Go).map(|nanoseconds| sign * nanoseconds)
}

/// Parses a duration as in Compose files: Go's units, days (`2d`) and weeks (`1w`).
pub fn compose_duration(text: &str) -> Option<Duration> {
    nanoseconds(text, DurationSyntax::Compose).map(|nanoseconds| Duration::from_nanos(nanoseconds.unsigned_abs()))
}

/// Parses a duration as in flags and settings: as in Compose files, but with optional spaces around its parts.
pub fn parse_duration(text: &str) -> Result<Duration, UnitError> {
    nanoseconds(text.trim(), DurationSyntax::Flag)
        .map(|nanoseconds| Duration::from_nanos(nanoseconds.unsigned_abs()))
        .ok_or_else(|| UnitError::Duration(text.to_owned()))
}

fn nanoseconds(text: &str, form: DurationSyntax) -> Option<i64> {
    match text {
        "" => return None,
        "0" => return Some(0),
        _ => {}
    }
    let (mut rest, mut total) = (text, 0_i64);
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, tail) = rest.split_at(digits);
        let letters = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(letters);
        let unit = match if form == DurationSyntax::Flag { unit.trim() } else { unit } {
            "ns" => 1,
            // The micro sign and the Greek letter look the same.
            "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            "d" if form != DurationSyntax::Go => 86_400_000_000_000,
            "w" if form != DurationSyntax::Go => 604_800_000_000_000,
            _ => return None,
        };
        total = total.checked_add(times(number, unit)?)?;
        rest = tail;
    }
    Some(total)
}

/// Multiplies digits with at most one point by a unit, exact to the nanosecond.
fn times(number: &str, unit: i64) -> Option<i64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
        return None;
    }
    let mut value = if whole.is_empty() { 0 } else { whole.parse::<i64>().ok()?.checked_mul(unit)? };
    let mut scale = unit;
    for digit in fraction.bytes() {
        scale /= 10;
        value = value.checked_add(i64::from(digit - b'0') * scale)?;
    }
    Some(value)
}

/// Formats a duration as Go does: `1h30m0s`, `1.5s`, `500ms`, `0s`.
pub fn format_duration(duration: Duration) -> String {
    written(duration.as_nanos())
}

/// Formats nanoseconds, which may be negative, like [`format_duration`].
pub fn format_nanoseconds(nanoseconds: i64) -> String {
    let sign = if nanoseconds < 0 { "-" } else { "" };
    format!("{sign}{}", written(nanoseconds.unsigned_abs().into()))
}

fn written(nanoseconds: u128) -> String {
    let decimal = |value: u128, unit: u128, name: &str| {
        let (whole, part) = (value / unit, value % unit);
        if part == 0 {
            format!("{whole}{name}")
        } else {
            let width = unit.ilog10() as usize;
            let digits = format!("{part:0width$}");
            format!("{whole}.{}{name}", digits.trim_end_matches('0'))
        }
    };
    match nanoseconds {
        0 => "0s".into(),
        1..1_000 => format!("{nanoseconds}ns"),
        1_000..1_000_000 => decimal(nanoseconds, 1_000, "\u{b5}s"),
        1_000_000..1_000_000_000 => decimal(nanoseconds, 1_000_000, "ms"),
        _ => {
            let seconds = nanoseconds / 1_000_000_000;
            let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
            let rest = decimal(nanoseconds % 60_000_000_000, 1_000_000_000, "s");
            match (hours, minutes) {
                (0, 0) => rest,
                (0, minutes) => format!("{minutes}m{rest}"),
                (hours, minutes) => format!("{hours}h{minutes}m{rest}"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks which of Go, Compose files and flags accept a text, and how Go prints it.
    #[test]
    fn each_syntax_accepts_its_own_durations() {
        const ALL_SYNTAXES: [bool; 3] = [true, true, true];
        const COMPOSE_AND_FLAGS: [bool; 3] = [false, true, true];
        const FLAGS_ONLY: [bool; 3] = [false, false, true];
        const NO_SYNTAX: [bool; 3] = [false, false, false];
        for (text, accepted, nanoseconds, printed) in [
            ("0", ALL_SYNTAXES, 0, "0s"),
            ("0s", ALL_SYNTAXES, 0, "0s"),
            ("1m30s", ALL_SYNTAXES, 90_000_000_000, "1m30s"),
            ("90s", ALL_SYNTAXES, 90_000_000_000, "1m30s"),
            ("1h5m30s20ms", ALL_SYNTAXES, 3_930_020_000_000, "1h5m30.02s"),
            ("1.5s", ALL_SYNTAXES, 1_500_000_000, "1.5s"),
            (".5s", ALL_SYNTAXES, 500_000_000, "500ms"),
            ("1.5h", ALL_SYNTAXES, 5_400_000_000_000, "1h30m0s"),
            ("10us", ALL_SYNTAXES, 10_000, "10\u{b5}s"),
            ("10\u{b5}s", ALL_SYNTAXES, 10_000, "10\u{b5}s"),
            ("10\u{3bc}s", ALL_SYNTAXES, 10_000, "10\u{b5}s"),
            ("7ns", ALL_SYNTAXES, 7, "7ns"),
            ("1d", COMPOSE_AND_FLAGS, 86_400_000_000_000, "24h0m0s"),
            ("1w", COMPOSE_AND_FLAGS, 604_800_000_000_000, "168h0m0s"),
            (" 1m 2s ", FLAGS_ONLY, 62_000_000_000, "1m2s"),
            ("1 m", FLAGS_ONLY, 60_000_000_000, "1m0s"),
            ("", NO_SYNTAX, 0, ""),
            ("5", NO_SYNTAX, 0, ""),
            ("s", NO_SYNTAX, 0, ""),
            (".s", NO_SYNTAX, 0, ""),
            ("1x", NO_SYNTAX, 0, ""),
            ("1..2s", NO_SYNTAX, 0, ""),
            ("99999999999999h", NO_SYNTAX, 0, ""),
        ] {
            let span = Duration::from_nanos(nanoseconds);
            let found = [
                go_duration(text).map(|found| Duration::from_nanos(found.unsigned_abs())),
                compose_duration(text),
                parse_duration(text).ok(),
            ];
            assert_eq!(found, accepted.map(|accepted| accepted.then_some(span)), "{text:?}");
            if accepted != NO_SYNTAX {
                assert_eq!(format_duration(span), printed);
            }
        }
    }

    #[test]
    fn only_go_durations_may_have_a_sign() {
        for (text, nanoseconds) in [("-1.5s", -1_500_000_000), ("+2m", 120_000_000_000)] {
            assert_eq!(go_duration(text), Some(nanoseconds), "{text}");
            assert_eq!((compose_duration(text), parse_duration(text).is_ok()), (None, false), "{text}");
        }
        assert_eq!(go_duration("--1s"), None);
        assert_eq!(format_nanoseconds(-1_500_000_000), "-1.5s");
    }
}
