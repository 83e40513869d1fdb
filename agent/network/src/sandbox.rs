//! Prepares network namespaces in advance.
//!
//! Creating a namespace and an interface pair takes the kernel one or two milliseconds, mostly without holding locks
//! that a start needs. So a few are kept ready: with the loopback interface up, the name server's sockets bound, and
//! one end of an interface pair, which is down and has no address.
//!
//! A prepared sandbox only consists of open files. If the daemon is killed, the kernel closes them and removes the
//! namespace and the pair.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::dns::{ResolverSockets, socket};
use crate::netlink::{NetlinkBatch, Rtnl, VethEnd};
use crate::netns;

/// Preparing a sandbox takes several milliseconds of CPU time. While other sandboxes are ready, the pool is only
/// refilled after none has been taken for this long, so that a starting container gets the CPU first.
const REFILL_DELAY: Duration = Duration::from_millis(30);

/// The temporary name of the interface in the sandbox.
const SPARE_INTERFACE_NAME: &str = "eth0";

/// A veth pair with one end on the host and one in a sandbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VethPair {
    pub(crate) host: String,
    pub(crate) inside: String,
    /// The index of the end in the sandbox.
    pub(crate) index: u32,
}

/// A namespace with everything that a container's first network needs.
#[derive(Debug)]
pub(crate) struct PreparedSandbox {
    pub(crate) namespace: File,
    pub(crate) rtnl: Rtnl,
    pub(crate) pair: Option<VethPair>,
    pub(crate) resolver: ResolverSockets,
}

impl PreparedSandbox {
    /// Prepares a sandbox. If `host` is a socket of the host's namespace, this includes an interface pair.
    pub(crate) fn prepare(host: Option<&mut Rtnl>) -> io::Result<Self> {
        let (namespace, (rtnl, resolver)) = netns::create(|| {
            let mut rtnl = Rtnl::open()?;
            let mut batch = NetlinkBatch::default();
            batch.set_up("lo");
            rtnl.send(batch).map_err(|(_, refusal)| refusal)?;
            quiet_ipv6()?;
            Ok((rtnl, socket::bind(true)?))
        })?;
        let mut prepared = Self { namespace, rtnl, pair: None, resolver };
        if let Some(host) = host {
            prepared.pair = Some(create_veth_pair(
                host,
                &mut prepared.rtnl,
                prepared.namespace.as_fd(),
                SPARE_INTERFACE_NAME,
                None,
            )?);
        }
        Ok(prepared)
    }

    /// Opens a pinned namespace of an earlier daemon, and binds the name server's sockets again.
    pub(crate) fn adopt(path: &Path) -> io::Result<Self> {
        let namespace = File::open(path)?;
        let (rtnl, resolver) =
            netns::run_in_namespace(namespace.as_fd(), || Ok((Rtnl::open()?, socket::bind(false)?)))?;
        Ok(Self { namespace, rtnl, pair: None, resolver })
    }
}

/// Creates a pair whose end in the sandbox has the given name; both ends are down.
pub(crate) fn create_veth_pair(
    host: &mut Rtnl,
    inside: &mut Rtnl,
    namespace: BorrowedFd<'_>,
    name: &str,
    mtu: Option<u32>,
) -> io::Result<VethPair> {
    let outside = host_name();
    let mut batch = NetlinkBatch::default();
    batch.add_veth(VethEnd { name: &outside, mac: None, mtu }, VethEnd { name, mac: None, mtu }, namespace);
    batch.no_automatic_ipv6(&outside);
    host.send(batch).map_err(|(_, refusal)| refusal)?;
    // A bridge's port passes IPv6 packets without taking part in IPv6 itself. If it did, it would get a route, and the
    // kernel walks all routes whenever a link changes. This only saves time, so it may fail, as it does without IPv6.
    let _ = std::fs::write(format!("/proc/sys/net/ipv6/conf/{outside}/disable_ipv6"), "1");
    let end =
        inside.link(name)?.ok_or_else(|| io::Error::other(format!("link {name} was removed after it was created")))?;
    Ok(VethPair { host: outside, inside: name.to_owned(), index: end.index })
}

