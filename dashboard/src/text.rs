//! Formats text for display.

use hoist_proto::{clock::Timestamp, unit};
use jiff::tz::TimeZone;

/// Sanitizes text from a container or a user: colour codes are removed, and other control characters are made visible.
pub fn plain(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    walk(text, |part| {
        if let AnsiToken::Letter(letter) = part {
            out.push(letter);
        }
    });
    out
}

/// Like [`plain`], but keeps line breaks.
pub fn plain_lines(text: &str) -> String {
    text.lines().map(plain).collect::<Vec<_>>().join("\n")
}

/// A part of a line in one colour.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StyledSpan {
    /// The classes of the style sheet: `bold f1`.
    pub class: String,
    pub text: String,
}

/// Sanitizes text as [`plain`] does, but keeps the colours that its escape codes specify.
pub fn coloured(text: &str) -> Vec<StyledSpan> {
    let mut pieces = vec![StyledSpan::default()];
    let mut style = AnsiStyle::default();
    walk(text, |part| match part {
        AnsiToken::Letter(letter) => {
            if let Some(piece) = pieces.last_mut() {
                piece.text.push(letter);
            }
        }
        AnsiToken::Codes(codes) => {
            style.apply(codes);
            let class = style.class();
            match pieces.last_mut() {
                Some(last) if last.class == class => {}
                Some(last) if last.text.is_empty() => last.class = class,
                _ => pieces.push(StyledSpan { class, text: String::new() }),
            }
        }
    });
    pieces.retain(|piece| !piece.text.is_empty());
    pieces
}

/// The current text style of a terminal. Backgrounds are omitted, because they would not suit light pages.
#[derive(Default)]
struct AnsiStyle {
    bold: bool,
    dim: bool,
    colour: Option<u8>,
}

impl AnsiStyle {
    fn apply(&mut self, codes: &str) {
        let mut codes = codes.split([';', ':']).map(|code| code.parse().unwrap_or(0_u16));
        while let Some(code) = codes.next() {
            match code {
                0 => *self = Self::default(),
                1 => self.bold = true,
                2 => self.dim = true,
                22 => (self.bold, self.dim) = (false, false),
                30..=37 => self.colour = u8::try_from(code - 30).ok(),
                90..=97 => self.colour = u8::try_from(code - 82).ok(),
                39 => self.colour = None,
                // Either one of 256 colours, of which the page has the first 16, or an RGB colour.
                38 | 48 => {
                    let number = match codes.next() {
                        Some(5) => codes.next(),
                        Some(2) => codes.by_ref().take(3).last().and(None),
                        _ => None,
                    };
                    if code == 38 {
                        self.colour = number.and_then(|number| u8::try_from(number).ok()).filter(|number| *number < 16);
                    }
                }
                _ => {}
            }
        }
    }

    fn class(&self) -> String {
        let mut class = String::new();
        if self.bold {
            class.push_str("bold ");
        }
        if self.dim {
            class.push_str("dim ");
        }
        if let Some(colour) = self.colour {
            class.push_str(&format!("f{colour}"));
        }
        class.truncate(class.trim_end().len());
        class
    }
}

enum AnsiToken<'a> {
    Letter(char),
    /// The numbers of a colour code.
    Codes(&'a str),
}

fn walk<'a>(text: &'a str, mut take: impl FnMut(AnsiToken<'a>)) {
    let mut rest = text;
    while let Some(letter) = rest.chars().next() {
        if letter == '\x1b'
            && let Some(length) = colour_code(rest)
        {
            take(AnsiToken::Codes(&rest[2..length - 1]));
            rest = &rest[length..];
            continue;
        }
        rest = &rest[letter.len_utf8()..];
        take(AnsiToken::Letter(match letter {
            '\t' => '\t',
            '\r' if rest.is_empty() => continue,
            '\0'..' ' => char::from_u32(0x2400 + u32::from(letter)).unwrap_or('\u{fffd}'),
            // DEL, the C1 control characters, and the bidirectional overrides.
            '\u{7f}'..='\u{9f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => '\u{fffd}',
            _ => letter,
        }));
    }
}

/// Returns the length of the colour code at the beginning of a text: `ESC [ NUMBERS m`.
fn colour_code(text: &str) -> Option<usize> {
    let numbers = text.strip_prefix("\x1b[")?;
    let end = numbers.find(|letter: char| !letter.is_ascii_digit() && letter != ';' && letter != ':')?;
    numbers[end..].starts_with('m').then_some(2 + end + 1)
}

/// Returns a time of the last day as `13:05:09`, an earlier one as `Dec 20 13:05`, in the machine's time zone.
pub fn short_time(time: Timestamp, now: Timestamp) -> String {
    let zone = TimeZone::system();
    let (local, today) = (time.to_zoned_datetime(zone.clone()), now.to_zoned_datetime(zone));
    let form = if local.date() == today.date() { "%H:%M:%S" } else { "%b %d %H:%M" };
    local.strftime(form).to_string()
}

/// Returns a time with its date and its offset from UTC.
pub fn exact(time: Timestamp) -> String {
    time.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S %:z").to_string()
}

/// Returns how long ago something was, for the middle of a sentence: `3 minutes`, `about an hour`.
pub fn age(since: Timestamp, now: Timestamp) -> String {
    let mut age = hoist_docker::time::age(since, now);
    if let Some(first) = age.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    age
}

/// Capitalizes the first letter.
pub fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_uppercase().chain(letters).collect()).unwrap_or_default()
}

/// Returns a size such as `1.5 GB`.
pub fn bytes(bytes: u64) -> String {
    spaced(&unit::format_bytes_short(bytes))
}

/// Puts a space between a number and its unit.
fn spaced(text: &str) -> String {
    match text.find(|letter: char| letter.is_ascii_alphabetic()) {
        Some(at) if !text[..at].ends_with(' ') => format!("{} {}", &text[..at], &text[at..]),
        _ => text.to_owned(),
    }
}

/// Returns a number with its noun: `1 job`, `2 jobs`.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_sanitized() {
        assert_eq!(plain("\x1b[1;31mred\x1b[0m and\tplain\r"), "red and\tplain");
        assert_eq!(plain("a\x1b[2Jb\x07\x08c\u{202e}d"), "a\u{241b}[2Jb\u{2407}\u{2408}c\u{fffd}d");
        assert_eq!(plain("\x1b[31"), "\u{241b}[31");
        assert_eq!(plain("<b>é</b>"), "<b>é</b>");
    }

    #[test]
    fn ansi_colours_become_css_classes() {
        let shown = |text: &str| {
            let pieces = coloured(text).into_iter().map(|piece| format!("{}|{}", piece.class, piece.text));
            pieces.collect::<Vec<_>>()
        };
        assert_eq!(shown("\x1b[1;31mERROR\x1b[0m disk\x1b[m full"), ["bold f1|ERROR", "| disk full"]);
        assert_eq!(shown("\x1b[38;5;9ma\x1b[38;2;1;2;3mb\x1b[48;5;1;92mc\x1b[2J"), ["f9|a", "|b", "f10|c\u{241b}[2J"]);
        assert_eq!(shown(""), [] as [&str; 0]);
    }

    #[test]
    fn numbers_are_formatted_with_units() {
        assert_eq!(spaced("1.5GB"), "1.5 GB");
        assert_eq!((capitalize("éa b"), capitalize("")), ("Éa b".to_owned(), String::new()));
        assert_eq!(count(1, "job"), "1 job");
        assert_eq!(count(0, "job"), "0 jobs");
        let began = Timestamp::UNIX_EPOCH;
        assert_eq!(age(began, began), "less than a second");
    }
}
