//! Terminals in containers. The screen is kept here, so that it survives a reload, and browsers get it as text.

mod screen;
mod socket;

use std::{
    collections::HashMap,
    num::NonZeroU16,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::http::Method;
use hoist_api::error::ApiError;
use hoist_toolbox::json;
use hoist_toolbox::{hex, random};
use serde::Deserialize;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::{mpsc, watch},
    time::Instant,
};

use crate::{
    access,
    api::{TerminalConnection, url_encode},
    app::DashboardApp,
    session::BrowserSession,
};

use screen::TerminalScreen;
pub use socket::socket;

/// The maximum number of open terminals across all sessions.
const MAX_TERMINALS: usize = 32;
/// A terminal without a viewer is closed after this time.
const TERMINAL_IDLE_TIMEOUT: Duration = Duration::from_mins(10);
/// How long a page's connection ticket is valid.
const TICKET_TTL: Duration = Duration::from_secs(30);
/// The capacity of the input queue for a process that is not reading.
const INPUT_QUEUE_CAPACITY: usize = 64;
/// The size until a browser reports its own.
const DEFAULT_ROWS: u16 = 24;
const DEFAULT_COLUMNS: u16 = 80;

/// Starts bash if the image has it, and sh otherwise.
const SHELL_COMMAND: &str = "if command -v bash >/dev/null 2>&1; then exec bash; else exec sh; fi";

/// All open terminals.
#[derive(Default)]
pub struct OpenTerminals(Mutex<HashMap<String, Arc<WebTerminal>>>);

/// A process in a container, and its screen.
pub struct WebTerminal {
    pub id: String,
    /// The container's name and id.
    pub name: String,
    pub container: String,
    exec: String,
    /// The session that opened the terminal; no other session may use it.
    owner: Arc<BrowserSession>,
    screen: Mutex<TerminalScreen>,
    /// Counts changes of the screen.
    drawn: watch::Sender<u64>,
    keys: mpsc::Sender<Vec<u8>>,
    ended: AtomicBool,
    /// When the terminal was last viewed, and the latest connection ticket.
    seen: Mutex<Instant>,
    ticket: Mutex<Option<(String, Instant)>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn size(rows: u16, columns: u16) -> (NonZeroU16, NonZeroU16) {
    let number = |number: u16, most: u16| NonZeroU16::new(number.clamp(1, most)).unwrap_or(NonZeroU16::MIN);
    (number(rows, 200), number(columns, 400))
}

impl OpenTerminals {
    /// Returns a session's terminal.
    pub fn find(&self, id: &str, session: &BrowserSession) -> Option<Arc<WebTerminal>> {
        lock(&self.0).get(id).filter(|terminal| terminal.owner.is(session)).cloned()
    }

