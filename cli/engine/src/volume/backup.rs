//! `hoist backup`

use hoist_args::backup::{BackupCommand, BackupLsArgs, BackupPsArgs, BackupRestoreArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    each::each,
    failure::Failure,
    format::{ListLayout, ListRow, time},
};
use hoist_docker::dto::volume::BackupListResponse;
use hoist_proto::{
    clock::Timestamp,
    spec::{BackupJobSummary, BackupList, BackupSummary, DrillPolicy, RestoreOptions, VolumeProgress},
    unit::format_bytes,
};

use super::{backup_target, transfer::follow};

const BACKUP_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("ID", "ID"),
        ("Volume", "VOLUME"),
        ("Time", "TIME"),
        ("Target", "TARGET"),
        ("Content", "CONTENT"),
        ("Size", "SIZE"),
        ("Node", "NODE"),
        ("Origin", "ORIGIN"),
        ("State", "STATE"),
    ],
    columns: "{{.ID}}\t{{.Volume}}\t{{.Time}}\t{{.Target}}\t{{.Content}}\t{{.Size}}\t{{.Node}}\t{{.Origin}}\t{{.State}}",
    quiet: "{{.ID}}",
    may_drop: &["Content", "Node", "Target"],
};
const JOB_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("ID", "ID"),
        ("Kind", "KIND"),
        ("Subject", "SUBJECT"),
        ("Started", "STARTED"),
        ("State", "STATE"),
        ("Detail", "DETAIL"),
    ],
    columns: "{{.ID}}\t{{.Kind}}\t{{.Subject}}\t{{.Started}}\t{{.State}}\t{{.Detail}}",
    quiet: "{{.ID}}",
    may_drop: &[],
};

/// The name of a directory has slashes.
fn one_segment(name: &str) -> String {
    hoist_toolbox::percent_encode(name, b"-._~")
}

fn backups_path(name: &str) -> String {
    format!("/hoist/v1/backups/{}", one_segment(name))
}

#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: BackupCommand) -> CommandResult {
    match command {
        BackupCommand::Target { command } => backup_target::run(cx, command).await,
        BackupCommand::Check(args) => backup_target::check(cx, args).await,
        BackupCommand::Run(args) => {
            let request =
                cx.client.post(backups_path(&args.volume)).query_opt("to", args.to).flag("accept", args.accept);
            follow(cx, "backup", &args.volume, request.lines()).await
        }
        BackupCommand::Ls(args) => ls(cx, args).await,
        BackupCommand::Restore(args) => restore(cx, args).await,
        BackupCommand::Drill(args) => {
            let settings = DrillPolicy { cron: None, command: args.command, timeout: args.timeout };
            let request = cx.client.post(format!("{}/drill", backups_path(&args.service))).json(&settings)?;
            follow(cx, "drill", &args.service, request.lines()).await
        }
        BackupCommand::Ps(args) => ps(cx, args).await,
        BackupCommand::Cancel(args) => {
            each(cx, &args.names, |name| async move {
                cx.client.post(format!("/hoist/v1/backup-jobs/{}/cancel", one_segment(name))).done().await?;
                Ok(name.to_owned())
            })
            .await
        }
    }
}

async fn ls(cx: &Context, args: BackupLsArgs) -> CommandResult {
    let request = cx.client.get("/hoist/v1/backups").query_opt("volume", args.volume).query_opt("target", args.from);
    let listed = match request.flag("warnings", true).read().await? {
        BackupListResponse::Plain(backups) => BackupList { backups, warnings: Vec::new() },
        BackupListResponse::WithWarnings(listed) => listed,
    };

    let row = |backup: BackupSummary| {
        let origin = if backup.is_own { format!("{} (own)", backup.origin) } else { backup.origin };
        ListRow::new()
            .set("ID", format!("{:.8}", backup.id))
            .set("Volume", backup.volume)
            .set("Time", time::rfc3339(backup.time.as_second()))
            .set("Target", backup.target)
            .set("Content", if backup.is_dump { "dump" } else { "files" })
            .set("Size", backup.bytes.map(format_bytes).unwrap_or_default())
            .set("Node", backup.node)
            .set("Origin", origin.trim_start())
            .set("State", backup.state.to_string())
    };
    BACKUP_LIST.print(
        cx.printer,
        args.format.format.as_deref(),
        args.quiet,
        false,
        listed.backups.into_iter().map(row).collect(),
    )?;

    listed.warnings.iter().for_each(|warning| cx.printer.warn(warning));
    Ok(Exit::OK)
}

async fn ps(cx: &Context, args: BackupPsArgs) -> CommandResult {
    let mut jobs: Vec<BackupJobSummary> = cx.client.get("/hoist/v1/backup-jobs").read().await?;
    jobs.retain(|job| args.all || !job.phase.is_final());

    let row = |job: BackupJobSummary| {
        let VolumeProgress { state, done, total } = job.progress;
        let detail = match total {
            0 => job.message.replace(char::is_control, " "),
            _ => format!("{} of {}", format_bytes(done), format_bytes(total)),
        };
        ListRow::new()
            .set("ID", job.id.short())
            .set("Kind", job.kind)
            .set("Subject", job.subject)
            .set("Started", time::ago(job.created.as_second()))
            .set("State", state)
            .set("Detail", detail)
    };
    JOB_LIST.print(
        cx.printer,
        args.format.format.as_deref(),
        args.quiet,
        false,
        jobs.into_iter().map(row).collect(),
    )?;
    Ok(Exit::OK)
}

async fn restore(cx: &Context, args: BackupRestoreArgs) -> CommandResult {
    let timestamp = |text: String| {
        let seconds = time::parse("at", &text)?.split('.').next().and_then(|seconds| seconds.parse().ok());
        seconds
            .and_then(|seconds| Timestamp::from_second(seconds).ok())
            .ok_or_else(|| Failure::usage(format!("--at: {text} is out of range")))
    };
    let BackupRestoreArgs { volume, at, name, from, node, origin, only, salvage, restart } = args;
    let options =
        RestoreOptions { at: at.map(timestamp).transpose()?, from, name, node, origin, only, salvage, restart };

    let request = cx.client.post(format!("{}/restore", backups_path(&volume))).json(&options)?;
    follow(cx, "restore", options.name.as_ref().unwrap_or(&volume), request.lines()).await
}
