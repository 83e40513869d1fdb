//! Opens and closes the dashboard's ports. No port is open unless `hoist dashboard` or the daemon's settings ask for it.

use std::{net::Ipv4Addr, pin::Pin, sync::Arc, time::Duration};

use axum::Router;
use hoist_api::pages::IncomingConnections;
use hoist_api::{
    ApiState, DashboardControl,
    client_identity::ClientIdentity,
    dto::dashboard::{DashboardOpenRequest, DashboardOpenResponse, DashboardUser},
    error::ApiError,
};
use tokio::{net::TcpListener, sync::Mutex, task::JoinSet};

use crate::{
    DashboardSettings, access,
    api::InProcessApi,
    app::{DashboardApp, DashboardState},
    changes::{self, ChangeNotifier},
    data::{disk::DiskUsageCache, image_updates::ImageUpdateCache, listed::ContainerListCache},
    guard,
    listeners::{DashboardEndpoint, ReverseProxy, acceptor, with_tls},
    routes::routes,
    samples::{self, MetricsSampler},
    session::BrowserSessions,
    sign_in_limit::SignInLimit,
    terminal::OpenTerminals,
    users::DashboardUsers,
    work::ProjectOperations,
};

/// How long open requests may take when the dashboard is closed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

type BoxedFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The dashboard of one daemon, which is closed at first.
pub struct DashboardServer {
    state: ApiState,
    /// The API's own handlers.
    router: Router,
    users: Arc<DashboardUsers>,
    running: Mutex<Option<RunningDashboard>>,
}

struct RunningDashboard {
    app: DashboardApp,
    /// The port on 127.0.0.1.
    port: u16,
    /// The address for other machines, as it was requested.
    public: Option<String>,
    serving: JoinSet<()>,
}

impl DashboardServer {
    pub fn new(state: ApiState, router: Router) -> Self {
        let users = Arc::new(DashboardUsers::open(&state.facts().data_root));
        Self { state, router, users, running: Mutex::default() }
    }

    async fn start(&self, peer: ClientIdentity, port: Option<u16>) -> Result<RunningDashboard, ApiError> {
        let wanted = port.map_or_else(|| "a free port".to_owned(), |port| format!("port {port}"));
        let refused = |error| cannot_listen(&format!("{wanted} of 127.0.0.1"), &error);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port.unwrap_or(0))).await.map_err(refused)?;
        let port = listener.local_addr().map_err(refused)?.port();
        let app = DashboardApp::new(DashboardState {
            state: self.state.clone(),
            api: InProcessApi::new(self.state.clone(), self.router.clone()),
            users: self.users.clone(),
            sessions: BrowserSessions::default(),
            sign_ins: SignInLimit::default(),
            samples: MetricsSampler::default(),
            changes: ChangeNotifier::default(),
            works: ProjectOperations::default(),
            terminals: OpenTerminals::default(),
            listed: ContainerListCache::default(),
            newer: ImageUpdateCache::default(),
            disk: DiskUsageCache::default(),
            closed: self.state.stop.child_token(),
        });
        let background = app.clone();
        self.state.tasks.spawn(app.closed.clone().run_until_cancelled_owned(async move {
            tokio::join!(samples::measure(&background), changes::watch(&background));
        }));
        let mut running = RunningDashboard { port, public: None, serving: JoinSet::new(), app: app.clone() };
        running.serve(
            IncomingConnections::plain(listener),
            DashboardEndpoint { app, port, is_public: false, proxy: None, peer },
        );
        tracing::info!(port, "the dashboard is open on 127.0.0.1");
        Ok(running)
    }

    /// Opens the ports that the daemon's settings name.
    ///
    /// # Errors
    /// Fails if a port is in use, or the certificate cannot be read.
    pub async fn open_configured(&self, settings: &DashboardSettings) -> Result<(), ApiError> {
        let (peer, mut running) = (ClientIdentity::of_daemon(), self.running.lock().await);
        let open = running.insert(self.start(peer.clone(), settings.port).await?);
        let Some(address) = settings.address else { return Ok(()) };
        let (certificate, key) = settings.cert.clone().zip(settings.key.clone()).unwrap_or_default();
        let asked = DashboardOpenRequest { certificate, key, ..DashboardOpenRequest::default() };
        open.open_to_others(peer, &asked, &address.to_string(), settings.proxy()).await.map(drop)
    }

    /// Ends the sessions of a user whose role or password has changed.
    async fn sign_out(&self, name: &str) {
        if let Some(running) = &*self.running.lock().await {
            running.app.sessions.end_user_sessions(name);
        }
    }
}

