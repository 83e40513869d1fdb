//! `hoist job kill` and `scancel --signal`.

use hoist_proto::{
    signal::Signal,
    spec::{Job, JobState, Task, TaskState},
};

use super::{jobs_named, path};
use crate::{Context, client::path_segment, failure::Failure};

/// A signal, and the processes of a job that it is for.
#[derive(Debug, Clone, Copy)]
pub struct JobSignal<'a> {
    name: &'a str,
    recipients: SignalRecipients,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SignalRecipients {
    Programs,
    Script,
    All,
}

impl<'a> JobSignal<'a> {
    /// Reads the flags `--signal`, `--batch` and `--full`.
    pub fn from_flags(name: &'a str, batch: bool, full: bool) -> Result<Self, Failure> {
        if name.parse::<Signal>().is_err() {
            return Err(Failure::new(format!("invalid --signal {name:?}: expected a name such as USR1, or a number")));
        }

        let recipients = match (batch, full) {
            (_, true) => SignalRecipients::All,
            (true, false) => SignalRecipients::Script,
            (false, false) => SignalRecipients::Programs,
        };
        Ok(Self { name, recipients })
    }

    /// Sends the signal to the running jobs with this name, and returns their labels. SIGKILL cancels the waiting ones.
    pub async fn send(self, cx: &Context, name: &str) -> Result<Vec<String>, Failure> {
        let is_kill = self.name.parse::<Signal>().ok() == "KILL".parse().ok();
        let jobs = jobs_named(cx, name).await?;
        let mut reached = Vec::new();

        // These come first, or they would start in the place of those that are killed.
        for job in jobs.iter().filter(|job| is_kill && job.status.state == JobState::Pending) {
            cx.client.post(format!("{}/cancel", path(job.id.as_str()))).done().await?;
            reached.push(job.label());
        }

        for job in jobs.iter().filter(|job| job.status.state == JobState::Running) {
            let containers = self.containers(cx, job).await?;
            for container in &containers {
                self.send_to_container(cx, container).await?;
            }
            reached.extend(containers.first().map(|_| job.label()));
        }

        if reached.is_empty() {
            let is_replica = jobs.iter().any(|job| job.spec.replica.is_some());
            let what = if is_replica { "the replica of a service" } else { "not running" };
            cx.printer.say(format!("job {name} is {what}, and gets no signal"));
        }
        Ok(reached)
    }

    /// Returns the containers that get the signal. The first task's is last, as its end stops the others.
    async fn containers(self, cx: &Context, job: &Job) -> Result<Vec<String>, Failure> {
        let mut tasks: Vec<Task> = cx.client.get(format!("{}/tasks", path(job.id.as_str()))).read().await?;

        let has_one_script = job.spec.batch.as_ref().is_some_and(|batch| batch.tasks > 0);
        if self.recipients == SignalRecipients::Script && has_one_script {
            tasks.retain(|task| task.slot == 1);
        }

        // A script that signals its own job may do so before its node has reported it as running.
        tasks.retain(|task| task.status.state >= TaskState::Ready && !task.status.state.is_final());
        Ok(tasks.into_iter().rev().filter_map(|task| task.status.container_id).collect())
    }

    async fn send_to_container(self, cx: &Context, container: &str) -> Result<(), Failure> {
        let container = path_segment(container);
        let to = match self.recipients {
            SignalRecipients::Programs => "programs",
            SignalRecipients::Script => "script",
            SignalRecipients::All => "all",
        };

        let request = cx.client.post(format!("/hoist/v1/containers/{container}/signal"));
        match request.query("signal", self.name).query("to", to).done().await {
            // Daemons of earlier releases do not have this route, and refuse unknown ones to users without root.
            Err(error) if matches!(error.status(), Some(403 | 404)) => {
                if self.recipients == SignalRecipients::Script {
                    return Err(
                        Failure::from(error).hint("--batch needs Hoist 0.11 on the managers and the job's node")
                    );
                }
                Ok(cx.client.post(format!("/containers/{container}/kill")).query("signal", self.name).done().await?)
            }
            sent => Ok(sent?),
        }
    }
}
