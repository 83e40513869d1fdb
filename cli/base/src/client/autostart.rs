//! What a client does if its daemon is not running.

use std::{
    fmt,
    io::{self, Read, Write},
    os::unix::net::UnixStream,
    path::Path,
    sync::Arc,
    time::Duration,
};

use super::{Client, ClientError};

/// The run root of the daemon's unit.
pub const UNIT_RUN_ROOT: &str = "/run/hoist";

/// The additional socket of the daemon at which all users can use the job queue, and the projects in which they have a role.
pub const PUBLIC_SOCKET_NAME: &str = "jobs.sock";

/// How long to wait until a daemon that is being started listens, or one that is exiting has released its directories.
pub const DAEMON_START_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a user who may have a daemon of their own waits for the machine's.
const RIGHTS_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether the daemon at a public socket gives this Unix account a role. Others may not ask for `/info` there.
pub fn has_project_rights(public_socket: &Path) -> bool {
    let status_line = || -> io::Result<[u8; 12]> {
        let mut stream = UnixStream::connect(public_socket)?;
        stream.set_read_timeout(Some(RIGHTS_TIMEOUT))?;
        stream.write_all(b"GET /info HTTP/1.0\r\n\r\n")?;

        let mut start = [0; 12];
        stream.read_exact(&mut start)?;
        Ok(start)
    };

    status_line().is_ok_and(|start| start.ends_with(b" 200"))
}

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
