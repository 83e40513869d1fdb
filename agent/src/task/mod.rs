//! The life of a task, from its acceptance to its end, one step at a time.
//!
//! [`TaskDriver`] is the loop: it compares the desired state with the actual one, takes one step, reports, and starts
//! again. It controls containers through the trait [`Containers`].

mod checkpoint;
mod containers;
mod data;
mod driver;
mod ending;
mod freeze;
mod job;
mod predecessors;
mod reboot;
mod starting;
#[cfg(test)]
mod tests;
mod times;

pub use containers::{ContainerStartError, Containers, ObservedContainer, PrepareError, PrepareRequest, TaskContainer};
pub(crate) use driver::TaskDriver;
pub(crate) use job::run_epilog;
pub(crate) use starting::StartingContainers;
