//! `squeue --json` and `sacct --json`: a job with Slurm's keys.

use hoist_proto::{clock::Timestamp, spec::Job};
use hoist_toolbox::json;
use serde_json::{Value, json};

use super::fields::{SlurmJobRow, exit_code_and_signal, state};

/// Returns a number in Slurm's form for values that may be missing.
pub fn number(value: Option<i64>) -> Value {
    json!({ "set": value.is_some(), "infinite": false, "number": value.unwrap_or(0) })
}

fn time(at: Option<Timestamp>) -> Value {
    number(at.map(Timestamp::as_second))
}

fn exit_code(job: &Job) -> Value {
    let (code, signal) = exit_code_and_signal(job);
    json!({ "return_code": number(Some(code.into())), "signal": { "id": number(Some(signal.into())) } })
}

/// Returns one entry of the `jobs` of `sacct`.
pub fn accounted_job(entry: SlurmJobRow<'_>) -> Value {
    let (job, status) = (entry.job, &entry.job.status);
    let get = |field: &str| entry.get(field, true).unwrap_or_default();
    let second = |at: Option<Timestamp>| at.map_or(0, Timestamp::as_second);
    let cpu_millis = status.report.as_ref().map_or(0, |report| report.cpu_millis());
    json!({
        "account": get("account"),
        "allocation_nodes": job.spec.tasks,
        "array": { "job_id": job.array.map_or(0, |_| job.number), "task_id": number(job.array.map(|array| array.index.into())) },
        "exit_code": exit_code(job),
        "job_id": job.unique_number().unwrap_or(job.number),
        "name": job.spec.name,
        "nodes": get("nodelist"),
        "partition": get("partition"),
        "state": { "current": [state(job).0], "reason": get("reason") },
        "time": {
            "elapsed": entry.seconds(),
            "end": second(status.ended),
            "start": second(status.started),
            "submission": job.meta.created.as_second(),
            "suspended": job.suspended_time(entry.now).as_secs(),
            "total": { "seconds": cpu_millis / 1000, "microseconds": cpu_millis % 1000 * 1000 },
        },
        "user": job.user,
        "working_directory": get("workdir"),
    })
}

/// Returns one entry of the `jobs` of `squeue`, with Hoist's own keys beside Slurm's.
///
/// # Errors
/// Does not fail for jobs received from the daemon.
pub fn job(entry: SlurmJobRow<'_>) -> Result<Value, serde_json::Error> {
    let (job, status, spec) = (entry.job, &entry.job.status, &entry.job.spec);
    let get = |field: &str| entry.get(field, false).unwrap_or_default();
    let count = |field: &str| number(get(field).parse().ok());
    let minutes = spec.time_limit.and_then(|limit| i64::try_from(limit.as_secs() / 60).ok());

    let keys = [
        ("account", json!(spec.project.clone().unwrap_or_default())),
        ("array_job_id", number(Some(job.array.map_or(0, |_| i64::try_from(job.number).unwrap_or(0))))),
        ("array_task_id", number(job.array.map(|array| array.index.into()))),
        ("batch_host", json!(status.node_names.first())),
        ("command", json!(get("command"))),
        ("cpus", count("ncpus")),
        ("current_working_directory", json!(get("workdir"))),
        ("end_time", time(status.ended)),
        ("exit_code", exit_code(job)),
        ("job_id", json!(job.unique_number().unwrap_or(job.number))),
        ("job_state", json!([state(job).0])),
        ("name", json!(spec.name)),
        ("node_count", count("nnodes")),
        ("nodes", json!(status.node_names.join(","))),
        ("partition", json!(get("partition"))),
        ("priority", count("priority")),
        ("qos", json!(get("qos"))),
        ("start_time", time(status.started.or(status.expected))),
        ("state_reason", json!(get("reason"))),
        ("submit_time", time(Some(job.meta.created))),
        ("tasks", count("ntasks")),
        ("time_limit", json!({ "set": true, "infinite": minutes.is_none(), "number": minutes.unwrap_or(0) })),
        ("user_id", json!(job.uid)),
        ("user_name", json!(job.user)),
    ];
    let mut all = json::to_value(&job)?;
    if let Value::Object(all) = &mut all {
        all.extend(keys.map(|(name, value)| (name.to_owned(), value)));
    }
    Ok(all)
}
