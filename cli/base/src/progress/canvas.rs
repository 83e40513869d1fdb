//! Redraws lines on a terminal in place.

use crate::{escape, printer::Printer};

/// An area of the terminal whose lines are replaced with each update.
#[derive(Debug)]
pub struct TerminalCanvas {
    printer: Printer,
    drawn: usize,
}

impl TerminalCanvas {
    pub fn new(printer: Printer) -> Self {
        Self { printer, drawn: 0 }
    }

    /// Returns the columns and rows of the terminal.
    pub fn size() -> (usize, usize) {
        let size = rustix::termios::tcgetwinsize(std::io::stderr()).ok();
        // Terminals in CI and under `script` report an unknown size as zero.
        let or = |known: Option<u16>, usual| known.filter(|known| *known > 0).map_or(usual, usize::from);
        let width = or(size.map(|size| size.ws_col), 80).max(20);
        let height = or(size.map(|size| size.ws_row), 24).max(4);
        (width, height)
    }

    /// Draws lines in place of the previous ones. They must not be wider than the terminal.
    pub fn draw(&mut self, lines: &[String]) {
        let mut text = String::new();
        if self.drawn > 0 {
            text.push_str(&format!("\x1b[{}A", self.drawn));
        }
        for line in lines {
            text.push_str(&escape::lines(line));
            text.push_str("\x1b[K\n");
        }
        text.push_str("\x1b[J");
        self.drawn = lines.len();
        let _ = self.printer.raw_err(text.as_bytes());
    }

    /// Erases the lines.
    pub fn erase(&mut self) {
        if self.drawn > 0 {
            let _ = self.printer.raw_err(format!("\x1b[{}A\x1b[J", self.drawn).as_bytes());
            self.drawn = 0;
        }
    }

    /// Keeps the lines on the screen. The next ones are drawn below.
    pub fn keep(&mut self) {
        self.drawn = 0;
    }
}
