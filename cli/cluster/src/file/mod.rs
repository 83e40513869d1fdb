//! Commands for secrets and configs, which work alike.

pub mod create;
pub mod inspect;
pub mod ls;
pub mod rm;
pub mod update;

use hoist_cli_base::{Context, client::path_segment, failure::Failure, format};
use hoist_docker::dto::file::SecretOrConfig;
use hoist_toolbox::suggest;
use hoist_toolbox::text_file::read_limited;

/// Whether a command applies to secrets or to configs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterFileKind {
    Secret,
    Config,
}

impl ClusterFileKind {
    /// Returns the collection's path in the API.
    pub fn collection(self) -> &'static str {
        match self {
            Self::Secret => "/secrets",
            Self::Config => "/configs",
        }
    }

    /// Returns the kind that determines the fields in templates.
    fn template_kind(self) -> format::ApiObjectKind {
        match self {
            Self::Secret => format::ApiObjectKind::Secret,
            Self::Config => format::ApiObjectKind::Config,
        }
    }

    pub fn path(self, name: &str) -> String {
        format!("{}/{}", self.collection(), path_segment(name))
    }
}

/// Adds similar names as a hint if a secret or config does not exist.
async fn hint(cx: &Context, kind: ClusterFileKind, failure: Failure, name: &str) -> Failure {
    if !failure.is_not_found() {
        return failure;
    }
    let Ok(files) = cx.client.get(kind.collection()).answer::<Vec<SecretOrConfig>>().await else { return failure };
    match suggest::did_you_mean(&suggest::nearest(name, files.iter().map(|file| file.spec.name.as_str()))) {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

/// Reads a file, or standard input for `-`. The daemon checks the exact limits, which are lower.
fn content(file: &str) -> Result<Vec<u8>, Failure> {
    const MAX_CONTENT_BYTES: usize = 1 << 20;
    Ok(match file {
        "-" => read_limited(std::io::stdin().lock(), MAX_CONTENT_BYTES, "standard input")?,
        _ => read_limited(fs_err::File::open(file)?, MAX_CONTENT_BYTES, file)?,
    })
}
