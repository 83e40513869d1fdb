//! `hoist job show`

use std::time::Duration;

use hoist_proto::{
    clock::Timestamp,
    spec::{DeviceReport, Job, JobCharge, JobCode, JobState, LayerTransfer, RunReport},
    unit,
};
use hoist_toolbox::json;

use super::{
    jobs_named,
    ls::{JOB_HEADINGS, describe_resources, row},
    slurm,
    transfer::describe_files,
};
use crate::{
    CommandResult, Context, Exit,
    args::job::JobShowArgs,
    failure::Failure,
    format::{ListLayout, time},
};

const JOB_SHOW_TABLE: ListLayout<'_> =
    ListLayout { headings: JOB_HEADINGS, columns: "{{.Job}}", quiet: "{{.Job}}", may_drop: &[] };

/// Shows jobs, as human-readable text or in the given format.
pub async fn run(cx: &Context, args: JobShowArgs) -> CommandResult {
    let mut jobs = Vec::new();
    for name in &args.jobs {
        jobs.extend(jobs_named(cx, name).await?);
    }
    match args.format.as_deref() {
        Some("json") => cx.printer.line(json::to_string_pretty(&jobs).map_err(|e| Failure::from_error(&e))?)?,
        Some(format) => {
            let rows = jobs.iter().map(|job| row(job, Timestamp::now())).collect();
            JOB_SHOW_TABLE.print(cx.printer, Some(format), false, true, rows)?;
        }
        None => {
            let mut texts = Vec::new();
            for job in &jobs {
                texts.push(text(job) + &downloads(cx, job).await);
            }
            cx.printer.text(texts.join("\n"))?;
        }
    }
    Ok(Exit::OK)
}

/// Returns a line for each layer of its image that a job is waiting for.
async fn downloads(cx: &Context, job: &Job) -> String {
    if job.status.state != JobState::Running {
        return String::new();
    }
    // Daemons of earlier releases do not have this route.
    let request = cx.client.get(format!("/hoist/v1/jobs/{}/transfers", job.id));
    let transfers: Vec<(String, LayerTransfer)> = request.read().await.unwrap_or_default();
    let line = |(node, layer): (String, LayerTransfer)| {
        let (bytes, size) = (unit::format_bytes(layer.bytes), unit::format_bytes(layer.size));
        let left =
            layer.seconds_left.map(|left| format!(", {} left", unit::format_duration(Duration::from_secs(left))));
        let source = layer.source.map_or("the registry".to_owned(), |source| format!("node {source}"));
        format!("{:<11} {bytes} of {size} on {node}, from {source}{}\n", "Download:", left.unwrap_or_default())
    };
    transfers.into_iter().map(line).collect()
}

/// Formats a time in whole seconds, in this machine's time zone.
fn clock(at: Timestamp) -> String {
    time::rfc3339(at.as_second())
}

fn of_requested(peak: u64, requested: u64) -> String {
    let peak = unit::format_bytes_binary(peak);
    if requested == 0 { peak } else { format!("{peak} of {}", unit::format_bytes_binary(requested)) }
}

/// Describes the CPU time of a job, and its share of what the job had.
fn cpu_time(job: &Job, report: &RunReport) -> String {
    let seconds = report.cpu_millis() as f64 / 1000.0;
    let had =
        job.run_time(Timestamp::now()).as_secs_f64() * job.spec.each.nano_cpus as f64 / 1e9 * f64::from(job.spec.tasks);
    if had > 0.0 {
        format!("{seconds:.1} s, {:.0} % of its CPUs", seconds / had * 100.0)
    } else {
        format!("{seconds:.1} s")
    }
}

/// Describes how much a job has used a device.
pub fn describe_device(device: &DeviceReport) -> String {
    let busy = device.used.idle_percent().map(|idle| format!("{:.0} % busy", 100.0 - idle));
    let memory =
        device.peak_memory.map(|peak| format!("peak memory {}", of_requested(peak, device.memory.unwrap_or(0))));
    let known: Vec<String> = busy.into_iter().chain(memory).collect();
    if known.is_empty() { "not measured".to_owned() } else { known.join(", ") }
}

