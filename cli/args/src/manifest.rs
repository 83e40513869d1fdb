//! Commands for manifest lists, which hold the images of several platforms under one name.

use clap::{Args, Subcommand};

// `hoist manifest …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum ManifestCommand {
    /// Set the platform of an image in a manifest list
    Annotate(AnnotateArgs),
    /// Create a local manifest list of images in a registry, to annotate and push
    Create(CreateArgs),
    /// Show an image manifest or a manifest list
    Inspect(InspectArgs),
    /// Push a manifest list to its registry
    Push(PushArgs),
    /// Delete local manifest lists
    Rm(RmArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:
  hoist manifest annotate --arch arm64 --variant v8 example.com/app:1 example.com/app:1-arm64")]
pub struct AnnotateArgs {
    /// Architecture, such as arm64
    #[arg(long, value_name = "ARCH")]
    pub arch: Option<String>,
    /// Operating system, such as linux
    #[arg(long, value_name = "OS")]
    pub os: Option<String>,
    /// Required operating system feature
    #[arg(long, value_name = "FEATURE", value_delimiter = ',')]
    pub os_features: Vec<String>,
    /// Required operating system version
    #[arg(long, value_name = "VERSION")]
    pub os_version: Option<String>,
    /// Variant of the architecture, such as v7
    #[arg(long, value_name = "VARIANT")]
    pub variant: Option<String>,
    #[arg(value_name = "MANIFEST_LIST")]
    pub list: String,
    #[arg(value_name = "MANIFEST")]
    pub manifest: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:
  hoist manifest create example.com/app:1 example.com/app:1-amd64 example.com/app:1-arm64")]
pub struct CreateArgs {
    /// Add to an existing manifest list
    #[arg(short, long)]
    pub amend: bool,
    /// Allow a registry with plain HTTP or an untrusted certificate
    #[arg(long)]
    pub insecure: bool,
    #[arg(value_name = "MANIFEST_LIST")]
    pub list: String,
    #[arg(value_name = "MANIFEST", required = true)]
    pub manifests: Vec<String>,
}

#[derive(Debug, Args)]
#[command(
    override_usage = "hoist manifest inspect [OPTIONS] [MANIFEST_LIST] MANIFEST",
    after_help = "Example:\n  hoist manifest inspect -v busybox:latest"
)]
pub struct InspectArgs {
    /// Allow a registry with plain HTTP or an untrusted certificate
    #[arg(long)]
    pub insecure: bool,
    /// Also show digests, platforms and layers
    #[arg(short, long)]
    pub verbose: bool,
    #[arg(value_name = "MANIFEST", required = true, num_args = 1..=2)]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist manifest push --purge example.com/app:1")]
pub struct PushArgs {
    /// Allow a registry with plain HTTP or an untrusted certificate
    #[arg(long)]
    pub insecure: bool,
    /// Delete the local manifest list after the push
    #[arg(short, long)]
    pub purge: bool,
    #[arg(value_name = "MANIFEST_LIST")]
    pub list: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist manifest rm example.com/app:1")]
pub struct RmArgs {
    #[arg(value_name = "MANIFEST_LIST", required = true)]
    pub lists: Vec<String>,
}
