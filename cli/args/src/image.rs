//! Commands for images.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::ListFormat;

// `hoist image …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum ImageCommand {
    /// Build an image from a Dockerfile
    Build(Box<super::build::BuildArgs>),
    /// Show the history of an image
    History(HistoryArgs),
    /// Import a file system from a tar archive as an image
    Import(ImportArgs),
    /// Show details of images
    Inspect(InspectArgs),
    /// Load images from a tar archive
    Load(LoadArgs),
    /// List images
    #[command(visible_alias = "list")]
    Ls(LsArgs),
    /// Remove unused images
    Prune(PruneArgs),
    /// Download an image from a registry
    Pull(PullArgs),
    /// Upload an image to a registry
    Push(PushArgs),
    /// Remove images
    #[command(visible_alias = "remove")]
    Rm(RmArgs),
    /// Save images to a tar archive
    Save(SaveArgs),
    /// Add a name to an image
    Tag(TagArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist history --no-trunc nginx")]
pub struct HistoryArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Print sizes and dates in readable units
    #[arg(short = 'H', long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true")]
    pub human: bool,
    /// Do not truncate ids and commands
    #[arg(long)]
    pub no_trunc: bool,
    /// Platform of the image: OS[/ARCH[/VARIANT]]
    #[arg(long, value_name = "PLATFORM")]
    pub platform: Option<String>,
    /// Show ids only
    #[arg(short, long)]
    pub quiet: bool,
    #[arg(value_name = "IMAGE")]
    pub image: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist import -c 'CMD [\"/bin/sh\"]' rootfs.tar mine:1")]
pub struct ImportArgs {
    /// Dockerfile instruction to apply to the image
    #[arg(short, long = "change", value_name = "INSTRUCTION")]
    pub changes: Vec<String>,
    /// Commit message for the image's history
    #[arg(short, long, value_name = "TEXT")]
    pub message: Option<String>,
    /// Platform of the image: OS[/ARCH[/VARIANT]]
    #[arg(long, value_name = "PLATFORM")]
    pub platform: Option<String>,
    /// Tar archive (plain, gzip or zstd), URL, or - for standard input
    #[arg(value_name = "FILE|URL|-", allow_hyphen_values = true)]
    pub source: String,
    /// Name of the new image
    #[arg(value_name = "REPOSITORY[:TAG]")]
    pub image: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist image inspect -f '{{.Config.Cmd}}' nginx")]
pub struct InspectArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Platform of the image: OS[/ARCH[/VARIANT]]
    #[arg(long, value_name = "PLATFORM")]
    pub platform: Option<String>,
    #[arg(value_name = "IMAGE", required = true)]
    pub images: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist load -i images.tar")]
pub struct LoadArgs {
    /// Read from a file instead of standard input
    #[arg(short, long, value_name = "FILE")]
    pub input: Option<PathBuf>,
    /// Load only these platforms: OS[/ARCH[/VARIANT]]
    #[arg(long, value_name = "PLATFORM", value_delimiter = ',')]
    pub platform: Vec<String>,
    /// Suppress the load output
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist images --filter dangling=true
  hoist images --format '{{.Repository}}:{{.Tag}} {{.Size}}'")]
pub struct LsArgs {
    /// Include images without a name
    #[arg(short, long)]
    pub all: bool,
    /// Show digests
    #[arg(long)]
    pub digests: bool,
    /// Filter by a condition, such as dangling=true, reference=PATTERN, label=KEY
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    #[command(flatten)]
    pub format: ListFormat,
    /// Do not truncate ids
    #[arg(long)]
    pub no_trunc: bool,
    /// Show ids only
    #[arg(short, long)]
    pub quiet: bool,
    /// List each image with its platforms and their sizes
    #[arg(long, conflicts_with_all = ["quiet", "no_trunc", "digests", "format"])]
    pub tree: bool,
    /// Show only this repository, or this repository and tag
    #[arg(value_name = "REPOSITORY[:TAG]")]
    pub repository: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist image prune -a --filter until=240h")]
pub struct PruneArgs {
    /// Remove all images that no container uses, not only those without a name
    #[arg(short, long)]
    pub all: bool,
    /// Remove only what matches a condition, such as until=24h or label=KEY
    #[arg(long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist pull --platform linux/arm64 debian:12")]
pub struct PullArgs {
    #[command(flatten)]
    pub content_trust: ContentTrustFlag,
    /// Download all tags of the repository
    #[arg(short, long)]
    pub all_tags: bool,
    /// Platform to download: OS[/ARCH[/VARIANT]]
    #[arg(long, value_name = "PLATFORM")]
    pub platform: Option<String>,
    /// Download to nodes of the cluster: all, or those that meet a constraint such as node.labels.gpu==a100
    #[arg(long, value_name = "all|CONSTRAINT", conflicts_with = "all_tags")]
    pub nodes: Vec<String>,
    /// Suppress progress output and print only the image's name
    #[arg(short, long)]
    pub quiet: bool,
    /// How to show progress
    #[arg(long, value_name = "MODE", default_value = "auto")]
    pub progress: crate::ProgressMode,
    #[arg(value_name = "NAME[:TAG|@DIGEST]")]
    pub image: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist push registry.example.com/team/app:1.2")]
pub struct PushArgs {
    #[command(flatten)]
    pub content_trust: ContentTrustFlag,
    /// Upload all tags of the repository
    #[arg(short, long)]
    pub all_tags: bool,
    /// Upload only this platform: OS[/ARCH[/VARIANT]]
    #[arg(long, value_name = "PLATFORM")]
    pub platform: Option<String>,
    /// Suppress progress output and print only the image's name
    #[arg(short, long)]
    pub quiet: bool,
    /// How to show progress
    #[arg(long, value_name = "MODE", default_value = "auto")]
    pub progress: crate::ProgressMode,
    #[arg(value_name = "NAME[:TAG]")]
    pub image: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist rmi debian:11 mine:old")]
pub struct RmArgs {
    /// Remove images even if stopped containers use them or they have other names
    #[arg(short, long)]
    pub force: bool,
    /// Keep parent images that have no name
    #[arg(long)]
    pub no_prune: bool,
    /// Remove only these platforms: OS[/ARCH[/VARIANT]]
    #[arg(long, value_name = "PLATFORM", value_delimiter = ',')]
    pub platform: Vec<String>,
    #[arg(value_name = "IMAGE", required = true)]
    pub images: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist save -o images.tar web:1 db:1")]
pub struct SaveArgs {
    /// Write to a file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Save only these platforms: OS[/ARCH[/VARIANT]]
    #[arg(long, value_name = "PLATFORM", value_delimiter = ',')]
    pub platform: Vec<String>,
    #[arg(value_name = "IMAGE", required = true)]
    pub images: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist tag app:latest registry.example.com/team/app:1.2")]
pub struct TagArgs {
    #[arg(value_name = "SOURCE_IMAGE[:TAG]")]
    pub source: String,
    #[arg(value_name = "TARGET_IMAGE[:TAG]")]
    pub target: String,
}

// Scripts pass this flag to say what is always the case.
#[derive(Debug, Clone, Args)]
pub struct ContentTrustFlag {
    #[arg(long, hide = true, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse_disabled_trust)]
    pub disable_content_trust: Option<bool>,
}

fn parse_disabled_trust(text: &str) -> Result<bool, &'static str> {
    ["true", "t", "1"]
        .contains(&text.to_ascii_lowercase().as_str())
        .then_some(true)
        .ok_or("expected true: Docker Content Trust is not supported; pin the image by its digest instead")
}
