//! Texts that a user has typed in place of a project's files.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    os::unix::fs::{MetadataExt, fchown},
    path::{Path, PathBuf},
};

use hoist_compose::{DiskFiles, FileAccess};

#[derive(Debug, Clone, Default)]
pub struct EditedFiles(pub BTreeMap<PathBuf, String>);

impl FileAccess for EditedFiles {
    fn read(&self, path: &Path) -> io::Result<String> {
        self.0.get(path).cloned().map_or_else(|| DiskFiles.read(path), Ok)
    }

    fn is_file(&self, path: &Path) -> bool {
        self.0.contains_key(path) || DiskFiles.is_file(path)
    }
}

impl EditedFiles {
    /// Replaces the files, each in one step. They keep their owner, mode, line ends and the links to them. A new one is
    /// private to the owner of its directory.
    pub fn save(&self) -> io::Result<()> {
        let mut ready = Vec::new();
        for (path, text) in &self.0 {
            let path = path.canonicalize().unwrap_or_else(|_| path.clone());
            let directory = path.parent().unwrap_or(Path::new("/"));
            let (mut file, before) = (tempfile::NamedTempFile::new_in(directory)?, path.metadata().ok());
            let has_returns = std::fs::read(&path).is_ok_and(|bytes| bytes.contains(&b'\r'));
            file.write_all(text.replace('\n', if has_returns { "\r\n" } else { "\n" }).as_bytes())?;
            let owner = before.clone().map_or_else(|| directory.metadata(), Ok)?;
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
            before.map_or(Ok(()), |before| file.as_file().set_permissions(before.permissions()))?;
            file.as_file().sync_all()?;
            ready.push((file, path));
        }
        ready.into_iter().try_for_each(|(file, path)| Ok(file.persist(path).map(drop)?))
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;

    #[test]
    fn a_saved_file_keeps_its_link_mode_and_line_ends() {
        let dir = tempfile::tempdir().unwrap();
        let [real, link, new] = ["real", "link", "new"].map(|name| dir.path().join(name));
        fs::write(&real, "a\r\n").unwrap();
        fs::set_permissions(&real, fs::Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink("real", &link).unwrap();
        EditedFiles([(link.clone(), "b\n".into()), (new.clone(), "c\n".into())].into()).save().unwrap();
        let described = |path| (fs::read_to_string(path).unwrap(), fs::metadata(path).unwrap().mode() & 0o777);
        assert_eq!([described(&real), described(&new)], [("b\r\n".into(), 0o640), ("c\n".into(), 0o600)]);
        assert!(link.is_symlink());
    }
}
