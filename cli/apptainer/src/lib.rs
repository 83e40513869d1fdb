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
//! - `sif` and `squashfs` read and write `.sif` files. [`for_jobs`] unpacks them for the job queue.
#![deny(unsafe_code)]

mod args;
mod build;
mod console;
mod container;
mod failure;
pub mod for_jobs;
mod image;
mod inspect;
mod instance;
mod job;
mod settings;
pub mod sif;
pub mod squashfs;
mod switches;

use std::ffi::OsString;
use std::time::Duration;

use clap::Parser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use hoist_toolbox::unit::format_bytes;

use args::{
    ActionArgs as Words, ApptainerCli, ApptainerCommand, CacheCommand, ContainerFlags, InstanceCommand, SifCommand,
};
use console::MessageLevel;
use container::{ContainerAction, ContainerLaunchPlan};
use failure::{ApptainerError, Result};
use image::cache::{ImageCache, ImageCacheEntry, ImageCacheEntryKind, is_older};
use image::source::ImageSource;

/// The program names that select Apptainer's command line, each with its implied command.
pub const PROGRAM_NAMES: [(&str, Option<&str>); 3] =
    [("apptainer", None), ("singularity", None), ("run-singularity", Some("run"))];

/// The release of Apptainer whose commands are supported. Workflow programs check it before they use a feature.
pub(crate) const APPTAINER_VERSION: &str = concat!("1.4.0+hoist.", env!("CARGO_PKG_VERSION"));

/// Flags of Apptainer that are not supported, each with the reason or a remedy.
const UNSUPPORTED_FLAGS: [(&str, &str); 37] = [
    ("--add-caps", "a container has the caller's privileges"),
    ("--allow-setuid", "a container has the caller's privileges"),
    ("--apply-cgroups", "limits are set by the batch job, or with: systemd-run --user --scope -p MemoryMax=…"),
    ("--arch-variant", "specify it with the architecture: --arch arm/v7"),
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
    ("--no-cleanup", "to inspect a stage, build it with --sandbox"),
    ("--oci", "for containers like Docker's, use hoist run"),
    ("--oom-kill-disable", "limits are set by the batch job"),
    ("--passphrase", "encrypted images are not supported"),
    ("--pem-path", "encrypted images are not supported"),
    ("--pids-limit", "limits are set by the batch job, or with: systemd-run --user --scope -p TasksMax=…"),
    ("--section", "all sections of a definition are run"),
    ("--security", "the host's security rules apply"),
    ("--sharens", "start an instance, and let each task run: apptainer exec instance://NAME"),
    ("--update", "run the build again; downloaded layers are cached"),
    ("--vm", "containers share the host's kernel"),
];

/// Commands of Apptainer that are not supported.
const UNSUPPORTED_COMMANDS: [(&str, &str); 16] = [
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
    let cli = match ApptainerCli::try_parse_from(
        std::iter::once("apptainer".into()).chain(switches::strip_switch_values(&line)),
    ) {
        Ok(cli) => cli,
        Err(error) => return usage(&error, &line),
    };
    console::set_level(match &cli {
        ApptainerCli { debug: true, .. } | ApptainerCli { verbose: true, .. } => MessageLevel::Verbose,
        ApptainerCli { silent: true, .. } => MessageLevel::Silent,
        ApptainerCli { quiet: true, .. } => MessageLevel::Quiet,
        _ => MessageLevel::Info,
    });
    run(cli.command, &line).unwrap_or_else(|failure| {
        console::fatal(&failure.message);
        failure.code
    })
}

