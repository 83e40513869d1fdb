//! A process's standard streams and additional descriptors.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::OFlags;
use rustix::pty::OpenptFlags;
use rustix::termios::{OptionalActions, OutputModes, Winsize};

use super::step::{StepError, StepResultExt};
use super::{ContainerStdio, TerminalSize};
use crate::mounts::inroot;
use crate::sys;

/// Opens a new terminal from the container's own devpts. See [`ContainerStdio::Terminal`] for the parameters.
pub(crate) fn open_terminal(
    root: BorrowedFd<'_>,
    size: Option<TerminalSize>,
    forwarded: bool,
) -> Result<(OwnedFd, OwnedFd), StepError> {
    let what = "open a terminal";
    let flags = OFlags::RDWR | OFlags::NOCTTY;
    // The image must not decide what kind of file is opened here.
    let master = inroot::open(root, Path::new("/dev/pts/ptmx"), flags)
        .or_else(|_| inroot::open(root, Path::new("/dev/ptmx"), flags))
        .step(what)?;
    let stat = rustix::fs::fstat(&master).step(what)?;
    if stat.st_mode & libc::S_IFMT != libc::S_IFCHR || stat.st_rdev != rustix::fs::makedev(5, 2) {
        return Err(StepError::invalid("the container's /dev/ptmx is not the terminal multiplexer".into()));
    }
    rustix::pty::unlockpt(&master).step(what)?;
    let slave = open_terminal_peer(&master).step(what)?;
    if let Some(size) = size {
        let size = Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
        rustix::termios::tcsetwinsize(&master, size).step("set the terminal's size")?;
    }
    if forwarded {
        let mut settings = rustix::termios::tcgetattr(&slave).step(what)?;
        settings.output_modes.remove(OutputModes::ONLCR);
        rustix::termios::tcsetattr(&slave, OptionalActions::Now, &settings).step(what)?;
    }
    Ok((master, slave))
}

/// Opens the process's end of a terminal.
pub(crate) fn open_terminal_peer(master: &OwnedFd) -> io::Result<OwnedFd> {
    Ok(rustix::pty::ioctl_tiocgptpeer(master, OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?)
}

/// Makes the user that the process will run as the owner of the terminal.
pub(crate) fn chown_terminal(slave: BorrowedFd<'_>, uid: u32) -> Result<(), StepError> {
    let owner = Some(rustix::fs::Uid::from_raw(uid));
    match rustix::fs::fchown(slave, owner, None) {
        // The current owner may have no id in the user namespace.
        Ok(()) | Err(rustix::io::Errno::PERM | rustix::io::Errno::INVAL | rustix::io::Errno::ROFS) => Ok(()),
        Err(error) => Err(error).step("change the terminal's owner"),
    }
}

/// Where the streams come from, as seen in the process itself.
#[derive(Debug)]
pub(crate) enum ChildStreams {
    Given { stdin: OwnedFd, stdout: OwnedFd, stderr: OwnedFd },
    Terminal(OwnedFd),
    Inherited,
}

impl ChildStreams {
    /// Returns `None` for a terminal, which does not exist yet.
    pub(crate) fn new(stdio: ContainerStdio) -> Option<Self> {
        match stdio {
            ContainerStdio::Streams { stdin, stdout, stderr } => Some(Self::Given { stdin, stdout, stderr }),
            ContainerStdio::Inherit => Some(Self::Inherited),
            ContainerStdio::Terminal { .. } => None,
        }
    }
}

/// Replaces streams that refer to the host's null device with the container's. A file that was opened on the host
/// cannot be resolved by tools that inspect the container.
pub(crate) fn use_own_null(streams: &mut ChildStreams) {
    let ChildStreams::Given { stdin, stdout, stderr } = streams else { return };
    let is_null = |fd: &OwnedFd| {
        rustix::fs::fstat(fd)
            .is_ok_and(|stat| stat.st_mode & libc::S_IFMT == libc::S_IFCHR && stat.st_rdev == rustix::fs::makedev(1, 3))
    };
    for stream in [stdin, stdout, stderr].into_iter().filter(|stream| is_null(stream)) {
        // An image may have anything at this path; if it is not the null device, the host's stays.
        let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let own = rustix::fs::open("/dev/null", flags, rustix::fs::Mode::empty());
        if let Some(own) = own.ok().filter(is_null) {
            let _ = rustix::fs::fcntl_setfl(&own, OFlags::empty());
            *stream = own;
        }
    }
}

/// Moves the streams to 0, 1 and 2 and the additional descriptors to 3, 4, …. All others close at `execve`, so that
/// none of ours can leak into the container.
pub(crate) fn arrange_fds(streams: ChildStreams, pass: Vec<OwnedFd>) -> io::Result<()> {
    let first_free = 3 + i32::try_from(pass.len()).map_err(|_| io::Error::from_raw_os_error(libc::EMFILE))?;
    // Duplicate everything above the numbers that are about to be used. The originals may have those numbers
    // themselves, so they are not closed here: `execve` does that.
    let lift = |fds: Vec<OwnedFd>| -> io::Result<Vec<OwnedFd>> {
        let lifted = fds.iter().map(|fd| sys::dup_above(fd, first_free)).collect();
        fds.into_iter().for_each(std::mem::forget);
        lifted
    };
    let pass = lift(pass)?;
    let streams = match streams {
        ChildStreams::Inherited => Vec::new(),
        ChildStreams::Terminal(slave) => {
            sys::set_controlling_terminal(slave.as_fd())?;
            let slave = lift(vec![slave])?.remove(0);
            vec![slave.try_clone()?, slave.try_clone()?, slave]
        }
        ChildStreams::Given { stdin, stdout, stderr } => lift(vec![stdin, stdout, stderr])?,
    };
    for (target, fd) in (0..).zip(&streams).chain((3..).zip(&pass)) {
        sys::dup_to(fd.as_raw_fd(), target)?;
    }
    sys::cloexec_from(first_free.cast_unsigned())
}
