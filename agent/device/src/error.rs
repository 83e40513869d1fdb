//! Errors of device operations.

use std::path::PathBuf;

/// A device operation that failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum DeviceError {
    /// A CDI specification is invalid.
    #[error("CDI file {}: {key}: {reason}", path.display())]
    Cdi {
        path: PathBuf,
        /// The key within it, such as `devices[0].containerEdits.env[1]`.
        key: String,
        /// Why the value is invalid.
        reason: String,
    },
    /// No device has this name.
    #[error("no such device: {name}{}", in_brackets(.hint))]
    NoSuchDevice {
        /// The name as requested.
        name: String,
        /// The devices that exist; may be empty.
        hint: String,
    },
    /// Several CDI files of equal precedence describe the device.
    #[error("CDI device {name} is described more than once: in {}", listed(.paths))]
    Conflict {
        name: String,
        /// The files that describe the device.
        paths: Vec<PathBuf>,
    },
    /// The request is invalid.
    #[error("invalid device request: {0}")]
    Request(String),
    /// The request could not be met on this machine even if all devices were free.
    #[error("{0}")]
    Impossible(String),
    /// The requested devices are in use by other holders.
    #[error("{0}")]
    Held(String),
    /// A setting of the node is invalid.
    #[error("{key}: {reason}")]
    Setting {
        key: String,
        /// Why the setting is invalid.
        reason: String,
    },
    /// A device's node or file does not exist.
    #[error("{0}")]
    Missing(String),
    #[error("cannot record the drained devices in {}: {reason}", path.display())]
    NotSaved { path: PathBuf, reason: String },
}

impl From<hoist_choice::ChoiceError> for DeviceError {
    fn from(error: hoist_choice::ChoiceError) -> Self {
        use hoist_choice::ChoiceError as C;
        match error {
            C::NoSuchDevice { name, hint } => Self::NoSuchDevice { name, hint },
            C::Request(why) => Self::Request(why),
            C::Impossible(why) => Self::Impossible(why),
            C::Held(why) => Self::Held(why),
        }
    }
}

fn in_brackets(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!(" ({text})") }
}

fn listed(paths: &[PathBuf]) -> String {
    paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" and ")
}
