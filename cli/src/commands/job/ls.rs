//! `hoist job ls`

use hoist_proto::{
    clock::Timestamp,
    spec::{Job, JobResources, JobState},
    unit,
};
use hoist_toolbox::json;

use crate::{
    CommandResult, Context, Exit,
    args::job::{JobFilterArgs, JobLsArgs},
    failure::Failure,
    format::{ListLayout, ListRow},
};

/// The fields of a job in templates, with the headings of their columns.
pub const JOB_HEADINGS: &[(&str, &str)] = &[
    ("ID", "ID"),
    ("Job", "JOB"),
    ("Name", "NAME"),
    ("User", "USER"),
    ("Project", "PROJECT"),
    ("Partition", "PARTITION"),
    ("State", "STATE"),
    ("Priority", "PRIORITY"),
    ("Tasks", "TASKS"),
    ("Wants", "EACH TASK HAS"),
    ("Time", "TIME"),
    ("Image", "IMAGE"),
    ("Attempts", "ATTEMPTS"),
    ("ExitCode", "EXIT CODE"),
    ("Nodes", "NODES"),
    ("Reason", "REASON"),
    ("Expected", "EXPECTED"),
    ("Labels", "LABELS"),
    ("Waits", "WAITS"),
    ("Starts", "EXPECTED"),
];

const JOB_TABLE: ListLayout<'_> = ListLayout {
    headings: JOB_HEADINGS,
    columns: "{{.Job}}\t{{.Name}}\t{{.User}}\t{{.State}}\t{{.Priority}}\t{{.Tasks}}\t{{.Wants}}\t{{.Time}}\t{{.Nodes}}\t{{.Reason}}",
    quiet: "{{.Job}}",
    may_drop: &["Tasks", "Priority", "Wants", "Nodes", "Time", "User"],
};

/// Lists jobs.
pub async fn run(cx: &Context, args: JobLsArgs) -> CommandResult {
    let jobs = selected_jobs(cx, &args.which).await?;
    let shown = jobs.iter().filter(|job| args.all || args.which.state.is_some() || !job.status.state.is_final());
    let now = Timestamp::now();
    let rows = if args.quiet || args.format.format.is_some() {
        shown.map(|job| row(job, now)).collect()
    } else {
        collapse_arrays(shown.collect(), now).into_iter().map(|(_, row)| row).collect()
    };
    JOB_TABLE.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
    Ok(Exit::OK)
}

/// Returns the table rows. The jobs of an array that are in the same state share one row, except running ones.
pub fn collapse_arrays(jobs: Vec<&Job>, now: Timestamp) -> Vec<(&Job, ListRow)> {
    let mut rows = Vec::new();
    for same in jobs.chunk_by(|one, next| one.number == next.number) {
        let mut groups: Vec<(&Job, Vec<u32>)> = Vec::new();
        for job in same {
            let alike = |(first, _): &&mut (&Job, Vec<u32>)| {
                let (one, other) = (&first.status, &job.status);
                other.state != JobState::Running
                    && (one.state, one.held, first.spec.priority) == (other.state, other.held, job.spec.priority)
            };
            let index = job.array.map_or(0, |array| array.index);
            match groups.iter_mut().find(alike) {
                Some((_, indices)) => indices.push(index),
                None => groups.push((job, vec![index])),
            }
        }
        rows.extend(groups.into_iter().map(|(job, indices)| match indices.as_slice() {
            [_, _, ..] => (job, row(job, now).set("Job", format!("{}_[{}]", job.number, ranges(&indices)))),
            _ => (job, row(job, now)),
        }));
    }
    rows
}

/// Formats sorted numbers as ranges, such as `1-3,7`.
pub fn ranges(numbers: &[u32]) -> String {
    let runs = numbers.chunk_by(|one, next| one + 1 == *next);
    let text = runs.filter_map(|run| match run {
        [] => None,
        [one] => Some(one.to_string()),
        [first, .., last] => Some(format!("{first}-{last}")),
    });
    text.collect::<Vec<_>>().join(",")
}

/// Returns the jobs that the flags select.
pub async fn selected_jobs(cx: &Context, which: &JobFilterArgs) -> Result<Vec<Job>, Failure> {
    let state = which.state.as_deref().map(state).transpose()?;
    let mut jobs: Vec<Job> = cx.client.get("/hoist/v1/jobs").flag("me", which.me).read().await?;
    jobs.retain(|job| {
        state.is_none_or(|state| job.status.state == state) && which.user.as_ref().is_none_or(|user| job.user == *user)
    });
    Ok(jobs)
}

fn state(text: &str) -> Result<JobState, Failure> {
    json::from_value(&text.replace([' ', '-'], "_").into()).map_err(|_| {
        Failure::usage(format!(
            "invalid --state {text:?}: expected pending, running, completed, failed, cancelled or timed_out"
        ))
    })
}

/// Returns a job's fields for templates.
pub fn row(job: &Job, now: Timestamp) -> ListRow {
    let since = |from: Option<Timestamp>, to: Timestamp| {
        from.map(|from| unit::format_duration(whole_seconds(to.duration_since(from)))).unwrap_or_default()
    };
    let status = &job.status;
    let time = match status.state {
        JobState::Pending => String::new(),
        JobState::Running => since(status.started, now),
        _ => since(status.started, status.ended.unwrap_or(now)),
    };
    let state = match (status.state, &status.leaving) {
        (JobState::Running, Some(_)) => "ending".to_owned(),
        (JobState::Pending, _) if status.held => "held".to_owned(),
        (state, _) => state.to_string(),
    };
    ListRow::new()
        .set("ID", job.id.to_string())
        .set("Job", job.label())
        .set("Name", job.spec.name.clone())
        .set("User", job.user.clone())
        .set("Project", job.spec.project.clone().unwrap_or_default())
        .set("Partition", job.spec.partition.clone().unwrap_or_default())
        .set("State", state)
        .set("Priority", job.spec.priority.to_string())
        .set("Tasks", job.spec.tasks.to_string())
        .set("Wants", describe_resources(job))
        .set("Time", time)
        .set("Image", job.spec.container.image.clone())
        .set("Attempts", status.attempts.to_string())
        .set("ExitCode", status.exit_code.map(|code| code.to_string()).unwrap_or_default())
        .set("Nodes", status.node_names.join(" "))
        .set("Reason", status.reason.clone())
        .set("Expected", status.expected.map(|at| at.to_string()).unwrap_or_default())
        .labels(&job.spec.labels)
}

/// Describes the requested resources, such as `2 gpu, 4 CPUs, 16GiB`.
pub fn describe_resources(job: &Job) -> String {
    describe_each(&job.spec.each)
}

pub fn describe_each(each: &JobResources) -> String {
    let mut parts: Vec<String> = each.devices.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    parts.extend(each.requests.iter().map(|request| match request.count {
        Some(count) if count > 0 => format!("{count} {}", request.describe()),
        _ => request.describe(),
    }));
    if each.nano_cpus > 0 {
        parts.push(format!("{} CPUs", each.nano_cpus as f64 / 1e9));
    }
    if each.memory > 0 {
        parts.push(unit::format_bytes_binary(each.memory));
    }
    parts.join(", ")
}

/// Returns a duration in whole seconds, or zero if the clock was set back.
pub fn whole_seconds(span: jiff::SignedDuration) -> std::time::Duration {
    std::time::Duration::from_secs(u64::try_from(span.as_secs()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn array_indices_are_formatted_as_ranges() {
        assert_eq!(ranges(&[1, 2, 3, 7, 9, 10]), "1-3,7,9-10");
        assert_eq!(ranges(&[]), "");
    }
}
