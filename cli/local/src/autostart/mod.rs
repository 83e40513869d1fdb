//! Starts the daemon on demand if none is running. [`job`] chooses among the daemons of batch jobs.

mod job;

use std::{
    ffi::OsStr,
    fs::File,
    io::{self, Read, Write},
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::net::UnixStream,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use fs_err::os::unix::fs::OpenOptionsExt;
use hoist_cli_base::client::{
    Autostart, Client, ClientError, DAEMON_START_TIMEOUT, DaemonHost, PUBLIC_SOCKET_NAME, UNIT_RUN_ROOT,
    has_project_rights, unit,
};
use hoist_toolbox::{instance::DEFAULT_DATA_ROOT, user_roots};
use nix::unistd::{Group, getegid, getgroups};

pub use job::TEMPORARY_ROOTS_ENV;

/// The group whose members may use the machine's daemon.
const SOCKET_GROUP: &str = "hoist";
/// How long a daemon that has the directories gets to answer before the start is tried again.
const RESTART_INTERVAL: Duration = Duration::from_millis(500);
const ANSWER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How an attempt to start a daemon has ended, unless it has failed.
enum Launch {
    Ready,
    /// Another daemon has the directories. It may be starting, running or exiting.
    Occupied,
}

/// The settings for starting a daemon that is not running.
#[derive(Debug, Clone)]
pub struct LocalDaemon {
    pub data_root: PathBuf,
    pub run_root: PathBuf,
    /// The daemon's settings, if they are not in the usual place.
    pub config_file: Option<PathBuf>,
}

impl LocalDaemon {
    /// Returns the settings for these directories. A user who may not use the machine's daemon gets their own daemon,
    /// in the user's directories. Commands for the job queue use the machine's daemon if there is one, and so do all
    /// commands of a user who has a role in its projects.
    pub fn new(data_root: &Path, run_root: &Path, for_queue: bool) -> Self {
        let mut chosen = Self { data_root: data_root.to_owned(), run_root: run_root.to_owned(), config_file: None };
        let answers = |socket: &str| UnixStream::connect(run_root.join(socket)).is_ok();
        let is_usable = || answers("hoist.sock") || for_queue && answers(PUBLIC_SOCKET_NAME);
        let has_role = || has_project_rights(&run_root.join(PUBLIC_SOCKET_NAME));
        let is_for_machine = || is_usable() || has_role() || is_stopped_for_caller(run_root, for_queue);
        if rustix::process::geteuid().is_root() || run_root == Path::new(UNIT_RUN_ROOT) && is_for_machine() {
            return chosen;
        }
        if run_root == Path::new(UNIT_RUN_ROOT) {
            chosen.run_root = job::run_root();
        }
        if data_root == Path::new(DEFAULT_DATA_ROOT) {
            chosen.data_root = user_roots::data_root().path;
        }
        chosen
    }

    /// Returns a client that starts this daemon if necessary.
    pub fn client(self) -> Client {
        Client::starting(DaemonHost::from_run_root(&self.run_root), self)
    }

    fn socket(&self) -> PathBuf {
        self.run_root.join("hoist.sock")
    }

    fn log_path(&self) -> PathBuf {
        self.run_root.join("daemon.log")
    }

    fn failure(&self, reason: String) -> ClientError {
        ClientError::Start { reason, log: self.log_path() }
    }

    fn answers_within(&self, patience: Duration) -> bool {
        let deadline = Instant::now() + patience;

        while ping(&self.socket()).is_err() {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(ANSWER_POLL_INTERVAL);
        }
        true
    }

    fn launch(&self) -> Result<Launch, ClientError> {
        let log_path = self.log_path();
        let fail = |reason: String| self.failure(reason);
        let start = |data_root: &Path| -> Result<String, ClientError> {
            let (mut reader, child) = self.spawn(data_root, &log_path).map_err(|err| fail(err.to_string()))?;
            let mut answer = String::new();
            reader.read_to_string(&mut answer).map_err(|err| fail(err.to_string()))?;
            // The daemon outlives this process; its new parent reaps it.
            drop(child);
            Ok(answer)
        };
        let is_users = !rustix::process::geteuid().is_root();
        let turn = is_users.then(|| job::lock_step(&self.run_root, "start.lock"));
        let _turn = turn.transpose().map_err(|err| fail(err.to_string()))?;
        if is_users && UnixStream::connect(self.socket()).is_ok() {
            return Ok(Launch::Occupied);
        }
        let mut answer = start(&self.data_root)?;
        // The other daemon may belong to a login session or to another job.
        let mut other = None;
        for _ in 0..3 {
            if is_users && answer.trim() == "already" && other.is_none() {
                other = job::wait_for_daemon_using(&self.data_root);
                if other.is_none() {
                    answer = start(&self.data_root)?;
                }
            }
        }
        if is_users && answer.trim() == "already" && lock_holder(&self.data_root) != lock_holder(&self.run_root) {
            match (job::data_root().filter(|_| self.data_root == user_roots::data_root().path), other) {
                (Some(temporary), _) => answer = start(&temporary)?,
                (None, Some(other)) => {
                    return Err(fail(format!(
                        "another daemon of yours, such as that of a batch job, is using {}; wait until it exits, or use \
                         it with -H unix://{}/hoist.sock",
                        self.data_root.display(),
                        other.display()
                    )));
                }
                (None, None) => {}
            }
        }
        match answer.trim() {
            "ready" => Ok(Launch::Ready),
            "already" => Ok(Launch::Occupied),
            "" => Err(fail("it exited without an error message".to_owned())),
            reason => Err(fail(reason.to_owned())),
        }
    }

    fn spawn(&self, data_root: &Path, log_path: &Path) -> io::Result<(File, std::process::Child)> {
        if rustix::process::geteuid().is_root() {
            fs_err::create_dir_all(&self.run_root)?;
        } else {
            user_roots::make_private(&self.run_root)?;
        }
        // One start at a time: only the daemon may inherit the pipe's writing end, and another start must not close it.
        static DAEMON_START_LOCK: Mutex<()> = Mutex::new(());
        let _starting = DAEMON_START_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        // The daemon must not inherit this command's pipes: a process that waits for end of file on one would block
        // until the daemon exits.
        hoist_runtime::inherit::set_inherited_fds_cloexec()?;
        let log = fs_err::OpenOptions::new().create(true).append(true).mode(0o600).open(log_path)?.into_file();
        let (reader, writer): (OwnedFd, OwnedFd) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::empty())?;
        rustix::io::fcntl_setfd(&reader, rustix::io::FdFlags::CLOEXEC)?;
        let program = std::env::current_exe()?;
        let mut command = Command::new(program);
        command
            .arg("daemon")
            .arg("--ready-fd")
            .arg(writer.as_raw_fd().to_string())
            .arg("--data-root")
            .arg(data_root)
            .arg("--run-root")
            .arg(&self.run_root)
            .args(self.config_file.iter().flat_map(|file| [OsStr::new("--config-file"), file.as_os_str()]))
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let child = if self.belongs_to_job() {
            let data_root = job::data_root().filter(|temporary| temporary == data_root);
            let roots = std::env::join_paths(data_root.iter().chain([&self.run_root])).map_err(io::Error::other)?;
            command.env(job::TEMPORARY_ROOTS_ENV, roots);
            // Spawn from another thread, so that this one keeps its CPU affinity.
            let spawn = || {
                job::use_step_cpus();
                command.spawn()
            };
            std::thread::scope(|scope| scope.spawn(spawn).join()).expect("starting a process does not panic")?
        } else {
            command.spawn()?
        };
        // Now only the daemon has the write end, so the pipe closes when the daemon exits.
        drop(writer);
        Ok((File::from(reader), child))
    }
}

