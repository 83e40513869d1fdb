//! Selects the network namespace of the networks: the host's, or in rootless mode, where the host's cannot be changed,
//! a separate one.
//!
//! The daemon itself stays in the host's namespace, so that pulls and other traffic are as fast as for root. A thread
//! that has entered another namespace cannot return, so each namespace has dedicated worker threads.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrStorage, bind, setsockopt, socket, sockopt};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::runtime::Handle;

use crate::netns;
use crate::uplink;

/// Runs network operations in the correct namespace.
#[derive(Debug, Clone, Default)]
pub(crate) struct NetworkNamespaces(Option<Arc<RootlessWorkers>>);

#[derive(Debug)]
struct RootlessWorkers {
    /// The worker that changes networks.
    inside: NamespaceWorker,
    /// The worker that opens sockets to containers, even while networks are being changed.
    callers: NamespaceWorker,
    /// The worker that binds host ports.
    outside: NamespaceWorker,
}

impl NetworkNamespaces {
    /// Opens the namespace that is pinned to `pin`, or creates it there. Must be called in the host's namespace and
    /// within a tokio runtime.
    pub(crate) fn rootless(pin: &Path) -> io::Result<Self> {
        let namespace = if netns::is_pinned(pin) {
            File::open(pin)?
        } else {
            let (namespace, ()) = netns::create(|| Ok(()))?;
            netns::pin(&namespace, pin)?;
            namespace
        };
        Ok(Self(Some(Arc::new(RootlessWorkers {
            inside: NamespaceWorker::start("networks", Some(namespace.try_clone()?))?,
            callers: NamespaceWorker::start("callers", Some(namespace))?,
            outside: NamespaceWorker::start("ports", None)?,
        }))))
    }

    /// Returns whether the networks are in a separate, rootless namespace.
    pub(crate) fn is_rootless(&self) -> bool {
        self.0.is_some()
    }

    /// Runs `f` in the namespace of the networks.
    pub(crate) fn run<T: Send + 'static>(&self, f: impl FnOnce() -> T + Send + 'static) -> T {
        match &self.0 {
            Some(own) => own.inside.run(f),
            None => f(),
        }
    }

    /// Runs `f` in the host's namespace.
    pub(crate) fn run_on_host<T: Send + 'static>(&self, f: impl FnOnce() -> T + Send + 'static) -> T {
        match &self.0 {
            Some(own) => own.outside.run(f),
            None => f(),
        }
    }

    /// Connects to a container on behalf of `caller`. In the rootless namespace, the container sees the caller's
    /// address as the source, unless that address has another meaning there.
    pub(crate) async fn dial(&self, target: SocketAddr, caller: SocketAddr) -> io::Result<TcpStream> {
        let Some(own) = &self.0 else { return TcpStream::connect(target).await };
        let socket = own.callers.run(move || calling(SockType::Stream, target, caller))?;
        TcpSocket::from_std_stream(socket.into()).connect(target).await
    }

    /// Does the same as [`Self::dial`] for datagrams.
    pub(crate) async fn dial_datagrams(&self, target: SocketAddr, caller: SocketAddr) -> io::Result<UdpSocket> {
        let Some(own) = &self.0 else {
            let any: IpAddr = if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { [0_u16; 8].into() };
            let socket = UdpSocket::bind((any, 0)).await?;
            socket.connect(target).await?;
            return Ok(socket);
        };
        let socket = own.callers.run(move || calling(SockType::Datagram, target, caller))?;
        let socket = UdpSocket::from_std(socket.into())?;
        socket.connect(target).await?;
        Ok(socket)
    }
}

/// Creates a socket in the thread's namespace. If possible, it is bound to the client's address, which is not local to
/// this namespace: firewall marks route the replies back.
fn calling(kind: SockType, target: SocketAddr, caller: SocketAddr) -> io::Result<std::os::fd::OwnedFd> {
    let family = if target.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let socket = socket(family, kind, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)?;
    let from = caller.ip().to_canonical();
    if target.is_ipv4() && from.is_ipv4() && !from.is_loopback() && uplink::routes_via_uplink(from) {
        use std::os::fd::AsRawFd as _;
        setsockopt(&socket, sockopt::IpTransparent, &true)?;
        setsockopt(&socket, sockopt::Mark, &uplink::CLIENT_SOURCE_MARK)?;
        bind(socket.as_raw_fd(), &SockaddrStorage::from(SocketAddr::new(from, 0)))?;
    }
    Ok(socket)
}

type WorkerJob = Box<dyn FnOnce() + Send>;

/// A thread that runs one function at a time.
#[derive(Debug)]
struct NamespaceWorker(Sender<WorkerJob>);

impl NamespaceWorker {
    /// Starts the thread, in this namespace or in the calling thread's.
    fn start(name: &str, namespace: Option<File>) -> io::Result<Self> {
        let (sender, work) = channel::<WorkerJob>();
        let (entered, result) = channel();
        let runtime = Handle::current();
        std::thread::Builder::new().name(name.into()).spawn(move || {
            let _runtime = runtime.enter();
            let inside = namespace.map_or(Ok(()), |namespace| setns(namespace.as_fd(), CloneFlags::CLONE_NEWNET));
            let is_inside = inside.is_ok();
            let _ = entered.send(inside);
            if is_inside {
                work.into_iter().for_each(|one| one());
            }
        })?;
        result.recv().map_err(io::Error::other)??;
        Ok(Self(sender))
    }

    /// Runs `f` in the thread and waits for it. A panic continues in the caller.
    fn run<T: Send + 'static>(&self, f: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, result) = channel();
        let work = move || drop(sender.send(catch_unwind(AssertUnwindSafe(f))));
        self.0.send(Box::new(work)).expect("the thread runs as long as its handle exists");
        match result.recv().expect("the worker thread always replies") {
            Ok(value) => value,
            Err(panic) => resume_unwind(panic),
        }
    }
}
