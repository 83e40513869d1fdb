//! Asks firewalld to forward containers' packets, as it rejects those that its zones do not forward. Other programs
//! cannot add rules to its table, so it receives a request over D-Bus to add Hoist's bridges to the zone `trusted`.
//!
//! This implements only as much of D-Bus as two calls need: strings as arguments and results.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use super::iptables::BRIDGE_PREFIX;

/// The name of firewalld's nftables table.
pub(crate) const FIREWALLD_TABLE: &str = "firewalld";
const SYSTEM_BUS_SOCKET: &str = "/run/dbus/system_bus_socket";
const FIREWALLD_BUS_NAME: &str = "org.fedoraproject.FirewallD1";
const FIREWALLD_OBJECT_PATH: &str = "/org/fedoraproject/FirewallD1";
const ZONE_INTERFACE: &str = "org.fedoraproject.FirewallD1.zone";
const TRUSTED_ZONE: &str = "trusted";
/// The timeout for calls to firewalld, which responds slowly while it loads its rules.
const FIREWALLD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response; those to the calls below are much shorter.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// Adds bridges to the zone that forwards everything; Hoist's own table still determines which ports are open. A name
/// that ends in `+` covers all bridges whose names begin like this.
pub(crate) fn trust(bridges: &[String]) -> io::Result<()> {
    let mut bus = DbusConnection::connect(Path::new(SYSTEM_BUS_SOCKET))?;
    let there =
        bus.call(FIREWALLD_BUS_NAME, FIREWALLD_OBJECT_PATH, ZONE_INTERFACE, "getInterfaces", &[TRUSTED_ZONE])?;
    for bridge in names(bridges).iter().filter(|bridge| !there.contains(bridge)) {
        bus.call(
            FIREWALLD_BUS_NAME,
            FIREWALLD_OBJECT_PATH,
            ZONE_INTERFACE,
            "changeZoneOfInterface",
            &[TRUSTED_ZONE, bridge],
        )?;
        tracing::info!(bridge, "added the bridge to firewalld's zone \"{TRUSTED_ZONE}\"");
    }
    Ok(())
}

/// Returns the command with which an administrator can do the same.
pub(crate) fn remedy(bridges: &[String]) -> String {
    let flags: Vec<String> = names(bridges).iter().map(|name| format!("--add-interface={name}")).collect();
    format!("firewall-cmd --zone={TRUSTED_ZONE} {}", flags.join(" "))
}

fn names(bridges: &[String]) -> Vec<String> {
    let others = bridges.iter().filter(|name| !name.starts_with(BRIDGE_PREFIX)).cloned();
    std::iter::once(format!("{BRIDGE_PREFIX}+")).chain(others).collect()
}

/// A connection to the system's message bus.
struct DbusConnection {
    stream: UnixStream,
    serial: u32,
}

impl DbusConnection {
    fn connect(path: &Path) -> io::Result<Self> {
        let mut stream = UnixStream::connect(path)?;
        stream.set_read_timeout(Some(FIREWALLD_TIMEOUT))?;
        stream.set_write_timeout(Some(FIREWALLD_TIMEOUT))?;
        // The digits of the user's ID, each as a hexadecimal character code.
        let user: String =
            rustix::process::geteuid().as_raw().to_string().bytes().map(|b| format!("{b:02x}")).collect();
        stream.write_all(format!("\0AUTH EXTERNAL {user}\r\n").as_bytes())?;
        let mut line = Vec::new();
        while !line.ends_with(b"\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte)?;
            line.push(byte[0]);
        }
        if !line.starts_with(b"OK ") {
            return Err(io::Error::other("D-Bus authentication failed for this user"));
        }
        stream.write_all(b"BEGIN\r\n")?;
        let mut bus = Self { stream, serial: 0 };
        const DBUS_BUS_NAME: &str = "org.freedesktop.DBus";
        bus.call(DBUS_BUS_NAME, "/org/freedesktop/DBus", DBUS_BUS_NAME, "Hello", &[])?;
        Ok(bus)
    }

