//! Progress of pulls, pushes and loads, in Docker's wording.

use std::fmt;
use std::sync::Arc;

/// The state of one layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LayerPhase {
    /// Pull: the layer is needed.
    PullingFsLayer,
    /// The layer waits for a free download slot.
    Waiting,
    /// The layer is being downloaded: `current` of `total` bytes.
    Downloading,
    /// The download is complete, and its digest is being checked.
    VerifyingChecksum,
    /// The blob is complete and verified.
    DownloadComplete,
    /// The layer is being unpacked: `current` of `total` compressed bytes.
    Extracting,
    /// The layer is ready for use.
    PullComplete,
    /// The layer was already available locally.
    AlreadyExists,
    /// The transfer failed; the next attempt follows after this many seconds.
    Retrying(u64),
    /// Push: the registry is asked whether it has the layer.
    Preparing,
    /// Push: the layer is being sent.
    Pushing,
    /// Push: the layer was sent completely.
    Pushed,
    /// Push: the registry already had the layer.
    LayerAlreadyExists,
    /// Push: the registry mounted the layer from another of its repositories.
    Mounted,
    /// Load: the layer is being read from an archive.
    LoadingLayer,
}

impl fmt::Display for LayerPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LayerPhase::Retrying(1) => return f.write_str("Retrying in 1 second"),
            LayerPhase::Retrying(seconds) => return write!(f, "Retrying in {seconds} seconds"),
            LayerPhase::PullingFsLayer => "Pulling fs layer",
            LayerPhase::Waiting => "Waiting",
            LayerPhase::Downloading => "Downloading",
            LayerPhase::VerifyingChecksum => "Verifying Checksum",
            LayerPhase::DownloadComplete => "Download complete",
            LayerPhase::Extracting => "Extracting",
            LayerPhase::PullComplete => "Pull complete",
            LayerPhase::AlreadyExists => "Already exists",
            LayerPhase::Preparing => "Preparing",
            LayerPhase::Pushing => "Pushing",
            LayerPhase::Pushed => "Pushed",
            LayerPhase::LayerAlreadyExists => "Layer already exists",
            LayerPhase::Mounted => "Mounted",
            LayerPhase::LoadingLayer => "Loading layer",
        })
    }
}

/// A progress message of a pull, push or load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PullEvent {
    /// A line about the whole operation, such as `Pulling from library/busybox`; `id` is shown before it (the tag).
    Status {
        /// Docker's `id` field.
        id: Option<String>,
        message: String,
    },
    /// A layer has made progress.
    Layer {
        /// The layer's short ID (twelve digits of its blob's digest); the tag for a request about the whole image.
        id: String,
        phase: LayerPhase,
        /// The number of bytes processed so far.
        current: u64,
        /// Total number of bytes; 0 if unknown.
        total: u64,
    },
}

impl PullEvent {
    pub fn line(message: impl Into<String>) -> PullEvent {
        PullEvent::Status { id: None, message: message.into() }
    }
}

/// A receiver of progress messages. It is called from several threads and must not block for long.
pub trait TransferProgress: Send + Sync {
    /// Receives a message.
    fn report(&self, event: PullEvent);
}

impl TransferProgress for () {
    fn report(&self, _event: PullEvent) {}
}

impl<F: Fn(PullEvent) + Send + Sync> TransferProgress for F {
    fn report(&self, event: PullEvent) {
        self(event);
    }
}

impl TransferProgress for tokio::sync::mpsc::UnboundedSender<PullEvent> {
    fn report(&self, event: PullEvent) {
        // The receiver may have been closed, and then needs no messages.
        let _ = self.send(event);
    }
}

/// Returns a receiver that ignores all messages.
pub fn silent() -> Arc<dyn TransferProgress> {
    Arc::new(())
}
