//! Backups of volumes: their targets, their schedules and their outcomes.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::SecretText;
use crate::cron::read_schedule;

/// The periods for which restic can keep backups.
pub const BACKUP_PERIODS: [&str; 6] = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];

/// A repository of restic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTarget {
    /// As the user has given it.
    pub address: String,
    pub key: SecretText,
    /// The credentials of an object store.
    #[serde(default)]
    pub variables: BTreeMap<String, SecretText>,
}

impl BackupTarget {
    /// The variables that a target may have.
    pub const VARIABLES: [&str; 4] =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION"];
}

/// How a volume is backed up: `x-hoist-backup`, or the labels below [`Self::LABEL_PREFIX`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPolicy {
    /// The name of the target.
    pub to: Option<String>,
    /// In UTC.
    pub cron: Option<String>,
    /// How many backups to keep for each of [`BACKUP_PERIODS`]; empty keeps all.
    pub keep: BTreeMap<String, u32>,
    pub mode: BackupMode,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupMode {
    /// The files as they are at one moment, as after a power failure.
    #[default]
    Freeze,
    /// The files while the services that mount them are stopped.
    Stop,
    /// The files while they change.
    Live,
    /// The output of a command in a container of a service that mounts the volume.
    Dump { service: String, command: String },
}

impl BackupPolicy {
    pub const LABEL_PREFIX: &str = "hoist.backup.";

    /// Reads a volume's labels.
    ///
    /// # Errors
    /// Describes the first mistake.
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Result<Self, String> {
        let (mut policy, mut service, mut command) = (Self::default(), None, None);
        for (key, value) in
            labels.iter().filter_map(|(key, value)| Some((key.strip_prefix(Self::LABEL_PREFIX)?, value.clone())))
        {
            match (key, value.as_str()) {
                ("to", _) => policy.to = Some(value),
                ("cron", _) => {
                    policy.cron = Some(read_schedule(&value, "").map(|_| value).map_err(|why| format!("cron: {why}"))?)
                }
                ("mode", "freeze") => {}
                ("mode", "stop") => policy.mode = BackupMode::Stop,
                ("mode", "live") => policy.mode = BackupMode::Live,
                ("mode", other) => {
                    return Err(format!("the mode {other:?} is not supported; expected freeze, stop or live"));
                }
                ("dump.service", _) => service = Some(value),
                ("dump.command", _) => command = Some(value),
                _ => {
                    let period = key.strip_prefix("keep.").filter(|period| BACKUP_PERIODS.contains(period));
                    let unknown = || {
                        format!(
                            "unknown key {key}; expected to, cron, mode, dump, or keep with {}",
                            BACKUP_PERIODS.join(", ")
                        )
                    };
                    let (period, count) = (period.ok_or_else(unknown)?, value.parse().ok().filter(|count| *count > 0));
                    policy.keep.insert(
                        period.to_owned(),
                        count.ok_or_else(|| format!("{key}: expected a number of at least 1"))?,
                    );
                }
            }
        }
        match (service, command) {
            (Some(service), Some(command)) => policy.mode = BackupMode::Dump { service, command },
            (None, None) => {}
            _ => return Err("dump needs a service and a command".into()),
        }
        if policy.to.is_none() && policy != Self::default() {
            Err("to is required: the name of a target".into())
        } else {
            Ok(policy)
        }
    }

    /// Returns the first time on the schedule after another one.
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let (schedule, zone) = read_schedule(self.cron.as_ref()?, "").ok()?;
        schedule.after(time, &zone)
    }
}

/// How the last backups of a volume have ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupHistory {
    /// When the last one that succeeded began.
    pub succeeded: Option<Timestamp>,
    /// When a later one failed, and why.
    pub failed: Option<(Timestamp, String)>,
}

/// An entry of `GET /hoist/v1/backups`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSummary {
    /// restic's id of the snapshot.
    pub id: String,
    pub target: String,
    pub volume: String,
    pub time: Timestamp,
    /// Whether it has the output of a command instead of the files.
    pub is_dump: bool,
}

/// The body of `POST /hoist/v1/backups/{volume}/restore`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreOptions {
    /// The target; all are searched by default.
    pub from: Option<String>,
    /// Takes the last backup before this time.
    pub at: Option<Timestamp>,
    /// The name of a new volume for the files.
    pub name: Option<String>,
    /// The node for a volume that does not exist; the leader by default.
    pub node: Option<String>,
}

/// The body of `PUT /hoist/v1/backup-targets/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewBackupTarget {
    pub address: String,
    /// The key of a repository that exists; without one, a new repository is created.
    #[serde(default)]
    pub key: Option<SecretText>,
    #[serde(default)]
    pub variables: BTreeMap<String, SecretText>,
}

/// The response to that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedBackupTarget {
    /// The key of a new repository. It is never shown again.
    pub key: Option<SecretText>,
    pub warnings: Vec<String>,
}
