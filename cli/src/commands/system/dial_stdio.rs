//! `hoist system dial-stdio`

use rustix::event::{PollFd, PollFlags, poll};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};

use crate::{CommandResult, Context, Exit, client::LIVENESS_CHECK_DELAY};

/// Connects standard input and output to the daemon's socket, for a client at the other end of an SSH connection.
pub async fn run(cx: &Context) -> CommandResult {
    let (reader, writer) = tokio::io::split(cx.client.open().await?);

    tokio::select! {
        forwarded = forward_responses(cx, reader) => forwarded,
        () = forward_requests(writer) => Ok(Exit::OK),
    }
}

async fn forward_responses(cx: &Context, daemon: impl AsyncRead + Unpin) -> CommandResult {
    // The client cannot tell a daemon that hangs from a long request without another login.
    let mut daemon = BufReader::new(daemon);
    if tokio::time::timeout(LIVENESS_CHECK_DELAY, daemon.fill_buf()).await.is_err() {
        tokio::select! {
            _ = daemon.fill_buf() => {}
            alive = cx.client.check_alive() => alive?,
        }
    }

    tokio::io::copy(&mut daemon, &mut tokio::io::stdout()).await?;
    tokio::io::stdout().flush().await?;
    Ok(Exit::OK)
}

/// Returns once the client is gone. The end of its input does not show that: it may still wait for a response.
async fn forward_requests(mut daemon: impl AsyncWrite + Unpin) {
    let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut daemon).await;
    let _ = daemon.shutdown().await;

    // Without any event to wait for, this only returns when nobody reads the output any more.
    let wait = || rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&std::io::stdout(), PollFlags::empty())], None));
    if hoist_toolbox::blocking(wait).await.is_err() {
        std::future::pending().await
    }
}
