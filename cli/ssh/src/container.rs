//! Processes and ports in a session's container, on whichever node it runs.

use bytes::{Bytes, BytesMut};
use hoist_cli_base::{
    client::{Client, UpgradedConnection},
    failure::Failure,
    stream::{IncomingMessage, SessionProtocol},
};
use hoist_docker::{
    dto::{
        exec::ExecBody,
        session::{ExecSessionRequest, ProcessSessionCommand, ProcessSessionEvent},
    },
    frames,
};
use hoist_proto::spec::SessionSpec;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};

const READ_BUFFER_BYTES: usize = 128 << 10;
const UPGRADE_PROTOCOL: &str = "hoist-frames";

/// The container of a running session.
#[derive(Clone)]
pub struct SessionContainer {
    pub client: Client,
    pub id: String,
}

/// What a client has asked for before it starts a process.
#[derive(Debug, Default)]
pub(crate) struct ProcessOptions {
    /// The rows and columns of its terminal, if it gets one.
    pub(crate) terminal: Option<(u16, u16)>,
    pub(crate) env: Vec<String>,
    /// It gets `SIGHUP` when its channel is closed, as every process with a terminal does.
    pub(crate) ends_with_channel: bool,
}

pub(crate) enum ProcessOutput {
    Stdout(Bytes),
    Stderr(Bytes),
    Exit(i32),
}

pub(crate) struct ProcessReader {
    stream: ReadHalf<UpgradedConnection>,
    buffer: BytesMut,
}

pub(crate) struct ProcessWriter {
    stream: WriteHalf<UpgradedConnection>,
    frame: BytesMut,
}

impl SessionContainer {
    /// Starts the session's helper program with these arguments.
    pub(crate) async fn start(
        &self,
        arguments: Vec<String>,
        options: ProcessOptions,
    ) -> Result<(ProcessReader, ProcessWriter), Failure> {
        let tty = options.terminal.is_some();
        let hang_up = tty || options.ends_with_channel;
        let exec = ExecBody {
            attach_stdin: true,
            attach_stdout: true,
            attach_stderr: true,
            tty,
            env: options.env,
            cmd: Some([vec![SessionSpec::HELPER.to_owned()], arguments].concat()),
            ..ExecBody::default()
        };
        let (container, console_size) = (self.id.clone(), options.terminal);
        let request =
            ExecSessionRequest { container, exec, detach: false, hang_up, wait_for_output: !tty, console_size };
        let (stream, _) = self.client.post("/hoist/v1/exec").json(&request)?.upgrade(UPGRADE_PROTOCOL).await?;
        let (reader, writer) = tokio::io::split(stream);
        Ok((
            ProcessReader { stream: reader, buffer: BytesMut::new() },
            ProcessWriter { stream: writer, frame: BytesMut::new() },
        ))
    }

    /// Runs the session's helper program, and returns what it prints.
    ///
    /// # Errors
    /// Returns its error message if it fails.
    #[hoist_toolbox::boxed]
    pub async fn run_helper(&self, arguments: Vec<String>) -> Result<String, Failure> {
        let (mut reader, _writer) = self.start(arguments, ProcessOptions::default()).await?;
        let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
        loop {
            match reader.next().await? {
                ProcessOutput::Stdout(bytes) => stdout.extend(bytes),
                ProcessOutput::Stderr(bytes) => stderr.extend(bytes),
                ProcessOutput::Exit(0) => return Ok(String::from_utf8_lossy(&stdout).into_owned()),
                ProcessOutput::Exit(_) => return Err(helper_failure(&stderr)),
            }
        }
    }

    /// Connects to a port on the container's loopback interface.
    ///
    /// # Errors
    /// Fails if nothing listens there.
    #[hoist_toolbox::boxed]
    pub async fn connect(&self, port: u16) -> Result<UpgradedConnection, Failure> {
        let request = self.client.post(format!("/hoist/v1/containers/{}/connect", self.id));
        Ok(request.query("port", port.to_string()).upgrade(UPGRADE_PROTOCOL).await?.0)
    }

    /// Returns when the container has stopped, or can no longer be reached.
    #[hoist_toolbox::boxed]
    pub async fn wait(&self) {
        let _ = self.client.post(format!("/containers/{}/wait", self.id)).bytes().await;
    }
}

/// Returns the error that the session's helper program has printed.
pub(crate) fn helper_failure(stderr: &[u8]) -> Failure {
    let text = String::from_utf8_lossy(stderr);
    match text.trim().trim_start_matches("hoist-session: error: ") {
        usage if usage.starts_with("expected wait, ") => {
            Failure::new("an older version of Hoist has started the session: upgrade its node, and stop it once")
        }
        message => Failure::new(message),
    }
}

impl ProcessReader {
    pub(crate) async fn next(&mut self) -> Result<ProcessOutput, Failure> {
        loop {
            let message = SessionProtocol::Frames.take(&mut self.buffer);
            match message.map_err(|_| Failure::new("the daemon sent invalid data"))? {
                Some(IncomingMessage::Stdout(bytes)) => return Ok(ProcessOutput::Stdout(bytes)),
                Some(IncomingMessage::Stderr(bytes)) => return Ok(ProcessOutput::Stderr(bytes)),
                Some(IncomingMessage::Event(ProcessSessionEvent::Exit { code })) => {
                    return Ok(ProcessOutput::Exit(code));
                }
                Some(IncomingMessage::Event(ProcessSessionEvent::Error { message, .. })) => {
                    return Err(Failure::new(message));
                }
                Some(IncomingMessage::Event(_)) => {}
                None => {
                    self.buffer.reserve(READ_BUFFER_BYTES);
                    if self.stream.read_buf(&mut self.buffer).await? == 0 {
                        return Err(Failure::new("the connection to the session's node was lost"));
                    }
                }
            }
        }
    }
}

impl ProcessWriter {
    /// Sends input; an empty slice ends it.
    pub(crate) async fn input(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.send(frames::STDIN, bytes).await
    }

    pub(crate) async fn command(&mut self, command: &ProcessSessionCommand) -> std::io::Result<()> {
        self.send(frames::EVENT, &serde_json::to_vec(command)?).await
    }

    async fn send(&mut self, kind: u8, payload: &[u8]) -> std::io::Result<()> {
        self.frame.clear();
        frames::put(&mut self.frame, kind, payload);
        self.stream.write_all(&self.frame).await?;
        self.stream.flush().await
    }
}
