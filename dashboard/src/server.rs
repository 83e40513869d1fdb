//! Opens and closes the ports. Without `hoist dashboard` there are none.

use std::{net::Ipv4Addr, pin::Pin, sync::Arc, time::Duration};

use axum::Router;
use hoist_api::pages::Arrivals;
use hoist_api::{
    Dashboard, State,
    dto::dashboard::{Open, Opened, User},
    error::ApiError,
    peer::Peer,
};
use tokio::{net::TcpListener, sync::Mutex, task::JoinSet};

use crate::{
    api::Api,
    app::{App, Parts},
    changes::{self, Changes},
    data::{disk::Disk, listed::Listed, newer::Answers},
    door::{Door, acceptor, with_tls},
    guard,
    routes::routes,
    samples::{self, Samples},
    session::Sessions,
    terminal::Terminals,
    users::Users,
    work::Works,
};

/// How long open requests may take when the dashboard is closed.
const DRAIN: Duration = Duration::from_secs(2);

type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The dashboard of one daemon, which is closed at first.
pub struct Server {
    state: State,
    /// The API's own handlers.
    router: Router,
    users: Arc<Users>,
    running: Mutex<Option<Running>>,
}

struct Running {
    app: App,
    /// The port on 127.0.0.1.
    port: u16,
    /// The address for other machines, as it was asked for.
    public: Option<String>,
    serving: JoinSet<()>,
}

impl Server {
    pub fn new(state: State, router: Router) -> Self {
        let users = Arc::new(Users::open(&state.facts().data_root));
        Self { state, router, users, running: Mutex::default() }
    }

    async fn start(&self, peer: Peer, port: Option<u16>) -> Result<Running, ApiError> {
        let wanted = port.map_or_else(|| "a free port".to_owned(), |port| format!("port {port}"));
        let refused = |error| cannot_listen(&format!("{wanted} of 127.0.0.1"), &error);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port.unwrap_or(0))).await.map_err(refused)?;
        let port = listener.local_addr().map_err(refused)?.port();
        let app = App::new(Parts {
            state: self.state.clone(),
            api: Api::new(self.state.clone(), self.router.clone()),
            users: self.users.clone(),
            sessions: Sessions::default(),
            samples: Samples::default(),
            changes: Changes::default(),
            works: Works::default(),
            terminals: Terminals::default(),
            listed: Listed::default(),
            newer: Answers::default(),
            disk: Disk::default(),
            closed: self.state.stop.child_token(),
        });
        let background = app.clone();
        self.state.tasks.spawn(app.closed.clone().run_until_cancelled_owned(async move {
            tokio::join!(samples::measure(&background), changes::watch(&background));
        }));
        let mut running = Running { port, public: None, serving: JoinSet::new(), app: app.clone() };
        running.serve(Arrivals::plain(listener), Door { app, port, is_public: false, peer });
        tracing::info!(port, "the dashboard is open on 127.0.0.1");
        Ok(running)
    }

    /// Ends the sessions of a person whose role or password has changed.
    async fn sign_out(&self, name: &str) {
        if let Some(running) = &*self.running.lock().await {
            running.app.sessions.end_of(name);
        }
    }
}

fn cannot_listen(place: &str, error: &std::io::Error) -> ApiError {
    ApiError::conflict(format!("the dashboard cannot listen on {place}: {error}"))
}

impl Running {
    fn serve(&mut self, arrivals: Arrivals, door: Door) {
        let closed = door.app.closed.clone();
        let pages = routes(door);
        self.serving.spawn(async move {
            if let Err(error) = arrivals.serve(pages, closed).await {
                tracing::warn!("the dashboard: {error}");
            }
        });
    }

    /// Opens the port for other machines; returns the address for their browsers.
    async fn open_to_others(&mut self, peer: Peer, asked: &Open, address: &str) -> Result<String, ApiError> {
        if self.public.as_deref().is_some_and(|open| open != address) {
            return Err(ApiError::conflict(
                "the dashboard is open to other machines on another address: run \"hoist dashboard --stop\" first",
            ));
        }
        if self.public.is_none() {
            let acceptor = acceptor(&asked.certificate, &asked.key)?;
            let listener = TcpListener::bind(address).await.map_err(|error| cannot_listen(address, &error))?;
            let port = listener.local_addr().map_err(|error| cannot_listen(address, &error))?.port();
            let arrivals = with_tls(&self.app, listener, acceptor);
            self.serve(arrivals, Door { app: self.app.clone(), port, is_public: true, peer });
            self.public = Some(address.to_owned());
            tracing::info!(address, "the dashboard is open to other machines");
        }
        let (host, port) = address.rsplit_once(':').unwrap_or((address, "443"));
        let is_any = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified());
        let host = if is_any { self.app.state.facts().host_name.clone() } else { host.to_owned() };
        Ok(format!("https://{host}:{port}/"))
    }
}

impl Dashboard for Server {
    fn open(&self, peer: Peer, asked: Open) -> Answer<'_, Result<Opened, ApiError>> {
        Box::pin(async move {
            if asked.address.is_some() && self.users.list().is_empty() {
                return Err(ApiError::conflict(
                    "nobody could sign in from another machine: run \"hoist dashboard user add NAME\" first",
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
                    "the dashboard already listens on port {port}: leave out --port, or run \"hoist dashboard --stop\" first"
                )));
            }
            if let Some(address) = &asked.address {
                let url = open.open_to_others(peer, &asked, address).await?;
                return Ok(Opened { url, port });
            }
            let token = open.app.sessions.invite(peer);
            Ok(Opened { url: format!("http://{}:{port}/enter?token={token}", guard::NAME), port })
        })
    }

    fn close(&self) -> Answer<'_, bool> {
        Box::pin(async move {
            let Some(Running { app, mut serving, .. }) = self.running.lock().await.take() else { return false };
            app.closed.cancel();
            // The ports are free at once; requests that take longer are broken off.
            let ended = tokio::time::timeout(DRAIN, async { while serving.join_next().await.is_some() {} });
            if ended.await.is_err() {
                serving.shutdown().await;
            }
            tracing::info!("the dashboard is closed");
            true
        })
    }

    fn users(&self) -> Vec<User> {
        self.users.list()
    }

    fn add_user(&self, user: User) -> Answer<'_, Result<(), ApiError>> {
        Box::pin(async move {
            let name = user.name.clone();
            self.users.add(user).await?;
            self.sign_out(&name).await;
            Ok(())
        })
    }

    fn remove_user(&self, name: String) -> Answer<'_, Result<(), ApiError>> {
        Box::pin(async move {
            self.users.remove(&name)?;
            self.sign_out(&name).await;
            Ok(())
        })
    }
}
