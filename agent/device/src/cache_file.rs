//! Adds the libraries of a container's devices to the file of its loader's cache.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, mkdirat, openat, openat2, renameat, unlinkat};
use rustix::io::Errno;

use crate::loader_cache::{LoaderCache, LoaderLibrary};

const LOADER_CACHE_FILE: &str = "ld.so.cache";
const LOADER_CACHE_TEMP_FILE: &str = "ld.so.cache.hoist";
/// Limits the bytes that are read; real caches are far smaller.
const MAX_LOADER_CACHE_BYTES: u64 = 64 << 20;

/// Adds libraries to the cache below a root directory. Symbolic links cannot lead out of it.
///
/// # Errors
/// If the file cannot be read or replaced, or has an unknown format.
pub fn add_to_loader_cache(root: &OwnedFd, libraries: &[LoaderLibrary]) -> io::Result<()> {
    let open = |path: &str, flags| openat2(root, path, flags | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::IN_ROOT);
    let etc = match open("etc", OFlags::PATH | OFlags::DIRECTORY) {
        Err(Errno::NOENT) => {
            mkdirat(root, "etc", Mode::from_raw_mode(0o755))?;
            open("etc", OFlags::PATH | OFlags::DIRECTORY)?
        }
        other => other?,
    };
    let mut before = Vec::new();
    match open("etc/ld.so.cache", OFlags::RDONLY | OFlags::NONBLOCK) {
        Err(Errno::NOENT) => {}
        file => drop(std::fs::File::from(file?).take(MAX_LOADER_CACHE_BYTES).read_to_end(&mut before)?),
    }
    let mut cache = match LoaderCache::parse(&before) {
        Some(cache) => cache,
        None if before.is_empty() => LoaderCache::default(),
        None => return Err(io::Error::other("/etc/ld.so.cache has an unknown format")),
    };
    cache.put(libraries);
    let after = cache.to_bytes();
    if after == before {
        return Ok(());
    }
    let written = write(etc.as_fd(), &after);
    if written.is_err() {
        let _ = unlinkat(&etc, LOADER_CACHE_TEMP_FILE, AtFlags::empty());
    }
    written
}

fn write(etc: std::os::fd::BorrowedFd<'_>, bytes: &[u8]) -> io::Result<()> {
    // An interrupted container start may have left the temporary file behind.
    let _ = unlinkat(etc, LOADER_CACHE_TEMP_FILE, AtFlags::empty());
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mut file = std::fs::File::from(openat(etc, LOADER_CACHE_TEMP_FILE, flags, Mode::from_raw_mode(0o644))?);
    file.write_all(bytes)?;
    Ok(renameat(etc, LOADER_CACHE_TEMP_FILE, etc, LOADER_CACHE_FILE)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn libraries_are_added_to_the_cache_and_symlinks_cannot_escape() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let root = OwnedFd::from(std::fs::File::open(dir.path()).unwrap());
        let library = |path: &str| LoaderLibrary { path: path.into(), narrow: false };
        let paths = || {
            let file = std::fs::read(dir.path().join("etc/ld.so.cache")).unwrap();
            LoaderCache::parse(&file).unwrap().paths().map(str::to_owned).collect::<Vec<_>>()
        };
        add_to_loader_cache(&root, &[library("/usr/lib/libcuda.so.1")]).unwrap();
        add_to_loader_cache(&root, &[library("/usr/lib/libz.so.1")]).unwrap();
        assert_eq!(paths(), ["/usr/lib/libz.so.1", "/usr/lib/libcuda.so.1"]);
        std::fs::write(dir.path().join("etc/ld.so.cache"), "something else").unwrap();
        assert!(add_to_loader_cache(&root, &[library("/usr/lib/libz.so.1")]).is_err());
        std::fs::remove_dir_all(dir.path().join("etc")).unwrap();
        symlink(outside.path(), dir.path().join("etc")).unwrap();
        assert!(add_to_loader_cache(&root, &[library("/usr/lib/libz.so.1")]).is_err());
        assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 0);
    }
}
