//! Writes the command reference, `cli.md` and the pages in `cli/`, from clap's definitions.
//!
//! After a change of a command or a flag, `HOIST_UPDATE=1 cargo test --test repository references::cli` renews it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
};

use clap::{Arg, Command, CommandFactory};
use hoist_cli::args::Cli;

use super::page;

const INDEX: &str = "cli.md";
/// The test writes the rest of the index below this heading.
const INDEX_HEADING: &str = "## Global flags\n";
const GENERATED_NOTE: &str =
    "<!-- Written by tests/repository/references/cli.rs. Change the help in cli/args instead. -->";

/// Each page's file name and title, and its top-level commands. A command with two names is described under the first.
const TOPICS: [(&str, &str, &str); 7] = [
    ("compose", "Compose projects", "up down watch compose"),
    (
        "containers",
        "Containers",
        "run create exec ps logs start stop restart kill pause unpause wait rm rename update attach cp diff export \
         commit inspect top stats port container checkpoint",
    ),
    (
        "images",
        "Images and builds",
        "build bake images pull push rmi tag save load import history search login logout image builder buildx \
         manifest registry",
    ),
    ("data", "Volumes, backups, networks and routes", "volume backup network route"),
    (
        "jobs",
        "Jobs, sessions and GPUs",
        "job session queue gpu device usage sbatch srun salloc squeue sinfo scancel sacct sacctmgr sshare seff scontrol",
    ),
    ("cluster", "Clusters", "swarm node service stack secret config explain lab"),
    (
        "system",
        "Access, monitoring and the daemon",
        "context access token audit dashboard notify timeline events info version system migrate daemon completion \
         unshare apptainer oci",
    ),
];

/// Exists only to tell Docker's users that it is not supported.
const OMITTED_COMMAND: &str = "plugin";

/// Second names of commands whose help differs, so that comparing it does not find them, each with the first name.
const SECOND_NAMES: [(&str, &str); 5] = [
    ("hoist compose up", "hoist up"),
    ("hoist compose down", "hoist down"),
    ("hoist compose watch", "hoist watch"),
    ("hoist builder bake", "hoist bake"),
    ("hoist buildx", "hoist builder"),
];

/// A shorter table of flags is repeated, because that is easier to read than a link.
const MIN_SHARED_FLAGS: usize = 8;

/// The description of one command.
struct Entry<'a> {
    command: &'a Command,
    file: &'static str,
    name: String,
    other_names: Vec<String>,
    /// The rows of its arguments and flags, by the headings that they have in its help.
    tables: Vec<(String, Vec<String>)>,
}

impl Entry<'_> {
    /// Returns a link to this entry from another page in `cli/`.
    fn link(&self) -> String {
        format!("[`{}`]({}.md#{})", self.name, self.file, self.name.replace(' ', "-"))
    }

    fn is_top_level(&self) -> bool {
        self.name.matches(' ').count() == 1
    }

    fn is_second_name_of(&self, first: &Self) -> bool {
        let has_same_help = summary(self.command) == summary(first.command) && self.tables == first.tables;
        first.is_top_level() && has_same_help || SECOND_NAMES.contains(&(&self.name, &first.name))
    }

    fn rows(&self) -> BTreeSet<&String> {
        self.tables.iter().flat_map(|(_, rows)| rows).collect()
    }
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

fn summary(command: &Command) -> String {
    escape(command.get_about().map(ToString::to_string).unwrap_or_default().trim_end_matches('.'))
}

/// Turns help into one line of Markdown. Text in backticks is code in both.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    for character in text.split_whitespace().collect::<Vec<_>>().join(" ").chars() {
        is_code ^= character == '`';
        if character == '|' || !is_code && "\\*<$~".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

