//! A local port that leads into a job or a session. On a login node, everyone can reach it, so it checks who connects.

use std::net::SocketAddr;
use std::time::Duration;

use hoist_cli_base::edition::{Edition, Machine};
use hoist_toolbox::blocking;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::failure::Failure;

/// The pause after an error such as a lack of descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Who may connect.
#[derive(Clone, Copy)]
enum Admitted {
    /// The user has chosen an address for other machines, whose users cannot be identified.
    Anyone,
    OwnUser(&'static dyn Machine),
}

pub struct PortListener {
    listener: TcpListener,
    address: SocketAddr,
    admitted: Admitted,
}

impl PortListener {
    /// Starts to listen.
    ///
    /// # Errors
    /// Fails if the port is in use. The client cannot tell who connects, so it refuses a port that is only for its user.
    pub async fn bind(edition: Edition, address: SocketAddr) -> Result<Self, Failure> {
        let admitted = match address.ip().to_canonical().is_loopback() {
            true => {
                Admitted::OwnUser(edition.machine("a forwarded port that only you can use").map_err(|failure| {
                    failure.hint("or use a session with ssh -L, or open the port to everyone with 0.0.0.0:PORT:PORT")
                })?)
            }
            false => Admitted::Anyone,
        };

        let listener = TcpListener::bind(address).await;
        let listener = listener.map_err(|error| Failure::new(format!("cannot listen on {address}: {error}")))?;

        Ok(Self { address: listener.local_addr()?, listener, admitted })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns whether anyone who reaches the port can connect.
    pub fn is_public(&self) -> bool {
        matches!(self.admitted, Admitted::Anyone)
    }

    /// Joins each permitted connection to a stream from `connect`, or closes it if there is none. Never returns; dropping
    /// the future ends all connections.
    pub async fn forward<F, S>(&self, connect: impl Fn() -> F)
    where
        F: Future<Output = Option<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let admitted = self.admitted;
        let mut connections = JoinSet::new();
        loop {
            let Ok((mut stream, _)) = self.listener.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            while connections.try_join_next().is_some() {}

            let connecting = connect();
            connections.spawn(async move {
                if admitted.includes(&stream).await
                    && stream.set_nodelay(true).is_ok()
                    && let Some(mut inside) = connecting.await
                {
                    // Either side may close the connection.
                    let _ = tokio::io::copy_bidirectional(&mut stream, &mut inside).await;
                }
            });
        }
    }
}

impl Admitted {
    async fn includes(self, stream: &TcpStream) -> bool {
        let Self::OwnUser(machine) = self else { return true };
        let (Ok(client), Ok(server)) = (stream.peer_addr(), stream.local_addr()) else { return false };

        blocking(move || machine.is_own_connection(client, server)).await
    }
}
