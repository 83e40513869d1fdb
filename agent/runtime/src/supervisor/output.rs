//! A container's streams and the clients that are attached to them.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use jiff::Timestamp;
use rustix::event::PollFlags;
use rustix::net::SendFlags;

use super::frame;
use super::logfile::LogFile;
use super::protocol::AttachedStreamSet;
use crate::launch::TerminalSize;
use crate::launch::stdio::open_terminal_peer;

/// The maximum number of bytes that may wait for one client. Once a client reaches it, the container's output is not
/// read until the client has caught up: no byte is lost, and memory is bounded.
const MAX_CLIENT_BACKLOG_BYTES: usize = 256 << 10;
const READ_BUFFER_BYTES: usize = 64 << 10;

/// A descriptor of [`StreamMultiplexer`] to poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamPollSource {
    /// stdout (0; also the terminal) or stderr (1).
    Output(usize),
    Stdin,
    Client(usize),
}

/// The container's streams and the attached clients.
pub(super) struct StreamMultiplexer {
    /// stdout and stderr; a terminal is stored in the first element.
    outputs: [Option<OwnedFd>; 2],
    tty: bool,
    /// The container's end of its terminal, which would hang up whenever none of its processes has it open.
    _terminal_peer: Option<OwnedFd>,
    /// `None` when stdin is closed or was never open; a terminal's input goes to `outputs[0]`.
    stdin: Option<OwnedFd>,
    stdin_open: bool,
    stdin_once: bool,
    stdin_waiting: VecDeque<u8>,
    /// Whether to close stdin once `stdin_waiting` is empty.
    stdin_ending: bool,
    clients: Vec<AttachedClient>,
    log: Option<LogFile>,
    /// Whether there was output since the last query.
    grown: bool,
    buffer: Vec<u8>,
}

struct AttachedClient {
    socket: OwnedFd,
    wants: AttachedStreamSet,
    waiting: VecDeque<u8>,
    /// The beginning of an incomplete header.
    header: Vec<u8>,
    /// The remaining bytes of the current chunk of input.
    input_left: usize,
    /// Drops new output once this many bytes wait for the client; without a limit, the container waits.
    sheds: Option<usize>,
    /// Whether this client is the process that forwards log lines, not a user.
    sends: bool,
    gone: bool,
}

impl StreamMultiplexer {
    pub(super) fn new(log: Option<LogFile>, stdin_open: bool, stdin_once: bool) -> Self {
        Self {
            outputs: [None, None],
            tty: false,
            _terminal_peer: None,
            stdin: None,
            stdin_open,
            stdin_once,
            stdin_waiting: VecDeque::new(),
            stdin_ending: false,
            clients: Vec::new(),
            log,
            grown: false,
            buffer: Vec::new(),
        }
    }

    pub(super) fn set_pipes(&mut self, stdin: Option<OwnedFd>, stdout: OwnedFd, stderr: OwnedFd) -> io::Result<()> {
        for fd in stdin.iter().chain([&stdout, &stderr]) {
            rustix::io::ioctl_fionbio(fd, true)?;
        }
        self.stdin = stdin;
        self.outputs = [Some(stdout), Some(stderr)];
        Ok(())
    }

    pub(super) fn set_terminal(&mut self, terminal: OwnedFd) -> io::Result<()> {
        rustix::io::ioctl_fionbio(&terminal, true)?;
        if self.stdin_open {
            self.stdin = Some(terminal.try_clone()?);
        }
        self.tty = true;
        // A sandboxing runtime may send something other than a pseudoterminal.
        self._terminal_peer = open_terminal_peer(&terminal).ok();
        self.outputs = [Some(terminal), None];
        Ok(())
    }

    /// Returns the inodes of the pipes that are stdin, stdout and stderr.
    pub(super) fn inodes(&self) -> [Option<u64>; 3] {
        let inode = |fd: &Option<OwnedFd>| Some(rustix::fs::fstat(fd.as_ref()?).ok()?.st_ino);
        if self.tty { [None; 3] } else { [inode(&self.stdin), inode(&self.outputs[0]), inode(&self.outputs[1])] }
    }

    pub(super) fn resize(&self, size: TerminalSize) -> io::Result<()> {
        let (true, Some(terminal)) = (self.tty, &self.outputs[0]) else {
            return Err(io::Error::other("the container has no terminal"));
        };
        Ok(rustix::termios::tcsetwinsize(terminal, size.into())?)
    }

