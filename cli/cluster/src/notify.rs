//! `hoist notify`

use std::collections::BTreeSet;

use hoist_args::notify::{NotifyAddArgs, NotifyCommand, NotifyLsArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    each::each,
    failure::Failure,
    format::{ListLayout, ListRow},
};
use hoist_proto::spec::{ChannelSpec, ChannelSummary, MessageFormat, SecretAddress, Topic};
use hoist_toolbox::json;

const CHANNEL_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("Name", "NAME"),
        ("Format", "FORMAT"),
        ("Host", "HOST"),
        ("Topics", "TOPICS"),
        ("Heartbeat", "HEARTBEAT"),
        ("Undelivered", "UNDELIVERED"),
        ("Error", "ERROR"),
    ],
    columns: "{{.Name}}\t{{.Format}}\t{{.Host}}\t{{.Topics}}\t{{.Undelivered}}\t{{.Error}}",
    quiet: "{{.Name}}",
    may_drop: &["Format", "Topics"],
};
const DEFAULT_TOPICS: [Topic; 6] =
    [Topic::Failed, Topic::Node, Topic::Backup, Topic::Certificate, Topic::Disk, Topic::Update];

fn path(name: &str) -> String {
    format!("/hoist/v1/notifications/{}", path_segment(name))
}

#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: NotifyCommand) -> CommandResult {
    match command {
        NotifyCommand::Add(args) => add(cx, args).await,
        NotifyCommand::Ls(args) => ls(cx, &args).await,
        NotifyCommand::Rm(args) => {
            each(cx, &args.names, |name| async move {
                cx.client.delete(path(name)).done().await?;
                Ok(name.to_owned())
            })
            .await
        }
        NotifyCommand::Test(args) => {
            each(cx, &args.names, |name| async move {
                cx.client.post(format!("{}/test", path(name))).done().await?;
                Ok(name.to_owned())
            })
            .await
        }
    }
}

async fn add(cx: &Context, args: NotifyAddArgs) -> CommandResult {
    let address = if args.address == "-" { hoist_toolbox::text_file::read_stdin()? } else { args.address };
    let address = SecretAddress(address.trim().to_owned());
    // The values of the flags are the names that the API uses.
    let format = json::from_value::<Option<MessageFormat>>(&args.format.into())?.unwrap_or_else(|| format_of(&address));
    let mut topics: BTreeSet<Topic> = json::from_value(&args.on.into())?;
    if topics.is_empty() {
        topics.extend(DEFAULT_TOPICS);
    }
    let spec = ChannelSpec { address, format, topics, heartbeat: args.heartbeat.map(SecretAddress) };
    cx.client.put(path(&args.name)).json(&spec)?.done().await?;
    cx.printer.line(&args.name)?;
    Ok(Exit::OK)
}

fn format_of(address: &SecretAddress) -> MessageFormat {
    match address.authority() {
        _ if address.mailbox().is_some() => MessageFormat::Mail,
        Some("hooks.slack.com") => MessageFormat::Slack,
        Some(host) if host.starts_with("ntfy.") => MessageFormat::Ntfy,
        _ => MessageFormat::Json,
    }
}

async fn ls(cx: &Context, args: &NotifyLsArgs) -> CommandResult {
    let channels: Vec<ChannelSummary> = cx.client.get("/hoist/v1/notifications").read().await?;
    let rows = channels.into_iter().map(row).collect::<Result<_, _>>()?;
    CHANNEL_LIST.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
    Ok(Exit::OK)
}

fn row(channel: ChannelSummary) -> Result<ListRow, Failure> {
    let topics: Vec<String> = json::from_value(&json::to_value(&channel.topics)?)?;
    Ok(ListRow::new()
        .set("Name", channel.name)
        .set("Format", json::to_value(&channel.format)?)
        .set("Host", channel.host)
        .set("Topics", topics.join(","))
        .set("Heartbeat", channel.has_heartbeat)
        .set("Undelivered", json::to_value(&channel.undelivered)?)
        .set("Error", channel.error.unwrap_or_default()))
}
