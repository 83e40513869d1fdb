//! `sinfo`

use std::collections::BTreeSet;

use hoist_proto::spec::{PartitionSpec, QueueNode, QueueSpec};

use super::{
    super::{ls::ranges, values::hosts},
    fields::format_slurm_duration,
    getopt::{OptionSpec, ParsedOptions},
    node_json, reservations,
    table::{self, FormatSpecifiers},
};
use crate::{CommandResult, Context, Exit, failure::Failure};

const SINFO_OPTIONS: &[OptionSpec] = &[
    ("h", "noheader", false),
    ("o", "format", true),
    ("O", "Format", true),
    ("N", "Node", false),
    ("l", "long", false),
    ("p", "partition", true),
    ("n", "nodes", true),
    ("t", "states", true),
    ("s", "summarize", false),
    ("a", "all", false),
    ("e", "exact", false),
    ("r", "responding", false),
    ("M", "clusters", true),
    ("v", "verbose", false),
    ("S", "sort", true),
    ("R", "list-reasons", false),
    ("d", "dead", false),
    ("T", "reservation", false),
    ("", "json", false),
];

const SINFO_SPECIFIERS: FormatSpecifiers = &[
    ('P', "partition", "PARTITION"),
    ('R', "partitionname", "PARTITION"),
    ('a', "available", "AVAIL"),
    ('l', "time", "TIMELIMIT"),
    ('D', "nodes", "NODES"),
    ('t', "statecompact", "STATE"),
    ('T', "statelong", "STATE"),
    ('N', "nodelist", "NODELIST"),
    ('n', "nodehost", "HOSTNAMES"),
    ('c', "cpus", "CPUS"),
    ('C', "cpusstate", "CPUS(A/I/O/T)"),
    ('m', "memory", "MEMORY"),
    ('e', "freemem", "FREE_MEM"),
    ('G', "gres", "GRES"),
    ('F', "nodeaiot", "NODES(A/I/O/T)"),
    ('E', "reason", "REASON"),
    ('f', "features", "AVAIL_FEATURES"),
    ('X', "sockets", "SOCKETS"),
    ('O', "cpusload", "CPU_LOAD"),
    ('u', "user", "USER"),
    ('H', "timestamp", "TIMESTAMP"),
    ('z', "sct", "S:C:T"),
    ('d', "disk", "TMP_DISK"),
    ('w', "weight", "WEIGHT"),
    ('A', "nodeai", "NODES(A/I)"),
];

const DEFAULT_FORMAT: &str = "%9P %.5a %.10l %.6D %.6t %N";
const NODE_FORMAT: &str = "%N %.6D %.9P %.6t";
const LONG_FORMAT: &str = "%9P %.5a %.10l %.6D %.11T %.14C %.10m %.12G %N";
const LONG_NODE_FORMAT: &str = "%20N %.6D %.9P %.11T %4c %.8z %.6m %.8d %.6w %.8f %E";
const REASONS_FORMAT: &str = "%20E %9u %19H %N";
const SUMMARY_FORMAT: &str = "%9P %.5a %.10l %.15F %N";

/// Returns the state in Slurm's terms: the long and the short form.
fn state(node: &QueueNode) -> (&'static str, &'static str) {
    match (node.ready, node.drained, node.jobs) {
        (false, true, 0) => ("drained", "drain"),
        (false, true, _) => ("draining", "drng"),
        (false, false, _) => ("down", "down"),
        (true, _, 0) => ("idle", "idle"),
        (true, ..) if node.taken_nano_cpus >= node.nano_cpus => ("allocated", "alloc"),
        (true, ..) => ("mixed", "mix"),
    }
}

/// Nodes of a partition that share a line.
struct PartitionRow<'a> {
    partition: &'a PartitionSpec,
    is_first: bool,
    nodes: Vec<&'a QueueNode>,
}