fn cannot_listen(place: &str, error: &std::io::Error) -> ApiError {
    ApiError::conflict(format!("the dashboard cannot listen on {place}: {error}"))
}

impl RunningDashboard {
    fn serve(&mut self, arrivals: IncomingConnections, door: DashboardEndpoint) {
        let closed = door.app.closed.clone();
        let pages = routes(door);
        self.serving.spawn(async move {
            if let Err(error) = arrivals.serve(pages, closed).await {
                tracing::warn!("the dashboard: {error}");
            }
        });
    }

    /// Opens the port for other machines; returns the address for their browsers.
    async fn open_to_others(
        &mut self,
        peer: ClientIdentity,
        asked: &DashboardOpenRequest,
        address: &str,
        proxy: Option<ReverseProxy>,
    ) -> Result<String, ApiError> {
        if self.public.as_deref().is_some_and(|open| open != address) {
            return Err(ApiError::conflict(
                "the dashboard is open to other machines on another address: run \"hoist dashboard --stop\" first",
            ));
        }
        if self.public.is_none() {
            let acceptor = proxy.is_none().then(|| acceptor(&asked.certificate, &asked.key)).transpose()?;
            let listener = TcpListener::bind(address).await.map_err(|error| cannot_listen(address, &error))?;
            let port = listener.local_addr().map_err(|error| cannot_listen(address, &error))?.port();
            let arrivals = match acceptor {
                Some(acceptor) => with_tls(&self.app, listener, acceptor),
                None => IncomingConnections::plain(listener),
            };
            self.serve(arrivals, DashboardEndpoint { app: self.app.clone(), port, is_public: true, proxy, peer });
            self.public = Some(address.to_owned());
            tracing::info!(address, "the dashboard is open to other machines");
        }
        let (host, port) = address.rsplit_once(':').unwrap_or((address, "443"));
        let is_any = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        let host = if is_any { self.app.state.facts().host_name.clone() } else { host.to_owned() };
        Ok(format!("https://{host}:{port}/"))
    }
}

impl DashboardControl for DashboardServer {
    fn open(
        &self,
        peer: ClientIdentity,
        asked: DashboardOpenRequest,
    ) -> BoxedFuture<'_, Result<DashboardOpenResponse, ApiError>> {
        Box::pin(async move {
            if asked.address.is_some() && self.users.list().is_empty() {
                return Err(ApiError::conflict(
                    "no users are configured for remote sign-in: run \"hoist dashboard user add NAME\" first",
                ));
            }
            let mut running = self.running.lock().await;
            let open = match &mut *running {
                Some(open) => open,
                closed => closed.insert(self.start(peer.clone(), asked.port).await?),
            };
            let port = open.port;
            if asked.port.is_some_and(|asked| asked != port) {
                return Err(ApiError::conflict(format!(
                    "the dashboard already listens on port {port}: omit --port, or run \"hoist dashboard --stop\" first"
                )));
            }
            if let Some(address) = &asked.address {
                let url = open.open_to_others(peer, &asked, address, None).await?;
                return Ok(DashboardOpenResponse { url, port });
            }
            let token = open.app.sessions.create_sign_in_token(peer);
            Ok(DashboardOpenResponse {
                url: format!("http://{}:{port}/enter?token={token}", guard::DASHBOARD_HOST),
                port,
            })
        })
    }

    fn close(&self) -> BoxedFuture<'_, bool> {
        Box::pin(async move {
            let Some(RunningDashboard { app, mut serving, .. }) = self.running.lock().await.take() else {
                return false;
            };
            app.closed.cancel();
            // The ports are released immediately; requests that outlast the timeout are aborted.
            let ended = tokio::time::timeout(DRAIN_TIMEOUT, async { while serving.join_next().await.is_some() {} });
            if ended.await.is_err() {
                serving.shutdown().await;
            }
            tracing::info!("the dashboard is closed");
            true
        })
    }

    fn users(&self) -> Vec<DashboardUser> {
        self.users.list()
    }

    fn add_user(&self, user: DashboardUser) -> BoxedFuture<'_, Result<(), ApiError>> {
        Box::pin(async move {
            let name = user.name.clone();
            self.users.add(user).await?;
            self.sign_out(&name).await;

            if let Some(running) = &*self.running.lock().await {
                access::mark_members(&running.app).await;
            }
            Ok(())
        })
    }

    fn remove_user(&self, name: String) -> BoxedFuture<'_, Result<(), ApiError>> {
        Box::pin(async move {
            self.users.remove(&name)?;
            self.sign_out(&name).await;
            Ok(())
        })
    }
}
