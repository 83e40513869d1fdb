//! Connects containers that are not tasks to networks that span nodes: the cluster assigns their addresses too.

use std::{
    collections::BTreeSet,
    error::Error as _,
    net::IpAddr,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::BoxFuture;
use hoist_engine::{ClusterNetworkProvider, NetworkJoinRequest};
use hoist_proto::{
    spec::ClusterNetwork,
    wire::{
        AttachRequest, DetachRequest, FindNetworkRequest, KeepAttachmentsRequest, dispatcher_client::DispatcherClient,
    },
};
use hoist_toolbox::json;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tonic::Status;

use super::EngineMachine;
use crate::ManagerConnection;

const NO_MANAGER_MESSAGE: &str = "no manager of the cluster responds";
/// How long after the end of a session a request waits for the next one. A node registers again whenever its devices
/// change, which the start of a container with a GPU does.
const SESSION_GAP: Duration = Duration::from_secs(3);

/// A connection, and the id of the session on it.
type ManagerSession = (DispatcherClient<ManagerConnection>, String);

/// The session for requests to the manager, and the manually connected containers.
#[derive(Debug, Default)]
pub(super) struct NetworkAttachments {
    session: watch::Sender<Option<ManagerSession>>,
    last_closed: Mutex<Option<Instant>>,
    /// Containers that have addresses from the cluster.
    containers: Mutex<BTreeSet<String>>,
}

impl NetworkAttachments {
    pub(super) fn session(&self) -> Result<ManagerSession, String> {
        self.session.borrow().clone().ok_or_else(|| NO_MANAGER_MESSAGE.to_owned())
    }

    /// Like [`Self::session`], but waits for the next session if one has only just ended.
    pub(super) async fn session_after_gap(&self) -> Result<ManagerSession, String> {
        let mut sessions = self.watch_session();
        if sessions.borrow().is_none() {
            let last_closed = *self.last_closed.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(closed) = last_closed {
                let _ = timeout_at(closed + SESSION_GAP, sessions.wait_for(Option::is_some)).await;
            }
        }
        self.session()
    }

    /// Makes a request that can be repeated, and repeats it once if its session has ended meanwhile.
    async fn request<T, F>(&self, call: impl Fn(ManagerSession) -> F) -> Result<T, String>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let session = self.session_after_gap().await?;
        let id = session.1.clone();
        let mut answer = call(session).await;

        if answer.is_err() && !self.session().is_ok_and(|(_, present)| present == id) {
            answer = call(self.session_after_gap().await?).await;
        }
        answer.map(tonic::Response::into_inner).map_err(told)
    }

    pub(super) fn watch_session(&self) -> watch::Receiver<Option<ManagerSession>> {
        self.session.subscribe()
    }

    pub(super) fn open(&self, client: DispatcherClient<ManagerConnection>, session: &str) {
        self.session.send_replace(Some((client, session.to_owned())));
    }

    pub(super) fn close(&self) {
        // A failed attempt to register ends no session, and must not keep requests waiting.
        if self.session.borrow().is_some() {
            *self.last_closed.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        }
        self.session.send_replace(None);
    }

    fn note(&self, container: &str) {
        self.containers.lock().unwrap_or_else(PoisonError::into_inner).insert(container.to_owned());
    }

    fn forget(&self, container: &str) -> bool {
        self.containers.lock().unwrap_or_else(PoisonError::into_inner).remove(container)
    }
}

impl std::fmt::Debug for EngineMachine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OnEngine").finish_non_exhaustive()
    }
}

/// Returns a manager's reason for a refusal. An error with a source comes from the connection instead, and says little.
fn told(error: Status) -> String {
    if error.source().is_some() { NO_MANAGER_MESSAGE.to_owned() } else { error.message().to_owned() }
}

impl EngineMachine {
    /// Reports the containers that still exist to the manager, so that it frees the addresses of the others.
    pub(super) async fn keep_attachments(&self) {
        let networks = self.inner.engine.networks();
        let mut containers = BTreeSet::new();
        for network in networks.list().await.into_iter().filter(|network| network.overlay.is_some()) {
            for endpoint in networks.endpoints(&network.id).await {
                containers.insert(endpoint.container);
            }
        }
        let Ok((mut client, session_id)) = self.inner.attachments.session() else { return };
        {
            // Containers that are being connected have addresses already, but no endpoint yet.
            let mut known = self.inner.attachments.containers.lock().unwrap_or_else(PoisonError::into_inner);
            known.extend(containers);
            containers = known.clone();
        }
        let request = KeepAttachmentsRequest { session_id, containers: containers.into_iter().collect() };
        if let Err(error) = client.keep_attachments(request).await {
            tracing::warn!("cannot report the containers on networks that span nodes: {}", error.message());
        }
    }