fn flag_row(flag: &Arg) -> String {
    let short = flag.get_short().filter(|_| flag.get_long().is_some()).map(|short| format!("-{short}, "));
    let names = escape(&format!("`{}{flag}`", short.unwrap_or_default()));

    let mut help = flag.get_long_help().or(flag.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut add_note = |label: &str, values: Vec<String>| {
        if !values.is_empty() && !help.contains(&format!("[{label}:")) {
            let _ = write!(help, " [{label}: {}]", values.join(", "));
        }
    };

    if flag.get_action().takes_values() && !flag.is_hide_default_value_set() {
        add_note("default", flag.get_default_values().iter().map(|value| value.display().to_string()).collect());
    }
    if flag.get_action().takes_values() && !flag.is_hide_possible_values_set() {
        let values = flag.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
        add_note("values", values.map(|value| value.get_name().to_owned()).collect());
    }
    add_note("env", flag.get_env().iter().map(|name| name.display().to_string()).collect());
    add_note("alias", flag.get_visible_aliases().iter().flatten().map(|alias| format!("--{alias}")).collect());

    format!("| {names} | {} |\n", escape(&help))
}

/// Returns the tables of a command. Those of its parent have the global flags that it inherits.
fn flag_tables(command: &Command, parent: &Command) -> Vec<(String, Vec<String>)> {
    let is_inherited = |flag: &Arg| flag.is_global_set() && parent.get_arguments().any(|other| other == flag);
    let is_shown = |flag: &&Arg| !flag.is_hide_set() && flag.get_long() != Some("help") && !is_inherited(flag);
    let arguments = command.get_positionals().filter(is_shown).filter(|argument| argument.get_help().is_some());
    let flags = command.get_arguments().filter(is_shown).filter(|flag| !flag.is_positional());

    let mut tables: Vec<(String, Vec<String>)> = Vec::new();
    for flag in arguments.chain(flags) {
        let heading = if flag.is_positional() { "Arguments" } else { flag.get_help_heading().unwrap_or("Options") };
        match tables.iter_mut().find(|(other, _)| other == heading) {
            Some((_, rows)) => rows.push(flag_row(flag)),
            None => tables.push((heading.to_owned(), vec![flag_row(flag)])),
        }
    }
    tables
}

/// Adds a command and those below it, or else its name to the entry that already describes it.
fn collect<'a>(command: &'a Command, parent: &Command, file: &'static str, entries: &mut Vec<Entry<'a>>) {
    let name = command.get_bin_name().unwrap().to_owned();
    let (prefix, _) = name.rsplit_once(' ').unwrap();
    let other_names = command.get_all_aliases().map(|alias| format!("{prefix} {alias}")).collect();
    let entry = Entry { command, file, name, other_names, tables: flag_tables(command, parent) };

    if let Some(first) = entries.iter_mut().find(|first| entry.is_second_name_of(first)) {
        assert!(entry.rows().is_subset(&first.rows()), "{} has flags that {} lacks", entry.name, first.name);

        first.other_names.push(entry.name);
        first.other_names.extend(entry.other_names);
        return;
    }

    entries.push(entry);
    for subcommand in subcommands(command) {
        collect(subcommand, command, file, entries);
    }
}

/// Writes the tables of flags, or links to earlier entries that have the same long tables.
fn write_flags(out: &mut String, entry: &Entry<'_>, earlier: &[Entry<'_>]) {
    let mut shared: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for table @ (heading, rows) in &entry.tables {
        match earlier.iter().find(|other| rows.len() >= MIN_SHARED_FLAGS && other.tables.contains(table)) {
            Some(other) => shared.entry(other.link()).or_default().push(heading),
            None => out.push_str(&format!("\n| {heading} | |\n|---|---|\n{}", rows.concat())),
        }
    }

    for (link, headings) in shared {
        let _ =
            writeln!(out, "\nThis command also has the flags that {link} lists under\n*{}*.", headings.join("*, *"));
    }
}

