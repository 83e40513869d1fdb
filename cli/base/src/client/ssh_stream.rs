//! A connection through an `ssh` process, which lives exactly as long as the connection.

use std::{
    io,
    pin::Pin,
    process::Stdio,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    process::{Child, ChildStdin, ChildStdout, Command},
    sync::{Semaphore, oneshot},
};

/// ssh must stay in the terminal's process group for its prompts, and so gets Ctrl-C too. It has to outlive that, as
/// the command may still need the connection to stop a container or a job.
const SSH_SCRIPT: &str = r#"trap '' INT QUIT; exec ssh "$@""#;
/// The input of this script ends when this process does, by whichever signal. ssh alone would only notice that at its
/// next output, and keep the caller's standard error open until then.
const WATCHDOG_SCRIPT: &str = r#"trap '' INT QUIT HUP TERM; read -r _; kill "$0""#;

/// By default, sshd drops connections while ten are logging in. Other users need some of these.
static LOGIN_TURNS: Semaphore = Semaphore::const_new(6);
/// A login is over with the first response, or after this time: some requests are only answered much later.
const LOGIN_TIME: Duration = Duration::from_secs(3);

/// Both processes are terminated on drop.
#[derive(Debug)]
pub struct SshStream {
    /// The first field, so that it is killed before the process id that it knows becomes free.
    _watchdog: Child,
    /// The standard input of `ssh`; `None` after shutdown.
    input: Option<ChildStdin>,
    output: ChildStdout,
    _ssh: Child,
    /// Dropping this gives the turn to the next login.
    logging_in: Option<oneshot::Sender<()>>,
}

impl SshStream {
    /// Starts `ssh` with these arguments.
    ///
    /// # Errors
    /// Returns an error if it cannot be started.
    pub(super) async fn open(arguments: Vec<String>) -> io::Result<Self> {
        let path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
        if !std::env::split_paths(&path).any(|directory| directory.join("ssh").is_file()) {
            return Err(io::Error::other("cannot run ssh: it is not in PATH; install OpenSSH's client"));
        }
        let logging_in = take_login_turn().await;

        // The user sees ssh's prompts and errors.
        let mut ssh = spawn(shell(SSH_SCRIPT).arg("ssh").args(arguments).stdout(Stdio::piped()))?;
        let (Some(pid), Some(input), Some(output)) = (ssh.id(), ssh.stdin.take(), ssh.stdout.take()) else {
            return Err(io::Error::other("cannot open the standard input or output of ssh"));
        };

        let watchdog = spawn(shell(WATCHDOG_SCRIPT).arg(pid.to_string()).stdout(Stdio::null()).stderr(Stdio::null()))?;
        Ok(Self { _watchdog: watchdog, input: Some(input), output, _ssh: ssh, logging_in: Some(logging_in) })
    }
}

async fn take_login_turn() -> oneshot::Sender<()> {
    let turn = LOGIN_TURNS.acquire().await;
    let (logging_in, logged_in) = oneshot::channel();

    tokio::spawn(async move {
        let _ = tokio::time::timeout(LOGIN_TIME, logged_in).await;
        drop(turn);
    });
    logging_in
}

fn shell(script: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", script]).stdin(Stdio::piped()).kill_on_drop(true);
    command
}

fn spawn(command: &mut Command) -> io::Result<Child> {
    command.spawn().map_err(|error| io::Error::other(format!("cannot run ssh: {error}")))
}

impl AsyncRead for SshStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = ready!(Pin::new(&mut self.output).poll_read(cx, buffer));
        self.logging_in = None;
        Poll::Ready(read)
    }
}

impl AsyncWrite for SshStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.input {
            Some(input) => Pin::new(input).poll_write(cx, bytes),
            None => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input.as_mut().map_or(Poll::Ready(Ok(())), |input| Pin::new(input).poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Shutting a pipe down does nothing: only closing it lets the container see the end of its input.
        self.input = None;
        Poll::Ready(Ok(()))
    }
}
