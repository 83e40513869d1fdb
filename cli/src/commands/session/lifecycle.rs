//! `hoist session start`, `stop` and `rm`

use std::time::{Duration, Instant};

use hoist_proto::{
    clock::Timestamp,
    spec::{Session, SessionState},
    unit::{format_bytes_binary, format_duration},
};
use hoist_ssh::SessionContainer;

use super::path;
use crate::{
    CommandResult, Context,
    args::session::{SessionNamesArgs, SessionRmArgs},
    commands::{each::each, job::whole_seconds},
    failure::Failure,
};

/// The shortest and the longest pause between two looks at a session that is changing.
const POLL_PAUSES: (Duration, Duration) = (Duration::from_millis(25), Duration::from_secs(1));
/// A change that takes longer is reported.
const QUIET_TIME: Duration = Duration::from_secs(1);

pub async fn start(cx: &Context, args: SessionNamesArgs) -> CommandResult {
    each(cx, &args.sessions, |name| async move { running(cx, name).await.map(|_| name.to_owned()) }).await
}

pub async fn stop(cx: &Context, args: SessionNamesArgs) -> CommandResult {
    each(cx, &args.sessions, |name| async move { stop_one(cx, name).await.map(|()| name.to_owned()) }).await
}

pub async fn remove(cx: &Context, args: SessionRmArgs) -> CommandResult {
    let force = args.force;
    each(cx, &args.names.sessions, |name| async move {
        if force {
            stop_one(cx, name).await?;
        }
        cx.client.delete(path(name)).done().await?;
        Ok(name.to_owned())
    })
    .await
}

pub(super) async fn stop_one(cx: &Context, name: &str) -> Result<(), Failure> {
    let session = cx.client.post(format!("{}/stop", path(name))).read().await?;
    wait_while(cx, name, session, &[SessionState::Stopping]).await.map(drop)
}

/// Starts a session unless it is running, and returns its container.
pub async fn running(cx: &Context, name: &str) -> Result<SessionContainer, Failure> {
    const CHANGING: [SessionState; 3] = [SessionState::Pending, SessionState::Starting, SessionState::Stopping];
    let session = cx.client.get(path(name)).read().await?;
    let mut session = wait_while(cx, name, session, &[SessionState::Stopping]).await?;
    if session.state == SessionState::Stopped {
        let why = if session.reason.is_empty() { String::new() } else { format!(" ({})", session.reason) };
        cx.printer.say(format!("session {name} had stopped{why}; starting it"));
        session = cx.client.post(format!("{}/start", path(name))).read().await?;
        if session.stored_bytes > session.max_stored_bytes {
            let [stored, most] = [session.stored_bytes, session.max_stored_bytes].map(format_bytes_binary);
            cx.printer.warn(format!(
                "it keeps {stored} of files, and the limit is {most}: delete some, or it will be stopped"
            ));
        }
    }
    let session = wait_while(cx, name, session, &CHANGING).await?;
    let id = session.container.ok_or_else(|| {
        let why = if session.reason.is_empty() { "its command has ended" } else { &session.reason };
        Failure::new(format!("session {name} has stopped: {why}"))
    })?;
    Ok(SessionContainer { client: cx.client.clone(), id })
}

/// Waits while a session is in one of these states, and says what it is waiting for.
async fn wait_while(
    cx: &Context,
    name: &str,
    mut session: Session,
    states: &[SessionState],
) -> Result<Session, Failure> {
    let (begin, mut pause, mut told) = (Instant::now(), POLL_PAUSES.0, None);
    while states.contains(&session.state) {
        // The expected start moves a little with every pass of the queue.
        let news = Some((session.state, session.reason.clone(), session.expected_start.map(|at| at.as_second() / 60)));
        if begin.elapsed() > QUIET_TIME && told != news {
            cx.printer.say(format!("session {name} is {}", describe(&session)));
            told = news;
        }
        tokio::time::sleep(pause).await;
        pause = pause.mul_f64(1.1).min(POLL_PAUSES.1);
        session = cx.client.get(path(name)).read().await?;
    }
    Ok(session)
}

fn describe(session: &Session) -> String {
    let reason = session.reason.trim_start_matches("starting: ");
    let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let wait = session.expected_start.map(|at| whole_seconds(at.duration_since(Timestamp::now())));
    let start =
        wait.filter(|wait| !wait.is_zero()).map(|wait| format!("; expected to start in {}", format_duration(wait)));
    format!("{}{reason}{}", session.state, start.unwrap_or_default())
}

/// Returns the error for a connection whose container has ended.
pub async fn ended(cx: &Context, name: &str) -> Failure {
    match cx.client.get(path(name)).read::<Session>().await {
        Ok(session) if session.state != SessionState::Running => {
            Failure::new(format!("session {name} is {}", describe(&session)))
        }
        _ => Failure::new(format!("the connection to session {name} was lost")),
    }
}
