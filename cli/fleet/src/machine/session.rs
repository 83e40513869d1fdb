//! One SSH connection to a machine, on which `session.sh` answers requests.

use std::{
    path::Path,
    process::Stdio,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use hoist_cli_base::client::SshHost;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    task::JoinHandle,
    time::timeout,
};

use super::MachineError;

const SESSION_SCRIPT: &str = include_str!("session.sh");
/// Reads the script from standard input. It has no character that another login shell would interpret in quotes.
const BOOTSTRAP: &str = r#"echo; echo "$1 0"; read -r size && eval "$(head -c "$size")""#;
/// Longer than the script waits for its lock, and enough for a user to answer the questions of ssh.
const ANSWER_TIMEOUT: Duration = Duration::from_mins(11);
/// How long a transfer may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_mins(2);
/// How long ssh may take to print why the connection has ended.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_ANSWER_BYTES: u64 = 16 << 20;
const KEPT_ERROR_LINES: usize = 40;
const CHUNK_BYTES: usize = 256 << 10;

/// What the script has printed for a request.
#[derive(Debug, Default)]
pub(super) struct Answer {
    pub(super) is_success: bool,
    output: String,
}

impl Answer {
    pub(super) fn facts<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.output.lines().filter_map(move |line| line.strip_prefix('@')?.strip_prefix(key)?.strip_prefix('='))
    }

    pub(super) fn fact<'a>(&'a self, key: &'a str) -> Option<&'a str> {
        self.facts(key).next()
    }

    /// Returns the lines that are not facts.
    pub(super) fn message(&self) -> String {
        let lines: Vec<&str> = self.output.lines().filter(|line| !line.starts_with('@')).collect();
        lines.join("\n").trim().to_owned()
    }
}

/// The connection ends when this is dropped.
#[derive(Debug)]
pub(super) struct Session {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    /// Random, so that neither a login banner nor a program's output can end an answer.
    marker: String,
    errors: Arc<Mutex<Vec<String>>>,
    error_reader: JoinHandle<()>,
    _ssh: Child,
}

