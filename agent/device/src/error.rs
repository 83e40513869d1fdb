//! Errors of device operations.

use std::path::PathBuf;

/// A device operation that failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum DeviceError {
    /// A CDI specification is invalid.
    #[error("CDI file {}: {key}: {reason}", path.display())]
    Cdi {
        /// The file.
        path: PathBuf,
        /// The key within it, such as `devices[0].containerEdits.env[1]`.
        key: String,
        /// What is wrong there.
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
        /// The name.
        name: String,
        /// The files.
        paths: Vec<PathBuf>,
    },
    /// The request is invalid.
    #[error("invalid device request: {0}")]
    Request(String),
    /// It could not be met here even if all devices were free.
    #[error("{0}")]
    Impossible(String),
    /// Others hold the requested devices.
    #[error("{0}")]
    Held(String),
    /// A setting of the node is invalid.
    #[error("{key}: {reason}")]
    Setting {
        /// The setting.
        key: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A device's node or file does not exist.
    #[error("{0}")]
    Missing(String),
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