/// Lists partitions and nodes.
pub async fn run(cx: &Context, words: &[String]) -> CommandResult {
    let mut options =
        ParsedOptions::read("sinfo", words, SINFO_OPTIONS)?.with_variables(&[("SINFO_PARTITION", "partition")]);
    if !["long", "summarize", "list-reasons"].iter().any(|name| options.has(name)) {
        options = options.with_variables(&[("SINFO_FORMAT", "format")]);
    }
    if options.has("reservation") {
        if options.has("json") {
            return Err(Failure::usage("sinfo: --reservation cannot be combined with --json; use hoist queue rules"));
        }
        return reservations::list(cx, !options.has("noheader")).await;
    }

    let mut nodes: Vec<QueueNode> = cx.client.get("/hoist/v1/queue/nodes").read().await?;
    let mut rules: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
    if rules.partitions.is_empty() {
        rules.partitions.push(PartitionSpec { name: "default".into(), ..PartitionSpec::default() });
    }
    let partitions = options.list("partition");
    if let Some(states) = options.list("states") {
        let is = |node: &QueueNode, word: &String| {
            let (long, short) = state(node);
            word.eq_ignore_ascii_case(long) || word.eq_ignore_ascii_case(short)
        };
        nodes.retain(|node| states.iter().any(|word| is(node, word)));
    }
    if options.has("list-reasons") || options.has("dead") {
        nodes.retain(|node| !node.ready && (!node.drained || !options.has("dead")));
    }
    if let Some(names) = options.list("nodes") {
        let names: Vec<String> = names.iter().filter_map(|list| hosts(list)).flatten().collect();
        nodes.retain(|node| names.contains(&node.name));
    }

    if options.has("json") {
        rules.partitions.retain(|partition| partitions.as_ref().is_none_or(|names| names.contains(&partition.name)));
        cx.printer.line(hoist_toolbox::json::to_string_pretty(&node_json::document(&nodes, &rules.partitions))?)?;
        return Ok(Exit::OK);
    }

    let columns = match (options.value("Format"), options.value("format")) {
        (Some(names), _) => table::parse_field_list(names, ':', 20),
        (None, Some(format)) => table::parse_specifiers("sinfo", format, SINFO_SPECIFIERS)?,
        (None, None) if options.has("list-reasons") => {
            table::parse_specifiers("sinfo", REASONS_FORMAT, SINFO_SPECIFIERS)?
        }
        (None, None) if options.has("summarize") => table::parse_specifiers("sinfo", SUMMARY_FORMAT, SINFO_SPECIFIERS)?,
        (None, None) if options.has("Node") && options.has("long") => {
            table::parse_specifiers("sinfo", LONG_NODE_FORMAT, SINFO_SPECIFIERS)?
        }
        (None, None) if options.has("long") => table::parse_specifiers("sinfo", LONG_FORMAT, SINFO_SPECIFIERS)?,
        (None, None) if options.has("Node") => table::parse_specifiers("sinfo", NODE_FORMAT, SINFO_SPECIFIERS)?,
        (None, None) => table::parse_specifiers("sinfo", DEFAULT_FORMAT, SINFO_SPECIFIERS)?,
    };
    // Nodes are listed separately only if one of the columns can differ between them.
    let has = |fields: &[&str]| columns.iter().any(|column| fields.contains(&column.field.to_lowercase().as_str()));
    let by_node = options.has("Node") || has(&["nodehost", "cpusstate", "freemem", "gresused", "reason"]);
    let by_state = !options.has("summarize") && has(&["statecompact", "statelong"]);
    // A node has one reason, however many partitions it is in.
    let lists_once = options.has("list-reasons") && !has(&["partition", "partitionname"]);
    let mut listed = BTreeSet::new();

    let mut text = String::new();
    if !options.has("noheader") {
        text.push_str(&format!("{}\n", table::line(&columns, |column| column.heading.to_uppercase()).trim_end()));
    }
    for (place, partition) in rules.partitions.iter().enumerate() {
        if partitions.as_ref().is_some_and(|names| !names.contains(&partition.name)) {
            continue;
        }
        let members: Vec<&QueueNode> = nodes.iter().filter(|node| node.partitions.contains(&partition.name)).collect();
        let mut groups: Vec<PartitionRow<'_>> = Vec::new();
        for node in members.into_iter().filter(|node| !lists_once || listed.insert(node.name.clone())) {
            let same = |group: &&mut PartitionRow<'_>| {
                let first = group.nodes[0];
                !by_node
                    && (!by_state || state(first) == state(node))
                    && (!has(&["cpus", "memory", "gres", "features"])
                        || (first.nano_cpus, first.memory, gres(first, false), &first.features)
                            == (node.nano_cpus, node.memory, gres(node, false), &node.features))
            };
            match groups.iter_mut().find(same) {
                Some(group) => group.nodes.push(node),
                None => groups.push(PartitionRow { partition, is_first: place == 0, nodes: vec![node] }),
            }
        }
        for group in groups {
            text.push_str(&format!("{}\n", table::line(&columns, |column| value(&group, &column.field)).trim_end()));
        }
    }
    cx.printer.text(text)?;
    Ok(Exit::OK)
}

