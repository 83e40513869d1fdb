//! Reads `config.json`.

use std::path::Path;

use hoist_toolbox::json;
use oci_spec::runtime::{Capability, LinuxSchedulerFlag, Process, Spec};
use serde_json::{Value, json};

use super::{Error, io_error};

/// Reads a spec.
pub(crate) fn load(file: &Path) -> Result<Spec, Error> {
    let text = std::fs::read(file).map_err(io_error(format!("read {}", file.display())))?;
    parse(&text).map_err(|source| Error::Config { path: file.display().to_string(), source })
}

/// Reads the description of an additional process, which runs as root unless it names a user.
pub(crate) fn load_process(file: &Path) -> Result<Process, Error> {
    let text = std::fs::read(file).map_err(io_error(format!("read {}", file.display())))?;
    let parse = || {
        let mut value = json::from_slice::<Value>(&text)?;
        if let Some(process) = value.as_object_mut() {
            process.entry("user").or_insert_with(|| json!({}));
        }
        let mut spec = json!({ "process": value });
        drop_unknown_capabilities(&mut spec);
        rename_scheduler_flags(&mut spec);
        json::from_value(&spec["process"].take())
    };
    parse().map_err(|source| Error::Config { path: file.display().to_string(), source })
}

/// Parses a spec. Unknown capabilities are dropped: they cannot be granted, and the specification does not treat that
/// as an error (config.md, "Linux Process").
pub(crate) fn parse(text: &[u8]) -> Result<Spec, serde_json::Error> {
    let first = json::from_slice(text);
    let Err(error) = first else { return first };
    let Ok(mut value) = json::from_slice::<Value>(text) else { return Err(error) };
    let renamed = rename_scheduler_flags(&mut value);
    if !drop_unknown_capabilities(&mut value) && !renamed {
        return Err(error);
    }
    json::from_value(&value)
}

/// The crate `oci-spec` spells two flags differently from the specification.
fn rename_scheduler_flags(spec: &mut Value) -> bool {
    let Some(flags) = spec.pointer_mut("/process/scheduler/flags").and_then(Value::as_array_mut) else { return false };
    let mut renamed = false;
    for flag in flags {
        *flag = match flag.as_str() {
            Some("SCHED_FLAG_RESET_ON_FORK") => json!(LinuxSchedulerFlag::SchedResetOnFork),
            Some("SCHED_FLAG_DL_OVERRUN") => json!(LinuxSchedulerFlag::SchedFlagDLOverrun),
            _ => continue,
        };
        renamed = true;
    }
    renamed
}

fn drop_unknown_capabilities(spec: &mut Value) -> bool {
    let Some(sets) = spec.pointer_mut("/process/capabilities").and_then(Value::as_object_mut) else { return false };
    let mut dropped = false;
    for set in sets.values_mut().filter_map(Value::as_array_mut) {
        let before = set.len();
        set.retain(|name| !name.is_string() || json::from_value::<Capability>(name).is_ok());
        dropped |= set.len() != before;
    }
    dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_capabilities_are_left_out() {
        let text = br#"{"ociVersion":"1.0.2","process":{"user":{"uid":0,"gid":0},"cwd":"/","args":["a"],
            "capabilities":{"bounding":["CAP_KILL","CAP_TIME_TRAVEL"]}}}"#;
        let spec = parse(text).unwrap();
        let caps = spec.process().as_ref().unwrap().capabilities().as_ref().unwrap().bounding().clone().unwrap();
        assert_eq!(caps.len(), 1);
    }

    #[test]
    fn malformed_config_is_rejected() {
        assert!(parse(b"{").is_err());
        assert!(parse(br#"{"ociVersion":5}"#).is_err());
    }
}
