//! Terminals for `srun --pty` with a task on another node.

use std::{
    ffi::{c_int, c_ulong},
    fs::{File, OpenOptions},
    io,
    os::{
        fd::{AsRawFd, FromRawFd},
        unix::{fs::OpenOptionsExt, process::CommandExt},
    },
    process::Command,
};

const O_RDWR: c_int = 2;
const O_NOCTTY: c_int = 0o400;
const O_CLOEXEC: c_int = 0o2_000_000;
const TIOCSCTTY: c_ulong = 0x540e;
const TIOCGWINSZ: c_ulong = 0x5413;
const TIOCSWINSZ: c_ulong = 0x5414;
const TIOCGPTPEER: c_ulong = 0x5441;
const TCSADRAIN: c_int = 1;

/// Large enough for the `termios` of every C library.
type Settings = [u32; 32];
/// The bytes of a `winsize`.
pub type WindowSize = [u8; 8];

unsafe extern "C" {
    fn ioctl(fd: c_int, request: c_ulong, ...) -> c_int;
    fn unlockpt(fd: c_int) -> c_int;
    fn setsid() -> c_int;
    fn tcgetattr(fd: c_int, settings: *mut Settings) -> c_int;
    fn tcsetattr(fd: c_int, when: c_int, settings: *const Settings) -> c_int;
    fn cfmakeraw(settings: *mut Settings);
}

fn checked(result: c_int) -> io::Result<c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Gives a command a new terminal, and returns the other end.
pub fn attach(command: &mut Command) -> io::Result<File> {
    let master = OpenOptions::new().read(true).write(true).custom_flags(O_NOCTTY).open("/dev/ptmx")?;
    // SAFETY: the arguments are numbers, and nothing else owns the new descriptor.
    let peer = unsafe {
        checked(unlockpt(master.as_raw_fd()))?;
        File::from_raw_fd(checked(ioctl(master.as_raw_fd(), TIOCGPTPEER, O_RDWR | O_NOCTTY | O_CLOEXEC))?)
    };

    command.stdin(peer.try_clone()?).stdout(peer.try_clone()?).stderr(peer);
    // SAFETY: between fork and exec, the closure only makes two system calls whose arguments are numbers.
    unsafe { command.pre_exec(|| checked(setsid()).and_then(|_| checked(ioctl(0, TIOCSCTTY, 0))).map(drop)) };
    Ok(master)
}

/// Returns the size of this process's terminal.
pub fn size() -> WindowSize {
    let mut size = WindowSize::default();
    // SAFETY: the kernel writes eight bytes.
    unsafe { ioctl(0, TIOCGWINSZ, &raw mut size) };
    size
}

pub fn resize(master: &File, size: WindowSize) {
    // SAFETY: the kernel reads eight bytes.
    unsafe { ioctl(master.as_raw_fd(), TIOCSWINSZ, &raw const size) };
}

/// Passes all keys of this process's terminal on until it is dropped.
pub struct RawTerminal(Settings);

impl RawTerminal {
    pub fn enter() -> io::Result<Self> {
        let mut before = Settings::default();
        // SAFETY: the settings are at least as large as those of the C library, and outlive the calls.
        unsafe {
            checked(tcgetattr(0, &raw mut before))?;
            let mut raw = before;
            cfmakeraw(&raw mut raw);
            checked(tcsetattr(0, TCSADRAIN, &raw const raw))?;
        }
        Ok(Self(before))
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // SAFETY: the settings are those that the C library has returned.
        unsafe { tcsetattr(0, TCSADRAIN, &raw const self.0) };
    }
}
