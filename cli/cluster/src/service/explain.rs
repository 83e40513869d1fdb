//! `hoist explain`

use hoist_args::service::ExplainArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    failure::Failure,
    format::{ApiObjectKind, inspect},
};
use hoist_docker::dto::task::Task;
use hoist_proto::unit;
use serde_json::Value;

use super::{get, single_filter};

/// Explains why a task runs where it does, or why it waits.
#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, args: ExplainArgs) -> CommandResult {
    let id = find(cx, &args.task).await?;
    let asked = cx.client.get(format!("/hoist/v1/tasks/{}/explain", path_segment(&id))).read::<Value>().await;
    let found = match asked.map_err(Failure::from) {
        Err(failure) if failure.is_not_found() => return Err(hint(cx, failure, &args.task).await),
        other => other?,
    };
    if args.json {
        cx.printer.text(inspect::render(None, vec![(ApiObjectKind::Other, found)])?)?;
        return Ok(Exit::OK);
    }
    cx.printer.text(text(&found))?;
    Ok(Exit::OK)
}

/// Suggests the right command if the name belongs to a job, as jobs and tasks are named alike.
async fn hint(cx: &Context, failure: Failure, name: &str) -> Failure {
    match cx.client.get(format!("/hoist/v1/jobs/{}", path_segment(name))).read::<Value>().await {
        Ok(_) => Failure::new(format!("{name} is a job, not a task")).hint(format!("hoist job show {name}")),
        Err(_) => failure,
    }
}

/// Returns the ID of a task. `SERVICE.SLOT` selects the newest task of that slot; anything else already is an ID.
async fn find(cx: &Context, name: &str) -> Result<String, Failure> {
    let Some((service, slot)) = name.rsplit_once('.') else { return Ok(name.to_owned()) };
    let Ok(slot) = slot.parse::<u32>() else { return Ok(name.to_owned()) };
    let service = get(cx, service).await?;
    let mut tasks: Vec<Task> =
        cx.client.get("/tasks").query("filters", single_filter("service", &service.id)).answer().await?;
    tasks.retain(|task| task.slot == slot);
    tasks.sort_by(|a, b| a.created_at.cmp(&b.created_at));
    let newest = tasks.pop().ok_or_else(|| Failure::new(format!("task {name} does not exist")))?;
    Ok(newest.id)
}

fn text(found: &Value) -> String {
    let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (task, placement) = (&found["task"], &found["placement"]);
    let status = &task["status"];
    let name = format!("{}.{}", word(&task["service_name"]), task["slot"]);
    let mut out = format!("{name} is {}, desired state {}", word(&status["state"]), word(&task["desired"]));
    let message = word(&status["message"]);
    if !message.is_empty() {
        out.push_str(&format!(": {message}"));
    }
    out.push('\n');
    let error = word(&status["error"]);
    if !error.is_empty() {
        out.push_str(&format!("  {error}\n"));
    }
    let here = word(&task["node"]);
    let suitable = placement["suitable"].as_array().cloned().unwrap_or_default();
    if here.is_empty() {
        out.push_str("not assigned to a node\n");
    } else if let Some(node) = suitable.iter().find(|node| word(&node["node"]) == here) {
        out.push_str(&format!("assigned to {}: {}\n", word(&node["hostname"]), standing(node)));
    } else {
        out.push_str(&format!("assigned to node {here}\n"));
    }
    let home = word(&found["home"]);
    if !home.is_empty() {
        out.push_str(&format!("{home}\n"));
    }
    let others: Vec<&Value> = suitable.iter().filter(|node| word(&node["node"]) != here).collect();
    let count = placement["suitable_count"].as_u64().unwrap_or(0);
    if !others.is_empty() {
        out.push_str(&format!("other suitable nodes ({count} suitable in total, best first):\n"));
        for node in others {
            out.push_str(&format!("  {}: {}\n", word(&node["hostname"]), standing(node)));
        }
    }
    let refused = placement["refused"].as_array().cloned().unwrap_or_default();
    if !refused.is_empty() {
        out.push_str("unsuitable nodes:\n");
        for refusal in refused {
            let nodes: Vec<String> = refusal["nodes"].as_array().into_iter().flatten().map(word).collect();
            out.push_str(&format!("  {}: {}\n", word(&refusal["reason"]), nodes.join(", ")));
        }
    }
    out
}

fn standing(node: &Value) -> String {
    let count = |key: &str| node[key].as_u64().unwrap_or(0);
    let memory = unit::format_bytes_binary(count("free_memory"));
    format!(
        "{} other tasks of the service, {} tasks in total, {memory} of memory not reserved",
        count("tasks_of_service"),
        count("tasks")
    )
}
