//! Raw mode and window sizes of the terminal.

use std::io::{self, IsTerminal};

use rustix::termios::{self, OptionalActions, Termios};

use crate::failure::Failure;

/// Keeps the terminal in raw mode until this is dropped.
#[derive(Debug)]
pub struct RawMode {
    before: Termios,
}

impl RawMode {
    /// Enters raw mode, in which all keys go to the container, including ctrl-c.
    pub fn enter() -> io::Result<Self> {
        let stdin = io::stdin();
        let before = termios::tcgetattr(&stdin)?;
        let mut raw = before.clone();
        raw.make_raw();
        termios::tcsetattr(&stdin, OptionalActions::Now, &raw)?;
        Ok(Self { before })
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Drain, &self.before);
    }
}

/// Returns the rows and columns of the terminal on standard output.
pub fn size() -> Option<(u16, u16)> {
    let size = termios::tcgetwinsize(io::stdout()).ok()?;
    (size.ws_row > 0 && size.ws_col > 0).then_some((size.ws_row, size.ws_col))
}

/// Checks that standard input is a terminal if both `-t` and `-i` are used.
pub fn check(tty: bool, stdin: bool) -> Result<(), Failure> {
    if tty && stdin && !io::stdin().is_terminal() {
        return Err(Failure::new("the input device is not a TTY: standard input is not a terminal")
            .hint("to use a pipe or file as input, use -i without -t"));
    }
    Ok(())
}
