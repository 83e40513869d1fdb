//! Transfers bytes, signals and window sizes until one side ends.

use bytes::{Bytes, BytesMut};
use hoist_docker::dto::session::ProcessSessionEvent;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, WriteHalf},
    sync::mpsc,
};

use super::{
    DetachKeys, SessionProtocol,
    input::{self, StdinEvent},
    signals, terminal,
    wire::{ControlMessage, IncomingMessage},
};
use crate::{
    Context,
    client::{ClientError, UpgradedConnection},
    failure::Failure,
};

/// How a session ended.
#[derive(Debug)]
pub enum SessionEnd {
    /// The stream has ended.
    Closed,
    /// The detach keys were typed.
    Detached,
    /// This event ended the session.
    Event(ProcessSessionEvent),
}

/// Handles the events in a stream.
pub trait SessionEventHandler {
    /// Handles an event, and returns it if it ends the session.
    fn event(&mut self, event: ProcessSessionEvent) -> Result<Option<ProcessSessionEvent>, Failure>;
}

/// A no-op handler for streams without events.
impl SessionEventHandler for () {
    fn event(&mut self, _: ProcessSessionEvent) -> Result<Option<ProcessSessionEvent>, Failure> {
        Ok(None)
    }
}

/// The settings of a session.
#[derive(Debug)]
pub struct TerminalSession {
    pub wire: SessionProtocol,
    /// Whether the process has a terminal.
    pub tty: bool,
    /// Whether standard input is passed on.
    pub stdin: bool,
    /// Whether signals are passed on.
    pub signals: bool,
    pub detach_keys: DetachKeys,
}

impl TerminalSession {
    /// Runs until the stream ends, an event ends the session, or the user detaches. Restores the terminal at the end.
    pub async fn run(
        self,
        cx: &Context,
        stream: UpgradedConnection,
        events: &mut impl SessionEventHandler,
    ) -> Result<SessionEnd, Failure> {
        let is_terminal = self.tty && self.stdin && std::io::IsTerminal::is_terminal(&std::io::stdin());
        // Hoist's streams report when the process starts. Until then, the terminal stays in its normal mode.
        let mut live = !matches!(self.wire, SessionProtocol::Frames);
        let mut raw = if is_terminal && live { Some(terminal::RawMode::enter()?) } else { None };
        let mut typed = self.stdin.then(|| input::read(self.tty.then(|| self.detach_keys.clone())));
        let mut caught = match (self.signals, is_terminal) {
            (true, _) => Some(signals::catch(&signals::PROXIED_SIGNALS)?),
            (false, true) => Some(signals::catch(&signals::TERMINATING_SIGNALS)?),
            (false, false) => None,
        };
        let mut window = if self.tty { Some(signals::window_changes()?) } else { None };
        let (mut reader, writer) = tokio::io::split(stream);
        let (send, receive) = mpsc::channel(2);
        let (urgent, controls) = mpsc::unbounded_channel();
        let (done, mut written) = mpsc::channel::<()>(1);
        // A separate task writes, so that reading continues even if the other side is slow to receive.
        tokio::spawn(write(writer, receive, controls, done));
        let mut buffer = BytesMut::with_capacity(16 << 10);
        loop {
            tokio::select! {
                biased;
                read = reader.read_buf(&mut buffer) => {
                    let ended = match read {
                        Ok(0) => true,
                        Ok(_) => false,
                        Err(err) if err.kind() == std::io::ErrorKind::ConnectionReset => true,
                        Err(err) => return Err(err.into()),
                    };
                    while let Some(arrival) =
                        self.wire.take(&mut buffer).map_err(|_| Failure::new("the daemon sent invalid data"))?
                    {
                        match arrival {
                            IncomingMessage::Stdout(bytes) => cx.printer.raw(&bytes)?,
                            IncomingMessage::Stderr(bytes) => cx.printer.raw_err(&bytes)?,
                            IncomingMessage::Event(event) => {
                                if event == ProcessSessionEvent::Started {
                                    live = true;
                                    if is_terminal && raw.is_none() {
                                        raw = Some(terminal::RawMode::enter()?);
                                    }
                                }
                                if let Some(last) = events.event(event)? {
                                    return Ok(SessionEnd::Event(last));
                                }
                            }
                        }
                    }
                    if ended {
                        if matches!(self.wire, SessionProtocol::Frames) || !buffer.is_empty() {
                            return Err(ClientError::Closed.into());
                        }
                        return Ok(SessionEnd::Closed);
                    }
                }
                signal = next(&mut caught) => {
                    let Some((name, number)) = signal else { caught = None; continue };
                    // Before the process is running, a signal cancels the command.
                    // The container outlives a terminal that is closed.
                    if !self.signals || !live || is_terminal && name == "HUP" {
                        return Err(Failure::quiet(128 + number as u8));
                    }
                    if let Some(bytes) = self.wire.control(&cx.client, ControlMessage::Signal(name)) {
                        let _ = urgent.send(bytes);
                    }
                }
                _ = changed(&mut window) => {
                    if let Some((rows, columns)) = terminal::size()
                        && let Some(bytes) = self.wire.control(&cx.client, ControlMessage::Resize(rows, columns))
                    {
                        let _ = urgent.send(bytes);
                    }
                }
                // Read standard input only as fast as the other side accepts it.
                (input, permit) = typed_next(&mut typed, &send) => match input {
                    StdinEvent::Bytes(bytes) => permit.send(Some(self.wire.input(bytes))),
                    // A pseudo-terminal cannot be half closed. The first Ctrl-D ends an incomplete line.
                    StdinEvent::End if self.tty && !is_terminal && !self.wire.ends_input_by_closing() => {
                        typed = None;
                        let frames = [Bytes::from_static(b"\x04\x04"), Bytes::new()].map(|bytes| self.wire.input(bytes));
                        permit.send(Some(frames.concat().into()));
                    }
                    StdinEvent::End => {
                        typed = None;
                        permit.send((!self.wire.ends_input_by_closing()).then(|| self.wire.input(Bytes::new())));
                    }
                    StdinEvent::Detach => return Ok(SessionEnd::Detached),
                },
                // The other side no longer receives input, but its remaining output must still be read.
                _ = written.recv(), if typed.is_some() => typed = None,
            }
        }
    }
}

