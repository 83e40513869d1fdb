//! Runs a command line and determines its exit code.

use std::{
    ffi::{OsStr, OsString},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{
    CommandFactory, FromArgMatches,
    error::{ContextKind, ContextValue, ErrorKind},
};
use hoist_cli_base::{
    edition::{Edition, EmbeddedProgram, MachineCommand},
    interrupts::unless_given_up,
};
use hoist_toolbox::{parse_bool, suggest};

use super::{
    CommandResult, Context, Exit,
    args::{Cli, Command, GlobalFlags, LogLevel, session::SessionCommand, system::SystemCommand},
    client::{Client, TlsFiles},
    client_plugin::PluginCall,
    commands, completion,
    contexts::{self, ContextStore, DaemonSelection, env},
    failure::Failure,
    help, invalid_value,
    preferences::{ClientPreferences, fill_platform},
    printer::Printer,
};

/// Runs the client alone, with the arguments of this process.
pub fn client_main() -> ExitCode {
    main(std::env::args_os(), Edition::Client)
}

/// Runs a command line.
pub fn main(args: impl Iterator<Item = OsString>, edition: Edition) -> ExitCode {
    let printer = Printer::new();
    let mut args = args;
    let program = args.next().unwrap_or_default();
    let program = Path::new(&program).file_name().unwrap_or_default();
    // Scripts and programs call Slurm's commands by their names.
    let command = commands::job::slurm::SLURM_COMMAND_NAMES.iter().find(|name| program == OsStr::new(name));
    if let Some(mut of_job) = command.and_then(|name| commands::job::slurm::command_of_job(name)) {
        printer.failure(&Failure::from(of_job.args(args).exec()));
        return ExitCode::FAILURE;
    }
    let command = command.map(OsString::from);
    let command = command.or_else(|| (program == OsStr::new("docker-compose")).then(|| "compose".into()));
    // Help texts always use the name `hoist`, even if the binary has another name.
    let args: Vec<OsString> = std::iter::once("hoist".into()).chain(command).chain(args).collect();
    let printer = if program == OsStr::new("docker") { printer.named_docker() } else { printer };
    let outcome = match &args[1..] {
        // Installers read Docker's version from this line.
        [flag] if printer.is_docker() && (flag == "-v" || flag == "--version") => print_docker_version(printer),
        _ => run(args, edition, printer),
    };
    match outcome {
        Ok(exit) => exit.into(),
        Err(failure) => {
            printer.failure(&failure);
            ExitCode::from(failure.code)
        }
    }
}

fn print_docker_version(printer: Printer) -> CommandResult {
    printer.line(format!("Docker version {}, build hoist", hoist_docker::DOCKER_VERSION))?;
    Ok(Exit::OK)
}

fn run(args: Vec<OsString>, edition: Edition, printer: Printer) -> CommandResult {
    // The OCI runtime parses its own arguments.
    if args.get(1).is_some_and(|word| word == "oci") {
        return run_words(edition, EmbeddedProgram::Oci, args[2..].to_vec());
    }
    // Must run before any thread is started, because the process may enter a user namespace.
    if args.get(1).is_some_and(|word| word == "apptainer") {
        return run_words(edition, EmbeddedProgram::Apptainer, args[2..].to_vec());
    }
    if args.get(1).is_some_and(|word| word == hoist_ssh::SFTP_SERVER_COMMAND) {
        hoist_ssh::serve_files()?;
        return Ok(Exit::OK);
    }
    // `hoist help run` means `hoist run --help`.
    let mut args = args;
    if args.get(1).is_some_and(|word| word == "help") {
        args.remove(1);
        args.push("--help".into());
    }
    if args.get(1).is_some_and(|word| word == completion::COMPLETE_COMMAND) {
        completion::print_candidates(&args[2..], printer, |global| reach(edition, global));
        return Ok(Exit::OK);
    }
    if help::is_requested(&args[1..]) {
        printer.text(help::overview(edition))?;
        return Ok(Exit::OK);
    }
    let cli = match parse(args.clone()) {
        Ok(cli) => cli,
        Err(error) if error.kind() == ErrorKind::InvalidSubcommand => {
            return run_plugin(edition, &args, &error, printer);
        }
        Err(error) => return usage(&error, printer),
    };
    let Cli { mut global, command } = cli;
    let log_level = if global.debug { LogLevel::Debug } else { global.log_level };
    let printer = if log_level == LogLevel::Error { printer.without_warnings() } else { printer };
    if !contexts::is_explicit(&choice(&global)) {
        global.context = commands::project_context(&command);
    }

    let on_machine = |command: MachineCommand| edition.machine(command.name())?.run(command, &global, printer);
    match command {
        Command::Daemon(flags) => on_machine(MachineCommand::Daemon(flags)),
        Command::Context { command } => commands::context::run(
            command,
            &choice(&global),
            &ContextStore::in_config_dir(&config_dir(&global)),
            printer,
        ),
        Command::Lab { command } => {
            on_machine(MachineCommand::Lab { command, contexts: ContextStore::in_config_dir(&config_dir(&global)) })
        }
        Command::System { command: SystemCommand::Check { format, strict } } => {
            let daemon = reach(edition, &global).map(|(client, _)| Box::new(client));
            on_machine(MachineCommand::Check { daemon, format: format.format, is_strict: strict })
        }
        Command::Session { command: SessionCommand::SshConfig(args) } => {
            let context = contexts::current(&choice(&global), &ContextStore::in_config_dir(&config_dir(&global)))?;
            commands::session::ssh_config(&args, &context, &choice(&global), printer)
        }
        Command::Completion(args) => commands::completion::run(args, printer),
        Command::Unshare(args) => on_machine(MachineCommand::Unshare(args)),
        Command::Oci(args) => run_words(edition, EmbeddedProgram::Oci, args.args),
        Command::Apptainer(args) => run_words(edition, EmbeddedProgram::Apptainer, args.args),
        mut command => {
            let config_dir = config_dir(&global);
            let preferences = ClientPreferences::load(&config_dir)?;
            let for_queue = commands::is_for_queue(&command);
            let client = client(edition, &global, for_queue)?.with_headers(preferences.headers()?);
            let client = if for_queue { client.for_queue() } else { client };
            let client = if log_level == LogLevel::Debug { client.with_trace(printer) } else { client };
            preferences.fill(&mut command, &client.host().to_string());
            if let Some(platform) = env("DOCKER_DEFAULT_PLATFORM") {
                fill_platform(&mut command, platform);
            }
            let proxies = preferences.proxies(&client.host().to_string());
            let name = contexts::current(&choice(&global), &ContextStore::in_config_dir(&config_dir))?;
            let context = Context { edition, printer, client, name, config_dir, proxies };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let outcome = runtime.block_on(unless_given_up(&context.client, commands::dispatch(&context, command)));
            // A pending read of standard input must not delay the exit.
            runtime.shutdown_background();
            if let Some(warning) = context.client.gaps().leader_warning() {
                printer.warn(warning);
            }
            outcome
        }
    }
}

fn run_words(edition: Edition, program: EmbeddedProgram, words: Vec<OsString>) -> CommandResult {
    edition.machine(program.name())?.run_words(program, words)
}

/// Runs the plugin that has the name of an unknown command. Without one, reports the parser's error.
fn run_plugin(edition: Edition, args: &[OsString], error: &clap::Error, printer: Printer) -> CommandResult {
    let Some(call) = PluginCall::parse(args) else { return usage(error, printer) };
    let config_dir = config_dir(&call.global);
    let Some(program) = call.find_program(&config_dir) else { return usage(error, printer) };

    let client = client(edition, &call.global, false)?;
    let context = contexts::current(&choice(&call.global), &ContextStore::in_config_dir(&config_dir))?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(call.run(&program, &client, &context, &config_dir))
}

/// Parses a command line by Docker's rules: the last of several values counts, the word after a flag is its value even
/// if it begins with a dash, and flags without a value also accept `--flag=true` and `--flag=false`.
fn parse(args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut args = args;
    // Allowing dashes builds all commands, so it is only done once parsing without them has failed.
    let mut allows_dashes = false;
    loop {
        let mut command = Cli::command().args_override_self(true);
        if allows_dashes {
            command.build();
            command = with_dashes_in_values(command);
        }
        let error = match command.try_get_matches_from_mut(&args) {
            Ok(mut matches) => return Cli::from_arg_matches_mut(&mut matches).map_err(|err| err.format(&mut command)),
            Err(error) => error,
        };
        if error.kind() == ErrorKind::UnknownArgument
            && let Some(words) = early_builder_flag(&mut args)
        {
            words.rotate_right(1);
            continue;
        }

        let switch = match error.kind() {
            ErrorKind::TooManyValues => switch_with_value(&args, &error),
            ErrorKind::UnknownArgument => short_switch_with_value(&args, &error),
            ErrorKind::InvalidValue | ErrorKind::ValueValidation => parallel_switch(&args, &error),
            _ => None,
        };
        match switch {
            Some((index, Some(name))) => args[index] = name,
            Some((index, None)) => {
                // `--rm --rm=false` is off.
                let word = args.remove(index);
                let name = word.to_str().and_then(|word| word.split('=').next()).unwrap_or_default();
                let later = args.split_off(index);
                args.retain(|earlier| earlier != name);
                args.extend(later);
            }
            None if !allows_dashes && may_have_dashed_value(&args, &error) => allows_dashes = true,
            None => return Err(error),
        }
    }
}

/// Finds `--builder NAME` before a subcommand of `buildx`, and returns it together with that subcommand.
fn early_builder_flag(args: &mut [OsString]) -> Option<&mut [OsString]> {
    let is_parent = |word: &OsString| word == "buildx" || word == "builder" || word == "imagetools";
    let is_flag = |word: &OsString| word == "--builder" || word.as_encoded_bytes().starts_with(b"--builder=");

    let flag = 1 + args.windows(2).position(|pair| is_parent(&pair[0]) && is_flag(&pair[1]))?;
    let subcommand = if args[flag] == "--builder" { flag + 2 } else { flag + 1 };
    if is_flag(args.get(subcommand)?) {
        return None;
    }
    args.get_mut(flag..=subcommand)
}

/// Returns whether the error may come from a flag's value that was taken for another flag.
fn may_have_dashed_value(args: &[OsString], error: &clap::Error) -> bool {
    let is_dashed = |word: &OsString| word.as_encoded_bytes().starts_with(b"-");
    matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidValue)
        && args.windows(2).any(|pair| pair.iter().all(is_dashed))
}

