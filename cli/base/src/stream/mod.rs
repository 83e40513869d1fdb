//! Connects the local terminal or pipes to a process in a container.
//!
//! [`session`] transfers bytes, signals and window sizes until one side ends; [`terminal`] switches the terminal to raw
//! mode and always restores it; [`keys`] recognises the detach keys; [`signals`] and [`input`] are the sources of
//! signals and keystrokes; [`wire`] defines how everything is encoded.

mod input;
mod keys;
mod session;
pub mod signals;
pub mod terminal;
mod wire;

pub use keys::DetachKeys;
pub use session::{SessionEnd, SessionEventHandler, TerminalSession};
pub use wire::{IncomingMessage, SessionProtocol};
