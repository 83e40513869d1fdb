//! The SSH server for one connection.

use std::{collections::HashMap, sync::Arc};

use hoist_cli_base::failure::Failure;
use russh::{
    Channel, ChannelId, ChannelOpenFailure, MethodKind, Pty,
    keys::{PrivateKey, ssh_key::private::Ed25519Keypair},
    server::{Auth, ChannelOpenHandle, Config, Handler, Msg, Session, run_stream},
};

use crate::{
    channels,
    container::{ProcessOptions, SessionContainer},
    stdio::{self, StandardStreams},
};

/// An SSH server on the standard streams.
pub struct SshServer(StandardStreams);

impl SshServer {
    /// # Errors
    /// Fails if the streams are not those of a `ProxyCommand`.
    pub fn on_standard_streams() -> Result<Self, Failure> {
        stdio::open().map(Self).map_err(|_| {
            Failure::usage("this command speaks SSH on its standard streams, which must be pipes or sockets")
                .hint("hoist session ssh-config prints the entry with which ssh runs it")
        })
    }

    /// Serves the client until it disconnects.
    ///
    /// # Errors
    /// Fails if the client does not speak SSH, or has no algorithm in common with the server.
    #[hoist_toolbox::boxed]
    pub async fn serve(self, container: SessionContainer) -> Result<(), Failure> {
        // The login that runs this command has authenticated both sides, so any key will do.
        let key = PrivateKey::from(Ed25519Keypair::from_seed(&hoist_toolbox::random()));
        let mut config = Config::default();
        (config.keys, config.methods, config.inactivity_timeout) =
            (vec![key], [MethodKind::None].as_slice().into(), None);
        let connection = Connection { container, waiting: HashMap::new() };
        match async { run_stream(Arc::new(config), self.0, connection).await?.await }.await {
            // Clients often just close their end.
            Ok(()) | Err(russh::Error::IO(_) | russh::Error::Disconnect) => Ok(()),
            Err(error) => Err(Failure::new(format!("the SSH connection has failed: {error}"))),
        }
    }
}

struct Connection {
    container: SessionContainer,
    /// The channels that have no process yet.
    waiting: HashMap<ChannelId, (Channel<Msg>, ProcessOptions)>,
}

impl Connection {
    fn start(&mut self, id: ChannelId, arguments: &[&str], session: &mut Session) -> Result<(), russh::Error> {
        let Some((channel, options)) = self.waiting.remove(&id) else { return session.channel_failure(id) };
        let arguments = arguments.iter().map(|word| (*word).to_owned()).collect();
        tokio::spawn(channels::run_process(self.container.clone(), channel, arguments, options));
        session.channel_success(id)
    }
}

impl Handler for Connection {
    type Error = russh::Error;

    async fn auth_none(&mut self, _user: &str) -> Result<Auth, Self::Error> {
        Ok(Auth::Accept)
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        self.waiting.insert(channel.id(), (channel, ProcessOptions::default()));
        reply.accept().await;
        Ok(())
    }

    async fn channel_close(&mut self, id: ChannelId, _: &mut Session) -> Result<(), Self::Error> {
        self.waiting.remove(&id);
        Ok(())
    }

    async fn pty_request(
        &mut self,
        id: ChannelId,
        term: &str,
        columns: u32,
        rows: u32,
        _pixel_width: u32,
        _pixel_height: u32,
        _modes: &[(Pty, u32)],
        session: &mut Session,
    ) -> Result<(), Self::Error> {
        let Some((_, options)) = self.waiting.get_mut(&id) else { return session.channel_failure(id) };
        options.terminal = Some(channels::terminal_size(columns, rows));
        options.env.extend((!term.is_empty()).then(|| format!("TERM={term}")));
        session.channel_success(id)
    }

    async fn env_request(
        &mut self,
        id: ChannelId,
        name: &str,
        value: &str,
        session: &mut Session,
    ) -> Result<(), Self::Error> {
        // Clients send their locale unasked, and few images have it.
        let is_locale = name == "LANG" || name.starts_with("LC_");
        let Some((_, options)) = self.waiting.get_mut(&id).filter(|_| !is_locale) else {
            return session.channel_failure(id);
        };
        options.env.push(format!("{name}={value}"));
        session.channel_success(id)
    }

    async fn shell_request(&mut self, id: ChannelId, session: &mut Session) -> Result<(), Self::Error> {
        self.start(id, &["shell"], session)
    }

    async fn exec_request(&mut self, id: ChannelId, command: &[u8], session: &mut Session) -> Result<(), Self::Error> {
        match str::from_utf8(command) {
            Ok(command) => self.start(id, &["shell", command], session),
            Err(_) => session.channel_failure(id),
        }
    }

    async fn subsystem_request(&mut self, id: ChannelId, name: &str, session: &mut Session) -> Result<(), Self::Error> {
        if name == "sftp" { self.start(id, &["sftp"], session) } else { session.channel_failure(id) }
    }

    async fn x11_request(
        &mut self,
        id: ChannelId,
        _: bool,
        _: &str,
        _: &str,
        _: u32,
        session: &mut Session,
    ) -> Result<(), Self::Error> {
        session.channel_failure(id)
    }

    async fn channel_open_direct_tcpip(
        &mut self,
        channel: Channel<Msg>,
        host: &str,
        port: u32,
        _client_address: &str,
        _client_port: u32,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        let container = self.container.clone();
        match u16::try_from(port) {
            Ok(port) if ["localhost", "127.0.0.1", "::1"].contains(&host) => {
                tokio::spawn(channels::forward_local(container, channel, reply, port));
            }
            Ok(port) => {
                tokio::spawn(channels::forward_from_inside(
                    container,
                    channel,
                    reply,
                    vec![host.to_owned(), port.to_string()],
                ));
            }
            Err(_) => reply.reject(ChannelOpenFailure::ConnectFailed).await,
        }
        Ok(())
    }

    async fn channel_open_direct_streamlocal(
        &mut self,
        channel: Channel<Msg>,
        path: &str,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        tokio::spawn(channels::forward_from_inside(self.container.clone(), channel, reply, vec![path.to_owned()]));
        Ok(())
    }
}
