//! Catches signals sent to this process.

use rustix::process::Signal;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

use crate::interrupts;

/// A signal's name in Docker's API, and its number.
pub type NamedSignal = (&'static str, i32);

/// The signals that are passed on to a container. Signals for the shell's job control are not. The numbers of
/// some differ between systems.
pub const PROXIED_SIGNALS: [NamedSignal; 8] = [
    ("HUP", Signal::HUP.as_raw()),
    ("INT", Signal::INT.as_raw()),
    ("QUIT", Signal::QUIT.as_raw()),
    ("USR1", Signal::USR1.as_raw()),
    ("USR2", Signal::USR2.as_raw()),
    ("ALRM", Signal::ALARM.as_raw()),
    ("TERM", Signal::TERM.as_raw()),
    ("VTALRM", Signal::VTALARM.as_raw()),
];

/// The signals that would terminate this process without restoring the terminal.
pub const TERMINATING_SIGNALS: [NamedSignal; 4] = [("HUP", 1), ("INT", 2), ("QUIT", 3), ("TERM", 15)];

/// Starts to catch signals.
pub fn catch(signals: &'static [NamedSignal]) -> std::io::Result<mpsc::UnboundedReceiver<NamedSignal>> {
    let (sender, receiver) = mpsc::unbounded_channel();
    for &(name, number) in signals {
        let mut stream = interrupts::catch(SignalKind::from_raw(number))?;
        let sender = sender.clone();
        tokio::spawn(async move { while stream.recv().await.is_some() && sender.send((name, number)).is_ok() {} });
    }
    Ok(receiver)
}

/// Starts to catch changes of the window size.
pub fn window_changes() -> std::io::Result<tokio::signal::unix::Signal> {
    signal(SignalKind::window_change())
}
