//! A netlink socket: sends a batch, reads the answers, reads dumps.

use std::fmt;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, sendto, setsockopt, socket,
    sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike};

use super::attributes::attributes;

const NLMSG_HEADER_LEN: usize = 16;
/// The kernel sends lists in blocks of at most 32 KiB.
const DUMP_BUFFER_BYTES: usize = 32 * 1024;
/// An acknowledgement consists of an error number, a header, and sometimes a message.
const ACK_BUFFER_BYTES: usize = 4 * 1024;
/// How often a dump is requested while the kernel reports that the list changed during it.
const MAX_DUMP_ATTEMPTS: usize = 5;
/// Large enough to send a big firewall change at once.
const SEND_BUFFER: usize = 8 << 20;

/// The part of the kernel that a socket communicates with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NetlinkFamily {
    Route,
    Netfilter,
    Generic,
}

/// The kernel's rejection of one request in a batch.
#[derive(Debug)]
pub(crate) struct NetlinkError {
    pub(crate) errno: Errno,
    /// The kernel's own message, if it has sent one.
    pub(crate) words: Option<String>,
}

impl NetlinkError {
    fn from_io(errno: Errno) -> Self {
        Self { errno, words: None }
    }
}

impl fmt::Display for NetlinkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.words {
            Some(words) => write!(f, "{} ({words})", self.errno.desc()),
            None => f.write_str(self.errno.desc()),
        }
    }
}

impl std::error::Error for NetlinkError {}

impl From<NetlinkError> for io::Error {
    fn from(refusal: NetlinkError) -> Self {
        match refusal.words {
            None => refusal.errno.into(),
            Some(_) => Self::new(Self::from(refusal.errno).kind(), refusal),
        }
    }
}

/// Requests that are sent together.
///
/// The kernel handles them in order. In rtnetlink they are independent of each other; in nfnetlink a batch with begin
/// and end marks takes effect as a whole or not at all.
#[derive(Debug, Default)]
pub(crate) struct NetlinkBatch {
    bytes: Vec<u8>,
    starts: Vec<usize>,
}

impl NetlinkBatch {
    pub(crate) fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// Appends a request; `body` writes everything after the netlink header.
    pub(crate) fn push(&mut self, kind: u16, flags: i32, body: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        self.starts.push(start);
        let flags = u16::try_from(flags | libc::NLM_F_REQUEST).expect("netlink flags have 16 bits");
        self.bytes.extend_from_slice(&[0; 4]);
        self.bytes.extend_from_slice(&kind.to_ne_bytes());
        self.bytes.extend_from_slice(&flags.to_ne_bytes());
        self.bytes.extend_from_slice(&[0; 8]);
        body(&mut self.bytes);
        let length = u32::try_from(self.bytes.len() - start).expect("a request is far smaller than 4 GiB");
        self.bytes[start..start + 4].copy_from_slice(&length.to_ne_bytes());
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }

    /// Makes the kernel answer this request even if it succeeds.
    fn acknowledge(&mut self, index: usize) {
        if let Some(start) = self.starts.get(index)
            && let Some(flags) = self.bytes.get_mut(start + 6..start + 8)
        {
            let with = u16::from_ne_bytes([flags[0], flags[1]]) | libc::NLM_F_ACK as u16;
            flags.copy_from_slice(&with.to_ne_bytes());
        }
    }

    fn number(&mut self, first: u32) {
        for (start, sequence) in self.starts.iter().zip(first..) {
            self.bytes[start + 8..start + 12].copy_from_slice(&sequence.to_ne_bytes());
        }
    }
}

/// One message from the kernel.
pub(super) struct NetlinkMessage<'a> {
    pub(super) kind: u16,
    flags: u16,
    sequence: u32,
    pub(super) body: &'a [u8],
}