/// Prints help, the version, or the error in a command line.
fn usage(error: &clap::Error, line: &[OsString]) -> u8 {
    if line.first().is_some_and(|word| word == "--version") {
        return console::print(&format!("apptainer version {APPTAINER_VERSION}\n"))
            .map_or(ApptainerError::OWN_FAILURE_CODE, |()| 0);
    }
    if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand) {
        return console::print(&error.render().to_string()).map_or(ApptainerError::OWN_FAILURE_CODE, |()| 0);
    }
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.clone()),
        _ => None,
    };
    let flag = text(ContextKind::InvalidArg).unwrap_or_default();
    let command = text(ContextKind::InvalidSubcommand).unwrap_or_default();
    let text = match error.kind() {
        ErrorKind::UnknownArgument => unknown_flag(&flag),
        ErrorKind::InvalidSubcommand => match UNSUPPORTED_COMMANDS.iter().find(|(name, _)| *name == command) {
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
    console::fatal(&text);
    ApptainerError::USAGE
}

fn unknown_flag(flag: &str) -> String {
    let name = flag.split('=').next().unwrap_or(flag);
    match UNSUPPORTED_FLAGS.iter().find(|(known, _)| *known == name) {
        Some((name, why)) => format!("{name} is not supported: {why}"),
        None => format!("unknown flag {name}; --help lists the flags"),
    }
}

fn run(command: ApptainerCommand, line: &[OsString]) -> Result<u8> {
    match command {
        ApptainerCommand::Exec(words) => start(ContainerAction::Exec, words, line),
        ApptainerCommand::Run(words) => start(ContainerAction::Run, words, line),
        ApptainerCommand::Test(words) => start(ContainerAction::Test, words, line),
        ApptainerCommand::Shell(args::ShellArgs { flags, shell, words }) => {
            let shell = shell.or_else(|| settings::variable("SHELL").map(Into::into));
            start(ContainerAction::Shell(shell), Words { flags, words }, line)
        }
        ApptainerCommand::Pull(args) => build::pull(args),
        ApptainerCommand::Build(args) => build::build(*args),
        ApptainerCommand::Instance { command } => on_instance(command, line),
        ApptainerCommand::Inspect(args) => inspect::inspect(&args),
        ApptainerCommand::RunHelp { app, image } => inspect::help(&image, app.as_deref()),
        ApptainerCommand::Cache { command } => on_cache(&command),
        ApptainerCommand::Sif { command: SifCommand::List { file } } => inspect::list(&file),
        ApptainerCommand::BuildGuard { words } => build::guard::guard(&words),
        ApptainerCommand::BuildCleaner => build::guard::cleaner(),
        ApptainerCommand::Version => {
            console::print(&format!("{APPTAINER_VERSION}\n"))?;
            Ok(0)
        }
    }
}

fn start(action: ContainerAction, words: Words, line: &[OsString]) -> Result<u8> {
    let flags = words.flags.complete();
    let (name, arguments) = image_and_rest(words.words)?;
    let source = ImageSource::parse(&name)?;
    if let ImageSource::Instance(instance) = &source {
        return instance::join(instance, &flags, &action, arguments);
    }
    container::run(plan(&source, &name, &flags, action, arguments)?, line)
}

fn image_and_rest(words: Vec<OsString>) -> Result<(OsString, Vec<OsString>)> {
    let mut words = words.into_iter();
    let image = words.next().ok_or_else(|| ApptainerError::new("the image is missing").code(ApptainerError::USAGE))?;
    // Flags after the image belong to the program, so the parser treats an unknown flag as the image.
    if image.as_encoded_bytes().starts_with(b"-") {
        return Err(ApptainerError::new(unknown_flag(&image.to_string_lossy())).code(ApptainerError::USAGE));
    }
    Ok((image, words.collect()))
}

fn plan(
    source: &ImageSource,
    name: &OsString,
    flags: &ContainerFlags,
    action: ContainerAction,
    arguments: Vec<OsString>,
) -> Result<ContainerLaunchPlan> {
    match container::inherited_root() {
        // The process outside the container has already printed the warnings.
        Some(image) => console::quietly(|| ContainerLaunchPlan::new(image, name, flags, action, arguments)),
        None => ContainerLaunchPlan::new(image::root(source, &flags.registry)?, name, flags, action, arguments),
    }
}

fn start_instance(args: args::InstanceStartArgs, action: ContainerAction, line: &[OsString]) -> Result<u8> {
    let mut flags = args.flags.complete();
    // All processes of an instance exit with its init process.
    flags.pid = true;
    let (image, mut rest) = image_and_rest(args.words)?;
    if rest.is_empty() {
        return Err(ApptainerError::new("an instance needs an image and a name").code(ApptainerError::USAGE));
    }
    let name = rest.remove(0).to_string_lossy().into_owned();
    let shown = std::path::absolute(&image).ok().filter(|path| path.exists()).unwrap_or_else(|| (&image).into());
    let mut plan = plan(&ImageSource::parse(&image)?, &image, &flags, action, rest)?;
    plan.describe("INSTANCE", &name);
    instance::start(plan, &name, &shown.to_string_lossy(), args.pid_file.as_deref(), line)
}

fn on_instance(command: InstanceCommand, line: &[OsString]) -> Result<u8> {
    match command {
        InstanceCommand::Start(args) => start_instance(*args, ContainerAction::Start, line),
        InstanceCommand::Run(args) => start_instance(*args, ContainerAction::Run, line),
        InstanceCommand::List { json, logs, name } => instance::list(name.as_deref(), json, logs),
        InstanceCommand::Stop { all, force, signal, timeout, name } => {
            if name.is_none() && !all {
                return Err(ApptainerError::new("instance stop needs a name, or --all").code(ApptainerError::USAGE));
            }
            let signal = if force { Some("KILL".to_owned()) } else { signal };
            instance::stop(name.as_deref(), signal.as_deref(), Duration::from_secs(timeout))
        }
    }
}

fn on_cache(command: &CacheCommand) -> Result<u8> {
    let cache = ImageCache::open()?;
    let (CacheCommand::List { kinds, .. } | CacheCommand::Clean { kinds, .. }) = command;
    let kinds = kinds.iter().map(|name| kinds_of(name)).collect::<Result<Vec<_>>>()?;
    let mut entries = cache.entries();
    entries.retain(|entry| kinds.is_empty() || kinds.iter().any(|kinds| kinds.contains(&entry.kind)));
    match command {
        CacheCommand::List { verbose, .. } => {
            let mut text = String::new();
            if *verbose {
                text.push_str(&format!("{:<72} {:<20} {:<10} TYPE\n", "NAME", "LAST USED", "SIZE"));
                for ImageCacheEntry { kind, path, size, used } in &entries {
                    let name = path.file_name().unwrap_or_default().to_string_lossy();
                    let used = jiff::Timestamp::try_from(*used)?.strftime("%Y-%m-%d %H:%M:%S").to_string();
                    let kind = if *kind == ImageCacheEntryKind::Image { "image" } else { "blob" };
                    text.push_str(&format!("{name:<72} {used:<20} {:<10} {kind}\n", format_bytes(*size)));
                }
                text.push('\n');
            }
            let sum = |wanted: ImageCacheEntryKind| {
                let sizes = entries.iter().filter(|entry| entry.kind == wanted).map(|entry| entry.size);
                (sizes.clone().count(), sizes.sum::<u64>())
            };
            let ((images, used), (blobs, more)) = (sum(ImageCacheEntryKind::Image), sum(ImageCacheEntryKind::Blob));
            text.push_str(&format!(
                "There are {images} container file(s) using {} and {blobs} oci blob file(s) using {} of space\n\
                 Total space used: {}\n",
                format_bytes(used),
                format_bytes(more),
                format_bytes(used + more)
            ));
            console::print(&text)?;
        }
        CacheCommand::Clean { force, dry_run, days, .. } => {
            let old: Vec<ImageCacheEntry> = entries.into_iter().filter(|entry| is_older(entry, *days)).collect();
            let total = format_bytes(old.iter().map(|entry| entry.size).sum());
            if *dry_run {
                let names: String = old.iter().map(|entry| format!("{}\n", entry.path.display())).collect();
                console::print(&format!("{names}{total} would be removed\n"))?;
                return Ok(0);
            }
            if !force && !is_confirmed(&format!("This will remove {} entries ({total})", old.len()))? {
                return Ok(0);
            }
            for entry in &old {
                if !cache.remove(entry)? {
                    console::info(format!("keeping {}, which is in use", entry.path.display()));
                }
            }
            cache.remove_unfinished()?;
            cache.forget_digests()?;
        }
    }
    Ok(0)
}

/// Returns the entries that a value of `--type` selects. Apptainer's other kinds are all images here.
fn kinds_of(name: &str) -> Result<&'static [ImageCacheEntryKind]> {
    match name {
        "all" => Ok(&[ImageCacheEntryKind::Blob, ImageCacheEntryKind::Image]),
        "blob" => Ok(&[ImageCacheEntryKind::Blob]),
        "image" | "oci-tmp" | "oras" => Ok(&[ImageCacheEntryKind::Image]),
        // Images are never downloaded from these sources.
        "library" | "shub" | "net" => Ok(&[]),
        _ => Err(ApptainerError::new(format!("invalid --type {name:?}: expected blob, image or all"))
            .code(ApptainerError::USAGE)),
    }
}

