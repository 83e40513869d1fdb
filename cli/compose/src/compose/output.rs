//! Reads the output of containers as streams of lines from the daemon.

use bytes::{Bytes, BytesMut};
use hoist_cli_base::{
    client::{Client, path_segment},
    failure::Failure,
};
use hoist_docker::frames;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use jiff::Timestamp;
use tokio::{sync::mpsc, task::JoinHandle};

use super::{
    containers::Container,
    log_view::LineSplitter,
    unlogged::{self, AttachedLines},
};

/// Selects a part of a container's output.
#[derive(Debug, Clone, Default)]
pub struct LogRange {
    pub follow: bool,
    pub timestamps: bool,
    pub since: Option<String>,
    pub until: Option<String>,
    pub tail: Option<String>,
}

/// A line of a container, or the end of its output.
#[derive(Debug)]
pub enum OutputEvent {
    /// `time` is when the line was written; it is unknown for a terminal's output.
    Line {
        id: String,
        name: String,
        time: Option<Timestamp>,
        line: Vec<u8>,
    },
    End {
        id: String,
        failure: Option<Failure>,
    },
}

/// Reads a container's output in the background and sends its lines. If the receiver is slow, the channel's limit slows
/// down the daemon's stream, but never the container itself.
pub fn read(
    client: &Client,
    container: &Container,
    project: &str,
    span: LogRange,
    to: mpsc::Sender<OutputEvent>,
) -> JoinHandle<()> {
    let (client, id, name) = (client.clone(), container.id.clone(), container.log_name(project));
    tokio::spawn(async move {
        let failure = pump(&client, &id, &name, span, &to).await.err();
        // If the receiver was dropped, the result is no longer needed.
        let _ = to.send(OutputEvent::End { id, failure }).await;
    })
}

/// Like [`read`], for a container that keeps no logs. Without `attached`, the output begins now.
pub fn read_attached(
    client: &Client,
    container: &Container,
    project: &str,
    attached: Option<AttachedLines>,
    timestamps: bool,
    to: mpsc::Sender<OutputEvent>,
) {
    let client = client.clone();
    let id = container.id.clone();
    let name = container.log_name(project);

    tokio::spawn(async move {
        let mut attached = match attached {
            Some(lines) => Ok(lines),
            None => unlogged::attach(&client, &id, true).await,
        };

        while let Ok(lines) = &mut attached
            && let Some((time, text)) = lines.recv().await
        {
            let line = if timestamps { [format!("{time:.9} ").into_bytes(), text].concat() } else { text };
            if to.send(OutputEvent::Line { id: id.clone(), name: name.clone(), time: None, line }).await.is_err() {
                return;
            }
        }

        // If the receiver was dropped, the result is no longer needed.
        let _ = to.send(OutputEvent::End { id, failure: attached.err() }).await;
    });
}

async fn ask(client: &Client, id: &str, span: &LogRange, timestamps: bool) -> Result<(Incoming, bool), Failure> {
    let response = client
        .get(format!("/containers/{}/logs", path_segment(id)))
        .query("stdout", "1")
        .query("stderr", "1")
        .flag("follow", span.follow)
        .flag("timestamps", timestamps)
        .query_opt("since", span.since.as_deref())
        .query_opt("until", span.until.as_deref())
        .query_opt("tail", span.tail.as_deref())
        .send()
        .await?;
    let kind = response.headers().get(http::header::CONTENT_TYPE);
    let raw = kind.is_some_and(|kind| kind.as_bytes() == b"application/vnd.docker.raw-stream");
    Ok((response.into_body(), raw))
}

async fn pump(
    client: &Client,
    id: &str,
    name: &str,
    span: LogRange,
    to: &mpsc::Sender<OutputEvent>,
) -> Result<(), Failure> {
    let (mut body, raw) = ask(client, id, &span, true).await?;
    if raw && !span.timestamps {
        // In a terminal's output, timestamps cannot be distinguished from the output itself.
        (body, _) = ask(client, id, &span, false).await?;
    }
    let mut buffer = BytesMut::new();
    // Standard output and standard error can each have an incomplete line.
    let mut lines = [LineSplitter::default(), LineSplitter::default()];
    let mut latest = None;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| Failure::from_error(&error))?;
        let Ok(data) = frame.into_data() else { continue };
        let mut parts = Vec::new();
        if raw {
            parts.push((frames::STDOUT, None, data));
        } else {
            buffer.extend_from_slice(&data);
            while let Some((kind, part)) = frames::take(&mut buffer).map_err(|error| Failure::from_error(&error))? {
                let (time, text) = split_time(&part);
                // A long line arrives in several parts, each with its own timestamp.
                let begins = lines[usize::from(kind == frames::STDERR)].is_empty();
                parts.push((kind, time, if span.timestamps && begins { part } else { text }));
            }
        }
        for (kind, time, bytes) in parts {
            latest = time;
            for line in lines[usize::from(kind == frames::STDERR)].push(&bytes) {
                if to.send(OutputEvent::Line { id: id.to_owned(), name: name.to_owned(), time, line }).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
    for line in lines.iter_mut().filter_map(LineSplitter::finish) {
        if to.send(OutputEvent::Line { id: id.to_owned(), name: name.to_owned(), time: latest, line }).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

/// Splits a line into its timestamp and its text.
fn split_time(part: &Bytes) -> (Option<Timestamp>, Bytes) {
    let split = part.iter().position(|byte| *byte == b' ').and_then(|at| {
        let time = std::str::from_utf8(&part[..at]).ok()?.parse().ok()?;
        Some((Some(time), part.slice(at + 1..)))
    });
    split.unwrap_or_else(|| (None, part.clone()))
}

/// Returns the last lines of a container's output without control characters, or nothing if the container no longer
/// exists.
pub async fn last_log_lines(client: &Client, id: &str, count: usize) -> Vec<String> {
    let (to, mut from) = mpsc::channel(64);
    let span = LogRange { tail: Some(count.to_string()), ..LogRange::default() };
    let collect = async {
        let mut words = Vec::new();
        while let Some(said) = from.recv().await {
            if let OutputEvent::Line { line, .. } = said {
                let text = String::from_utf8_lossy(&line);
                words.push(text.chars().filter(|c| *c == '\t' || !c.is_control()).collect());
            }
        }
        words
    };
    let read = async move { pump(client, id, "", span, &to).await };
    tokio::join!(collect, read).0
}

/// Returns whether reading failed because of the container's logging driver, which says nothing about the others.
pub fn keeps_no_logs(failure: &Failure) -> bool {
    failure.message.contains("keeps no logs")
}
