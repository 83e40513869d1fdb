//! Apptainer's commands and its image format, SIF.
//!
//! Containers run as the calling user, without a daemon: the command enters a user namespace with that single ID,
//! builds a root directory from mounts, and executes the program in place of itself. This crate does not depend on the
//! engine; from other crates it uses the registry client and the detection of GPU drivers.
//!
//! - [`main`] runs a command line; `args` defines the flags, and `settings` reads the variables that correspond to
//!   them. `switches` accepts values after flags that need none.
//! - `container` plans and starts containers, `instance` those in the background, which `job` ends with a batch job.
//! - `image` finds or downloads images and unpacks them once to the caller's cache; `build` creates new ones.
//! - `sif` and `squashfs` read and write `.sif` files.
#![deny(unsafe_code)]

mod args;
mod build;
mod container;
mod failure;
mod image;
mod inspect;
mod instance;
mod job;
mod say;
mod settings;
pub mod sif;
pub mod squashfs;
mod switches;

use std::ffi::OsString;
use std::time::Duration;

use clap::Parser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use hoist_toolbox::unit::format_bytes;

use args::{Action as Words, Cache as CacheCommand, Cli, Command, Flags, Instance, Sif};
use container::{Action, Plan};
use failure::{Failure, Result};
use image::cache::{Cache, Entry, Kind, is_older};
use image::source::Source;
use say::Level;

/// The program names that select Apptainer's command line, each with its implied command.
pub const NAMES: [(&str, Option<&str>); 3] =
    [("apptainer", None), ("singularity", None), ("run-singularity", Some("run"))];

/// The release of Apptainer whose commands are supported. Workflow programs check it before they use a feature.
pub(crate) const VERSION: &str = concat!("1.4.0+hoist.", env!("CARGO_PKG_VERSION"));

/// Flags of Apptainer that are not supported, each with the reason or a remedy.
const REFUSED: [(&str, &str); 37] = [
    ("--add-caps", "a container has the caller's privileges"),
    ("--allow-setuid", "a container has the caller's privileges"),
    ("--apply-cgroups", "limits are set by the batch job, or with: systemd-run --user --scope -p MemoryMax=…"),
    ("--arch-variant", "name it with the architecture: --arch arm/v7"),
    ("--blkio-weight-device", "limits are set by the batch job"),
    ("--blkio-weight", "limits are set by the batch job, or with: systemd-run --user --scope -p IOWeight=…"),
    ("--boot", "it needs root; start services with: hoist run"),
    ("--cpu-shares", "limits are set by the batch job, or with: systemd-run --user --scope -p CPUWeight=…"),
    ("--cpus", "limits are set by the batch job, or with: systemd-run --user --scope -p CPUQuota=…"),
    ("--cpuset-cpus", "limits are set by the batch job, or with: taskset"),
    ("--cpuset-mems", "limits are set by the batch job, or with: numactl"),
    ("--dmtcp-launch", "checkpoints are not supported here"),
    ("--dmtcp-restart", "checkpoints are not supported here"),
    ("--docker-host", "write the image to a file first: docker save -o image.tar NAME"),
    ("--docker-login", "log in once with: hoist login"),
    ("--drop-caps", "a container has the caller's privileges"),
    ("--encrypt", "encrypted images are not supported"),
    ("--fusemount", "mount it on the host, and use --bind"),
    ("--keep-privs", "a container has the caller's privileges"),
    ("--library", "the image library is not supported"),
    ("--memory", "limits are set by the batch job, or with: systemd-run --user --scope -p MemoryMax=…"),
    ("--memory-reservation", "limits are set by the batch job"),
    ("--memory-swap", "limits are set by the batch job"),
    ("--mksquashfs-args", "images are packed without mksquashfs"),
    ("--netns-path", "it needs root; use: nsenter --net=PATH apptainer …"),
    ("--network-args", "only --network none is supported"),
    ("--no-cleanup", "to look at a stage, build it with --sandbox"),
    ("--oci", "for containers like Docker's, use hoist run"),
    ("--oom-kill-disable", "limits are set by the batch job"),
    ("--passphrase", "encrypted images are not supported"),
    ("--pem-path", "encrypted images are not supported"),
    ("--pids-limit", "limits are set by the batch job, or with: systemd-run --user --scope -p TasksMax=…"),
    ("--section", "all sections of a definition are run"),
    ("--security", "the host's security rules apply"),
    ("--sharens", "start an instance, and let each task run: apptainer exec instance://NAME"),
    ("--update", "build again instead; downloaded layers are kept"),
    ("--vm", "containers share the host's kernel"),
];