impl Autostart for LocalDaemon {
    fn belongs_to_job(&self) -> bool {
        !rustix::process::geteuid().is_root() && job::is_job_run_root(&self.run_root)
    }

    fn with_user_images(&self) -> Option<(Client, fs_err::File)> {
        let is_temporary = self.belongs_to_job() && lock_holder(&self.data_root) != lock_holder(&self.run_root);
        let turn = is_temporary.then(|| job::lock_step(&self.run_root, "images.lock").ok()).flatten()?;
        let run_root = job::wait_for_daemon_using(&self.data_root).unwrap_or_else(|| self.run_root.join("images"));

        let other = Self { run_root, ..self.clone() };
        let client = if other.belongs_to_job() { other.client() } else { other.client().without_autostart() };
        Some((client, turn))
    }

    /// Starts the daemon as its unit if that is installed and has the same settings, otherwise as a separate process.
    fn start(&self) -> Result<(), ClientError> {
        if self.run_root == Path::new(UNIT_RUN_ROOT) && !rustix::process::geteuid().is_root() {
            return Err(ClientError::MachineDaemonStopped { own_run_root: job::run_root() });
        }

        let is_usual = self.data_root == Path::new(DEFAULT_DATA_ROOT) && self.run_root == Path::new(UNIT_RUN_ROOT);
        if is_usual && self.config_file.is_none() && unit::is_installed() {
            return unit::start();
        }

        let deadline = Instant::now() + DAEMON_START_TIMEOUT;
        loop {
            match self.launch()? {
                Launch::Ready => return Ok(()),
                Launch::Occupied if self.answers_within(RESTART_INTERVAL) => return Ok(()),
                Launch::Occupied if Instant::now() < deadline => {}
                Launch::Occupied => {
                    return Err(self.failure(format!(
                        "another daemon is using {} or {}, but does not answer at {}; stop it, or use its socket with -H",
                        self.data_root.display(),
                        self.run_root.display(),
                        self.socket().display()
                    )));
                }
            }
        }
    }
}

