//! Reads measurements and faults of devices from the files that their kind's settings name. Other programs write these
//! files.

use hoist_proto::spec::{DeviceMetrics, DeviceProcess};
use hoist_proto::unit::parse_bytes;
use hoist_toolbox::json;
use serde::Deserialize;

use crate::DeclaredDevices;

/// The contents of the metrics file (the setting `figures`), in human-friendly units.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
struct MetricsFile {
    /// The utilisation in percent.
    utilisation: Option<u32>,
    memory_used: Option<BytesOrText>,
    /// The power draw in watts.
    power: Option<f64>,
    temperature: Option<i32>,
    /// The clock frequency in MHz.
    clock: Option<u32>,
    memory_clock: Option<u32>,
    /// A cumulative counter in joules.
    energy: Option<f64>,
    processes: Vec<MetricsFileProcess>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct MetricsFileProcess {
    pid: u32,
    memory: Option<BytesOrText>,
}

/// A number of bytes, or a text such as `3g`.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum BytesOrText {
    Number(u64),
    Text(String),
}

impl BytesOrText {
    fn read(self) -> Option<u64> {
        match self {
            Self::Number(number) => Some(number),
            Self::Text(text) => parse_bytes(&text).ok(),
        }
    }
}

fn at(path: &str, index: u32) -> String {
    path.replace("{index}", &index.to_string())
}

/// Returns the measurements from the device's file; none if the file is missing or invalid.
pub(super) fn read_metrics(declared: &DeclaredDevices, index: u32) -> Option<DeviceMetrics> {
    let path = at(declared.figures.as_ref()?, index);
    let text = std::fs::read_to_string(&path).ok()?;
    let file: MetricsFile = match json::from_str(&text) {
        Ok(file) => file,
        Err(error) => {
            tracing::debug!(path, %error, "ignoring a device's measurements: the file is invalid");
            return None;
        }
    };
    let millis = |units: f64| (units.max(0.0) * 1000.0).round() as u64;
    let process =
        |one: MetricsFileProcess| DeviceProcess { pid: one.pid, memory: one.memory.and_then(BytesOrText::read) };
    Some(DeviceMetrics {
        utilisation: file.utilisation.map(|percent| percent.min(100)),
        memory_used: file.memory_used.and_then(BytesOrText::read),
        memory_total: declared.memory,
        power_milliwatts: file.power.map(millis),
        temperature: file.temperature,
        clock: file.clock,
        memory_clock: file.memory_clock,
        energy_millijoules: file.energy.map(millis),
        processes: file.processes.into_iter().map(process).collect(),
    })
}

/// Returns the first line of the device's fault file.
pub(super) fn fault(declared: &DeclaredDevices, index: u32) -> Option<String> {
    let text = std::fs::read_to_string(at(declared.health.as_ref()?, index)).ok()?;
    let reason = text.lines().next().unwrap_or_default().trim();
    (!reason.is_empty() && !reason.eq_ignore_ascii_case("ok")).then(|| reason.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_and_faults_are_read_from_declared_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| Some(dir.path().join(name).to_string_lossy().into_owned());
        let declared = DeclaredDevices {
            figures: path("{index}.json"),
            health: path("{index}.health"),
            ..DeclaredDevices::default()
        };
        assert_eq!((read_metrics(&declared, 1), fault(&declared, 1)), (None, None));
        let text =
            r#"{"utilisation": 40, "memory-used": "3g", "power": 250.5, "processes": [{"pid": 7, "memory": 9}]}"#;
        std::fs::write(dir.path().join("1.json"), text).unwrap();
        std::fs::write(dir.path().join("1.health"), "fan stands still\nsince noon\n").unwrap();
        let found = read_metrics(&declared, 1).unwrap();
        assert_eq!(
            (found.utilisation, found.memory_used, found.power_milliwatts),
            (Some(40), Some(3 << 30), Some(250_500))
        );
        assert_eq!(found.processes, [DeviceProcess { pid: 7, memory: Some(9) }]);
        assert_eq!(fault(&declared, 1).as_deref(), Some("fan stands still"));
        std::fs::write(dir.path().join("1.json"), r#"{"colour": 1}"#).unwrap();
        std::fs::write(dir.path().join("1.health"), "OK\n").unwrap();
        assert_eq!((read_metrics(&declared, 1), fault(&declared, 1)), (None, None));
    }
}
