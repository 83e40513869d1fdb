//! The only port of a node.

use std::{
    collections::{HashMap, VecDeque},
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    task::{Context, Poll},
    time::{Duration, Instant, SystemTime},
};

use futures_util::Stream;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::{AbortHandle, JoinSet},
};
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use crate::{
    LinkError, NodeIdentity, NodeLink, PeerConnection, PeerInfo, grpc::IncomingConnections, tls::HANDSHAKE_TIMEOUT,
};

/// The maximum number of simultaneous handshakes.
const MAX_PENDING_HANDSHAKES: usize = 256;
/// After this long, a handshake counts as stalled and gives way to any new one.
const STALLED_AFTER: Duration = Duration::from_secs(3);

/// A port that is bound, but not served yet.
#[derive(Debug)]
pub struct NodeListener {
    listener: TcpListener,
}

impl NodeListener {
    /// Binds the port.
    ///
    /// # Errors
    /// [`LinkError::Listen`]
    pub async fn bind(address: &str) -> Result<Self, LinkError> {
        let fail = |source| LinkError::Listen { address: address.to_owned(), source };
        let listener = TcpListener::bind(address).await.map_err(fail)?;
        Ok(Self { listener })
    }

    /// Returns connections after their handshake, for a tonic server, until the token is cancelled.
    ///
    /// Each handshake uses the credentials that the node has at that moment.
    pub fn incoming(self, link: NodeLink, stop: CancellationToken) -> IncomingConnections {
        let (sender, receiver) = mpsc::channel(16);
        let accepting = self.accept(link, sender, stop);
        Box::pin(async_stream(accepting, receiver))
    }

    async fn accept(self, link: NodeLink, sender: mpsc::Sender<io::Result<PeerConnection>>, stop: CancellationToken) {
        let mut handshakes = PendingHandshakes::default();
        loop {
            let accepted = tokio::select! {
                () = stop.cancelled() => return,
                () = handshakes.ended(), if !handshakes.tasks.is_empty() => continue,
                accepted = self.listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, address)) => {
                    handshakes.begin(address.ip(), handshake(stream, address, link.clone(), sender.clone()));
                }
                Err(err) => {
                    // There may be no free file descriptors, in which case other connections must end first.
                    tracing::warn!("cannot accept a node's connection: {err}");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }
}

/// Connections whose handshake is not complete.
#[derive(Default)]
struct PendingHandshakes {
    tasks: JoinSet<()>,
    /// The oldest first.
    from: VecDeque<PendingHandshake>,
}

struct PendingHandshake {
    address: IpAddr,
    began: Instant,
    task: AbortHandle,
}

impl PendingHandshakes {
    /// Starts a handshake, or closes its connection if there is no room; a node then tries again.
    fn begin(&mut self, address: IpAddr, handshake: impl Future<Output = ()> + Send + 'static) {
        if self.from.len() >= MAX_PENDING_HANDSHAKES {
            let Some(displaced) = self.displaced_by(address).and_then(|at| self.from.remove(at)) else { return };
            displaced.task.abort();
        }
        let task = self.tasks.spawn(handshake);
        self.from.push_back(PendingHandshake { address, began: Instant::now(), task });
    }

    /// Returns the position of the handshake that gives way to a new one: the oldest from the address with the most, so
    /// that a machine that opens connections and sends nothing cannot lock out others.
    ///
    /// Among equals, only a stalled one does. When thousands of nodes turn to a new leader at once, each would otherwise
    /// be displaced before it has finished.
    fn displaced_by(&self, address: IpAddr) -> Option<usize> {
        let mut counts = HashMap::from([(address, 1_usize)]);
        self.from.iter().for_each(|pending| *counts.entry(pending.address).or_default() += 1);
        let most = *counts.values().max()?;
        let oldest = self.from.iter().position(|pending| counts[&pending.address] == most)?;
        (counts[&address] < most || self.from[oldest].began.elapsed() >= STALLED_AFTER).then_some(oldest)
    }

