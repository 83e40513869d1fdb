//! `hoist system dial-stdio`

use tokio::io::AsyncWriteExt;

use crate::{CommandResult, Context, Exit};

/// Connects standard input and output to the daemon's socket, for a client at the other end of an SSH connection.
pub async fn run(cx: &Context) -> CommandResult {
    let (mut reader, mut writer) = tokio::io::split(cx.client.open().await?);
    tokio::spawn(async move {
        let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut writer).await;
        let _ = writer.shutdown().await;
    });
    tokio::io::copy(&mut reader, &mut tokio::io::stdout()).await?;
    tokio::io::stdout().flush().await?;
    Ok(Exit::OK)
}
