//! Lays out the timeline for reading: a heading for each day, and a sentence for each entry.

use hoist_cli_base::escape::{one_line, paint};
use hoist_docker::dto::timeline::TimelineRow;
use hoist_timeline::{Entry, Severity};
use jiff::{ZonedDateTime, tz::TimeZone};

use super::log_command::log_command;

const BOLD: &str = "1";
const DIM: &str = "2";
const RED: &str = "31";
const YELLOW: &str = "33";
/// The columns before the kind: the time, and the mark of bad news.
const TIME_COLUMNS: usize = "00:00:00 ! ".len();

/// How the timeline is printed.
pub struct TextLayout {
    pub zone: TimeZone,
    /// Without it, each sentence stays on one line, for `grep`.
    pub width: Option<usize>,
    pub colour: bool,
}

impl TextLayout {
    pub fn render(&self, rows: &[TimelineRow]) -> String {
        let kind_columns = rows.iter().map(|row| row.entry.kind.name().len()).max().unwrap_or(0) + 2;
        let mut text = String::new();
        let mut day = None;

        for row in rows {
            let time = row.entry.time.to_zoned_datetime(self.zone.clone());
            let this_day = (time.date(), time.offset());
            if day.replace(this_day) != Some(this_day) {
                let gap = if text.is_empty() { "" } else { "\n" };
                text += &format!("{gap}{}\n", self.paint(&time.strftime("%A, %Y-%m-%d (%Z)").to_string(), BOLD));
            }

            text += &self.row(row, &time, kind_columns);
        }
        text
    }

    fn row(&self, row: &TimelineRow, time: &ZonedDateTime, kind_columns: usize) -> String {
        let is_bad = row.entry.severity > Severity::Info;
        let mark = if is_bad { '!' } else { ' ' };
        let colour = match row.entry.severity {
            Severity::Info => DIM,
            Severity::Warning => YELLOW,
            Severity::Error => RED,
        };
        let kind = self.paint(&format!("{mark} {:kind_columns$}", row.entry.kind.name()), colour);

        let indent = " ".repeat(TIME_COLUMNS + kind_columns);
        let columns = self.width.unwrap_or(usize::MAX).saturating_sub(indent.len());
        let mut lines = wrap(&one_line(&self.sentence(row, time)), columns);
        // A command is never wrapped, so that it can be copied.
        lines.extend(log_command(row).filter(|_| is_bad).map(|command| self.paint(&one_line(&command), DIM)));

        format!("{} {kind}{}\n", time.strftime("%H:%M:%S"), lines.join(&format!("\n{indent}")))
    }

    fn sentence(&self, row: &TimelineRow, time: &ZonedDateTime) -> String {
        let Entry { subject, what, cause, user, node, .. } = &row.entry;
        let cause = cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
        let sentence = format!("{subject} {what}{cause}");

        let unnamed_node =
            node.as_ref().filter(|node| !subject.split(' ').chain(what.split(' ')).any(|word| word == *node));
        let mut notes = Vec::new();
        notes.extend(user.as_ref().map(|user| format!("by {user}")));
        notes.extend(unnamed_node.map(|node| format!("on {node}")));

        if row.count > 1 {
            let last = row.last_time.to_zoned_datetime(self.zone.clone());
            let format = if last.date() == time.date() { "%H:%M:%S" } else { "%Y-%m-%d %H:%M:%S" };
            notes.push(format!("{} times until {}", row.count, last.strftime(format)));
        }

        if notes.is_empty() { sentence } else { format!("{sentence} ({})", notes.join(", ")) }
    }

    fn paint(&self, text: &str, code: &str) -> String {
        if self.colour { paint(text, code) } else { text.to_owned() }
    }
}

fn wrap(text: &str, columns: usize) -> Vec<String> {
    if text.len() <= columns {
        return vec![text.to_owned()];
    }

    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < columns => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use hoist_timeline::{EntryKind, LogPointer};

    use super::*;

    #[test]
    fn entries_are_grouped_by_day_wrapped_and_escaped() {
        let evening = "2026-03-01T23:58:00Z".parse().unwrap();
        let morning = "2026-03-02T06:00:00Z".parse().unwrap();
        let failure = Entry::new(evening, EntryKind::Job, "job 7", "failed")
            .because("a\n\x1b[2J")
            .with_severity(Severity::Error)
            .on_node("w1")
            .with_log(LogPointer { job: Some("7".into()), ..LogPointer::default() });
        let drain = Entry::new(morning, EntryKind::Node, "node w1", "was drained").by("ana").on_node("w1");
        let rows = [(failure, 9), (drain, 1)].map(|(entry, count)| TimelineRow { entry, count, last_time: morning });

        let text = TextLayout { zone: TimeZone::UTC, width: Some(60), colour: false }.render(&rows);

        let expected = r"Sunday, 2026-03-01 (UTC)
23:58:00 ! job   job 7 failed: a\n\x1b[2J (on w1, 9 times
                 until 2026-03-02 06:00:00)
                 hoist job logs 7

Monday, 2026-03-02 (UTC)
06:00:00   node  node w1 was drained (by ana)
";
        assert_eq!(text, expected);
    }
}
