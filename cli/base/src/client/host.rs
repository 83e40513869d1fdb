//! The address of the daemon that a command line refers to.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use super::{ClientError, ssh::SshHost};

/// The address of a daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DaemonHost {
    Unix(PathBuf),
    /// `host:port`
    Tcp(String),
    /// A daemon on another machine, reached through the system's `ssh`.
    Ssh(SshHost),
}

impl DaemonHost {
    const PLAIN_PORT: u16 = 2375;
    pub const TLS_PORT: u16 = 2376;

    /// Returns the socket of the daemon with this run root.
    pub fn from_run_root(run_root: &Path) -> Self {
        Self::Unix(run_root.join("hoist.sock"))
    }

    /// Parses `unix://PATH`, `tcp://HOST[:PORT]`, `ssh://[USER@]HOST[:PORT]` or an absolute path.
    pub fn parse(text: &str) -> Result<Self, ClientError> {
        Self::parse_for(text, false)
    }

    /// Like [`parse`](Self::parse), but with `tls` the default port is that of TLS.
    pub fn parse_for(text: &str, tls: bool) -> Result<Self, ClientError> {
        Self::parse_with_port(text, if tls { Self::TLS_PORT } else { Self::PLAIN_PORT })
    }

    /// Like [`parse`](Self::parse), with another default port.
    pub fn parse_with_port(text: &str, default_port: u16) -> Result<Self, ClientError> {
        let fail = |reason: &str| ClientError::Host { host: text.to_owned(), reason: reason.to_owned() };
        if let Some(path) = text.strip_prefix("unix://") {
            if path.is_empty() {
                return Err(fail("the path is missing"));
            }
            return Ok(Self::Unix(path.into()));
        }
        if text.starts_with('/') {
            return Ok(Self::Unix(text.into()));
        }
        if let Some(address) = text.strip_prefix("tcp://").or_else(|| text.strip_prefix("http://")) {
            let address = address.trim_end_matches('/');
            if address.is_empty() {
                return Err(fail("the address is missing"));
            }
            let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            return Ok(Self::Tcp(if has_port { address.to_owned() } else { format!("{address}:{default_port}") }));
        }
        if let Some(place) = text.strip_prefix("ssh://") {
            return SshHost::parse(place).map(Self::Ssh).map_err(fail);
        }
        match text.split_once("://") {
            Some((scheme, _)) => {
                Err(fail(&format!("{scheme}:// is not supported; use unix://PATH, tcp://HOST:PORT or ssh://USER@HOST")))
            }
            None => Err(fail("expected unix://PATH, tcp://HOST:PORT or ssh://USER@HOST")),
        }
    }
}

impl fmt::Display for DaemonHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp(address) => write!(f, "tcp://{address}"),
            Self::Ssh(host) => host.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn host_addresses_are_parsed() {
        assert_eq!(DaemonHost::parse("unix:///run/x.sock").unwrap(), DaemonHost::Unix("/run/x.sock".into()));
        assert_eq!(DaemonHost::parse("/run/x.sock").unwrap(), DaemonHost::Unix("/run/x.sock".into()));
        assert_eq!(DaemonHost::parse("tcp://10.0.0.1").unwrap(), DaemonHost::Tcp("10.0.0.1:2375".into()));
        assert_eq!(DaemonHost::parse("tcp://[::1]:99").unwrap(), DaemonHost::Tcp("[::1]:99".into()));
        assert_matches!(DaemonHost::parse("ssh://me@there").unwrap(), DaemonHost::Ssh(_));
        for bad in ["ssh://", "http+unix://x", "unix://", "run/x.sock", "", "tcp://"] {
            assert!(DaemonHost::parse(bad).is_err(), "{bad}");
        }
    }
}
