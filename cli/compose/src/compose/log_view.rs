//! Prints the output of several containers, with the container's name in front of each line.

use hoist_cli_base::{failure::Failure, printer::Printer};

/// The colours of the names, in the order in which containers appear.
const NAME_COLOURS: [&str; 12] = ["36", "33", "32", "35", "34", "96", "93", "92", "95", "94", "36;1", "33;1"];

/// Options for printing lines.
#[derive(Debug, Clone, Copy)]
pub struct LogStyle {
    pub prefix: bool,
    pub colour: bool,
}

/// Prints the lines of containers, with names padded to the longest one so far.
#[derive(Debug)]
pub struct LogView {
    printer: Printer,
    style: LogStyle,
    names: Vec<String>,
    width: usize,
}

/// One container in a [`LogView`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogSourceId(usize);

impl LogView {
    pub fn new(printer: Printer, style: LogStyle) -> Self {
        let colour = style.colour && printer.colour_out();
        Self { printer, style: LogStyle { colour, ..style }, names: Vec::new(), width: 0 }
    }

    /// Adds a container. A known container keeps its colour.
    pub fn source(&mut self, name: &str) -> LogSourceId {
        if let Some(index) = self.names.iter().position(|known| known == name) {
            return LogSourceId(index);
        }
        self.names.push(name.to_owned());
        self.width = self.width.max(name.chars().count());
        LogSourceId(self.names.len() - 1)
    }

    /// Prints a line, which must not include the line break.
    pub fn line(&self, source: LogSourceId, line: &[u8]) -> Result<(), Failure> {
        let mut out = self.prefix(source).into_bytes();
        out.extend_from_slice(line);
        out.push(b'\n');
        self.printer.raw(&out)
    }

    fn prefix(&self, source: LogSourceId) -> String {
        let Some(name) = self.names.get(source.0).filter(|_| self.style.prefix) else {
            return String::new();
        };
        let text = format!("{name:<width$}  | ", width = self.width);
        if self.style.colour {
            format!("\x1b[{}m{text}\x1b[0m", NAME_COLOURS[source.0 % NAME_COLOURS.len()])
        } else {
            text
        }
    }
}

/// Splits a stream into lines. Very long lines are split as well.
#[derive(Debug, Default)]
pub struct LineSplitter {
    pending: Vec<u8>,
}

impl LineSplitter {
    const MAX_LINE_BYTES: usize = 1 << 20;

    /// Adds bytes and returns the lines that are complete.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<Vec<u8>> {
        let mut lines = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.pending.extend_from_slice(part);
            if self.pending.last() == Some(&b'\n') || self.pending.len() >= Self::MAX_LINE_BYTES {
                lines.extend(self.finish());
            }
        }
        lines
    }

    /// Returns whether there is no incomplete line.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns the incomplete last line at the end of the stream.
    pub fn finish(&mut self) -> Option<Vec<u8>> {
        let mut line = std::mem::take(&mut self.pending);
        if line.is_empty() {
            return None;
        }
        if line.last() == Some(&b'\n') {
            line.pop();
        }
        if line.last() == Some(&b'\r') {
            line.pop();
        }
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_reassembled_from_chunks() {
        let mut lines = LineSplitter::default();
        assert_eq!(lines.push(b"one\ntw"), [b"one".to_vec()]);
        assert_eq!(lines.push(b"o\r\n\nlast"), [b"two".to_vec(), b"".to_vec()]);
        assert_eq!(lines.finish(), Some(b"last".to_vec()));
        assert_eq!(lines.finish(), None);
    }

    #[test]
    fn container_names_are_padded_to_equal_width() {
        let mut view = LogView::new(Printer::new(), LogStyle { prefix: true, colour: false });
        let (web, store) = (view.source("web-1"), view.source("store-1"));
        assert_eq!(view.prefix(web), "web-1    | ");
        assert_eq!(view.prefix(store), "store-1  | ");
        assert_eq!(view.source("web-1"), web);
    }
}
