//! Copies data between a client and a process.

use bytes::{BufMut, BytesMut};
use hoist_engine::{AttachedStreams, ContainerStdin, LogStream, OutputChunk, ProcessOutput, StreamKind};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::{detach::DetachKeys, frames, hijack::HijackedConnection};
use crate::docker::containers::logs::LogLineFormat;

/// The streams that a connection transfers.
#[derive(Debug, Default)]
pub struct PumpOptions {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// Whether output is sent unchanged instead of in frames that name its stream.
    pub raw: bool,
    /// The keys to detect in the input of a terminal.
    pub keys: DetachKeys,
}

/// How a client's connection to a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PumpOutcome {
    /// The process has closed its output.
    Over,
    /// The client has pressed its detach keys or disconnected.
    Detached,
}

/// Transfers data until the process's output has ended and `over` is ready, or the client detaches.
pub async fn run(
    taken: HijackedConnection,
    attached: AttachedStreams,
    earlier: Option<LogStream>,
    plan: PumpOptions,
    over: impl Future,
) -> PumpOutcome {
    let HijackedConnection { mut reader, mut writer } = taken;
    let AttachedStreams { output, mut input, tty } = attached;
    let keys = (tty && plan.stdin).then(|| plan.keys.clone());
    let outward = async {
        if let Some(lines) = earlier
            && replay(lines, &mut writer, plan.raw).await.is_err()
        {
            return PumpOutcome::Detached;
        }
        if forward(output, &mut writer, &plan).await == PumpOutcome::Detached {
            return PumpOutcome::Detached;
        }
        over.await;
        let _ = writer.shutdown().await;
        PumpOutcome::Over
    };
    let mut outward = std::pin::pin!(outward);
    let inward = async {
        if plan.stdin {
            feed(&mut reader, &mut input, keys).await
        } else {
            // No input is expected, and its end does not mean that the client has disconnected.
            let mut ignored = [0; 256];
            while matches!(reader.read(&mut ignored).await, Ok(1..)) {}
            InputEndReason::Ended
        }
    };
    tokio::select! {
        parting = &mut outward => return parting,
        fed = inward => if matches!(fed, InputEndReason::Detached) { return PumpOutcome::Detached },
    }
    outward.await
}

/// Why there is no more input.
enum InputEndReason {
    Ended,
    Detached,
}

async fn feed(
    reader: &mut (impl tokio::io::AsyncRead + Unpin),
    input: &mut ContainerStdin,
    mut keys: Option<DetachKeys>,
) -> InputEndReason {
    let mut buffer = BytesMut::with_capacity(32 << 10);
    let mut passed = Vec::new();
    loop {
        buffer.clear();
        if !matches!(reader.read_buf(&mut buffer).await, Ok(1..)) {
            // The input of a terminal does not end, so a client with detach keys has detached, as Docker's client does
            // when they are pressed.
            if keys.is_some() {
                return InputEndReason::Detached;
            }
            let _ = input.close().await;
            return InputEndReason::Ended;
        }
        let data = match &mut keys {
            Some(keys) => {
                passed.clear();
                if keys.watch(&buffer, &mut passed) {
                    return InputEndReason::Detached;
                }
                &passed[..]
            }
            None => &buffer[..],
        };
        if !data.is_empty() && input.write(data).await.is_err() {
            // The process no longer reads, but its output still matters.
            return InputEndReason::Ended;
        }
    }
}

async fn forward(mut output: ProcessOutput, writer: &mut (impl AsyncWrite + Unpin), plan: &PumpOptions) -> PumpOutcome {
    let mut framed = BytesMut::new();
    loop {
        let chunk = match output.next().await {
            Ok(Some(chunk)) => chunk,
            Ok(None) => return PumpOutcome::Over,
            Err(err) => {
                tracing::debug!("cannot read the output of a process: {}", err.message());
                return PumpOutcome::Over;
            }
        };
        if !wanted(&chunk, plan) {
            continue;
        }
        let sent = if plan.raw {
            writer.write_all(&chunk.data).await
        } else {
            framed.clear();
            frames::put(&mut framed, kind(chunk.stream), &chunk.data);
            writer.write_all(&framed).await
        };
        if sent.is_err() || writer.flush().await.is_err() {
            return PumpOutcome::Detached;
        }
    }
}

fn wanted(chunk: &OutputChunk, plan: &PumpOptions) -> bool {
    match chunk.stream {
        StreamKind::Stdout => plan.stdout,
        StreamKind::Stderr => plan.stderr,
    }
}

/// Returns the frame type of a stream.
pub fn kind(stream: StreamKind) -> u8 {
    match stream {
        StreamKind::Stdout => frames::STDOUT,
        StreamKind::Stderr => frames::STDERR,
    }
}

/// Sends the earlier output, and nothing that follows.
pub async fn replay_output(taken: HijackedConnection, earlier: Option<LogStream>, raw: bool) {
    let mut writer = taken.writer;
    if let Some(lines) = earlier {
        let _ = replay(lines, &mut writer, raw).await;
    }
    let _ = writer.shutdown().await;
}

async fn replay(mut lines: LogStream, writer: &mut (impl AsyncWrite + Unpin), tty: bool) -> std::io::Result<()> {
    let mut out = BytesMut::new();
    while let Ok(Some(entry)) = lines.next().await {
        LogLineFormat::default().put(&mut out, &entry, tty);
        if out.len() > 32 << 10 {
            writer.write_all(&out).await?;
            out.clear();
        }
    }
    writer.write_all(&out).await?;
    writer.flush().await
}

/// Sends the reason why a process could not be started in place of its output.
pub async fn send_start_error(taken: HijackedConnection, message: &str, tty: bool) {
    let mut writer = taken.writer;
    let mut out = BytesMut::new();
    let line = format!("{message}\r\n");
    if tty {
        out.put_slice(line.as_bytes());
    } else {
        frames::put(&mut out, frames::STDERR, line.as_bytes());
    }
    let _ = writer.write_all(&out).await;
    let _ = writer.shutdown().await;
}
