//! Parses parts of instructions: JSON arrays and heredoc markers. Suggests the nearest known word.

use std::ops::Range;

use hoist_toolbox::json;
use hoist_toolbox::suggest::edit_distance;

use super::{Error, SpannedWord, text::InstructionText};

/// Returns the known word that was probably meant.
pub fn closest_match<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let typed = typed.to_lowercase();
    let limit = (typed.chars().count() / 3).max(1);
    known
        .into_iter()
        .map(|word| (edit_distance(&typed, &word.to_lowercase()), word))
        .filter(|(distance, _)| *distance <= limit)
        .min()
        .map(|(_, word)| word.to_owned())
}

/// Returns the strings of a JSON array, or `None` if the text is not a JSON array, which makes it the shell form.
///
/// # Errors
/// If the JSON array contains anything other than strings.
pub(super) fn json_array(text: &InstructionText, range: Range<usize>) -> Result<Option<Vec<SpannedWord>>, Error> {
    let range = text.trim(range);
    let source = text.text.get(range.clone()).unwrap_or_default();
    if !source.starts_with('[') {
        return Ok(None);
    }
    let Ok(values) = json::from_str::<Vec<serde_json::Value>>(source) else {
        return Ok(None);
    };
    let mut words = Vec::new();
    let mut offset = 1;
    for value in values {
        let serde_json::Value::String(value) = value else {
            return Err(Error::at(
                text.span(range),
                format!("found {value} in the JSON array, expected only strings in double quotes"),
            ));
        };
        let Some(quoted) = next_string(source, offset) else { return Ok(None) };
        offset = quoted.end;
        words.push(SpannedWord::new(value, text.span(range.start + quoted.start..range.start + quoted.end)));
    }
    Ok(Some(words))
}

/// Returns the length of the array of strings with which a text begins, if only a comment follows it.
pub(super) fn length_before_comment(source: &str) -> Option<usize> {
    let mut at = 0;
    loop {
        at += source.get(at..)?.find(['"', ']'])?;
        match source.get(at..)?.strip_prefix(']') {
            Some(rest) => return rest.trim_start().starts_with('#').then_some(at + 1),
            None => at = next_string(source, at)?.end,
        }
    }
}

/// Returns the range of the next string in valid JSON, including its quotes.
fn next_string(source: &str, from: usize) -> Option<Range<usize>> {
    let start = from + source.get(from..)?.find('"')?;
    let mut escaped = false;
    for (offset, c) in source.get(start + 1..)?.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return Some(start..start + 1 + offset + 1),
            _ => {}
        }
    }
    None
}

/// A word that starts a heredoc: `[fd]<<[-]delimiter`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct HeredocMarker {
    pub name: String,
    pub fd: u32,
    pub strip_tabs: bool,
    pub expand: bool,
}

impl HeredocMarker {
    /// Parses a word as written. A character that ends a word in a shell (`;`, `|`, `>` …) ends the delimiter.
    pub fn parse(word: &str) -> Option<Self> {
        let digits = word.len() - word.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        let (fd, rest) = word.split_at(digits);
        let fd = if fd.is_empty() { 0 } else { fd.parse().ok()? };
        let rest = rest.strip_prefix("<<")?;
        let (strip_tabs, rest) = match rest.strip_prefix('-') {
            Some(rest) => (true, rest),
            None => (false, rest),
        };
        let (mut name, mut expand, mut quote) = (String::new(), true, None);
        let mut chars = rest.chars();
        while let Some(c) = chars.next() {
            match quote {
                Some(q) if c == q => quote = None,
                Some(_) => name.push(c),
                None => match c {
                    '<' => return None,
                    '"' | '\'' => (quote, expand) = (Some(c), false),
                    '\\' => {
                        expand = false;
                        name.extend(chars.next());
                    }
                    ';' | '&' | '|' | '>' | '(' | ')' => break,
                    c => name.push(c),
                },
            }
        }
        (quote.is_none() && !name.is_empty()).then_some(Self { name, fd, strip_tabs, expand })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heredoc_markers_are_parsed_as_in_a_shell() {
        let plain = HeredocMarker { name: "EOF".into(), fd: 0, strip_tabs: false, expand: true };
        assert_eq!(HeredocMarker::parse("<<EOF"), Some(plain));
        assert_eq!(
            HeredocMarker::parse("3<<-'E F'"),
            Some(HeredocMarker { name: "E F".into(), fd: 3, strip_tabs: true, expand: false })
        );
        assert_eq!(HeredocMarker::parse("<<EOF>file").map(|marker| marker.name), Some("EOF".into()));
        assert_eq!(
            HeredocMarker::parse("<<EO\"F\"").map(|marker| (marker.name, marker.expand)),
            Some(("EOF".into(), false))
        );
        for other in ["<<", "<<<word", "x<<EOF", "\"<<EOF\"", "<<'EOF", "99999999999<<E", "<<\"\""] {
            assert_eq!(HeredocMarker::parse(other), None, "{other}");
        }
    }

    #[test]
    fn closest_known_word_is_suggested() {
        assert_eq!(closest_match("FORM", ["FROM", "RUN"]), Some("FROM".into()));
        assert_eq!(closest_match("xyzzy", ["FROM", "RUN"]), None);
    }
}
