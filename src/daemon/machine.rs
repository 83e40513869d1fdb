//! Checks once, at the start, whether this machine can run containers at all.

use std::path::Path;

use rustix::fs::{Dir, FileType, Mode, OFlags};

use super::DaemonError;

/// Checks the kernel's version.
///
/// # Errors
/// Fails with a message that includes the remedy.
pub fn check_kernel() -> Result<(), DaemonError> {
    match hoist_toolbox::kernel::too_old(&hoist_toolbox::kernel::release()) {
        Some(why) => {
            Err(DaemonError::Machine(format!("{why}; install a newer kernel, such as the distribution's backport")))
        }
        None => Ok(()),
    }
}

/// Checks that the data root's file system stores file types: without them, overlay file systems show removed files
/// again.
///
/// # Errors
/// Fails with a message that includes the remedy.
pub fn check_file_types(data: &Path) -> Result<(), DaemonError> {
    let files = |err: rustix::io::Errno| DaemonError::Files(err.into());
    let dir = rustix::fs::open(data, OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
    let mut types = Vec::new();
    for entry in Dir::new(dir.map_err(files)?).map_err(files)? {
        let entry = entry.map_err(files)?;
        if entry.file_name() != c"." && entry.file_name() != c".." {
            types.push(entry.file_type());
        }
    }
    if types.contains(&FileType::Unknown) {
        return Err(DaemonError::Machine(format!(
            "the file system of {} does not store file types, which images need: use another file system, or recreate XFS \
             with \"mkfs.xfs -n ftype=1\"",
            data.display()
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_file_system_stores_file_types() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("file"), "").unwrap();
        check_file_types(dir.path()).unwrap();
    }
}
