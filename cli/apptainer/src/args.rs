//! The command line, with Apptainer's names.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::build::guard::{CLEANER_SUBCOMMAND, GUARD_SUBCOMMAND};

/// Run containers as the same user inside as outside, without root and without a daemon
#[derive(Debug, Parser)]
#[command(
    name = "apptainer",
    disable_version_flag = true,
    subcommand_required = true,
    arg_required_else_help = true,
    args_override_self = true,
    after_help = "Examples:
  apptainer pull python.sif docker://python:3.13
  apptainer exec python.sif python3 script.py
  apptainer exec --nv torch.sif python3 train.py
  apptainer build --fakeroot mine.sif mine.def"
)]
pub(crate) struct ApptainerCli {
    /// Show warnings only
    #[arg(short, long)]
    pub quiet: bool,
    /// Show errors only
    #[arg(short, long)]
    pub silent: bool,
    /// Show more messages
    #[arg(short, long)]
    pub verbose: bool,
    /// Show debug messages
    #[arg(short, long)]
    pub debug: bool,
    /// Accepted for compatibility; messages have no colours
    #[arg(long, hide = true)]
    pub nocolor: bool,
    #[command(subcommand)]
    pub command: ApptainerCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ApptainerCommand {
    /// Run a command in a container
    #[command(after_help = "Example:\n  apptainer exec -B /scratch image.sif python3 train.py")]
    Exec(ActionArgs),
    /// Run the container's default command
    #[command(after_help = "Example:\n  apptainer run docker://alpine:3.22")]
    Run(ActionArgs),
    /// Start a shell in a container
    #[command(after_help = "Example:\n  apptainer shell --nv torch.sif")]
    Shell(ShellArgs),
    /// Run the image's test script
    #[command(after_help = "Example:\n  apptainer test mine.sif")]
    Test(ActionArgs),
    /// Download an image as a .sif file
    #[command(after_help = "Example:\n  apptainer pull docker://python:3.13")]
    Pull(ImagePullArgs),
    /// Build an image from a definition file, a registry, an archive or a directory
    #[command(after_help = "Example:\n  apptainer build mine.sif mine.def")]
    Build(Box<ImageBuildArgs>),
    /// Manage instances: containers that run in the background
    Instance {
        #[command(subcommand)]
        command: InstanceCommand,
    },
    /// Show an image's labels and scripts
    #[command(after_help = "Example:\n  apptainer inspect --runscript mine.sif")]
    Inspect(ImageInspectArgs),
    /// Show the help text of the image's definition
    #[command(after_help = "Example:\n  apptainer run-help mine.sif")]
    RunHelp {
        /// Show the help text of an app of the image
        #[arg(long, value_name = "NAME")]
        app: Option<String>,
        image: PathBuf,
    },
    /// Manage the cache of downloaded layers and unpacked images
    Cache {
        #[command(subcommand)]
        command: CacheCommand,
    },
    /// Work with the objects in a .sif file
    Sif {
        #[command(subcommand)]
        command: SifCommand,
    },
    /// Print the version
    Version,
    /// Runs a build script, and terminates all processes that it has started
    #[command(name = GUARD_SUBCOMMAND, hide = true)]
    BuildGuard {
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<OsString>,
    },
    /// Removes the directories that it reads from standard input once the build has ended
    #[command(name = CLEANER_SUBCOMMAND, hide = true)]
    BuildCleaner,
}

#[derive(Debug, Args)]
pub(crate) struct ActionArgs {
    #[command(flatten)]
    pub flags: ContainerFlags,
    /// Image, then the command and its arguments
    // One list, so that flags after the image belong to the container's command.
    #[arg(value_name = "IMAGE [ARG]", required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub words: Vec<OsString>,
}

#[derive(Debug, Args)]
pub(crate) struct ShellArgs {
    #[command(flatten)]
    pub flags: ContainerFlags,
    /// Shell to start [default: bash, or sh if the image has no bash]
    #[arg(short = 's', long = "shell", value_name = "PATH")]
    pub shell: Option<PathBuf>,
    /// Image, then arguments for the shell
    #[arg(value_name = "IMAGE [ARG]", required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub words: Vec<OsString>,
}

// Each flag can also be set through an environment variable: APPTAINER_BIND, APPTAINER_NV and so on.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ContainerFlags {
    /// Bind-mount a file or directory of the host: SOURCE[:DESTINATION[:ro]], separated by commas
    #[arg(short = 'B', long, value_name = "SPEC")]
    pub bind: Vec<String>,
    /// Bind-mount, in the long form: type=bind,source=PATH,destination=PATH[,ro]
    #[arg(long, value_name = "SPEC")]
    pub mount: Vec<String>,
    /// Set an environment variable: NAME=VALUE
    #[arg(long, value_name = "NAME=VALUE")]
    pub env: Vec<String>,
    /// Set environment variables from a file
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Do not pass these environment variables of the host, separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub no_env: Vec<String>,
    /// Start with a clean environment, without the host's variables
    #[arg(short = 'e', long)]
    pub cleanenv: bool,
    /// Use a minimal /dev and empty /tmp, /var/tmp and home directories instead of the host's
    #[arg(short = 'c', long)]
    pub contain: bool,
    /// Like --contain, and isolate processes, IPC and the environment too
    #[arg(short = 'C', long)]
    pub containall: bool,
    /// Behave more like Docker: --containall, --writable-tmpfs, --no-init, --no-umask and --no-eval
    #[arg(long)]
    pub compat: bool,
    /// Do not mount the home directory
    #[arg(long)]
    pub no_home: bool,
    /// Mount a different home directory: SOURCE[:DESTINATION]
    #[arg(short = 'H', long, value_name = "SPEC")]
    pub home: Option<String>,
    /// Working directory in the container
    #[arg(long, visible_alias = "pwd", value_name = "DIR")]
    pub cwd: Option<PathBuf>,
    /// Skip default mounts: home, tmp, cwd, proc, sys, dev, bind-paths or a path
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub no_mount: Vec<String>,
    /// Host directory for /tmp, /var/tmp and the home with --contain, and for --scratch
    #[arg(short = 'W', long, value_name = "DIR")]
    pub workdir: Option<PathBuf>,
    /// Mount an empty scratch directory at this path
    #[arg(short = 'S', long, value_name = "DIR", value_delimiter = ',')]
    pub scratch: Vec<PathBuf>,
    /// Enable NVIDIA GPUs, with the host's driver libraries
    #[arg(long)]
    pub nv: bool,
    /// The same as --nv
    #[arg(long, hide = true)]
    pub nvccli: bool,
    /// Enable AMD GPUs, with the host's ROCm libraries
    #[arg(long)]
    pub rocm: bool,
    /// Appear to be root in the container
    #[arg(short = 'f', long)]
    pub fakeroot: bool,
    /// Make the image itself writable; it must be a sandbox directory
    #[arg(short = 'w', long)]
    pub writable: bool,
    /// Make the container's file system writable; changes are lost when it exits
    #[arg(long)]
    pub writable_tmpfs: bool,
    /// Store changes in an overlay directory, or add one as a read-only layer (DIR:ro)
    #[arg(short = 'o', long, value_name = "DIR", value_delimiter = ',')]
    pub overlay: Vec<String>,
    /// Run in a new PID namespace
    #[arg(short = 'p', long)]
    pub pid: bool,
    /// Do not run in a new PID namespace, even with --containall or --compat
    #[arg(long)]
    pub no_pid: bool,
    /// With --pid, run the program itself as process 1
    #[arg(long)]
    pub no_init: bool,
    /// Run in a new IPC namespace
    #[arg(short = 'i', long)]
    pub ipc: bool,
    /// Run in a new network namespace; requires --network none
    #[arg(short = 'n', long)]
    pub net: bool,
    /// Network to use with --net: none, which has only a loopback interface
    #[arg(long, value_name = "NAME")]
    pub network: Option<String>,
    /// Run in a new UTS namespace, which has its own host name
    #[arg(long)]
    pub uts: bool,
    /// Host name of the container
    #[arg(long, value_name = "NAME")]
    pub hostname: Option<String>,
    /// DNS servers for resolv.conf, separated by commas
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub dns: Vec<String>,
    /// Use an app of the image: its run script, programs and variables (SCIF)
    #[arg(long, value_name = "NAME")]
    pub app: Option<String>,
    /// Use the umask 0022 instead of the current one
    #[arg(long)]
    pub no_umask: bool,
    /// Do not expand $NAME and the like in the values of variables, or in the arguments of an OCI image
    #[arg(long)]
    pub no_eval: bool,
    #[command(flatten)]
    pub registry: RegistryFlags,

