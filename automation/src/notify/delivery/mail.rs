//! Delivers a message through an SMTP server, or through `sendmail`.

use std::{io, process::Stdio, time::Duration};

use hoist_proto::spec::{MailSettings, Receipt, SmtpLogin, SmtpServer, SmtpTls};
use hoist_toolbox::{chain, host_name};
use lettre::{
    address::Envelope,
    transport::smtp::{
        self,
        authentication::{Credentials, DEFAULT_MECHANISMS},
        client::{AsyncSmtpConnection, Certificate, CertificateStore, TlsParameters},
        extension::ClientId,
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    process::{Child, Command},
    time::timeout,
};

use super::{DeliveryError, WordedMessage};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(25);
/// Generous, because a mail that is interrupted may have been sent nevertheless.
const TRANSFER_TIMEOUT: Duration = Duration::from_mins(2);
/// For what follows the result: the answer to `QUIT`, and the rest of an error message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_STDERR_BYTES: u64 = 1024;
/// The daemon's `PATH` may lack the second one's directory.
const SENDMAIL_PROGRAMS: [&str; 2] = ["sendmail", "/usr/sbin/sendmail"];

/// Sends a mail. The recipient must have been checked.
pub(super) async fn send(
    settings: Option<&MailSettings>,
    to: &str,
    worded: &WordedMessage<'_>,
) -> Result<Receipt, DeliveryError> {
    let to = match settings.and_then(|settings| settings.domain.as_ref()) {
        Some(domain) if !to.contains('@') => format!("{to}@{domain}"),
        _ => to.to_owned(),
    };
    let sender = settings.map(|settings| settings.from.as_str());
    let from = sender.map_or_else(|| format!("hoist@{}", host_name()), str::to_owned);
    let mail = worded.mail(&from, &to);

    // Guessing the domain of a user's name could send their mail to a stranger.
    match settings.and_then(|settings| settings.server.as_ref()).filter(|_| to.contains('@')) {
        Some(server) => by_smtp(server, &from, &to, &mail).await?,
        None => by_sendmail(sender, &to, &mail).await?,
    }
    Ok(Receipt::Delivered)
}

async fn by_smtp(server: &SmtpServer, from: &str, to: &str, mail: &str) -> Result<(), DeliveryError> {
    let envelope = envelope(from, to).ok_or(DeliveryError::InvalidMailbox)?;

    let opening = async {
        let mut connection = connect(server).await.map_err(|error| DeliveryError::SmtpConnection(cause(&error)))?;
        if let Some(login) = &server.login {
            log_in(&mut connection, login).await?;
        }
        Ok::<_, DeliveryError>(connection)
    };
    let silent = |_| DeliveryError::SmtpConnection(DeliveryError::Timeout(CONNECT_TIMEOUT).to_string());
    let mut connection = timeout(CONNECT_TIMEOUT, opening).await.map_err(silent)??;

    let mail = mail.replace('\n', "\r\n");
    let sent = timeout(TRANSFER_TIMEOUT, connection.send(&envelope, mail.as_bytes())).await;
    sent.map_err(|_| DeliveryError::Timeout(TRANSFER_TIMEOUT))?.map_err(|error| DeliveryError::Smtp {
        code: error.status().map(u16::from),
        why: without_recipient(&chain(&error), to),
    })?;

    // The server has accepted the mail, however the connection ends.
    let _ = timeout(CLOSE_TIMEOUT, connection.quit()).await;
    Ok(())
}

/// Describes an error without the library's prefixes, such as "internal client error".
fn cause(error: &smtp::Error) -> String {
    match std::error::Error::source(error) {
        Some(source) if error.status().is_none() => source.downcast_ref().map_or_else(|| chain(source), cause),
        _ => chain(error),
    }
}

fn envelope(from: &str, to: &str) -> Option<Envelope> {
    Envelope::new(Some(from.parse().ok()?), vec![to.parse().ok()?]).ok()
}

fn without_recipient(error: &str, to: &str) -> String {
    if to.contains('@') { error.replace(to, "the recipient") } else { error.to_owned() }
}

async fn connect(server: &SmtpServer) -> Result<AsyncSmtpConnection, smtp::Error> {
    // Strict servers refuse a name without a domain, but accept the default, which is an address.
    let own_name = Some(host_name()).filter(|name| name.contains('.')).map(ClientId::Domain).unwrap_or_default();
    let address = (server.host.as_str(), server.port);
    let implicit = (server.tls == SmtpTls::Implicit).then(|| tls_parameters(server)).transpose()?;

    // A shorter limit for each of the host's addresses leaves time for the next one.
    let limit = Some(CONNECT_TIMEOUT / 3);
    let mut connection = AsyncSmtpConnection::connect_tokio1(address, limit, &own_name, implicit, None).await?;
    if server.tls == SmtpTls::Starttls {
        connection.starttls(tls_parameters(server)?, &own_name).await?;
    }
    Ok(connection)
}

fn tls_parameters(server: &SmtpServer) -> Result<TlsParameters, smtp::Error> {
    let mut builder = TlsParameters::builder(server.host.clone());
    if let Some(ca) = &server.ca {
        let authorities = Certificate::from_pem(ca.as_bytes())?;
        builder = builder.certificate_store(CertificateStore::None).add_root_certificate(authorities);
    }
    builder.build_rustls()
}

async fn log_in(connection: &mut AsyncSmtpConnection, login: &SmtpLogin) -> Result<(), DeliveryError> {
    let credentials = Credentials::new(login.user.clone(), login.password.0.clone());
    let Err(error) = connection.auth(DEFAULT_MECHANISMS, &credentials).await else { return Ok(()) };

    // The server's own text may quote the command, which contains the password.
    Err(DeliveryError::SmtpLogin(match error.status() {
        Some(code) => format!("it has answered {code}"),
        None if error.is_response() => "its answer is invalid".to_owned(),
        None => cause(&error),
    }))
}

async fn by_sendmail(sender: Option<&str>, to: &str, mail: &str) -> Result<(), DeliveryError> {
    let mut sendmail = start_sendmail(sender, to)?;

    // Only the exit counts: a process that delivers in the background may keep the pipe open.
    let stderr = sendmail.stderr.take();
    let complaint = tokio::spawn(timeout(TRANSFER_TIMEOUT, async move {
        let mut stderr = stderr?;
        let mut text = Vec::new();
        (&mut stderr).take(MAX_STDERR_BYTES).read_to_end(&mut text).await.ok()?;
        tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await.ok()?;
        String::from_utf8_lossy(&text).lines().next().map(str::to_owned)
    }));

    let exit = async {
        if let Some(mut input) = sendmail.stdin.take() {
            // If it has exited early, its status says why.
            let _ = input.write_all(mail.as_bytes()).await;
        }
        sendmail.wait().await.map_err(DeliveryError::SendmailStart)
    };
    let status =
        timeout(TRANSFER_TIMEOUT, exit).await.map_err(|_| DeliveryError::SendmailStopped(TRANSFER_TIMEOUT))??;
    if status.success() {
        return Ok(());
    }

    let why = match timeout(CLOSE_TIMEOUT, complaint).await {
        Ok(Ok(Ok(Some(line)))) => without_recipient(&line, to),
        _ => status.to_string(),
    };
    Err(DeliveryError::Sendmail { code: status.code(), why })
}

fn start_sendmail(sender: Option<&str>, to: &str) -> Result<Child, DeliveryError> {
    for program in SENDMAIL_PROGRAMS {
        let mut command = Command::new(program);
        command.args(sender.into_iter().flat_map(|sender| ["-f", sender])).args(["-i", "--", to]);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);

        match command.spawn() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            started => return started.map_err(DeliveryError::SendmailStart),
        }
    }
    Err(DeliveryError::NoSendmail)
}
