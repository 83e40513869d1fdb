//! `hoist build`, `hoist builder` and `hoist buildx`.

use std::path::PathBuf;

use clap::{ArgAction, Args, Subcommand, ValueEnum};

use super::{
    ListFormat,
    builders::{BuildxCreateArgs, BuildxRmArgs, BuildxStopArgs},
    image::ContentTrustFlag,
};

// `hoist buildx …` and `hoist builder …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum BuildxCommand {
    /// Build several targets defined in a file
    #[command(visible_alias = "f")]
    Bake(Box<BakeArgs>),
    /// Build an image from a Dockerfile
    #[command(visible_alias = "b")]
    Build(Box<BuildArgs>),
    /// Create a builder: another name for the builder of the daemon
    Create(Box<BuildxCreateArgs>),
    /// Show disk usage of the build cache
    Du(BuildxDuArgs),
    /// Not available: finished builds are not recorded
    #[command(hide = true)]
    History(UnsupportedCommandArgs),
    /// Inspect and combine images in registries
    #[command(subcommand_required = true, arg_required_else_help = true)]
    #[command(after_help = "Example:\n  hoist buildx imagetools inspect registry.example.com/app:1")]
    Imagetools {
        #[command(subcommand)]
        command: ImagetoolsCommand,
    },
    /// Show details of the builder
    Inspect(BuildxInspectArgs),
    /// List builders
    Ls(BuildxLsArgs),
    /// Remove build cache
    Prune(BuilderPruneArgs),
    /// Remove builders; the build cache stays
    Rm(BuildxRmArgs),
    /// Mark a builder as inactive until its next use
    Stop(BuildxStopArgs),
    /// Select the current builder
    Use(BuildxUseArgs),
    /// Show version information
    Version(BuildxVersionArgs),
}

/// How progress is shown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum BuildProgressMode {
    /// tty on a terminal, plain elsewhere
    #[default]
    Auto,
    /// Running steps with their latest output, redrawn in place
    Tty,
    /// One line per event
    Plain,
    /// One JSON object per event
    Rawjson,
    /// Errors only
    #[value(alias = "none")]
    Quiet,
}

#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:
  hoist build -t app .
  hoist build -t app --target test --build-arg VERSION=2 -f docker/Dockerfile .
  hoist build --secret id=token,src=token.txt --output type=local,dest=out .
  hoist build --check .")]
