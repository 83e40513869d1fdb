//! `hoist gpu check`: tests the GPUs and the network of all nodes with jobs.
//!
//! `plan` decides which jobs to run, `queue` runs one, and `verdict` judges what its probe has observed.

mod plan;
mod queue;
mod verdict;

use hoist_args::gpu::GpuCheckArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    failure::Failure,
    format::{ListLayout, ListRow},
    stream::signals::{self, TERMINATING_SIGNALS},
};
use hoist_docker::dto::device::DeviceListResponse;
use hoist_proto::spec::QueueNode;
use tokio::{sync::watch, task::JoinSet};

use plan::{CheckJob, CheckPlan};
use queue::{JobRunner, in_time};
use verdict::{Finding, Verdict};

/// The exit code if nothing has failed, but something could not be checked.
const INCOMPLETE: Exit = Exit(2);

const FINDINGS: ListLayout<'_> = ListLayout {
    headings: &[
        ("Node", "NODE"),
        ("Check", "CHECK"),
        ("Subject", "SUBJECT"),
        ("Result", "RESULT"),
        ("Details", "DETAILS"),
    ],
    columns: "{{.Node}}\t{{.Check}}\t{{.Subject}}\t{{.Result}}\t{{.Details}}",
    quiet: "{{.Result}}",
    may_drop: &[],
};

pub(super) async fn run(cx: &Context, args: GpuCheckArgs) -> CommandResult {
    let format = args.format.format.as_deref();
    // A mistake in the template must not cost the results.
    FINDINGS.render(format, false, None, Vec::new())?;
    if args.timeout.is_zero() {
        return Err(Failure::usage("invalid --timeout 0: expected a duration such as 5m"));
    }

    let nodes = chosen_nodes(cx, &args).await?;
    let listed: DeviceListResponse = in_time(cx.client.get("/hoist/v1/devices").query("nodes", "all").answer()).await?;
    for warning in &listed.warnings {
        cx.printer.warn(warning);
    }

    let CheckPlan { jobs, mut findings } = CheckPlan::new(&nodes, &listed.devices);
    let interrupted = run_jobs(cx, &args, jobs, &mut findings).await?;

    findings.sort();
    findings.dedup();
    FINDINGS.print(cx.printer, format, false, true, findings.iter().map(row).collect())?;

    let exit = summarize(cx, &findings);
    Ok(interrupted.unwrap_or(exit))
}

async fn chosen_nodes(cx: &Context, args: &GpuCheckArgs) -> Result<Vec<QueueNode>, Failure> {
    let mut nodes: Vec<QueueNode> = in_time(cx.client.get("/hoist/v1/queue/nodes").read()).await?;
    if let Some(unknown) = args.nodes.iter().find(|name| nodes.iter().all(|node| node.name != **name)) {
        return Err(Failure::new(format!("no such node: {unknown:?}")).hint("list the nodes with: hoist node ls"));
    }
    nodes.retain(|node| args.nodes.is_empty() || args.nodes.contains(&node.name));

    if let Some(partition) = &args.partition {
        nodes.iter_mut().for_each(|node| node.partitions.retain(|name| name == partition));
        nodes.retain(|node| !node.partitions.is_empty() || args.nodes.contains(&node.name));
        if nodes.is_empty() {
            return Err(Failure::new(format!("no node is in partition {partition:?}")).hint("see: hoist queue rules"));
        }
    }
    Ok(nodes)
}

/// Runs all jobs side by side, and adds their findings. Returns the exit code if a signal has cut that short.
async fn run_jobs(
    cx: &Context,
    args: &GpuCheckArgs,
    jobs: Vec<CheckJob>,
    findings: &mut Vec<Finding>,
) -> Result<Option<Exit>, Failure> {
    let mut signals = signals::catch(&TERMINATING_SIGNALS).map_err(|error| Failure::from_error(&error))?;
    let (stop, stopped) = watch::channel(false);
    let runner = JobRunner::new(cx, args.timeout, stopped);

    let total = jobs.len();
    let mut running = JoinSet::new();
    for job in jobs {
        let runner = runner.clone();
        running.spawn(async move { (runner.run(&job).await, job) });
    }

    let mut interrupted = None;
    while !running.is_empty() {
        tokio::select! {
            Some(ended) = running.join_next() => {
                let (outcome, job) = ended.map_err(|error| Failure::from_error(&error))?;
                cx.printer.say(format!("[{}/{total}] {job}", total - running.len()));
                findings.extend(verdict::judge(&job, outcome));
            }
            Some((_, number)) = signals.recv() => {
                if interrupted.replace(Exit::container(128 + i64::from(number))).is_some() {
                    break;
                }
                cx.printer.say("cancelling the check's jobs");
                stop.send_replace(true);
            }
        }
    }
    Ok(interrupted)
}

fn row(finding: &Finding) -> ListRow {
    ListRow::new()
        .set("Node", finding.node.as_str())
        .set("Check", finding.check.name())
        .set("Subject", finding.subject.as_str())
        .set("Result", finding.verdict.name())
        .set("Details", finding.details.as_str())
}

fn summarize(cx: &Context, findings: &[Finding]) -> Exit {
    let count = |verdict| findings.iter().filter(|finding| finding.verdict == verdict).count();
    let failed = count(Verdict::Failed);
    let unchecked = count(Verdict::NotChecked);
    cx.printer.say(format!("{} passed, {failed} failed, {unchecked} not checked", count(Verdict::Passed)));

    match (failed, unchecked) {
        (0, 0) => Exit::OK,
        (0, _) => INCOMPLETE,
        _ => Exit::FAILED,
    }
}
