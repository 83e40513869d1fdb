//! Finds the plugins of Docker's command line.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::credentials;

const SYSTEM_DIRECTORIES: [&str; 4] = [
    "/usr/local/lib/docker/cli-plugins",
    "/usr/local/libexec/docker/cli-plugins",
    "/usr/lib/docker/cli-plugins",
    "/usr/libexec/docker/cli-plugins",
];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PluginSettings {
    cli_plugins_extra_dirs: Vec<PathBuf>,
}

/// Returns the paths at which a plugin may be, in Docker's order.
pub fn candidates(config_dir: &Path, name: &str) -> Vec<PathBuf> {
    // The commands that need `config.json` report what is wrong with it.
    let settings: PluginSettings = credentials::read_config(config_dir).unwrap_or_default();

    let mut directories = settings.cli_plugins_extra_dirs;
    directories.push(config_dir.join("cli-plugins"));
    directories.extend(SYSTEM_DIRECTORIES.map(PathBuf::from));

    directories.into_iter().map(|directory| directory.join(format!("docker-{name}"))).collect()
}