fn value(group: &PartitionRow<'_>, field: &str) -> String {
    let Some(node) = group.nodes.first() else { return String::new() };
    let name = &group.partition.name;
    let cpus = |nano: u64| nano / 1_000_000_000;
    match field.to_lowercase().as_str() {
        "partition" if group.is_first => format!("{name}*"),
        "partition" | "partitionname" => name.clone(),
        "available" => "up".to_owned(),
        "time" => group
            .partition
            .max_time_hours
            .map_or("infinite".into(), |hours| format_slurm_duration(hours.seconds(), false)),
        "nodes" => group.nodes.len().to_string(),
        "statecompact" => state(node).1.to_owned(),
        "statelong" => state(node).0.to_owned(),
        "nodelist" | "nodehost" => {
            compress_hostlist(&group.nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>())
        }
        "cpus" => cpus(node.nano_cpus).to_string(),
        "cpusstate" => node_json::cpu_counts(node).map(|count| count.to_string()).join("/"),
        "memory" => (node.memory >> 20).to_string(),
        "freemem" => (node.memory.saturating_sub(node.taken_memory) >> 20).to_string(),
        "gres" => gres(node, false),
        "gresused" => gres(node, true),
        "nodeaiot" => {
            let count = |test: fn(&QueueNode) -> bool| group.nodes.iter().filter(|node| test(node)).count();
            let (busy, idle) = (count(|node| node.ready && node.jobs > 0), count(|node| node.ready && node.jobs == 0));
            format!("{busy}/{idle}/{}/{}", group.nodes.len() - busy - idle, group.nodes.len())
        }
        "nodeai" => {
            let idle = group.nodes.iter().filter(|node| node.ready && node.jobs == 0).count();
            format!("{}/{idle}", group.nodes.iter().filter(|node| node.ready).count() - idle)
        }
        "reason" if node.ready => "none".to_owned(),
        "reason" if !node.reason.is_empty() => node.reason.clone(),
        "reason" => if node.drained { "drained" } else { "not connected" }.to_owned(),
        "features" | "featuresact" if node.features.is_empty() => "(null)".to_owned(),
        "features" | "featuresact" => node.features.join(","),
        _ => "N/A".to_owned(),
    }
}

/// Lists a node's devices, or those that are in use, as `--gres` requests them.
pub fn gres(node: &QueueNode, used: bool) -> String {
    let counts =
        node.gres.iter().map(|(name, counts)| format!("{name}:{}", if used { counts.used } else { counts.total }));
    if node.gres.is_empty() { "(null)".to_owned() } else { counts.collect::<Vec<_>>().join(",") }
}

/// Combines names, such as `gpu[1-3],login`.
pub fn compress_hostlist(names: &[&str]) -> String {
    let split = |name: &str| {
        let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
        let number = &name[stem.len()..];
        // A leading zero is part of the name.
        let number = if number.starts_with('0') { None } else { number.parse::<u32>().ok() };
        number.map_or((name.to_owned(), None), |number| (stem.to_owned(), Some(number)))
    };
    let mut groups: Vec<(String, Vec<u32>)> = Vec::new();
    for name in names {
        match (split(name), groups.last_mut()) {
            ((stem, Some(number)), Some((last, numbers))) if stem == *last && !numbers.is_empty() => {
                numbers.push(number)
            }
            ((stem, number), _) => groups.push((stem, number.into_iter().collect())),
        }
    }
    let text = groups.into_iter().map(|(stem, mut numbers)| {
        numbers.sort();
        match numbers.as_slice() {
            [] => stem,
            [one] => format!("{stem}{one}"),
            several => format!("{stem}[{}]", ranges(several)),
        }
    });
    text.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_are_compressed_to_a_hostlist() {
        assert_eq!(compress_hostlist(&["gpu1", "gpu2", "gpu3", "login", "n07"]), "gpu[1-3],login,n07");
        assert_eq!(compress_hostlist(&["a1"]), "a1");
    }
}
