//! `scontrol`: shows jobs, nodes and partitions, and changes jobs and nodes.

use hoist_proto::{
    clock::Timestamp,
    spec::{Hours, Job, JobChange, MAX_ARRAY_JOBS, QueueNode, QueueNodeChange, QueueSpec},
};

use super::{
    super::{change::set_time, jobs_named, path, start_time::parse_time_flag, values},
    fields::{SlurmJobRow, format_slurm_duration, state},
    getopt::split,
    node_json, reservations,
    sinfo::gres,
};
use crate::{CommandResult, Context, Exit, client::path_segment, failure::Failure};

/// Runs a subcommand.
pub async fn run(cx: &Context, words: &[String]) -> CommandResult {
    let is_flag = |word: &&String| word.starts_with('-');
    let one_line = words.iter().filter(is_flag).any(|word| ["-o", "--oneliner", "-do", "-od"].contains(&word.as_str()));
    let known = ["-o", "--oneliner", "-d", "--details", "-dd", "-do", "-od", "-Q", "--quiet", "-a", "--all", "-v"];
    if let Some(flag) = words.iter().filter(is_flag).find(|flag| !known.contains(&flag.as_str())) {
        return Err(Failure::usage(format!("scontrol: {flag} is not supported")));
    }
    let words: Vec<&str> = words.iter().filter(|word| !word.starts_with('-')).map(String::as_str).collect();
    let verb = words.first().copied().unwrap_or_default();
    let rest = words.get(1..).unwrap_or_default();
    match (verb, rest) {
        ("show", ["job" | "jobs" | "jobid", ids @ ..]) => show_jobs(cx, ids, one_line).await,
        ("show", ["node" | "nodes", names @ ..]) => show_nodes(cx, names, one_line).await,
        ("show", ["partition" | "partitions", names @ ..]) => show_partitions(cx, names, one_line).await,
        ("show", ["hostname" | "hostnames", lists @ ..]) => {
            let list = if lists.is_empty() {
                std::env::var("SLURM_JOB_NODELIST").unwrap_or_default()
            } else {
                lists.join(",")
            };
            let hosts =
                values::hosts(&list).ok_or_else(|| Failure::usage(format!("invalid list of hosts {list:?}")))?;
            cx.printer.text(hosts.iter().map(|host| format!("{host}\n")).collect::<String>())?;
            Ok(Exit::OK)
        }
        ("show", ["res" | "reservation" | "reservations", names @ ..]) => reservations::show(cx, names, one_line).await,
        ("show", ["config"]) => {
            let rules: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
            let age = rules.keep_hours.seconds();
            let lines = [
                ("ClusterName", "hoist".to_owned()),
                ("KillWait", "30 sec".to_owned()),
                // Slurm's value is one more than the highest index.
                ("MaxArraySize", (rules.max_array.unwrap_or(MAX_ARRAY_JOBS) + 1).to_string()),
                ("MinJobAge", format!("{age} sec")),
                ("SLURM_VERSION", super::SLURM_VERSION.trim_start_matches("slurm ").to_owned()),
            ];
            cx.printer.text(lines.map(|(name, value)| format!("{name:<23} = {value}\n")).concat())?;
            Ok(Exit::OK)
        }
        ("hold" | "release" | "requeue" | "suspend" | "resume", ids @ [_, ..]) => each(cx, ids, verb, None).await,
        ("uhold", ids @ [_, ..]) => each(cx, ids, "hold?owner=true", None).await,
        ("requeuehold", ids @ [_, ..]) => each(cx, ids, "requeue-hold", None).await,
        ("update", changes) if changes.iter().any(|word| word.to_lowercase().starts_with("nodename=")) => {
            update_nodes(cx, changes).await
        }
        ("update", changes @ [_, ..]) => update(cx, changes).await,
        ("ping", []) => {
            let _: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
            cx.printer.line(format!("Slurmctld(primary) at {} is UP", hoist_toolbox::host_name()))?;
            Ok(Exit::OK)
        }
        _ => Err(Failure::usage(format!("unsupported command: scontrol {}", words.join(" "))).hint(
            "supported commands: show job, node, partition, reservation, hostnames or config; hold, uhold, release, \
            requeue, requeuehold, suspend, resume, update JobId=…, update NodeName=…, ping",
        )),
    }
}

