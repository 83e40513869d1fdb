//! Prepares the replacement of an installation, so that the earlier release can always be restored.

use crate::{
    machine::{Installation, Machine, MachineError, stored_path},
    progress::ProgressLine,
    release::{FileKind, Release, ReleaseError, ReleaseFile},
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplacementError {
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
    #[error("its binary is {0}, which the installer cannot replace: install Hoist there as PREFIX/bin/hoist")]
    UnusualPlace(String),
    #[error(
        "Hoist was installed from a {0} that is not stored there, so a failed upgrade could not be undone: name the \
         release that it runs with hoist swarm upgrade --previous DIR"
    )]
    NoEarlierPackage(FileKind),
    #[error("it does not run the release that --previous names")]
    WrongPrevious,
}

/// Where the package comes from that a machine has installed.
#[derive(Debug)]
enum EarlierPackage<'a> {
    /// The installer of the archive is used, and the machine keeps a copy of the files that it replaces.
    NotNeeded,
    Stored(String),
    ToUpload(&'a Release),
}

/// What a machine needs, to have its installation replaced by a release.
#[derive(Debug)]
pub(crate) struct Replacement<'a> {
    release: &'a Release,
    kind: FileKind,
    architecture: String,
    earlier: EarlierPackage<'a>,
}

impl<'a> Replacement<'a> {
    /// Changes nothing on the machine.
    pub(crate) async fn plan(
        machine: &mut Machine,
        installation: &Installation,
        architecture: &str,
        release: &'a Release,
        previous: Option<&'a Release>,
    ) -> Result<Self, ReplacementError> {
        let kind = installation.kind;
        release.manifest.file(kind, architecture)?;

        let earlier = match kind {
            FileKind::Archive if installation.binary.ends_with("/bin/hoist") => EarlierPackage::NotNeeded,
            FileKind::Archive => return Err(ReplacementError::UnusualPlace(installation.binary.clone())),
            _ => find_earlier_package(machine, installation, architecture, previous).await?,
        };
        Ok(Self { release, kind, architecture: architecture.to_owned(), earlier })
    }

    /// Uploads what is needed, and returns the path of the new binary. A manager gets the whole release, from which
    /// further machines can be added.
    pub(crate) async fn stage(
        &self,
        machine: &mut Machine,
        is_manager: bool,
        line: &ProgressLine<'_>,
    ) -> Result<String, ReplacementError> {
        if let EarlierPackage::ToUpload(previous) = self.earlier {
            machine.stage(previous, self.archive(previous)?, &[self.package(previous)?], line).await?;
        }

        let files =
            if is_manager { self.release.manifest.files.iter().collect() } else { vec![self.package(self.release)?] };
        Ok(machine.stage(self.release, self.archive(self.release)?, &files, line).await?)
    }

    /// Returns the paths of the new and of the earlier package on the machine, if a package manager owns the binary.
    pub(crate) fn packages(&self) -> Result<Option<(String, String)>, ReplacementError> {
        let path_in = |release: &Release| self.package(release).map(|file| stored_path(&release.id(), &file.name));

        Ok(match &self.earlier {
            EarlierPackage::NotNeeded => None,
            EarlierPackage::Stored(path) => Some((path_in(self.release)?, path.clone())),
            EarlierPackage::ToUpload(previous) => Some((path_in(self.release)?, path_in(previous)?)),
        })
    }

    fn archive<'r>(&self, release: &'r Release) -> Result<&'r ReleaseFile, ReleaseError> {
        release.manifest.file(FileKind::Archive, &self.architecture)
    }

    fn package<'r>(&self, release: &'r Release) -> Result<&'r ReleaseFile, ReleaseError> {
        release.manifest.file(self.kind, &self.architecture)
    }
}

async fn find_earlier_package<'a>(
    machine: &mut Machine,
    installation: &Installation,
    architecture: &str,
    previous: Option<&'a Release>,
) -> Result<EarlierPackage<'a>, ReplacementError> {
    for stored in machine.stored_releases().await? {
        if let Ok(package) = stored.manifest.file(installation.kind, architecture) {
            return Ok(EarlierPackage::Stored(stored_path(&stored.id, &package.name)));
        }
    }

    let previous = previous.ok_or(ReplacementError::NoEarlierPackage(installation.kind))?;
    previous.manifest.file(installation.kind, architecture)?;
    if previous.binary_digest(architecture).await? != installation.digest {
        return Err(ReplacementError::WrongPrevious);
    }
    Ok(EarlierPackage::ToUpload(previous))
}
