//! Sends lines to syslog on this machine, or on another one over UDP, TCP or TLS.

use std::io::{self, Write};
use std::os::fd::RawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;

use jiff::tz::TimeZone;

use super::super::protocol::{SyslogAddress, SyslogFormat, SyslogSettings};
use super::ForwardedLine;
use super::tls;
use super::transport::{Transport, datagram, tcp, tcp_with_tls, udp};

/// Where a machine's own syslog usually listens.
const LOCAL_SYSLOG_PATHS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];
const SEVERITY_ERROR: u8 = 3;
const SEVERITY_INFO: u8 = 6;

/// A connection to a server.
pub(super) struct SyslogSender {
    settings: SyslogSettings,
    zone: TimeZone,
    tls: Option<Arc<rustls::ClientConfig>>,
    stream: Transport,
    message: Vec<u8>,
}

impl SyslogSender {
    pub(super) fn open(settings: SyslogSettings) -> io::Result<Self> {
        // Read the files now, while they are known to exist.
        let tls = match &settings.address {
            SyslogAddress::Tls(_, wanted) => Some(tls::config(wanted)?),
            _ => None,
        };
        let stream = connect(&settings.address, tls.as_ref())?;
        Ok(Self { settings, zone: TimeZone::system(), tls, stream, message: Vec::new() })
    }

    pub(super) fn descriptor(&self) -> RawFd {
        self.stream.descriptor()
    }

    pub(super) fn send(&mut self, line: &ForwardedLine<'_>) -> io::Result<()> {
        self.message.clear();
        format(&mut self.message, &self.settings, &self.zone, line)?;
        if self.stream.write(&self.message).is_ok() {
            return Ok(());
        }
        // A restarted server needs a new connection; the descriptor keeps its number.
        self.stream = connect(&self.settings.address, self.tls.as_ref())?;
        self.stream.write(&self.message)
    }

    /// Ends the connection without losing lines that are still on their way.
    pub(super) fn close(self) {
        self.stream.close();
    }
}

fn connect(address: &SyslogAddress, tls: Option<&Arc<rustls::ClientConfig>>) -> io::Result<Transport> {
    let failed = |what: String| move |error: io::Error| io::Error::new(error.kind(), format!("{what}: {error}"));
    match address {
        SyslogAddress::Local => {
            let found = LOCAL_SYSLOG_PATHS.iter().find_map(|path| {
                let path = Path::new(path);
                datagram(path)
                    .map(Transport::Datagram)
                    .or_else(|_| UnixStream::connect(path).map(Transport::Local))
                    .ok()
            });
            found.ok_or_else(|| {
                io::Error::new(
                    io::ErrorKind::NotFound,
                    format!("no syslog server is listening on this machine at {}", LOCAL_SYSLOG_PATHS.join(", ")),
                )
            })
        }
        SyslogAddress::Datagram(path) => datagram(path)
            .map(Transport::Datagram)
            .map_err(failed(format!("cannot reach syslog at {}", path.display()))),
        SyslogAddress::Stream(path) => UnixStream::connect(path)
            .map(Transport::Local)
            .map_err(failed(format!("cannot reach syslog at {}", path.display()))),
        SyslogAddress::Udp(host) => {
            udp(host).map(Transport::Udp).map_err(failed(format!("cannot reach syslog at {host}")))
        }
        SyslogAddress::Tcp(host) => {
            tcp(host).map(Transport::Tcp).map_err(failed(format!("cannot reach syslog at {host}")))
        }
        SyslogAddress::Tls(host, _) => {
            tcp_with_tls(host, tls).map_err(failed(format!("cannot reach syslog at {host} over TLS")))
        }
    }
}

