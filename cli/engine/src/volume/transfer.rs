//! `hoist volume move`, and the display of progress that it shares with backups.

use hoist_args::volume::MoveArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::{ClientError, JsonLines, path_segment},
    failure::Failure,
    progress::{Mode, ProgressBoard, ProgressStatus},
};
use hoist_proto::spec::{VolumeEvent, VolumeProgress};

const SILENT_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

#[hoist_toolbox::boxed(local)]
pub async fn move_to_node(cx: &Context, args: MoveArgs) -> CommandResult {
    if args.volume.contains('/') {
        return Err(Failure::new(format!("cannot move {}: only volumes can be moved, not directories", args.volume))
            .hint("copy the directory to the other node, then see \"hoist volume forget --help\""));
    }

    let request =
        cx.client.post(format!("/hoist/v1/volumes/{}/move", path_segment(&args.volume))).query("node", &args.node);
    follow(cx, "move", &format!("Volume {}", args.volume), request.lines()).await
}

/// Shows the progress of work on data in one row, and its outcome.
pub(super) async fn follow(
    cx: &Context,
    title: &str,
    row: &str,
    response: impl Future<Output = Result<JsonLines, ClientError>>,
) -> CommandResult {
    let mut response = std::pin::pin!(response);
    let mut events = match tokio::time::timeout(SILENT_WAIT, &mut response).await {
        Ok(events) => events?,
        Err(_) => {
            cx.printer.say(format!("Preparing the {title}"));
            response.await?
        }
    };

    let mut board = ProgressBoard::new(cx.printer, Mode::Auto, title);
    let outcome = loop {
        match events.next().await {
            Ok(Some(VolumeEvent::Progress(VolumeProgress { state, done, total }))) => {
                board.set(row, row, &state, ProgressStatus::Working, (total > 0).then_some((done.min(total), total)));
            }
            Ok(Some(VolumeEvent::Done { message, warnings })) => break Ok((message, warnings)),
            Ok(Some(VolumeEvent::Error { message })) => break Err(Failure::new(message)),
            Ok(None) | Err(_) => {
                break Err(Failure::new("lost the connection to the leader before the outcome was known"));
            }
        }
    };
    let (state, status) =
        if outcome.is_ok() { ("Done", ProgressStatus::Done) } else { ("Error", ProgressStatus::Failed) };
    board.set(row, row, state, status, None);
    board.finish();

    let (message, warnings) = outcome?;
    warnings.iter().for_each(|warning| cx.printer.warn(warning));
    cx.printer.line(message)?;
    Ok(Exit::OK)
}
