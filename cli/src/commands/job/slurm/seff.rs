//! `seff`: what a job has used, beside what it had.

use hoist_proto::{clock::Timestamp, spec::Job};

use super::{
    super::{jobs_named, show::describe_device},
    fields::{SlurmJobRow, exit_code_and_signal, format_slurm_duration, state},
};
use crate::{CommandResult, Context, Exit, failure::Failure};

/// Shows the efficiency of jobs.
pub async fn run(cx: &Context, words: &[String]) -> CommandResult {
    if words.is_empty() || words.iter().any(|word| word.starts_with('-')) {
        return Err(Failure::usage("seff takes only the numbers of jobs").hint("usage: seff JOB..."));
    }
    let mut reports = Vec::new();
    for name in words {
        reports.extend(jobs_named(cx, name).await?.iter().map(report));
    }
    cx.printer.text(reports.join("\n"))?;
    Ok(Exit::OK)
}

fn report(job: &Job) -> String {
    let entry = SlurmJobRow { job, waiting: None, now: Timestamp::now() };
    let exit = job.status.state.is_final().then(|| format!(" (exit code {})", exit_code_and_signal(job).0));
    let mut lines = vec![format!("Job ID: {}", job.slurm_id())];
    lines.extend(job.array.map(|_| format!("Array Job ID: {}", job.label())));
    lines.extend([
        "Cluster: hoist".to_owned(),
        format!("User: {}", job.user),
        format!("State: {}{}", state(job).0, exit.unwrap_or_default()),
        format!("Nodes: {}", job.spec.tasks),
        format!("Cores per node: {}", entry.cpus() / u64::from(job.spec.tasks.max(1))),
    ]);
    let Some(report) = job.status.report.as_ref().filter(|_| job.status.ended.and(job.status.started).is_some()) else {
        lines.push("Efficiency is only available for jobs that have run and ended.".to_owned());
        return lines.join("\n") + "\n";
    };
    let time = |seconds| format_slurm_duration(seconds, true);
    let percent = |part: f64, whole: f64| if whole > 0.0 { part / whole * 100.0 } else { 0.0 };
    let core_millis = job.run_time(entry.now).as_millis() as f64 * entry.cpus() as f64;
    let efficiency = percent(report.cpu_millis() as f64, core_millis);
    lines.extend([
        format!("CPU Utilized: {}", time(report.cpu_millis() / 1000)),
        format!("CPU Efficiency: {efficiency:.2}% of {} core-walltime", time(entry.seconds() * entry.cpus())),
        format!("Job Wall-clock time: {}", time(entry.seconds())),
    ]);
    if let Some(peak) = report.peak_memory {
        let limit = job.spec.each.memory;
        lines.push(format!("Memory Utilized: {}", size(peak)));
        let efficiency = percent(peak as f64, limit as f64);
        lines.extend((limit > 0).then(|| format!("Memory Efficiency: {efficiency:.2}% of {}", size(limit))));
    }
    let devices = report.devices.iter();
    lines.extend(devices.map(|device| format!("GPU {} on {}: {}", device.name, device.node, describe_device(device))));
    lines.join("\n") + "\n"
}

/// Formats a size as `seff` does, whose units are powers of 1024.
fn size(bytes: u64) -> String {
    let megabytes = bytes as f64 / f64::from(1 << 20);
    if megabytes < 1024.0 { format!("{megabytes:.2} MB") } else { format!("{:.2} GB", megabytes / 1024.0) }
}