pub(super) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = NetlinkMessage<'_>> {
    std::iter::from_fn(move || {
        let header = bytes.first_chunk::<NLMSG_HEADER_LEN>()?;
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let body = bytes.get(NLMSG_HEADER_LEN..length)?;
        let message = NetlinkMessage {
            kind: u16::from_ne_bytes([header[4], header[5]]),
            flags: u16::from_ne_bytes([header[6], header[7]]),
            sequence: u32::from_ne_bytes([header[8], header[9], header[10], header[11]]),
            body,
        };
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

/// A netlink socket. It stays in the network namespace in which it was opened.
#[derive(Debug)]
pub(crate) struct NetlinkSocket {
    fd: OwnedFd,
    sequence: u32,
}

impl AsFd for NetlinkSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl NetlinkSocket {
    pub(crate) fn open(family: NetlinkFamily) -> io::Result<Self> {
        let protocol = match family {
            NetlinkFamily::Route => SockProtocol::NetlinkRoute,
            NetlinkFamily::Netfilter => SockProtocol::NetlinkNetFilter,
            NetlinkFamily::Generic => SockProtocol::NetlinkGeneric,
        };
        let fd = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
        // Kernels before 4.12 and 4.20 lack these options; then errors have no message and dumps cannot be filtered.
        for option in [libc::NETLINK_CAP_ACK, libc::NETLINK_EXT_ACK, libc::NETLINK_GET_STRICT_CHK] {
            let one: libc::c_int = 1;
            // SAFETY: the value is an int that lives over the call, and its size is given.
            unsafe {
                libc::setsockopt(
                    fd.as_raw_fd(),
                    libc::SOL_NETLINK,
                    option,
                    (&raw const one).cast(),
                    size_of::<libc::c_int>() as libc::socklen_t,
                )
            };
        }
        if family == NetlinkFamily::Netfilter && setsockopt(&fd, sockopt::SndBufForce, &SEND_BUFFER).is_err() {
            // Without the capability the kernel's limit applies; only very large changes need more.
            let _ = setsockopt(&fd, sockopt::SndBuf, &SEND_BUFFER);
        }
        // The kernel has already replied when the send returns. The timeout only guards against a kernel bug.
        setsockopt(&fd, sockopt::ReceiveTimeout, &TimeVal::seconds(10))?;
        Ok(Self { fd, sequence: 1 })
    }

    /// Turns this into a socket that only receives the kernel's notifications for these groups.
    pub(super) fn listen(self, groups: &[libc::c_int]) -> io::Result<OwnedFd> {
        // An unbound socket has the kernel's own address, and the kernel does not notify itself.
        bind(self.fd.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
        for group in groups {
            // SAFETY: the value is an int that lives over the call, and its size is given.
            let joined = unsafe {
                libc::setsockopt(
                    self.fd.as_raw_fd(),
                    libc::SOL_NETLINK,
                    libc::NETLINK_ADD_MEMBERSHIP,
                    std::ptr::from_ref(group).cast(),
                    size_of::<libc::c_int>() as libc::socklen_t,
                )
            };
            Errno::result(joined)?;
        }
        Ok(self.fd)
    }

    /// Sends all requests and waits until the kernel has handled the last.
    ///
    /// # Errors
    /// Returns the index of the first rejected request, and the reason. Later requests have still been attempted.
    pub(crate) fn send(&mut self, batch: NetlinkBatch) -> Result<(), (usize, NetlinkError)> {
        let last = batch.starts.len().saturating_sub(1);
        self.send_with_ack(batch, last)
    }

    /// Like [`send`](Self::send), but requests an acknowledgement for the request `answered`, because the kernel never
    /// acknowledges the end mark of an nfnetlink batch.
    pub(crate) fn send_with_ack(
        &mut self,
        mut batch: NetlinkBatch,
        answered: usize,
    ) -> Result<(), (usize, NetlinkError)> {
        if batch.is_empty() {
            return Ok(());
        }
        batch.acknowledge(answered);
        let first = self.transmit(&mut batch).map_err(|e| (0, NetlinkError::from_io(e)))?;
        let until = first.wrapping_add(answered as u32);
        let mut buffer = [0; ACK_BUFFER_BYTES];
        let (mut refused, mut overflowed) = (None, false);
        let mut flags = MsgFlags::empty();
        loop {
            let read = match recv(self.fd.as_raw_fd(), &mut buffer, flags) {
                Ok(read) => read,
                Err(Errno::EINTR) => continue,
                // Answers were dropped. The others must still be read, or the buffer would stay full.
                Err(Errno::ENOBUFS) => {
                    (overflowed, flags) = (true, MsgFlags::MSG_DONTWAIT);
                    continue;
                }
                Err(Errno::EAGAIN) if refused.is_some() => break,
                Err(Errno::EAGAIN) if overflowed => return Err((answered, NetlinkError::from_io(Errno::ENOBUFS))),
                Err(errno) => return Err((answered, NetlinkError::from_io(errno))),
            };
            let mut done = false;
            for message in messages(&buffer[..read]) {
                let index = message.sequence.wrapping_sub(first) as usize;
                if message.kind != libc::NLMSG_ERROR as u16 || index >= batch.starts.len() {
                    continue;
                }
                if let Some(refusal) = refusal(&message) {
                    refused.get_or_insert((index, refusal));
                    // The kernel has finished, so its remaining replies can be read without blocking; the last one may
                    // never arrive.
                    flags = MsgFlags::MSG_DONTWAIT;
                }
                done |= message.sequence == until;
            }
            if done && refused.is_none() {
                return Ok(());
            }
        }
        refused.map_or(Ok(()), Err)
    }

    /// Sends one request and passes the type and body of every answer to `each`. A list that changed while it was read
    /// may lack entries, and is requested again. If it keeps changing, the last one is used.
    pub(crate) fn dump(
        &mut self,
        kind: u16,
        flags: i32,
        body: impl FnOnce(&mut Vec<u8>),
        mut each: impl FnMut(u16, &[u8]),
    ) -> Result<(), NetlinkError> {
        let (mut request, mut answers) = (Vec::new(), Vec::new());
        body(&mut request);
        for _ in 0..MAX_DUMP_ATTEMPTS {
            answers.clear();
            let write = |out: &mut Vec<u8>| out.extend_from_slice(&request);
            if self.dump_once(kind, flags, write, |kind, body| answers.push((kind, body.to_vec())))? {
                break;
            }
        }
        for (kind, body) in &answers {
            each(*kind, body);
        }
        Ok(())
    }

    /// Like [`dump`](Self::dump), without keeping the answers in memory. Returns whether the list is consistent.
    pub(crate) fn dump_once(
        &mut self,
        kind: u16,
        flags: i32,
        body: impl FnOnce(&mut Vec<u8>),
        mut each: impl FnMut(u16, &[u8]),
    ) -> Result<bool, NetlinkError> {
        let mut consistent = true;
        let mut batch = NetlinkBatch::default();
        batch.push(kind, flags, body);
        if flags & libc::NLM_F_DUMP != libc::NLM_F_DUMP {
            batch.acknowledge(0);
        }
        let sequence = self.transmit(&mut batch).map_err(NetlinkError::from_io)?;
        let mut buffer = vec![0; DUMP_BUFFER_BYTES];
        loop {
            let read = match recv(self.fd.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
                Ok(read) => read,
                Err(Errno::EINTR) => continue,
                Err(errno) => return Err(NetlinkError::from_io(errno)),
            };
            for message in messages(&buffer[..read]) {
                if message.sequence != sequence {
                    continue;
                }
                consistent &= i32::from(message.flags) & libc::NLM_F_DUMP_INTR == 0;
                match i32::from(message.kind) {
                    libc::NLMSG_DONE => return dump_error(&message).map_or(Ok(consistent), Err),
                    libc::NLMSG_ERROR => return refusal(&message).map_or(Ok(consistent), Err),
                    _ => each(message.kind, message.body),
                }
            }
        }
    }

    /// Numbers the requests, sends them and returns the first number.
    fn transmit(&mut self, batch: &mut NetlinkBatch) -> Result<u32, Errno> {
        let first = self.sequence;
        batch.number(first);
        self.sequence = first.wrapping_add(batch.starts.len() as u32);
        let kernel = NetlinkAddr::new(0, 0);
        sendto(self.fd.as_raw_fd(), &batch.bytes, &kernel, MsgFlags::empty())?;
        Ok(first)
    }
}

/// Returns the error that ended a dump early. A table that does not exist yet is an empty list.
fn dump_error(done: &NetlinkMessage<'_>) -> Option<NetlinkError> {
    let code = i32::from_ne_bytes(done.body.first_chunk().copied()?);
    let errno = Errno::from_raw(code.saturating_neg());
    (code < 0 && !matches!(errno, Errno::ENOENT | Errno::EOPNOTSUPP)).then(|| NetlinkError::from_io(errno))
}

/// Parses an answer (netlink(7)): an error number, then the request's header, and with extended answers also
/// attributes, among them a message. Returns `None` if the request succeeded.
fn refusal(message: &NetlinkMessage<'_>) -> Option<NetlinkError> {
    const NLMSGERR_ATTR_MSG: u16 = 1;
    const NLM_F_ACK_TLVS: u16 = 0x200;
    let code = i32::from_ne_bytes(message.body.first_chunk().copied()?);
    if code == 0 {
        return None;
    }
    let rest =
        message.body.get(4 + NLMSG_HEADER_LEN..).filter(|_| message.flags & NLM_F_ACK_TLVS != 0).unwrap_or_default();
    let words = attributes(rest)
        .find(|(kind, _)| *kind == NLMSGERR_ATTR_MSG)
        .map(|(_, text)| String::from_utf8_lossy(text).trim_end_matches('\0').to_owned());
    Some(NetlinkError { errno: Errno::from_raw(-code), words })
}
