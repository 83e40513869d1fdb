//! Delivers lines to a GELF or Fluentd collector, and reconnects when that fails.

use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::super::collector::{CollectorAddress, CollectorFormat, CollectorSettings};
use super::super::protocol::SyslogTls;
use super::outbox::{Message, Outbox};
use super::transport::{self, Transport};
use super::{ForwardedLine, fluentd, gelf, read_lines, tls};

/// How long a collector that accepts nothing may hold back the container.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Prevents a busy loop while the collector is away.
const MIN_RETRY_WAIT: Duration = Duration::from_millis(10);

pub(super) struct CollectorSender {
    settings: CollectorSettings,
    tls: Option<Arc<rustls::ClientConfig>>,
    connection: Option<Connection>,
}

struct Connection {
    transport: Transport,
    opened: Instant,
}

impl CollectorSender {
    pub(super) fn open(settings: CollectorSettings) -> io::Result<Self> {
        let uses_tls = matches!(settings.address, CollectorAddress::Tls(_));
        let tls = uses_tls.then(|| tls::config(&SyslogTls::default())).transpose()?;

        let mut sender = Self { settings, tls, connection: None };
        if !sender.settings.connects_later {
            sender.connection = Some(sender.connect().map_err(|error| sender.unreachable(&error))?);
        }
        Ok(sender)
    }

    pub(super) fn descriptor(&self) -> Option<RawFd> {
        self.connection.as_ref().map(|connection| connection.transport.descriptor())
    }

    /// Forwards all output. A second thread delivers it, so that lines keep their times while the collector is away.
    pub(super) fn serve(self, frames: OwnedFd) {
        let settings = self.settings.clone();
        let outbox = &Outbox::new(settings.max_waiting, (!settings.blocks).then_some(STALL_TIMEOUT));
        let run = hoist_toolbox::hex(&hoist_toolbox::random::<16>());

        std::thread::scope(|scope| {
            if std::thread::Builder::new().spawn_scoped(scope, move || self.deliver_all(outbox)).is_err() {
                return;
            }
            read_lines(frames, |line| {
                if let Some(message) = encode(&settings, &run, line) {
                    outbox.push(message);
                }
            });
            outbox.close();
        });
    }

    fn deliver_all(mut self, outbox: &Outbox) {
        while let Some(message) = outbox.pop() {
            self.deliver(&message);
        }
        if let Some(connection) = self.connection {
            connection.transport.close();
        }
    }

    fn deliver(&mut self, message: &Message) {
        for _ in 0..self.settings.max_retries {
            if self.send(message).is_ok() {
                return;
            }
            std::thread::sleep(self.settings.retry_wait.max(MIN_RETRY_WAIT));
        }
        // There is nowhere to report that the last attempt has failed too.
        let _ = self.send(message);
    }

    /// Sends a message once. After a failure there is no connection, as a part of the message may have been written.
    fn send(&mut self, message: &Message) -> io::Result<()> {
        let max_age = self.settings.reconnect_after.unwrap_or(Duration::MAX);
        let mut connection = match self.connection.take() {
            Some(connection) if connection.transport.is_closed() => self.connect()?,
            Some(connection) if connection.opened.elapsed() > max_age => {
                connection.transport.close();
                self.connect()?
            }
            Some(connection) => connection,
            None => self.connect()?,
        };

        for packet in &message.packets {
            connection.transport.write(packet)?;
        }
        if let Some(id) = &message.ack {
            fluentd::read_ack(&mut connection.transport, id)?;
        }

        self.connection = Some(connection);
        Ok(())
    }

    fn connect(&self) -> io::Result<Connection> {
        let transport = match &self.settings.address {
            CollectorAddress::Udp(host) => Transport::Udp(transport::udp_preferring_ipv4(host)?),
            CollectorAddress::Tcp(host) => Transport::Tcp(transport::tcp(host)?),
            CollectorAddress::Tls(host) => transport::tcp_with_tls(host, self.tls.as_ref())?,
            CollectorAddress::Unix(path) => Transport::Local(transport::unix(path)?),
        };
        transport.set_timeouts(self.settings.write_timeout, self.settings.read_timeout)?;
        Ok(Connection { transport, opened: Instant::now() })
    }

    fn unreachable(&self, error: &io::Error) -> io::Error {
        let remedy = match self.settings.format {
            CollectorFormat::Gelf(_) => "start it first, or check gelf-address",
            CollectorFormat::Fluentd(_) => "start it first, or set the log option fluentd-async=true",
        };
        io::Error::other(format!("cannot reach the log collector at {}: {error}; {remedy}", self.settings.address))
    }
}

/// Returns `None` for a line that the format cannot express.
fn encode(settings: &CollectorSettings, run: &str, line: &ForwardedLine<'_>) -> Option<Message> {
    match &settings.format {
        CollectorFormat::Gelf(_) if line.text.is_empty() => None,
        CollectorFormat::Gelf(format) => gelf::encode(settings, *format, line).ok(),
        CollectorFormat::Fluentd(format) => fluentd::encode(&settings.fields, format, run, line).ok(),
    }
}
