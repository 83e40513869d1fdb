//! restic's commands. Those that only read take no lock, so they work with a target that is full, read-only or locked.

use std::{io, path::Path, time::Duration};

use hoist_proto::spec::{BackupTarget, CHECK_SLICES, TargetContent};
use hoist_toolbox::json;
use serde::Deserialize;
use tokio::{process::Command, time::Instant};

use crate::{
    BackupError,
    restic::{self, ResticExit},
    session::Progress,
    tags,
};

/// All snapshots have this host, because a volume may move between nodes.
const SNAPSHOT_HOST: &str = "hoist";
/// restic has stored a snapshot, but some files are not in it.
const INCOMPLETE_EXIT_CODE: i32 = 3;
/// How long an upload waits for another restic that has the target alone.
const LOCK_TIMEOUT: Duration = Duration::from_mins(5);
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(3);
const MAX_IDS_PER_COMMAND: usize = 1000;
const FIRST_SPARSE_VERSION: (u32, u32) = (0, 15);

/// A line of `restic backup --json` or `restic restore --json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct StatusLine {
    #[serde(alias = "bytes_restored")]
    bytes_done: u64,
    total_bytes: u64,
    files_unmodified: u64,
    snapshot_id: Option<String>,
}

/// The output of `restic stats --json`.
#[derive(Debug, Deserialize)]
struct SnapshotStats {
    total_blob_count: u64,
}

/// A snapshot from which restic takes the files that have the same size and modification time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ParentSnapshot<'a> {
    pub(crate) id: &'a str,
    /// How many of them there are.
    pub(crate) unchanged_files: u64,
}

/// Returns restic's name for a target's address.
///
/// # Errors
/// Fails for a kind of address that is not supported, and for one with a password.
fn repository_name(address: &str) -> Result<String, BackupError> {
    let split = |rest: &'_ str| {
        let (host, path) = rest.split_once('/')?;
        let is_plain = !host.is_empty()
            && !host.starts_with('-')
            && !host.split_once('@').is_some_and(|(user, _)| user.contains(':'));
        (is_plain && !path.is_empty()).then(|| (host.to_owned(), path.to_owned()))
    };
    let name = match address.split_once("://") {
        None if address.starts_with('/') => Some(format!("local:{address}")),
        Some(("ssh", rest)) => split(rest).map(|(host, path)| format!("sftp://{host}//{path}")),
        Some(("s3", rest)) => split(rest).map(|(host, path)| format!("s3:https://{host}/{path}")),
        Some(("s3+http", rest)) => split(rest).map(|(host, path)| format!("s3:http://{host}/{path}")),
        _ => None,
    };
    name.ok_or_else(|| BackupError::Address(address.to_owned()))
}

/// A target, with the directory for restic's cache.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Repository<'a> {
    pub(crate) target: &'a BackupTarget,
    pub(crate) cache: &'a Path,
    pub(crate) progress: &'a Progress,
}

