//! Streams between a caller and a container.

use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::Stream;
use hoist_proto::clock::Timestamp;
use hoist_runtime::supervisor::frame;
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::Result;

/// An output stream of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamKind {
    /// Also used for everything that a terminal shows.
    Stdout,
    Stderr,
}

/// A piece of output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputChunk {
    pub stream: StreamKind,
    pub data: Bytes,
}

/// A caller's connection to a process. Dropping it detaches.
#[derive(Debug)]
pub struct AttachedStreams {
    /// The process's output. For a container, it includes everything written since `attach`, even if that was called
    /// before the start.
    pub output: ProcessOutput,
    /// The process's input.
    pub input: ContainerStdin,
    /// Whether the process has a terminal (in that case, all output is `Stdout`).
    pub tty: bool,
}

/// A process's output.
#[derive(Debug)]
pub struct ProcessOutput {
    source: OutputSource,
    buffer: BytesMut,
    /// Cancelled when the output is to end, even if a background process still holds it open.
    ending: CancellationToken,
    /// How much has been read since `ending`.
    late_bytes: usize,
}

#[derive(Debug)]
enum OutputSource {
    /// An attach stream of a supervisor.
    Frames(OwnedReadHalf),
    /// The process's own pipes.
    Pipes {
        stdout: Option<pipe::Receiver>,
        stderr: Option<pipe::Receiver>,
    },
    Terminal(std::sync::Arc<AsyncFd<OwnedFd>>),
}

const READ_BUFFER_BYTES: usize = 64 << 10;

/// The most that two pipes can hold when a process exits. Anything more is from another process.
const MAX_LATE_BYTES: usize = 2 << 20;

impl ProcessOutput {
    fn new(source: OutputSource) -> Self {
        Self { source, buffer: BytesMut::new(), ending: CancellationToken::new(), late_bytes: 0 }
    }

    /// Returns the token that ends the output once everything already written has been read.
    pub(crate) fn ending(&self) -> CancellationToken {
        self.ending.clone()
    }

    /// Returns the next piece of output, or `None` once the process has closed its output or ended.
    ///
    /// # Errors
    /// If the connection to the supervisor breaks.
    #[hoist_toolbox::boxed]
    pub async fn next(&mut self) -> Result<Option<OutputChunk>> {
        if self.late_bytes >= MAX_LATE_BYTES {
            return Ok(None);
        }
        let ending = self.ending();
        let drained = async {
            ending.cancelled().await;
            // A read can be pending only because this task has to yield; it is polled again before this ends.
            tokio::time::sleep(Duration::from_millis(1)).await;
        };
        let chunk = tokio::select! {
            biased;
            chunk = self.read() => chunk?,
            () = drained => None,
        };
        if ending.is_cancelled() {
            self.late_bytes += chunk.as_ref().map_or(0, |chunk| chunk.data.len());
        }
        Ok(chunk)
    }

    async fn read(&mut self) -> Result<Option<OutputChunk>> {
        self.buffer.reserve(READ_BUFFER_BYTES);
        match &mut self.source {
            OutputSource::Frames(stream) => loop {
                if let Some(chunk) = take_frame(&mut self.buffer)? {
                    return Ok(Some(chunk));
                }
                if stream.read_buf(&mut self.buffer).await? == 0 {
                    return Ok(None);
                }
            },
            OutputSource::Pipes { stdout, stderr } => loop {
                let mut err = BytesMut::new();
                let (stream, count) = match (stdout.as_mut(), stderr.as_mut()) {
                    (None, None) => return Ok(None),
                    (Some(out), None) => (StreamKind::Stdout, out.read_buf(&mut self.buffer).await?),
                    (None, Some(err)) => (StreamKind::Stderr, err.read_buf(&mut self.buffer).await?),
                    (Some(out), Some(other)) => {
                        err.reserve(READ_BUFFER_BYTES);
                        tokio::select! {
                            count = out.read_buf(&mut self.buffer) => (StreamKind::Stdout, count?),
                            count = other.read_buf(&mut err) => {
                                let count = count?;
                                self.buffer = err;
                                (StreamKind::Stderr, count)
                            }
                        }
                    }
                };
                if count > 0 {
                    return Ok(Some(OutputChunk { stream, data: self.buffer.split().freeze() }));
                }
                match stream {
                    StreamKind::Stdout => *stdout = None,
                    StreamKind::Stderr => *stderr = None,
                }
            },
            OutputSource::Terminal(terminal) => {
                let mut buffer = vec![0; 16 << 10];
                loop {
                    let mut ready = terminal.readable().await?;
                    match ready.try_io(|fd| Ok(rustix::io::read(fd, buffer.as_mut_slice())?)) {
                        Ok(Ok(count)) if count > 0 => {
                            buffer.truncate(count);
                            return Ok(Some(OutputChunk { stream: StreamKind::Stdout, data: buffer.into() }));
                        }
                        // A terminal returns EIO once its last process has exited.
                        Ok(_) => return Ok(None),
                        Err(_) => continue,
                    }
                }
            }
        }
    }
}

