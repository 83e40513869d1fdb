//! `hoist node update`

use std::time::Duration;

use hoist_args::node::UpdateArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    failure::Failure,
    progress::{Mode, ProgressBoard, ProgressStatus},
};
use hoist_proto::spec::ActiveTask;

use super::{change, data_on, get};

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Changes a node.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: UpdateArgs) -> CommandResult {
    let drains = args.availability.as_deref().is_some_and(|word| word.eq_ignore_ascii_case("drain"));
    if args.wait && !drains {
        return Err(Failure::usage("--wait requires --availability drain"));
    }
    // List the tasks before the drain stops them. Older daemons do not have this route.
    let tasks = if drains { active_tasks(cx, &args.node).await.unwrap_or_default() } else { Vec::new() };
    change(cx, &args.node, |spec| {
        if let Some(word) = &args.availability {
            spec.availability.clone_from(word);
        }
        if let Some(role) = &args.role {
            spec.role.clone_from(role);
        }
        for label in &args.label_add {
            let (key, value) = label.split_once('=').unwrap_or((label, ""));
            spec.labels.insert(key.into(), value.into());
        }
        for key in &args.label_rm {
            if spec.labels.remove(key).is_none() {
                return Err(Failure::new(format!("key {key} doesn't exist in node's labels")));
            }
        }
        Ok(())
    })
    .await?;
    for ActiveTask { name, cannot_move } in tasks {
        if let Some(why) = cannot_move {
            cx.printer.warn(format!("{name} is stopped and cannot move to another node: {why}"));
        }
    }
    if drains {
        for session in data_on(cx, &args.node).await.sessions {
            cx.printer.warn(format!("the files of session {session} stay on this node until it starts on another one"));
        }
    }
    if args.wait {
        wait_until_empty(cx, &args.node).await?;
    }
    cx.printer.line(&args.node)?;
    Ok(Exit::OK)
}

async fn active_tasks(cx: &Context, node: &str) -> Result<Vec<ActiveTask>, Failure> {
    Ok(cx.client.get(format!("/hoist/v1/nodes/{}/tasks", path_segment(node))).read().await?)
}

async fn wait_until_empty(cx: &Context, node: &str) -> Result<(), Failure> {
    let mut board = ProgressBoard::new(cx.printer, Mode::Auto, "Draining");
    let result = async {
        loop {
            let left = active_tasks(cx, node).await?.len();
            board.set(
                node,
                node,
                &format!("tasks left: {left}"),
                if left == 0 { ProgressStatus::Done } else { ProgressStatus::Working },
                None,
            );
            if left == 0 {
                return Ok(());
            }
            if get(cx, node).await?.status.state == "down" {
                return Err(Failure::new(format!("node {node} is down, so its tasks may still be running")));
            }
            board.tick();
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }
    .await;
    board.finish();
    result
}
