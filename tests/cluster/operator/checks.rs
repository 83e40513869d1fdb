//! Compares what is really on the machines with the guarantees, and with what the managers report.

use std::{collections::BTreeSet, fmt::Write, fs, path::Path};

use super::{
    MANAGERS, NODES,
    client::{self, Client},
    project::traces,
};
use crate::support::lab::TestLab;

fn lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Returns the processes that wrote a service's or job's trace, in the order in which they took turns.
pub fn runs(lab: &TestLab, name: &str) -> Vec<String> {
    let mut turns = lines(&traces(lab).join("beats").join(name));
    turns.dedup();
    turns
}

/// Returns how often a job ran to its end.
pub fn completions(lab: &TestLab, name: &str) -> usize {
    lines(&traces(lab).join("finished").join(name)).len()
}

/// Checks what has to hold at every moment, also during a fault.
pub fn assert_safe(lab: &TestLab, client: &Client) {
    let acknowledged = client.acknowledged();
    let volume = |node: &&str| lab.path().join("d/lab/lab").join(node).join("volumes/shop_data/_data");
    let holders: Vec<&str> = NODES.into_iter().filter(|node| volume(node).exists()).collect();
    // During a move, the only complete copy is sealed for a moment, or there is a sealed one besides it.
    let writable: Vec<&str> =
        holders.iter().copied().filter(|node| !volume(node).with_file_name("sealed").exists()).collect();
    let holders = if writable.is_empty() { holders } else { writable };
    assert_eq!(holders.len(), 1, "the database's volume is on {holders:?}");
    let stored: BTreeSet<String> = lines(&volume(&holders[0]).join("rows")).into_iter().collect();
    let lost: Vec<_> = acknowledged.iter().filter(|row| !stored.contains(&row.to_string())).collect();
    assert!(lost.is_empty(), "acknowledged rows are missing: {lost:?}");
    assert_eq!(lines(&traces(lab).join("violations")), Vec::<String>::new());
    for entry in fs::read_dir(traces(lab).join("beats")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let turns = runs(lab, &name);
        let processes: BTreeSet<&String> = turns.iter().collect();
        assert_eq!(turns.len(), processes.len(), "{name} ran twice at once: {processes:?}");
    }
}

/// Checks that a restored copy of the database's volume has these rows.
pub fn assert_restored(lab: &TestLab, name: &str, rows: &[impl ToString]) {
    let file = |node: &str| lab.path().join("d/lab/lab").join(node).join("volumes").join(name).join("_data/rows");
    let stored: BTreeSet<String> = NODES.into_iter().flat_map(|node| lines(&file(node))).collect();
    assert!(!stored.is_empty() && rows.iter().all(|row| stored.contains(&row.to_string())), "the backup lacks rows");
}

/// Returns the nodes on which the managers report running tasks of a service, one entry for each task.
pub fn reported_nodes(lab: &TestLab, service: &str) -> Vec<String> {
    let list = ["service", "ps", "--format", "{{.Node}} {{.CurrentState}}", service];
    let tasks = lab.on(MANAGERS[0], &list).stdout;
    let mut nodes: Vec<String> =
        tasks.lines().filter_map(|line| Some(line.split_once(" Running")?.0.to_owned())).collect();
    nodes.sort();
    nodes
}

/// Returns the node and id of each container of a service that runs or restarts.
fn containers(lab: &TestLab, service: &str) -> Vec<(&'static str, String)> {
    let filter = format!("label=hoist.service.name=shop_{service}");
    let on = |node: &'static str| {
        let ids = lab.on(node, &["ps", "-q", "-f", &filter]).stdout;
        ids.lines().map(|id| (node, id.to_owned())).collect::<Vec<_>>()
    };
    NODES.into_iter().flat_map(on).collect()
}