    pub(super) fn add_client(&mut self, socket: OwnedFd, wants: AttachedStreamSet) -> io::Result<()> {
        rustix::io::ioctl_fionbio(&socket, true)?;
        self.clients.push(AttachedClient {
            socket,
            wants,
            waiting: VecDeque::new(),
            header: Vec::new(),
            input_left: 0,
            sheds: None,
            sends: false,
            gone: false,
        });
        Ok(())
    }

    /// Adds a client that gets all output which the log lacks at the returned time, and none that it has.
    pub(super) fn add_client_after_log(&mut self, socket: OwnedFd, wants: AttachedStreamSet) -> io::Result<Timestamp> {
        self.add_client(socket, wants)?;

        if let (Some(log), Some(client)) = (&self.log, self.clients.last_mut()) {
            for index in 0..2 {
                client.send_output(index, log.partial_line(index));
            }
        }
        Ok(Timestamp::now())
    }

    /// Adds the process that forwards log lines; `buffer` is the number of bytes that may wait for it.
    pub(super) fn add_log_forwarder(&mut self, socket: OwnedFd, buffer: Option<usize>) -> io::Result<()> {
        self.add_client(socket, AttachedStreamSet { stdin: false, stdout: true, stderr: true })?;
        if let Some(sender) = self.clients.last_mut() {
            sender.sheds = buffer;
            sender.sends = true;
        }
        Ok(())
    }

    /// Returns the descriptors to poll, except those that are blocked by a slow reader.
    pub(super) fn polls(&self) -> Vec<(StreamPollSource, BorrowedFd<'_>, PollFlags)> {
        let mut polls = Vec::new();
        if !self.held_up() {
            for (index, output) in self.outputs.iter().enumerate() {
                if let Some(output) = output {
                    polls.push((StreamPollSource::Output(index), output.as_fd(), PollFlags::IN));
                }
            }
        }
        if let (Some(stdin), false) = (&self.stdin, self.stdin_waiting.is_empty()) {
            polls.push((StreamPollSource::Stdin, stdin.as_fd(), PollFlags::OUT));
        }
        for (index, client) in self.clients.iter().enumerate() {
            let mut flags = PollFlags::empty();
            if self.stdin_waiting.len() < READ_BUFFER_BYTES {
                flags |= PollFlags::IN;
            }
            if !client.waiting.is_empty() {
                flags |= PollFlags::OUT;
            }
            polls.push((StreamPollSource::Client(index), client.socket.as_fd(), flags));
        }
        polls
    }

    fn held_up(&self) -> bool {
        self.clients.iter().any(|client| client.sheds.is_none() && client.waiting.len() >= MAX_CLIENT_BACKLOG_BYTES)
    }

    /// Handles `part`, which is ready.
    pub(super) fn ready(&mut self, part: StreamPollSource, flags: PollFlags) {
        match part {
            StreamPollSource::Output(index) => {
                self.read_output(index);
            }
            StreamPollSource::Stdin => self.feed_stdin(),
            StreamPollSource::Client(index) => {
                if flags.contains(PollFlags::OUT) {
                    self.clients[index].flush();
                }
                if flags.intersects(PollFlags::IN | PollFlags::HUP | PollFlags::ERR) {
                    self.read_client(index);
                }
            }
        }
    }

    /// Removes clients that have disconnected. Must be called once per round, after the last `ready`.
    pub(super) fn remove_disconnected(&mut self) {
        let stdin_lost = self.clients.iter().any(|client| client.gone && client.wants.stdin);
        self.clients.retain(|client| !client.gone);
        if stdin_lost {
            self.end_stdin();
        }
    }

    /// Returns whether there was output since the last call.
    pub(super) fn take_output_flag(&mut self) -> bool {
        std::mem::take(&mut self.grown)
    }

    /// Reads once; returns whether there may be more.
    fn read_output(&mut self, index: usize) -> bool {
        let Some(output) = &self.outputs[index] else { return false };
        self.buffer.resize(READ_BUFFER_BYTES, 0);
        let count = match rustix::io::read(output, self.buffer.as_mut_slice()) {
            Ok(count) => count,
            Err(rustix::io::Errno::INTR) => return true,
            Err(rustix::io::Errno::AGAIN) => return false,
            // A terminal returns EIO once its last process has exited.
            Err(_) => 0,
        };
        if count == 0 {
            self.outputs[index] = None;
            if let Some(log) = &mut self.log {
                log.finish(index);
            }
            return false;
        }
        let data = &self.buffer[..count];
        if let Some(log) = &mut self.log {
            log.write(index, data);
        }
        for client in &mut self.clients {
            client.send_output(index, data);
        }
        self.grown = true;
        true
    }

