//! hoist-backup: stores and restores directories with restic, which does the encryption, the locking and the retention.
//!
//! Each snapshot has one directory, and a tag that says what it is of, so that restic alone can restore it.

#![forbid(unsafe_code)]

use std::{collections::BTreeMap, io, path::Path, process::Stdio};

use hoist_proto::{clock::Timestamp, spec::BackupTarget};
use hoist_toolbox::json;
use serde::Deserialize;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    process::Command,
};

/// All snapshots have this host, because a volume may move between nodes.
const SNAPSHOT_HOST: &str = "hoist";
const MAX_ERROR_LINES: usize = 3;

#[derive(Debug, thiserror::Error)]
pub enum ResticError {
    #[error("restic is not installed on this node; install it, for example with: apt-get install restic")]
    NotInstalled,
    #[error(
        "invalid target {0:?}: expected an absolute path, ssh://USER@HOST/PATH, s3://HOST/BUCKET or s3+http://HOST/BUCKET"
    )]
    Address(String),
    #[error("restic {command} has failed: {why}")]
    Failed { command: String, why: String },
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[derive(Debug, Deserialize)]
pub struct Snapshot {
    pub id: String,
    pub time: Timestamp,
    #[serde(default)]
    pub tags: Vec<String>,
}

/// A line of `restic backup --json`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BackupLine {
    bytes_done: u64,
    total_bytes: u64,
    snapshot_id: Option<String>,
}

/// Returns restic's name for a target's address.
///
/// # Errors
/// Fails for a kind of address that is not supported, and for one with a password.
pub fn repository_name(address: &str) -> Result<String, ResticError> {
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
    name.ok_or_else(|| ResticError::Address(address.to_owned()))
}

pub async fn is_installed() -> bool {
    Command::new("restic").arg("version").output().await.is_ok_and(|output| output.status.success())
}

/// A target, with the directory for restic's cache. All methods fail if restic does.
#[derive(Debug, Clone, Copy)]
pub struct Repository<'a> {
    pub target: &'a BackupTarget,
    pub cache: &'a Path,
}

impl Repository<'_> {
    /// Creates the repository. Fails if there is one.
    pub async fn create(self) -> Result<(), ResticError> {
        self.run(&["init"], |_| {}).await
    }

    /// Checks that the key opens the repository, and removes the locks of processes that no longer run.
    pub async fn unlock(self) -> Result<(), ResticError> {
        self.run(&["unlock"], |_| {}).await
    }

    /// Stores the directory `name` of `parent`, and returns the id of the snapshot. `report` gets the finished and the
    /// total bytes.
    pub async fn store(
        self,
        parent: &Path,
        name: &str,
        tags: &[String],
        report: impl Fn(u64, u64),
    ) -> Result<String, ResticError> {
        let (tags, mut id) = (tags.join(","), None);
        // Times do not show every write through `mmap`, so all files are read. Only new content is uploaded.
        let arguments = ["backup", "--json", "--force", "--host", SNAPSHOT_HOST, "--tag", &tags, name];
        let stored = self.run_in(parent, &arguments, |line| match json::from_str::<BackupLine>(line) {
            Ok(BackupLine { snapshot_id: Some(stored), .. }) => id = Some(stored),
            Ok(status) if status.total_bytes > 0 => report(status.bytes_done, status.total_bytes),
            _ => {}
        });
        match (stored.await, id) {
            (Ok(()), Some(id)) => Ok(id),
            (Ok(()), None) => {
                Err(ResticError::Failed { command: "backup".into(), why: "it has not named a snapshot".into() })
            }
            (Err(error), incomplete) => {
                // A snapshot that lacks files must not be taken for the newest backup.
                if let Some(id) = incomplete {
                    self.run(&["forget", &id], |_| {}).await?;
                }
                Err(error)
            }
        }
    }

    /// Removes the snapshots with a tag that `keep` does not cover, and their data.
    pub async fn thin_out(self, tag: &str, keep: &BTreeMap<String, u32>) -> Result<(), ResticError> {
        let rules: Vec<String> = keep.iter().map(|(period, count)| format!("--keep-{period}={count}")).collect();
        let mut arguments = vec!["forget", "--prune", "--group-by", "tags", "--host", SNAPSHOT_HOST, "--tag", tag];
        arguments.extend(rules.iter().map(String::as_str));
        if rules.is_empty() { Ok(()) } else { self.run(&arguments, |_| {}).await }
    }

    pub async fn snapshots(self) -> Result<Vec<Snapshot>, ResticError> {
        let mut text = String::new();
        self.run(&["snapshots", "--json", "--no-lock", "--host", SNAPSHOT_HOST], |line| text += line).await?;
        Ok(json::from_str::<Option<_>>(&text).map_err(io::Error::from)?.unwrap_or_default())
    }

    /// Restores a snapshot's directory into `parent`, and reads it back.
    pub async fn restore(self, id: &str, parent: &Path) -> Result<(), ResticError> {
        self.run_in(parent, &["restore", "--verify", "--target", ".", "--", id], |_| {}).await
    }

    /// Reads and verifies all data.
    pub async fn check(self) -> Result<(), ResticError> {
        self.unlock().await?;
        self.run(&["check", "--read-data"], |_| {}).await
    }

    async fn run(self, arguments: &[&str], on_line: impl FnMut(&str)) -> Result<(), ResticError> {
        self.run_in(Path::new("/"), arguments, on_line).await
    }

    async fn run_in(
        self,
        directory: &Path,
        arguments: &[&str],
        mut on_line: impl FnMut(&str),
    ) -> Result<(), ResticError> {
        let mut command = Command::new("restic");
        command.args(["--password-file", "/dev/stdin", "--repo", &repository_name(&self.target.address)?]);
        command.arg("--cache-dir").arg(self.cache).args(arguments).current_dir(directory).kill_on_drop(true);
        let credentials =
            self.target.variables.iter().filter(|(name, _)| BackupTarget::VARIABLES.contains(&name.as_str()));
        command.envs(credentials.map(|(name, value)| (name, &value.0))).env("RESTIC_PROGRESS_FPS", "2");
        let mut restic = match command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(ResticError::NotInstalled),
            spawned => spawned?,
        };
        let (Some(mut input), Some(output), Some(mut errors)) =
            (restic.stdin.take(), restic.stdout.take(), restic.stderr.take())
        else {
            return Err(io::Error::other("restic has no pipes").into());
        };
        // If it has exited early, its status says why.
        let _ = input.write_all(self.target.key.0.as_bytes()).await;
        drop(input);
        let (mut lines, mut why) = (BufReader::new(output).split(b'\n'), Vec::new());
        let reading = async {
            while let Some(line) = lines.next_segment().await? {
                on_line(&String::from_utf8_lossy(&line));
            }
            Ok(())
        };
        let (status, (), _) = tokio::try_join!(restic.wait(), reading, errors.read_to_end(&mut why))?;
        if status.success() {
            return Ok(());
        }
        let why = String::from_utf8_lossy(&why);
        let why: Vec<&str> = why.lines().map(str::trim).filter(|line| !line.is_empty()).take(MAX_ERROR_LINES).collect();
        Err(ResticError::Failed {
            command: arguments[0].to_owned(),
            why: if why.is_empty() { status.to_string() } else { why.join(" ") },
        })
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
