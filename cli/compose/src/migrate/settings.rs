//! Adds the settings of Docker's `daemon.json` that apply to Hoist to Hoist's file.

use std::{
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use hoist_args::migrate::MigrateArgs;
use hoist_cli_base::{Context, client::UNIT_RUN_ROOT, failure::Failure};
use hoist_toolbox::{AtomicWrite, json, text_file};
use serde_json::{Map, Value};

use super::{
    source::{self, SourceEngine},
    step::{Action, ObjectKind, Step},
};

const DOCKER_SETTINGS_FILE: &str = "/etc/docker/daemon.json";
const HOIST_SETTINGS_FILE: &str = "/etc/hoist/daemon.json";

/// Settings of directories, sockets and addresses that two engines cannot share.
const EXCLUSIVE_KEYS: &[&str] = &[
    "bip",
    "bridge",
    "data-root",
    "default-gateway",
    "default-gateway-v6",
    "exec-root",
    "fixed-cidr",
    "fixed-cidr-v6",
    "graph",
    "hosts",
    "metrics-addr",
    "pidfile",
    "tls",
    "tlscacert",
    "tlscert",
    "tlskey",
    "tlsverify",
];

/// Settings that are only valid together with others, and so are tried last.
const DEPENDENT_KEYS: [&str; 2] = ["default-runtime", "log-opts"];

#[derive(Debug)]
pub struct PlannedSettings {
    pub steps: Vec<Step>,
    pub path: PathBuf,
    merged: Map<String, Value>,
    /// Whether one of the files is hidden from other users, as it may contain a proxy's password.
    is_private: bool,
}

pub async fn plan(
    context: &Context,
    source: &SourceEngine,
    args: &MigrateArgs,
) -> Result<Option<PlannedSettings>, Failure> {
    let is_system_hoist = source::own_socket(context).is_some_and(|socket| socket.starts_with(UNIT_RUN_ROOT));
    let is_system_docker =
        || fs_err::canonicalize(&source.socket).is_ok_and(|path| path == Path::new("/run/docker.sock"));
    let (from, to) = match (&args.settings_from, &args.settings_to) {
        (Some(from), Some(to)) => (from.as_path(), to.as_path()),
        _ if args.names.is_empty()
            && is_system_hoist
            && is_system_docker()
            && Path::new(DOCKER_SETTINGS_FILE).exists() =>
        {
            (Path::new(DOCKER_SETTINGS_FILE), Path::new(HOIST_SETTINGS_FILE))
        }
        _ => return Ok(None),
    };
    let mut theirs: Vec<(String, Value)> = read(from)?.into_iter().collect();
    theirs.sort_by_key(|(key, _)| DEPENDENT_KEYS.contains(&key.as_str()));
    let mut merged = if to.exists() { read(to)? } else { Map::new() };
    let mut steps = Vec::new();
    for (key, value) in theirs {
        let mut step = Step::new(ObjectKind::Setting, &key, Action::Copy);
        match merged.get(&key) {
            _ if EXCLUSIVE_KEYS.contains(&key.as_str()) => step.decide(Action::Skip, "two engines cannot share it"),
            Some(ours) if *ours == value => step.action = Action::Exists,
            Some(_) => step.decide(Action::Skip, format!("{} has another value", to.display())),
            None => {
                merged.insert(key.clone(), value);
                if let Some(reason) = objection(&merged, &key).await? {
                    merged.shift_remove(&key);
                    step.decide(Action::Skip, reason);
                }
            }
        }
        steps.push(step);
    }
    let is_hidden = |path: &Path| fs_err::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o004 == 0);
    Ok(Some(PlannedSettings { steps, path: to.to_owned(), merged, is_private: is_hidden(from) || is_hidden(to) }))
}

fn read(path: &Path) -> Result<Map<String, Value>, Failure> {
    let text = text_file::read_at(path)?;
    if text.trim().is_empty() {
        return Ok(Map::new());
    }
    json::from_str(&text).map_err(|error| Failure::new(format!("cannot read {}: {error}", path.display())))
}

/// Returns why the daemon would refuse these settings, or ignore the key. Its own validation is run, because a file
/// that it refuses would keep it from starting.
async fn objection(settings: &Map<String, Value>, key: &str) -> Result<Option<String>, Failure> {
    let file = tempfile::NamedTempFile::new()?;
    fs_err::write(file.path(), serde_json::to_vec(settings)?)?;
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    let output = command.args(["daemon", "--validate", "--config-file"]).arg(file.path()).output().await?;
    let messages = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        return Ok(messages.lines().find(|line| line.starts_with(&format!("{key} "))).map(str::to_owned));
    }
    let (message, prefix) = (messages.lines().next().unwrap_or_default(), format!("{}: ", file.path().display()));
    Ok(Some(message.split_once(&prefix).map_or(message, |(_, reason)| reason).to_owned()))
}

impl PlannedSettings {
    pub fn write(&self) -> io::Result<()> {
        if let Some(directory) = self.path.parent().filter(|directory| !directory.as_os_str().is_empty()) {
            fs_err::create_dir_all(directory)?;
        }
        let text = serde_json::to_string_pretty(&self.merged)? + "\n";
        let how = if self.is_private { AtomicWrite::PRIVATE } else { AtomicWrite::PUBLIC };
        how.write(&self.path, text.as_bytes())
    }
}
