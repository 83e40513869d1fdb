//! Startup steps that need `unsafe`: taking over inherited descriptors, and a few process settings. The daemon forbids
//! `unsafe`, and runs these steps first.

use std::{
    io,
    os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd},
    sync::Mutex,
};

/// Descriptors that were already handed out: each can have only one owner.
static TAKEN_FDS: Mutex<Vec<RawFd>> = Mutex::new(Vec::new());

/// Takes ownership of an inherited descriptor with a known number, as in socket activation, and marks it close-on-exec.
///
/// # Errors
/// `EBADF` if nothing is open under the number, `EBUSY` if it was taken before, `EINVAL` for the three standard ones.
pub fn take_fd(number: RawFd) -> io::Result<OwnedFd> {
    if number < 3 {
        return Err(io::Error::from_raw_os_error(libc::EINVAL));
    }
    let mut taken = TAKEN_FDS.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    if taken.contains(&number) {
        return Err(io::Error::from_raw_os_error(libc::EBUSY));
    }
    // SAFETY: fcntl with these commands touches no memory; a number that is not open gives EBADF.
    if unsafe { libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC) } < 0 {
        return Err(io::Error::last_os_error());
    }
    taken.push(number);
    // SAFETY: the descriptor is open (fcntl succeeded), and the list above ensures that it is handed out only once.
    // Callers use numbers that their parent process passed, before they open anything themselves.
    Ok(unsafe { OwnedFd::from_raw_fd(number) })
}

/// Marks all inherited descriptors except the three standard ones close-on-exec. A program that outlives a command must
/// not hold the pipes of the command's caller open.
///
/// # Errors
/// Fails if `/proc` is missing on a kernel without `close_range`.
pub fn set_inherited_fds_cloexec() -> io::Result<()> {
    crate::sys::cloexec_from(3)
}

/// Returns how many bytes that were written to a unix socket its peer has not read yet (unix(7), `SIOCOUTQ`).
///
/// # Errors
/// Fails if the descriptor is not a socket.
pub fn unread_by_peer(socket: impl AsFd) -> io::Result<usize> {
    let mut count: libc::c_int = 0;
    // SAFETY: TIOCOUTQ, which is SIOCOUTQ on a socket, stores one int at the pointer.
    if unsafe { libc::ioctl(socket.as_fd().as_raw_fd(), libc::TIOCOUTQ, &raw mut count) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(usize::try_from(count).unwrap_or(0))
}

/// Returns the supplementary groups that the process at the other end of a Unix socket had when it connected.
///
/// # Errors
/// Fails if the descriptor is not a connected Unix socket.
pub fn peer_groups(socket: impl AsFd) -> io::Result<Vec<u32>> {
    const GROUP_BYTES: libc::socklen_t = 4;
    let mut groups = vec![0_u32; 64];
    loop {
        let mut bytes = groups.len() as libc::socklen_t * GROUP_BYTES;
        let (fd, buffer) = (socket.as_fd().as_raw_fd(), groups.as_mut_ptr().cast());
        // SAFETY: the kernel writes at most `bytes` to the buffer, which has this size. No safe wrapper has this option.
        let result = unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_PEERGROUPS, buffer, &raw mut bytes) };
        let error = (result != 0).then(io::Error::last_os_error);
        groups.resize((bytes / GROUP_BYTES) as usize, 0);
        match error {
            None => return Ok(groups),
            // The list never changes, and the buffer now has its size.
            Some(error) if error.raw_os_error() == Some(libc::ERANGE) => {}
            Some(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        os::{fd::IntoRawFd, unix::net::UnixStream},
    };

    use super::*;

    #[test]
    fn inherited_fd_can_be_taken_only_once() {
        let number = std::fs::File::open("/dev/null").unwrap().into_raw_fd();
        let owned = take_fd(number).unwrap();
        assert_eq!(owned.as_raw_fd(), number);
        assert_eq!(take_fd(number).unwrap_err().raw_os_error(), Some(libc::EBUSY));
        assert_eq!(take_fd(1).unwrap_err().raw_os_error(), Some(libc::EINVAL));
        assert_eq!(take_fd(9999).unwrap_err().raw_os_error(), Some(libc::EBADF));
    }

    #[test]
    fn unread_by_peer_counts_pending_bytes() {
        let (mut one, mut other) = UnixStream::pair().unwrap();
        assert_eq!(unread_by_peer(&one).unwrap(), 0);
        one.write_all(b"abc").unwrap();
        assert!(unread_by_peer(&one).unwrap() > 0);
        other.read_exact(&mut [0; 3]).unwrap();
        assert_eq!(unread_by_peer(&one).unwrap(), 0);
    }
}
