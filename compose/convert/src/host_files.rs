//! Decides what secrets and configs share with their files, if the containers run on the machine that has those.

use std::{collections::BTreeMap, os::unix::fs::MetadataExt, path::Path};

use hoist_compose::model::{self, Project};
use hoist_proto::spec::{FileContent, FileMount, FileSharing};

use crate::{ConversionInputs, local_files::EXECUTABLE_MODE, needed_files, read_secret_file};

/// A file or directory on the machine that runs the containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostFile {
    uid: u32,
    gid: u32,
    mode: u32,
}

impl HostFile {
    /// Examines a path. Returns `None` for what cannot be read twice or by another process, such as a pipe.
    pub fn at(path: &str) -> Option<Self> {
        let is_descriptor = ["/dev/fd", "/dev/stdin", "/proc"].iter().any(|prefix| Path::new(path).starts_with(prefix));
        let metadata = Path::new(path).metadata().ok().filter(|_| !is_descriptor)?;

        let file = Self { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() & 0o777 };
        (metadata.is_file() || metadata.is_dir()).then_some(file)
    }

    /// Returns whether the file's mode keeps some users from reading or executing it.
    pub fn is_private(self) -> bool {
        let needed = if self.is_executable() { 0o555 } else { 0o444 };
        self.mode & needed != needed
    }

    /// Returns whether a service leaves the owner and the mode of its mount to this file.
    pub fn decides_permissions_of(self, mount: &model::FileMount) -> bool {
        let has_default_mode = mount.mode.is_none_or(|mode| mode == EXECUTABLE_MODE && self.is_executable());
        has_default_mode && mount.uid.is_none() && mount.gid.is_none()
    }

    fn is_executable(self) -> bool {
        self.mode & 0o111 != 0
    }
}

/// Returns the project's files that are on this machine, by path. The client may be on another one, so a file does not
/// count if the client has sent a different content.
#[hoist_toolbox::boxed]
pub async fn host_files(project: &Project, inputs: &ConversionInputs) -> BTreeMap<String, HostFile> {
    let mut files = BTreeMap::new();
    for path in needed_files(project) {
        let Some(file) = HostFile::at(&path) else { continue };

        let is_same = match inputs.files.get(&path) {
            Some(Ok(sent)) => read_secret_file(&path).await.is_ok_and(|here| here == *sent),
            _ => true,
        };
        if is_same {
            files.insert(path, file);
        }
    }
    files
}

/// Returns the paths of the secrets and configs that are among `files`, by reference.
pub fn local_file_sources(project: &Project, files: &BTreeMap<String, HostFile>) -> BTreeMap<String, String> {
    let secrets = project.secrets.iter().map(|(key, secret)| (format!("secret:{key}"), &secret.file));
    let configs = project.configs.iter().map(|(key, config)| (format!("config:{key}"), &config.file));

    secrets
        .chain(configs)
        .filter_map(|(reference, path)| Some((reference, path.clone()?)))
        .filter(|(_, path)| files.contains_key(path))
        .collect()
}

/// Connects a secret or config with its file, if that is on the host.
pub(crate) fn share(file: &mut FileMount, mount: &model::FileMount, project: &Project, inputs: &ConversionInputs) {
    let path = match file.secret {
        true => project.secrets.get(&mount.source).and_then(|secret| secret.file.as_ref()),
        false => project.configs.get(&mount.source).and_then(|config| config.file.as_ref()),
    };
    let Some((path, host_file)) = path.and_then(|path| inputs.host_files.get_key_value(path)) else { return };

    // The store takes no directories and no large files.
    if !matches!(inputs.files.get(path), Some(Ok(_))) {
        file.content = FileContent::HostPath(path.clone());
    }

    let stays_public = inputs.legacy_defaults && host_file.is_private();
    if stays_public || !host_file.decides_permissions_of(mount) {
        file.sharing = Some(FileSharing::Content);
        return;
    }

    file.sharing = Some(FileSharing::ContentAndPermissions);
    file.uid = host_file.uid;
    file.gid = host_file.gid;
    file.mode = Some(host_file.mode);
}
