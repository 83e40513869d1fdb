//! A connection over which a process is created, receives input, sends output and reports its exit.
//!
//! Frames go both ways (see [`frames`]): output and events to the client, input and commands to the daemon.

use bytes::{Bytes, BytesMut};
use hoist_engine::{AttachedStreams, EngineError};
use hoist_toolbox::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
};

use super::input_meter::InputMeter;
use crate::{
    dto::session::{ProcessSessionCommand, ProcessSessionEvent},
    error::{ApiError, engine_message},
    stream::{frames, hijack::HijackedConnection, pump},
};

/// The content type of upgraded connections of this kind.
pub const FRAMES_CONTENT_TYPE: &str = "application/vnd.hoist.frames";
/// Maximum number of input chunks queued for the process.
const MAX_QUEUED_INPUT_CHUNKS: usize = 32;

/// Returns a failure with the exit code that a command line returns for it.
pub fn engine_error_event(error: EngineError) -> ProcessSessionEvent {
    // The exit code is sent separately, so the message does not need the words that Docker's clients look for.
    let (exit_code, message) = (error.exit_code(), engine_message(&error));
    ProcessSessionEvent::Error { message, status: ApiError::from(error).status.as_u16(), exit_code }
}

/// Returns the failure of a request for which no process was created.
pub fn refusal_event(error: &ApiError) -> ProcessSessionEvent {
    ProcessSessionEvent::Error { message: error.message.clone(), status: error.status.as_u16(), exit_code: 125 }
}

/// The client has closed the connection, which means that it detaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientDisconnected;

/// An upgraded connection that carries frames.
pub struct ProcessSession {
    taken: HijackedConnection,
    unread: BytesMut,
    frame: BytesMut,
}

impl ProcessSession {
    pub fn new(taken: HijackedConnection) -> Self {
        Self { taken, unread: BytesMut::with_capacity(4 << 10), frame: BytesMut::new() }
    }

    /// Sends an event to the client.
    pub async fn send_event(&mut self, event: &ProcessSessionEvent) -> Result<(), ClientDisconnected> {
        let json = serde_json::to_vec(event).map_err(|_| ClientDisconnected)?;
        send(&mut self.taken, &mut self.frame, frames::EVENT, &json).await
    }

    /// Sends the last event and closes the connection.
    pub async fn end(mut self, event: &ProcessSessionEvent) {
        let _ = self.send_event(event).await;
        let _ = self.taken.writer.shutdown().await;
    }

    /// Relays input, output and commands until the process has exited, and returns the result of `exit`. Once
    /// `cut_off` has completed, no further output is waited for.
    ///
    /// # Errors
    /// [`ClientDisconnected`] if the client disconnects.
    pub async fn relay<T, F: Future<Output = ()>>(
        &mut self,
        attached: AttachedStreams,
        exit: impl Future<Output = T>,
        cut_off: impl Future<Output = ()>,
        meter: &InputMeter,
        obey: impl Fn(ProcessSessionCommand) -> F,
    ) -> Result<T, ClientDisconnected> {
        let AttachedStreams { mut output, mut input, tty } = attached;
        let Self { taken: HijackedConnection { reader, writer }, unread, frame } = self;
        let (queue, mut waiting) = mpsc::channel::<Bytes>(MAX_QUEUED_INPUT_CHUNKS);
        let outward = async {
            let mut cut_off = std::pin::pin!(cut_off);
            loop {
                let chunk = tokio::select! {
                    biased;
                    next = output.next() => if let Ok(Some(chunk)) = next { chunk } else { break },
                    () = &mut cut_off => break,
                };
                // A program that keeps redrawing a terminal does not show that anyone is there.
                meter.add_traffic(if tty { 0 } else { chunk.data.len() });
                frame.clear();
                frames::put(frame, pump::kind(chunk.stream), &chunk.data);
                if writer.write_all(frame).await.is_err() || writer.flush().await.is_err() {
                    return Err(ClientDisconnected);
                }
            }
            Ok(exit.await)
        };
        let feed = async {
            while let Some(data) = waiting.recv().await {
                if tty {
                    meter.add_input()
                } else {
                    meter.add_traffic(data.len())
                }
                let fed = if data.is_empty() { input.close().await } else { input.write(&data).await };
                if fed.is_err() {
                    // The process has closed its input: discard the rest.
                    while waiting.recv().await.is_some() {}
                }
            }
            std::future::pending::<()>().await;
        };
        let inward = async {
            loop {
                match frames::take(unread) {
                    Ok(Some((frames::STDIN, data))) => {
                        let _ = queue.send(data).await;
                    }
                    Ok(Some((frames::EVENT, json))) => match json::from_slice(&json) {
                        Ok(order) => obey(order).await,
                        Err(err) => tracing::debug!("ignoring an invalid command from a client: {err}"),
                    },
                    Ok(Some(_)) => {}
                    Ok(None) => match reader.read_buf(unread).await {
                        Ok(1..) => {}
                        _ => return,
                    },
                    Err(err) => {
                        tracing::debug!("cannot read a client's frames: {err}");
                        return;
                    }
                }
            }
        };
        tokio::select! {
            biased;
            ended = outward => ended,
            () = inward => Err(ClientDisconnected),
            () = feed => Err(ClientDisconnected),
        }
    }
}

async fn send(
    taken: &mut HijackedConnection,
    frame: &mut BytesMut,
    kind: u8,
    payload: &[u8],
) -> Result<(), ClientDisconnected> {
    frame.clear();
    frames::put(frame, kind, payload);
    taken.writer.write_all(frame).await.map_err(|_| ClientDisconnected)?;
    taken.writer.flush().await.map_err(|_| ClientDisconnected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_events_and_commands_have_expected_json() {
        let json = serde_json::to_string(&ProcessSessionEvent::Exit { code: 3 }).unwrap();
        assert_eq!(json, r#"{"event":"exit","code":3}"#);
        assert_eq!(serde_json::to_string(&ProcessSessionEvent::Started).unwrap(), r#"{"event":"started"}"#);
        assert_eq!(
            serde_json::from_str::<ProcessSessionCommand>(r#"{"resize":[24,80]}"#).unwrap(),
            ProcessSessionCommand::Resize(24, 80)
        );
        assert_eq!(
            serde_json::from_str::<ProcessSessionCommand>(r#"{"signal":"TERM"}"#).unwrap(),
            ProcessSessionCommand::Signal("TERM".into())
        );
    }
}
