//! `hoist system dial-stdio`

use std::{cell::Cell, io::ErrorKind};

use rustix::event::{PollFd, PollFlags, poll};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::io::InspectReader;

use crate::{
    CommandResult, Context, Exit,
    client::{ClientError, LIVENESS_CHECK_DELAY},
};

const BUFFER_BYTES: usize = 64 << 10;

/// Connects standard input and output to the daemon's socket, for a client at the other end of an SSH connection.
pub async fn run(cx: &Context, no_start: bool) -> CommandResult {
    let client = if no_start { cx.client.without_autostart() } else { cx.client.clone() };
    let connection = match client.open().await {
        // The other end tries again and again, and reports the outage once.
        Err(ClientError::Connect { .. }) if no_start => return Ok(Exit::FAILED),
        opened => opened?,
    };
    let (reader, writer) = tokio::io::split(connection);

    let is_unanswered = Cell::new(false);
    let requests = InspectReader::new(tokio::io::stdin(), |_| is_unanswered.set(true));
    let responses = InspectReader::new(reader, |_| is_unanswered.set(false));

    tokio::select! {
        forwarded = forward_responses(responses, tokio::io::stdout()) => forwarded,
        () = forward_requests(requests, writer) => Ok(Exit::OK),
        hung = watch_daemon(cx, &is_unanswered) => hung,
    }
}

/// Passes on all that the daemon sends. `tokio::io::copy` would drop the last response if the next read fails.
async fn forward_responses(mut daemon: impl AsyncRead + Unpin, mut client: impl AsyncWrite + Unpin) -> CommandResult {
    let mut buffer = vec![0; BUFFER_BYTES];

    loop {
        let length = match daemon.read(&mut buffer).await {
            // The daemon has closed the connection without reading all input, as when a command ends at once.
            Err(error) if error.kind() == ErrorKind::ConnectionReset => 0,
            read => read?,
        };
        if length == 0 {
            return Ok(Exit::OK);
        }

        client.write_all(&buffer[..length]).await?;
        client.flush().await?;
    }
}

/// Returns once the client is gone. The end of its input does not show that: it may still wait for a response.
async fn forward_requests(mut client: impl AsyncRead + Unpin, mut daemon: impl AsyncWrite + Unpin) {
    let _ = tokio::io::copy(&mut client, &mut daemon).await;
    let _ = daemon.shutdown().await;

    // Without any event to wait for, this only returns when nobody reads the output any more.
    let wait = || rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&std::io::stdout(), PollFlags::empty())], None));
    if hoist_toolbox::blocking(wait).await.is_err() {
        std::future::pending().await
    }
}

/// Fails if the daemon hangs. The client cannot tell that from a long request without another login.
async fn watch_daemon(cx: &Context, is_unanswered: &Cell<bool>) -> CommandResult {
    loop {
        tokio::time::sleep(LIVENESS_CHECK_DELAY).await;

        if is_unanswered.take() {
            cx.client.check_alive().await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn the_last_response_arrives_although_the_daemon_has_left_input_unread() {
        let (mut ours, mut daemon) = UnixStream::pair().unwrap();
        ours.write_all(b"end of input").await.unwrap();
        daemon.write_all(b"exit 0").await.unwrap();
        drop(daemon);

        let mut forwarded = Vec::new();
        assert!(forward_responses(ours, &mut forwarded).await.is_ok());
        assert_eq!(forwarded, b"exit 0");
    }
}
