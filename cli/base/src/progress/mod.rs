//! Lines that are updated while an operation takes time, such as the layers of a pull or the resources of a project.
//!
//! [`Board`] is a set of lines that are redrawn in place; [`Transfer`] shows Docker's progress
//! streams (pull, push, load) on one. Both draw on a [`Canvas`].

mod board;
mod canvas;
mod transfer;

pub use board::{Board, Step};
pub use canvas::Canvas;
pub use transfer::Transfer;

pub use hoist_args::ProgressMode as Mode;
