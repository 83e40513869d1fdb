//! Puts restored files at a path of the host. What was there gets another name, and is never deleted.
//!
//! A directory keeps its own inode and gets new entries, because it may be a mount point or a shell's working directory.

use std::{
    io,
    path::{Path, PathBuf},
};

use hoist_proto::spec::{DataKind, RestoreDestination, is_system_path};

use crate::{Error, StagingDirectory, copy::copy_attributes, host_path};

/// The file in the staging directory which says that the former entries have all been moved away.
const CLEARED_FILE: &str = "cleared";
/// A file system that is otherwise empty has this directory.
const LOST_AND_FOUND: &str = "lost+found";

pub(crate) struct HostDestination {
    /// Without symbolic links, if it exists.
    path: PathBuf,
    kind: DataKind,
}

impl HostDestination {
    pub(crate) fn of(destination: &RestoreDestination) -> Self {
        let path = Path::new(&destination.source);
        Self { path: path.canonicalize().unwrap_or_else(|_| path.to_owned()), kind: destination.kind }
    }

    /// Returns a directory from which entries can be renamed to the path.
    pub(crate) fn workplace(&self) -> &Path {
        let is_mount_point = host_path::mount_point(&self.path).as_ref() == Some(&self.path);
        self.path.parent().filter(|_| !is_mount_point).unwrap_or(&self.path)
    }

    /// Returns where the present files go.
    pub(crate) fn aside(&self, time: &str) -> PathBuf {
        let mut name = self.path.file_name().unwrap_or_default().to_owned();
        name.push(format!("-replaced-{time}"));
        self.workplace().join(name)
    }

    /// Checks that nothing would stop [`Self::install`] halfway.
    pub(crate) fn check(&self, may_replace: bool, staged: Option<&Path>) -> Result<(), Error> {
        let refuse = |why: &str| Err(Error::Invalid(format!("cannot restore {}: {why}", self.path.display())));
        if !self.path.is_absolute() || is_system_path(&self.path) {
            return refuse("it is a path of the machine itself");
        }
        if self.kind == DataKind::Directory && self.path.exists() && !self.path.is_dir() {
            return refuse("it is not a directory");
        }

        let is_present = |entry: &PathBuf| Some(entry.as_path()) != staged && !entry.ends_with(LOST_AND_FOUND);
        let has_files = self.path.is_file() || entries(&self.path).is_ok_and(|all| all.iter().any(is_present));
        if has_files && !may_replace {
            return refuse("it has files, and no service of this cluster mounts it; move them away, or use --as");
        }

        let mut mount_points = hoist_toolbox::mount_table::current()?.into_iter().map(|entry| entry.mount_point);
        match mount_points.find(|point| point.starts_with(&self.path) && *point != self.path) {
            Some(point) => refuse(&format!("{} is a mount point; unmount it, or use --as", point.display())),
            None => Ok(()),
        }
    }

    /// Can be repeated after an interruption at any point.
    pub(crate) fn install(&self, staged: &Path, aside: &Path) -> Result<(), Error> {
        let restored = staged.join(StagingDirectory::DATA);
        let cleared = staged.join(CLEARED_FILE);
        // Nothing is moved away while the disk with the restored files is missing.
        let arriving = entries(&restored)?;

        if !cleared.exists() {
            self.clear(staged, aside)?;
            sync_file_system(staged)?;
            fs_err::write(&cleared, "")?;
            sync_file_system(staged)?;
        }

        for entry in arriving {
            match self.kind {
                DataKind::File => fs_err::rename(entry, &self.path)?,
                _ => move_into(&entry, &self.path)?,
            }
        }
        if self.kind != DataKind::File {
            copy_attributes(&restored, &self.path)?;
        }
        Ok(sync_file_system(staged)?)
    }

    fn clear(&self, staged: &Path, aside: &Path) -> Result<(), Error> {
        if self.kind == DataKind::File {
            return if self.path.exists() { Ok(fs_err::rename(&self.path, aside)?) } else { Ok(()) };
        }

        fs_err::create_dir_all(&self.path)?;
        let mut present = entries(&self.path)?;
        present.retain(|entry| entry != staged && entry != aside);
        if !present.is_empty() {
            fs_err::create_dir_all(aside)?;
            copy_attributes(&self.path, aside)?;
        }
        Ok(present.iter().try_for_each(|entry| move_into(entry, aside))?)
    }
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs_err::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

fn move_into(entry: &Path, directory: &Path) -> io::Result<()> {
    fs_err::rename(entry, directory.join(entry.file_name().unwrap_or_default()))
}

fn sync_file_system(directory: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(fs_err::File::open(directory)?.file())?)
}
