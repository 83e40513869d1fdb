use super::UnitError;

/// Parses `10`, `64k`, `1.5gb`, `2GiB` into bytes. Every unit is a power of 1024, as in Docker.
pub fn parse_bytes(text: &str) -> Result<u64, UnitError> {
    let fail = || UnitError::Size(text.to_owned());
    let lower = text.trim().to_ascii_lowercase();
    let lower = lower.strip_prefix('+').unwrap_or(&lower);
    let split = lower.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(lower.len());
    let (number, unit) = lower.split_at(split);
    let shift = match unit.trim_start() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 10,
        "m" | "mb" | "mib" => 20,
        "g" | "gb" | "gib" => 30,
        "t" | "tb" | "tib" => 40,
        "p" | "pb" | "pib" => 50,
        _ => return Err(fail()),
    };
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(1 << shift).ok_or_else(|| UnitError::TooLarge(text.to_owned()));
    }
    let number: f64 = number.parse().map_err(|_| fail())?;
    let bytes = number * (1_u64 << shift) as f64;
    if bytes < u64::MAX as f64 { Ok(bytes as u64) } else { Err(UnitError::TooLarge(text.to_owned())) }
}

fn scaled(bytes: u64, base: f64, digits: usize, units: &[&str]) -> String {
    let mut value = bytes as f64;
    let mut index = 0;
    while value >= base && index + 1 < units.len() {
        value /= base;
        index += 1;
    }
    // Like Go's %.4g: this many significant digits, no trailing zeros.
    let decimals = if index == 0 { 0 } else { (digits - 1).saturating_sub(value.log10().max(0.0) as usize) };
    let mut number = format!("{value:.decimals$}");
    if number.contains('.') {
        number.truncate(number.trim_end_matches('0').trim_end_matches('.').len());
    }
    format!("{number}{}", units[index])
}

const DECIMAL_UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];

/// Formats a size in powers of 1000 with at most four digits, as in summaries: `1.394GB`.
pub fn format_bytes(bytes: u64) -> String {
    scaled(bytes, 1000.0, 4, &DECIMAL_UNITS)
}

/// Formats a size in powers of 1000 with at most three digits, as in lists: `1.39GB`.
pub fn format_bytes_short(bytes: u64) -> String {
    scaled(bytes, 1000.0, 3, &DECIMAL_UNITS)
}

/// Formats a size in powers of 1024, as in memory columns: `23.44GiB`.
pub fn format_bytes_binary(bytes: u64) -> String {
    scaled(bytes, 1024.0, 4, &["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_with_optional_units() {
        for (text, bytes) in [
            ("0", 0),
            ("12", 12),
            ("+12", 12),
            ("10b", 10),
            ("64k", 64 << 10),
            ("1024kb", 1 << 20),
            ("300M", 300 << 20),
            ("2 MiB", 2 << 20),
            ("1.5gb", 3 << 29),
            ("1t", 1 << 40),
            ("1p", 1 << 50),
        ] {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
        for text in ["", "k", "m", "1x", "12xb", "-1", "1.2.3m"] {
            assert_eq!(parse_bytes(text), Err(UnitError::Size(text.into())), "{text}");
        }
        for text in ["99999999999p", "99999999999999999999", "99999999999.5p"] {
            assert_eq!(parse_bytes(text), Err(UnitError::TooLarge(text.into())), "{text}");
        }
    }

    #[test]
    fn sizes_are_formatted_like_docker() {
        for (bytes, long, short, binary) in [
            (0, "0B", "0B", "0B"),
            (999, "999B", "999B", "999B"),
            (123_456, "123.5kB", "123kB", "120.6KiB"),
            (999_600, "999.6kB", "1000kB", "976.2KiB"),
            (1_394_000_000, "1.394GB", "1.39GB", "1.298GiB"),
        ] {
            assert_eq!(
                [format_bytes(bytes), format_bytes_short(bytes), format_bytes_binary(bytes)],
                [long, short, binary]
            );
        }
    }
}
