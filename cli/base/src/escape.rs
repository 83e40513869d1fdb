//! Makes untrusted text safe for a terminal. Names, labels, commands and messages can contain characters that move the
//! cursor, change colours or reverse the direction of text. These are shown as escapes, like Go's `%q`.

use std::{fmt::Write, sync::OnceLock};

/// Returns whether a character is invisible and changes how others are shown.
fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

fn push_escaped(out: &mut String, c: char) {
    let written = match c {
        '\n' => write!(out, "\\n"),
        '\r' => write!(out, "\\r"),
        '\t' => write!(out, "\\t"),
        c if c.is_ascii() => write!(out, "\\x{:02x}", u32::from(c)),
        c => write!(out, "\\u{:04x}", u32::from(c)),
    };
    // Writing to a string does not fail.
    let _ = written;
}

/// Escapes text for a single line.
pub fn one_line(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_hidden(c) { push_escaped(&mut out, c) } else { out.push(c) }
    }
    out
}

/// Escapes text and puts it in quotes, as Docker shows commands.
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", one_line(&text.replace('\\', "\\\\").replace('"', "\\\"")))
}

/// Escapes text of several lines. Line breaks, tabs and the colours of [`paint`] are kept.
pub fn lines(text: &str) -> String {
    let mark = mark();
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' | '\t' => out.push(c),
            c if c == mark => out.push('\x1b'),
            c if is_hidden(c) => push_escaped(&mut out, c),
            c => out.push(c),
        }
    }
    out
}

/// Colours text for [`lines`] with an SGR code.
pub fn paint(text: &str, code: &str) -> String {
    let mark = mark();
    format!("{mark}[{code}m{text}{mark}[0m")
}

/// Returns the placeholder for the escape character in trusted text. It is random, so that untrusted text cannot
/// contain it.
fn mark() -> char {
    static ESCAPE_PLACEHOLDER: OnceLock<char> = OnceLock::new();
    *ESCAPE_PLACEHOLDER.get_or_init(|| char::from_u32(fastrand::u32(0x10_0000..0x10_fffe)).unwrap_or('\u{10_0000}'))
}

/// Removes colours and cursor movements from a program's output.
pub fn strip_ansi(line: &str) -> String {
    let mut out = String::with_capacity(line.len());
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        if c != '\x1b' {
            out.push(c);
        } else if chars.next_if_eq(&'[').is_some() {
            // ECMA-48: parameters, then one final byte.
            while chars.next().is_some_and(|c| !('@'..='~').contains(&c)) {}
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invisible_characters_are_escaped() {
        assert_eq!(one_line("中文 é 👩‍👩‍👧 a\tb"), "中文 é 👩‍👩‍👧 a\\tb");
        assert_eq!(one_line("\x1b[31mred\u{202e}\u{9b}\n"), "\\x1b[31mred\\u202e\\u009b\\n");
        assert_eq!(quoted("echo \"中文\" c:\\x"), r#""echo \"中文\" c:\\x""#);
        assert_eq!(lines("a\tb\nc\r\x1b[2J"), "a\tb\nc\\r\\x1b[2J");
        assert_eq!(lines(&paint("WARNING:", "33")), "\x1b[33mWARNING:\x1b[0m");
        assert_eq!(strip_ansi("\x1b[1;32mCompiling\x1b[0m a\x1b"), "Compiling a");
    }
}