/// Returns whether the machine's daemon, which the caller cannot reach, has run since the boot and would be theirs to
/// use. A daemon of their own would then show them an empty queue, and run their jobs beside it.
fn is_stopped_for_caller(run_root: &Path, for_queue: bool) -> bool {
    let is_member = || {
        let Ok(Some(group)) = Group::from_name(SOCKET_GROUP) else { return false };
        getegid() == group.gid || getgroups().is_ok_and(|groups| groups.contains(&group.gid))
    };
    let is_denied = || {
        UnixStream::connect(run_root.join("hoist.sock"))
            .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    };

    run_root.join("daemon.lock").exists() && (for_queue || !is_denied() && is_member())
}

/// Checks that a daemon is alive behind a socket. That of a killed one accepts connections until its last thread has exited.
fn ping(socket: &Path) -> io::Result<()> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(DAEMON_START_TIMEOUT))?;
    stream.write_all(b"GET /_ping HTTP/1.0\r\n\r\n")?;

    match stream.read_exact(&mut [0]) {
        // It is still loading its containers, or is busy; the command's own request waits longer.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
        answer => answer,
    }
}

/// Returns the process recorded in a root directory's lock file.
fn lock_holder(root: &Path) -> Option<String> {
    std::fs::read_to_string(root.join("daemon.lock")).ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_socket_that_only_accepts_is_no_living_daemon() {
        let run_root = tempfile::tempdir().unwrap();
        let socket = run_root.path().join("hoist.sock");
        let listener = UnixListener::bind(&socket).unwrap();

        let daemon = std::thread::spawn(move || {
            drop(listener.accept().unwrap());

            let (mut client, _) = listener.accept().unwrap();
            client.write_all(b"H").unwrap();
            client
        });
        assert!(ping(&socket).is_err());
        assert!(ping(&socket).is_ok());
        daemon.join().unwrap();
    }
}
