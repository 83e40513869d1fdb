//! Writes data to standard output and messages to standard error. All output goes through here.
//!
//! For terminals, control characters in text are escaped. Files and pipes get the text unchanged.

use std::io::{self, IsTerminal, Write};

use serde_json::json;

use super::{escape, failure::Failure};

/// Writes all output. Colours and live lines are only used on a terminal.
#[derive(Debug, Clone, Copy)]
pub struct Printer {
    /// Whether messages can be coloured.
    colour: bool,
    /// Whether data can be coloured.
    colour_out: bool,
    /// Whether lines can be redrawn in place.
    live: bool,
    out_is_terminal: bool,
    err_is_terminal: bool,
    /// Whether each message is a line of JSON.
    json: bool,
    shows_warnings: bool,
    is_docker: bool,
    /// Whether the log of a build goes to standard output.
    build_log_is_data: bool,
}

impl Printer {
    /// Creates a printer for this process's terminals. `NO_COLOR` and `TERM=dumb` disable colours.
    #[expect(clippy::new_without_default, reason = "the result depends on the process")]
    pub fn new() -> Self {
        let err_is_terminal = io::stderr().is_terminal();
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|value| value == "dumb");
        let out_is_terminal = io::stdout().is_terminal();
        let colour = err_is_terminal && !plain;
        let live = err_is_terminal && std::env::var_os("TERM").is_none_or(|term| term != "dumb");
        Self {
            colour,
            colour_out: colour && out_is_terminal,
            live,
            out_is_terminal,
            err_is_terminal,
            json: false,
            shows_warnings: true,
            is_docker: false,
            build_log_is_data: false,
        }
    }

    /// Returns a printer that always uses colours, or one without colours and live lines.
    pub fn with_ansi(self, on: bool) -> Self {
        Self { colour: on, colour_out: on, live: self.live && on, ..self }
    }

    /// Returns a printer whose messages are lines of JSON, in the forms of Compose's `--progress json`.
    pub fn with_json(self) -> Self {
        Self { json: true, colour: false, ..self }
    }

    /// Returns the printer of a binary that was called under the name `docker`.
    pub fn named_docker(self) -> Self {
        Self { is_docker: true, ..self }
    }

    /// Returns whether the caller expects standard output to be Docker's, where Hoist's own differs.
    pub fn is_docker(&self) -> bool {
        self.is_docker
    }

    /// Returns a printer that writes the log of a build to standard output.
    pub fn with_build_log_as_data(self) -> Self {
        Self { build_log_is_data: true, live: self.live && self.out_is_terminal, ..self }
    }

    /// Prints a line of a build's log. Errors are ignored, so that a reader that leaves does not cancel the build.
    pub fn build_log(&self, text: impl AsRef<str>) {
        if self.build_log_is_data {
            let _ = self.line(text);
        } else {
            self.say(text);
        }
    }

    /// Returns a printer that leaves out warnings.
    pub fn without_warnings(self) -> Self {
        Self { shows_warnings: false, ..self }
    }

    /// Returns whether data can be coloured.
    pub fn colour_out(&self) -> bool {
        self.colour_out
    }

    /// Returns whether lines on standard error can be redrawn in place.
    pub fn live(&self) -> bool {
        self.live
    }

    /// Returns whether messages can be coloured.
    pub fn colour(&self) -> bool {
        self.colour
    }

    /// Returns whether standard output is a terminal.
    pub fn out_is_terminal(&self) -> bool {
        self.out_is_terminal
    }

    /// Returns whether standard error is a terminal.
    pub fn err_is_terminal(&self) -> bool {
        self.err_is_terminal
    }

    /// Returns the number of columns if standard output is a terminal.
    pub fn width(&self) -> Option<usize> {
        if !self.out_is_terminal {
            return None;
        }
        let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
        (size.ws_col > 0).then_some(usize::from(size.ws_col))
    }

    /// Writes a line of data.
    pub fn line(&self, text: impl AsRef<str>) -> Result<(), Failure> {
        self.text(format!("{}\n", text.as_ref()))
    }

    /// Writes data without adding a line break.
    pub fn text(&self, text: impl AsRef<str>) -> Result<(), Failure> {
        if self.out_is_terminal {
            return self.raw(escape::lines(text.as_ref()).as_bytes());
        }
        self.raw(text.as_ref().as_bytes())
    }

    /// Writes a page of data from the top of the terminal, in place of the previous page.
    pub fn page(&self, text: &str) -> Result<(), Failure> {
        // Clear the rest of each line, and everything below.
        self.raw(format!("\x1b[H{}\x1b[J", escape::lines(text).replace('\n', "\x1b[K\n")).as_bytes())
    }

    /// Writes bytes unchanged and unbuffered, for container output and files. If the reader has closed the pipe, the
    /// command exits silently.
    pub fn raw(&self, bytes: &[u8]) -> Result<(), Failure> {
        let mut out = io::stdout().lock();
        out.write_all(bytes).and_then(|()| out.flush()).map_err(Failure::from)
    }

    /// Like [`raw`](Self::raw), but writes to standard error.
    pub fn raw_err(&self, bytes: &[u8]) -> Result<(), Failure> {
        io::stderr().lock().write_all(bytes).map_err(Failure::from)
    }

    /// Prints a message. Errors are ignored.
    pub fn say(&self, text: impl AsRef<str>) {
        if self.json {
            return self.say_verbatim(json!({ "tail": true, "text": text.as_ref() }).to_string());
        }
        self.say_verbatim(text);
    }

    /// Prints a message that already has the requested format, such as a line of JSON.
    pub fn say_verbatim(&self, text: impl AsRef<str>) {
        let mut line = if self.err_is_terminal { escape::lines(text.as_ref()) } else { text.as_ref().to_owned() };
        line.push('\n');
        let _ = io::stderr().lock().write_all(line.as_bytes());
    }

    /// Prints a warning.
    pub fn warn(&self, text: impl AsRef<str>) {
        if !self.shows_warnings {
            return;
        }
        if self.json {
            return self.say_verbatim(json!({ "level": "warning", "msg": text.as_ref() }).to_string());
        }
        self.say(format!("{} {}", self.paint("WARNING:", "33"), text.as_ref()));
    }

    /// Prints a failure with its hints.
    pub fn failure(&self, failure: &Failure) {
        if failure.is_quiet() {
            return;
        }
        if self.json {
            let line = json!({ "error": true, "message": failure.message.trim_end(), "hints": failure.hints });
            return self.say_verbatim(line.to_string());
        }
        let mut text = format!("{} {}", self.paint("hoist:", "1;31"), failure.message.trim_end());
        if self.is_docker {
            // Scripts that wait for the daemon look for this phrase.
            text = text.replacen("cannot connect to the daemon at", "Cannot connect to the Docker daemon at", 1);
        }
        for hint in &failure.hints {
            text.push_str(&format!("\n{} {hint}", self.paint("hint:", "1;36")));
        }
        self.say(text);
    }

    /// Colours text with an SGR code if messages can be coloured.
    pub fn paint(&self, text: &str, code: &str) -> String {
        if self.colour { escape::paint(text, code) } else { text.to_owned() }
    }
}
