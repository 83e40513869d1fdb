//! `hoist queue`

use std::time::Duration;

use hoist_docker::dto::problem::ProblemReport;
use hoist_proto::{
    clock::Timestamp,
    spec::{Job, JobState, QueueSpec},
    unit,
};

use super::ls::{JOB_HEADINGS, collapse_arrays, describe_resources, row, whole_seconds};
use crate::{
    CommandResult, Context, Exit,
    args::job::{QueueArgs, QueueCommand},
    failure::Failure,
    format::{ListLayout, ListRow},
};

const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

const QUEUE_TABLE: ListLayout<'_> = ListLayout {
    headings: JOB_HEADINGS,
    columns: "{{.Job}}\t{{.Name}}\t{{.User}}\t{{.Priority}}\t{{.Tasks}}\t{{.Wants}}\t{{.Waits}}\t{{.Starts}}\t{{.Reason}}",
    quiet: "{{.Job}}",
    may_drop: &["Tasks", "Priority", "Wants", "Waits", "Starts", "User"],
};

/// Shows the pending jobs, or shows or replaces the rules.
pub async fn queue(cx: &Context, args: QueueArgs) -> CommandResult {
    match args.command {
        Some(QueueCommand::Rules { file: None }) => {
            let rules: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
            let text = serde_yaml::to_string(&rules).map_err(|error| Failure::from_error(&error))?;
            cx.printer.text(text)?;
            Ok(Exit::OK)
        }
        Some(QueueCommand::Rules { file: Some(path) }) => {
            let text = hoist_toolbox::text_file::read(&path)?;
            let rules = read(&text).map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;
            cx.client.put("/hoist/v1/queue").json(&rules)?.done().await?;
            if rules.unprivileged && rules.max_priority.is_none() && rules.partitions.iter().any(|one| one.preempt) {
                cx.printer.warn("with preempt and without max_priority, every user can stop the jobs of others; set max_priority: 0");
            }

            warn_of_refused_services(cx).await;
            Ok(Exit::OK)
        }
        None => list(cx, args.format.format.as_deref()).await,
    }
}

/// The rules are in force by now, so a report that is late or not allowed for this user is no failure.
async fn warn_of_refused_services(cx: &Context) {
    let report = cx.client.get("/hoist/v1/problems").read::<ProblemReport>();
    let Ok(Ok(report)) = tokio::time::timeout(REPORT_TIMEOUT, report).await else { return };

    for problem in report.problems.iter().filter(|problem| problem.kind() == "queue") {
        cx.printer.warn(problem.to_string());
    }
}

/// Parses the queue's rules. An empty file is refused, as it is most likely a mistake: the wrong file, or a command
/// that failed before the pipe.
fn read(text: &str) -> Result<QueueSpec, String> {
    hoist_toolbox::nesting::check_yaml(text).map_err(|error| error.to_string())?;

    match serde_yaml::from_str::<Option<QueueSpec>>(text) {
        Ok(Some(rules)) => Ok(rules),
        Ok(None) => Err("contains no rules; to restore the default rules, use a file with {}".into()),
        Err(error) => Err(error
            .to_string()
            .replace("expected u32", "expected a whole number from 0 to 4294967295")
            .replace("expected i32", "expected a whole number")
            .replace("expected f64", "expected a number")),
    }
}

async fn list(cx: &Context, format: Option<&str>) -> CommandResult {
    let jobs: Vec<Job> = cx.client.get("/hoist/v1/jobs").flag("others", true).read().await?;
    let now = Timestamp::now();
    let mut waiting: Vec<&Job> = jobs.iter().filter(|job| job.status.state == JobState::Pending).collect();
    // Sorted by the expected start, as far as it is known.
    waiting.sort_by_key(|job| {
        let expected = job.status.expected;
        (expected.is_none(), expected, std::cmp::Reverse(job.spec.priority), waits_since(job), job.number)
    });
    let entry = |job: &Job, row: ListRow| {
        let starts = job.status.expected.map(|at| match whole_seconds(at.duration_since(now)) {
            span if span.is_zero() => "now".to_owned(),
            span => format!("in {}", unit::format_duration(span)),
        });
        row.set("Wants", describe_resources(job))
            .set("Waits", unit::format_duration(whole_seconds(now.duration_since(waits_since(job)))))
            .set("Starts", starts.unwrap_or_default())
    };
    let rows = if format.is_some() {
        waiting.into_iter().map(|job| entry(job, row(job, now))).collect()
    } else {
        // The first job of an array represents the others.
        collapse_arrays(waiting, now).into_iter().map(|(job, row)| entry(job, row)).collect()
    };
    QUEUE_TABLE.print(cx.printer, format, false, false, rows)?;
    Ok(Exit::OK)
}

/// The time in which a session was stopped does not count as waiting.
fn waits_since(job: &Job) -> Timestamp {
    job.spec.begin.filter(|_| job.spec.session.is_some() && job.status.attempts > 0).unwrap_or(job.meta.created)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_rules_file_is_rejected() {
        for text in ["", "# nothing yet\n", "~"] {
            assert!(read(text).unwrap_err().contains("contains no rules"), "{text:?}");
        }
        assert_eq!(read("{}").unwrap(), QueueSpec::default());
        assert_eq!(read("partitions: [{name: all}]").unwrap().partitions.len(), 1);
        assert!(read("partitons: []").unwrap_err().contains("partitons"));
    }
}