/// Sends a request for each job. Failures are reported and do not stop the others.
async fn each(cx: &Context, lists: &[&str], verb: &str, change: Option<&JobChange>) -> CommandResult {
    let mut exit = Exit::OK;

    for id in job_ids(lists)? {
        let mut request = cx.client.post(format!("{}/{verb}", path(&id)));
        if let Some(change) = change {
            request = request.json(change)?;
        }

        if let Err(error) = request.done().await {
            cx.printer.failure(&Failure::from(error));
            exit = Exit::FAILED;
        }
    }
    Ok(exit)
}

/// Expands lists such as `JobId=12,13_[1-3]`.
fn job_ids(lists: &[&str]) -> Result<Vec<String>, Failure> {
    let mut ids = Vec::new();

    for list in lists {
        let list = match list.split_once('=') {
            Some((key, list)) if ["job", "jobid"].contains(&key.to_lowercase().as_str()) => list,
            Some((key, _)) if key.eq_ignore_ascii_case("state") => {
                return Err(Failure::usage(format!("scontrol: {list} is not supported")));
            }
            _ => list,
        };

        for id in split(list) {
            let expanded = if id.contains("_[") { values::hosts(&id) } else { None };
            ids.extend(expanded.unwrap_or_else(|| vec![id]));
        }
    }
    Ok(ids)
}

/// Changes a job, with arguments such as `JobId=12 TimeLimit=8:00:00 Priority=5`.
async fn update(cx: &Context, changes: &[&str]) -> CommandResult {
    let mut job = None;
    let mut change = JobChange::default();
    for word in changes {
        let (key, value) =
            word.split_once('=').ok_or_else(|| Failure::usage(format!("scontrol: {word:?} is not KEY=VALUE")))?;
        match key.to_lowercase().as_str() {
            "jobid" | "job" => job = Some(value.to_owned()),
            "timelimit" | "timelimit+" | "timelimit-" => {
                let sign = key.trim_start_matches(char::is_alphabetic);
                let parse = |text: &str| values::time(text).ok_or_else(|| Failure::usage(format!("invalid {word}")));
                set_time(&mut change, &format!("{sign}{value}"), parse)?;
            }
            "arraytaskthrottle" => {
                let invalid =
                    |_| Failure::usage(format!("invalid {word}: expected a number of jobs, or 0 for no limit"));
                change.at_once = Some(value.parse().map_err(invalid)?);
            }
            "priority" => {
                change.priority = Some(value.parse().map_err(|_| Failure::usage(format!("invalid Priority={value}")))?);
            }
            "partition" => change.partition = Some(value.to_owned()),
            "account" => change.project = Some(value.to_owned()),
            "starttime" | "eligibletime" => change.begin = Some(parse_time_flag("StartTime", value)?),
            "deadline" => change.deadline = Some(parse_time_flag("Deadline", value)?),
            _ => {
                return Err(Failure::usage(format!("scontrol: {key} cannot be changed")).hint(
                    "for a JobId, you can change TimeLimit, Priority, Partition, Account, StartTime, Deadline and \
                    ArrayTaskThrottle",
                ));
            }
        }
    }
    let job = job.ok_or_else(|| Failure::usage("scontrol: update needs JobId=NUMBER or NodeName=NAME"))?;
    each(cx, &[&job], "update", Some(&change)).await
}

/// Drains or resumes nodes, with arguments such as `NodeName=g1 State=DRAIN Reason=fan`.
async fn update_nodes(cx: &Context, changes: &[&str]) -> CommandResult {
    let (mut nodes, mut paused, mut reason) = (Vec::new(), None, String::new());
    for word in changes {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        match (key.to_lowercase().as_str(), value.to_lowercase().as_str()) {
            ("nodename", _) => {
                nodes =
                    values::hosts(value).ok_or_else(|| Failure::usage(format!("invalid list of hosts {value:?}")))?
            }
            ("state", "drain") => paused = Some(true),
            ("state", "resume" | "undrain" | "idle") => paused = Some(false),
            ("reason", _) => value.clone_into(&mut reason),
            _ => {
                return Err(Failure::usage(format!("scontrol: {word} is not supported for a node"))
                    .hint("use State=DRAIN or State=RESUME, and Reason=TEXT; to stop its jobs too, use hoist node update --availability drain"));
            }
        }
    }
    let paused = paused.ok_or_else(|| Failure::usage("scontrol: State=DRAIN or State=RESUME is missing"))?;
    let change = QueueNodeChange { paused, reason };
    for node in nodes {
        cx.client.post(format!("/hoist/v1/queue/nodes/{}", path_segment(&node))).json(&change)?.done().await?;
    }
    Ok(Exit::OK)
}

