//! Merges layers into one directory, as overlayfs would show them. Files are hard links to those of the layers, not
//! copies.

use std::ffi::{CString, OsStr};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use hoist_registry::Error;
use hoist_toolbox::ids::opaque_attribute;
use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, XattrFlags};
use rustix::io::Errno;

use super::layers::copy_dir_metadata;
use crate::overlay::is_opaque;
use crate::unpack::remove_tree;

/// Merges a layer on top of the contents of `into`; both are in overlayfs' own format.
pub(crate) fn merge(layer: &Path, into: &Path) -> Result<(), Error> {
    lay(layer, into).map_err(|e| Error::io("join layers in", into, e))
}

fn lay(layer: &Path, into: &Path) -> io::Result<()> {
    let (from, to) = (open(CWD, layer)?, open(CWD, into)?);
    let mut done = Vec::new();
    let mut left = vec![PathBuf::from(".")];
    while let Some(path) = left.pop() {
        let (source, target) = (open(&from, &path)?, open(&to, &path)?);
        if is_opaque(&source) {
            for name in names(&target)? {
                remove_tree(target.as_fd(), name.as_bytes())?;
            }
            rustix::fs::fsetxattr(&target, opaque_attribute(), b"y", XattrFlags::empty())?;
        }
        for name in names(&source)? {
            if place(&source, &target, &name)? {
                left.push(path.join(OsStr::from_bytes(name.as_bytes())));
            }
        }
        done.push(path);
    }
    // Set the times last, from the deepest directory up, because adding files has changed them.
    for path in done.iter().rev() {
        copy_dir_metadata(&open(&from, path)?, &open(&to, path)?)?;
    }
    Ok(())
}

/// Adds one entry of a layer. Returns whether it is a directory, whose contents must then be added.
fn place(source: &OwnedFd, target: &OwnedFd, name: &CString) -> io::Result<bool> {
    let stat = rustix::fs::statat(source, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let there = match rustix::fs::statat(target, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(there) => Some(FileType::from_raw_mode(there.st_mode)),
        Err(Errno::NOENT) => None,
        Err(error) => return Err(error.into()),
    };
    let directory = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
    if directory && there == Some(FileType::Directory) {
        return Ok(true);
    }
    if there.is_some() {
        remove_tree(target.as_fd(), name.as_bytes())?;
    }
    if !directory {
        // A whiteout is linked like any other file, because the layers below may contain the file that it hides.
        rustix::fs::linkat(source, name, target, name, AtFlags::empty())?;
        return Ok(false);
    }
    rustix::fs::mkdirat(target, name, Mode::from_raw_mode(0o700))?;
    if there.is_some() {
        // The replaced file would have hidden a directory in the layers below, so the new directory must do the same.
        let new = open(target, Path::new(OsStr::from_bytes(name.as_bytes())))?;
        rustix::fs::fsetxattr(&new, opaque_attribute(), b"y", XattrFlags::empty())?;
    }
    Ok(true)
}

fn open(dir: impl AsFd, path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(dir, path, flags, Mode::empty())?)
}

fn names(dir: &OwnedFd) -> io::Result<Vec<CString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
            names.push(entry.file_name().to_owned());
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn run(script: &str, dir: &Path) -> String {
        let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    #[ignore = "needs root; tests/run runs it"]
    fn merged_layers_match_an_overlay_mount() {
        let dir = tempfile::tempdir().unwrap();
        run(
            "mkdir -p base/d base/e base/gone 1/d 1/f 2/d 2/e 3/gone 3/f all
             echo base | tee base/d/low base/e/low base/gone/low >base/top
             echo 1 >1/d/one; echo 1 >1/f/one; mknod 1/gone c 0 0; mknod 1/top c 0 0; chmod 711 1/d; chown 3 1/d/one
             echo 2 >2/d/one; mknod 2/d/low c 0 0; ln 2/d/one 2/e/same
             echo 3 >3/gone/new; echo 3 >3/f/three; mkfifo 3/pipe; touch -d 2001-02-03 3/f",
            dir.path(),
        );
        rustix::fs::setxattr(dir.path().join("2/e"), opaque_attribute(), b"y", XattrFlags::empty()).unwrap();
        for layer in ["1", "2", "3"] {
            merge(&dir.path().join(layer), &dir.path().join("all")).unwrap();
        }
        let shown = |lower: &str| {
            let show = "cd m && find . -mindepth 1 -printf '%p %y %m %U %T@ %l\\n' | sort && cat d/one f/* gone/* e/*";
            let script = format!("mkdir m; mount -t overlay o -o ro,lowerdir={lower} m; {show}");
            run(&format!("unshare -m sh -ec '{}'; rmdir m", script.replace('\'', "'\\''")), dir.path())
        };
        let apart = shown("3:2:1:base");
        assert!(apart.contains("./gone/new") && !apart.contains("low"), "{apart}");
        assert_eq!(shown("all:base"), apart);
    }
}
