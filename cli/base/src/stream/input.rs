//! Reads standard input on a separate thread, because a read from a terminal cannot be cancelled.

use std::{
    io::{IsTerminal, Read},
    time::Duration,
};

use bytes::Bytes;
use rustix::event::{PollFd, PollFlags, poll};
use tokio::sync::mpsc;

use super::DetachKeys;

/// Input that was read.
#[derive(Debug)]
pub enum StdinEvent {
    Bytes(Bytes),
    /// The end of the input.
    End,
    /// The detach keys were typed.
    Detach,
}

/// Waits until the terminal has input for this process. Reading it in the background would suspend the process.
fn wait_for_own_input() {
    let stdin = std::io::stdin();
    let is_in_background = || rustix::termios::tcgetpgrp(&stdin).is_ok_and(|group| group != rustix::process::getpgrp());
    while poll(&mut [PollFd::new(&stdin, PollFlags::IN)], None) == Err(rustix::io::Errno::INTR) || is_in_background() {
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Starts to read standard input. The detach keys, if given, are recognised and not passed on.
pub fn read(mut keys: Option<DetachKeys>) -> mpsc::Receiver<StdinEvent> {
    let (sender, receiver) = mpsc::channel(4);
    std::thread::spawn(move || {
        let mut stdin = std::io::stdin().lock();
        let mut buffer = vec![0; 32 << 10];
        let shares_terminal = keys.is_none() && stdin.is_terminal();
        loop {
            if shares_terminal {
                wait_for_own_input();
            }
            let read = match stdin.read(&mut buffer) {
                Ok(0) => break,
                Ok(read) => read,
                Err(err) if err.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(_) => break,
            };
            let (bytes, detach) = match &mut keys {
                Some(keys) => keys.filter(&buffer[..read]),
                None => (buffer[..read].to_vec(), false),
            };
            if !bytes.is_empty() && sender.blocking_send(StdinEvent::Bytes(bytes.into())).is_err() {
                return;
            }
            if detach {
                let _ = sender.blocking_send(StdinEvent::Detach);
                return;
            }
        }
        let _ = sender.blocking_send(StdinEvent::End);
    });
    receiver
}