fn describe_charge(charge: &JobCharge) -> String {
    let devices = (charge.all_devices() * 100.0).round() / 100.0;
    format!("{devices} GPUs, {} CPUs, {}", charge.nano_cpus as f64 / 1e9, unit::format_bytes_binary(charge.memory))
}

fn describe_code(code: &JobCode) -> String {
    let snapshot = &code.snapshot;
    format!("{} at {} ({})", snapshot.digest, code.target, describe_files(snapshot.files, snapshot.size))
}

fn describe_commit(code: &JobCode) -> Option<String> {
    let remark = if code.has_uncommitted_changes { ", with uncommitted changes" } else { "" };
    code.commit.as_ref().map(|commit| format!("{commit}{remark}"))
}

fn text(job: &Job) -> String {
    let status = &job.status;
    let mut lines: Vec<(&str, String)> = vec![
        ("Job", format!("{} {}", job.label(), job.spec.name)),
        ("State", if job.is_suspended() { "suspended".to_owned() } else { status.state.to_string() }),
        ("User", job.user.clone()),
    ];
    let mut optional = |name, text: Option<String>| lines.extend(text.filter(|t| !t.is_empty()).map(|t| (name, t)));
    optional("Reason", Some(status.reason.clone()));
    optional("Remarks", Some(job.remarks().join(", ")));
    optional("Project", job.spec.project.clone());
    optional("Partition", job.spec.partition.clone());
    optional("Priority", Some(job.spec.priority.to_string()));
    optional("Image", Some(job.spec.container.image.clone()));
    optional("Code", job.spec.code.as_deref().map(describe_code));
    optional("Git commit", job.spec.code.as_deref().and_then(describe_commit));
    optional("Command", Some(slurm::command(job)));
    optional("Tasks", Some(job.spec.tasks.to_string()));
    optional("Each has", Some(describe_resources(job)));
    optional("Charged for", status.charge.as_deref().map(describe_charge));
    optional("Time limit", job.spec.time_limit.map(unit::format_duration));
    optional(
        "Warning",
        job.spec.warning.as_ref().map(|one| format!("{} {} before", one.signal, unit::format_duration(one.before))),
    );
    let place = job
        .spec
        .checkpoint
        .as_ref()
        .map(|wish| wish.dir.as_ref().map_or("on its node".into(), |dir| format!("in {dir}")));
    let said = Some(&status.checkpoint_said).filter(|said| !said.is_empty());
    optional("Checkpoint", place.map(|place| said.map_or(place.clone(), |said| format!("{place}: {said}"))));
    optional("Submitted", Some(clock(job.meta.created)));
    optional("Expected", status.expected.filter(|_| status.state == JobState::Pending).map(clock));
    optional("Started", status.started.map(clock));
    let suspended = Duration::from_secs(job.suspended_time(Timestamp::now()).as_secs());
    optional("Suspended", status.suspension.map(|_| format!("for {} in all", unit::format_duration(suspended))));
    optional("Ends by", job.ends_by().filter(|_| !status.state.is_final()).map(clock));
    optional("Ended", status.ended.map(clock));
    optional("Exit code", status.exit_code.map(|code| code.to_string()));
    let used = &status.used;
    optional("Devices idle", used.idle_percent().map(|percent| format!("{percent:.1} %")));
    let report = status.report.clone().unwrap_or_default();
    optional("Peak memory", report.peak_memory.map(|peak| of_requested(peak, job.spec.each.memory)));
    optional("CPU time", status.report.as_ref().map(|report| cpu_time(job, report)));
    for device in &report.devices {
        optional("GPU", Some(format!("{} on {}: {}", device.name, device.node, describe_device(device))));
    }
    let energy = (used.energy_millijoules > 0).then(|| format!("{:.4} kWh", used.energy_millijoules as f64 / 3.6e9));
    optional("Energy", energy);
    optional("Attempts", Some(status.attempts.to_string()));
    optional("Before that", Some(status.before.clone()));
    for attempt in &status.earlier {
        optional("Earlier", Some(format!("{attempt} at {}", clock(attempt.ended))));
    }
    optional("Nodes", Some(status.node_names.join(" ")));
    lines.into_iter().map(|(name, text)| format!("{:<11} {text}\n", format!("{name}:"))).collect()
}
