//! Reads the output of containers as streams of lines from the daemon.

use hoist_cli_base::{
    Context,
    client::Client,
    failure::Failure,
    follow::{LogReader, LogRequest},
};
use hoist_docker::log_position::LogPosition;
use tokio::{sync::mpsc, task::JoinHandle};

use super::{
    containers::Container,
    log_view::LineSplitter,
    unlogged::{self, AttachedLines},
};

pub use hoist_cli_base::follow::LogRange;

/// A line of a container, or the end of its output.
#[derive(Debug)]
pub enum OutputEvent {
    Line { name: String, line: Vec<u8> },
    End { id: String, position: Option<LogPosition>, failure: Option<Failure> },
}

/// Reads a container's output in the background and sends its lines. If the receiver is slow, the channel's limit slows
/// down the daemon's stream, but never the container itself.
pub fn read(
    context: &Context,
    container: &Container,
    project: &str,
    span: LogRange,
    after: Option<LogPosition>,
    to: mpsc::Sender<OutputEvent>,
) -> JoinHandle<()> {
    let context = context.clone();
    let id = container.id.clone();
    let name = container.log_name(project);
    let label = match container.node.as_ref().filter(|_| container.elsewhere) {
        Some(node) => format!("{name} on node {node}"),
        None => name.clone(),
    };
    let request = LogRequest { after, ..LogRequest::of_container(&id, &label, span) };

    tokio::spawn(async move {
        let (failure, position) = match LogReader::open(&context, request).await {
            Ok(mut log) => (pump(&mut log, &name, &to).await.err(), log.position()),
            Err(failure) => (Some(failure), after),
        };
        // If the receiver was dropped, the result is no longer needed.
        let _ = to.send(OutputEvent::End { id, position, failure }).await;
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
            if to.send(OutputEvent::Line { name: name.clone(), line }).await.is_err() {
                return;
            }
        }

        // If the receiver was dropped, the result is no longer needed.
        let _ = to.send(OutputEvent::End { id, position: None, failure: attached.err() }).await;
    });
}

async fn pump(log: &mut LogReader, name: &str, to: &mpsc::Sender<OutputEvent>) -> Result<(), Failure> {
    // Standard output and standard error can each have an incomplete line.
    let mut splitters = [LineSplitter::default(), LineSplitter::default()];
    loop {
        let next = log.next().await;
        let lines = match &next {
            Ok(Some(piece)) => splitters[usize::from(piece.is_stderr)].push(&piece.bytes),
            Ok(None) | Err(_) => splitters.iter_mut().filter_map(LineSplitter::finish).collect(),
        };

        for line in lines {
            if to.send(OutputEvent::Line { name: name.to_owned(), line }).await.is_err() {
                return Ok(());
            }
        }
        if next?.is_none() {
            return Ok(());
        }
    }
}

/// Returns the last lines of a container's output without control characters, or nothing if the container no longer
/// exists.
pub async fn last_log_lines(context: &Context, id: &str, count: usize) -> Vec<String> {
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
    let read = async move {
        let mut log = LogReader::open(context, LogRequest::of_container(id, id, span)).await?;
        pump(&mut log, "", &to).await
    };
    tokio::join!(collect, read).0
}

/// Returns whether reading failed because of the container's logging driver, which says nothing about the others.
pub fn keeps_no_logs(failure: &Failure) -> bool {
    match failure.status {
        Some(501) => true,
        // Daemons before 0.17 have no status for it.
        Some(400) => failure.message.contains("keeps no logs"),
        _ => false,
    }
}
