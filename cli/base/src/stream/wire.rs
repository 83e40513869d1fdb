//! Encodes and decodes the data, signals and window sizes of a session.

use bytes::{Bytes, BytesMut};
use hoist_docker::dto::session::{ProcessSessionCommand, ProcessSessionEvent};
use hoist_docker::frames;
use hoist_toolbox::json;

use crate::{client::Client, failure::Failure, printer::Printer};

/// The protocol of a session.
#[derive(Debug, Clone)]
pub enum SessionProtocol {
    /// Hoist's protocol, with everything in frames on a single connection.
    Frames,
    /// Docker's protocol for attaching to a container. Output is in frames, or plain with a terminal; input is plain;
    /// signals and window sizes are sent as separate requests.
    Container { id: String, multiplexed: bool },
}

/// Received output or an event.
#[derive(Debug)]
pub enum IncomingMessage {
    Stdout(Bytes),
    Stderr(Bytes),
    Event(ProcessSessionEvent),
}

/// The error for invalid data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidFrame;

impl SessionProtocol {
    /// Removes the next complete frame from the buffer and decodes it.
    pub fn take(&self, buffer: &mut BytesMut) -> Result<Option<IncomingMessage>, InvalidFrame> {
        if matches!(self, Self::Container { multiplexed: false, .. }) {
            return Ok((!buffer.is_empty()).then(|| IncomingMessage::Stdout(buffer.split().freeze())));
        }
        let Some((kind, payload)) = frames::take(buffer).map_err(|_| InvalidFrame)? else { return Ok(None) };
        Ok(Some(match kind {
            frames::STDOUT | frames::STDIN => IncomingMessage::Stdout(payload),
            frames::STDERR => IncomingMessage::Stderr(payload),
            frames::EVENT => IncomingMessage::Event(json::from_slice(&payload).map_err(|_| InvalidFrame)?),
            _ => return Err(InvalidFrame),
        }))
    }

    /// Writes all complete output in the buffer to standard output and standard error.
    pub fn forward_output(&self, buffer: &mut BytesMut, printer: Printer) -> Result<(), Failure> {
        while let Some(arrival) = self.take(buffer).map_err(|_| Failure::new("the daemon sent invalid data"))? {
            match arrival {
                IncomingMessage::Stdout(bytes) => printer.raw(&bytes)?,
                IncomingMessage::Stderr(bytes) => printer.raw_err(&bytes)?,
                IncomingMessage::Event(_) => {}
            }
        }
        Ok(())
    }

    /// Encodes input. An empty slice means end of input.
    pub fn input(&self, bytes: Bytes) -> Bytes {
        match self {
            Self::Frames => {
                let mut out = BytesMut::with_capacity(bytes.len() + 8);
                frames::put(&mut out, frames::STDIN, &bytes);
                out.freeze()
            }
            Self::Container { .. } => bytes,
        }
    }

    /// Returns whether the end of input is signalled by closing this side of the connection.
    pub fn ends_input_by_closing(&self) -> bool {
        matches!(self, Self::Container { .. })
    }

    /// Encodes a signal or window size. Returns `None` if it was sent as a separate request.
    pub fn control(&self, client: &Client, control: ControlMessage) -> Option<Bytes> {
        match self {
            Self::Frames => {
                let command = match control {
                    ControlMessage::Signal(name) => ProcessSessionCommand::Signal(name.to_string()),
                    ControlMessage::Resize(rows, columns) => ProcessSessionCommand::Resize(rows, columns),
                };
                let mut out = BytesMut::new();
                frames::put(&mut out, frames::EVENT, &serde_json::to_vec(&command).expect("a command has no maps"));
                Some(out.freeze())
            }
            Self::Container { id, .. } => {
                let (client, id) = (client.clone(), id.clone());
                tokio::spawn(async move {
                    // The request fails if the container has already exited, which is harmless.
                    let _ = match control {
                        ControlMessage::Signal(name) => {
                            client.post(format!("/containers/{id}/kill")).query("signal", name).done().await
                        }
                        ControlMessage::Resize(rows, columns) => {
                            client
                                .post(format!("/containers/{id}/resize"))
                                .query("h", rows.to_string())
                                .query("w", columns.to_string())
                                .done()
                                .await
                        }
                    };
                });
                None
            }
        }
    }
}

/// A control message to the process.
#[derive(Debug, Clone, Copy)]
pub enum ControlMessage {
    Signal(&'static str),
    /// Rows and columns.
    Resize(u16, u16),
}