    /// Reads what is left in the pipes after the container has exited, which is at most their capacity.
    pub(super) fn drain(&mut self) {
        self.stdin = None;
        self.stdin_waiting.clear();
        for index in 0..2 {
            while self.read_output(index) {}
            if self.outputs[index].take().is_some()
                && let Some(log) = &mut self.log
            {
                log.finish(index);
            }
        }
    }

    /// Returns whether all output has been delivered.
    pub(super) fn delivered(&self) -> bool {
        self.clients.iter().all(|client| client.waiting.is_empty())
    }

    /// Returns whether only processes that forward log lines still have output to read.
    pub(super) fn waits_for_senders(&self) -> bool {
        self.clients.iter().all(|client| client.waiting.is_empty() || client.sends)
    }

    fn read_client(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let mut buffer = [0; 16 << 10];
        match rustix::io::read(&client.socket, &mut buffer) {
            Ok(0) => client.gone = true,
            Ok(count) => {
                let mut ended = false;
                let mut data = &buffer[..count];
                while !data.is_empty() {
                    if client.input_left > 0 {
                        let (piece, rest) = data.split_at(client.input_left.min(data.len()));
                        client.input_left -= piece.len();
                        data = rest;
                        if client.wants.stdin && self.stdin_open && !self.stdin_ending {
                            self.stdin_waiting.extend(piece);
                        }
                        continue;
                    }
                    let (piece, rest) = data.split_at((frame::FRAME_HEADER_LEN - client.header.len()).min(data.len()));
                    client.header.extend_from_slice(piece);
                    data = rest;
                    if let Some((kind, length)) = frame::parse(&client.header) {
                        client.header.clear();
                        if kind != frame::STDIN || length > frame::MAX_FRAME_BYTES {
                            client.gone = true;
                            break;
                        }
                        client.input_left = length;
                        ended |= length == 0 && client.wants.stdin;
                    }
                }
                if ended {
                    self.end_stdin();
                }
                self.feed_stdin();
            }
            Err(rustix::io::Errno::INTR | rustix::io::Errno::AGAIN) => {}
            Err(_) => client.gone = true,
        }
    }

    fn end_stdin(&mut self) {
        // A client that watches a terminal does not close it.
        if self.stdin_once && !self.tty {
            self.stdin_ending = true;
            self.feed_stdin();
        }
    }

    fn feed_stdin(&mut self) {
        if let Some(stdin) = &self.stdin {
            while !self.stdin_waiting.is_empty() {
                let (front, _) = self.stdin_waiting.as_slices();
                match rustix::io::write(stdin, front) {
                    Ok(count) => drop(self.stdin_waiting.drain(..count)),
                    Err(rustix::io::Errno::INTR) => {}
                    Err(rustix::io::Errno::AGAIN) => return,
                    // The container has closed its stdin.
                    Err(_) => {
                        self.stdin_waiting.clear();
                        self.stdin_ending = true;
                    }
                }
            }
            if self.stdin_ending {
                self.stdin = None;
            }
        }
    }
}

impl AttachedClient {
    /// Sends a piece of stdout (0) or stderr (1), if the client wants it.
    fn send_output(&mut self, index: usize, data: &[u8]) {
        let kind = if index == 0 { frame::STDOUT } else { frame::STDERR };
        let is_wanted = if index == 0 { self.wants.stdout } else { self.wants.stderr };
        let has_room = self.sheds.is_none_or(|most| self.waiting.len() + data.len() <= most);

        if is_wanted && has_room && !data.is_empty() {
            self.waiting.extend(frame::header(kind, data.len()));
            self.waiting.extend(data);
            self.flush();
        }
    }

    fn flush(&mut self) {
        while !self.waiting.is_empty() && !self.gone {
            let (front, _) = self.waiting.as_slices();
            match rustix::net::send(&self.socket, front, SendFlags::NOSIGNAL | SendFlags::DONTWAIT) {
                Ok(count) => drop(self.waiting.drain(..count)),
                Err(rustix::io::Errno::INTR) => {}
                Err(rustix::io::Errno::AGAIN) => return,
                Err(_) => {
                    self.gone = true;
                    self.waiting = VecDeque::new();
                }
            }
        }
        if self.waiting.is_empty() && self.waiting.capacity() > MAX_CLIENT_BACKLOG_BYTES / 2 {
            self.waiting = VecDeque::new();
        }
    }
}

impl From<TerminalSize> for rustix::termios::Winsize {
    fn from(size: TerminalSize) -> Self {
        Self { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 }
    }
}
