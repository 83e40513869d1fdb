//! The settings for a log collector: a server that speaks GELF or Fluentd's forward protocol.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A collector, and how lines are delivered to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectorSettings {
    /// The collector's address.
    pub address: CollectorAddress,
    /// The format of the messages.
    pub format: CollectorFormat,
    /// Fields that are added to every line.
    pub fields: BTreeMap<String, String>,
    /// Whether the container starts even if the collector cannot be reached.
    pub connects_later: bool,
    /// Whether the container waits for a collector that accepts nothing, however long that takes.
    pub blocks: bool,
    /// How many messages may wait for the collector.
    pub max_waiting: usize,
    /// How often a message is sent again before it is dropped.
    pub max_retries: u32,
    /// The pause between two retries.
    pub retry_wait: Duration,
    /// The age at which a connection is replaced, so that the collector's name is resolved again.
    pub reconnect_after: Option<Duration>,
    /// How long the collector may take to accept data.
    pub write_timeout: Option<Duration>,
    /// How long the collector may take to acknowledge a message.
    pub read_timeout: Option<Duration>,
}

/// The address of a collector.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CollectorAddress {
    /// A UDP host and port.
    Udp(String),
    /// A TCP host and port.
    Tcp(String),
    /// The host and port of a server whose certificate this machine trusts.
    Tls(String),
    /// A stream socket.
    Unix(PathBuf),
}

impl fmt::Display for CollectorAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Udp(host) => write!(f, "udp://{host}"),
            Self::Tcp(host) => write!(f, "tcp://{host}"),
            Self::Tls(host) => write!(f, "tls://{host}"),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// The format of a collector's messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CollectorFormat {
    /// The Graylog Extended Log Format.
    Gelf(GelfFormat),
    /// Fluentd's forward protocol.
    Fluentd(FluentdFormat),
}

/// The settings of GELF over UDP; TCP has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GelfFormat {
    /// How messages are compressed.
    pub compression: GelfCompression,
    /// The compression level, from 0 to 9.
    pub level: u32,
}

/// The compression of GELF messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GelfCompression {
    /// RFC 1952.
    Gzip,
    /// RFC 1950.
    Zlib,
    /// Plain JSON.
    None,
}

/// The settings of Fluentd's messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FluentdFormat {
    /// The tag by which the collector routes the messages.
    pub tag: String,
    /// Whether times have nanoseconds, which old collectors cannot read.
    pub sub_second: bool,
    /// Whether a message is sent again unless the collector acknowledges it.
    pub request_ack: bool,
}
