//! Commands for secrets and configs, which work alike.

pub mod create;
pub mod inspect;
pub mod ls;
pub mod rm;
pub mod update;

use hoist_cli_base::{Context, client::path_segment, failure::Failure, format};
use hoist_docker::dto::file::File;
use hoist_toolbox::suggest;

/// The two kinds of files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Secret,
    Config,
}

impl Kind {
    /// Returns the collection's path in the API.
    pub fn collection(self) -> &'static str {
        match self {
            Self::Secret => "/secrets",
            Self::Config => "/configs",
        }
    }

    /// Returns the kind that determines the fields in templates.
    fn of_api(self) -> format::Kind {
        match self {
            Self::Secret => format::Kind::Secret,
            Self::Config => format::Kind::Config,
        }
    }

    pub fn path(self, name: &str) -> String {
        format!("{}/{}", self.collection(), path_segment(name))
    }
}

/// Adds similar names as a hint if a secret or config does not exist.
async fn hint(cx: &Context, kind: Kind, failure: Failure, name: &str) -> Failure {
    if !failure.is_not_found() {
        return failure;
    }
    let Ok(files) = cx.client.get(kind.collection()).answer::<Vec<File>>().await else { return failure };
    match suggest::did_you_mean(&suggest::nearest(name, files.iter().map(|file| file.spec.name.as_str()))) {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

/// Reads a file, or standard input for `-`.
fn content(file: &str) -> Result<Vec<u8>, Failure> {
    use std::io::Read;
    if file != "-" {
        return Ok(fs_err::read(file)?);
    }
    let mut bytes = Vec::new();
    std::io::stdin().lock().read_to_end(&mut bytes)?;
    Ok(bytes)
}
