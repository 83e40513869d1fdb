//! Carries Compose projects from the log of a cluster that its last manager leaves to the log of the single machine.
//!
//! The node has left once the tables are saved: a daemon that finds them completes the change.

use std::{io::ErrorKind, path::Path};

use hoist_link::UnlockKey;
use hoist_manager::control::ControlApi;
use hoist_toolbox::AtomicWrite;

use super::MemberError;

const TABLES_FILE: &str = "leaving";
/// The tables contain secrets, so they are encrypted like the log.
const KEY_FILE: &str = "leaving.key";
/// The files of a change in progress, in the order of their removal.
pub(super) const PENDING_FILES: [&str; 2] = [TABLES_FILE, KEY_FILE];
/// One line for each service that was kept.
pub(super) const LIST_FILE: &str = "kept-services";

/// Saves the projects that can stay, and returns whether there are any. The manager must have stopped.
pub(super) async fn save(dir: &Path, control: &ControlApi) -> Result<bool, MemberError> {
    let Some(tables) = control.standalone_tables().await? else { return Ok(false) };

    let key = UnlockKey::random();
    AtomicWrite::PRIVATE.write(&dir.join(KEY_FILE), &key.0)?;
    AtomicWrite::PRIVATE.write(&dir.join(TABLES_FILE), &key.lock(TABLES_FILE, &tables))?;
    Ok(true)
}

/// Returns the saved tables, if the node is in the middle of leaving.
pub(super) fn pending(dir: &Path) -> Result<Option<Vec<u8>>, MemberError> {
    let path = dir.join(TABLES_FILE);
    let sealed = match fs_err::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read?,
    };

    let key = fs_err::read(dir.join(KEY_FILE)).ok().and_then(|bytes| bytes.try_into().ok()).map(UnlockKey);
    match key.and_then(|key| key.unlock(TABLES_FILE, &sealed)) {
        Some(tables) => Ok(Some(tables)),
        None => Err(MemberError::Damaged { path, reason: format!("{KEY_FILE} does not decrypt it") }),
    }
}

/// Notes that all of the machine's projects are from its former cluster.
pub(super) fn write_list(dir: &Path, control: &ControlApi) -> Result<(), MemberError> {
    let projects = control.projects();
    let lines: Vec<String> = projects.iter().flat_map(|project| control.project_fingerprints(&project.name)).collect();
    Ok(AtomicWrite::PRIVATE.write(&dir.join(LIST_FILE), lines.join("\n").as_bytes())?)
}

/// Returns whether a project is from the former cluster, and its services have not changed since.
pub(super) fn is_unchanged(dir: &Path, control: &ControlApi, project: &str) -> bool {
    let list = fs_err::read_to_string(dir.join(LIST_FILE)).unwrap_or_default();
    control.project_fingerprints(project).iter().all(|service| list.lines().any(|line| line == service))
}
