//! Lines that are updated while an operation takes time, such as the layers of a pull or the resources of a project.
//!
//! [`ProgressBoard`] is a set of lines that are redrawn in place; [`TransferProgress`] shows Docker's progress
//! streams (pull, push, load) on one. Both draw on a [`TerminalCanvas`].

mod board;
mod canvas;
mod transfer;

pub use board::{ProgressBoard, ProgressStatus};
pub use canvas::TerminalCanvas;
pub use transfer::TransferProgress;

pub use hoist_args::ProgressMode as Mode;
