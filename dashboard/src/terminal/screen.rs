//! A terminal's screen, and what has changed on it since a browser last saw it.

use std::num::NonZeroU16;

use serde_json::{Value, json};
use vt100::{Callbacks, Cell, Color, Parser};

type ScreenSize = (NonZeroU16, NonZeroU16);

/// Replies to terminal queries from programs.
#[derive(Default)]
struct TerminalReplies(Vec<u8>);

impl Callbacks for TerminalReplies {
    fn unhandled_csi(
        &mut self,
        screen: &mut vt100::Screen,
        mark: Option<u8>,
        _: Option<u8>,
        params: &[&[u16]],
        letter: char,
    ) {
        match (mark, letter, params.first().and_then(|numbers| numbers.first())) {
            (None, 'n', Some(5)) => self.0.extend_from_slice(b"\x1b[0n"),
            (None, 'n', Some(6)) => {
                let (row, column) = screen.cursor_position();
                self.0.extend_from_slice(format!("\x1b[{};{}R", row + 1, column + 1).as_bytes());
            }
            // Identify the terminal as a VT102.
            (None, 'c', None | Some(0)) => self.0.extend_from_slice(b"\x1b[?6c"),
            _ => {}
        }
    }
}

/// A terminal's screen.
pub struct TerminalScreen(Parser<TerminalReplies>);

/// The screen as last sent to a browser.
#[derive(Default)]
pub struct ScreenSnapshot {
    rows: Vec<Value>,
    cursor: Value,
}

impl TerminalScreen {
    pub fn new((rows, columns): ScreenSize) -> Self {
        Self(Parser::new_with_callbacks(rows, columns, 0, TerminalReplies::default()))
    }

    /// Processes output; returns what the terminal replies.
    pub fn process(&mut self, output: &[u8]) -> Vec<u8> {
        self.0.process(output);
        std::mem::take(&mut self.0.callbacks_mut().0)
    }

    pub fn resize(&mut self, (rows, columns): ScreenSize) {
        self.0.set_size(rows, columns);
    }

    pub fn text(&self) -> String {
        self.0.screen().contents()
    }

    /// Returns whether arrow keys are sent in application cursor mode.
    fn application_keys(&self) -> bool {
        self.0.screen().application_cursor()
    }

    /// Returns the rows that differ from what a browser has, each as pieces of text with their classes; `None` if
    /// nothing differs.
    pub fn changed_rows(&self, seen: &mut ScreenSnapshot) -> Option<Value> {
        let screen = self.0.screen();
        let rows = screen.size().0.get();
        let mut changed = serde_json::Map::new();
        if seen.rows.len() != usize::from(rows) {
            seen.rows = vec![Value::Null; usize::from(rows)];
        }
        for row in 0..rows {
            let now = self.row(row);
            let before = &mut seen.rows[usize::from(row)];
            if *before != now {
                changed.insert(row.to_string(), now.clone());
                *before = now;
            }
        }
        let (row, column) = screen.cursor_position();
        let cursor = json!([row, column, !screen.hide_cursor(), self.application_keys()]);
        if changed.is_empty() && cursor == seen.cursor {
            return None;
        }
        seen.cursor = cursor.clone();
        Some(json!({ "count": rows, "rows": changed, "cursor": cursor }))
    }

    fn row(&self, row: u16) -> Value {
        let screen = self.0.screen();
        let mut pieces: Vec<(String, String)> = Vec::new();
        for column in 0..screen.size().1.get() {
            let Some(cell) = screen.cell(row, column).filter(|cell| !cell.is_wide_continuation()) else { continue };
            let text = if cell.has_contents() { cell.contents() } else { " " };
            let class = class(cell);
            match pieces.last_mut() {
                Some((before, same)) if *same == class => before.push_str(text),
                _ => pieces.push((text.to_owned(), class)),
            }
        }
        // Spaces at the end only matter if they have a colour.
        if let Some((text, class)) = pieces.last_mut()
            && class.is_empty()
        {
            text.truncate(text.trim_end().len());
        }
        Value::from(pieces.into_iter().map(|(text, class)| json!([text, class])).collect::<Vec<_>>())
    }
}

/// Returns a cell's classes in the style sheet: `f1` is red text, `b4` a blue background.
fn class(cell: &Cell) -> String {
    let mut classes = Vec::new();
    let (front, back) = (colour(cell.fgcolor()), colour(cell.bgcolor()));
    let (front, back) = if cell.inverse() { (back, front) } else { (front, back) };
    classes.extend(front.map(|number| format!("f{number}")));
    classes.extend(back.map(|number| format!("b{number}")));
    for (is_set, name) in
        [(cell.inverse(), "inverse"), (cell.bold(), "bold"), (cell.underline(), "underline"), (cell.dim(), "dim")]
    {
        if is_set {
            classes.push(name.to_owned());
        }
    }
    classes.join(" ")
}

/// Returns the nearest of the sixteen basic colours.
fn colour(colour: Color) -> Option<u8> {
    let nearest = |red: u8, green: u8, blue: u8| {
        let most = red.max(green).max(blue);
        let has = |part: u8| u8::from(part > most / 2 && part > 60);
        let number = has(red) | has(green) << 1 | has(blue) << 2;
        if most > 190 { number + 8 } else { number }
    };
    match colour {
        Color::Default => None,
        Color::Idx(number @ 0..16) => Some(number),
        // A cube of six steps for each part, then shades of grey.
        Color::Idx(number @ 16..232) => {
            let step = |part: u8| part % 6 * 51;
            let number = number - 16;
            Some(nearest(step(number / 36), step(number / 6), step(number)))
        }
        Color::Idx(grey) => {
            let shade = (grey - 232) * 10 + 8;
            Some(nearest(shade, shade, shade))
        }
        Color::Rgb(red, green, blue) => Some(nearest(red, green, blue)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn screen() -> TerminalScreen {
        TerminalScreen::new((NonZeroU16::new(3).unwrap(), NonZeroU16::new(10).unwrap()))
    }

    #[test]
    fn only_changed_rows_are_sent() {
        let (mut screen, mut seen) = (screen(), ScreenSnapshot::default());
        screen.process(b"one\r\n\x1b[31mred\x1b[m <b>");
        let news = screen.changed_rows(&mut seen).unwrap();
        assert_eq!(news["rows"]["0"], json!([["one", ""]]));
        assert_eq!(news["rows"]["1"], json!([["red", "f1"], [" <b>", ""]]));
        assert_eq!((&news["count"], &news["cursor"]), (&json!(3), &json!([1, 7, true, false])));
        assert!(screen.changed_rows(&mut seen).is_none());
        screen.process(b"!");
        let news = screen.changed_rows(&mut seen).unwrap();
        assert_eq!(news["rows"].as_object().unwrap().len(), 1);
        // A newly connected browser receives all rows.
        assert_eq!(screen.changed_rows(&mut ScreenSnapshot::default()).unwrap()["rows"].as_object().unwrap().len(), 3);
    }

    #[test]
    fn terminal_queries_are_answered() {
        let mut screen = screen();
        assert_eq!(screen.process(b"ab\x1b[6n"), b"\x1b[1;3R");
        assert_eq!(screen.process(b"x"), b"");
    }

    #[test]
    fn colours_map_to_the_nearest_of_sixteen() {
        assert_eq!(colour(Color::Rgb(255, 0, 0)), Some(9));
        assert_eq!(colour(Color::Idx(21)), Some(12));
        assert_eq!(colour(Color::Idx(232)), Some(0));
        assert_eq!(colour(Color::Idx(255)), Some(15));
    }
}