    /// Calls a method with strings as arguments; returns the strings in its response, if there are any.
    fn call(
        &mut self,
        to: &str,
        object: &str,
        interface: &str,
        method: &str,
        with: &[&str],
    ) -> io::Result<Vec<String>> {
        self.serial += 1;
        self.stream.write_all(&message(self.serial, (to, object, interface, method), with))?;
        loop {
            let answer = self.receive()?;
            if answer.answers != Some(self.serial) {
                continue;
            }
            let strings = answer.strings();
            if answer.kind == MESSAGE_TYPE_ERROR {
                let said = strings.into_iter().next().unwrap_or_else(|| "no reason given".into());
                return Err(io::Error::other(format!("{method}: {said}")));
            }
            return Ok(strings);
        }
    }

    fn receive(&mut self) -> io::Result<DbusMessage> {
        let malformed = || io::Error::new(io::ErrorKind::InvalidData, "malformed D-Bus message");
        let mut head = [0; 16];
        self.stream.read_exact(&mut head)?;
        // Responses use the byte order of their sender, which is on this machine.
        if head[0] != NATIVE_BYTE_ORDER {
            return Err(malformed());
        }
        let number = |at: usize| u32::from_ne_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]) as usize;
        let (body, fields) = (number(4), number(12));
        let rest = fields
            .next_multiple_of(8)
            .checked_add(body)
            .filter(|rest| *rest <= MAX_MESSAGE_BYTES)
            .ok_or_else(malformed)?;
        let mut bytes = vec![0; rest];
        self.stream.read_exact(&mut bytes)?;
        let body = bytes.split_off(fields.next_multiple_of(8));
        bytes.truncate(fields);
        let (answers, signature) = read_fields(&bytes).ok_or_else(malformed)?;
        Ok(DbusMessage { kind: head[1], answers, signature, body })
    }
}

const NATIVE_BYTE_ORDER: u8 = if cfg!(target_endian = "little") { b'l' } else { b'B' };
const MESSAGE_TYPE_CALL: u8 = 1;
const MESSAGE_TYPE_ERROR: u8 = 3;

struct DbusMessage {
    kind: u8,
    /// The serial number of the call that this message answers.
    answers: Option<u32>,
    signature: String,
    body: Vec<u8>,
}

impl DbusMessage {
    /// Returns the first argument if it is a string or a list of strings.
    fn strings(&self) -> Vec<String> {
        let mut reader = DbusReader { bytes: &self.body, at: 0 };
        if self.signature.starts_with('s') {
            return reader.string().into_iter().collect();
        }
        if !self.signature.starts_with("as") {
            return Vec::new();
        }
        let end = reader.number().map_or(0, |length| reader.at + length as usize);
        let mut all = Vec::new();
        while reader.at < end {
            let Some(text) = reader.string() else { break };
            all.push(text);
        }
        all
    }
}

/// Returns the serial number of the call that a message answers, and the types of its arguments.
fn read_fields(bytes: &[u8]) -> Option<(Option<u32>, String)> {
    const REPLY_SERIAL: u8 = 5;
    const SIGNATURE: u8 = 8;
    let mut reader = DbusReader { bytes, at: 0 };
    let (mut answers, mut signature) = (None, String::new());
    while reader.at < bytes.len() {
        reader.at = reader.at.next_multiple_of(8);
        let code = reader.byte()?;
        match reader.signature()?.as_str() {
            "s" | "o" => drop(reader.string()?),
            "g" if code == SIGNATURE => signature = reader.signature()?,
            "g" => drop(reader.signature()?),
            "u" if code == REPLY_SERIAL => answers = Some(reader.number()?),
            "u" => drop(reader.number()?),
            _ => return None,
        }
    }
    Some((answers, signature))
}

