//! The help of `hoist` itself, with the commands in groups.

use clap::{Command, CommandFactory};

use super::{Edition, args::Cli};

/// The groups' headings, by the commands' `display_order`.
const COMMAND_GROUPS: [(usize, &str); 7] = [
    (1, "Compose projects"),
    (2, "Common commands"),
    (7, "Jobs and GPUs (sbatch, srun, squeue and others work as in Slurm)"),
    (3, "Containers"),
    (4, "Images"),
    (5, "Management commands"),
    (6, "Hoist itself"),
];

const CLIENT_NOTE: &str = "
This is only the client: it uses the daemon of a context, see hoist context.
daemon, lab, oci, unshare, apptainer, migrate and system check need the full
Hoist on Linux.
";

const HELP_WIDTH: usize = 80;
const FLAG_WIDTH: usize = 23;

/// Returns whether a command line requests the top-level help.
pub fn is_requested(words: &[std::ffi::OsString]) -> bool {
    match words {
        [] => true,
        [word] => word == "--help" || word == "-h",
        _ => false,
    }
}

/// Returns a name with its description, which is wrapped beside it.
fn entry(name: &str, width: usize, about: &str) -> String {
    let (mut out, mut line) = (String::new(), format!("  {name:<width$} "));
    for word in about.split(' ') {
        if line.chars().count() + word.chars().count() >= HELP_WIDTH {
            out += &(std::mem::replace(&mut line, " ".repeat(width + 3)) + "\n");
        }
        line += &format!(" {word}");
    }
    out + &line + "\n"
}

/// Returns the help text.
pub fn overview(edition: Edition) -> String {
    let mut cli = Cli::command();
    cli.build();
    let shown = |command: &&Command| !command.is_hide_set();
    let width = cli.get_subcommands().filter(shown).map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut out =
        format!("{}\n\nUsage: hoist [OPTIONS] COMMAND\n", cli.get_about().map(ToString::to_string).unwrap_or_default());
    for (order, head) in COMMAND_GROUPS {
        out.push_str(&format!("\n{head}:\n"));
        for command in cli.get_subcommands().filter(shown).filter(|command| command.get_display_order() == order) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            out.push_str(&entry(command.get_name(), width, about.trim_end_matches('.')));
        }
    }
    out.push_str("\nOptions:\n");
    for arg in cli.get_arguments().filter(|arg| !arg.is_hide_set()) {
        let mut flag = match arg.get_short() {
            Some(short) => format!("-{short}, "),
            None => "    ".to_owned(),
        };
        flag.push_str(&format!("--{}", arg.get_long().unwrap_or_default()));
        if arg.get_action().takes_values() {
            let name = arg.get_value_names().and_then(|names| names.first()).map(ToString::to_string);
            flag.push_str(&format!(" <{}>", name.unwrap_or_default()));
        }
        out.push_str(&entry(&flag, FLAG_WIDTH, &arg.get_help().map(ToString::to_string).unwrap_or_default()));
    }
    if matches!(edition, Edition::Client) {
        out.push_str(CLIENT_NOTE);
    }
    if let Some(examples) = cli.get_after_help() {
        out.push_str(&format!("\n{examples}\n"));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_a_group() {
        let cli = Cli::command();
        let lost: Vec<&str> = cli
            .get_subcommands()
            .filter(|command| !COMMAND_GROUPS.iter().any(|(order, _)| *order == command.get_display_order()))
            .map(Command::get_name)
            .collect();
        assert_eq!(lost, [] as [&str; 0]);
    }
}
