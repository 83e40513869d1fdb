//! Forwards the raft crate's log messages to the daemon's log.

use std::fmt::Write;

use slog::{Drain, KV, Key, Level, Logger, OwnedKVList, Record, Serializer, o};

/// Returns a logger that writes to `tracing`.
pub(crate) fn logger() -> Logger {
    Logger::root(TracingDrain, o!())
}

#[derive(Debug)]
struct TracingDrain;

/// Collects key-value pairs as ` key=value`, to follow the message.
struct KeyValueFormatter(String);

impl Serializer for KeyValueFormatter {
    fn emit_arguments(&mut self, key: Key, value: &std::fmt::Arguments<'_>) -> slog::Result {
        write!(self.0, " {key}={value}").map_err(slog::Error::from)
    }
}

impl Drain for TracingDrain {
    type Ok = ();
    type Err = slog::Never;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), slog::Never> {
        if !self.is_enabled(record.level()) {
            return Ok(());
        }
        let mut text = KeyValueFormatter(record.msg().to_string());
        // If a pair cannot be formatted, it is omitted.
        let _ = record.kv().serialize(record, &mut text);
        let _ = values.serialize(record, &mut text);
        match record.level() {
            Level::Critical | Level::Error => tracing::error!(target: "raft", "{}", text.0),
            Level::Warning => tracing::warn!(target: "raft", "{}", text.0),
            // Every election and every start logs a dozen lines at info.
            Level::Info | Level::Debug => tracing::debug!(target: "raft", "{}", text.0),
            Level::Trace => tracing::trace!(target: "raft", "{}", text.0),
        }
        Ok(())
    }

    fn is_enabled(&self, level: Level) -> bool {
        match level {
            Level::Critical | Level::Error | Level::Warning => true,
            Level::Info | Level::Debug => tracing::enabled!(target: "raft", tracing::Level::DEBUG),
            Level::Trace => tracing::enabled!(target: "raft", tracing::Level::TRACE),
        }
    }
}
