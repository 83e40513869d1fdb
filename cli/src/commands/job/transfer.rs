//! Shows the progress of files that go to a job or come from it.

use std::{
    io::{self, Write},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use hoist_cli_base::escape::one_line;
use hoist_proto::unit::format_bytes_binary;
use tokio::time::{Instant, interval_at};

use crate::{printer::Printer, progress::TerminalCanvas};

/// Shorter transfers are not shown.
const PROGRESS_DELAY: Duration = Duration::from_secs(1);
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
/// How often a line is printed if there is no terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Returns a text such as `3 files, 1.5KiB`.
pub fn describe_files(files: u64, size: u64) -> String {
    format!("{files} file{}, {}", if files == 1 { "" } else { "s" }, format_bytes_binary(size))
}

/// Counts the bytes of a transfer, on any thread.
pub struct TransferMeter {
    printer: Printer,
    title: String,
    bytes: Arc<AtomicU64>,
    total: Option<u64>,
}

impl TransferMeter {
    pub fn new(printer: Printer, title: String) -> Self {
        Self { printer, title, bytes: Arc::default(), total: None }
    }

    pub fn with_total(self, total: u64) -> Self {
        Self { total: Some(total), ..self }
    }

    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns a writer whose bytes are counted.
    pub fn count<W: Write>(&self, inner: W) -> impl Write + use<W> {
        CountingWriter { inner, bytes: self.bytes.clone() }
    }

    /// Shows the progress until the work is done.
    pub async fn show_during<T>(&self, work: impl Future<Output = T>) -> T {
        let is_live = self.printer.live();
        let mut ticks =
            interval_at(Instant::now() + PROGRESS_DELAY, if is_live { REDRAW_INTERVAL } else { LINE_INTERVAL });
        let mut canvas = TerminalCanvas::new(self.printer);

        let mut work = pin!(work);
        let result = loop {
            tokio::select! {
                result = &mut work => break result,
                _ = ticks.tick() => match is_live {
                    true => canvas.draw(&[self.line().chars().take(TerminalCanvas::size().0.saturating_sub(1)).collect()]),
                    false => self.printer.say(self.line()),
                },
            }
        };

        canvas.erase();
        result
    }

    fn line(&self) -> String {
        let title = one_line(&self.title);
        match (self.bytes.load(Ordering::Relaxed), self.total) {
            (0, _) => title,
            (bytes, Some(total)) if bytes >= total => format!("{title}: waiting for the cluster to store them"),
            (bytes, Some(total)) => format!("{title}: {} %", bytes * 100 / total),
            (bytes, None) => format!("{title}: {}", format_bytes_binary(bytes)),
        }
    }
}

struct CountingWriter<W> {
    inner: W,
    bytes: Arc<AtomicU64>,
}

impl<W: Write> Write for CountingWriter<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(data)?;
        self.bytes.fetch_add(written as u64, Ordering::Relaxed);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
