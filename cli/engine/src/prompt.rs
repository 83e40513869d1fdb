//! Asks for confirmation.

use std::io::{self, BufRead, IsTerminal, Read};

use hoist_cli_base::{Context, failure::Failure};

const MAX_ANSWER_BYTES: u64 = 4096;

/// Asks for confirmation before something is removed. Returns whether the user agrees.
pub fn confirm(cx: &Context, question: &str) -> Result<bool, Failure> {
    let unasked = || Failure::new("cannot ask for confirmation without a terminal").hint("confirm with --force");
    confirm_or(cx, question, unasked)
}

/// Asks a question and returns whether the user agrees. Scripts answer through a pipe: `yes | hoist system prune`. One
/// that gives no answer gets the error `unasked`, as it would otherwise do nothing and seem to succeed.
pub fn confirm_or(cx: &Context, question: &str, unasked: impl FnOnce() -> Failure) -> Result<bool, Failure> {
    let is_terminal = io::stdin().is_terminal();
    if is_terminal {
        cx.printer.say(question);
        cx.printer.raw_err(b"Are you sure you want to continue? [y/N] ")?;
    }

    let mut answer = String::new();
    io::stdin().lock().take(MAX_ANSWER_BYTES).read_line(&mut answer)?;
    if answer.is_empty() && !is_terminal {
        return Err(unasked());
    }

    let agrees = matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes");
    if !agrees && !is_terminal {
        cx.printer.say("Canceled: the answer on standard input is not \"y\".");
    }
    Ok(agrees)
}
