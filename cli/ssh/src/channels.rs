//! Joins SSH's channels to processes and ports in a session's container.

use hoist_cli_base::failure::Failure;
use hoist_docker::dto::session::ProcessSessionCommand;
use russh::{
    Channel, ChannelMsg, ChannelOpenFailure, ChannelReadHalf, ChannelWriteHalf, Sig,
    server::{ChannelOpenHandle, Msg},
};

use crate::container::{ProcessOptions, ProcessOutput, ProcessReader, ProcessWriter, SessionContainer};

/// The type of SSH's extended data for standard error.
const STDERR_DATA: u32 = 1;
/// What `ssh` exits with when the connection fails.
const CONNECTION_FAILED: u32 = 255;
const COPY_BUFFER_BYTES: usize = 64 << 10;

/// Converts the size of a terminal to rows and columns.
pub(crate) fn terminal_size(columns: u32, rows: u32) -> (u16, u16) {
    (u16::try_from(rows).unwrap_or(u16::MAX), u16::try_from(columns).unwrap_or(u16::MAX))
}

/// Runs a shell, a command or the file server.
pub(crate) async fn run_process(
    container: SessionContainer,
    channel: Channel<Msg>,
    arguments: Vec<String>,
    options: ProcessOptions,
) {
    let has_terminal = options.terminal.is_some();
    let (from_client, to_client) = channel.split();
    let run = async { relay(container.start(arguments, options).await?, from_client, &to_client, has_terminal).await };
    // Sending fails only if the client has gone.
    let _ = match run.await {
        Ok(Some(code)) => to_client.exit_status(code.cast_unsigned()).await,
        Ok(None) => Ok(()),
        Err(failure) => {
            let _ = to_client.extended_data_bytes(STDERR_DATA, format!("hoist: {failure}\r\n")).await;
            to_client.exit_status(CONNECTION_FAILED).await
        }
    };
    close(&to_client).await;
}

/// Forwards to a port on the container's loopback interface.
pub(crate) async fn forward_local(
    container: SessionContainer,
    channel: Channel<Msg>,
    reply: ChannelOpenHandle,
    port: u16,
) {
    let Ok(mut stream) = container.connect(port).await else {
        return reply.reject(ChannelOpenFailure::ConnectFailed).await;
    };
    reply.accept().await;
    let mut channel = channel.into_stream();
    // Either side may close the connection.
    let _ =
        tokio::io::copy_bidirectional_with_sizes(&mut channel, &mut stream, COPY_BUFFER_BYTES, COPY_BUFFER_BYTES).await;
}

/// Forwards to another host or to a Unix socket. A process in the container connects, so the client reaches exactly what
/// the session does.
pub(crate) async fn forward_from_inside(
    container: SessionContainer,
    channel: Channel<Msg>,
    reply: ChannelOpenHandle,
    target: Vec<String>,
) {
    let connect = async {
        let arguments = [vec!["connect".to_owned()], target].concat();
        let (mut reader, writer) = container.start(arguments, ProcessOptions::default()).await.ok()?;
        // The first byte says that it is connected.
        let ProcessOutput::Stdout(first) = reader.next().await.ok()? else { return None };
        Some((first.slice(first.len().min(1)..), (reader, writer)))
    };
    let Some((first, process)) = connect.await else { return reply.reject(ChannelOpenFailure::ConnectFailed).await };
    reply.accept().await;
    let (from_client, to_client) = channel.split();
    if to_client.data_bytes(first).await.is_ok() {
        let _ = relay(process, from_client, &to_client, false).await;
    }
    close(&to_client).await;
}

async fn close(channel: &ChannelWriteHalf<Msg>) {
    let _ = channel.eof().await;
    let _ = channel.close().await;
}

/// Returns the exit code of the process, or `None` if the client closes the channel first.
async fn relay(
    (mut reader, mut writer): (ProcessReader, ProcessWriter),
    mut from_client: ChannelReadHalf,
    to_client: &ChannelWriteHalf<Msg>,
    has_terminal: bool,
) -> Result<Option<i32>, Failure> {
    let output = async {
        loop {
            let sent = match reader.next().await? {
                ProcessOutput::Stdout(bytes) => to_client.data_bytes(bytes).await,
                ProcessOutput::Stderr(bytes) => to_client.extended_data_bytes(STDERR_DATA, bytes).await,
                ProcessOutput::Exit(code) => return Ok(Some(code)),
            };
            if sent.is_err() {
                return Ok(None);
            }
        }
    };
    let input = async {
        while let Some(message) = from_client.wait().await {
            // Writing fails once the process has exited, which the output reports.
            let _ = match message {
                ChannelMsg::Data { data } if !data.is_empty() => writer.input(&data).await,
                ChannelMsg::Eof if !has_terminal => writer.input(&[]).await,
                ChannelMsg::WindowChange { col_width, row_height, .. } => {
                    let (rows, columns) = terminal_size(col_width, row_height);
                    writer.command(&ProcessSessionCommand::Resize(rows, columns)).await
                }
                ChannelMsg::Signal { signal } => {
                    let name = if let Sig::Custom(name) = signal { name } else { format!("{signal:?}") };
                    writer.command(&ProcessSessionCommand::Signal(name)).await
                }
                ChannelMsg::Close => break,
                _ => Ok(()),
            };
        }
    };
    tokio::select! {
        ended = output => ended,
        () = input => Ok(None),
    }
}
