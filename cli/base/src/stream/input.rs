//! Reads standard input on a separate thread, because a read from a terminal cannot be cancelled.

use std::io::Read;

use bytes::Bytes;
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

/// Starts to read standard input. The detach keys, if given, are recognised and not passed on.
pub fn read(mut keys: Option<DetachKeys>) -> mpsc::Receiver<StdinEvent> {
    let (sender, receiver) = mpsc::channel(4);
    std::thread::spawn(move || {
        let mut stdin = std::io::stdin().lock();
        let mut buffer = vec![0; 32 << 10];
        loop {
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
