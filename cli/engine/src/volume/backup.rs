//! `hoist backup`

use std::collections::BTreeMap;

use hoist_args::backup::{BackupCommand, BackupLsArgs, BackupRestoreArgs, TargetAddArgs, TargetCommand};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    each::each,
    failure::Failure,
    format::{ListLayout, ListRow, time},
};
use hoist_proto::{
    clock::Timestamp,
    spec::{AddedBackupTarget, BackupSummary, BackupTarget, NewBackupTarget, RestoreOptions, SecretText},
};

use super::transfer::follow;

const TARGETS_PATH: &str = "/hoist/v1/backup-targets";
const TARGET_LIST: ListLayout<'_> = ListLayout {
    headings: &[("Name", "NAME"), ("Address", "ADDRESS")],
    columns: "{{.Name}}\t{{.Address}}",
    quiet: "{{.Name}}",
    may_drop: &[],
};
const BACKUP_LIST: ListLayout<'_> = ListLayout {
    headings: &[("ID", "ID"), ("Volume", "VOLUME"), ("Time", "TIME"), ("Target", "TARGET"), ("Content", "CONTENT")],
    columns: "{{.ID}}\t{{.Volume}}\t{{.Time}}\t{{.Target}}\t{{.Content}}",
    quiet: "{{.ID}}",
    may_drop: &[],
};

fn target_path(name: &str) -> String {
    format!("{TARGETS_PATH}/{}", path_segment(name))
}

async fn targets(cx: &Context) -> Result<BTreeMap<String, String>, Failure> {
    Ok(cx.client.get(TARGETS_PATH).read().await?)
}

#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: BackupCommand) -> CommandResult {
    match command {
        BackupCommand::Target { command: TargetCommand::Add(args) } => add_target(cx, args).await,
        BackupCommand::Target { command: TargetCommand::Ls(args) } => {
            let rows = targets(cx)
                .await?
                .into_iter()
                .map(|(name, address)| ListRow::new().set("Name", name).set("Address", address));
            TARGET_LIST.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows.collect())?;
            Ok(Exit::OK)
        }
        BackupCommand::Target { command: TargetCommand::Rm(args) } => {
            each(cx, &args.names, |name| async move {
                cx.client.delete(target_path(name)).done().await?;
                Ok(name.to_owned())
            })
            .await
        }
        BackupCommand::Run(args) => {
            let request =
                cx.client.post(format!("/hoist/v1/backups/{}", path_segment(&args.volume))).query_opt("to", args.to);
            follow(cx, "backup", &args.volume, request.lines().await?).await
        }
        BackupCommand::Ls(args) => ls(cx, args).await,
        BackupCommand::Check(args) => {
            let names = if args.names.is_empty() { targets(cx).await?.into_keys().collect() } else { args.names };
            if names.is_empty() {
                return Err(Failure::new("there is no backup target to check").hint("hoist backup target add adds one"));
            }
            each(cx, &names, |name| async move {
                cx.printer.say(format!("Reading all data of {name}"));
                cx.client.post(format!("{}/check", target_path(name))).done().await?;
                Ok(name.to_owned())
            })
            .await
        }
        BackupCommand::Restore(args) => restore(cx, args).await,
    }
}

async fn add_target(cx: &Context, args: TargetAddArgs) -> CommandResult {
    let key = args
        .key_stdin
        .then(hoist_toolbox::text_file::read_stdin)
        .transpose()?
        .map(|key| SecretText(key.trim().to_owned()));
    let variables = BackupTarget::VARIABLES.iter().filter(|_| args.address.starts_with("s3"));
    let variables =
        variables.filter_map(|name| Some(((*name).to_owned(), SecretText(std::env::var(name).ok()?)))).collect();
    let request =
        cx.client.put(target_path(&args.name)).json(&NewBackupTarget { address: args.address, key, variables })?;
    let added: AddedBackupTarget = request.read().await.map_err(|error| match args.key_stdin {
        true => Failure::from(error),
        false => Failure::from(error).hint("if the repository exists, give its key with --key-stdin"),
    })?;
    added.warnings.iter().for_each(|warning| cx.printer.warn(warning));
    if let Some(key) = added.key {
        cx.printer
            .say("Store this key outside the cluster. It is not shown again, and no backup can be read without it.");
        cx.printer.line(key.0)?;
    }
    Ok(Exit::OK)
}

async fn ls(cx: &Context, args: BackupLsArgs) -> CommandResult {
    let request = cx.client.get("/hoist/v1/backups").query_opt("volume", args.volume).query_opt("target", args.from);
    let row = |backup: BackupSummary| {
        ListRow::new()
            .set("ID", format!("{:.8}", backup.id))
            .set("Volume", backup.volume)
            .set("Time", time::rfc3339(backup.time.as_second()))
            .set("Target", backup.target)
            .set("Content", if backup.is_dump { "dump" } else { "files" })
    };
    let rows = request.read::<Vec<BackupSummary>>().await?.into_iter().map(row).collect();
    BACKUP_LIST.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
    Ok(Exit::OK)
}

async fn restore(cx: &Context, args: BackupRestoreArgs) -> CommandResult {
    let timestamp = |text: String| {
        let seconds = time::parse("at", &text)?.split('.').next().and_then(|seconds| seconds.parse().ok());
        seconds
            .and_then(|seconds| Timestamp::from_second(seconds).ok())
            .ok_or_else(|| Failure::usage(format!("--at: {text} is out of range")))
    };
    let options =
        RestoreOptions { at: args.at.map(timestamp).transpose()?, from: args.from, name: args.name, node: args.node };
    let request = cx.client.post(format!("/hoist/v1/backups/{}/restore", path_segment(&args.volume))).json(&options)?;
    follow(cx, "restore", options.name.as_ref().unwrap_or(&args.volume), request.lines().await?).await
}
