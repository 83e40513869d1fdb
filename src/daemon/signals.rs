//! Handles the signals that stop the daemon or reload its settings.

use std::sync::Arc;

use tokio::{
    signal::unix::{SignalKind, signal},
    sync::Notify,
};
use tokio_util::sync::CancellationToken;

use super::DaemonError;

/// Returns a token that is cancelled by SIGINT, SIGQUIT and, unless `ignores_term`, SIGTERM. SIGHUP notifies `hangups`.
pub fn stop_token(hangups: Arc<Notify>, ignores_term: bool) -> Result<CancellationToken, DaemonError> {
    let token = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate()).map_err(DaemonError::Runtime)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(DaemonError::Runtime)?;
    let mut quit = signal(SignalKind::quit()).map_err(DaemonError::Runtime)?;
    let mut hangup = signal(SignalKind::hangup()).map_err(DaemonError::Runtime)?;
    let cancel = token.clone();
    tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = terminate.recv(), if !ignores_term => break,
                _ = interrupt.recv() => break,
                _ = quit.recv() => break,
                // This signal also arrives when the terminal is closed in which the daemon was started; the daemon
                // keeps running.
                _ = hangup.recv() => hangups.notify_one(),
            }
        }
        cancel.cancel();
    });
    Ok(token)
}