/// Commands of Apptainer that are not supported.
const REFUSED_COMMANDS: [(&str, &str); 16] = [
    ("capability", "a container has the caller's privileges"),
    ("checkpoint", "checkpoints are not supported here"),
    ("config", "there is nothing to configure"),
    ("delete", "the image library is not supported"),
    ("key", "signatures are not supported"),
    ("keyserver", "signatures are not supported"),
    ("oci", "use hoist oci"),
    ("overlay", "use a directory: --overlay DIR"),
    ("plugin", "there are no plug-ins"),
    ("push", "copy the .sif file instead"),
    ("registry", "log in with: hoist login"),
    ("remote", "log in with: hoist login"),
    ("search", "the image library is not supported"),
    ("sign", "signatures are not supported"),
    ("stats", "instances have no cgroup of their own; use ps or top"),
    ("verify", "signatures are not supported"),
];

/// Runs a command line without the program's name; returns the exit code.
pub fn main(words: impl Iterator<Item = OsString>) -> u8 {
    let line: Vec<OsString> = words.collect();
    let cli = match Cli::try_parse_from(std::iter::once("apptainer".into()).chain(switches::without_values(&line))) {
        Ok(cli) => cli,
        Err(error) => return usage(&error, &line),
    };
    say::set_level(match &cli {
        Cli { debug: true, .. } | Cli { verbose: true, .. } => Level::Verbose,
        Cli { silent: true, .. } => Level::Silent,
        Cli { quiet: true, .. } => Level::Quiet,
        _ => Level::Info,
    });
    run(cli.command, &line).unwrap_or_else(|failure| {
        say::fatal(&failure.message);
        failure.code
    })
}

/// Prints help, the version, or the error in a command line.
fn usage(error: &clap::Error, line: &[OsString]) -> u8 {
    if line.first().is_some_and(|word| word == "--version") {
        return say::print(&format!("apptainer version {VERSION}\n")).map_or(Failure::OWN, |()| 0);
    }
    if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand) {
        return say::print(&error.render().to_string()).map_or(Failure::OWN, |()| 0);
    }
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.clone()),
        _ => None,
    };
    let flag = text(ContextKind::InvalidArg).unwrap_or_default();
    let command = text(ContextKind::InvalidSubcommand).unwrap_or_default();
    let text = match error.kind() {
        ErrorKind::UnknownArgument => unknown_flag(&flag),
        ErrorKind::InvalidSubcommand => match REFUSED_COMMANDS.iter().find(|(name, _)| *name == command) {
            Some((name, why)) => format!("{name} is not supported: {why}"),
            None => format!("{command:?} is not a command; see: apptainer --help"),
        },
        _ => {
            // The rest of clap's message is the usage, which --help prints.
            let text = error.render().to_string();
            let first = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
            first.split_whitespace().collect::<Vec<_>>().join(" ")
        }
    };
    say::fatal(&text);
    Failure::USAGE
}

fn unknown_flag(flag: &str) -> String {
    let name = flag.split('=').next().unwrap_or(flag);
    match REFUSED.iter().find(|(known, _)| *known == name) {
        Some((name, why)) => format!("{name} is not supported: {why}"),
        None => format!("unknown flag {name}; --help lists the flags"),
    }
}

