//! Text joined from continued lines that keeps the original position of each character.

use std::{cell::Cell, ops::Range};

use super::{SourcePos, Span, SpannedWord};

/// An instruction's text with continued lines joined, and the position of every piece.
#[derive(Clone, Debug, Default)]
pub(super) struct InstructionText {
    pub text: String,
    /// The start of each piece: its offset in `text` and its position in the file; ascending.
    marks: Vec<(usize, SourcePos)>,
    /// The piece and the offset of the last query, and the characters between them: the next query is usually nearby.
    last: Cell<(usize, usize, usize)>,
}

impl InstructionText {
    pub fn push(&mut self, piece: &str, at: SourcePos) {
        if !piece.is_empty() || self.marks.is_empty() {
            self.marks.push((self.text.len(), at));
            self.text.push_str(piece);
        }
    }

    pub fn pos(&self, offset: usize) -> SourcePos {
        let next = self.marks.partition_point(|(start, _)| *start <= offset);
        let Some((start, pos)) = next.checked_sub(1).and_then(|index| self.marks.get(index)) else {
            return SourcePos { line: 1, column: 1 };
        };
        let offset = offset.min(self.text.len());
        let (from, columns) = match self.last.get() {
            (piece, last, columns) if piece == *start && last <= offset => (last, columns),
            _ => (*start, 0),
        };
        let columns = columns + self.text.get(from..offset).map_or(0, |text| text.chars().count());
        self.last.set((*start, offset, columns));
        SourcePos { line: pos.line, column: pos.column + columns as u32 }
    }

    pub fn span(&self, range: Range<usize>) -> Span {
        let start = self.pos(range.start);
        let last = self.text.get(range.clone()).and_then(|text| text.char_indices().next_back());
        let end = match last {
            Some((offset, _)) => {
                let pos = self.pos(range.start + offset);
                SourcePos { line: pos.line, column: pos.column + 1 }
            }
            None => start,
        };
        Span { start, end }
    }

    pub fn word(&self, range: Range<usize>) -> SpannedWord {
        SpannedWord::new(self.text.get(range.clone()).unwrap_or_default(), self.span(range))
    }

    pub fn full_span(&self) -> Span {
        self.span(0..self.text.len())
    }

    /// Returns the range without white space at both ends.
    pub fn trim(&self, range: Range<usize>) -> Range<usize> {
        let text = self.text.get(range.clone()).unwrap_or_default();
        let start = range.start + (text.len() - text.trim_start().len());
        start..start + text.trim().len()
    }

    /// Returns the words between white space; quotes have no effect.
    pub fn fields(&self, range: Range<usize>) -> Vec<Range<usize>> {
        let mut fields = Vec::new();
        let mut start = None;
        for (offset, c) in self.text.get(range.clone()).unwrap_or_default().char_indices() {
            let offset = range.start + offset;
            match (c.is_whitespace(), start) {
                (true, Some(from)) => {
                    fields.push(from..offset);
                    start = None;
                }
                (false, None) => start = Some(offset),
                _ => {}
            }
        }
        fields.extend(start.map(|from| from..range.end));
        fields
    }

    /// Returns the words between white space outside quotes, unchanged; an escaped character never ends one.
    pub fn quoted_fields(&self, range: Range<usize>, escape: char) -> Vec<Range<usize>> {
        let mut fields = Vec::new();
        let mut start = None;
        let mut quote = None;
        let mut chars = self.text.get(range.clone()).unwrap_or_default().char_indices();
        while let Some((offset, c)) = chars.next() {
            let offset = range.start + offset;
            match quote {
                None if c.is_whitespace() => {
                    fields.extend(start.take().map(|from| from..offset));
                    continue;
                }
                None if c == escape => drop(chars.next()),
                None if c == '"' || c == '\'' => quote = Some(c),
                None => {}
                Some(q) if c == q => quote = None,
                Some('"') if c == escape => drop(chars.next()),
                Some(_) => {}
            }
            start.get_or_insert(offset);
        }
        fields.extend(start.map(|from| from..range.end));
        fields
    }
}
