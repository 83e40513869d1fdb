//! How data is backed up: `x-hoist-backup`, or the labels that it stands for.

use std::{collections::BTreeMap, path::Path, time::Duration};

use hoist_toolbox::unit::compose_duration;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::cron::read_schedule;

/// The periods for which backups can be kept.
pub const BACKUP_PERIODS: [&str; 6] = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];

/// The policy of a volume, or that of a service for all its data that has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupPolicy {
    /// The name of the target.
    pub to: Option<String>,
    /// In UTC.
    pub cron: Option<String>,
    /// How many backups to keep for each of [`BACKUP_PERIODS`]; empty keeps all.
    pub keep: BTreeMap<String, u32>,
    pub mode: BackupMode,
    /// The mounts that a service's policy leaves out, by their paths in the container.
    pub exclude: Vec<String>,
    /// How long a backup may make no progress.
    pub stall_timeout: Option<Duration>,
    pub drill: DrillPolicy,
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

impl BackupMode {
    /// Returns whether the backup has the files of one moment.
    pub fn has_moment(&self) -> bool {
        matches!(self, Self::Freeze | Self::Stop)
    }

    pub fn is_dump(&self) -> bool {
        matches!(self, Self::Dump { .. })
    }
}

/// How a backup is tried out. Also the body of `POST /hoist/v1/backups/{service}/drill`, where it overrides the policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrillPolicy {
    pub cron: Option<String>,
    /// A shell command that must succeed in the container; without one, its health check must.
    pub command: Option<String>,
    pub timeout: Option<Duration>,
}

impl BackupPolicy {
    pub const LABEL_PREFIX: &str = "hoist.backup.";

    /// Reads a volume's labels.
    ///
    /// # Errors
    /// Describes the first mistake.
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Result<Self, String> {
        let policy = Self::read(labels, None)?;
        if !policy.exclude.is_empty() {
            return Err("exclude leaves out whole mounts, so it belongs to the policy of a service or a project".into());
        }
        Ok(policy)
    }

    /// Reads the labels of a service, which is the one that runs a dump.
    ///
    /// # Errors
    /// Describes the first mistake.
    pub fn of_service(name: &str, labels: &BTreeMap<String, String>) -> Result<Self, String> {
        Self::read(labels, Some(name))
    }

    fn read(labels: &BTreeMap<String, String>, own_service: Option<&str>) -> Result<Self, String> {
        let mut policy = Self::default();
        let mut dump_service = None;
        let mut dump_command = None;

        for (label, value) in labels {
            match label.strip_prefix(Self::LABEL_PREFIX) {
                Some("dump.service") => dump_service = Some(value.as_str()),
                Some("dump.command") => dump_command = Some(value.clone()),
                Some(key) => policy.set(key, value)?,
                None => {}
            }
        }

        match (dump_service.or(own_service), dump_command) {
            (Some(service), Some(command)) => policy.mode = BackupMode::Dump { service: service.to_owned(), command },
            (_, None) if dump_service.is_none() => {}
            _ => return Err("dump needs a service and a command".into()),
        }
        if policy.to.is_none() && policy != Self::default() {
            return Err("to is required: the name of a target".into());
        }
        Ok(policy)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let schedule = || read_schedule(value, "").map(|_| value.to_owned()).map_err(|why| format!("{key}: {why}"));
        let duration = || {
            let parsed = compose_duration(value).filter(|duration| duration.as_secs() > 0);
            parsed.ok_or_else(|| format!("{key}: expected a duration of at least a second, such as 30s or 2h"))
        };

        match (key, value) {
            ("to", _) => self.to = Some(value.to_owned()),
            ("cron", _) => self.cron = Some(schedule()?),
            ("mode", "freeze") => self.mode = BackupMode::Freeze,
            ("mode", "stop") => self.mode = BackupMode::Stop,
            ("mode", "live") => self.mode = BackupMode::Live,
            ("mode", _) => return Err(format!("the mode {value:?} is not supported; expected freeze, stop or live")),
            ("exclude", _) => self.exclude = read_paths(value)?,
            ("stall_timeout", _) => self.stall_timeout = Some(duration()?),
            ("drill.cron", _) => self.drill.cron = Some(schedule()?),
            ("drill.command", _) => self.drill.command = Some(value.to_owned()),
            ("drill.timeout", _) => self.drill.timeout = Some(duration()?),
            _ => return self.set_keep(key, value),
        }
        Ok(())
    }

    fn set_keep(&mut self, key: &str, value: &str) -> Result<(), String> {
        let Some(period) = key.strip_prefix("keep.").filter(|period| BACKUP_PERIODS.contains(period)) else {
            return Err(format!(
                "unknown key {key}; expected to, cron, mode, dump, exclude, stall_timeout, drill with cron, command or \
                 timeout, or keep with {}",
                BACKUP_PERIODS.join(", ")
            ));
        };

        let count = value.parse().ok().filter(|count| *count > 0);
        self.keep.insert(period.to_owned(), count.ok_or_else(|| format!("{key}: expected a number of at least 1"))?);
        Ok(())
    }

    /// Returns whether the mount at this path of the container is left out.
    pub fn excludes(&self, target: &str) -> bool {
        self.exclude.iter().any(|excluded| Path::new(target).starts_with(excluded))
    }
}

fn read_paths(list: &str) -> Result<Vec<String>, String> {
    let paths: Vec<String> = list.split_terminator(',').map(|path| path.trim().to_owned()).collect();
    match paths.iter().find(|path| !path.starts_with('/')) {
        Some(path) => Err(format!("exclude: invalid path {path:?}: expected where a mount is in the container")),
        None => Ok(paths),
    }
}

/// Returns the first time on the schedule of a backup or a drill after another one.
pub fn next_on_schedule(cron: &str, after: Timestamp) -> Option<Timestamp> {
    let (schedule, zone) = read_schedule(cron, "").ok()?;
    schedule.after(after, &zone)
}
