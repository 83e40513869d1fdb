//! Sends the files that services mount read-only from the project's directory, where containers may run on another
//! machine. Each path becomes a small image, named by a digest of its content, which nodes copy like any other.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
};

use hoist_cli_base::{
    Context,
    client::{DaemonHost, reader_body},
    failure::Failure,
    progress::{Mode, TransferProgress},
};
use hoist_cli_engine::container::archive::{PackSource, pack};
use hoist_compose::model::{MountKind, Project, Service, hoist_keys};
use hoist_convert::own_paths;
use hoist_proto::spec::{PathState, SentFiles};
use rustix::fs::{FileType, Mode as FileMode, RawMode};
use sha2::{Digest, Sha256};
use tokio::io::AsyncReadExt;

use super::bind_sources::shown;

/// The most that one mount can have. Each entry also counts with its header in the archive.
const MAX_SENT_BYTES: u64 = 100 << 20;
const ENTRY_BYTES: u64 = 512;

/// Why a path is not sent.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unsendable {
    #[error("it has more than 100 MB")]
    TooLarge,
    #[error("{} is not a file, a directory or a link", .0.display())]
    Special(PathBuf),
    #[error(transparent)]
    Unreadable(#[from] io::Error),
}

/// The files of a project that go to the daemon.
#[derive(Debug, Default)]
pub(super) struct FileShipment {
    /// By path.
    pub files: BTreeMap<String, SentFiles>,
    /// The paths that would be sent but cannot.
    pub refused: BTreeMap<String, Unsendable>,
    /// The images that the daemon does not have yet.
    missing: BTreeSet<String>,
}

impl FileShipment {
    /// Chooses what to send. `there` tells which paths the daemon's machine has.
    pub async fn plan(
        context: &Context,
        project: &Project,
        there: &BTreeMap<String, PathState>,
    ) -> Result<Self, Failure> {
        let mut shipment = Self::default();
        let mut candidates = candidates(project);
        if candidates.is_empty() {
            return Ok(shipment);
        }
        let is_on_daemon = |path: &str| there.get(path).is_none_or(|state| *state == PathState::of(path));
        let is_remote = !matches!(context.client.host(), DaemonHost::Unix(_));
        let may_run_elsewhere = is_remote || context.client.info().await?.swarm.nodes > 1;
        // Paths on a shared file system are not among these.
        let own = own_paths(project);
        candidates.retain(|path, _| !is_on_daemon(path) || may_run_elsewhere && own.contains(path));
        for (path, services) in candidates {
            match image_name(Path::new(&path)) {
                Ok(image) => {
                    let files = SentFiles { image, services, is_on_daemon: is_on_daemon(&path) };
                    shipment.files.insert(path, files);
                }
                Err(why) => drop(shipment.refused.insert(path, why)),
            }
        }
        if !shipment.files.is_empty() {
            let names: Vec<&String> = shipment.files.values().map(|files| &files.image).collect();
            match context.client.post("/hoist/v1/files").json(&names)?.read().await.map_err(Failure::from) {
                // Daemons of earlier releases do not have this route.
                Err(failure) if failure.is_not_found() => shipment.files.clear(),
                missing => shipment.missing = missing?,
            }
        }
        Ok(shipment)
    }

    /// Returns the image that replaces a service's read-only mount of a path.
    pub fn image_for(&self, service: &str, path: &str) -> Option<&str> {
        let files = self.files.get(path).filter(|files| files.services.iter().any(|name| name == service))?;
        Some(&files.image)
    }

    /// Sends what the daemon lacks.
    pub async fn send(&mut self, context: &Context, project: &Project) -> Result<(), Failure> {
        for (path, files) in &self.files {
            if self.missing.remove(&files.image) {
                let name = shown(Path::new(path), &project.working_dir);
                context.printer.say(format!("Sending {name}"));
                let sent = upload(context, Path::new(path), &files.image).await;
                sent.map_err(|failure| Failure::new(format!("cannot send {name}: {}", failure.message)))?;
            }
        }
        Ok(())
    }
}

/// Returns the paths that may be sent, each with the services that mount it.
fn candidates(project: &Project) -> BTreeMap<String, Vec<String>> {
    let binds = |service: &Service, read_only: bool| -> Vec<PathBuf> {
        let mounts =
            service.volumes.iter().filter(|mount| mount.kind == MountKind::Bind && mount.read_only == read_only);
        mounts.filter_map(|mount| mount.source.as_ref().map(PathBuf::from)).collect()
    };
    // What one service writes, another must see.
    let all = project.services.values().chain(project.disabled_services.values());
    let mut written: Vec<PathBuf> = all.flat_map(|service| binds(service, false)).collect();
    written.retain(|path| path.starts_with(&project.working_dir));
    let mut candidates: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for service in project.services.values() {
        let setting = service.extensions.get(hoist_keys::SEND).or(project.extensions.get(hoist_keys::SEND));
        if setting.is_some_and(|value| hoist_keys::send(value) == Ok(false)) {
            continue;
        }
        for path in binds(service, true) {
            let is_written = written.iter().any(|other| other.starts_with(&path) || path.starts_with(other));
            if path.starts_with(&project.working_dir) && path.exists() && !is_written {
                candidates.entry(path.display().to_string()).or_default().push(service.name.clone());
            }
        }
    }
    candidates
}

