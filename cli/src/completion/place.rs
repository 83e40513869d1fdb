//! Determines the position in a command line, and what can be completed there.

use clap::{Arg, Command, CommandFactory, ValueHint};

use super::names::CandidateKind;
use crate::args::Cli;

/// The position in a command line.
#[derive(Debug)]
pub struct CompletionPosition {
    /// The names of the commands so far: `["network", "rm"]`.
    pub commands: Vec<String>,
    /// The flags before the first command, which select the daemon.
    pub flags: Vec<String>,
    /// The arguments of the last command so far.
    pub arguments: Vec<String>,
    /// The fixed part of the current word, such as `--flag=`.
    pub before: String,
    /// The text that is being completed.
    pub typed: String,
    pub wanted: CompletionTarget,
}

/// What can be completed at a position.
#[derive(Debug, Clone, PartialEq)]
pub enum CompletionTarget {
    Nothing,
    /// A fixed list of words, with their descriptions.
    Given(Vec<(String, String)>),
    Names(CandidateKind),
    Files,
    Dirs,
}

impl CompletionPosition {
    /// Parses the words. The last one is being typed.
    pub fn of(words: &[String]) -> Self {
        let mut root = Cli::command();
        root.build();
        let (typed, words) = words.split_last().map_or(("", &[][..]), |(last, before)| (last.as_str(), before));
        let mut place = Self {
            commands: Vec::new(),
            flags: Vec::new(),
            arguments: Vec::new(),
            before: String::new(),
            typed: typed.to_owned(),
            wanted: CompletionTarget::Nothing,
        };
        let mut command = &root;
        let mut pending: Option<&Arg> = None;
        let mut only_arguments = false;
        for word in words {
            if place.commands.is_empty() {
                place.flags.push(word.clone());
            }
            if pending.take().is_some() {
                continue;
            }
            if !only_arguments && word == "--" {
                only_arguments = true;
            } else if !only_arguments && word.starts_with('-') && word.len() > 1 {
                pending = value_of(command, word);
            } else if let Some(found) = command.find_subcommand(word).filter(|_| place.arguments.is_empty()) {
                if place.commands.is_empty() {
                    // The word is a command, not a flag.
                    place.flags.pop();
                }
                place.commands.push(found.get_name().to_owned());
                command = found;
            } else {
                place.arguments.push(word.clone());
                // The remaining words belong to the command in the container.
                only_arguments |= positional(command, place.arguments.len()).is_some_and(Arg::is_trailing_var_arg_set);
            }
        }
        place.wanted = match pending {
            Some(arg) => place.value(arg),
            None if !only_arguments && typed.starts_with('-') => match typed.split_once('=') {
                Some((flag, value)) => {
                    let arg = by_name(command, flag);
                    (place.before, place.typed) = (format!("{flag}="), value.to_owned());
                    arg.map_or(CompletionTarget::Nothing, |arg| place.value(arg))
                }
                None => CompletionTarget::Given(flags(command)),
            },
            None => place.argument(command),
        };
        place
    }

    fn argument(&self, command: &Command) -> CompletionTarget {
        if self.arguments.is_empty() && command.has_subcommands() {
            return CompletionTarget::Given(
                command
                    .get_subcommands()
                    .filter(|sub| !sub.is_hide_set())
                    .map(|sub| (sub.get_name().to_owned(), about(sub.get_about().map(ToString::to_string))))
                    .collect(),
            );
        }
        match positional(command, self.arguments.len()) {
            // The paths are in the container, but often the same ones exist here.
            Some(arg) if arg.is_trailing_var_arg_set() && !self.is_first_of(command, arg) => CompletionTarget::Files,
            Some(arg) => self.value(arg),
            None => CompletionTarget::Nothing,
        }
    }

    /// Returns whether the word being typed is the argument's first one.
    fn is_first_of(&self, command: &Command, arg: &Arg) -> bool {
        command.get_positionals().position(|other| other.get_id() == arg.get_id()) == Some(self.arguments.len())
    }

    fn value(&self, arg: &Arg) -> CompletionTarget {
        let possible = arg.get_possible_values();
        if !possible.is_empty() {
            let shown = possible.iter().filter(|value| !value.is_hide_set());
            let help = |value: &clap::builder::PossibleValue| about(value.get_help().map(ToString::to_string));
            return CompletionTarget::Given(shown.map(|value| (value.get_name().to_owned(), help(value))).collect());
        }
        let name = arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());
        match (name, arg.get_value_hint()) {
            ("FILE" | "PATH" | "SRC_PATH" | "COMMAND", _) | (_, ValueHint::FilePath | ValueHint::AnyPath) => {
                CompletionTarget::Files
            }
            ("POLICY", _) if arg.get_long() == Some("restart") => CompletionTarget::Given(
                ["no", "always", "unless-stopped", "on-failure"]
                    .map(|policy| (policy.to_owned(), String::new()))
                    .into(),
            ),
            ("DIR", _) | (_, ValueHint::DirPath) => CompletionTarget::Dirs,
            _ => CandidateKind::of(name, arg.get_id().as_str(), &self.commands)
                .map_or(CompletionTarget::Nothing, CompletionTarget::Names),
        }
    }
}