fn take_frame(buffer: &mut BytesMut) -> io::Result<Option<OutputChunk>> {
    let Some((kind, length)) = frame::parse(buffer) else { return Ok(None) };
    let stream = match kind {
        frame::STDOUT => StreamKind::Stdout,
        frame::STDERR => StreamKind::Stderr,
        _ => return Err(io::Error::other("unexpected data from the container's supervisor")),
    };
    if buffer.len() < frame::FRAME_HEADER_LEN + length {
        buffer.reserve(frame::FRAME_HEADER_LEN + length - buffer.len());
        return Ok(None);
    }
    buffer.advance(frame::FRAME_HEADER_LEN);
    Ok(Some(OutputChunk { stream, data: buffer.split_to(length).freeze() }))
}

/// A process's input. Does nothing if stdin is not open or was not requested.
#[derive(Debug)]
pub struct ContainerStdin {
    sink: StdinSink,
}

#[derive(Debug)]
enum StdinSink {
    Closed,
    Frames { stream: OwnedWriteHalf, wanted: bool },
    Pipe(pipe::Sender),
    Terminal(std::sync::Arc<AsyncFd<OwnedFd>>),
}

impl ContainerStdin {
    /// Writes bytes to the process; waits while the process is not reading.
    ///
    /// # Errors
    /// If the process has closed its input or exited.
    #[hoist_toolbox::boxed]
    pub async fn write(&mut self, data: &[u8]) -> Result<()> {
        match &mut self.sink {
            StdinSink::Closed | StdinSink::Frames { wanted: false, .. } => {}
            StdinSink::Frames { stream, .. } => {
                for piece in data.chunks(frame::MAX_FRAME_BYTES) {
                    stream.write_all(&frame::header(frame::STDIN, piece.len())).await?;
                    stream.write_all(piece).await?;
                }
            }
            StdinSink::Pipe(pipe) => pipe.write_all(data).await?,
            StdinSink::Terminal(terminal) => {
                let mut rest = data;
                while !rest.is_empty() {
                    let mut ready = terminal.writable().await?;
                    if let Ok(result) = ready.try_io(|fd| Ok(rustix::io::write(fd, rest)?)) {
                        rest = &rest[result?..];
                    }
                }
            }
        }
        Ok(())
    }

    /// Ends the input (`stdin_once`, execs): the process reads end of file.
    ///
    /// # Errors
    /// If the connection to the supervisor breaks.
    #[hoist_toolbox::boxed]
    pub async fn close(&mut self) -> Result<()> {
        match &mut self.sink {
            StdinSink::Frames { stream, wanted } => {
                if std::mem::take(wanted) {
                    stream.write_all(&frame::header(frame::STDIN, 0)).await?;
                }
            }
            StdinSink::Pipe(_) => self.sink = StdinSink::Closed,
            // On a terminal, only the user can end the input, by typing the character for it.
            StdinSink::Closed | StdinSink::Terminal(_) => {}
        }
        Ok(())
    }
}

impl AttachedStreams {
    /// Connects through a supervisor's attach stream.
    pub(crate) fn from_supervisor(stream: UnixStream, stdin: bool, tty: bool) -> Self {
        let (read, write) = stream.into_split();
        Self {
            output: ProcessOutput::new(OutputSource::Frames(read)),
            input: ContainerStdin { sink: StdinSink::Frames { stream: write, wanted: stdin } },
            tty,
        }
    }

    /// Connects to the process's own pipes.
    pub(crate) fn pipes(stdin: Option<OwnedFd>, stdout: Option<OwnedFd>, stderr: Option<OwnedFd>) -> io::Result<Self> {
        let receive = |fd: Option<OwnedFd>| fd.map(pipe::Receiver::from_owned_fd).transpose();
        let source = OutputSource::Pipes { stdout: receive(stdout)?, stderr: receive(stderr)? };
        let sink = stdin.map(pipe::Sender::from_owned_fd).transpose()?.map_or(StdinSink::Closed, StdinSink::Pipe);
        Ok(Self { output: ProcessOutput::new(source), input: ContainerStdin { sink }, tty: false })
    }

    /// Connects to the master of the process's terminal.
    pub(crate) fn terminal(terminal: std::sync::Arc<AsyncFd<OwnedFd>>) -> Self {
        Self {
            output: ProcessOutput::new(OutputSource::Terminal(terminal.clone())),
            input: ContainerStdin { sink: StdinSink::Terminal(terminal) },
            tty: true,
        }
    }
}

/// A line of a container's log, including its newline if it had one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    pub time: Timestamp,
    pub stream: StreamKind,
    pub line: Bytes,
}

/// Lines of a log, oldest first.
#[derive(Debug)]
pub struct LogStream {
    pub(crate) receiver: mpsc::Receiver<Result<LogEntry>>,
    /// Whether all lines were requested but the oldest were rotated away.
    pub is_cut: bool,
}

impl LogStream {
    /// Returns the next line, or `None` at the end (with `follow`, when the container stops).
    ///
    /// # Errors
    /// If a log file cannot be read.
    #[hoist_toolbox::boxed]
    pub async fn next(&mut self) -> Result<Option<LogEntry>> {
        self.receiver.recv().await.transpose()
    }
}

impl Stream for LogStream {
    type Item = Result<LogEntry>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.receiver.poll_recv(cx)
    }
}
