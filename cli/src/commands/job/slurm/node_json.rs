//! `sinfo --json`. Programs read either `nodes`, as Slurm 22.05 prints it, or `sinfo`, as later versions do.

use hoist_proto::spec::{PartitionSpec, QueueNode};
use serde_json::{Value, json};

use super::{json::number, sinfo::gres};

/// Returns the document for those of the nodes that are in these partitions.
pub fn document(nodes: &[QueueNode], partitions: &[PartitionSpec]) -> Value {
    let is_member = |node: &QueueNode, partition: &PartitionSpec| node.partitions.contains(&partition.name);

    let listed = nodes.iter().filter(|node| partitions.iter().any(|partition| is_member(node, partition)));
    let rows = partitions.iter().flat_map(|partition| {
        nodes.iter().filter(move |node| is_member(node, partition)).map(move |node| row(node, partition))
    });

    json!({ "errors": [], "warnings": [], "nodes": Value::from_iter(listed.map(node)), "sinfo": Value::from_iter(rows) })
}

/// Returns a node's base state, followed by its flags.
pub fn states(node: &QueueNode) -> &'static [&'static str] {
    match (node.ready, node.drained, node.jobs) {
        (true, _, 0) => &["IDLE"],
        (true, ..) if node.taken_nano_cpus >= node.nano_cpus => &["ALLOCATED"],
        (true, ..) => &["MIXED"],
        (false, true, 0) => &["IDLE", "DRAIN"],
        (false, true, _) => &["MIXED", "DRAIN"],
        (false, false, _) => &["DOWN"],
    }
}

/// Returns the numbers of a node's allocated, idle, unavailable and all CPUs.
pub fn cpu_counts(node: &QueueNode) -> [u64; 4] {
    let [taken, all] = [node.taken_nano_cpus, node.nano_cpus].map(|nanos| nanos / 1_000_000_000);
    let free = all.saturating_sub(taken);

    if node.ready { [taken, free, 0, all] } else { [taken, 0, free, all] }
}

fn devices(node: &QueueNode, used: bool) -> String {
    if node.gres.is_empty() { String::new() } else { gres(node, used) }
}

fn free_megabytes(node: &QueueNode) -> u64 {
    node.memory.saturating_sub(node.taken_memory) >> 20
}

fn node(node: &QueueNode) -> Value {
    let [allocated, idle, _, total] = cpu_counts(node);
    let states = states(node);

    json!({
        "name": node.name,
        "hostname": node.name,
        "state": states[0].to_lowercase(),
        "state_flags": states[1..],
        "reason": node.reason,
        "partitions": node.partitions,
        "features": node.features.join(","),
        "active_features": node.features.join(","),
        "cpus": total,
        "alloc_cpus": allocated,
        "idle_cpus": idle,
        "real_memory": node.memory >> 20,
        "alloc_memory": node.taken_memory >> 20,
        "free_memory": free_megabytes(node),
        "gres": devices(node, false),
        "gres_used": devices(node, true),
    })
}

fn row(node: &QueueNode, partition: &PartitionSpec) -> Value {
    let [allocated, idle, other, total] = cpu_counts(node);
    let free = number(free_megabytes(node).try_into().ok());
    let minutes = partition.max_time_hours.map(|hours| hours.seconds() / 60);
    let time = json!({ "set": minutes.is_some(), "infinite": minutes.is_none(), "number": minutes.unwrap_or(0) });

    json!({
        "partition": { "name": partition.name, "maximums": { "time": time } },
        "node": { "state": states(node) },
        "nodes": {
            "nodes": [node.name],
            "allocated": u8::from(node.ready && node.jobs > 0),
            "idle": u8::from(node.ready && node.jobs == 0),
            "other": u8::from(!node.ready),
            "total": 1,
        },
        "cpus": { "allocated": allocated, "idle": idle, "other": other, "total": total, "minimum": total, "maximum": total },
        "memory": {
            "minimum": node.memory >> 20,
            "maximum": node.memory >> 20,
            "allocated": node.taken_memory >> 20,
            "free": { "minimum": free, "maximum": free },
        },
        "features": { "total": node.features.join(","), "active": node.features.join(",") },
        "gres": { "total": devices(node, false), "used": devices(node, true) },
        "reason": { "description": node.reason },
    })
}