/// Returns whether a link has a name that [`host_name`] returns.
pub(crate) fn is_host_end(name: &str) -> bool {
    name.strip_prefix("veth").is_some_and(|rest| rest.len() == 11 && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Returns an unused name for the host's end. Other tools recognise the prefix `veth`.
fn host_name() -> String {
    static VETH_NAME_COUNTER: AtomicU32 = AtomicU32::new(0);
    // The beginning of the name distinguishes several daemons, and earlier runs of this one.
    static VETH_NAME_SEED: std::sync::LazyLock<u32> = std::sync::LazyLock::new(crate::ident::random_u32);
    let number = VETH_NAME_COUNTER.fetch_add(1, Ordering::Relaxed);
    format!("veth{:07x}{:04x}", *VETH_NAME_SEED & 0x0fff_ffff, number & 0xffff)
}

/// Disables IPv6 on future interfaces until a network needs it, and also duplicate detection, as we choose the
/// addresses.
fn quiet_ipv6() -> io::Result<()> {
    for (name, value) in [("disable_ipv6", "1"), ("accept_dad", "0")] {
        match std::fs::write(format!("/proc/sys/net/ipv6/conf/default/{name}"), value) {
            // Ignore errors, because the kernel may not support IPv6.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Prepares sandboxes in a separate thread.
#[derive(Debug)]
pub(crate) struct SandboxPool {
    shared: Arc<SandboxPoolShared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct SandboxPoolShared {
    state: Mutex<SandboxPoolState>,
    wake: Condvar,
}

#[derive(Debug)]
struct SandboxPoolState {
    ready: Vec<PreparedSandbox>,
    wanted: usize,
    stop: bool,
}

impl SandboxPoolShared {
    fn lock(&self) -> MutexGuard<'_, SandboxPoolState> {
        // Ignore poisoning: no code that holds this lock can panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SandboxPool {
    /// Starts the thread in the calling thread's namespace.
    pub(crate) fn start(wanted: usize) -> io::Result<Self> {
        let state = SandboxPoolState { ready: Vec::new(), wanted, stop: false };
        let shared = Arc::new(SandboxPoolShared { state: Mutex::new(state), wake: Condvar::new() });
        let thread = if wanted == 0 {
            None
        } else {
            let mut host = Rtnl::open()?;
            let shared = shared.clone();
            Some(std::thread::Builder::new().name("sandboxes".into()).spawn(move || fill(&shared, &mut host))?)
        };
        Ok(Self { shared, thread })
    }

    /// Returns a prepared sandbox, if there is one. It is only replaced by [`refill`](Self::refill), because the caller
    /// is about to need the same kernel locks.
    pub(crate) fn take(&self) -> Option<PreparedSandbox> {
        self.shared.lock().ready.pop()
    }

    /// Replaces the sandboxes that were taken.
    pub(crate) fn refill(&self) {
        self.shared.wake.notify_one();
    }
}

impl Drop for SandboxPool {
    fn drop(&mut self) {
        self.shared.lock().stop = true;
        self.shared.wake.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn fill(shared: &SandboxPoolShared, host: &mut Rtnl) {
    loop {
        {
            let mut state = shared.lock();
            while !state.stop && state.ready.len() >= state.wanted {
                state = shared.wake.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
            while !state.stop && !state.ready.is_empty() {
                let (next, waited) =
                    shared.wake.wait_timeout(state, REFILL_DELAY).unwrap_or_else(PoisonError::into_inner);
                state = next;
                if waited.timed_out() {
                    break;
                }
            }
            if state.stop {
                return;
            }
        }
        match PreparedSandbox::prepare(Some(host)) {
            Ok(prepared) => shared.lock().ready.push(prepared),
            Err(error) => {
                // The next container start creates its own sandbox and reports any error. The pool retries after that.
                tracing::warn!(%error, "cannot prepare a network namespace");
                let state = shared.lock();
                if !state.stop {
                    drop(shared.wake.wait(state).unwrap_or_else(PoisonError::into_inner));
                }
            }
        }
    }
}
