//! Asks for confirmation.

use std::io::{self, BufRead, IsTerminal};

use hoist_cli_base::{Context, failure::Failure};

/// Asks for confirmation before something is removed. Returns whether the user agrees.
pub fn confirm(cx: &Context, question: &str) -> Result<bool, Failure> {
    let unasked = || Failure::new("cannot ask for confirmation without a terminal").hint("confirm with --force");
    // Scripts for Docker answer through a pipe: `yes | docker system prune`.
    if !io::stdin().is_terminal() && read_yes()? {
        return Ok(true);
    }
    confirm_or(cx, question, unasked)
}

/// Asks a question and returns whether the user agrees. Without a terminal, returns the error `unasked`.
pub fn confirm_or(cx: &Context, question: &str, unasked: impl FnOnce() -> Failure) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(unasked());
    }
    cx.printer.say(question);
    cx.printer.raw_err(b"Are you sure you want to continue? [y/N] ")?;
    Ok(read_yes()?)
}

fn read_yes() -> io::Result<bool> {
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
