//! `hoist completion`

use crate::{CommandResult, Exit, args::CompletionArgs, completion, printer::Printer};

/// Prints the script.
pub fn run(args: CompletionArgs, printer: Printer) -> CommandResult {
    printer.raw(&completion::script(args.shell))?;
    Ok(Exit::OK)
}
