//! Splits output into lines.

use jiff::Timestamp;

use super::{ForwardedLine, LineFragment};

/// Longer lines are sent in parts, as Docker does.
const MAX_LOG_LINE_BYTES: usize = 16 << 10;

/// The state of one stream.
#[derive(Debug, Default)]
pub(super) struct LogLineSplitter {
    /// The beginning of an unfinished line.
    partial: Vec<u8>,
    /// The most recently sent part of a long line.
    part: Option<LineFragment>,
    count: u64,
}

impl LogLineSplitter {
    pub(super) fn take(&mut self, error: bool, mut data: &[u8], mut send: impl FnMut(&ForwardedLine<'_>)) {
        let time = Timestamp::now();
        while !data.is_empty() {
            let room = MAX_LOG_LINE_BYTES - self.partial.len();
            let end = data.iter().take(room).position(|&byte| byte == b'\n');
            match end {
                Some(end) => {
                    self.partial.extend_from_slice(&data[..end]);
                    data = &data[end + 1..];
                    self.send(error, time, true, &mut send);
                }
                None if data.len() >= room => {
                    self.partial.extend_from_slice(&data[..room]);
                    data = &data[room..];
                    self.send(error, time, false, &mut send);
                }
                None => {
                    self.partial.extend_from_slice(data);
                    return;
                }
            }
        }
    }

    /// Sends the remaining bytes once the stream has ended, even if the line is incomplete.
    pub(super) fn finish(&mut self, error: bool, mut send: impl FnMut(&ForwardedLine<'_>)) {
        if !self.partial.is_empty() {
            self.send(error, Timestamp::now(), true, &mut send);
        }
    }

    fn send(&mut self, error: bool, time: Timestamp, last: bool, send: &mut impl FnMut(&ForwardedLine<'_>)) {
        let part = match (self.part.take(), last) {
            (None, true) => None,
            (None, false) => {
                self.count += 1;
                Some(LineFragment { id: self.count, ordinal: 1, last })
            }
            (Some(before), last) => Some(LineFragment { id: before.id, ordinal: before.ordinal + 1, last }),
        };
        send(&ForwardedLine { error, time, text: &self.partial, part: part.clone() });
        self.partial.clear();
        self.part = part.filter(|part| !part.last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_split_into_lines_and_long_lines_into_parts() {
        let mut lines = LogLineSplitter::default();
        let mut seen = Vec::new();
        let mut note = |line: &ForwardedLine<'_>| {
            seen.push((line.text.len(), line.part.as_ref().map(|part| (part.id, part.ordinal, part.last))));
        };
        lines.take(false, b"one\ntw", &mut note);
        lines.take(false, b"o!\n\n", &mut note);
        lines.take(false, &vec![b'x'; 2 * MAX_LOG_LINE_BYTES + 5], &mut note);
        lines.take(false, b"\nend", &mut note);
        lines.finish(false, &mut note);
        let long = MAX_LOG_LINE_BYTES;
        assert_eq!(
            seen,
            [
                (3, None),
                (4, None),
                (0, None),
                (long, Some((1, 1, false))),
                (long, Some((1, 2, false))),
                (5, Some((1, 3, true))),
                (3, None)
            ]
        );
    }
}