    /// Starts a shell in a container on any node.
    ///
    /// # Errors
    /// Returns an error if the container is not running, or if too many terminals are open.
    pub async fn open(
        &self,
        app: &DashboardApp,
        session: &Arc<BrowserSession>,
        container: &str,
        name: &str,
    ) -> Result<Arc<WebTerminal>, ApiError> {
        lock(&self.0).retain(|_, terminal| !terminal.is_ended() || terminal.is_seen());
        if lock(&self.0).len() >= MAX_TERMINALS {
            return Err(ApiError::conflict(format!("{MAX_TERMINALS} terminals are open: close one first")));
        }
        let body = json!({
            "AttachStdin": true, "AttachStdout": true, "AttachStderr": true, "Tty": true,
            "Cmd": ["/bin/sh", "-c", SHELL_COMMAND], "Env": ["TERM=xterm-256color"], "ConsoleSize": [DEFAULT_ROWS, DEFAULT_COLUMNS],
        });
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct ExecCreated {
            id: String,
        }
        let path = format!("/containers/{}/exec", url_encode(container));
        let created = app.api.call(session.peer.clone(), Method::POST, &path, Some(&body)).await?;
        let created: ExecCreated = json::from_slice(&created).map_err(|error| ApiError::internal(error.to_string()))?;
        let stream = app
            .api
            .attach(&created.id, &json!({ "Tty": true, "ConsoleSize": [DEFAULT_ROWS, DEFAULT_COLUMNS] }))
            .await?;
        let (keys, typed) = mpsc::channel(INPUT_QUEUE_CAPACITY);
        let terminal = Arc::new(WebTerminal {
            id: hex(&random::<16>()),
            name: name.to_owned(),
            container: container.to_owned(),
            exec: created.id,
            owner: session.clone(),
            screen: Mutex::new(TerminalScreen::new(size(DEFAULT_ROWS, DEFAULT_COLUMNS))),
            drawn: watch::Sender::new(0),
            keys,
            ended: false.into(),
            seen: Mutex::new(Instant::now()),
            ticket: Mutex::default(),
        });
        lock(&self.0).insert(terminal.id.clone(), terminal.clone());
        let running = terminal.clone();
        let here = app.clone();
        app.state.tasks.spawn(async move {
            tokio::select! {
                () = running.carry(stream, typed) => {}
                () = running.until_forgotten() => {}
                () = access::until_revoked(&here, &running.owner) => {}
                () = here.closed.cancelled() => {}
            }
            running.ended.store(true, Ordering::Release);
            running.drawn.send_modify(|count| *count += 1);
        });
        Ok(terminal)
    }
}

impl WebTerminal {
    /// Relays output to the screen and input to the process, until the process exits.
    async fn carry(&self, stream: TerminalConnection, mut typed: mpsc::Receiver<Vec<u8>>) {
        let (mut output, mut input) = tokio::io::split(stream);
        let mut buffer = vec![0; 16 << 10];
        loop {
            tokio::select! {
                read = output.read(&mut buffer) => {
                    let Some(count) = read.ok().filter(|count| *count > 0) else { return };
                    let replies = lock(&self.screen).process(&buffer[..count]);
                    self.drawn.send_modify(|count| *count += 1);
                    if !replies.is_empty() && input.write_all(&replies).await.is_err() {
                        return;
                    }
                }
                Some(keys) = typed.recv() => {
                    if input.write_all(&keys).await.is_err() {
                        return;
                    }
                }
            }
        }
    }

    async fn until_forgotten(&self) {
        while lock(&self.seen).elapsed() < TERMINAL_IDLE_TIMEOUT {
            tokio::time::sleep(TERMINAL_IDLE_TIMEOUT / 10).await;
        }
    }

    fn is_seen(&self) -> bool {
        lock(&self.seen).elapsed() < TERMINAL_IDLE_TIMEOUT
    }

    /// Returns the project of the container, if a member has opened the terminal.
    pub fn project(&self) -> Option<String> {
        self.owner.membership.as_ref()?.project.clone()
    }

    pub fn is_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Returns a short-lived, single-use connection ticket.
    pub fn ticket(&self) -> String {
        *lock(&self.seen) = Instant::now();
        let ticket = hex(&random::<16>());
        *lock(&self.ticket) = Some((ticket.clone(), Instant::now() + TICKET_TTL));
        ticket
    }

    fn takes(&self, ticket: &str) -> bool {
        lock(&self.ticket).take().is_some_and(|(given, ends)| given == ticket && Instant::now() < ends)
    }

    /// Sends input to the process; it is discarded if the process has exited.
    pub async fn send_input(&self, keys: Vec<u8>) {
        *lock(&self.seen) = Instant::now();
        if !self.is_ended() {
            let _ = self.keys.send(keys).await;
        }
    }

    /// Resizes the screen and notifies the process.
    async fn resize(&self, app: &DashboardApp, rows: u16, columns: u16) {
        let (rows, columns) = size(rows, columns);
        lock(&self.screen).resize((rows, columns));
        let path = format!("/exec/{}/resize?h={rows}&w={columns}", self.exec);
        // The process may have exited in the meantime.
        let _ = app.api.call(self.owner.peer.clone(), Method::POST, &path, None).await;
        self.drawn.send_modify(|count| *count += 1);
    }

    /// Returns the screen as lines of text.
    pub fn text(&self) -> String {
        lock(&self.screen).text()
    }
}
