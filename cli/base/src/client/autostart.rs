//! What a client does if its daemon is not running.

use std::{fmt, sync::Arc, time::Duration};

use super::{Client, ClientError};

/// The run root of the daemon's unit.
pub const UNIT_RUN_ROOT: &str = "/run/hoist";

/// The additional socket of the daemon at which all users can use the job queue.
pub const PUBLIC_SOCKET_NAME: &str = "jobs.sock";

/// How long to wait until a daemon that is being started listens, or one that is exiting has released its directories.
pub const DAEMON_START_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone)]
pub(super) enum WhenAbsent {
    Fail,
    Start(Arc<dyn Autostart>),
    /// Over SSH, the other machine does what a command there would do.
    StartThere,
    /// This binary has no daemon, and the user has chosen none.
    AskForContext,
}

/// A daemon on this machine that is started on demand.
pub trait Autostart: fmt::Debug + Send + Sync {
    /// Starts the daemon, and blocks until it answers.
    ///
    /// # Errors
    /// [`ClientError::UnitStart`], or [`ClientError::Start`] with the daemon's message.
    fn start(&self) -> Result<(), ClientError>;

    /// Returns whether this is an ordinary user's daemon for the batch job that the command runs in.
    fn belongs_to_job(&self) -> bool;

    /// If this job's daemon started without the user's images, returns a client of a daemon that has them: either the
    /// daemon that is using them, or a new daemon for this job. The returned lock makes the job's other tasks wait.
    fn with_user_images(&self) -> Option<(Client, fs_err::File)>;
}
