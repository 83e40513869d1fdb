//! Delivers the messages of the outbox, in order for each recipient, and sends the heartbeats.
//!
//! A message leaves the outbox after its delivery. If the leader fails between the two, it is sent again, with its id.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    process::Stdio,
    time::Duration,
};

use futures_util::future::join_all;
use hoist_proto::spec::{
    Automation, ChannelSpec, MessageFormat, MessageKind, OutgoingMessage, Recipient, SecretAddress,
};
use hoist_toolbox::chain;
use jiff::SignedDuration;
use reqwest::{Method, RequestBuilder, header};
use tokio::{io::AsyncWriteExt, process::Command, time::Instant};

use super::format::WordedMessage;
use crate::Leader;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);
/// A message that could not be delivered for this long is dropped.
const MESSAGE_LIFETIME: SignedDuration = SignedDuration::from_hours(24);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The daemon's `PATH` may lack the second one's directory.
const SENDMAIL_PROGRAMS: [&str; 2] = ["sendmail", "/usr/sbin/sendmail"];

/// Why a delivery has failed. It never contains the address.
#[derive(Debug, thiserror::Error)]
enum DeliveryError {
    #[error("no answer within ten seconds")]
    Timeout,
    #[error("the server has answered {0}")]
    Status(reqwest::StatusCode),
    #[error("the leader has no sendmail program")]
    NoSendmail,
    #[error("sendmail has failed: {0}")]
    Sendmail(String),
    #[error(transparent)]
    Request(reqwest::Error),
    #[error(transparent)]
    Client(#[from] hoist_image::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A message whose delivery has failed.
struct Retry {
    at: Instant,
    delay: Duration,
}

pub(super) async fn run(leader: &Leader) {
    tokio::join!(empty_outbox(leader), send_heartbeats(leader));
}

async fn empty_outbox(leader: &Leader) {
    let mut retries: BTreeMap<Recipient, Retry> = BTreeMap::new();
    // Messages that were delivered while the log could not be written.
    let mut delivered: BTreeSet<String> = BTreeSet::new();
    loop {
        leader.wait_for(|automation: &Automation| !automation.outbox.is_empty()).await;
        let Some(automation) = leader.view(|tables| tables.automation().cloned()) else { continue };
        // A channel has no error after it was changed, or while it is tested.
        retries.retain(|to, _| match to {
            Recipient::Channel(name) => automation.channels.get(name).is_some_and(|channel| channel.error.is_some()),
            Recipient::Mailbox(_) => automation.outbox.iter().any(|message| message.to == *to),
        });
        let mut due: BTreeMap<&Recipient, &OutgoingMessage> = BTreeMap::new();
        for message in automation.outbox.iter().filter(|message| !delivered.contains(&message.id)) {
            due.entry(&message.to).or_insert(message);
        }
        due.retain(|to, _| retries.get(*to).is_none_or(|retry| retry.at <= Instant::now()));
        let results = join_all(due.values().map(|message| deliver(leader, &automation, message))).await;
        let mut errors = BTreeMap::new();
        for (message, result) in due.values().zip(results) {
            let earlier = retries.remove(&message.to);
            if let Err(error) = &result {
                tracing::warn!(to = ?message.to, error = chain(error), "cannot deliver a notification");
                let delay = earlier.map_or(FIRST_RETRY_DELAY, |retry| (retry.delay * 2).min(MAX_RETRY_DELAY));
                retries.insert(message.to.clone(), Retry { at: Instant::now() + delay, delay });
            }
            // Mail of jobs would fill the outbox of a cluster that cannot send any.
            if matches!((&result, &message.to), (Ok(()), _) | (Err(DeliveryError::NoSendmail), Recipient::Mailbox(_))) {
                delivered.insert(message.id.clone());
            }
            if let Recipient::Channel(name) = &message.to {
                errors.insert(name, result.err().map(|error| chain(&error)));
            }
        }
        let now = leader.now();
        let written = leader.control.change_automation(|automation| {
            let is_pending = |message: &OutgoingMessage| now.duration_since(message.at) < MESSAGE_LIFETIME;
            automation.outbox.retain(|message| !delivered.contains(&message.id) && is_pending(message));
            for (name, channel) in &mut automation.channels {
                errors.get(name).into_iter().for_each(|error| channel.error.clone_from(error));
            }
        });
        if written.await.is_err() || std::mem::take(&mut delivered).is_empty() {
            tokio::time::sleep(IDLE_INTERVAL).await;
        }
    }
}

async fn deliver(leader: &Leader, automation: &Automation, message: &OutgoingMessage) -> Result<(), DeliveryError> {
    let worded = WordedMessage::new(message);
    let sending = async {
        let ChannelSpec { address, format, .. } = match &message.to {
            Recipient::Mailbox(to) => return send_mail(to, &worded).await,
            Recipient::Channel(name) => match automation.channels.get(name) {
                Some(channel) => &channel.spec,
                None => return Ok(()),
            },
        };
        let post = || request(leader, Method::POST, address).map(|post| post.header("idempotency-key", &message.id));
        match format {
            MessageFormat::Mail => send_mail(address.mailbox().unwrap_or_default(), &worded).await,
            MessageFormat::Json => send(post()?.json(&worded)).await,
            MessageFormat::Slack => send(post()?.json(&worded.slack())).await,
            MessageFormat::Ntfy => {
                let priority = if worded.kind == MessageKind::Problem { "high" } else { "default" };
                let post = post()?.header("title", "Hoist").header("priority", priority);
                send(post.header(header::CONTENT_TYPE, "text/plain; charset=utf-8").body(worded.plain())).await
            }
        }
    };
    tokio::time::timeout(DELIVERY_TIMEOUT, sending).await.unwrap_or(Err(DeliveryError::Timeout))
}

fn request(leader: &Leader, method: Method, address: &SecretAddress) -> Result<RequestBuilder, DeliveryError> {
    let client = leader.state.engine.images().http_client(address.authority().unwrap_or_default())?;
    Ok(client.request(method, &address.0).timeout(DELIVERY_TIMEOUT))
}

async fn send(request: RequestBuilder) -> Result<(), DeliveryError> {
    let status = request.send().await.map_err(|error| DeliveryError::Request(error.without_url()))?.status();
    if status.is_success() { Ok(()) } else { Err(DeliveryError::Status(status)) }
}

async fn send_mail(to: &str, worded: &WordedMessage<'_>) -> Result<(), DeliveryError> {
    let spawn = |program| {
        let mut command = Command::new(program);
        command.args(["-i", "--", to]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        Some(command.kill_on_drop(true).spawn())
            .filter(|spawned| !spawned.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound))
    };
    let mut sendmail = SENDMAIL_PROGRAMS.into_iter().find_map(spawn).ok_or(DeliveryError::NoSendmail)??;
    if let Some(mut input) = sendmail.stdin.take() {
        // If it has exited early, its status says why.
        let _ = input.write_all(worded.mail(to).as_bytes()).await;
    }
    let output = sendmail.wait_with_output().await?;
    let why =
        || String::from_utf8_lossy(&output.stderr).lines().next().map_or(output.status.to_string(), str::to_owned);
    if output.status.success() { Ok(()) } else { Err(DeliveryError::Sendmail(why())) }
}

async fn send_heartbeats(leader: &Leader) {
    let addresses = |automation: &Automation| -> Vec<(String, SecretAddress)> {
        let channels = automation.channels.iter();
        channels.filter_map(|(name, channel)| Some((name.clone(), channel.spec.heartbeat.clone()?))).collect()
    };
    loop {
        leader.wait_for(|automation: &Automation| !addresses(automation).is_empty()).await;
        let all = leader.view(|tables| tables.automation().map(|automation| addresses(automation))).unwrap_or_default();
        let beats = all.into_iter().map(|(channel, address)| async move {
            if let Err(error) = async { send(request(leader, Method::GET, &address)?).await }.await {
                tracing::warn!(channel, error = chain(&error), "cannot send the heartbeat");
            }
        });
        tokio::join!(join_all(beats), tokio::time::sleep(HEARTBEAT_INTERVAL));
    }
}
