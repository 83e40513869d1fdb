//! Why a request cannot be met.

/// A request that cannot be met.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChoiceError {
    /// No device has this name.
    #[error("no such device: {name}{}", if .hint.is_empty() { String::new() } else { format!(" ({hint})") })]
    NoSuchDevice {
        /// The name as requested.
        name: String,
        /// The devices that exist; may be empty.
        hint: String,
    },
    /// The request is invalid.
    #[error("invalid device request: {0}")]
    Request(String),
    /// The request could not be met even if all devices were free.
    #[error("{0}")]
    Impossible(String),
    /// The requested devices are in use by other holders.
    #[error("{0}")]
    Held(String),
}
