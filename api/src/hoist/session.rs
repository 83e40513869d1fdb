//! A connection over which a process is created, receives input, sends output and reports its end.
//!
//! Frames go both ways (see [`frames`]): output and events to the client, input and orders to the daemon.

use bytes::{Bytes, BytesMut};
use hoist_engine::{Attached, EngineError, TerminalSize};
use hoist_toolbox::json;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::mpsc,
};

use crate::{
    dto::image::Progress,
    error::ApiError,
    stream::{frames, hijack::Taken, pump},
};

/// The content type of upgraded connections of this kind.
pub const CONTENT_TYPE: &str = "application/vnd.hoist.frames";
/// Maximum number of pieces of input that wait for the process to read them.
const WAITING: usize = 32;

/// A message from the daemon to the client.
#[derive(Debug, Clone, Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub enum Event {
    Pull(Progress),
    Created { id: String, warnings: Vec<String> },
    Started,
    Exit { code: i32 },
    Error { message: String, status: u16, exit_code: i32 },
}

impl Event {
    /// Returns a failure with the exit code that a command line returns for it.
    pub fn failed(error: EngineError) -> Self {
        // The exit code is sent separately, so the message does not need the words that Docker's clients look for.
        let (exit_code, message) = (error.exit_code(), error.message());
        Self::Error { message, status: ApiError::from(error).status.as_u16(), exit_code }
    }

    /// Returns the failure of a request for which no process was created.
    pub fn refused(error: &ApiError) -> Self {
        Self::Error { message: error.message.clone(), status: error.status.as_u16(), exit_code: 125 }
    }
}

/// A message from the client to the daemon.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    /// Rows and columns.
    Resize(u16, u16),
    Signal(String),
}

impl Order {
    /// Converts a terminal's size to the engine's type.
    pub fn size(rows: u16, columns: u16) -> TerminalSize {
        TerminalSize { rows, columns }
    }
}

/// The client has closed the connection, which means that it detaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gone;

/// An upgraded connection that carries frames.
pub struct Session {
    taken: Taken,
    unread: BytesMut,
    frame: BytesMut,
}

impl Session {
    pub fn new(taken: Taken) -> Self {
        Self { taken, unread: BytesMut::with_capacity(4 << 10), frame: BytesMut::new() }
    }

    /// Sends an event to the client.
    pub async fn tell(&mut self, event: &Event) -> Result<(), Gone> {
        let json = serde_json::to_vec(event).map_err(|_| Gone)?;
        send(&mut self.taken, &mut self.frame, frames::EVENT, &json).await
    }

    /// Sends the last event and closes the connection.
    pub async fn end(mut self, event: &Event) {
        let _ = self.tell(event).await;
        let _ = self.taken.writer.shutdown().await;
    }

    /// Transfers input, output and orders until the process has ended, and returns the result of `exit`.
    ///
    /// # Errors
    /// [`Gone`] if the client disconnects.
    pub async fn carry<T, F: Future<Output = ()>>(
        &mut self,
        attached: Attached,
        exit: impl Future<Output = T>,
        obey: impl Fn(Order) -> F,
    ) -> Result<T, Gone> {
        let Attached { mut output, mut input, .. } = attached;
        let Self { taken: Taken { reader, writer }, unread, frame } = self;
        let (queue, mut waiting) = mpsc::channel::<Bytes>(WAITING);
        let outward = async {
            while let Ok(Some(chunk)) = output.next().await {
                frame.clear();
                frames::put(frame, pump::kind(chunk.stream), &chunk.data);
                if writer.write_all(frame).await.is_err() || writer.flush().await.is_err() {
                    return Err(Gone);
                }
            }
            Ok(exit.await)
        };
        let feed = async {
            while let Some(data) = waiting.recv().await {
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
                        Err(err) => tracing::debug!("ignoring an invalid order of a client: {err}"),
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
            () = inward => Err(Gone),
            () = feed => Err(Gone),
        }
    }
}

async fn send(taken: &mut Taken, frame: &mut BytesMut, kind: u8, payload: &[u8]) -> Result<(), Gone> {
    frame.clear();
    frames::put(frame, kind, payload);
    taken.writer.write_all(frame).await.map_err(|_| Gone)?;
    taken.writer.flush().await.map_err(|_| Gone)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_and_orders_as_json() {
        let json = serde_json::to_string(&Event::Exit { code: 3 }).unwrap();
        assert_eq!(json, r#"{"event":"exit","code":3}"#);
        assert_eq!(serde_json::to_string(&Event::Started).unwrap(), r#"{"event":"started"}"#);
        assert_eq!(serde_json::from_str::<Order>(r#"{"resize":[24,80]}"#).unwrap(), Order::Resize(24, 80));
        assert_eq!(serde_json::from_str::<Order>(r#"{"signal":"TERM"}"#).unwrap(), Order::Signal("TERM".into()));
    }
}
