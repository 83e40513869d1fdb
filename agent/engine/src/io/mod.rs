//! Communication with supervisors.

mod channel;
mod start;

pub(crate) use channel::{SupervisorChannel, SupervisorError, request_supervisor};
pub(crate) use start::SupervisorStarter;

/// Registers a descriptor with the runtime, so that it can be awaited.
pub(crate) fn register_async_fd<T: std::os::fd::AsRawFd>(fd: T) -> std::io::Result<tokio::io::unix::AsyncFd<T>> {
    // The other constructor is unsafe because a type may return a wrong descriptor or close it early. The types used
    // here own their descriptor and return no other.
    #[allow(deprecated)]
    tokio::io::unix::AsyncFd::new(fd)
}
