//! The dialogue with the user: addresses, secrets, the plan and its confirmation.

use std::io::{self, BufRead, IsTerminal};

use hoist_cli_base::{
    Context,
    client::{DaemonHost, SshHost},
    failure::Failure,
    format::{ListLayout, ListRow},
};
use hoist_cli_engine::{prompt::confirm_or, registry::login::ask_password};

/// Parses `ssh://[USER@]HOST[:PORT]`.
pub(crate) fn parse_address(text: &str) -> Result<SshHost, Failure> {
    let invalid = |reason: &str| Failure::usage(format!("invalid address {text:?}: {reason}"));
    if !text.starts_with("ssh://") || text.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(invalid("expected ssh://[USER@]HOST[:PORT]"));
    }

    match DaemonHost::parse(text).map_err(|error| Failure::usage(error.to_string()))? {
        DaemonHost::Ssh(host) if host.socket().is_none() => Ok(host),
        _ => Err(invalid("it names a machine, so it has no path")),
    }
}

/// Reads the line that a flag such as `--sudo-password-stdin` announces, if the flag is set.
pub(crate) fn secret_from_stdin(flag: &str, is_set: bool) -> Result<Option<String>, Failure> {
    if !is_set {
        return Ok(None);
    }

    let missing = || Failure::usage(format!("--{flag} is set, but standard input has no line for it"));
    read_line()?.ok_or_else(missing).map(Some)
}

/// Asks for sudo's password. Without a terminal it is the next line of standard input, if there is one.
pub(crate) fn sudo_password(cx: &Context) -> Result<Option<String>, Failure> {
    if !io::stdin().is_terminal() {
        cx.printer.say("sudo needs a password; reading it from standard input");
        return read_line();
    }

    cx.printer.say("sudo needs a password. It is sent to each of these machines that asks for one.");
    ask_password(cx).map(Some)
}

fn read_line() -> Result<Option<String>, Failure> {
    let line = io::stdin().lock().lines().next().transpose()?;
    Ok(line.filter(|line| !line.is_empty()))
}

/// Fails unless the user agrees to the plan that has just been printed.
pub(crate) fn confirm_plan(cx: &Context, is_confirmed: bool) -> Result<(), Failure> {
    let unasked = || Failure::new("cannot ask for confirmation without a terminal").hint("confirm with --yes");
    if is_confirmed || confirm_or(cx, "", unasked)? { Ok(()) } else { Err(Failure::new("nothing was changed")) }
}

/// Prints a plan: as the command's output if nothing follows it, and otherwise as a message.
pub(crate) fn print_plan(
    cx: &Context,
    layout: &ListLayout<'_>,
    rows: Vec<ListRow>,
    is_last_output: bool,
    format: Option<&str>,
) -> Result<(), Failure> {
    if is_last_output {
        return layout.print(cx.printer, format, false, true, rows);
    }

    cx.printer.say(layout.render(None, false, None, rows)?.trim_end());
    Ok(())
}

/// Tells a user who presses Ctrl-C what becomes of the work. No question may follow, as the signal stays caught.
pub(crate) async fn interruptible<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    const INTERRUPTED_EXIT_CODE: u8 = 130;

    tokio::select! {
        biased;
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Failure::new("interrupted; a machine that is installing or restarting completes that by itself")
                .hint("repeat the command to continue")
                .code(INTERRUPTED_EXIT_CODE))
        }
        result = work => result,
    }
}