/// Lets all flags that require exactly one value take one that begins with a dash. The command must be built.
fn with_dashes_in_values(command: clap::Command) -> clap::Command {
    let allow = |flag: clap::Arg| {
        let needs_value = flag.get_num_args().is_some_and(|count| count.min_values() == 1 && count.max_values() == 1);
        if needs_value && !flag.is_positional() { flag.allow_hyphen_values(true) } else { flag }
    };
    command.mut_args(allow).mut_subcommands(with_dashes_in_values)
}

/// Finds `--name=true`, to be replaced by `--name`, or `--name=false`, to be removed.
fn switch_with_value(args: &[OsString], error: &clap::Error) -> Option<(usize, Option<OsString>)> {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else { return None };
    let name = flag.split([' ', '=', ',']).find(|word| word.starts_with("--"))?;
    args.iter().enumerate().find_map(|(index, word)| {
        let (flag, value) = word.to_str()?.split_once('=')?;
        // `--no-TTY` is an alias of `--no-tty`.
        if !flag.eq_ignore_ascii_case(name) {
            return None;
        }
        parse_bool(value).map(|on| (index, on.then(|| flag.into())))
    })
}

/// Finds `--parallel` without a number, which after Compose's `build` and `pull` means no limit.
fn parallel_switch(args: &[OsString], error: &clap::Error) -> Option<(usize, Option<OsString>)> {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else { return None };
    let command = args.iter().position(|word| word == "build" || word == "pull")?;
    let index = args.iter().rposition(|word| word == "--parallel").filter(|index| *index > command)?;
    let has_number = args.get(index + 1).and_then(|word| word.to_str()?.parse::<i64>().ok()).is_some();
    (flag.starts_with("--parallel ") && !has_number).then(|| (index, Some("--parallel=-1".into())))
}