/// Returns the script and its arguments, or the command.
pub fn command(job: &Job) -> String {
    let words = job.spec.container.command.as_deref().unwrap_or_default();
    let from = words.iter().position(|word| word == "--").filter(|_| job.spec.batch.is_some());
    let words = words.get(from.map_or(0, |at| at + 1)..).unwrap_or_default();
    let words: Vec<&str> = words
        .iter()
        .enumerate()
        .map(|(at, word)| {
            // Show only the name of the script, without its directory.
            if at == 0 && from.is_some() { word.rsplit('/').next().unwrap_or(word) } else { word.as_str() }
        })
        .collect();
    words.join(" ")
}

/// Returns the job's working directory, or the directory from which it was submitted.
pub fn submit_dir(job: &Job) -> String {
    let container = &job.spec.container;
    let said = container.env.iter().find_map(|variable| variable.strip_prefix("SLURM_SUBMIT_DIR="));
    container.working_dir.as_deref().or(said).unwrap_or("/").to_owned()
}

/// Formats a record's pairs on several lines, or all on one.
pub fn record(lines: &[Vec<(&str, String)>], one_line: bool) -> String {
    let line = |pairs: &Vec<(&str, String)>| {
        pairs.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
    };
    let lines: Vec<String> = lines.iter().map(line).collect();
    if one_line { lines.join(" ") + "\n" } else { lines.join("\n   ") + "\n\n" }
}

async fn show_jobs(cx: &Context, ids: &[&str], one_line: bool) -> CommandResult {
    let mut jobs: Vec<Job> = Vec::new();
    for id in ids.iter().flat_map(|ids| split(ids)) {
        jobs.extend(jobs_named(cx, id.trim_start_matches("JobId=")).await?);
    }
    if ids.is_empty() {
        jobs = cx.client.get("/hoist/v1/jobs").read().await?;
    }
    let now = Timestamp::now();
    let text: String = jobs.iter().map(|job| record(&of_job(job, now), one_line)).collect();
    cx.printer.text(text)?;
    Ok(Exit::OK)
}

fn of_job(job: &Job, now: Timestamp) -> Vec<Vec<(&'static str, String)>> {
    let entry = SlurmJobRow { job, waiting: None, now };
    let get = |field: &str| entry.get(field, true).unwrap_or_default();
    let files = |flag: &str| {
        let words = job.spec.container.command.as_deref().unwrap_or_default();
        let pair = words.windows(2).take_while(|pair| pair[0] != "--").find(|pair| pair[0] == flag);
        let name = pair?[1].replace("%j", &job.slurm_id()).replace("%A", &job.number.to_string());
        Some(match job.array {
            Some(array) => name.replace("%a", &array.index.to_string()),
            None => name,
        })
    };
    let mut first = vec![("JobId", job.slurm_id()), ("JobName", job.spec.name.clone())];
    if let Some(array) = job.array {
        first.splice(1..1, [("ArrayJobId", job.number.to_string()), ("ArrayTaskId", array.index.to_string())]);
        first.splice(3..3, (array.at_once > 0).then(|| ("ArrayTaskThrottle", array.at_once.to_string())));
    }
    let output = files("--output");
    vec![
        first,
        vec![("UserId", format!("{}({})", job.user, get("uid")))],
        vec![
            ("Priority", get("priority")),
            ("Account", entry.get("account", false).unwrap_or_default()),
            ("QOS", get("qos")),
        ],
        vec![("JobState", state(job).0.into()), ("Reason", get("reason")), ("Dependency", get("dependency"))],
        vec![
            ("Requeue", u8::from(job.spec.batch.as_ref().is_none_or(|batch| !batch.once)).to_string()),
            ("Restarts", get("restarts")),
            ("BatchFlag", u8::from(job.spec.batch.is_some()).to_string()),
            ("ExitCode", get("exitcode")),
        ],
        vec![("RunTime", get("elapsed")), ("TimeLimit", get("timelimit")), ("TimeMin", "N/A".into())],
        vec![("SubmitTime", get("submit")), ("EligibleTime", get("eligible"))],
        vec![
            ("StartTime", get("start")),
            ("EndTime", get("end")),
            ("Deadline", job.spec.deadline.map_or("N/A".into(), super::fields::local)),
        ],
        vec![("SuspendTime", job.suspended_since().map_or("None".into(), super::fields::local))],
        vec![("Partition", get("partition"))],
        vec![("NodeList", if job.status.node_names.is_empty() { "(null)".into() } else { get("nodelist") })],
        vec![("NumNodes", get("nnodes")), ("NumCPUs", get("ncpus")), ("NumTasks", get("ntasks"))],
        vec![("ReqTRES", get("reqtres"))],
        vec![("Command", get("command"))],
        vec![("WorkDir", get("workdir"))],
        vec![("StdErr", files("--error").or(output.clone()).unwrap_or_else(|| "(null)".into()))],
        vec![("StdIn", files("--input").unwrap_or_else(|| "/dev/null".into()))],
        vec![("StdOut", output.unwrap_or_else(|| "(null)".into()))],
    ]
}