fn run(command: Command, line: &[OsString]) -> Result<u8> {
    match command {
        Command::Exec(words) => start(Action::Exec, words, line),
        Command::Run(words) => start(Action::Run, words, line),
        Command::Test(words) => start(Action::Test, words, line),
        Command::Shell(args::Shell { flags, shell, words }) => {
            let shell = shell.or_else(|| settings::variable("SHELL").map(Into::into));
            start(Action::Shell(shell), Words { flags, words }, line)
        }
        Command::Pull(args) => build::pull(args),
        Command::Build(args) => build::build(*args),
        Command::Instance { command } => on_instance(command, line),
        Command::Inspect(args) => inspect::inspect(&args),
        Command::RunHelp { app, image } => inspect::help(&image, app.as_deref()),
        Command::Cache { command } => on_cache(&command),
        Command::Sif { command: Sif::List { file } } => inspect::list(&file),
        Command::BuildGuard { words } => build::guard::guard(&words),
        Command::BuildCleaner => build::guard::cleaner(),
        Command::Version => {
            say::print(&format!("{VERSION}\n"))?;
            Ok(0)
        }
    }
}

fn start(action: Action, words: Words, line: &[OsString]) -> Result<u8> {
    let flags = words.flags.complete();
    let (name, arguments) = image_and_rest(words.words)?;
    let source = Source::parse(&name)?;
    if let Source::Instance(instance) = &source {
        return instance::join(instance, &flags, &action, arguments);
    }
    container::run(plan(&source, &name, &flags, action, arguments)?, line)
}

fn image_and_rest(words: Vec<OsString>) -> Result<(OsString, Vec<OsString>)> {
    let mut words = words.into_iter();
    let image = words.next().ok_or_else(|| Failure::new("the image is missing").code(Failure::USAGE))?;
    // Flags after the image belong to the program, so the parser treats an unknown flag as the image.
    if image.as_encoded_bytes().starts_with(b"-") {
        return Err(Failure::new(unknown_flag(&image.to_string_lossy())).code(Failure::USAGE));
    }
    Ok((image, words.collect()))
}

fn plan(source: &Source, name: &OsString, flags: &Flags, action: Action, arguments: Vec<OsString>) -> Result<Plan> {
    match container::inside() {
        // The process outside has already printed the warnings.
        Some(image) => say::quietly(|| Plan::new(image, name, flags, action, arguments)),
        None => Plan::new(image::root(source, &flags.registry)?, name, flags, action, arguments),
    }
}

fn start_instance(args: args::NewInstance, action: Action, line: &[OsString]) -> Result<u8> {
    let mut flags = args.flags.complete();
    // All processes of an instance end with its first one.
    flags.pid = true;
    let (image, mut rest) = image_and_rest(args.words)?;
    if rest.is_empty() {
        return Err(Failure::new("an instance needs an image and a name").code(Failure::USAGE));
    }
    let name = rest.remove(0).to_string_lossy().into_owned();
    let shown = std::path::absolute(&image).ok().filter(|path| path.exists()).unwrap_or_else(|| (&image).into());
    let mut plan = plan(&Source::parse(&image)?, &image, &flags, action, rest)?;
    plan.describe("INSTANCE", &name);
    instance::start(plan, &name, &shown.to_string_lossy(), args.pid_file.as_deref(), line)
}

fn on_instance(command: Instance, line: &[OsString]) -> Result<u8> {
    match command {
        Instance::Start(args) => start_instance(*args, Action::Start, line),
        Instance::Run(args) => start_instance(*args, Action::Run, line),
        Instance::List { json, logs, name } => instance::list(name.as_deref(), json, logs),
        Instance::Stop { all, force, signal, timeout, name } => {
            if name.is_none() && !all {
                return Err(Failure::new("instance stop needs a name, or --all").code(Failure::USAGE));
            }
            let signal = if force { Some("KILL".to_owned()) } else { signal };
            instance::stop(name.as_deref(), signal.as_deref(), Duration::from_secs(timeout))
        }
    }
}