/// Asks a question on the terminal.
fn is_confirmed(text: &str) -> Result<bool> {
    use std::io::IsTerminal;
    if !std::io::stdin().is_terminal() {
        return Err(ApptainerError::new("cannot ask for confirmation without a terminal; use --force"));
    }
    console::print(&format!("{text}. Continue? [N/y] "))?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        ApptainerCli::command().debug_assert();
        let known: Vec<String> = ApptainerCli::command()
            .get_subcommands()
            .flat_map(|command| {
                command.get_arguments().filter_map(|arg| arg.get_long().map(|name| format!("--{name}")))
            })
            .collect();
        assert!(
            UNSUPPORTED_FLAGS.iter().all(|(name, _)| !known.iter().any(|flag| flag == name)),
            "a supported flag is refused"
        );
    }

    #[test]
    fn flags_after_the_image_belong_to_the_program() {
        let cli =
            ApptainerCli::try_parse_from(["apptainer", "exec", "-B", "/a", "--nv", "x.sif", "-B", "--nv", "--", "ls"])
                .unwrap();
        let ApptainerCommand::Exec(found) = cli.command else { panic!("another command") };
        assert_eq!(found.words, ["x.sif", "-B", "--nv", "--", "ls"]);
        assert_eq!((found.flags.bind.len(), found.flags.nv), (1, true));
    }
}