    async fn find_network(&self, name: &str) -> Result<Option<ClusterNetwork>, String> {
        let find = |(mut client, session_id): ManagerSession| async move {
            client.find_network(FindNetworkRequest { session_id, name: name.to_owned() }).await
        };
        let answer = self.inner.attachments.request(find).await?;
        if answer.network.is_empty() {
            return Ok(None);
        }
        json::from_slice(&answer.network).map(Some).map_err(|error| format!("invalid record of the network: {error}"))
    }

    /// Returns whether the container belongs to a task, which already has its addresses.
    fn is_task(&self, asked: &NetworkJoinRequest) -> bool {
        let given = self.inner.records.addresses_of_slot(&asked.labels);
        let own = |address: IpAddr| given.contains(&address);
        asked.ipv4.is_some_and(|v4| own(v4.into())) || asked.ipv6.is_some_and(|v6| own(v6.into()))
    }
}

impl ClusterNetworkProvider for EngineMachine {
    fn provide(&self, network: &str) -> BoxFuture<'_, Result<bool, String>> {
        let name = network.to_owned();
        Box::pin(async move {
            // A standalone machine has no networks that span nodes.
            if self.inner.records.data_path().is_none() {
                return Ok(false);
            }
            let Some(record) = self.find_network(&name).await? else { return Ok(false) };
            self.inner.records.keep_network(&record);
            self.ensure_network(&record).await.map(|()| true)
        })
    }

    fn join(&self, asked: NetworkJoinRequest) -> BoxFuture<'_, Result<Vec<IpAddr>, String>> {
        Box::pin(async move {
            if self.is_task(&asked) {
                return Ok(Vec::new());
            }
            let request = AttachRequest {
                session_id: String::new(),
                network: asked.network.clone(),
                container: asked.container.clone(),
                names: asked.names,
                ipv4: asked.ipv4.map(|address| address.to_string()).unwrap_or_default(),
                ipv6: asked.ipv6.map(|address| address.to_string()).unwrap_or_default(),
            };
            self.inner.attachments.note(&asked.container);
            let attach = |(mut client, session_id): ManagerSession| {
                let request = AttachRequest { session_id, ..request.clone() };
                async move { client.attach(request).await }
            };
            let answer = self.inner.attachments.request(attach).await?;
            let addresses = answer.addresses.iter().map(|text| text.parse::<IpAddr>());
            addresses.collect::<Result<_, _>>().map_err(|error| format!("invalid address: {error}"))
        })
    }

    fn leave(&self, container: &str, network: Option<&str>) {
        if network.is_none() && !self.inner.attachments.forget(container) {
            return;
        }
        // If no manager can be reached now, the next session reports the disconnection.
        let Ok((mut client, session_id)) = self.inner.attachments.session() else { return };
        let network = network.unwrap_or_default().to_owned();
        let request = DetachRequest { session_id, container: container.to_owned(), network };
        tokio::spawn(async move {
            if let Err(error) = client.detach(request).await {
                tracing::debug!("cannot report that a container has left a network: {}", error.message());
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use tonic::transport::Channel;

    use super::*;

    fn client() -> DispatcherClient<ManagerConnection> {
        DispatcherClient::new(crate::dispatchers::connection(Channel::from_static("http://127.0.0.1:1").connect_lazy()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_outlasts_a_new_registration_but_not_an_outage() {
        let attachments = &NetworkAttachments::default();
        let began = Instant::now();
        let call = |(_, id): ManagerSession| async move {
            if id == "first" {
                attachments.close();
                return Err(Status::not_found("no such session"));
            }
            Ok(tonic::Response::new(id))
        };
        assert_eq!(attachments.request(call).await.unwrap_err(), NO_MANAGER_MESSAGE);
        assert_eq!(began.elapsed(), Duration::ZERO);

        attachments.open(client(), "first");
        let registers = async {
            tokio::time::sleep(SESSION_GAP / 2).await;
            attachments.open(client(), "second");
        };
        assert_eq!(tokio::join!(attachments.request(call), registers).0.unwrap(), "second");

        attachments.close();
        assert_eq!(attachments.request(call).await.unwrap_err(), NO_MANAGER_MESSAGE);
    }

    #[test]
    fn broken_connection_is_reported_as_a_missing_manager() {
        let broken = Status::from_error(Box::new(std::io::Error::other("http2 error")));
        assert_eq!(told(broken), NO_MANAGER_MESSAGE);
        assert_eq!(told(Status::permission_denied("not attachable")), "not attachable");
    }
}
