//! Mounts secrets and configs. A container gets the host's own file if that has the right permissions, and otherwise a
//! copy.

mod follow;
mod permissions;

use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};

use hoist_proto::spec::{ContainerSpec, FileContent, FileMount, FileSharing};
use hoist_toolbox::AtomicWrite;

use self::permissions::{FileReaders, Permissions};
use crate::inner::EngineInner;
use crate::record::ContainerRecord;
use crate::rootfs::LayerUnion;
use crate::spec::{BindOptions, ReadyMount};
use crate::{EngineError, Result};

/// A mounted file up to this size is copied as well, so that the container can start again once the file is gone.
const MAX_SPARE_COPY_BYTES: u64 = 1 << 20;

/// The file or directory on the host that a secret or config comes from.
struct HostFile {
    path: PathBuf,
    metadata: Metadata,
}

impl EngineInner {
    /// Returns whether a reboot has erased any of a container's secrets.
    pub(crate) fn lacks_secrets(&self, record: &ContainerRecord) -> bool {
        self.missing_secrets(record).next().is_some()
    }

    /// Stores any of `files` that the container is missing. They must be the files that it was created with.
    pub(crate) fn restore_secrets(&self, record: &ContainerRecord, files: &[FileMount]) -> Result<()> {
        for (index, path) in self.missing_secrets(record) {
            if let Some(FileContent::Inline(bytes)) = files.get(index).map(|file| &file.content) {
                self.secrets.create_dir(&record.id)?;
                AtomicWrite::PRIVATE.durable(false).write(&path, bytes)?;
            }
        }
        Ok(())
    }

    fn missing_secrets(&self, record: &ContainerRecord) -> impl Iterator<Item = (usize, PathBuf)> {
        self.file_copies(record)
            .enumerate()
            .filter(|(_, (file, copy))| file.secret && matches!(file.content, FileContent::Inline(_)) && !copy.exists())
            .map(|(index, (_, copy))| (index, copy))
    }

    /// Returns a container's secrets and configs, each with the path of its copy.
    pub(crate) fn file_copies<'a>(
        &self,
        record: &'a ContainerRecord,
    ) -> impl Iterator<Item = (&'a FileMount, PathBuf)> {
        record.spec.files.iter().enumerate().map(|(index, file)| {
            let dir = if file.secret { self.secrets.dir(&record.id) } else { self.config_dir(record) };
            (file, dir.join(format!("{index}.content")))
        })
    }

    fn config_dir(&self, record: &ContainerRecord) -> PathBuf {
        self.container_dir(&record.id).join("files")
    }

    /// Returns whether a path is the engine's copy of a secret or config, and not the user's own file.
    pub(crate) fn is_file_copy(&self, record: &ContainerRecord, path: &Path) -> bool {
        self.file_copies(record).any(|(_, copy)| copy == path)
    }

    /// Returns the copy of the secret or config that replaces the container's `/etc/passwd`.
    pub(crate) fn passwd_copy(&self, record: &ContainerRecord) -> Option<PathBuf> {
        self.file_copies(record).find(|(file, _)| file.path() == "/etc/passwd").map(|(_, copy)| copy)
    }

    /// Returns the secrets and configs of a starting container as mounts.
    pub(crate) fn ready_files(&self, record: &ContainerRecord, root: &LayerUnion) -> Result<Vec<ReadyMount>> {
        let mut mounts = Vec::new();
        for (index, (file, copy)) in self.file_copies(record).enumerate() {
            if file.secret {
                self.secrets.create_dir(&record.id)?;
            } else {
                fs_err::create_dir_all(self.config_dir(record))?;
            }
            follow::forget_source(&copy)?;

            let host_file = self.host_file(record, file, index);
            let source = self.ready_file(record, root, file, host_file, copy)?;
            let options = BindOptions { read_only: true, ..BindOptions::default() };
            mounts.push(ReadyMount::Bind { source, target: file.path(), options });
        }
        Ok(mounts)
    }

    /// Returns the path to mount: that of the host's file, or of its updated copy.
    fn ready_file(
        &self,
        record: &ContainerRecord,
        root: &LayerUnion,
        file: &FileMount,
        host_file: Option<HostFile>,
        copy: PathBuf,
    ) -> Result<PathBuf> {
        let mut permissions = Permissions::declared(file);
        if file.sharing == Some(FileSharing::ContentAndPermissions) {
            let inherited = host_file.as_ref().map_or(permissions, |host_file| Permissions::of(&host_file.metadata));
            permissions = FileReaders::of(record, root)?.admit(inherited);
        }

        let Some(HostFile { path, metadata }) = host_file else {
            if !copy.exists() {
                return Err(content_is_gone(file));
            }
            permissions.apply(&copy, file)?;
            return Ok(copy);
        };
        if metadata.is_dir() {
            return Ok(path);
        }

        // A confined container can only read files with its own label, which the user's file must not get.
        let is_confined = self.selinux.file_label(record.selinux.as_ref()).is_some();
        let is_direct = file.sharing.is_some() && !is_confined && permissions == Permissions::of(&metadata);
        if !is_direct || metadata.len() <= MAX_SPARE_COPY_BYTES {
            AtomicWrite::PRIVATE.durable(!file.secret).write_if_changed(&copy, &fs_err::read(&path)?)?;
            permissions.apply(&copy, file)?;
        }
        if is_direct {
            return Ok(path);
        }

        if file.sharing.is_some() {
            follow::note_source(&copy, path, &metadata)?;
        }
        Ok(copy)
    }

    /// Returns the path on this machine that one of a container's secrets or configs comes from.
    pub(crate) fn host_path(&self, spec: &ContainerSpec, index: usize) -> Option<PathBuf> {
        match &spec.files.get(index)?.content {
            FileContent::HostPath(path) => Some(path.into()),
            _ => self.cluster_data()?.file_source(spec, index),
        }
    }

    /// Finds the file from which a secret or config was read. If it is gone, the container keeps its content.
    fn host_file(&self, record: &ContainerRecord, file: &FileMount, index: usize) -> Option<HostFile> {
        let path = self.host_path(&record.spec, index)?;
        let may_be_directory = matches!(file.content, FileContent::HostPath(_));

        let metadata = fs_err::metadata(&path).and_then(|metadata| {
            if metadata.is_file() {
                fs_err::File::open(&path)?;
            } else if !(metadata.is_dir() && may_be_directory) {
                return Err(io::Error::other(format!("{} is not a regular file", path.display())));
            }
            Ok(metadata)
        });

        match metadata {
            Ok(metadata) => Some(HostFile { path, metadata }),
            Err(error) => {
                tracing::warn!(container = %record.name, %error, "cannot read a secret or config again");
                None
            }
        }
    }
}

fn content_is_gone(file: &FileMount) -> EngineError {
    let name = &file.source;
    match &file.content {
        FileContent::HostPath(path) => EngineError::InvalidParameter(format!(
            "cannot read file {path} of {name:?}: check that it exists and that the daemon may read it"
        )),
        _ => EngineError::Conflict(format!(
            "secret {name:?} was only kept in memory and is not available since the reboot: wait until a manager is reachable, or recreate the container if it is not part of a service"
        )),
    }
}