pub struct BuildArgs {
    /// Name and optional tag of the image; can be repeated
    #[arg(short, long = "tag", value_name = "NAME[:TAG]")]
    pub tags: Vec<String>,
    /// Path of the Dockerfile; - reads it from standard input [default: PATH/Dockerfile]
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<String>,
    /// Stage to build [default: the last one]
    #[arg(long, value_name = "STAGE")]
    pub target: Option<String>,
    /// Set a build argument (ARG); without a value, take it from the environment
    #[arg(long = "build-arg", value_name = "NAME[=VALUE]")]
    pub build_args: Vec<String>,
    /// Additional build context: a directory or docker-image://NAME, used in place of the stage or image NAME
    #[arg(long = "build-context", value_name = "NAME=WHERE")]
    pub build_contexts: Vec<String>,
    /// Target platform: OS/ARCH[/VARIANT]
    #[arg(long, value_name = "PLATFORM", value_delimiter = ',')]
    pub platform: Vec<String>,
    /// Add a label to the image
    #[arg(long = "label", value_name = "NAME=VALUE")]
    pub labels: Vec<String>,
    /// Add an annotation to the image's manifest
    #[arg(long = "annotation", value_name = "NAME=VALUE")]
    pub annotations: Vec<String>,
    /// Do not use the build cache, and empty the cache mounts
    #[arg(long)]
    pub no_cache: bool,
    /// Do not use the build cache for these stages
    #[arg(long, value_name = "STAGE", value_delimiter = ',')]
    pub no_cache_filter: Vec<String>,
    /// Always check the registry for newer base images
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", action = ArgAction::Set)]
    pub pull: bool,
    /// Secret to expose to RUN --mount=type=secret
    #[arg(long = "secret", value_name = "id=ID[,src=FILE|,env=NAME]")]
    pub secrets: Vec<String>,
    /// SSH agent socket or keys to expose to RUN --mount=type=ssh
    #[arg(long = "ssh", value_name = "default|ID[=SOCKET|KEY,...]")]
    pub ssh: Vec<String>,
    /// Network for RUN steps: default, none, host or the name of a network
    #[arg(long, value_name = "NETWORK", default_value = "default")]
    pub network: String,
    /// Add an entry to /etc/hosts for RUN steps
    #[arg(long = "add-host", value_name = "NAME:ADDRESS")]
    pub add_hosts: Vec<String>,
    /// Size of /dev/shm for RUN steps
    #[arg(long, value_name = "BYTES")]
    pub shm_size: Option<String>,
    /// Set a ulimit for RUN steps
    #[arg(long = "ulimit", value_name = "NAME=SOFT[:HARD]")]
    pub ulimits: Vec<String>,
    /// Parent cgroup for RUN steps
    #[arg(long, value_name = "CGROUP")]
    pub cgroup_parent: Option<String>,
    /// Allow an extra privilege: network.host, security.insecure, device[=NAME]
    #[arg(long = "allow", value_name = "ENTITLEMENT", value_delimiter = ',')]
    pub allow: Vec<String>,
    /// Output destination: a directory, -, or type=local|tar|oci|docker|image|registry|cacheonly[,dest=…]
    #[arg(short, long = "output", value_name = "OUTPUT")]
    pub outputs: Vec<String>,
    /// Store the image locally; this is the default without --output
    #[arg(long)]
    pub load: bool,
    /// Push the image to its registry
    #[arg(long)]
    pub push: bool,
    /// Import build cache from an image, or type=registry|local,…
    #[arg(long = "cache-from", value_name = "CACHE")]
    pub cache_from: Vec<String>,
    /// Export build cache to type=inline|registry|local,…
    #[arg(long = "cache-to", value_name = "CACHE")]
    pub cache_to: Vec<String>,
    /// Write the image's id to a file
    #[arg(long, value_name = "FILE")]
    pub iidfile: Option<PathBuf>,
    /// Write metadata of the result to a file, as JSON
    #[arg(long, value_name = "FILE")]
    pub metadata_file: Option<PathBuf>,
    /// How to show progress
    #[arg(long, value_enum, value_name = "HOW", env = "BUILDKIT_PROGRESS", hide_env = true, default_value = "auto")]
    pub progress: BuildProgressMode,
    /// Suppress the build output and print only the image's id
    #[arg(short, long)]
    pub quiet: bool,
    /// Check the Dockerfile for problems without building
    #[arg(long)]
    pub check: bool,
    /// What to do with the Dockerfile: build, check, outline or targets[,format=text|json]
    #[arg(long, value_name = "METHOD", default_value = "build", hide_default_value = true)]
    pub call: String,
    /// Attach a provenance attestation: true, or mode=min|max[,version=v1|v0.2][,builder-id=URI]
    #[arg(long, value_name = "PROVENANCE", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub provenance: Option<String>,
    /// Attach an SBOM, the list of packages in the image
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub sbom: Option<String>,
    /// Attach an attestation, as --provenance and --sbom do: type=provenance|sbom[,…]
    #[arg(long = "attest", value_name = "type=TYPE[,…]")]
    pub attests: Vec<String>,
    /// Memory limit for RUN steps
    #[arg(short, long, value_name = "BYTES")]
    pub memory: Option<String>,
    /// Limit for memory plus swap of RUN steps; -1 for unlimited swap
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true)]
    pub memory_swap: Option<String>,
    /// CPU shares (relative weight) for RUN steps
    #[arg(short, long, value_name = "N")]
    pub cpu_shares: Option<u64>,
    /// Period of the CPU quota for RUN steps, in microseconds
    #[arg(long, value_name = "N")]
    pub cpu_period: Option<u64>,
    /// CPU time that RUN steps may use in each period, in microseconds
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub cpu_quota: Option<i64>,
    /// CPUs that RUN steps may use, such as 0-2,4
    #[arg(long, value_name = "CPUS")]
    pub cpuset_cpus: Option<String>,
    /// NUMA memory nodes that RUN steps may use, such as 0,1
    #[arg(long, value_name = "NODES")]
    pub cpuset_mems: Option<String>,
    /// Remove intermediate containers; this is always done
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = ArgAction::Set)]
    pub rm: bool,
    /// Remove intermediate containers even if the build fails; this is always done
    #[arg(long)]
    pub force_rm: bool,
    /// Accepted for compatibility; only changed files of the context are sent, uncompressed
    #[arg(long)]
    pub compress: bool,
    #[command(flatten)]
    pub builder: BuilderChoice,
    #[command(flatten)]
    pub content_trust: ContentTrustFlag,
    // Parsed only so that the error can explain why the flag is not supported.
    #[arg(long, hide = true)]
    pub squash: bool,
    #[arg(long, hide = true, value_name = "TECHNOLOGY")]
    pub isolation: Option<String>,
    #[arg(long = "security-opt", hide = true, value_name = "OPTION")]
    pub security_opts: Vec<String>,
    /// Build context: a directory, a Git URL, or - for an archive or a Dockerfile on standard input
    #[arg(value_name = "PATH|URL|-")]
    pub context: String,
}

