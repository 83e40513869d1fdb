//! `hoist checkpoint`

use hoist_args::checkpoint::{CheckpointCommand, CheckpointCreateArgs, CheckpointLsArgs, CheckpointRmArgs};
use hoist_cli_base::{CommandResult, Context, Exit, client::path_segment, failure::Failure};
use hoist_docker::dto::checkpoint::CreateCheckpointBody;
use hoist_docker::dto::container::CheckpointListEntry;

use crate::container::{hints, path};

/// Runs a checkpoint command.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: CheckpointCommand) -> CommandResult {
    match command {
        CheckpointCommand::Create(args) => create(cx, args).await,
        CheckpointCommand::Ls(args) => ls(cx, args).await,
        CheckpointCommand::Rm(args) => rm(cx, args).await,
    }
}

/// Returns a directory as an absolute path, which the daemon requires.
pub fn directory(dir: Option<String>) -> Result<Option<String>, Failure> {
    let Some(dir) = dir.filter(|dir| !dir.is_empty()) else { return Ok(None) };
    let whole = std::path::absolute(&dir).map_err(|error| Failure::new(format!("--checkpoint-dir {dir}: {error}")))?;
    Ok(Some(whole.to_string_lossy().into_owned()))
}

async fn create(cx: &Context, args: CheckpointCreateArgs) -> CommandResult {
    let body = CreateCheckpointBody {
        id: args.checkpoint.clone(),
        dir: directory(args.checkpoint_dir)?.unwrap_or_default(),
        exit: !args.leave_running,
    };
    if let Err(err) = cx.client.post(path(&args.container, "checkpoints")).json(&body)?.done().await {
        return Err(hints::containers(cx, err.into(), &args.container).await);
    }
    cx.printer.line(args.checkpoint)?;
    Ok(Exit::OK)
}

async fn ls(cx: &Context, args: CheckpointLsArgs) -> CommandResult {
    let request = cx.client.get(path(&args.container, "checkpoints"));
    let found: Vec<CheckpointListEntry> = match request.query_opt("dir", directory(args.checkpoint_dir)?).answer().await
    {
        Ok(found) => found,
        Err(err) => return Err(hints::containers(cx, err.into(), &args.container).await),
    };
    cx.printer.line("CHECKPOINT NAME")?;
    for checkpoint in found {
        cx.printer.line(checkpoint.name)?;
    }
    Ok(Exit::OK)
}

async fn rm(cx: &Context, args: CheckpointRmArgs) -> CommandResult {
    let what = format!("checkpoints/{}", path_segment(&args.checkpoint));
    let request = cx.client.delete(path(&args.container, &what));
    match request.query_opt("dir", directory(args.checkpoint_dir)?).done().await {
        Ok(()) => Ok(Exit::OK),
        Err(err) => Err(hints::containers(cx, err.into(), &args.container).await),
    }
}