    /// Run in a new user namespace even as root, without root's rights on the host
    #[arg(short = 'u', long)]
    pub userns: bool,
    /// The same as --userns
    #[arg(long, hide = true)]
    pub no_privs: bool,

    // Accepted for compatibility: they request what is already the default behaviour.
    /// Images are always unpacked before use
    #[arg(long, hide = true)]
    pub unsquash: bool,
    #[arg(long, hide = true)]
    pub underlay: bool,
    #[arg(long, hide = true)]
    pub ignore_subuid: bool,
    #[arg(long, hide = true)]
    pub ignore_fakeroot_command: bool,
    #[arg(long, hide = true)]
    pub no_nv: bool,
    #[arg(long, hide = true)]
    pub no_rocm: bool,
}

/// Flags of the commands that may contact a registry.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct RegistryFlags {
    /// Use plain HTTP for registries
    #[arg(long, alias = "nohttps")]
    pub no_https: bool,
    /// Do not keep downloaded layers
    #[arg(long)]
    pub disable_cache: bool,
    /// User name for logging in to the registry
    #[arg(long, value_name = "NAME")]
    pub docker_username: Option<String>,
    /// Password for the registry; other users can see it here, so prefer APPTAINER_DOCKER_PASSWORD
    #[arg(long, value_name = "TEXT")]
    pub docker_password: Option<String>,
    /// File with registry credentials, in the format of ~/.docker/config.json
    #[arg(long, value_name = "FILE")]
    pub authfile: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ImagePullArgs {
    /// Overwrite an existing file
    #[arg(short = 'F', long)]
    pub force: bool,
    /// File to write; the same as the first argument
    #[arg(long, value_name = "FILE")]
    pub name: Option<OsString>,
    /// Write a sandbox directory instead of a .sif file
    #[arg(long)]
    pub sandbox: bool,
    /// Directory for temporary files [default: APPTAINER_TMPDIR, or the cache]
    #[arg(long, value_name = "DIR")]
    pub tmpdir: Option<PathBuf>,
    /// Directory to save the file in
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Architecture of the image, such as arm64 [default: this machine's]
    #[arg(long, value_name = "NAME")]
    pub arch: Option<String>,
    #[command(flatten)]
    pub registry: RegistryFlags,
    /// File to write (optional), then the image, such as docker://python:3.13
    #[arg(value_name = "FILE IMAGE", required = true, num_args = 1..=2)]
    pub words: Vec<OsString>,
}

#[derive(Debug, Args)]
pub(crate) struct ImageBuildArgs {
    /// Build a sandbox directory instead of a .sif file
    #[arg(short, long)]
    pub sandbox: bool,
    /// Overwrite an existing image
    #[arg(short = 'F', long)]
    pub force: bool,
    /// Accepted for compatibility; builds always run as root in a user namespace
    #[arg(short, long)]
    pub fakeroot: bool,
    /// Skip the %test section
    #[arg(short = 'T', long)]
    pub notest: bool,
    /// Set a {{ variable }} of the definition file: NAME=VALUE
    #[arg(long, value_name = "NAME=VALUE")]
    pub build_arg: Vec<String>,
    /// Set variables of the definition file from a file
    #[arg(long, value_name = "FILE")]
    pub build_arg_file: Option<PathBuf>,
    /// Bind-mount a file or directory of the host during %post and %test
    #[arg(short = 'B', long, value_name = "SPEC")]
    pub bind: Vec<String>,
    /// Bind-mount during %post and %test, in the long form: type=bind,source=PATH,destination=PATH[,ro]
    #[arg(long, value_name = "SPEC")]
    pub mount: Vec<String>,
    /// Directory for temporary files [default: APPTAINER_TMPDIR, or the cache]
    #[arg(long, value_name = "DIR")]
    pub tmpdir: Option<PathBuf>,
    /// Enable NVIDIA GPUs during %post and %test
    #[arg(long)]
    pub nv: bool,
    /// Enable AMD GPUs during %post and %test
    #[arg(long)]
    pub rocm: bool,
    /// Architecture of the image, such as arm64 [default: this machine's]
    #[arg(long, value_name = "NAME")]
    pub arch: Option<String>,
    /// Accepted for compatibility; files are always readable by their owner
    #[arg(long, hide = true)]
    pub fix_perms: bool,
    // Accepted for compatibility: they request what is already the default behaviour.
    #[arg(long, hide = true)]
    pub userns: bool,
    #[arg(long, hide = true)]
    pub ignore_subuid: bool,
    #[arg(long, hide = true)]
    pub ignore_fakeroot_command: bool,
    #[command(flatten)]
    pub registry: RegistryFlags,
    /// .sif file or directory to build
    pub target: PathBuf,
    /// Definition file, docker://IMAGE, docker-archive:FILE, oci-archive:FILE, oci:DIR, a .sif file or a directory
    pub source: OsString,
}

#[derive(Debug, Args)]
pub(crate) struct InstanceStartArgs {
    #[command(flatten)]
    pub flags: ContainerFlags,
    /// Write the instance's process ID to this file
    #[arg(long, value_name = "FILE")]
    pub pid_file: Option<PathBuf>,
    /// Image, name of the instance, then arguments for its script
    #[arg(value_name = "IMAGE NAME [ARG]", required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub words: Vec<OsString>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum InstanceCommand {
    /// Start a container in the background
    #[command(after_help = "Example:\n  apptainer instance start server.sif web\n  apptainer exec instance://web ps")]
    Start(Box<InstanceStartArgs>),
    /// Start a container in the background, with its default command in place of the start script
    #[command(after_help = "Example:\n  apptainer instance run docker://redis:8 cache")]
    Run(Box<InstanceStartArgs>),
    /// List running instances
    #[command(after_help = "Example:\n  apptainer instance list 'web*'")]
    List {
        /// Print JSON
        #[arg(short, long)]
        json: bool,
        /// Show the paths of the log files
        #[arg(short, long)]
        logs: bool,
        /// Name of the instances to list; * matches anything
        name: Option<String>,
    },
    /// Stop instances
    #[command(after_help = "Example:\n  apptainer instance stop web")]
    Stop {
        /// Stop all instances
        #[arg(short, long)]
        all: bool,
        /// Kill the instances immediately
        #[arg(short = 'F', long)]
        force: bool,
        /// Signal to send, by name or number
        #[arg(short, long, value_name = "SIGNAL")]
        signal: Option<String>,
        /// Seconds to wait before killing the instances
        #[arg(short, long, value_name = "SECONDS", default_value_t = 10)]
        timeout: u64,
        /// Name of the instances to stop; * matches anything
        name: Option<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ImageInspectArgs {
    /// Show the labels (the default)
    #[arg(short, long)]
    pub labels: bool,
    /// Show the run script, which is the default command
    #[arg(short, long)]
    pub runscript: bool,
    /// Show the start script of instances
    #[arg(short, long)]
    pub startscript: bool,
    /// Show the test script
    #[arg(short, long)]
    pub test: bool,
    /// Show the definition file
    #[arg(short, long)]
    pub deffile: bool,
    /// Show the environment scripts
    #[arg(short, long)]
    pub environment: bool,
    /// Show the help text
    #[arg(short = 'H', long)]
    pub helpfile: bool,
    /// Show the parts of an app of the image instead
    #[arg(long, value_name = "NAME")]
    pub app: Option<String>,
    /// List the apps of the image
    #[arg(long)]
    pub list_apps: bool,
    /// Show all of these, as JSON
    #[arg(long)]
    pub all: bool,
    /// Print JSON
    #[arg(short, long)]
    pub json: bool,
    /// .sif file or sandbox directory
    pub image: PathBuf,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CacheCommand {
    /// Show the cache's disk usage
    #[command(after_help = "Example:\n  apptainer cache list --verbose")]
    List {
        /// Only these kinds of entries, separated by commas: blob (downloaded), image (unpacked) or all
        #[arg(short = 'T', long = "type", value_name = "KIND", value_delimiter = ',')]
        kinds: Vec<String>,
        /// List every entry
        #[arg(short, long)]
        verbose: bool,
    },
    /// Remove downloaded layers and unpacked images that no container uses
    #[command(after_help = "Example:\n  apptainer cache clean --days 30")]
    Clean {
        /// Only these kinds of entries, separated by commas: blob (downloaded), image (unpacked) or all
        #[arg(short = 'T', long = "type", value_name = "KIND", value_delimiter = ',')]
        kinds: Vec<String>,
        /// Do not ask for confirmation
        #[arg(short, long)]
        force: bool,
        /// Show what would be removed, and remove nothing
        #[arg(short = 'n', long)]
        dry_run: bool,
        /// Remove only entries not used for this many days
        #[arg(short = 'D', long, value_name = "DAYS", default_value_t = 0)]
        days: u64,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SifCommand {
    /// List the objects in a .sif file
    #[command(after_help = "Example:\n  apptainer sif list mine.sif")]
    List { file: PathBuf },
}
