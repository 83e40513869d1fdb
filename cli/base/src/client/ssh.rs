//! Connects to a daemon on another machine through the system's `ssh`, with its keys, settings and prompts.

use std::{fmt, io};

use super::ssh_stream::SshStream;

/// The subcommand that connects its standard streams to the daemon's socket. Both `hoist` and `docker` have it.
const DIAL_STDIO_COMMAND: &str = "system dial-stdio";

/// With ssh's three tries, this ends a connection that has died silently after about a minute.
const KEEP_ALIVE_OPTION: &str = "ServerAliveInterval=15";

/// What the other machine is asked to do.
#[derive(Debug, Clone, Copy)]
pub(super) struct DialOptions {
    /// Use the socket that commands for jobs use there.
    pub(super) for_queue: bool,
    /// Start the daemon if none is running.
    pub(super) may_start: bool,
}

/// The address of a daemon: `ssh://[USER@]HOST[:PORT][/SOCKET]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SshHost {
    user: Option<String>,
    host: String,
    port: Option<u16>,
    /// The daemon's socket on that machine; `None` means the default one.
    socket: Option<String>,
}

impl SshHost {
    /// Parses what follows `ssh://`.
    ///
    /// # Errors
    /// Returns the reason if the address is invalid.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (place, socket) = match text.find('/') {
            Some(at) => (&text[..at], Some(&text[at..])),
            None => (text, None),
        };
        let (user, place) = match place.rsplit_once('@') {
            Some((user, place)) => (Some(user), place),
            None => (None, place),
        };
        if user.is_some_and(|user| user.contains(':')) {
            return Err("the address cannot contain a password: ssh will ask for it, or use a key");
        }
        let (host, port) = match place.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, rest)) => (host, rest.strip_prefix(':')),
            None => match place.split_once(':') {
                Some((host, port)) => (host, Some(port)),
                None => (place, None),
            },
        };
        let port = port.map(str::parse).transpose().map_err(|_| "the port is not a number from 1 to 65535")?;
        if host.is_empty() || user.is_some_and(str::is_empty) {
            return Err("expected ssh://USER@HOST");
        }
        // ssh would parse a user or host that starts with `-` as an option.
        if host.starts_with('-') || user.is_some_and(|user| user.starts_with('-')) {
            return Err("neither user nor host can begin with \"-\"");
        }
        let socket = socket.filter(|path| *path != "/").map(str::to_owned);
        Ok(Self { user: user.map(str::to_owned), host: host.to_owned(), port, socket })
    }

    /// Opens a connection to the daemon.
    ///
    /// # Errors
    /// Returns an error if `ssh` cannot be started.
    pub(super) async fn connect(&self, options: DialOptions) -> io::Result<SshStream> {
        SshStream::open(self.arguments(options)).await
    }

    /// Returns the path of the daemon's socket, if the address has one.
    pub fn socket(&self) -> Option<&str> {
        self.socket.as_deref()
    }

    /// Returns the address of another socket on the same machine.
    pub fn with_socket(&self, socket: Option<String>) -> Self {
        Self { socket, ..self.clone() }
    }

    /// Returns the arguments of `ssh` that come before the remote command.
    pub fn login_arguments(&self) -> Vec<String> {
        let mut all: Vec<String> = ["-o", "ConnectTimeout=30", "-T"].map(str::to_owned).into();
        if let Some(user) = &self.user {
            all.extend(["-l".to_owned(), user.clone()]);
        }
        if let Some(port) = self.port {
            all.extend(["-p".to_owned(), port.to_string()]);
        }
        all.extend(["--".to_owned(), self.host.clone()]);
        all
    }

    fn arguments(&self, options: DialOptions) -> Vec<String> {
        let host = match &self.socket {
            Some(path) => format!("--host {} ", quoted(&format!("unix://{path}"))),
            None => String::new(),
        };
        let dial = format!("{host}{DIAL_STDIO_COMMAND}");
        let mut join =
            format!("if command -v hoist >/dev/null 2>&1; then exec hoist {dial}; else exec docker {dial}; fi");
        if options.for_queue {
            // Earlier releases do not have the flag.
            join = format!(
                "hoist {DIAL_STDIO_COMMAND} --queue --help >/dev/null 2>&1 && exec hoist {dial} --queue; {join}"
            );
        }
        if !options.may_start {
            // Docker and earlier releases ignore a variable, but would refuse a flag.
            join = format!("export HOIST_DIAL_NO_START=true; {join}");
        }

        // The user's login shell on the remote machine is unknown, so use a form that every shell understands.
        let mut all = vec!["-o".to_owned(), KEEP_ALIVE_OPTION.to_owned()];
        all.extend(self.login_arguments());
        all.push(format!("sh -c {}", quoted(&join)));
        all
    }
}

/// Quotes a word for a POSIX shell.
fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

impl fmt::Display for SshHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ssh://")?;
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        if self.host.contains(':') {
            write!(f, "[{}]", self.host)?;
        } else {
            f.write_str(&self.host)?;
        }
        if let Some(port) = self.port {
            write!(f, ":{port}")?;
        }
        f.write_str(self.socket.as_deref().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ssh_hosts_are_parsed_and_displayed() {
        for text in ["ann@node1", "node1", "ann@node1:2222", "ann@[2001:db8::1]:22", "ann@node1/run/other.sock"] {
            assert_eq!(SshHost::parse(text).unwrap().to_string(), format!("ssh://{text}"));
        }
        assert_eq!(SshHost::parse("ann@node1/").unwrap().to_string(), "ssh://ann@node1");
        for (bad, why) in [
            ("", "expected"),
            ("@node1", "expected"),
            ("ann:secret@node1", "password"),
            ("node1:x", "port"),
            ("-oProxyCommand=x", "\"-\""),
            ("-l@node1", "\"-\""),
        ] {
            let said = SshHost::parse(bad).unwrap_err();
            assert!(said.contains(why), "{bad}: {said}");
        }
    }
}