impl Repository<'_> {
    /// Fails if there is a repository already.
    pub(crate) async fn create(self) -> Result<(), BackupError> {
        self.run(&["init"]).await
    }

    pub(crate) async fn check_key(self) -> Result<(), BackupError> {
        self.run(&["cat", "--no-lock", "config"]).await
    }

    pub(crate) async fn content(self) -> Result<TargetContent, BackupError> {
        let mut text = String::new();
        let arguments = ["snapshots", "--json", "--no-lock", "--host", SNAPSHOT_HOST];
        self.run_in(Path::new("/"), &arguments, |line| text += line).await?.check("snapshots")?;

        let listed: Option<_> = json::from_str(&text).map_err(io::Error::from)?;
        Ok(tags::read(listed.unwrap_or_default()))
    }

    /// Returns whether a snapshot exists, all its directories can be read, and the index has all its data.
    pub(crate) async fn is_whole(self, id: &str) -> bool {
        let mut stats = None;
        let arguments = ["stats", "--json", "--no-lock", "--mode", "raw-data", "--", id];
        let on_line = |line: &str| stats = json::from_str::<SnapshotStats>(line).ok().or(stats.take());
        let exit = self.run_in(Path::new("/"), &arguments, on_line).await;

        // restic also succeeds if there is no such snapshot.
        exit.is_ok_and(|exit| exit.status.success()) && stats.is_some_and(|stats| stats.total_blob_count > 0)
    }

    /// Stores a directory under its own name, and returns the id of the snapshot. Without a parent, all files are read.
    pub(crate) async fn store(
        self,
        directory: &Path,
        tags: &[String],
        parent: Option<ParentSnapshot<'_>>,
    ) -> Result<String, BackupError> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match self.store_once(directory, tags, parent).await {
                Err(BackupError::Restic { why, .. }) if why.contains("already locked") && Instant::now() < deadline => {
                    self.progress.show("Waiting for another restic to release the target", 0, 0);
                    self.remove_stale_locks().await?;
                    tokio::time::sleep(LOCK_RETRY_DELAY).await;
                }
                stored => return stored,
            }
        }
    }

    async fn store_once(
        self,
        directory: &Path,
        tags: &[String],
        parent: Option<ParentSnapshot<'_>>,
    ) -> Result<String, BackupError> {
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        let tags = tags.join(",");

        let mut arguments = vec!["backup", "--json", "--host", SNAPSHOT_HOST, "--tag", &tags];
        match parent {
            // Each copy has new inodes.
            Some(parent) => arguments.extend(["--parent", parent.id, "--ignore-inode", "--ignore-ctime"]),
            // restic's own choice would trust times, which do not show every write through `mmap`.
            None => arguments.push("--force"),
        }
        arguments.extend(["--", &name]);

        let mut summary = StatusLine::default();
        let on_line = |line: &str| {
            let status = self.show("Uploading", line);
            if status.snapshot_id.is_some() {
                summary = status;
            }
        };
        let exit = self.run_in(directory.parent().unwrap_or(directory), &arguments, on_line).await?;

        // restic may have read a hole that only stands for a file.
        let taken = summary.files_unmodified;
        if let Some((id, parent)) = summary.snapshot_id.as_ref().zip(parent)
            && taken != parent.unchanged_files
        {
            self.run(&["forget", id]).await?;
            return Err(BackupError::ParentNotUsed { taken, expected: parent.unchanged_files });
        }

        let lacks_only_vanished = exit.status.code() == Some(INCOMPLETE_EXIT_CODE)
            && exit.complaints.vanished_files > 0
            && exit.complaints.unreadable_files == 0;
        match summary.snapshot_id {
            Some(id) if exit.status.success() || lacks_only_vanished => return Ok(id),
            // A snapshot that lacks files must not be taken for the newest backup.
            Some(id) => self.run(&["forget", &id]).await?,
            None => {}
        }

        let why = exit.failure().unwrap_or_else(|| "it has not named a snapshot".into());
        Err(BackupError::Restic { command: "backup".into(), why })
    }

    fn show(self, state: &str, line: &str) -> StatusLine {
        let status: StatusLine = json::from_str(line).unwrap_or_default();
        if status.total_bytes > 0 {
            self.progress.show(state, status.bytes_done, status.total_bytes);
        }
        status
    }

    pub(crate) async fn forget(self, ids: &[String]) -> Result<(), BackupError> {
        self.remove_stale_locks().await?;
        for some in ids.chunks(MAX_IDS_PER_COMMAND) {
            let mut arguments = vec!["forget", "--"];
            arguments.extend(some.iter().map(String::as_str));
            self.run(&arguments).await?;
        }
        self.run(&["prune"]).await
    }

    /// Restores a snapshot's directory into `parent`, and reads it back. Returns what went wrong, if anything.
    pub(crate) async fn restore(self, id: &str, parent: &Path) -> Result<Option<String>, BackupError> {
        let mut arguments = vec!["restore", "--no-lock", "--verify", "--target", "."];
        if restic::version().await >= Some(FIRST_SPARSE_VERSION) {
            arguments.extend(["--sparse", "--json"]);
        }
        arguments.extend(["--", id]);

        Ok(self.run_in(parent, &arguments, |line| drop(self.show("Restoring", line))).await?.failure())
    }

    /// Reads and verifies all data, or a slice of it. Returns the damage, if there is any.
    pub(crate) async fn check(self, slice: Option<u32>) -> Result<Option<String>, BackupError> {
        let extent = match slice {
            Some(slice) => format!("--read-data-subset={}/{CHECK_SLICES}", slice + 1),
            None => "--read-data".to_owned(),
        };
        let arguments = ["check", "--no-lock", &extent];
        if self.run_in(Path::new("/"), &arguments, |_| {}).await?.status.success() {
            return Ok(None);
        }

        // Neither a target that cannot be reached is damaged, nor one that another cluster has pruned meanwhile.
        self.check_key().await?;
        Ok(self.run_in(Path::new("/"), &arguments, |_| {}).await?.failure())
    }

    async fn remove_stale_locks(self) -> Result<(), BackupError> {
        self.run(&["unlock"]).await
    }

    async fn run(self, arguments: &[&str]) -> Result<(), BackupError> {
        self.run_in(Path::new("/"), arguments, |_| {}).await?.check(arguments[0])
    }

    async fn run_in(
        self,
        directory: &Path,
        arguments: &[&str],
        on_line: impl FnMut(&str),
    ) -> Result<ResticExit, BackupError> {
        let mut command = Command::new("restic");
        command.args(["--password-file", "/dev/stdin", "--repo", &repository_name(&self.target.address)?]);
        command.arg("--cache-dir").arg(self.cache).args(arguments).current_dir(directory);

        for name in BackupTarget::VARIABLES {
            command.envs(self.target.variables.get(name).map(|value| (name, &value.0)));
        }
        command.env("RESTIC_PROGRESS_FPS", "2");

        restic::run(command, &self.target.key.0, self.progress, on_line).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_translated_and_never_become_options() {
        let name = |address| repository_name(address).ok();
        assert_eq!(name("/mnt/backups").unwrap(), "local:/mnt/backups");
        assert_eq!(name("ssh://ann@vault:2222/srv/hoist").unwrap(), "sftp://ann@vault:2222//srv/hoist");
        assert_eq!(name("s3://store.example/bucket/a").unwrap(), "s3:https://store.example/bucket/a");
        for address in
            ["backups", "rclone:x", "ssh://-oProxyCommand=x/a", "s3://id:secret@host/b", "s3://host", "ftp://a/b"]
        {
            assert_eq!(name(address), None, "{address}");
        }
    }
}
