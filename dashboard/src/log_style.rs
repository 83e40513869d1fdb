//! Makes log lines readable: marks their level, unfolds JSON, and shortens very long ones.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::{Map, Value};

use crate::text::{StyledSpan, plain};

/// Longer lines are shortened; the download has them whole.
const MAX_LINE_BYTES: usize = 4000;
const LEVEL_KEYS: [&str; 3] = ["level", "severity", "lvl"];
const MESSAGE_KEYS: [&str; 2] = ["msg", "message"];
/// The line has its time already.
const TIME_KEYS: [&str; 4] = ["time", "ts", "timestamp", "@timestamp"];

static LEVEL: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(r"^.{0,60}?\b(FATAL|PANIC|CRITICAL|ERROR|WARNING|WARN|DEBUG|TRACE|level=[a-z]+)\b").ok()
});

fn span(class: &str, text: &str) -> StyledSpan {
    StyledSpan { class: class.to_owned(), text: plain(text) }
}

fn level_class(level: &str) -> &'static str {
    match level.trim_start_matches("level=").to_lowercase().as_str() {
        "fatal" | "panic" | "critical" | "error" => "bold f1",
        "warning" | "warn" => "bold f3",
        "debug" | "trace" => "dim",
        _ => "f4",
    }
}

fn unfolded(mut fields: Map<String, Value>) -> Vec<StyledSpan> {
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let mut take = |keys: &[&str]| keys.iter().find_map(|key| fields.shift_remove(*key)).map(text);
    let level = take(&LEVEL_KEYS).map(|level| span(level_class(&level), &format!("{} ", level.to_uppercase())));
    let message = take(&MESSAGE_KEYS).map(|message| span("", &format!("{message} ")));
    take(&TIME_KEYS);
    let rest =
        fields.into_iter().flat_map(|(key, value)| [span("dim", &format!("{key}=")), span("", &(text(value) + " "))]);
    level.into_iter().chain(message).chain(rest).collect()
}

/// A line that has colours of its own keeps them.
pub fn readable(pieces: &[StyledSpan]) -> Vec<StyledSpan> {
    let styled = match pieces {
        [StyledSpan { class, text }] if class.is_empty() => {
            let level = || LEVEL.as_ref()?.captures(text)?.get(1);
            match (serde_json::from_str::<Map<String, Value>>(text), level()) {
                (Ok(fields), _) if MESSAGE_KEYS.iter().any(|key| fields.contains_key(*key)) => unfolded(fields),
                (_, Some(level)) => vec![
                    span("", &text[..level.start()]),
                    span(level_class(level.as_str()), level.as_str()),
                    span("", &text[level.end()..]),
                ],
                _ => pieces.to_vec(),
            }
        }
        _ => pieces.to_vec(),
    };
    let (mut room, mut shown) = (MAX_LINE_BYTES, Vec::new());
    for piece in styled {
        if piece.text.len() > room {
            shown.extend([span(&piece.class, &piece.text[..piece.text.floor_char_boundary(room)]), span("dim", " …")]);
            break;
        }
        room -= piece.text.len();
        shown.push(piece);
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_marked_and_json_is_unfolded() {
        let shown = |text: &str| -> String {
            let pieces = readable(&[span("", text)]).into_iter();
            pieces.map(|piece| if piece.class.is_empty() { piece.text } else { format!("[{}]", piece.text) }).collect()
        };
        assert_eq!(
            shown(r#"{"ts":1,"level":"error","msg":"no\u001bdb","port":5432}"#),
            "[ERROR ]no\u{241b}db [port=]5432 "
        );
        assert_eq!(shown("12:00 WARN disk is full"), "12:00 [WARN] disk is full");
        assert_eq!(shown(r#"{"rows": 2}"#), r#"{"rows": 2}"#);
        assert_eq!(shown(&"é".repeat(3000)), "é".repeat(2000) + "[ …]");
    }
}
