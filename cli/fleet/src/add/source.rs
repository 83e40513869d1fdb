//! Where the release for new machines comes from.

use std::path::Path;

use hoist_args::node::NodeRole;
use hoist_cli_base::{Context, failure::Failure};

use super::candidate::{Destination, ExistingCluster};
use crate::{
    machine::{Machine, MachineError, StoredRelease},
    progress::Progress,
    release::{FileKind, Manifest, Release, own},
};

#[derive(Debug)]
pub(super) enum ReleaseSource {
    Directory(Release),
    /// The release that the context's manager runs.
    Stored(Box<Machine>, StoredRelease),
    OwnBinary(Manifest),
    /// Only machines that have Hoist can be added.
    None,
}

impl ReleaseSource {
    pub(super) async fn choose(cx: &Context, from: Option<&Path>, destination: &Destination) -> Result<Self, Failure> {
        if let Some(directory) = from {
            cx.printer.say(format!("Verifying {}", directory.display()));
            return Ok(Self::Directory(Release::open(directory).await?));
        }

        if let Some(existing) = destination.as_existing() {
            match find_stored(existing).await {
                Ok(Some(stored)) => return Ok(stored),
                Ok(None) => {}
                Err(error) => cx.printer.warn(format!("cannot look for the manager's stored release: {error}")),
            }
        }
        Ok(own::manifest(cx.edition).map_or(Self::None, Self::OwnBinary))
    }

    pub(super) fn manifest(&self) -> Option<&Manifest> {
        match self {
            Self::Directory(release) => Some(&release.manifest),
            Self::Stored(_, stored) => Some(&stored.manifest),
            Self::OwnBinary(manifest) => Some(manifest),
            Self::None => None,
        }
    }

    /// Completes "install …".
    pub(super) fn describe(&self) -> String {
        let version = self.manifest().map_or("", |manifest| &manifest.version);
        match self {
            Self::Directory(_) | Self::None => version.to_owned(),
            Self::Stored(..) => format!("{version} (the cluster's release)"),
            Self::OwnBinary(_) => format!("{version} (this binary)"),
        }
    }

    /// Returns the release with its files on this machine.
    pub(super) async fn load(self, role: NodeRole, progress: &Progress) -> Result<Release, Failure> {
        let line = progress.line("release");
        match self {
            Self::Directory(release) => Ok(release),
            Self::Stored(mut manager, mut stored) => {
                if role == NodeRole::Worker {
                    stored.manifest.files.retain(|file| file.kind == FileKind::Archive);
                }

                let directory = tempfile::tempdir()?;
                let downloaded = line.end("downloaded", manager.download(&stored, directory.path(), &line).await);
                downloaded.map_err(|error| Failure::new(format!("cannot fetch the manager's release: {error}")))?;
                Ok(hoist_toolbox::blocking(move || Release::temporary(stored.manifest, directory)).await?)
            }
            Self::OwnBinary(manifest) => {
                line.working("packing this binary");
                Ok(line.end("packed", hoist_toolbox::blocking(move || own::make(manifest)).await)?)
            }
            Self::None => Err(Failure::new(super::AddError::NoRelease.to_string())),
        }
    }
}

async fn find_stored(existing: &ExistingCluster) -> Result<Option<ReleaseSource>, MachineError> {
    let own_node = existing.nodes.iter().find(|node| node.id == existing.cluster.own_node());
    let Some(address) = own_node.and_then(|node| existing.cluster.ssh_address(node)) else { return Ok(None) };

    let mut manager = Machine::log_in(&address).await?;
    let stored = manager.stored_releases().await?.into_iter().next();
    Ok(stored.map(|stored| ReleaseSource::Stored(Box::new(manager), stored)))
}