struct DbusReader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl DbusReader<'_> {
    fn take(&mut self, count: usize) -> Option<&[u8]> {
        let taken = self.bytes.get(self.at..self.at.checked_add(count)?)?;
        self.at += count;
        Some(taken)
    }

    fn byte(&mut self) -> Option<u8> {
        self.take(1).map(|bytes| bytes[0])
    }

    fn number(&mut self) -> Option<u32> {
        self.at = self.at.next_multiple_of(4);
        self.take(4)?.first_chunk().map(|bytes| u32::from_ne_bytes(*bytes))
    }

    fn text(&mut self, length: usize) -> Option<String> {
        let text = String::from_utf8(self.take(length)?.to_vec()).ok()?;
        self.byte().map(|_| text)
    }

    fn string(&mut self) -> Option<String> {
        let length = self.number()?;
        self.text(length as usize)
    }

    fn signature(&mut self) -> Option<String> {
        let length = self.byte()?;
        self.text(length.into())
    }
}

/// Encodes the call of a method, which is given as destination, object, interface and method.
fn message(serial: u32, (to, object, interface, method): (&str, &str, &str, &str), with: &[&str]) -> Vec<u8> {
    let pad = |out: &mut Vec<u8>, to: usize| out.resize(out.len().next_multiple_of(to), 0);
    let string = |out: &mut Vec<u8>, text: &str| {
        pad(out, 4);
        out.extend_from_slice(&(text.len() as u32).to_ne_bytes());
        out.extend_from_slice(text.as_bytes());
        out.push(0);
    };
    let mut body = Vec::new();
    with.iter().for_each(|text| string(&mut body, text));
    let mut fields = Vec::new();
    for (code, kind, text) in [(1, b'o', object), (2, b's', interface), (3, b's', method), (6, b's', to)] {
        pad(&mut fields, 8);
        fields.extend_from_slice(&[code, 1, kind, 0]);
        string(&mut fields, text);
    }
    if !with.is_empty() {
        pad(&mut fields, 8);
        fields.extend_from_slice(&[8, 1, b'g', 0, with.len() as u8]);
        fields.extend(std::iter::repeat_n(b's', with.len()));
        fields.push(0);
    }
    let mut all = vec![NATIVE_BYTE_ORDER, MESSAGE_TYPE_CALL, 0, 1];
    all.extend_from_slice(&(body.len() as u32).to_ne_bytes());
    all.extend_from_slice(&serial.to_ne_bytes());
    all.extend_from_slice(&(fields.len() as u32).to_ne_bytes());
    all.extend_from_slice(&fields);
    pad(&mut all, 8);
    all.extend_from_slice(&body);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses a real message bus, which also answers some calls itself.
    #[test]
    #[ignore = "needs dbus-daemon; tests/run runs it"]
    fn calls_to_a_real_dbus_daemon_get_replies() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("bus");
        let config = dir.path().join("bus.conf");
        let text = format!(
            "<busconfig><listen>unix:path={}</listen><auth>EXTERNAL</auth>\
             <policy context=\"default\"><allow send_destination=\"*\"/><allow receive_sender=\"*\"/><allow own=\"*\"/>\
             </policy></busconfig>",
            socket.display()
        );
        std::fs::write(&config, text).unwrap();
        let mut daemon = std::process::Command::new("dbus-daemon")
            .args(["--nofork", "--nosyslog", "--config-file"])
            .arg(&config)
            .spawn()
            .unwrap();
        let connected = (0..500).find_map(|_| {
            std::thread::sleep(Duration::from_millis(10));
            DbusConnection::connect(&socket).ok()
        });
        let mut bus = connected.unwrap();
        let (name, object) = ("org.freedesktop.DBus", "/org/freedesktop/DBus");
        let names = bus.call(name, object, name, "ListNames", &[]).unwrap();
        assert!(names.iter().any(|found| found == name), "{names:?}");
        let owner = bus.call(name, object, name, "GetNameOwner", &[name]).unwrap();
        assert_eq!(owner, [name]);
        let missing = bus
            .call(
                FIREWALLD_BUS_NAME,
                FIREWALLD_OBJECT_PATH,
                ZONE_INTERFACE,
                "changeZoneOfInterface",
                &[TRUSTED_ZONE, "hoist0"],
            )
            .unwrap_err();
        assert!(missing.to_string().contains(FIREWALLD_BUS_NAME), "{missing}");
        daemon.kill().unwrap();
        daemon.wait().unwrap();
    }
}