    /// Waits until any handshake has ended.
    async fn ended(&mut self) {
        self.tasks.join_next().await;
        self.from.retain(|pending| !pending.task.is_finished());
    }
}

/// Returns the receiver's items, and drives `work` at the same time.
fn async_stream(
    work: impl Future<Output = ()> + Send + 'static,
    receiver: mpsc::Receiver<io::Result<PeerConnection>>,
) -> impl Stream<Item = io::Result<PeerConnection>> + Send {
    DrivenStream { work: Some(Box::pin(work)), items: ReceiverStream::new(receiver) }
}

struct DrivenStream {
    work: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    items: ReceiverStream<io::Result<PeerConnection>>,
}

impl Stream for DrivenStream {
    type Item = io::Result<PeerConnection>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(work) = &mut self.work
            && work.as_mut().poll(cx).is_ready()
        {
            self.work = None;
        }
        Pin::new(&mut self.items).poll_next(cx)
    }
}

async fn handshake(
    stream: TcpStream,
    address: SocketAddr,
    link: NodeLink,
    sender: mpsc::Sender<io::Result<PeerConnection>>,
) {
    // Send small responses without delay. If the option cannot be set, they are only slower.
    let _ = stream.set_nodelay(true);
    let acceptor = TlsAcceptor::from(link.credentials().server.clone());
    let stream = match tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(err)) => {
            tracing::warn!(%address, "refused a node: {err}");
            return;
        }
        Err(_) => return,
    };
    let identity = match stream.get_ref().1.peer_certificates().and_then(|chain| chain.first()) {
        None => None,
        Some(certificate) => match NodeIdentity::of(certificate) {
            Ok(identity) if identity.subject.cluster == link.credentials().identity().subject.cluster => {
                Some(link.standing_of(identity))
            }
            Ok(_) => {
                tracing::warn!(%address, "refused a node: its certificate belongs to another cluster");
                return;
            }
            Err(err) => {
                tracing::warn!(%address, "refused a node: {err}");
                return;
            }
        },
    };
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |now| now.as_secs().cast_signed());
    let (expired, identity) = match identity {
        Some(identity) if identity.not_after.as_second() < now => (Some(identity), None),
        identity => (None, identity),
    };
    let peer = PeerInfo { address: Some(address), identity, expired };
    // The server may have stopped meanwhile.
    let _ = sender.send(Ok(PeerConnection::new(stream, peer))).await;
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    /// Returns a handshake that never ends, and a sender that shows whether it is still in progress.
    fn silent() -> (impl Future<Output = ()> + Send + 'static, oneshot::Sender<()>) {
        let (seen, ended) = oneshot::channel();
        (async move { drop(ended.await) }, seen)
    }

    #[tokio::test]
    async fn stalled_handshakes_from_one_address_do_not_block_others() {
        let [loud, other] = [IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2])];
        let mut handshakes = PendingHandshakes::default();
        let mut begin = |address| {
            let (handshake, seen) = silent();
            handshakes.begin(address, handshake);
            seen
        };
        let first = begin(other);
        let mut theirs: Vec<_> = (1..MAX_PENDING_HANDSHAKES).map(|_| begin(loud)).collect();
        let last = begin(other);
        tokio::task::yield_now().await;
        let mut oldest = theirs.remove(0);
        oldest.closed().await;
        assert!(!first.is_closed() && !last.is_closed() && theirs.iter().all(|seen| !seen.is_closed()));
        handshakes.ended().await;
        assert_eq!(handshakes.from.len(), MAX_PENDING_HANDSHAKES);
    }

    #[tokio::test]
    async fn a_crowd_displaces_only_stalled_handshakes() {
        for machines in [1, 1000] {
            let address = |number: usize| IpAddr::from(u32::try_from(number % machines).unwrap().to_be_bytes());
            let mut handshakes = PendingHandshakes::default();
            (0..MAX_PENDING_HANDSHAKES).for_each(|number| handshakes.begin(address(number), std::future::pending()));
            let newcomer = address(MAX_PENDING_HANDSHAKES);
            assert_eq!(handshakes.displaced_by(newcomer), None);
            handshakes.from[0].began -= STALLED_AFTER;
            assert_eq!(handshakes.displaced_by(newcomer), Some(0));
        }
    }
}
