//! Reads and writes `config.json` in the same way as Docker's command line.

use std::{
    io::{self, ErrorKind, Write},
    os::unix::fs::{MetadataExt, fchown},
    path::{Path, PathBuf},
};

use fs_err::os::unix::fs::OpenOptionsExt;
use hoist_docker::json;
use serde::de::DeserializeOwned;

use crate::failure::Failure;

/// The maximum number of links to follow, as in the kernel.
const MAX_SYMLINK_DEPTH: usize = 40;

/// Reads some settings from `config.json`. A missing or empty file has no settings, and `null` counts as absent.
pub fn read<T: Default + DeserializeOwned>(dir: &Path) -> Result<T, Failure> {
    let path = dir.join("config.json");
    let text = match hoist_toolbox::text_file::read_at(&path) {
        Ok(text) => text,
        Err(err) if err.kind() == ErrorKind::NotFound => return Ok(T::default()),
        Err(err) if err.kind() == ErrorKind::PermissionDenied => {
            // Permission is often denied after sudo or su, which may leave HOME unchanged.
            return Err(Failure::from(err)
                .hint("it may belong to another user: set HOME to your own home directory, or use --config DIR"));
        }
        Err(err) => return Err(err.into()),
    };
    if matches!(text.trim(), "" | "null") {
        return Ok(T::default());
    }
    json::parse(text.as_bytes()).map_err(|err| Failure::new(format!("{}: {}", path.display(), err.message)))
}

/// Writes `config.json`, or the file to which it links. A new file is readable only by its owner.
pub fn write(dir: &Path, text: &str) -> Result<(), Failure> {
    let path = followed(dir.join("config.json"))?;
    match replace(&path, text) {
        // A file that is itself a mount point cannot be replaced, and its directory may be read-only for this user.
        Err(err)
            if matches!(
                err.kind(),
                ErrorKind::ResourceBusy | ErrorKind::CrossesDevices | ErrorKind::PermissionDenied
            ) && path.is_file() =>
        {
            Ok(fs_err::write(&path, text)?)
        }
        other => Ok(other?),
    }
}

/// Follows symbolic links and returns the final path, which may not exist.
fn followed(mut path: PathBuf) -> io::Result<PathBuf> {
    for _ in 0..MAX_SYMLINK_DEPTH {
        match std::fs::read_link(&path) {
            // An absolute target replaces the directory.
            Ok(target) => path = path.parent().unwrap_or(Path::new("")).join(target),
            Err(_) => return Ok(path),
        }
    }
    Err(io::Error::other(format!("{}: too many links", path.display())))
}

/// Replaces a file, and keeps its owner and mode.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let dir = path.parent().unwrap_or(Path::new("."));
    fs_err::create_dir_all(dir)?;
    let before = std::fs::metadata(path).ok();
    let mode = before.as_ref().map_or(0o600, |before| before.mode() & 0o777);
    let fresh = dir.join(format!(".config.json.{}", std::process::id()));
    let mut file = fs_err::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&fresh)?;
    if let Some(before) = &before {
        // Only root can change the owner. For other users, the owner is already the same.
        let _ = fchown(file.file(), Some(before.uid()), Some(before.gid()));
    }
    let written = file
        .write_all(text.as_bytes())
        .and_then(|()| file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(mode)))
        .and_then(|()| file.sync_all())
        .and_then(|()| fs_err::rename(&fresh, path));
    if written.is_err() {
        let _ = fs_err::remove_file(&fresh);
    }
    written
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn writing_config_preserves_a_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let (home, real) = (dir.path().join("home"), dir.path().join("real"));
        std::fs::create_dir_all(&home).unwrap();
        symlink("../real/config.json", home.join("config.json")).unwrap();
        // At first, the target of the link is missing.
        write(&home, "{}").unwrap();
        assert_eq!(std::fs::metadata(real.join("config.json")).unwrap().permissions().mode() & 0o777, 0o600);
        std::fs::set_permissions(real.join("config.json"), PermissionsExt::from_mode(0o640)).unwrap();
        write(&home, "{\"a\":1}").unwrap();
        assert!(home.join("config.json").is_symlink());
        assert_eq!(std::fs::read_to_string(real.join("config.json")).unwrap(), "{\"a\":1}");
        assert_eq!(std::fs::metadata(real.join("config.json")).unwrap().permissions().mode() & 0o777, 0o640);
        assert_eq!(std::fs::read_dir(&real).unwrap().count(), 1);
        symlink("circle", home.join("circle")).unwrap();
        assert!(followed(home.join("circle")).unwrap_err().to_string().contains("too many links"));
    }
}
