//! `hoist system dial-stdio`

use std::cell::Cell;

use rustix::event::{PollFd, PollFlags, poll};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_util::io::InspectReader;

use crate::{
    CommandResult, Context, Exit,
    client::{ClientError, LIVENESS_CHECK_DELAY},
};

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
        forwarded = forward_responses(responses) => forwarded,
        () = forward_requests(requests, writer) => Ok(Exit::OK),
        hung = watch_daemon(cx, &is_unanswered) => hung,
    }
}

async fn forward_responses(mut daemon: impl AsyncRead + Unpin) -> CommandResult {
    let mut client = tokio::io::stdout();

    tokio::io::copy(&mut daemon, &mut client).await?;
    client.flush().await?;
    Ok(Exit::OK)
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