fn on_cache(command: &CacheCommand) -> Result<u8> {
    let cache = Cache::open()?;
    let (CacheCommand::List { kinds, .. } | CacheCommand::Clean { kinds, .. }) = command;
    let kinds = kinds.iter().map(|name| kinds_of(name)).collect::<Result<Vec<_>>>()?;
    let mut entries = cache.entries();
    entries.retain(|entry| kinds.is_empty() || kinds.iter().any(|kinds| kinds.contains(&entry.kind)));
    match command {
        CacheCommand::List { verbose, .. } => {
            let mut text = String::new();
            if *verbose {
                text.push_str(&format!("{:<72} {:<20} {:<10} TYPE\n", "NAME", "LAST USED", "SIZE"));
                for Entry { kind, path, size, used } in &entries {
                    let name = path.file_name().unwrap_or_default().to_string_lossy();
                    let used = jiff::Timestamp::try_from(*used)?.strftime("%Y-%m-%d %H:%M:%S").to_string();
                    let kind = if *kind == Kind::Image { "image" } else { "blob" };
                    text.push_str(&format!("{name:<72} {used:<20} {:<10} {kind}\n", format_bytes(*size)));
                }
                text.push('\n');
            }
            let sum = |wanted: Kind| {
                let sizes = entries.iter().filter(|entry| entry.kind == wanted).map(|entry| entry.size);
                (sizes.clone().count(), sizes.sum::<u64>())
            };
            let ((images, used), (blobs, more)) = (sum(Kind::Image), sum(Kind::Blob));
            text.push_str(&format!(
                "There are {images} container file(s) using {} and {blobs} oci blob file(s) using {} of space\n\
                 Total space used: {}\n",
                format_bytes(used),
                format_bytes(more),
                format_bytes(used + more)
            ));
            say::print(&text)?;
        }
        CacheCommand::Clean { force, dry_run, days, .. } => {
            let old: Vec<Entry> = entries.into_iter().filter(|entry| is_older(entry, *days)).collect();
            let total = format_bytes(old.iter().map(|entry| entry.size).sum());
            if *dry_run {
                let names: String = old.iter().map(|entry| format!("{}\n", entry.path.display())).collect();
                say::print(&format!("{names}{total} would be removed\n"))?;
                return Ok(0);
            }
            if !force && !is_confirmed(&format!("This removes {} entries with {total}", old.len()))? {
                return Ok(0);
            }
            for entry in &old {
                if !cache.remove(entry)? {
                    say::info(format!("keeping {}, which is in use", entry.path.display()));
                }
            }
            cache.remove_unfinished()?;
            cache.forget_digests()?;
        }
    }
    Ok(0)
}

/// Returns the entries that a value of `--type` selects. Apptainer's other kinds are all images here.
fn kinds_of(name: &str) -> Result<&'static [Kind]> {
    match name {
        "all" => Ok(&[Kind::Blob, Kind::Image]),
        "blob" => Ok(&[Kind::Blob]),
        "image" | "oci-tmp" | "oras" => Ok(&[Kind::Image]),
        // Nothing is ever downloaded from there.
        "library" | "shub" | "net" => Ok(&[]),
        _ => Err(Failure::new(format!("invalid --type {name:?}: expected blob, image or all")).code(Failure::USAGE)),
    }
}

/// Asks a question on the terminal.
fn is_confirmed(text: &str) -> Result<bool> {
    use std::io::IsTerminal;
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new("cannot ask for confirmation without a terminal; use --force"));
    }
    say::print(&format!("{text}. Continue? [N/y] "))?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
        let known: Vec<String> = Cli::command()
            .get_subcommands()
            .flat_map(|command| {
                command.get_arguments().filter_map(|arg| arg.get_long().map(|name| format!("--{name}")))
            })
            .collect();
        assert!(REFUSED.iter().all(|(name, _)| !known.iter().any(|flag| flag == name)), "a supported flag is refused");
    }

    #[test]
    fn flags_after_the_image_belong_to_the_program() {
        let cli =
            Cli::try_parse_from(["apptainer", "exec", "-B", "/a", "--nv", "x.sif", "-B", "--nv", "--", "ls"]).unwrap();
        let Command::Exec(found) = cli.command else { panic!("another command") };
        assert_eq!(found.words, ["x.sif", "-B", "--nv", "--", "ls"]);
        assert_eq!((found.flags.bind.len(), found.flags.nv), (1, true));
    }
}