/// The exit code for too few or too many arguments. Invalid flags have a different exit code.
const EXIT_WRONG_ARGUMENT_COUNT: u8 = 1;

/// Finds `-i=true` or `-it=false`, in which the value applies only to the last letter, and returns the replacement.
fn short_switch_with_value(args: &[OsString], error: &clap::Error) -> Option<(usize, Option<OsString>)> {
    match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(flag)) if flag == "-=" => {}
        _ => return None,
    }
    args.iter().enumerate().find_map(|(index, word)| {
        let (letters, value) = word.to_str()?.strip_prefix('-')?.split_once('=')?;
        if letters.is_empty() || !letters.bytes().all(|letter| letter.is_ascii_alphabetic()) {
            return None;
        }
        let others = &letters[..letters.len() - 1];
        match parse_bool(value)? {
            true => Some((index, Some(format!("-{letters}").into()))),
            false if others.is_empty() => Some((index, None)),
            false => Some((index, Some(format!("-{others}").into()))),
        }
    })
}

/// Prints help to standard output. All other errors become a single line with hints.
fn usage(error: &clap::Error, printer: Printer) -> CommandResult {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            let text = error.render();
            let colour = printer.out_is_terminal() && printer.colour();
            printer.raw(if colour { text.ansi().to_string() } else { text.to_string() }.as_bytes())?;
            return Ok(Exit::OK);
        }
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand => {
            printer.text(error.render().to_string())?;
            return Ok(Exit::OK);
        }
        _ => {}
    }
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.clone()),
        Some(ContextValue::Strings(texts)) => Some(texts.join(", ")),
        _ => None,
    };
    let mut failure = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let typed = text(ContextKind::InvalidSubcommand).unwrap_or_default();
            let mut failure = Failure::new(format!("{typed:?} is not a command")).code(1);
            if let Some(noun) = parent_of(&typed) {
                failure.message = format!("{typed:?} is not a command of \"hoist {noun}\"");
            }
            if let Some(hint) =
                suggest::did_you_mean(&suggest::nearest(&typed, siblings(&typed).iter().map(String::as_str)))
            {
                failure = failure.hint(hint);
            } else {
                failure = failure.hint("hoist --help lists the commands");
            }
            failure
        }
        ErrorKind::UnknownArgument => {
            let typed = text(ContextKind::InvalidArg).unwrap_or_default();
            // clap's usage line contains the flag that it has guessed, so the command's own help is more useful.
            match text(ContextKind::Usage).or_else(|| styled(error, ContextKind::Usage)) {
                Some(usage) if !typed.starts_with('-') => {
                    let failure =
                        Failure::usage(format!("unexpected argument {typed:?}")).code(EXIT_WRONG_ARGUMENT_COUNT);
                    failure.hint(format!("usage: {}", bare(&usage)))
                }
                Some(usage) => Failure::usage(format!("unknown flag {typed}"))
                    .hint(format!("{} --help lists the flags", command_of(bare(&usage)))),
                None => Failure::usage(format!("unknown flag {typed}")),
            }
        }
        ErrorKind::MissingRequiredArgument => {
            let names = text(ContextKind::InvalidArg).unwrap_or_default().replace(['<', '>'], "").replace("...", "");
            Failure::usage(format!("{names} is missing")).code(EXIT_WRONG_ARGUMENT_COUNT)
        }
        _ => Failure::usage(invalid_value::describe(error).unwrap_or_else(|| {
            // Use the first paragraph of clap's message, without its prefix.
            let rendered = error.render().to_string();
            let first = rendered.split("\n\n").next().unwrap_or_default();
            let words: Vec<&str> = first.split_whitespace().collect();
            words.join(" ").trim_start_matches("error: ").to_owned()
        })),
    };
    if let Some(flag) = text(ContextKind::SuggestedArg) {
        failure = failure.hint(format!("did you mean {flag}?"));
    }
    if let Some(value) = text(ContextKind::SuggestedValue) {
        failure = failure.hint(format!("did you mean {value}?"));
    }
    let wanted = error.kind() == ErrorKind::MissingRequiredArgument || error.kind() == ErrorKind::ArgumentConflict;
    if let Some(usage) = styled(error, ContextKind::Usage).filter(|_| wanted) {
        failure = failure.hint(format!("usage: {}", bare(&usage)));
    }
    Err(failure)
}

