//! Parses the values of Slurm's options: GPUs, sizes, lists of hosts, and times.

use std::time::Duration;

/// Returns the number of GPUs in `2`, `h100` or `h100:2`.
pub fn gpu_number(text: &str) -> Result<u32, String> {
    let count = text.rsplit(':').next().unwrap_or(text);
    match count.parse() {
        Ok(count) => Ok(count),
        Err(_) if !text.contains(':') && !text.is_empty() => Ok(1),
        Err(_) => Err(format!("invalid number of GPUs {text:?}: expected 2 or h100:2")),
    }
}

pub fn gpus(text: &str, factor: u32) -> Result<String, String> {
    gpus_of(text, gpu_number(text)?.saturating_mul(factor))
}

/// Returns the value of `--gpus` for `count` GPUs of the model in `text`.
pub fn gpus_of(text: &str, count: u32) -> Result<String, String> {
    let model = text.split(':').next().filter(|model| model.parse::<u32>().is_err());
    let Some(model) = model else { return Ok(count.to_string()) };
    if model.is_empty() || !model.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c)) {
        return Err(format!("invalid GPU model {text:?}: expected 2 or h100:2"));
    }
    Ok(format!("\"count={count}\",\"options=model={model}\""))
}

/// Parses a size and returns it in bytes. Without a unit it is in megabytes.
pub fn megabytes(text: &str) -> Option<u64> {
    let upper = text.to_uppercase();
    let upper = upper.strip_suffix("IB").or(upper.strip_suffix('B')).unwrap_or(&upper);
    let number = upper.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let shift = match &upper[number.len()..] {
        "K" => 10,
        "" | "M" => 20,
        "G" => 30,
        "T" => 40,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(1 << shift)
}

/// Returns the names in a list such as `gpu[01-03,7],login`.
pub fn hosts(list: &str) -> Option<Vec<String>> {
    let mut found = Vec::new();
    let mut rest = list.trim();
    while !rest.is_empty() {
        let end = rest.find([',', '[']).unwrap_or(rest.len());
        let name = &rest[..end];
        if !rest[end..].starts_with('[') {
            found.extend(Some(name.to_owned()).filter(|name| !name.is_empty()));
            rest = rest[end..].trim_start_matches(',');
            continue;
        }
        let (ranges, after) = rest[end + 1..].split_once(']')?;
        let (tail, next) = after.split_once(',').unwrap_or((after, ""));
        for range in ranges.split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let width = first.len();
            let (first, last): (u32, u32) = (first.parse().ok()?, last.parse().ok()?);
            if last < first || last - first > 10_000 || tail.contains('[') {
                return None;
            }
            found.extend((first..=last).map(|number| format!("{name}{number:0>width$}{tail}")));
        }
        rest = next;
    }
    Some(found)
}

/// Parses a time in Slurm's format: `90` minutes, `90:00`, `4:00:00`, `1-12`, `1-12:30`, `1-12:30:00`. Zero means no
/// limit.
pub fn time(text: &str) -> Option<Duration> {
    if ["UNLIMITED", "INFINITE"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
        return Some(Duration::ZERO);
    }
    let (days, rest) = text.split_once('-').map_or((None, text), |(days, rest)| (Some(days), rest));
    let parts = rest.split(':').map(|part| part.parse::<u64>().ok()).collect::<Option<Vec<_>>>()?;
    let seconds = match (days, parts.as_slice()) {
        (None, [minutes]) => minutes.checked_mul(60)?,
        (None, [minutes, seconds]) => minutes.checked_mul(60)?.checked_add(*seconds)?,
        (_, [hours, rest @ ..]) if rest.len() <= 2 => {
            let [minutes, seconds] = [0, 1].map(|at| rest.get(at).copied().unwrap_or(0));
            let days: u64 = days.map_or(Some(0), |days| days.parse().ok())?;
            let hours = days.checked_mul(24)?.checked_add(*hours)?;
            hours.checked_mul(3600)?.checked_add(minutes.checked_mul(60)?)?.checked_add(seconds)?
        }
        _ => return None,
    };
    Some(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slurm_time_formats_are_parsed() {
        let seconds = |text| time(text).map(|time| time.as_secs());
        assert_eq!(
            ["90", "90:30", "4:00:00", "1-12", "1-0:30", "UNLIMITED"].map(seconds),
            [5400, 5430, 14400, 129_600, 88_200, 0].map(Some)
        );
        assert_eq!(["", "x", "1:2:3:4", "-1", "1-", "99999999999999999999"].map(seconds), [None; 6]);
    }
}
