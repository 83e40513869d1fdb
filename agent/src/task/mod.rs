//! The life of a task, from its acceptance to its end, one step at a time.
//!
//! [`Driver`] is the loop: it compares the desired state with the actual one, takes one step, reports, and starts
//! again. It controls containers through the trait [`Containers`].

mod checkpoint;
mod containers;
mod driver;
mod reboot;
#[cfg(test)]
mod tests;

pub use containers::{Container, Containers, NotPrepared, NotStarted, Order, Seen};
pub(crate) use driver::Driver;
