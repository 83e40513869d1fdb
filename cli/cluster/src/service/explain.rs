//! `hoist explain`

use hoist_args::service::ExplainArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    failure::Failure,
    format::{ApiObjectKind, inspect},
};
use hoist_proto::spec::{CandidateNode, TaskExplanation};
use hoist_proto::unit;

/// Explains why a task runs on its node, or why it is pending.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: ExplainArgs) -> CommandResult {
    let asked =
        cx.client.get(format!("/hoist/v1/tasks/{}/explain", path_segment(&args.task))).read::<TaskExplanation>().await;
    let found = match asked.map_err(Failure::from) {
        Err(failure) if failure.is_not_found() => return Err(hint(cx, failure, &args.task).await),
        other => other?,
    };
    if args.json {
        cx.printer.text(inspect::render(None, vec![(ApiObjectKind::Other, serde_json::to_value(found)?)])?)?;
        return Ok(Exit::OK);
    }
    cx.printer.text(text(&found))?;
    Ok(Exit::OK)
}

/// Suggests the right command if the name belongs to a job, as jobs and tasks are named alike.
async fn hint(cx: &Context, failure: Failure, name: &str) -> Failure {
    match cx.client.get(format!("/hoist/v1/jobs/{}", path_segment(name))).done().await {
        Ok(()) => Failure::new(format!("{name} is a job, not a task")).hint(format!("hoist job show {name}")),
        Err(_) => failure,
    }
}

fn text(found: &TaskExplanation) -> String {
    let TaskExplanation { task, placement, home } = found;
    let mut out =
        format!("{}.{} is {}, desired state {}", task.service_name, task.slot, task.status.state, task.desired);
    let message = &task.status.message;
    if !message.is_empty() {
        out.push_str(&format!(": {message}"));
    }
    out.push('\n');
    if let Some(error) = &task.status.error {
        out.push_str(&format!("  {error}\n"));
    }
    let here = task.node.as_ref().map_or("", |node| node.as_str());
    let suitable = &placement.suitable;
    if here.is_empty() {
        out.push_str("not assigned to a node\n");
    } else if let Some(node) = suitable.iter().find(|node| node.node == here) {
        out.push_str(&format!("assigned to {}: {}\n", node.hostname, standing(node)));
    } else {
        out.push_str(&format!("assigned to node {here}\n"));
    }
    if let Some(home) = home {
        out.push_str(&format!("{home}\n"));
    }
    let others: Vec<&CandidateNode> = suitable.iter().filter(|node| node.node != here).collect();
    let count = placement.suitable_count;
    if !others.is_empty() {
        out.push_str(&format!("other suitable nodes ({count} suitable in total, best first):\n"));
        for node in others {
            out.push_str(&format!("  {}: {}\n", node.hostname, standing(node)));
        }
    }
    let refused = &placement.refused;
    if !refused.is_empty() {
        out.push_str("unsuitable nodes:\n");
        for refusal in refused {
            out.push_str(&format!("  {}: {}\n", refusal.reason, refusal.nodes.join(", ")));
        }
    }
    out
}

fn standing(node: &CandidateNode) -> String {
    let memory = unit::format_bytes_binary(node.free_memory);
    format!(
        "{} other tasks of the service, {} tasks in total, {memory} of memory not reserved",
        node.tasks_of_service, node.tasks
    )
}