fn styled(error: &clap::Error, kind: ContextKind) -> Option<String> {
    match error.get(kind) {
        Some(ContextValue::StyledStr(text)) => Some(text.to_string()),
        _ => None,
    }
}

/// Returns a usage line without its label.
fn bare(usage: &str) -> &str {
    usage.trim_start_matches("Usage:").trim()
}

/// Returns the name of the command in a usage line.
fn command_of(usage: &str) -> String {
    let words: Vec<&str> = usage.split_whitespace().take_while(|word| !word.starts_with(['[', '<', '-'])).collect();
    // The usage for a guessed flag may continue with the names of values, which are in capitals.
    words.into_iter().filter(|word| word.chars().any(char::is_lowercase)).collect::<Vec<_>>().join(" ")
}

/// Returns the commands that are similar to a mistyped one.
fn siblings(typed: &str) -> Vec<String> {
    let mut command = Cli::command();
    if let Some(noun) = parent_of(typed)
        && let Some(found) = command.find_subcommand(&noun)
    {
        let mut found = found.clone();
        found.build();
        return names(&found);
    }
    command.build();
    names(&command)
}

fn names(command: &clap::Command) -> Vec<String> {
    command
        .get_subcommands()
        .filter(|sub| !sub.is_hide_set())
        .flat_map(|sub| std::iter::once(sub.get_name().to_owned()).chain(sub.get_visible_aliases().map(str::to_owned)))
        .collect()
}

