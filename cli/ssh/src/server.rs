//! The SSH server for one connection.

use std::{collections::HashMap, sync::Arc};

use hoist_cli_base::{failure::Failure, printer::Printer};
use hoist_proto::spec::SessionHostKey;
use russh::{
    Channel, ChannelId, ChannelOpenFailure, Pty,
    keys::Certificate,
    server::{Auth, ChannelOpenHandle, Handler, Msg, Session, VerifiedPublicKey, run_stream},
};

use crate::{
    algorithms, channels,
    container::{ProcessOptions, SessionContainer},
    listeners::{ListenAddress, Listener},
    stdio::{self, StandardStreams},
};

/// The variables that describe the connection, with their values for a client on this machine. Bash only reads
/// `~/.bashrc` for a command if it has the first.
const CONNECTION_VARIABLES: [(&str, &str); 2] =
    [("SSH_CLIENT", "127.0.0.1 0 22"), ("SSH_CONNECTION", "127.0.0.1 0 127.0.0.1 22")];

/// The session that a client logs in to.
pub struct SshLogin {
    pub container: SessionContainer,
    pub host_key: SessionHostKey,
    /// Clients send their locale unasked, and few images have it.
    pub accepts_locale: bool,
    /// For the reasons of refusals, which SSH cannot carry.
    pub printer: Printer,
}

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
    pub async fn serve(self, login: SshLogin) -> Result<(), Failure> {
        let config = algorithms::server_config(&login.host_key);
        let connection = Connection { login, waiting: HashMap::new(), listeners: HashMap::new() };

        match async { run_stream(Arc::new(config), self.0, connection).await?.await }.await {
            // Clients often just close their end.
            Ok(()) | Err(russh::Error::IO(_) | russh::Error::Disconnect) => Ok(()),
            Err(error) => Err(Failure::new(format!("the SSH connection has failed: {error}"))),
        }
    }
}

struct Connection {
    login: SshLogin,
    /// The channels that have no process yet.
    waiting: HashMap<ChannelId, (Channel<Msg>, ProcessOptions)>,
    listeners: HashMap<ListenAddress, Listener>,
}

impl Connection {
    fn start(&mut self, id: ChannelId, arguments: &[&str], session: &mut Session) -> Result<(), russh::Error> {
        let Some((channel, mut options)) = self.waiting.remove(&id) else { return session.channel_failure(id) };

        for (name, local) in CONNECTION_VARIABLES {
            options.env.push(format!("{name}={}", std::env::var(name).as_deref().unwrap_or(local)));
        }
        if let Some(agent) = self.listeners.get(&ListenAddress::Agent) {
            options.env.push(format!("SSH_AUTH_SOCK={}", agent.bound));
        }

        let arguments = arguments.iter().map(|word| (*word).to_owned()).collect();
        tokio::spawn(channels::run_process(self.login.container.clone(), channel, arguments, options));
        session.channel_success(id)
    }

    /// Returns the address on which the session now listens.
    async fn listen(&mut self, wanted: ListenAddress, session: &mut Session) -> Option<ListenAddress> {
        let printer = self.login.printer;
        let opened = Listener::open(self.login.container.clone(), wanted.clone(), session.handle(), printer).await;
        let listener =
            opened.inspect_err(|failure| printer.warn(format!("cannot forward {wanted}: {failure}"))).ok()?;

        let address = listener.address.clone();
        self.listeners.insert(address.clone(), listener);
        Some(address)
    }

    async fn stop_listening(&mut self, address: ListenAddress) -> bool {
        let Some(listener) = self.listeners.remove(&address) else { return false };
        listener.close().await;
        true
    }
}

impl Handler for Connection {
    type Error = russh::Error;

    async fn auth_none(&mut self, _user: &str) -> Result<Auth, Self::Error> {
        Ok(Auth::Accept)
    }

    async fn auth_publickey(&mut self, _user: &str, _: VerifiedPublicKey<'_>) -> Result<Auth, Self::Error> {
        Ok(Auth::Accept)
    }

    async fn auth_openssh_certificate(&mut self, _user: &str, _: &Certificate) -> Result<Auth, Self::Error> {
        Ok(Auth::Accept)
    }

    async fn auth_password(&mut self, _user: &str, _password: &str) -> Result<Auth, Self::Error> {
        Ok(Auth::Accept)
    }

    async fn agent_request(&mut self, _: ChannelId, session: &mut Session) -> Result<bool, Self::Error> {
        let is_forwarded = self.listeners.contains_key(&ListenAddress::Agent);
        Ok(is_forwarded || self.listen(ListenAddress::Agent, session).await.is_some())
    }

    async fn tcpip_forward(&mut self, host: &str, port: &mut u32, session: &mut Session) -> Result<bool, Self::Error> {
        let wanted = ListenAddress::Port { host: host.to_owned(), port: *port };
        let Some(ListenAddress::Port { port: bound, .. }) = self.listen(wanted, session).await else {
            return Ok(false);
        };

        *port = bound;
        Ok(true)
    }

    async fn cancel_tcpip_forward(&mut self, host: &str, port: u32, _: &mut Session) -> Result<bool, Self::Error> {
        Ok(self.stop_listening(ListenAddress::Port { host: host.to_owned(), port }).await)
    }

    async fn streamlocal_forward(&mut self, path: &str, session: &mut Session) -> Result<bool, Self::Error> {
        Ok(self.listen(ListenAddress::Socket(path.to_owned()), session).await.is_some())
    }

    async fn cancel_streamlocal_forward(&mut self, path: &str, _: &mut Session) -> Result<bool, Self::Error> {
        Ok(self.stop_listening(ListenAddress::Socket(path.to_owned())).await)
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
        let is_locale = name == "LANG" || name.starts_with("LC_");
        let Some((_, options)) = self.waiting.get_mut(&id).filter(|_| self.login.accepts_locale || !is_locale) else {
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
        let container = self.login.container.clone();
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
        tokio::spawn(channels::forward_from_inside(
            self.login.container.clone(),
            channel,
            reply,
            vec![path.to_owned()],
        ));
        Ok(())
    }
}
