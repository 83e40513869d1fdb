//! `squeue --json`: a job with Slurm's keys, beside Hoist's own.

use hoist_proto::clock::Timestamp;
use hoist_toolbox::json;
use serde_json::{Value, json};

use super::fields::{SlurmJobRow, state};

/// Returns a number in Slurm's form for values that may be missing.
fn number(value: Option<i64>) -> Value {
    json!({ "set": value.is_some(), "infinite": false, "number": value.unwrap_or(0) })
}

fn time(at: Option<Timestamp>) -> Value {
    number(at.map(Timestamp::as_second))
}

/// Returns one entry of `jobs`.
///
/// # Errors
/// Does not fail for jobs received from the daemon.
pub fn job(entry: SlurmJobRow<'_>) -> Result<Value, serde_json::Error> {
    let (job, status, spec) = (entry.job, &entry.job.status, &entry.job.spec);
    let get = |field: &str| entry.get(field, false).unwrap_or_default();
    let count = |field: &str| number(get(field).parse().ok());
    let minutes = spec.time_limit.and_then(|limit| i64::try_from(limit.as_secs() / 60).ok());
    let code = i64::from(status.exit_code.unwrap_or(0));
    let (code, signal) = if code > 128 { (0, code - 128) } else { (code, 0) };
    let keys = [
        ("account", json!(spec.project.clone().unwrap_or_default())),
        ("array_job_id", number(Some(job.array.map_or(0, |_| i64::try_from(job.number).unwrap_or(0))))),
        ("array_task_id", number(job.array.map(|array| array.index.into()))),
        ("batch_host", json!(status.node_names.first())),
        ("command", json!(get("command"))),
        ("cpus", count("ncpus")),
        ("current_working_directory", json!(get("workdir"))),
        ("end_time", time(status.ended)),
        ("exit_code", json!({ "return_code": number(Some(code)), "signal": { "id": number(Some(signal)) } })),
        ("job_id", json!(job.number)),
        ("job_state", json!([state(job).0])),
        ("name", json!(spec.name)),
        ("node_count", count("nnodes")),
        ("nodes", json!(status.node_names.join(","))),
        ("partition", json!(get("partition"))),
        ("priority", count("priority")),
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
