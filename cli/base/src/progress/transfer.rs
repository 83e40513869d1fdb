//! Shows the messages of Docker's progress streams: pulls, pushes and loads.

use hoist_docker::dto::image::ProgressMessage;

use super::{Mode, ProgressBoard, ProgressStatus};
use crate::{client::JsonLines, failure::Failure, printer::Printer};

/// The display of a transfer.
#[derive(Debug)]
pub struct TransferProgress {
    board: ProgressBoard,
    /// The lines with the digest, and with whether an image has changed.
    results: Vec<String>,
}

impl TransferProgress {
    pub fn new(printer: Printer, mode: Mode, title: &str) -> Self {
        Self { board: ProgressBoard::new(printer, mode, title), results: Vec::new() }
    }

    /// Shows a message.
    ///
    /// # Errors
    /// Returns an error if the message reports that the transfer has failed.
    pub fn message(&mut self, message: ProgressMessage) -> Result<(), Failure> {
        if let Some(error) = message.error_detail.map(|detail| detail.message).or(message.error) {
            self.board.finish();
            return Err(Failure::new(error));
        }
        if let Some(text) = message.stream {
            let text = text.trim_end();
            if !text.is_empty() {
                self.board.say(text);
            }
        }
        let Some(status) = message.status else { return Ok(()) };
        match message.id {
            Some(id) if !status.starts_with("Pulling from ") => {
                let step = step(&status);
                let bar = message.detail.map(|detail| (detail.current.unwrap_or(0), detail.total.unwrap_or(0)));
                self.board.set(&id, &id, &status, step, bar.filter(|bar| *bar != (0, 0)));
            }
            Some(id) => self.board.say(&format!("{id}: {status}")),
            None if is_result(&status) => self.results.push(status),
            None => self.board.say(&status),
        }
        Ok(())
    }

    /// Ends the display after a complete transfer.
    pub fn finish(&mut self) {
        self.board.finish();
        for line in std::mem::take(&mut self.results) {
            self.board.say(&line);
        }
    }

    /// Shows a whole stream.
    pub async fn show(&mut self, lines: JsonLines) -> Result<(), Failure> {
        self.follow(lines).await?;
        self.finish();
        Ok(())
    }

    /// Shows a whole stream, and prints its results on standard output, where scripts for Docker search for them.
    pub async fn show_with_results_as_data(&mut self, lines: JsonLines, printer: Printer) -> Result<(), Failure> {
        self.follow(lines).await?;
        self.board.finish();
        self.results.drain(..).try_for_each(|line| printer.line(line))
    }

    async fn follow(&mut self, mut lines: JsonLines) -> Result<(), Failure> {
        let mut ticks = tokio::time::interval(std::time::Duration::from_millis(100));
        loop {
            tokio::select! {
                message = lines.next::<ProgressMessage>() => match message? {
                    Some(message) => self.message(message)?,
                    None => return Ok(()),
                },
                _ = ticks.tick() => self.board.tick(),
            }
        }
    }
}

fn is_result(status: &str) -> bool {
    status.starts_with("Digest: ") || status.starts_with("Status: ") || status.contains(": digest: ")
}

fn step(status: &str) -> ProgressStatus {
    match status {
        "Pull complete" | "Already exists" | "Pushed" | "Layer already exists" | "Mounted from" | "Loaded" => {
            ProgressStatus::Done
        }
        status if status.starts_with("Mounted from") => ProgressStatus::Done,
        status if status.starts_with("Skipped") => ProgressStatus::Warned,
        _ => ProgressStatus::Working,
    }
}
