//! Reads the daemon's settings file and combines it with the flags.
//!
//! The format is dockerd's: a JSON object whose keys are the long flags, in the plural for flags that can be given
//! several times. Unknown settings are errors, and so are settings that are given both as a flag and in the file.

use std::path::{Path, PathBuf};

use hoist_cli::DaemonFlags;
use hoist_toolbox::json;
use serde_json::{Map, Value};

use super::{DaemonError, DaemonSettings, keys, rootless_daemon};

/// The default settings file, which need not exist.
const DEFAULT_SETTINGS_FILE: &str = "/etc/hoist/daemon.json";

/// Returns the settings from the flags, the file, the environment and the defaults.
///
/// # Errors
/// Fails if the named file does not exist or is not a JSON object, for unknown and unsupported keys, for settings that
/// are given twice, and for invalid values.
pub fn settings(flags: &DaemonFlags) -> Result<DaemonSettings, DaemonError> {
    let given = flags.explicit_settings()?;
    let usual = || {
        if rootless_daemon::is_rootless() {
            hoist_toolbox::user_roots::config_file()
        } else {
            PathBuf::from(DEFAULT_SETTINGS_FILE)
        }
    };
    let path = flags.config_file.clone().unwrap_or_else(usual);
    let file = read(&path, flags.config_file.is_some())?;
    keys::check(&path, &file)?;
    let mut both = conflicts(&given, &file);
    if !both.is_empty() {
        both.sort();
        return Err(DaemonError::Twice { path, what: both.join(", ") });
    }
    let by_file = !file.is_empty();
    let without_effect = keys::ignored_key_warnings(&file);
    let mut merged = file;
    // Files that list all keys have empty values for those that are not set.
    merged.retain(|_, value| !value.is_null() && value != "");
    merged.extend(given);
    for (key, variable) in [("data-root", "HOIST_DATA_ROOT"), ("exec-root", "HOIST_RUN_ROOT")] {
        if let (None, Ok(value)) = (merged.get(key), std::env::var(variable)) {
            merged.insert(key.to_owned(), value.into());
        }
    }
    match DaemonSettings::of(merged) {
        Ok(settings) => Ok(DaemonSettings { without_effect, ..settings }),
        Err(reason) if by_file => Err(DaemonError::File { path, reason }),
        Err(reason) => Err(DaemonError::Flags(reason)),
    }
}

fn read(path: &Path, must_be: bool) -> Result<Map<String, Value>, DaemonError> {
    let text = match hoist_toolbox::text_file::read_at(path) {
        Ok(text) => text,
        Err(err) if err.kind() == std::io::ErrorKind::NotFound && !must_be => return Ok(Map::new()),
        Err(err) => return Err(DaemonError::Files(err)),
    };
    let fail = |reason: String| DaemonError::File { path: path.to_owned(), reason };
    if text.trim().is_empty() {
        return Ok(Map::new());
    }
    match json::from_str(&text).map_err(|err| fail(describe_syntax_error(&err, &text)))? {
        Value::Object(map) => Ok(map),
        _ => Err(fail("expected a JSON object".to_owned())),
    }
}

/// Adds the reason to the parser's message if it stopped at a comment.
fn describe_syntax_error(error: &serde_json::Error, text: &str) -> String {
    let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
    match line.as_bytes().get(error.column().saturating_sub(1)) {
        Some(b'/' | b'#') => format!("{error}: JSON has no comments, so remove this one"),
        _ => error.to_string(),
    }
}

/// Returns the settings that are given both as a flag and in the file. Lists are not merged, because the order would be
/// unclear.
fn conflicts(given: &Map<String, Value>, file: &Map<String, Value>) -> Vec<String> {
    let both = given.iter().filter_map(|(key, flag)| Some((key, flag, file.get(key)?)));
    both.map(|(key, flag, file)| format!("{key} (from flag: {flag}, from file: {file})")).collect()
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    fn with(text: &str, mut flags: DaemonFlags) -> Result<DaemonSettings, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("daemon.json");
        std::fs::write(&path, text).unwrap();
        flags.config_file = Some(path);
        settings(&flags).map_err(|err| err.chain())
    }

    #[test]
    fn settings_file_is_parsed_and_errors_name_their_cause() {
        let good = with(
            r#"{"data-root": "/d", "mtu": 1400, "log-driver": "local", "log-opts": {"max-size": "1m"},
                "default-address-pools": [{"base": "10.0.0.0/8", "size": 24}], "dns": ["192.0.2.1"],
                "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 10, "Hard": 20}}, "debug": true,
                "storage-driver": "overlay2", "iptables": true, "labels": ["a=b"]}"#,
            DaemonFlags::default(),
        )
        .unwrap();
        assert_eq!((good.data_root.to_str(), good.mtu, good.debug), (Some("/d"), Some(1400), true));
        assert_eq!(good.defaults().unwrap().ulimits[0].soft, 10);
        // Files as other tools write them.
        for text in [
            r#"{"runtimes": {"nvidia": {"args": [], "path": "nvidia-container-runtime"}}, "default-runtime": "nvidia"}"#,
            r#"{"runtimes": {"kata": {"runtimeType": "io.containerd.kata.v2", "options": {"ConfigPath": "/x"}}}}"#,
            r#"{"exec-opts": ["native.cgroupdriver=systemd"], "storage-driver": "overlay2",
                "storage-opts": ["overlay2.override_kernel_check=true"], "log-opts": {"max-size": "100m"}}"#,
            r#"{"builder": {"gc": {"defaultKeepStorage": "20GB", "enabled": true}}, "experimental": true,
                "features": {"buildkit": true, "containerd-snapshotter": true}, "live-restore": false}"#,
            r#"{"bip": "", "userns-remap": "", "authorization-plugins": [], "tls": false, "default-gateway": ""}"#,
        ] {
            with(text, DaemonFlags::default()).unwrap_or_else(|said| panic!("{text}: {said}"));
        }
        let said =
            with(r#"{"builder": {"gc": {}}, "storage-opts": []}"#, DaemonFlags::default()).unwrap().without_effect;
        assert!(said.len() == 1 && said[0].starts_with("builder has no effect"), "{said:?}");
        for (text, words) in [
            ("{", "EOF"),
            ("[]", "expected a JSON object"),
            (r#"{"mtuu": 1}"#, "mtuu (did you mean mtu?)"),
            (r#"{"mtu": "x"}"#, "mtu: invalid type"),
            (r#"{"iptables": false}"#, "iptables"),
            (r#"{"userns-remap": "default"}"#, "userns-remap"),
            (r#"{"log-driver": "nowhere"}"#, "nowhere"),
            (r#"{"default-runtime": "runsc"}"#, "runsc"),
        ] {
            let said = with(text, DaemonFlags::default()).unwrap_err();
            assert!(said.contains(words), "{text}: {said}");
        }
        // The error names the file only if the file is the cause.
        let command = DaemonFlags::augment_args(clap::Command::new("daemon"));
        let given = command.try_get_matches_from(["daemon", "--cluster-protocol", "99"]).unwrap();
        let flags = DaemonFlags::from_arg_matches(&given).unwrap();
        let said = with("", flags).unwrap_err();
        assert!(said.starts_with("invalid value \"99\" for --cluster-protocol"), "{said}");
    }
}
