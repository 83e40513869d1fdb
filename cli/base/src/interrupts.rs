//! Lets a user end a command that catches Ctrl-C, even if the daemon does not answer.
//!
//! Such a command stops its containers or its job before it exits, which needs the daemon.

use std::{future::pending, io, time::Duration};

use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::Notify,
};

use crate::{CommandResult, client::Client, failure::Failure};

/// The first two have meanings of their own, such as stopping and killing.
const PRESSES_TO_GIVE_UP: usize = 3;
/// A healthy daemon gets this long to answer presses that follow each other quickly.
const LAST_CHANCE: Duration = Duration::from_secs(2);
const INTERRUPTED_EXIT_CODE: u8 = 130;

/// Listening replaces the signal's default action, so it may only begin once the command has done that itself.
static INTERRUPT_IS_CAUGHT: Notify = Notify::const_new();

/// Starts to catch a signal.
///
/// # Errors
/// Fails if the signal cannot be caught.
pub fn catch(kind: SignalKind) -> io::Result<Signal> {
    if kind == SignalKind::interrupt() {
        INTERRUPT_IS_CAUGHT.notify_one();
    }
    signal(kind)
}

/// Runs a command until it ends, or until the user has pressed Ctrl-C three times without a response from the daemon.
///
/// # Errors
/// Returns the command's failure, or says that its work may go on.
pub async fn unless_given_up(client: &Client, command: impl Future<Output = CommandResult>) -> CommandResult {
    tokio::select! {
        biased;
        outcome = command => outcome,
        () = until_given_up(client) => {
            let message = format!("interrupted while the daemon at {} does not answer", client.host());
            Err(Failure::new(message).hint("what the command has started may still run").code(INTERRUPTED_EXIT_CODE))
        }
    }
}

async fn until_given_up(client: &Client) {
    INTERRUPT_IS_CAUGHT.notified().await;
    let Ok(mut presses) = signal(SignalKind::interrupt()) else { return pending().await };

    loop {
        presses.recv().await;

        let insisting = async {
            for _ in 1..PRESSES_TO_GIVE_UP {
                presses.recv().await;
            }
            tokio::time::sleep(LAST_CHANCE).await;
        };
        tokio::select! {
            () = insisting => return,
            () = client.next_response() => {}
        }
    }
}
