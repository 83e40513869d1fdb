//! Shows the progress of several items, with live lines on a terminal and plain lines elsewhere.

use std::time::{Duration, Instant};

use hoist_proto::unit;
use indexmap::IndexMap;

use super::{Mode, TerminalCanvas};
use crate::{escape, printer::Printer};

/// The state of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProgressStatus {
    /// In progress.
    Working,
    Done,
    Failed,
    /// Finished with a warning.
    Warned,
}

#[derive(Debug, Clone)]
struct ProgressRow {
    name: String,
    state: String,
    step: ProgressStatus,
    bar: Option<(u64, u64)>,
    started: Instant,
    ended: Option<Instant>,
}

/// The lines of an operation. They stay on the screen when this is dropped.
#[derive(Debug)]
pub struct ProgressBoard {
    printer: Printer,
    mode: Mode,
    title: String,
    rows: IndexMap<String, ProgressRow>,
    canvas: TerminalCanvas,
    last: Option<Instant>,
    changed: bool,
}

/// The minimum time between two redraws.
const REDRAW_INTERVAL: Duration = Duration::from_millis(60);

impl ProgressBoard {
    /// Creates an empty board. The title is shown above the lines, as in `[+] Running 2/3`.
    pub fn new(printer: Printer, mode: Mode, title: &str) -> Self {
        let live = printer.live();
        let mode = match mode {
            Mode::Auto if live => Mode::Tty,
            Mode::Auto => Mode::Plain,
            mode => mode,
        };
        Self {
            printer,
            mode,
            title: title.to_owned(),
            rows: IndexMap::new(),
            canvas: TerminalCanvas::new(printer),
            last: None,
            changed: false,
        }
    }

    pub fn is_quiet(&self) -> bool {
        self.mode == Mode::Quiet
    }

    /// Sets the state of an item, which is identified by `id` and shown as `name`.
    pub fn set(&mut self, id: &str, name: &str, state: &str, step: ProgressStatus, bar: Option<(u64, u64)>) {
        let now = Instant::now();
        let (name, state) = match self.mode {
            Mode::Json => (name.to_owned(), state.to_owned()),
            _ => (escape::one_line(name), escape::one_line(state)),
        };
        let before = self.rows.get(id).map(|row| (row.state.clone(), row.step));
        let row = self.rows.entry(id.to_owned()).or_insert_with(|| ProgressRow {
            name: name.clone(),
            state: String::new(),
            step: ProgressStatus::Working,
            bar: None,
            started: now,
            ended: None,
        });
        row.name.clone_from(&name);
        row.state.clone_from(&state);
        row.step = step;
        row.bar = bar;
        row.ended = if step == ProgressStatus::Working { None } else { Some(row.ended.unwrap_or(now)) };
        self.changed = true;
        let news = before.is_none_or(|(old, was)| old != state || was != step);
        match self.mode {
            Mode::Plain if news => self.printer.say(format!(" {name}  {state}")),
            Mode::Json => {
                let mut value = serde_json::json!({ "id": id, "name": name, "status": state });
                if let Some((current, total)) = bar {
                    value["current"] = current.into();
                    value["total"] = total.into();
                } else if !news {
                    return;
                }
                self.printer.say_verbatim(value.to_string());
            }
            Mode::Tty if self.last.is_none_or(|last| now - last >= REDRAW_INTERVAL) => self.draw(),
            _ => {}
        }
    }

    /// Updates the lines and running times. Must be called regularly.
    pub fn tick(&mut self) {
        if self.mode == Mode::Tty && self.rows.values().any(|row| row.step == ProgressStatus::Working) || self.changed {
            self.draw();
        }
    }

    /// Prints text above the lines.
    pub fn say(&mut self, text: &str) {
        if self.is_quiet() {
            return;
        }
        self.canvas.erase();
        self.printer.say(text);
        self.draw();
    }