async fn show_nodes(cx: &Context, names: &[&str], one_line: bool) -> CommandResult {
    let mut nodes: Vec<QueueNode> = cx.client.get("/hoist/v1/queue/nodes").read().await?;
    if !names.is_empty() {
        let wanted = values::hosts(&names.join(",")).unwrap_or_default();
        if let Some(missing) = wanted.iter().find(|name| !nodes.iter().any(|node| node.name == **name)) {
            return Err(Failure::new(format!("there is no node {missing}")));
        }
        nodes.retain(|node| wanted.contains(&node.name));
    }
    let text = nodes.iter().map(|node| {
        let cpus = |nano: u64| (nano / 1_000_000_000).to_string();
        let lines = [
            vec![
                ("NodeName", node.name.clone()),
                ("CPUAlloc", cpus(node.taken_nano_cpus)),
                ("CPUTot", cpus(node.nano_cpus)),
            ],
            vec![("Gres", gres(node, false)), ("GresUsed", gres(node, true))],
            vec![("RealMemory", (node.memory >> 20).to_string()), ("AllocMem", (node.taken_memory >> 20).to_string())],
            vec![("State", node_json::states(node).join("+"))],
            vec![("Partitions", node.partitions.join(","))],
        ];
        let reason =
            Some(&node.reason).filter(|reason| !reason.is_empty()).map(|reason| vec![("Reason", reason.clone())]);
        let lines: Vec<_> = lines.into_iter().chain(reason).collect();
        record(&lines, one_line)
    });
    cx.printer.text(text.collect::<String>())?;
    Ok(Exit::OK)
}

async fn show_partitions(cx: &Context, names: &[&str], one_line: bool) -> CommandResult {
    let nodes: Vec<QueueNode> = cx.client.get("/hoist/v1/queue/nodes").read().await?;
    let rules: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
    let mut partitions: Vec<(String, Option<Hours>, Option<Hours>)> =
        rules.partitions.iter().map(|one| (one.name.clone(), one.default_time_hours, one.max_time_hours)).collect();
    if partitions.is_empty() {
        partitions.push(("default".into(), None, None));
    }
    if let Some(missing) = names.iter().find(|name| !partitions.iter().any(|(known, ..)| known == *name)) {
        return Err(Failure::new(format!("there is no partition {missing}")));
    }
    let hours = |hours: Option<Hours>, none: &str| {
        hours.map_or(none.into(), |hours| format_slurm_duration(hours.seconds(), true))
    };
    let shown =
        partitions.iter().enumerate().filter(|(_, (name, ..))| names.is_empty() || names.contains(&name.as_str()));
    let text = shown.map(|(place, (name, usual, most))| {
        let members: Vec<&QueueNode> = nodes.iter().filter(|node| node.partitions.contains(name)).collect();
        let cpus: u64 = members.iter().map(|node| node.nano_cpus / 1_000_000_000).sum();
        let tier = rules.partition(Some(name)).and_then(|partition| partition.priority).unwrap_or(0);
        let lines = [
            vec![("PartitionName", name.clone())],
            vec![("Default", if place == 0 { "YES" } else { "NO" }.to_owned()), ("State", "UP".to_owned())],
            vec![("DefaultTime", hours(*usual, "NONE")), ("MaxTime", hours(*most, "UNLIMITED"))],
            vec![("Nodes", members.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(","))],
            vec![("PriorityTier", tier.to_string())],
            vec![("TotalCPUs", cpus.to_string()), ("TotalNodes", members.len().to_string())],
        ];
        record(&lines, one_line)
    });
    cx.printer.text(text.collect::<String>())?;
    Ok(Exit::OK)
}
