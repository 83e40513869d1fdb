//! The session's end of `ssh -R` and `ssh -A`.
//!
//! `listen` prints the port or path on which it listens, and the path of a handover socket. Then it prints the peer of
//! each connection, and joins the connection to the next `take` on that socket. When its input ends, it stops listening
//! and prints an empty line.

use std::{
    env, fs,
    io::{self, Read, Write},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    os::{
        fd::{AsFd, OwnedFd},
        unix::net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    thread::{self, Scope},
    time::Duration,
};

use super::{session_state, sys};

/// The pause after a failed `accept`, as when there are no descriptors left.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);

enum Listener {
    Port(TcpListener),
    Socket(UnixListener, PathBuf),
}

/// A socket of any family, of which only reading, writing and `shutdown` are used.
type AnySocket = UnixStream;

pub fn listen(arguments: &[&str]) -> io::Result<()> {
    // Only the user may connect to a socket, wherever it is.
    sys::set_umask(0o077);
    let stem = session_state::private_dir()?.join(session_state::random_hex(4)?);

    let listeners = match arguments {
        ["port", port] => bind_loopback(port.parse().map_err(io::Error::other)?)?,
        ["socket", path] if !path.contains('\n') => vec![Listener::at(Path::new(path))?],
        ["agent"] => vec![Listener::at(&stem.with_extension("agent"))?],
        _ => return Err(io::Error::other("expected port PORT, socket PATH or agent")),
    };
    let handover = Listener::at(&stem)?;
    let turn = Mutex::new(&handover);
    let announced = writeln!(io::stdout(), "{}\n{}", listeners[0].name()?, handover.name()?);

    thread::scope(|scope| {
        for listener in &listeners {
            scope.spawn(|| accept_all(scope, listener, &turn));
        }

        let ended = announced.and_then(|()| copy(io::stdin(), io::sink()));
        listeners.iter().chain([&handover]).for_each(Listener::close);
        ended.and_then(|_| writeln!(io::stdout()))
    })
}

/// Joins the standard streams to the next connection. At the end of the output, prints its length on standard error.
pub fn take(handover: &str) -> io::Result<()> {
    let socket = UnixStream::connect(handover)?;
    // The standard library's own stream buffers whole lines.
    let output = fs::File::from(io::stdout().as_fd().try_clone_to_owned()?);

    thread::scope(|scope| {
        scope.spawn(|| copy(io::stdin(), &socket).and(socket.shutdown(Shutdown::Write)));
        let length = copy(&socket, output)?;
        io::stderr().write_all(length.to_string().as_bytes())
    })
}

/// Unlike `io::copy`, this does not splice, which holds a pipe's lock while it waits for a socket. A source that fails
/// has ended.
pub fn copy(mut from: impl Read, mut to: impl Write) -> io::Result<usize> {
    let mut buffer = vec![0; 64 << 10];
    let mut total = 0;

    while let Ok(count @ 1..) = from.read(&mut buffer) {
        to.write_all(&buffer[..count])?;
        total += count;
    }
    Ok(total)
}

/// Listens on both addresses of `localhost`, if the session has IPv6.
fn bind_loopback(port: u16) -> io::Result<Vec<Listener>> {
    let first = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    let second = match TcpListener::bind((Ipv6Addr::LOCALHOST, first.local_addr()?.port())) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
        bound => bound.ok(),
    };
    Ok([first].into_iter().chain(second).map(Listener::Port).collect())
}

impl Listener {
    fn at(path: &Path) -> io::Result<Self> {
        Ok(Self::Socket(UnixListener::bind(path)?, path.to_owned()))
    }

    fn name(&self) -> io::Result<String> {
        Ok(match self {
            Self::Port(listener) => listener.local_addr()?.port().to_string(),
            Self::Socket(_, path) => path.display().to_string(),
        })
    }

    /// Returns the user's next connection and its peer, or `None` once the listener is closed.
    fn accept(&self) -> Option<(AnySocket, String)> {
        loop {
            let accepted = match self {
                Self::Port(listener) => match listener.accept() {
                    Ok((stream, _)) if !is_own(&stream) || stream.set_nodelay(true).is_err() => continue,
                    other => other.map(|(stream, peer)| (OwnedFd::from(stream).into(), peer.to_string())),
                },
                Self::Socket(listener, _) => listener.accept().map(|(stream, _)| (stream, "local".to_owned())),
            };

            match accepted {
                Ok(connection) => return Some(connection),
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => return None,
                Err(_) => thread::sleep(ACCEPT_RETRY_PAUSE),
            }
        }
    }

    /// Frees the address, and wakes the thread that is waiting in [`Self::accept`].
    fn close(&self) {
        let fd = match self {
            Self::Port(listener) => listener.as_fd(),
            Self::Socket(listener, path) => {
                // The user may have removed it.
                let _ = fs::remove_file(path);
                listener.as_fd()
            }
        };
        let _ = fd.try_clone_to_owned().and_then(|fd| AnySocket::from(fd).shutdown(Shutdown::Both));
    }
}

fn accept_all<'a>(scope: &'a Scope<'a, '_>, listener: &Listener, turn: &Mutex<&Listener>) -> Option<()> {
    loop {
        let (connection, peer) = listener.accept()?;

        // One at a time, so that each line and its connection belong together.
        let handover = turn.lock().unwrap_or_else(PoisonError::into_inner);
        writeln!(io::stdout(), "{peer}").ok()?;
        let (taker, _) = handover.accept()?;

        let pair = Arc::new([connection, taker]);
        let reverse = pair.clone();
        scope.spawn(move || pass_on(&pair[0], &pair[1]));
        scope.spawn(move || pass_on(&reverse[1], &reverse[0]));
    }
}

fn pass_on(from: &AnySocket, to: &AnySocket) -> io::Result<()> {
    match copy(from, to) {
        Ok(_) => to.shutdown(Shutdown::Write),
        Err(_) => from.shutdown(Shutdown::Read),
    }
}

/// Returns whether a connection comes from the session or its user. On the node's network, everyone reaches the port.
fn is_own(stream: &TcpStream) -> bool {
    if env::var_os("HOIST_SESSION_NETWORK").is_some_and(|network| network == "private") {
        return true;
    }
    let (Ok(client), Ok(server)) = (stream.peer_addr(), stream.local_addr()) else { return false };

    let is_own_socket = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        // A socket that has been closed has no inode, and is listed as root's.
        [_, from, to, _, _, _, _, uid, _, inode, ..] if inode != "0" => {
            parse_address(from) == Some(client)
                && parse_address(to) == Some(server)
                && uid.parse().is_ok_and(|uid| Some(uid) == session_state::own_uid())
        }
        _ => false,
    };
    let mut tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().flat_map(fs::read_to_string);
    tables.any(|table| table.lines().any(is_own_socket))
}

/// Parses an address in the kernel's tables, which print it as words in the machine's byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (host, port) = text.split_once(':')?;
    let word = |at: usize| u32::from_str_radix(host.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let bytes = (0..host.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();

    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(short) => IpAddr::from(short),
        Err(long) => IpAddr::from(<[u8; 16]>::try_from(long).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}