fn write_entry(out: &mut String, entries: &[Entry<'_>], index: usize) {
    let entry = &entries[index];
    let level = if entry.is_top_level() { "##" } else { "###" };
    let _ = writeln!(out, "\n{level} {}\n\n{}.", entry.name, summary(entry.command));
    if !entry.other_names.is_empty() {
        let _ = writeln!(out, "\nAlso: `{}`.", entry.other_names.join("`, `"));
    }

    let usage = entry.command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    let _ = writeln!(out, "\n```text\n{}\n```", usage.join("\n"));

    if entry.command.has_subcommands() {
        out.push_str("\n| Commands | |\n|---|---|\n");
    }
    for name in subcommands(entry.command).map(|subcommand| subcommand.get_bin_name().unwrap().to_owned()) {
        let described = entries.iter().find(|other| other.name == name || other.other_names.contains(&name)).unwrap();
        let link = described.link().replacen(&described.name, &name, 1);
        let _ = writeln!(out, "| {link} | {} |", summary(described.command));
    }

    write_flags(out, entry, &entries[..index]);
    if let Some(examples) = entry.command.get_after_long_help().or(entry.command.get_after_help()) {
        let _ = writeln!(out, "\n```text\n{}\n```", examples.to_string().trim_end());
    }
}

fn topic_page(file: &str, title: &str, entries: &[Entry<'_>]) -> String {
    let mut out = format!("# Commands: {title}\n\n{GENERATED_NOTE}\n\n");
    out.push_str("[The command reference](../cli.md) lists all commands and the global flags.\n");

    for index in (0..entries.len()).filter(|index| entries[*index].file == file) {
        write_entry(&mut out, entries, index);
    }
    out
}

fn index_page(root: &Command, entries: &[Entry<'_>]) -> String {
    let present = page::read(INDEX);
    let (introduction, _) = present.split_once(INDEX_HEADING).expect("the page has the heading");
    let mut out = format!("{introduction}{INDEX_HEADING}\n{GENERATED_NOTE}\n\n| flag | meaning |\n|---|---|\n");
    out.extend(root.get_arguments().map(flag_row));

    for (file, title, _) in TOPICS {
        let _ = write!(out, "\n## {title}\n\n| command | purpose |\n|---|---|\n");
        for entry in entries.iter().filter(|entry| entry.file == file && entry.is_top_level()) {
            let _ = writeln!(out, "| {} | {} |", entry.link().replace("](", "](cli/"), summary(entry.command));
        }
    }
    out
}

#[test]
fn every_command_belongs_to_a_topic() {
    let listed = TOPICS.iter().flat_map(|(.., commands)| commands.split(' ')).chain([OMITTED_COMMAND]);
    let listed: BTreeSet<String> = listed.map(str::to_owned).collect();
    let defined = Cli::command().get_subcommands().map(|command| command.get_name().to_owned()).collect();

    page::assert_same_names(&format!("TOPICS in {}", file!()), &listed, &defined);
}

#[test]
fn command_reference_is_up_to_date() {
    let mut root = Cli::command();
    root.build();

    let mut entries = Vec::new();
    for (file, _, commands) in TOPICS {
        for command in commands.split(' ').filter_map(|name| root.find_subcommand(name)) {
            collect(command, &root, file, &mut entries);
        }
    }

    let mut pages = vec![(INDEX.to_owned(), index_page(&root, &entries))];
    pages.extend(TOPICS.map(|(file, title, _)| (format!("cli/{file}.md"), topic_page(file, title, &entries))));

    for (name, expected) in pages {
        if std::env::var_os("HOIST_UPDATE").is_some() {
            fs::write(page::path_of(&name), &expected).unwrap();
        }

        let present = fs::read_to_string(page::path_of(&name)).unwrap_or_default();
        let difference = expected.lines().zip(present.lines()).find(|(expected, present)| expected != present);
        assert!(
            present == expected,
            "docs/reference/{name} is outdated; run HOIST_UPDATE=1 cargo test --test repository references::cli\n\
             the first line that differs, in the code and on the page: {difference:#?}"
        );
    }
}