    /// Prints a warning above the lines.
    pub fn warn(&mut self, text: &str) {
        if self.is_quiet() {
            return;
        }
        self.canvas.erase();
        self.printer.warn(text);
        self.draw();
    }

    /// Draws the lines a last time. Later output appears below.
    pub fn finish(&mut self) {
        self.draw();
        self.canvas.keep();
        self.rows.clear();
    }

    fn draw(&mut self) {
        self.changed = false;
        if self.mode != Mode::Tty || self.rows.is_empty() {
            return;
        }
        let (width, height) = TerminalCanvas::size();
        let now = Instant::now();
        self.last = Some(now);
        let done = self.rows.values().filter(|row| row.step != ProgressStatus::Working).count();
        let title = format!("[+] {} {done}/{}", self.title, self.rows.len());
        let mut lines = vec![clip(&title, width)];
        // If not everything fits, leave out finished items first.
        let room = height - 2;
        let excess = self.rows.len().saturating_sub(room);
        let mut skip = excess;
        let name_width = self.rows.values().map(|row| row.name.chars().count()).max().unwrap_or(0).min(width / 2);
        for row in self.rows.values() {
            if skip > 0 && row.step == ProgressStatus::Done {
                skip -= 1;
                continue;
            }
            if lines.len() > room {
                break;
            }
            lines.push(self.row(row, name_width, width, now));
        }
        self.canvas.draw(&lines);
    }

    fn row(&self, row: &ProgressRow, name_width: usize, width: usize, now: Instant) -> String {
        const SPINNER_FRAMES: [char; 10] = ['⠋', '⠙', '⠹', '⠸', '⠼', '⠴', '⠦', '⠧', '⠇', '⠏'];
        let elapsed = row.ended.unwrap_or(now) - row.started;
        let (mark, colour) = match row.step {
            ProgressStatus::Working => {
                (SPINNER_FRAMES[(elapsed.as_millis() / 100) as usize % SPINNER_FRAMES.len()], "36")
            }
            ProgressStatus::Done => ('✔', "32"),
            ProgressStatus::Failed => ('✘', "31"),
            ProgressStatus::Warned => ('!', "33"),
        };
        let mut middle = row.state.clone();
        if let Some((current, total)) = row.bar
            && row.step == ProgressStatus::Working
        {
            middle.push_str(&bar(current, total));
        }
        let time = format!("{:.1}s", elapsed.as_secs_f64());
        let left = format!(" {mark} {:<name_width$} {middle}", row.name);
        let left = clip(&left, width - time.len() - 1);
        let padding = width - 1 - time.len() - left.chars().count();
        let mut painted = left.replacen(mark, &self.printer.paint(&mark.to_string(), colour), 1);
        if !row.state.is_empty() && row.step != ProgressStatus::Working {
            painted = painted.replacen(&row.state, &self.printer.paint(&row.state, colour), 1);
        }
        format!("{painted}{}{time}", " ".repeat(padding))
    }
}

/// Formats a progress bar: ` [=====>    ] 12.3MB/40MB`.
fn bar(current: u64, total: u64) -> String {
    if total == 0 {
        return if current > 0 { format!(" {}", unit::format_bytes(current)) } else { String::new() };
    }
    let filled = (current.min(total) as f64 / total as f64 * 25.0) as usize;
    let head = if filled < 25 { ">" } else { "" };
    format!(
        " [{}{head}{}] {}/{}",
        "=".repeat(filled),
        " ".repeat(25 - filled - head.len()),
        unit::format_bytes(current),
        unit::format_bytes(total)
    )
}

fn clip(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    let mut short: String = text.chars().take(width.saturating_sub(1)).collect();
    short.push('…');
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_bar_shows_completed_fraction() {
        assert_eq!(bar(0, 0), "");
        assert_eq!(bar(1000, 0), " 1kB");
        assert_eq!(bar(500, 1000), " [============>            ] 500B/1kB");
        assert_eq!(bar(1000, 1000), " [=========================] 1kB/1kB");
        assert_eq!(clip("abcdef", 4), "abc…");
    }
}
