//! The reservations of the queue's rules, for `scontrol show reservation` and `sinfo --reservation`.

use hoist_proto::{
    clock::Timestamp,
    spec::{QueueNode, QueueSpec, ReservationSpec},
};

use super::{
    super::ls::whole_seconds,
    fields::{format_slurm_duration, local},
    scontrol::record,
    sinfo::compress_hostlist,
};
use crate::{CommandResult, Context, Exit, failure::Failure};

/// A reservation that has not ended, with its values as Slurm prints them.
struct ReservationRow {
    spec: ReservationSpec,
    state: &'static str,
    duration: String,
    nodes: String,
    node_count: usize,
    cpus: u64,
}

async fn read(cx: &Context) -> Result<Vec<ReservationRow>, Failure> {
    let nodes: Vec<QueueNode> = cx.client.get("/hoist/v1/queue/nodes").read().await?;
    let rules: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
    let now = Timestamp::now();

    let row = |spec: ReservationSpec| {
        let members = nodes.iter().filter(|node| node.reservations.contains(&spec.name));
        let names: Vec<&str> = members.clone().map(|node| node.name.as_str()).collect();
        let cpus = members.map(|node| node.nano_cpus / 1_000_000_000).sum();

        ReservationRow {
            state: if spec.from <= now { "ACTIVE" } else { "INACTIVE" },
            duration: format_slurm_duration(whole_seconds(spec.until.duration_since(spec.from)).as_secs(), true),
            nodes: or_null(compress_hostlist(&names)),
            node_count: names.len(),
            cpus,
            spec,
        }
    };
    Ok(rules.reservations.into_iter().filter(|spec| spec.until > now).map(row).collect())
}

fn or_null(text: String) -> String {
    if text.is_empty() { "(null)".to_owned() } else { text }
}

/// Prints the reservations with these names, or all, as records.
pub async fn show(cx: &Context, names: &[&str], one_line: bool) -> CommandResult {
    let rows = read(cx).await?;

    if let Some(missing) = names.iter().find(|name| !rows.iter().any(|row| row.spec.name == **name)) {
        return Err(Failure::new(format!("Reservation {missing} not found")).hint("hoist queue rules lists them"));
    }
    if rows.is_empty() {
        cx.printer.line("No reservations in the system")?;
    }

    for row in rows.into_iter().filter(|row| names.is_empty() || names.contains(&row.spec.name.as_str())) {
        let spec = row.spec;
        let users: Vec<&str> = spec.users.iter().map(String::as_str).filter(|name| !name.starts_with('@')).collect();
        let groups: Vec<&str> = spec.users.iter().filter_map(|name| name.strip_prefix('@')).collect();

        let lines = [
            vec![
                ("ReservationName", spec.name),
                ("StartTime", local(spec.from)),
                ("EndTime", local(spec.until)),
                ("Duration", row.duration),
            ],
            vec![("Nodes", row.nodes), ("NodeCnt", row.node_count.to_string()), ("CoreCnt", row.cpus.to_string())],
            vec![("TRES", format!("cpu={}", row.cpus))],
            vec![
                ("Users", or_null(users.join(","))),
                ("Groups", or_null(groups.join(","))),
                ("Accounts", or_null(spec.projects.join(","))),
                ("State", row.state.to_owned()),
            ],
        ];
        cx.printer.text(record(&lines, one_line))?;
    }
    Ok(Exit::OK)
}

/// Prints all reservations as a table.
pub async fn list(cx: &Context, with_header: bool) -> CommandResult {
    let line = |[name, state, start, end, duration, nodes]: [&str; 6]| {
        cx.printer.line(format!("{name:<9}  {state:>8}  {start:>19}  {end:>19}  {duration:>11}  {nodes}"))
    };

    let rows = read(cx).await?;
    if with_header {
        line(["RESV_NAME", "STATE", "START_TIME", "END_TIME", "DURATION", "NODELIST"])?;
    }
    for row in rows {
        line([&row.spec.name, row.state, &local(row.spec.from), &local(row.spec.until), &row.duration, &row.nodes])?;
    }
    Ok(Exit::OK)
}
