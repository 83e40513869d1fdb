//! The flags of `hoist compose publish`.

use clap::{Args, ValueEnum};

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hoist compose publish registry.example/shop:1\n  hoist compose -f oci://registry.example/shop:1 up"
)]
pub struct PublishArgs {
    /// Name of the project in the registry.
    #[arg(value_name = "REPOSITORY[:TAG]")]
    pub name: String,
    /// Also copy the services' images to the repository.
    #[arg(long)]
    pub app: bool,
    /// Allow a registry with plain HTTP or an untrusted certificate.
    #[arg(long)]
    pub insecure_registry: bool,
    /// OCI version of the artifact [default: 1.1, or 1.0 if the registry rejects that].
    #[arg(long, value_enum, value_name = "VERSION")]
    pub oci_version: Option<OciVersion>,
    /// Pin image names to digests.
    #[arg(long)]
    pub resolve_image_digests: bool,
    /// Include environment files and the values of variables.
    #[arg(long)]
    pub with_env: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    pub yes: bool,
}

/// A version of OCI's image format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OciVersion {
    #[value(name = "1.0")]
    V1_0,
    #[value(name = "1.1")]
    V1_1,
}