/// Returns the argument at this position, or the last one if it accepts several values.
fn positional(command: &Command, at: usize) -> Option<&Arg> {
    let all: Vec<&Arg> = command.get_positionals().collect();
    let many = |arg: &&&Arg| arg.get_num_args().is_some_and(|range| range.max_values() > 1);
    all.get(at).copied().or_else(|| all.last().filter(many).copied())
}

/// Returns the flag in a word if its value is the next word.
fn value_of<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let waits = |arg: &&Arg| arg.get_action().takes_values() && !arg.is_require_equals_set();
    if word.starts_with("--") {
        return if word.contains('=') { None } else { by_name(command, word).filter(waits) };
    }
    // In `-it`, the first letter with a value uses the rest of the word, or the next word.
    let letters: Vec<char> = word.chars().skip(1).collect();
    for (at, letter) in letters.iter().enumerate() {
        let arg = command.get_arguments().find(|arg| {
            arg.get_short() == Some(*letter) || arg.get_all_short_aliases().is_some_and(|all| all.contains(letter))
        })?;
        if waits(&arg) {
            return (at + 1 == letters.len()).then_some(arg);
        }
    }
    None
}

fn by_name<'a>(command: &'a Command, flag: &str) -> Option<&'a Arg> {
    let name = flag.trim_start_matches('-');
    command
        .get_arguments()
        .find(|arg| arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|all| all.contains(&name)))
}

fn flags(command: &Command) -> Vec<(String, String)> {
    let shown = command.get_arguments().filter(|arg| !arg.is_hide_set());
    shown
        .filter_map(|arg| Some((format!("--{}", arg.get_long()?), about(arg.get_help().map(ToString::to_string)))))
        .collect()
}

/// Returns the first line of a description.
fn about(text: Option<String>) -> String {
    text.unwrap_or_default().lines().next().unwrap_or_default().replace('\t', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(line: &str) -> CompletionPosition {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        CompletionPosition::of(&words)
    }

    fn given(line: &str) -> Vec<String> {
        match place(line).wanted {
            CompletionTarget::Given(list) => list.into_iter().map(|(name, _)| name).collect(),
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn candidates_depend_on_command_line_position() {
        assert!(given("").contains(&"run".to_owned()) && !given("").contains(&"plugin".to_owned()));
        assert!(given("network r").contains(&"rm".to_owned()));
        assert!(given("run --n").contains(&"--network".to_owned()));
        assert!(given("completion ").contains(&"fish".to_owned()));
        assert_eq!(given("run --pull "), ["always", "missing", "never"]);
        assert!(given("run --restart ").contains(&"unless-stopped".to_owned()));
        let equals = place("run --pull=al");
        assert_eq!((equals.before.as_str(), equals.typed.as_str()), ("--pull=", "al"));
        for (line, wanted) in [
            ("rm ", CompletionTarget::Names(CandidateKind::Containers)),
            ("rm -f web ", CompletionTarget::Names(CandidateKind::Containers)),
            ("exec -it ", CompletionTarget::Names(CandidateKind::Running)),
            ("job cancel ", CompletionTarget::Names(CandidateKind::Jobs)),
            ("job cp ", CompletionTarget::Names(CandidateKind::JobPaths)),
            ("job cp 12:out ", CompletionTarget::Files),
            ("cp ", CompletionTarget::Names(CandidateKind::ContainerPaths)),
            ("start ", CompletionTarget::Names(CandidateKind::Stopped)),
            ("run -it --rm ", CompletionTarget::Names(CandidateKind::Images)),
            ("run --network ", CompletionTarget::Names(CandidateKind::Networks)),
            ("run -e A=b --network x busybox ", CompletionTarget::Files),
            ("run busybox ls --", CompletionTarget::Files),
            ("volume rm ", CompletionTarget::Names(CandidateKind::Volumes)),
            ("network connect ", CompletionTarget::Names(CandidateKind::Networks)),
            ("network connect x ", CompletionTarget::Names(CandidateKind::Containers)),
            ("service rm ", CompletionTarget::Names(CandidateKind::Services)),
            ("compose logs ", CompletionTarget::Names(CandidateKind::ComposeServices)),
            ("up ", CompletionTarget::Names(CandidateKind::ComposeServices)),
            ("load -i ", CompletionTarget::Files),
            ("--host unix:///x rmi ", CompletionTarget::Names(CandidateKind::Images)),
            ("pause x", CompletionTarget::Names(CandidateKind::Running)),
            ("nothing ", CompletionTarget::Nothing),
        ] {
            assert_eq!(place(line).wanted, wanted, "{line}");
        }
        assert_eq!(place("--host unix:///x rmi ").flags, ["--host", "unix:///x"]);
    }
}
