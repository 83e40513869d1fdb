//! Indents lines inside brackets.
//!
//! YAML 1.2 requires them to be indented deeper than the bracket's key, but widespread parsers do not enforce this, so
//! many files have a closing bracket directly below its key. Such lines are indented further, and the text is parsed
//! again. White space has no meaning there, and positions are reported as in the original file.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

/// The maximum number of bytes that may be parsed again because of such lines.
const MAX_REPARSED_BYTES: usize = 256 << 20;

/// A file's text as passed to the parser.
pub(super) struct ReindentedText<'a> {
    text: Cow<'a, str>,
    /// How many columns were added to each line, counted from 1.
    added: BTreeMap<usize, usize>,
    /// The brackets whose lines have been indented, by line and written column.
    indented: BTreeSet<(usize, usize)>,
    parsed_again: usize,
}

impl<'a> ReindentedText<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        ReindentedText { text: Cow::Borrowed(text), added: BTreeMap::new(), indented: BTreeSet::new(), parsed_again: 0 }
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Returns the column in the original file.
    pub(super) fn column(&self, line: usize, column: usize) -> usize {
        column.saturating_sub(self.added.get(&line).copied().unwrap_or(0))
    }

    /// Indents the contents of the outermost bracket around the place where parsing failed, so that the caller can try
    /// again. `open` contains the positions at which the currently open lists and mappings begin, and `last` the end of
    /// the last event, both in characters. Returns false if no bracket is the cause.
    pub(super) fn indent(&mut self, open: impl Iterator<Item = usize>, last: usize) -> bool {
        let mut starts: Vec<(usize, bool)> = open.map(|start| (start, false)).collect();
        // The parser does not report a bracket that may turn out to be a key before it is closed.
        starts.push((last, true));
        let Some(start) = self.brackets(&starts).into_iter().next() else { return false };
        let before = &self.text[..start];
        let line = before.matches('\n').count() + 1;
        let width = before.rsplit('\n').next().unwrap_or_default().chars().count();
        if !self.indented.insert((line, self.column(line, width))) {
            return false;
        }
        let Some(breaks) = line_breaks(&self.text[start..]) else { return false };
        let length = self.text.len().saturating_add(breaks.len().saturating_mul(width));
        self.parsed_again = self.parsed_again.saturating_add(length);
        if self.parsed_again > MAX_REPARSED_BYTES {
            return false;
        }
        let mut text = String::with_capacity(length);
        let mut done = 0;
        for (count, at) in breaks.iter().map(|at| start + at + 1).enumerate() {
            text.push_str(&self.text[done..at]);
            done = at;
            // A document marker must stay at the beginning of its line.
            let rest = &self.text[at..];
            if !rest.starts_with("---") && !rest.starts_with("...") {
                text.extend(std::iter::repeat_n(' ', width));
                *self.added.entry(line + count + 1).or_default() += width;
            }
        }
        text.push_str(&self.text[done..]);
        self.text = Cow::Owned(text);
        true
    }

    /// Returns the brackets that begin at these places, in bytes. After the last event, markers of lists and keys may
    /// precede a bracket.
    fn brackets(&self, starts: &[(usize, bool)]) -> Vec<usize> {
        let mut offsets = self.text.char_indices().map(|(offset, _)| offset).enumerate().peekable();
        let mut found = Vec::new();
        for (start, after_event) in starts {
            while offsets.next_if(|(index, _)| index < start).is_some() {}
            let offset = offsets.peek().map_or(self.text.len(), |(_, offset)| *offset);
            found.extend(bracket(&self.text[offset..], *after_event).map(|at| offset + at));
        }
        found
    }
}

/// If the next value begins with a bracket, after its anchor and tag, returns the bracket's offset.
fn bracket(text: &str, after_event: bool) -> Option<usize> {
    let mut rest = text;
    loop {
        let next = rest.chars().next()?;
        rest = match next {
            '[' | '{' => return Some(text.len() - rest.len()),
            c if c.is_whitespace() => rest.trim_start(),
            '#' => &rest[rest.find('\n')?..],
            '&' | '!' => &rest[rest.find(char::is_whitespace)?..],
            '-' | '?' | ':' if after_event => &rest[1..],
            _ => return None,
        };
    }
}

/// Returns the offsets of the line breaks up to the end of the text's first bracket; `None` if it is never closed.
fn line_breaks(text: &str) -> Option<Vec<usize>> {
    let mut breaks = Vec::new();
    let mut open = Vec::new();
    // Quotes and comments only begin where a value may begin, not within plain text.
    let (mut plain, mut quote, mut comment) = (false, None, false);
    let mut before = ' ';
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        if c == '\n' {
            breaks.push(at);
            comment = false;
        }
        match quote {
            Some('"') if c == '\\' => {
                // A line break may be escaped, too.
                if let Some((at, '\n')) = chars.next() {
                    breaks.push(at);
                }
            }
            Some('\'') if c == '\'' && chars.next_if(|(_, next)| *next == '\'').is_some() => {}
            Some(end) if c == end => quote = None,
            Some(_) => {}
            None if comment => {}
            None => match c {
                '#' if before.is_whitespace() => comment = true,
                '[' | '{' => {
                    open.push(if c == '[' { ']' } else { '}' });
                    plain = false;
                }
                ']' | '}' => {
                    if open.pop() != Some(c) {
                        return None;
                    }
                    if open.is_empty() {
                        return Some(breaks);
                    }
                    plain = false;
                }
                ',' => plain = false,
                ':' if chars.peek().is_none_or(|(_, next)| next.is_whitespace() || ",[]{}".contains(*next)) => {
                    plain = false;
                }
                '"' | '\'' if !plain => quote = Some(c),
                c if !c.is_whitespace() => plain = true,
                _ => {}
            },
        }
        before = c;
    }
    None
}