/// Returns the parent command of a mistyped subcommand.
fn parent_of(typed: &str) -> Option<String> {
    let mut before: Option<OsString> = None;
    for word in std::env::args_os().skip(1) {
        if word == OsStr::new(typed) {
            break;
        }
        before = Some(word);
    }
    let before = before?.into_string().ok()?;
    let mut command = Cli::command();
    let noun = command.find_subcommand_mut(&before)?;
    noun.build();
    noun.has_subcommands().then_some(before)
}

/// Returns the command line's choice of a daemon.
fn choice(global: &GlobalFlags) -> DaemonSelection {
    let verify = global.tlsverify || env("DOCKER_TLS_VERIFY").is_some();
    let dir = env("DOCKER_CERT_PATH").map_or_else(|| config_dir(global), PathBuf::from);
    let usual = TlsFiles::in_dir(&dir);
    let tls = verify.then(|| TlsFiles {
        ca: global.tlscacert.clone().unwrap_or(usual.ca),
        cert: global.tlscert.clone().unwrap_or(usual.cert),
        key: global.tlskey.clone().unwrap_or(usual.key),
        skip_verify: false,
    });
    // Scripts pass variables that may be empty.
    let context = global.context.clone().filter(|name| !name.is_empty());
    DaemonSelection { host: global.host.clone(), context, tls, run_root: global.run_root.clone() }
}

/// Returns the client for `-H`, `--context`, `HOIST_TOKEN`, `HOIST_HOST`, `DOCKER_HOST` or the current context. Without any of them it
/// uses the socket in the run root.
fn client(edition: Edition, global: &GlobalFlags, for_queue: bool) -> Result<Client, Failure> {
    let named = contexts::client(&choice(global), &ContextStore::in_config_dir(&config_dir(global)))?;
    Ok(named.unwrap_or_else(|| edition.local_daemon(global, for_queue)))
}

/// Returns the client for the chosen daemon without starting it, and the directory of the client's configuration.
fn reach(edition: Edition, global: &GlobalFlags) -> Option<(Client, PathBuf)> {
    Some((client(edition, global, false).ok()?.without_autostart(), config_dir(global)))
}

fn config_dir(global: &GlobalFlags) -> PathBuf {
    global.config.clone().unwrap_or_else(|| {
        std::env::var_os("HOME").map_or_else(|| PathBuf::from("/root"), PathBuf::from).join(".docker")
    })
}