/// What `--list` prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum BakeList {
    Targets,
    Variables,
}

#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:
  hoist bake
  hoist bake -f docker-bake.hcl app --set app.args.VERSION=2 --push
  hoist bake --print")]
pub struct BakeArgs {
    /// Bake file in HCL, JSON or Compose format; can be repeated [default: docker-bake.hcl, compose.yaml and others
    /// here]
    #[arg(short, long = "file", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Override a value of a target: TARGET.KEY=VALUE; TARGET can be a pattern, and KEY+= appends to a list
    #[arg(long, value_name = "TARGET.KEY=VALUE")]
    pub set: Vec<String>,
    /// Print the resolved targets as a JSON bake file, without building
    #[arg(long)]
    pub print: bool,
    /// List targets or variables, without building
    #[arg(long, value_enum, value_name = "WHAT")]
    pub list: Option<BakeList>,
    /// Push the images to their registries
    #[arg(long)]
    pub push: bool,
    /// Store the images locally
    #[arg(long)]
    pub load: bool,
    /// Do not use the build cache, and empty the cache mounts
    #[arg(long)]
    pub no_cache: bool,
    /// Always check registries for newer base images
    #[arg(long)]
    pub pull: bool,
    /// Check the Dockerfiles for problems without building
    #[arg(long)]
    pub check: bool,
    /// What to do with the Dockerfiles: build or check
    #[arg(long, value_name = "METHOD", default_value = "build", hide_default_value = true)]
    pub call: String,
    /// Set a variable of the files: NAME=VALUE
    #[arg(long = "var", value_name = "NAME=VALUE")]
    pub variables: Vec<String>,
    #[command(flatten)]
    pub builder: BuilderChoice,
    /// Attach provenance attestations, as with hoist build
    #[arg(long, value_name = "PROVENANCE", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub provenance: Option<String>,
    /// Attach an SBOM, the list of packages, to each image
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub sbom: Option<String>,
    /// Allow an extra privilege: network.host, security.insecure, device[=NAME]
    #[arg(long = "allow", value_name = "ENTITLEMENT", value_delimiter = ',')]
    pub allow: Vec<String>,
    /// Write metadata of the results to a file, as JSON by target
    #[arg(long, value_name = "FILE")]
    pub metadata_file: Option<PathBuf>,
    /// How to show progress
    #[arg(long, value_enum, value_name = "HOW", env = "BUILDKIT_PROGRESS", hide_env = true, default_value = "auto")]
    pub progress: BuildProgressMode,
    /// Show errors only
    #[arg(short, long)]
    pub quiet: bool,
    /// Targets and groups to build [default: the target or group named default]
    #[arg(value_name = "TARGET")]
    pub targets: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist builder prune --keep-storage 10GB")]
pub struct BuilderPruneArgs {
    /// Remove all cache that is not in use
    #[arg(short, long)]
    pub all: bool,
    /// Remove only matching entries: until=24h, id=…, type=…
    #[arg(long = "filter", value_name = "FILTER")]
    pub filters: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
    /// Cache size that is always kept
    #[arg(long, visible_alias = "reserved-space", value_name = "BYTES")]
    pub keep_storage: Option<String>,
    /// Maximum size of the cache after pruning
    #[arg(long, value_name = "BYTES")]
    pub max_used_space: Option<String>,
    /// Target amount of free disk space after pruning
    #[arg(long, value_name = "BYTES")]
    pub min_free_space: Option<String>,
    #[command(flatten)]
    pub builder: BuilderChoice,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist buildx du --verbose")]
pub struct BuildxDuArgs {
    /// Show details of every entry
    #[arg(long)]
    pub verbose: bool,
    /// Show only matching entries: id=…, type=…
    #[arg(long = "filter", value_name = "FILTER")]
    pub filters: Vec<String>,
    #[command(flatten)]
    pub format: ListFormat,
    #[command(flatten)]
    pub builder: BuilderChoice,
}

// `--builder`
#[derive(Debug, Clone, Default, Args)]
pub struct BuilderChoice {
    /// Builder to use
    #[arg(id = "builder", long = "builder", value_name = "NAME", env = "BUILDX_BUILDER", hide_env = true)]
    pub name: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist buildx version")]
pub struct BuildxVersionArgs {}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist buildx ls")]
pub struct BuildxLsArgs {
    #[command(flatten)]
    pub builder: BuilderChoice,
    #[command(flatten)]
    pub format: ListFormat,
    /// Accepted for compatibility; output is never truncated
    #[arg(long, hide = true)]
    pub no_trunc: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist buildx inspect --bootstrap")]
pub struct BuildxInspectArgs {
    /// Mark the builder as running
    #[arg(long)]
    pub bootstrap: bool,
    #[command(flatten)]
    pub builder: BuilderChoice,
    /// Builder to show [default: the current one]
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist buildx use default")]
pub struct BuildxUseArgs {
    /// Set the builder as the default for this context; accepted for compatibility
    #[arg(long)]
    pub default: bool,
    /// Use the builder in every context; accepted for compatibility
    #[arg(long)]
    pub global: bool,
    /// Builder to use
    #[arg(value_name = "NAME")]
    pub name: String,
}

/// The arguments of a command that is always refused.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist buildx ls")]
pub struct UnsupportedCommandArgs {
    #[arg(value_name = "ARG", hide = true, num_args = 0.., allow_hyphen_values = true, trailing_var_arg = true)]
    pub rest: Vec<String>,
}

// `hoist buildx imagetools …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum ImagetoolsCommand {
    /// Combine images in a registry under a new name
    Create(ImagetoolsCreateArgs),
    /// Show details of an image in a registry
    Inspect(ImagetoolsInspectArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist buildx imagetools create -t example.com/app example.com/app:amd64 example.com/app:arm64
  hoist buildx imagetools create --dry-run --append -t example.com/app example.com/app@sha256:…")]
pub struct ImagetoolsCreateArgs {
    /// Name of the new image; can be repeated
    #[arg(short, long = "tag", value_name = "NAME[:TAG]")]
    pub tags: Vec<String>,
    /// Append to the image that already has the first name
    #[arg(long)]
    pub append: bool,
    /// Print the result without pushing it
    #[arg(long)]
    pub dry_run: bool,
    /// Add an annotation to the index: NAME=VALUE
    #[arg(long = "annotation", value_name = "NAME=VALUE")]
    pub annotations: Vec<String>,
    /// Read a source's descriptor from a JSON file; it must be in the repository of the new image
    #[arg(short, long = "file", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Include only images for these platforms
    #[arg(long = "platform", value_name = "PLATFORM", value_delimiter = ',')]
    pub platforms: Vec<String>,
    /// Create an index even for a single image; otherwise copy that image unchanged
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", action = ArgAction::Set)]
    pub prefer_index: bool,
    /// Write metadata of the result to a file, as JSON
    #[arg(long, value_name = "FILE")]
    pub metadata_file: Option<PathBuf>,
    /// Allow registries with plain HTTP or an untrusted certificate
    #[arg(long)]
    pub insecure: bool,
    #[command(flatten)]
    pub builder: BuilderChoice,
    /// Images and indexes to combine
    #[arg(value_name = "SOURCE")]
    pub sources: Vec<String>,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hoist buildx imagetools inspect --format '{{json .Manifest}}' registry.example.com/app:1"
)]
pub struct ImagetoolsInspectArgs {
    /// Format the output with a Go template: .Name, .Manifest, .Image
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Print the original manifest, byte for byte
    #[arg(long, conflicts_with = "format")]
    pub raw: bool,
    /// Allow a registry with plain HTTP or an untrusted certificate
    #[arg(long)]
    pub insecure: bool,
    #[command(flatten)]
    pub builder: BuilderChoice,
    #[arg(value_name = "NAME")]
    pub name: String,
}
