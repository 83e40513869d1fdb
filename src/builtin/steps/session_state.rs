//! The directory with a session's sockets and the state of its servers.

use std::{
    env,
    fs::{self, DirBuilder, File},
    io::{self, Read},
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
};

/// In memory, so that nothing becomes part of the session's files. With `--ipc host`, all users of the node share it.
const PARENT_DIR: &str = "/dev/shm";
const PRIVATE_MODE: u32 = 0o700;

/// Returns the directory, which only the user can enter, and whose name nobody can take beforehand.
pub fn private_dir() -> io::Result<PathBuf> {
    if let Some(dir) = existing_dirs().min() {
        return Ok(dir);
    }

    let dir = Path::new(PARENT_DIR).join(name_prefix() + &random_hex(8)?);
    DirBuilder::new().mode(PRIVATE_MODE).create(&dir)?;
    Ok(dir)
}

pub fn remove() {
    for dir in existing_dirs() {
        // The session stops in any case.
        let _ = fs::remove_dir_all(dir);
    }
}

pub fn random_hex(bytes: usize) -> io::Result<String> {
    let mut random = vec![0; bytes];
    File::open("/dev/urandom")?.read_exact(&mut random)?;
    Ok(random.iter().map(|byte| format!("{byte:02x}")).collect())
}

pub fn own_uid() -> Option<u32> {
    fs::metadata("/proc/self").ok().map(|own| own.uid())
}

fn name_prefix() -> String {
    let variable = |name| env::var(name).unwrap_or_default();
    format!("hoist-{}.{}-", variable("HOIST_JOB_ID"), variable("HOIST_JOB_ATTEMPT"))
}

fn existing_dirs() -> impl Iterator<Item = PathBuf> {
    let prefix = name_prefix();
    let is_private =
        |meta: fs::Metadata| meta.is_dir() && Some(meta.uid()) == own_uid() && meta.mode() & 0o777 == PRIVATE_MODE;

    let entries = fs::read_dir(PARENT_DIR).into_iter().flatten().flatten();
    entries
        .filter(move |entry| entry.file_name().to_string_lossy().starts_with(&prefix))
        .filter(move |entry| entry.metadata().is_ok_and(is_private))
        .map(|entry| entry.path())
}