/// Formats one message as the server expects it.
fn format(out: &mut Vec<u8>, settings: &SyslogSettings, zone: &TimeZone, line: &ForwardedLine<'_>) -> io::Result<()> {
    let priority = settings.facility * 8 + if line.error { SEVERITY_ERROR } else { SEVERITY_INFO };
    let (host, tag, pid) = (&settings.host_name, &settings.tag, std::process::id());
    let now = line.time.to_zoned_datetime(zone.clone());
    let plain = || now.strftime("%b %e %H:%M:%S");
    match settings.format {
        SyslogFormat::Unix => write!(out, "<{priority}>{} {tag}[{pid}]: ", plain())?,
        SyslogFormat::Rfc3164 => write!(out, "<{priority}>{} {host} {tag}[{pid}]: ", plain())?,
        SyslogFormat::Rfc5424 | SyslogFormat::Rfc5424Micro => {
            let micro = settings.format == SyslogFormat::Rfc5424Micro;
            let moment = now.strftime(if micro { "%Y-%m-%dT%H:%M:%S%.6f%:z" } else { "%Y-%m-%dT%H:%M:%S%:z" });
            let moment = utc(&moment.to_string());
            write!(out, "<{priority}>1 {moment} {host} {tag} {pid} {tag} - ")?;
        }
    }
    out.extend_from_slice(line.text);
    out.push(b'\n');
    // RFC 5425 puts the length first. As in Docker, the older formats are only delimited by the line end.
    if matches!(settings.address, SyslogAddress::Tls(..))
        && matches!(settings.format, SyslogFormat::Rfc5424 | SyslogFormat::Rfc5424Micro)
    {
        let length = format!("{} ", out.len());
        out.splice(..0, length.into_bytes());
    }
    Ok(())
}

/// Replaces a zero offset by the letter `Z`, as in RFC 3339.
fn utc(moment: &str) -> String {
    moment.strip_suffix("+00:00").map_or_else(|| moment.to_owned(), |moment| format!("{moment}Z"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use jiff::Timestamp;

    use super::*;

    fn settings(format: SyslogFormat) -> SyslogSettings {
        SyslogSettings {
            address: SyslogAddress::Local,
            format,
            facility: 3,
            tag: "web/1".into(),
            host_name: "machine".into(),
        }
    }

    #[test]
    fn syslog_messages_use_the_configured_format() {
        let pid = std::process::id();
        let time: Timestamp = "2026-03-04T05:06:07.123456789Z".parse().unwrap();
        for (form, error, expected) in [
            (SyslogFormat::Unix, false, format!("<30>Mar  4 05:06:07 web/1[{pid}]: hi\n")),
            (SyslogFormat::Rfc3164, true, format!("<27>Mar  4 05:06:07 machine web/1[{pid}]: hi\n")),
            (SyslogFormat::Rfc5424, false, format!("<30>1 2026-03-04T05:06:07Z machine web/1 {pid} web/1 - hi\n")),
            (
                SyslogFormat::Rfc5424Micro,
                false,
                format!("<30>1 2026-03-04T05:06:07.123456Z machine web/1 {pid} web/1 - hi\n"),
            ),
        ] {
            let mut out = Vec::new();
            super::format(
                &mut out,
                &settings(form),
                &TimeZone::UTC,
                &ForwardedLine { error, time, text: b"hi", part: None },
            )
            .unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
    }

    #[test]
    fn sender_reconnects_after_server_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut wanted = settings(SyslogFormat::Unix);
        wanted.address = SyslogAddress::Datagram(path.clone());
        assert!(SyslogSender::open(wanted.clone()).err().unwrap().to_string().contains("cannot reach syslog"));
        let server = UnixDatagram::bind(&path).unwrap();
        let mut sender = SyslogSender::open(wanted).unwrap();
        let line = ForwardedLine { error: false, time: Timestamp::now(), text: b"one", part: None };
        sender.send(&line).unwrap();
        let mut buffer = [0; 100];
        let count = server.recv(&mut buffer).unwrap();
        assert!(buffer[..count].ends_with(b"]: one\n"));
        drop(server);
        std::fs::remove_file(&path).unwrap();
        assert!(sender.send(&line).is_err());
        let server = UnixDatagram::bind(&path).unwrap();
        sender.send(&line).unwrap();
        assert!(server.recv(&mut buffer).unwrap() > 0);
    }
}