impl Session {
    pub(super) async fn open(address: &SshHost) -> Result<Self, MachineError> {
        let marker = hoist_toolbox::hex(&hoist_toolbox::random::<12>());
        let mut ssh = Command::new("ssh")
            // A shared connection that began here would keep the groups that the user had before the installation.
            .args(["-o", "ControlMaster=no", "-o", "ServerAliveInterval=10", "-o", "ServerAliveCountMax=3"])
            .args(address.login_arguments())
            .arg(format!("sh -c '{BOOTSTRAP}' hoist {marker}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(MachineError::NoSsh)?;

        let (Some(input), Some(output), Some(stderr)) = (ssh.stdin.take(), ssh.stdout.take(), ssh.stderr.take()) else {
            return Err(MachineError::NoSsh(std::io::Error::other("its standard streams are not open")));
        };
        let errors = Arc::default();
        let error_reader = tokio::spawn(collect_errors(stderr, Arc::clone(&errors)));

        let mut session = Self { input, output: BufReader::new(output), marker, errors, error_reader, _ssh: ssh };
        match session.load_script().await {
            Err(MachineError::Disconnected(said)) => Err(MachineError::from_failed_login(said)),
            other => other.map(|()| session),
        }
    }

    /// Continues as root. The password must be right, or sudo would read further input as attempts.
    pub(super) async fn become_root(&mut self, password: Option<&str>) -> Result<(), MachineError> {
        let marker = self.marker.clone();
        let sudo: &[&str] = if password.is_some() { &["sudo", "-k", "-S", "-p", ""] } else { &["sudo", "-n"] };
        self.request("become", &[sudo, &["sh", "-c", BOOTSTRAP, "hoist", &marker]].concat()).await?;

        if let Some(password) = password {
            self.write(format!("{password}\n").as_bytes()).await?;
        }
        self.load_script().await
    }

    async fn load_script(&mut self) -> Result<(), MachineError> {
        self.answer().await?;
        self.write(format!("{}\n{SESSION_SCRIPT}", SESSION_SCRIPT.len()).as_bytes()).await?;
        self.answer().await.map(drop)
    }

    pub(super) async fn call(&mut self, name: &str, arguments: &[&str]) -> Result<Answer, MachineError> {
        self.request(name, arguments).await?;
        self.answer().await
    }

    /// Makes a request that is followed by `size` bytes. Reports how many of them have been sent.
    pub(super) async fn upload(
        &mut self,
        arguments: &[&str],
        mut content: impl AsyncReadExt + Unpin,
        size: u64,
        on_progress: &dyn Fn(u64),
    ) -> Result<Answer, MachineError> {
        self.request("receive", &[arguments, &[&size.to_string()]].concat()).await?;

        let mut chunk = vec![0; CHUNK_BYTES];
        let mut sent = 0;
        while sent < size {
            let chunk = &mut chunk[..chunk_length(size - sent)];
            content.read_exact(chunk).await?;
            self.write(chunk).await?;

            sent += chunk.len() as u64;
            on_progress(sent);
        }
        self.answer().await
    }

    /// Copies a stored file to `target`. Reports how many of how many bytes have arrived.
    pub(super) async fn download(
        &mut self,
        name: &str,
        target: &Path,
        on_progress: &dyn Fn(u64, u64),
    ) -> Result<(), MachineError> {
        self.request("send", &[name]).await?;
        let first_line = self.read_line().await?;
        let Some(size) = first_line.strip_prefix("@size=").and_then(|size| size.trim().parse::<u64>().ok()) else {
            self.answer().await?;
            return Err(MachineError::Failed { action: format!("read {name}"), said: first_line.trim().to_owned() });
        };

        let mut file = fs_err::tokio::File::create(target).await?;
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut received = 0;
        while received < size {
            let chunk = &mut chunk[..chunk_length(size - received)];
            match timeout(STALL_TIMEOUT, self.output.read_exact(chunk)).await {
                Ok(Ok(_)) => file.write_all(chunk).await?,
                Ok(Err(_)) => return Err(self.disconnected().await),
                Err(_) => return Err(MachineError::Silent(STALL_TIMEOUT)),
            }

            received += chunk.len() as u64;
            on_progress(received, size);
        }

        file.flush().await?;
        self.answer().await.map(drop)
    }

    async fn request(&mut self, name: &str, arguments: &[&str]) -> Result<(), MachineError> {
        if arguments.iter().any(|argument| argument.contains(['\n', '\0'])) {
            return Err(MachineError::LineBreak);
        }

        let lines: String = arguments.iter().flat_map(|argument| [argument, "\n"]).collect();
        self.write(format!("{name} {}\n{lines}", arguments.len()).as_bytes()).await
    }

    async fn answer(&mut self) -> Result<Answer, MachineError> {
        let mut output = String::new();
        while (output.len() as u64) < MAX_ANSWER_BYTES {
            let line = self.read_line().await?;
            if let Some(code) = line.strip_prefix(&self.marker) {
                return Ok(Answer { is_success: code.trim() == "0", output });
            }
            output.push_str(&line);
        }
        Err(MachineError::Unreadable("an answer that does not end".to_owned()))
    }

    async fn read_line(&mut self) -> Result<String, MachineError> {
        let mut line = Vec::new();
        let mut limited = (&mut self.output).take(MAX_ANSWER_BYTES);

        match timeout(ANSWER_TIMEOUT, limited.read_until(b'\n', &mut line)).await {
            Ok(Ok(1..)) => Ok(String::from_utf8_lossy(&line).into_owned()),
            Ok(_) => Err(self.disconnected().await),
            Err(_) => Err(MachineError::Silent(ANSWER_TIMEOUT)),
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), MachineError> {
        match timeout(STALL_TIMEOUT, self.input.write_all(bytes)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(self.disconnected().await),
            Err(_) => Err(MachineError::Silent(STALL_TIMEOUT)),
        }
    }

    async fn disconnected(&mut self) -> MachineError {
        if !self.error_reader.is_finished() {
            // The process for a jump host can keep the pipe open.
            let _ = timeout(EXIT_TIMEOUT, &mut self.error_reader).await;
        }

        let lines = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        MachineError::Disconnected(lines.join("\n"))
    }
}

fn chunk_length(remaining: u64) -> usize {
    usize::try_from(remaining).map_or(CHUNK_BYTES, |remaining| remaining.min(CHUNK_BYTES))
}

/// Keeps the last lines that ssh prints. Its questions go to the terminal directly.
async fn collect_errors(stderr: ChildStderr, errors: Arc<Mutex<Vec<String>>>) {
    let mut lines = BufReader::new(stderr).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let mut errors = errors.lock().unwrap_or_else(PoisonError::into_inner);
        if errors.len() == KEPT_ERROR_LINES {
            errors.remove(0);
        }
        errors.push(String::from_utf8_lossy(&line).trim().to_owned());
    }
}