type OutgoingChunk = Option<Bytes>;

/// Writes data and control messages to the stream. `None` closes this side.
async fn write(
    mut writer: WriteHalf<UpgradedConnection>,
    mut receive: mpsc::Receiver<OutgoingChunk>,
    mut controls: mpsc::UnboundedReceiver<Bytes>,
    _done: mpsc::Sender<()>,
) {
    loop {
        let next = tokio::select! {
            biased;
            Some(control) = controls.recv() => Some(control),
            next = receive.recv() => match next {
                Some(next) => next,
                None => return,
            },
        };
        let result = match next {
            Some(bytes) => match writer.write_all(&bytes).await {
                Ok(()) => writer.flush().await,
                Err(err) => Err(err),
            },
            None => {
                let _ = writer.shutdown().await;
                return;
            }
        };
        if result.is_err() {
            return;
        }
    }
}

async fn next(caught: &mut Option<mpsc::UnboundedReceiver<signals::NamedSignal>>) -> Option<signals::NamedSignal> {
    match caught {
        Some(caught) => caught.recv().await,
        None => std::future::pending().await,
    }
}

async fn changed(window: &mut Option<tokio::signal::unix::Signal>) {
    match window {
        Some(window) => {
            window.recv().await;
        }
        None => std::future::pending().await,
    }
}

/// Waits for channel capacity before reading input, so that no input is lost.
async fn typed_next<'a>(
    typed: &mut Option<mpsc::Receiver<StdinEvent>>,
    send: &'a mpsc::Sender<OutgoingChunk>,
) -> (StdinEvent, mpsc::Permit<'a, OutgoingChunk>) {
    let Some(typed) = typed else { return std::future::pending().await };
    let Ok(permit) = send.reserve().await else { return std::future::pending().await };
    match typed.recv().await {
        Some(input) => (input, permit),
        None => std::future::pending().await,
    }
}
