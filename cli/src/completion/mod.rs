//! Shell completion for commands, flags, their values, and the names of objects.
//!
//! The scripts for the shells run `hoist __complete WORD…`, whose last word is the one that is being typed. It prints
//! one candidate per line, with a description after a tab. The line `:files` or `:dirs` asks the shell to complete
//! paths.

mod names;
mod place;
mod script;

pub use script::for_shell as script;

use std::{ffi::OsString, path::PathBuf};

use clap::Parser;
use place::{CompletionPosition, CompletionTarget};

use super::{args::Cli, args::GlobalFlags, client::Client, printer::Printer};

/// The hidden command for the scripts.
pub const COMPLETE_COMMAND: &str = "__complete";

/// Prints the candidates for a script. `reach` returns the client for the chosen daemon, and the directory of the
/// client's configuration. Errors are never printed, because the user is typing.
pub fn print_candidates(
    words: &[OsString],
    printer: Printer,
    reach: impl FnOnce(&GlobalFlags) -> Option<(Client, PathBuf)>,
) {
    let words: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let place = CompletionPosition::of(&words);
    let mut lines = match &place.wanted {
        CompletionTarget::Given(list) => list.clone(),
        CompletionTarget::Nothing => Vec::new(),
        CompletionTarget::Files => vec![(":files".to_owned(), String::new())],
        CompletionTarget::Dirs => vec![(":dirs".to_owned(), String::new())],
        CompletionTarget::Names(kind) => {
            let reached = global(&place).and_then(|global| reach(&global));
            reached.and_then(|(client, config_dir)| names::all(*kind, &client, &config_dir)).unwrap_or_default()
        }
    };
    lines.retain(|(name, _)| name.starts_with(':') || name.starts_with(&place.typed));
    // A word that begins no container's name is a path on this machine.
    if lines.is_empty() && place.wanted == CompletionTarget::Names(names::CandidateKind::ContainerPaths) {
        lines.push((":files".to_owned(), String::new()));
    }
    let text: String = lines
        .iter()
        .map(|(name, what)| match what.as_str() {
            "" => format!("{}{name}\n", if name.starts_with(':') { "" } else { place.before.as_str() }),
            what => format!("{}{name}\t{what}\n", place.before),
        })
        .collect();
    // Ignore write errors: if the shell has exited, the candidates are no longer needed.
    let _ = printer.text(text);
}

/// Parses the flags before the command, which select the daemon.
fn global(place: &CompletionPosition) -> Option<GlobalFlags> {
    let parse = |flags: &[String]| {
        let words = std::iter::once("hoist").chain(flags.iter().map(String::as_str)).chain(["ps"]);
        Cli::try_parse_from(words).ok().map(|cli| cli.global)
    };

    // The last flag has no value yet if that is what the user is typing.
    parse(&place.flags).or_else(|| parse(place.flags.split_last()?.1))
}

/// Returns the directory in which to look for compose files.
fn here() -> PathBuf {
    std::env::current_dir().unwrap_or_default()
}
