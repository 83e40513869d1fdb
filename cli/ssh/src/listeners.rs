//! Remote forwarding and agent forwarding: sockets in the session whose connections lead to the client.
//!
//! The session's helper program listens, with the user's rights and for as long as its input is open. It prints a line
//! for each connection, which a further process then takes. So a connection that stalls does not hold up the others.

use std::net::SocketAddr;

use bytes::BytesMut;
use hoist_cli_base::{failure::Failure, printer::Printer};
use russh::{
    Channel, ChannelMsg,
    server::{Handle, Msg},
};
use tokio::task::JoinHandle;

use crate::container::{ProcessOptions, ProcessOutput, ProcessReader, ProcessWriter, SessionContainer};

/// What a client wants the session to listen on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum ListenAddress {
    /// The host only names the forwarding: the port is always on the loopback interface.
    Port {
        host: String,
        port: u32,
    },
    Socket(String),
    Agent,
}

/// A socket in the session. It is closed when this is dropped.
pub(crate) struct Listener {
    /// With the port that was chosen, if the client has left that open.
    pub(crate) address: ListenAddress,
    /// The port or the path in the session.
    pub(crate) bound: String,
    input: ProcessWriter,
    accepting: JoinHandle<()>,
}

/// The lines that the listening process prints.
struct Announcements {
    reader: ProcessReader,
    unread: BytesMut,
}

impl Listener {
    pub(crate) async fn open(
        container: SessionContainer,
        mut address: ListenAddress,
        client: Handle,
        printer: Printer,
    ) -> Result<Self, Failure> {
        let (reader, input) = container.start(address.helper_arguments(), ProcessOptions::default()).await?;
        let mut lines = Announcements { reader, unread: BytesMut::new() };

        let bound = lines.next().await?.unwrap_or_default();
        let handover = lines.next().await?.ok_or_else(|| Failure::new("the session is stopping"))?;
        if let ListenAddress::Port { port, .. } = &mut address {
            *port = bound.parse().unwrap_or(*port);
        }

        let forwarded = address.clone();
        let accepting = tokio::spawn(async move {
            if let Err(failure) = accept(lines, &container, &handover, &forwarded, &client).await {
                printer.warn(format!("{forwarded} is no longer forwarded: {failure}"));
            }
        });
        Ok(Self { address, bound, input, accepting })
    }

    /// Stops listening, and returns once the address is free again. Open connections go on.
    pub(crate) async fn close(mut self) {
        if self.input.input(&[]).await.is_ok() {
            let _ = (&mut self.accepting).await;
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl ListenAddress {
    fn helper_arguments(&self) -> Vec<String> {
        match self {
            Self::Port { port, .. } => vec!["listen".into(), "port".into(), port.to_string()],
            Self::Socket(path) => vec!["listen".into(), "socket".into(), path.clone()],
            Self::Agent => vec!["listen".into(), "agent".into()],
        }
    }

    async fn open_channel(self, client: &Handle, peer: &str) -> Result<Channel<Msg>, russh::Error> {
        match self {
            Self::Port { host, port } => {
                let peer: SocketAddr = peer.parse().map_err(std::io::Error::other)?;
                client.channel_open_forwarded_tcpip(host, port, peer.ip().to_string(), peer.port().into()).await
            }
            Self::Socket(path) => client.channel_open_forwarded_streamlocal(path).await,
            Self::Agent => client.channel_open_agent().await,
        }
    }
}

impl std::fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Port { port, .. } => write!(f, "port {port}"),
            Self::Socket(path) => write!(f, "socket {path}"),
            Self::Agent => f.write_str("the agent"),
        }
    }
}

impl Announcements {
    /// Returns `None` once the process has stopped listening, which it says with an empty line.
    async fn next(&mut self) -> Result<Option<String>, Failure> {
        let mut errors = Vec::new();
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line = self.unread.split_to(end + 1);
                return Ok((end > 0).then(|| String::from_utf8_lossy(&line[..end]).into_owned()));
            }

            match self.reader.next().await? {
                ProcessOutput::Stdout(bytes) => self.unread.extend_from_slice(&bytes),
                ProcessOutput::Stderr(bytes) => errors.extend(bytes),
                ProcessOutput::Exit(_) if errors.is_empty() => return Ok(None),
                ProcessOutput::Exit(_) => return Err(crate::container::helper_failure(&errors)),
            }
        }
    }
}

async fn accept(
    mut lines: Announcements,
    container: &SessionContainer,
    handover: &str,
    address: &ListenAddress,
    client: &Handle,
) -> Result<(), Failure> {
    while let Some(peer) = lines.next().await? {
        let options = ProcessOptions { ends_with_channel: true, ..ProcessOptions::default() };
        let (reader, mut writer) = container.start(vec!["take".to_owned(), handover.to_owned()], options).await?;

        let address = address.clone();
        let client = client.clone();
        tokio::spawn(async move {
            match address.open_channel(&client, &peer).await {
                Ok(channel) => relay(reader, writer, channel).await,
                Err(_) => finish(reader, &mut writer).await,
            }
        });
    }
    Ok(())
}

/// Passes data in both directions, each of which can end before the other.
async fn relay(mut reader: ProcessReader, mut writer: ProcessWriter, channel: Channel<Msg>) {
    let (mut from_client, to_client) = channel.split();

    // The daemon does not report the end of a stream, so the process prints its length on standard error.
    let output = async {
        let mut sent = 0;
        let mut length = None;
        loop {
            match reader.next().await {
                Ok(ProcessOutput::Stdout(bytes)) => {
                    sent += bytes.len();
                    if to_client.data_bytes(bytes).await.is_err() {
                        return;
                    }
                }
                Ok(ProcessOutput::Stderr(bytes)) => length = String::from_utf8_lossy(&bytes).parse().ok(),
                Ok(ProcessOutput::Exit(_)) | Err(_) => return,
            }
            if length == Some(sent) {
                let _ = to_client.eof().await;
            }
        }
    };

    // Writing fails once the process has exited, which the output reports.
    let input = async {
        loop {
            let _ = match from_client.wait().await {
                Some(ChannelMsg::Data { data }) if !data.is_empty() => writer.input(&data).await,
                Some(ChannelMsg::Eof) => writer.input(&[]).await,
                Some(ChannelMsg::Close) | None => return,
                Some(_) => Ok(()),
            };
        }
    };

    tokio::select! {
        () = output => drop(to_client.close().await),
        () = input => finish(reader, &mut writer).await,
    }
}

/// Lets the process deliver what the client has sent before it closed the channel. Further data has nowhere to go.
async fn finish(mut reader: ProcessReader, writer: &mut ProcessWriter) {
    let _ = writer.input(&[]).await;
    while let Ok(ProcessOutput::Stderr(_)) = reader.next().await {}
}