/// Returns the name for a path's present content. Times of modification do not count, so a fresh checkout changes nothing.
fn image_name(path: &Path) -> Result<String, Unsendable> {
    let (root, mut hasher, mut size) = (fs_err::canonicalize(path)?, Sha256::new(), 0);
    let mut left = vec![root.clone()];
    while let Some(path) = left.pop() {
        let meta = fs_err::symlink_metadata(&path)?;
        size += ENTRY_BYTES + if meta.is_file() { meta.len() } else { 0 };
        if size > MAX_SENT_BYTES {
            return Err(Unsendable::TooLarge);
        }
        let mut content = Vec::new();
        if meta.is_dir() {
            let mut entries =
                fs_err::read_dir(&path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
            entries.sort();
            left.append(&mut entries);
        } else if meta.is_symlink() {
            content.extend(fs_err::read_link(&path)?.as_os_str().as_bytes());
        } else if meta.is_file() {
            fs_err::File::open(&path)?.take(MAX_SENT_BYTES).read_to_end(&mut content)?;
        } else {
            return Err(Unsendable::Special(path));
        }
        hasher.update(path.strip_prefix(&root).unwrap_or(&path).as_os_str().as_bytes());
        let (uid, gid) = significant_owner(meta.mode(), meta.uid(), meta.gid());
        hasher.update(format!("\0{} {uid} {gid} {}\0", meta.mode(), content.len()));
        hasher.update(content);
    }
    Ok(format!("{}:{}", SentFiles::REPOSITORY, &hoist_toolbox::hex(&hasher.finalize())[..32]))
}

/// Returns a file's user and group, each replaced by 0 if it has no effect on who can read or run the file.
fn significant_owner(mode: u32, uid: u32, gid: u32) -> (u32, u32) {
    // The mount is read-only, so the permissions to write do not count.
    let [user, group, others] = [6, 3, 0].map(|shift| (mode >> shift) & 0o5);
    let is_file = FileType::from_raw_mode(mode as RawMode) == FileType::RegularFile;
    let runs_with = |bit| is_file && FileMode::from_raw_mode(mode as RawMode).contains(bit);

    let user_matters = user != group || user != others || runs_with(FileMode::SUID);
    let group_matters = group != others || runs_with(FileMode::SGID);
    (if user_matters { uid } else { 0 }, if group_matters { gid } else { 0 })
}

async fn upload(context: &Context, path: &Path, image: &str) -> Result<(), Failure> {
    let name = Some(SentFiles::ENTRY.into());
    let (mut reader, packing) = pack(PackSource { source: path.to_owned(), name, follow: true, archive_ids: true });
    let mut archive = Vec::new();
    reader.read_to_end(&mut archive).await?;
    packing.await.map_err(io::Error::other)??;
    // The name must never stand for another content.
    if image_name(path).ok().as_deref() != Some(image) {
        return Err(Failure::new("it has changed meanwhile; run the command again"));
    }
    let request = context.client.post("/images/create").query("fromSrc", "-").query("repo", image);
    let lines = request.stream(reader_body(io::Cursor::new(archive)), "application/x-tar").lines().await?;
    TransferProgress::new(context.printer, Mode::Quiet, "Sending").show(lines).await
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, fs, os::unix::fs::PermissionsExt};

    use super::*;

    #[test]
    fn owner_counts_only_where_it_decides_about_access() {
        for public in [0o100_644, 0o100_664, 0o100_755, 0o042_775, 0o120_777] {
            assert_eq!(significant_owner(public, 7, 8), (0, 0), "{public:o}");
        }
        assert_eq!(significant_owner(0o100_600, 7, 8), (7, 0));
        assert_eq!(significant_owner(0o100_640, 7, 8), (7, 8));
        assert_eq!(significant_owner(0o104_755, 7, 8), (7, 0));
    }

    #[test]
    fn the_name_depends_on_contents_names_and_modes_but_not_on_times() {
        let dir = tempfile::tempdir().unwrap();
        let (file, name) = (dir.path().join("a"), || image_name(dir.path()).unwrap());
        fs::write(&file, "one").unwrap();
        let mut names = vec![name()];
        fs::File::open(&file).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        assert_eq!(name(), names[0]);
        fs::write(&file, "two").unwrap();
        names.push(name());
        fs::set_permissions(&file, fs::Permissions::from_mode(0o700)).unwrap();
        names.push(name());
        fs::rename(&file, dir.path().join("b")).unwrap();
        names.push(name());
        assert_eq!(BTreeSet::from_iter(names).len(), 4);

        fs::File::create(&file).unwrap().set_len(MAX_SENT_BYTES).unwrap();
        assert_matches!(image_name(dir.path()), Err(Unsendable::TooLarge));
    }
}
