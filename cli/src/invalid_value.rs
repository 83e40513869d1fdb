//! Reports which value of a flag is invalid and what was expected. The standard library's parsers, which most flags
//! use, only report low-level errors such as "invalid digit found in string".

use std::{
    error::Error,
    net::AddrParseError,
    num::{IntErrorKind, ParseFloatError, ParseIntError},
};

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Returns the message for a value that does not fit its flag or argument, or `None` for all other errors.
pub fn describe(error: &clap::Error) -> Option<String> {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        Some(ContextValue::Strings(texts)) => texts.join(", "),
        _ => String::new(),
    };
    let value = text(ContextKind::InvalidValue);
    let allowed = text(ContextKind::ValidValue);
    let expected = match (error.kind(), error.source()) {
        (ErrorKind::ValueValidation, Some(why)) => expected(why),
        // clap reports a missing value as an empty invalid value, and its own message is correct for that case.
        (ErrorKind::InvalidValue, _) if !value.is_empty() && !allowed.is_empty() => {
            format!("expected one of {allowed}")
        }
        _ => return None,
    };
    Some(format!("invalid value {value:?} for {}: {expected}", name(&text(ContextKind::InvalidArg))))
}

/// Returns the name in clap's form of a flag or argument: `--tail <N>`, `<CONTAINER>...`.
fn name(argument: &str) -> String {
    match argument.split([' ', '=', '[']).next() {
        Some(flag) if flag.starts_with('-') => flag.to_owned(),
        _ => argument.replace(['<', '>', '[', ']'], "").replace("...", ""),
    }
}

fn expected(why: &(dyn Error + 'static)) -> String {
    if let Some(error) = why.downcast_ref::<ParseIntError>() {
        let text = match error.kind() {
            IntErrorKind::PosOverflow => "the number is too large",
            IntErrorKind::NegOverflow => "the number is too small",
            _ => "expected a whole number",
        };
        return text.to_owned();
    }
    if why.is::<ParseFloatError>() {
        return "expected a number".to_owned();
    }
    let text = why.to_string();
    if why.is::<AddrParseError>() {
        // Only the error's text, not its type, identifies the expected kind of address: "invalid IPv4 address syntax".
        let kind = text.strip_prefix("invalid ").and_then(|rest| rest.strip_suffix(" syntax"));
        return format!("expected an {}", kind.unwrap_or("IP address"));
    }
    // clap's own message for a number outside of a range: "0 is not in 1..=10".
    match text.split_once(" is not in ").and_then(|(_, range)| range.split_once("..=")) {
        Some((least, most)) if most.parse().is_ok_and(|most: u64| most < u64::from(u32::MAX)) => {
            format!("expected {least} to {most}")
        }
        Some((least, _)) => format!("expected at least {least}"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn invalid_value_messages_state_the_expected_value() {
        for (line, message) in [
            ("up --wait-timeout x", "invalid value \"x\" for --wait-timeout: expected a whole number"),
            (
                "stop -t 99999999999999999999 a",
                "invalid value \"99999999999999999999\" for --timeout: the number is too large",
            ),
            ("run --ip x a", "invalid value \"x\" for --ip: expected an IPv4 address"),
            ("run --ip6 x a", "invalid value \"x\" for --ip6: expected an IPv6 address"),
            (
                "pull --progress x a",
                "invalid value \"x\" for --progress: expected one of auto, tty, plain, json, quiet",
            ),
            ("job submit --tasks 0 a", "invalid value \"0\" for --tasks: expected at least 1"),
        ] {
            let error = Cli::try_parse_from(["hoist"].into_iter().chain(line.split(' '))).unwrap_err();
            assert_eq!(describe(&error).as_deref(), Some(message), "{line}");
        }
        let missing = Cli::try_parse_from(["hoist", "run", "--ip"]).unwrap_err();
        assert_eq!(describe(&missing), None);
    }
}
