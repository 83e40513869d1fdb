//! The engine's errors, grouped by what the caller can do about them.

/// An engine operation that failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EngineError {
    /// No container has this name or id.
    #[error("no such container: {0}")]
    NoSuchContainer(String),
    /// No exec has this id.
    #[error("no such exec instance: {0}")]
    NoSuchExec(String),
    /// A path that does not exist in the container.
    #[error("could not find the file {path} in container {container}")]
    NoSuchPath {
        /// The container's name or id, as the caller gave it.
        container: String,
        path: String,
    },
    /// No checkpoint has this name.
    #[error("checkpoint {checkpoint} does not exist for container {container}")]
    NoSuchCheckpoint {
        /// The container's name or id, as the caller gave it.
        container: String,
        /// The name of the checkpoint.
        checkpoint: String,
    },
    /// The prefix matches several ids.
    #[error("{0} is ambiguous: it is a prefix of several container IDs")]
    Ambiguous(String),
    /// The current state does not allow this operation.
    #[error("{0}")]
    Conflict(String),
    /// The container has started, but a `post_start` hook has failed.
    #[error("{0}")]
    Hook(String),
    /// The request is invalid or not supported.
    #[error("{0}")]
    InvalidParameter(String),
    /// The container's logging driver cannot be read.
    #[error("the logging driver of the container keeps no logs")]
    NoLogs,
    /// The container is already in the requested state.
    #[error("container {0} is already in that state")]
    NotModified(String),
    /// The container's process could not be started.
    #[error("{message}")]
    Start {
        /// The failure, with the object that it concerns.
        message: String,
        /// 127 when the command was not found, 126 when it cannot be executed, else 125.
        exit_code: i32,
    },
    /// A file of a finished job's container is damaged or missing.
    #[error("cannot read {}: {cause}; repair the file, or run \"hoist rm {container}\"", path.display())]
    UnreadableRecord {
        /// The container's short id.
        container: String,
        path: std::path::PathBuf,
        cause: String,
    },
    /// An error from the image store.
    #[error(transparent)]
    Image(#[from] hoist_image::Error),
    /// A networking error.
    #[error(transparent)]
    Network(#[from] hoist_network::Error),
    /// An error from the volume store.
    #[error(transparent)]
    Volume(#[from] hoist_volume::Error),
    /// An error from the device manager.
    #[error(transparent)]
    Device(#[from] hoist_device::DeviceError),
    /// An error from a checkpoint.
    #[error(transparent)]
    Checkpoint(#[from] hoist_runtime::checkpoint::CheckpointError),
    /// An error from a build.
    #[error(transparent)]
    Build(#[from] hoist_build::BuildError),
    /// An error from a cgroup.
    #[error(transparent)]
    Cgroup(#[from] hoist_runtime::cgroup::CgroupError),
    /// An I/O error; the message includes the path.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// An internal error.
    #[error("{0}")]
    Internal(String),
}

/// The category of an error, by what a caller can do about it. The API maps it to a status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// HTTP status 404.
    NotFound,
    /// HTTP status 409.
    Conflict,
    /// HTTP status 400.
    InvalidParameter,
    /// HTTP status 304.
    NotModified,
    /// HTTP status 403.
    Forbidden,
    /// HTTP status 401.
    Unauthorized,
    /// HTTP status 501.
    NotImplemented,
    /// HTTP status 503: another server does not respond.
    Unavailable,
    /// HTTP status 500.
    System,
}

impl EngineError {
    /// Returns the error's category.
    pub fn kind(&self) -> ErrorKind {
        use ErrorKind as K;
        match self {
            Self::NoSuchContainer(_)
            | Self::NoSuchExec(_)
            | Self::NoSuchPath { .. }
            | Self::NoSuchCheckpoint { .. } => K::NotFound,
            Self::Ambiguous(_) | Self::InvalidParameter(_) => K::InvalidParameter,
            Self::Conflict(_) | Self::Hook(_) => K::Conflict,
            Self::NotModified(_) => K::NotModified,
            Self::NoLogs => K::NotImplemented,
            // Docker returns 400 if the command cannot be run, and its clients check the text.
            Self::Start { exit_code: 126 | 127, .. } => K::InvalidParameter,
            Self::Image(error) => match error {
                hoist_image::Error::NotFound(_)
                | hoist_image::Error::UrlNotFound(_)
                | hoist_image::Error::NotAtRegistry { .. }
                | hoist_image::Error::NoPlatform { .. }
                | hoist_image::Error::NoSearch { .. } => K::NotFound,
                hoist_image::Error::InUse(_) => K::Conflict,
                hoist_image::Error::Unauthorized { .. } => K::Unauthorized,
                hoist_image::Error::Denied { .. } => K::Forbidden,
                hoist_image::Error::Unreachable { .. }
                | hoist_image::Error::Interrupted { .. }
                | hoist_image::Error::Registry { status: 429 | 500..=599, .. } => K::Unavailable,
                hoist_image::Error::Reference(_)
                | hoist_image::Error::Digest(_)
                | hoist_image::Error::Ambiguous(..)
                | hoist_image::Error::Change { .. }
                | hoist_image::Error::NoQuota { .. }
                | hoist_image::Error::Archive { .. }
                | hoist_image::Error::Invalid { .. } => K::InvalidParameter,
                _ => K::System,
            },
            Self::Network(error) => match error {
                hoist_network::Error::NotFound(_) => K::NotFound,
                hoist_network::Error::Exists(_) | hoist_network::Error::AlreadyConnected { .. } => K::Conflict,
                hoist_network::Error::Predefined(..)
                | hoist_network::Error::InUse { .. }
                | hoist_network::Error::Config { .. }
                | hoist_network::Error::ConfigOnly(_) => K::Forbidden,
                hoist_network::Error::Ambiguous(_)
                | hoist_network::Error::Name(_)
                | hoist_network::Error::Driver(_)
                | hoist_network::Error::IpamDriver(_)
                | hoist_network::Error::Interface { .. }
                | hoist_network::Error::DriverOption { .. }
                | hoist_network::Error::Plan(_)
                | hoist_network::Error::Overlap { .. }
                | hoist_network::Error::Address { .. }
                | hoist_network::Error::Exclusive { .. }
                | hoist_network::Error::PortRanges { .. }
                | hoist_network::Error::Mac(_)
                | hoist_network::Error::Subnet(_) => K::InvalidParameter,
                _ => K::System,
            },
            Self::Volume(error) => match error {
                hoist_volume::Error::NotFound(_)
                | hoist_volume::Error::NoDriver(_)
                | hoist_volume::Error::NotDeleted(_) => K::NotFound,
                hoist_volume::Error::InUse { .. }
                | hoist_volume::Error::Claimed { .. }
                | hoist_volume::Error::Missing { .. }
                | hoist_volume::Error::NameTaken(_)
                | hoist_volume::Error::Superseded { .. }
                | hoist_volume::Error::Exists(_)
                | hoist_volume::Error::Sealed { .. } => K::Conflict,
                hoist_volume::Error::Invalid(_) => K::InvalidParameter,
                _ => K::System,
            },
            Self::Device(error) => match error {
                hoist_device::DeviceError::Held(_) => K::Conflict,
                // Not 404: Docker's clients interpret that as a missing image, and pull it.
                _ => K::InvalidParameter,
            },
            Self::Build(error) => match error {
                hoist_build::BuildError::NotFound(_) => K::NotFound,
                hoist_build::BuildError::Dockerfile(_) | hoist_build::BuildError::Request(_) => K::InvalidParameter,
                _ => K::System,
            },
            Self::Checkpoint(hoist_runtime::checkpoint::CheckpointError::Unsupported(_)) => K::InvalidParameter,
            Self::Start { .. }
            | Self::UnreadableRecord { .. }
            | Self::Checkpoint(_)
            | Self::Cgroup(_)
            | Self::Io(_)
            | Self::Internal(_) => K::System,
        }
    }

    /// Returns the exit code of a command that fails with this error.
    pub fn exit_code(&self) -> i32 {
        match self {
            Self::Start { exit_code, .. } => *exit_code,
            _ => 125,
        }
    }

    /// Returns the message with all its causes, without repetitions.
    pub fn message(&self) -> String {
        hoist_toolbox::chain(self)
    }
}