/// Says which node is not back yet.
pub fn all_nodes_ready(lab: &TestLab) -> Result<(), String> {
    for manager in MANAGERS {
        let done = lab.on(manager, &["node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}"]);
        let count = |word: &str| done.stdout.lines().filter(|line| line.contains(word)).count();
        let is_whole = (count("Ready"), count("Leader"), count("Reachable")) == (NODES.len(), 1, MANAGERS.len() - 1);
        if !is_whole || !done.stderr.is_empty() {
            return Err(format!("{manager} lists these nodes:\n{}{}", done.stdout, done.stderr));
        }
    }
    Ok(())
}

/// Says in what the cluster has not converged.
pub fn converged(lab: &TestLab, jobs: &[String]) -> Result<(), String> {
    all_nodes_ready(lab)?;
    let update = "{{with .UpdateStatus}}{{.State}}{{end}}";
    let update = lab.on(MANAGERS[0], &["service", "inspect", "-f", update, "shop_web"]).stdout;
    if !["", "completed", "rollback_completed"].contains(&update.trim()) {
        return Err(format!("the update of web is {}", update.trim()));
    }
    let unfinished = jobs
        .iter()
        .find(|job| lab.on(MANAGERS[0], &["job", "show", job, "--format", "{{.State}}"]).stdout.trim() != "completed");
    if let Some(job) = unfinished {
        return Err(format!("job {job} has not completed:\n{}", lab.on(MANAGERS[0], &["job", "show", job]).stdout));
    }
    ["db", "writer", "web"].into_iter().try_for_each(|service| report_is_true(lab, service))?;
    web_runs_one_good_release(lab)?;
    match (0..NODES.len()).find(|node| !client::send(lab, *node, 0)) {
        Some(node) => Err(format!("the database does not answer through {}", NODES[node])),
        None => Ok(()),
    }
}

/// Describes the way of a request to the database: each node's part of the routing mesh, and the processes at its end.
pub fn way_to_database(lab: &TestLab) -> String {
    let mesh = "ip -br address; ip rule; ip neigh; bridge fdb | grep dst; nft list ruleset | grep -w 8080";
    let mut text = String::new();

    for (index, node) in NODES.into_iter().enumerate() {
        let answers = client::send(lab, index, 0);
        let state = lab.lab(&["exec", node, "--", "sh", "-c", mesh]).stdout;
        write!(text, "== {node}, through which the database answers: {answers}\n{state}").unwrap();
    }

    for (node, id) in containers(lab, "db") {
        let processes = lab.on(node, &["top", &id, "-o", "pid,stat,wchan:30,args"]).stdout;
        write!(text, "== the database on {node}\n{processes}").unwrap();
    }
    text
}

fn report_is_true(lab: &TestLab, service: &str) -> Result<(), String> {
    let real: Vec<&str> = containers(lab, service).into_iter().map(|(node, _)| node).collect();
    let reported = reported_nodes(lab, &format!("shop_{service}"));
    let list = ["service", "ls", "--format", "{{.Replicas}}", "-f", &format!("name=shop_{service}")];
    let replicas = lab.on(MANAGERS[0], &list).stdout;
    if real.is_empty() || real != reported || replicas.trim() != format!("{0}/{0}", real.len()) {
        return Err(format!("{service} runs on {real:?}, but is reported on {reported:?}, as {}", replicas.trim()));
    }
    Ok(())
}

fn web_runs_one_good_release(lab: &TestLab) -> Result<(), String> {
    let describe = |(node, id): (&str, String)| {
        lab.on(node, &["exec", &id, "sh", "-c", "echo $QUALITY $RELEASE $(cat /run/secrets/release)"]).stdout
    };
    let releases: BTreeSet<String> = containers(lab, "web").into_iter().map(describe).collect();
    let words: Vec<&str> = releases.iter().flat_map(|release| release.split_whitespace()).collect();
    match words[..] {
        ["Good", release, secret] if release == secret && releases.len() == 1 => Ok(()),
        _ => Err(format!("web runs these releases, each with its quality, number and secret: {releases:?}")),
    }
}
