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
    api::{Upgraded, part},
    app::App,
    session::Session,
};

use screen::Screen;
pub use socket::socket;

/// Open terminals of all sessions together.
const MOST: usize = 32;
/// A terminal that nobody looks at is closed after this time.
const FORGOTTEN: Duration = Duration::from_secs(600);
/// How long a page's permission to connect is valid.
const TICKET: Duration = Duration::from_secs(30);
/// Keys that wait for a process that does not read.
const KEYS: usize = 64;
/// The size until a browser names its own.
const ROWS: u16 = 24;
const COLUMNS: u16 = 80;

/// A shell, whichever the image has.
const SHELL: &str = "if command -v bash >/dev/null 2>&1; then exec bash; else exec sh; fi";

/// All open terminals.
#[derive(Default)]
pub struct Terminals(Mutex<HashMap<String, Arc<Terminal>>>);

/// A process in a container, and its screen.
pub struct Terminal {
    pub id: String,
    /// The container's name and id.
    pub name: String,
    pub container: String,
    exec: String,
    /// Only the session that opened it may use it.
    owner: Arc<Session>,
    screen: Mutex<Screen>,
    /// Counts changes of the screen.
    drawn: watch::Sender<u64>,
    keys: mpsc::Sender<Vec<u8>>,
    ended: AtomicBool,
    /// When somebody last looked, and the permission to connect that was given last.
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

impl Terminals {
    /// Returns a session's terminal.
    pub fn find(&self, id: &str, session: &Session) -> Option<Arc<Terminal>> {
        lock(&self.0).get(id).filter(|terminal| terminal.owner.is(session)).cloned()
    }

    /// Starts a shell in a container on any node.
    ///
    /// # Errors
    /// When the container does not run, or too many terminals are open.
    pub async fn open(
        &self,
        app: &App,
        session: &Arc<Session>,
        container: &str,
        name: &str,
    ) -> Result<Arc<Terminal>, ApiError> {
        lock(&self.0).retain(|_, terminal| !terminal.is_ended() || terminal.is_seen());
        if lock(&self.0).len() >= MOST {
            return Err(ApiError::conflict(format!("{MOST} terminals are open: close one first")));
        }
        let body = json!({
            "AttachStdin": true, "AttachStdout": true, "AttachStderr": true, "Tty": true,
            "Cmd": ["/bin/sh", "-c", SHELL], "Env": ["TERM=xterm-256color"], "ConsoleSize": [ROWS, COLUMNS],
        });
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Created {
            id: String,
        }
        let path = format!("/containers/{}/exec", part(container));
        let created = app.api.call(session.peer.clone(), Method::POST, &path, Some(&body)).await?;
        let created: Created = json::from_slice(&created).map_err(|error| ApiError::internal(error.to_string()))?;
        let stream = app.api.attach(&created.id, &json!({ "Tty": true, "ConsoleSize": [ROWS, COLUMNS] })).await?;
        let (keys, typed) = mpsc::channel(KEYS);
        let terminal = Arc::new(Terminal {
            id: hex(&random::<16>()),
            name: name.to_owned(),
            container: container.to_owned(),
            exec: created.id,
            owner: session.clone(),
            screen: Mutex::new(Screen::new(size(ROWS, COLUMNS))),
            drawn: watch::Sender::new(0),
            keys,
            ended: false.into(),
            seen: Mutex::new(Instant::now()),
            ticket: Mutex::default(),
        });
        lock(&self.0).insert(terminal.id.clone(), terminal.clone());
        let running = terminal.clone();
        let closed = app.closed.clone();
        app.state.tasks.spawn(async move {
            tokio::select! {
                () = running.carry(stream, typed) => {}
                () = running.until_forgotten() => {}
                () = closed.cancelled() => {}
            }
            running.ended.store(true, Ordering::Release);
            running.drawn.send_modify(|count| *count += 1);
        });
        Ok(terminal)
    }
}

impl Terminal {
    /// Carries output to the screen, and keys to the process, until the process has ended.
    async fn carry(&self, stream: Upgraded, mut typed: mpsc::Receiver<Vec<u8>>) {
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
        while lock(&self.seen).elapsed() < FORGOTTEN {
            tokio::time::sleep(FORGOTTEN / 10).await;
        }
    }

    fn is_seen(&self) -> bool {
        lock(&self.seen).elapsed() < FORGOTTEN
    }

    pub fn is_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Returns a permission to connect, once and soon.
    pub fn ticket(&self) -> String {
        *lock(&self.seen) = Instant::now();
        let ticket = hex(&random::<16>());
        *lock(&self.ticket) = Some((ticket.clone(), Instant::now() + TICKET));
        ticket
    }

    fn takes(&self, ticket: &str) -> bool {
        lock(&self.ticket).take().is_some_and(|(given, ends)| given == ticket && Instant::now() < ends)
    }

    /// Sends keys to the process; they are lost if it has ended.
    pub async fn type_in(&self, keys: Vec<u8>) {
        *lock(&self.seen) = Instant::now();
        if !self.is_ended() {
            let _ = self.keys.send(keys).await;
        }
    }

    /// Changes the size of the screen, and tells the process.
    async fn resize(&self, app: &App, rows: u16, columns: u16) {
        let (rows, columns) = size(rows, columns);
        lock(&self.screen).resize((rows, columns));
        let path = format!("/exec/{}/resize?h={rows}&w={columns}", self.exec);
        // It may have ended in the meantime.
        let _ = app.api.call(self.owner.peer.clone(), Method::POST, &path, None).await;
        self.drawn.send_modify(|count| *count += 1);
    }

    /// Returns the screen as lines of text.
    pub fn text(&self) -> String {
        lock(&self.screen).text()
    }
}
