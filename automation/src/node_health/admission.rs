//! Decides whether the tasks of a job may start on their nodes.

use std::{collections::HashSet, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use hoist_proto::{
    id::{NodeId, ServiceId},
    spec::{JobPhase, NodeFault, Task},
};
use hoist_store::{Tables, WatchWakeup};

use super::blame::{Verdict, judge};
use crate::Leader;

const RETRY_PAUSE: Duration = Duration::from_secs(2);

pub(crate) async fn run(leader: &Leader) {
    let all = |tables: &Tables| -> HashSet<ServiceId> { tables.tasks().iter().filter_map(waiting_attempt).collect() };
    let (mut changed, mut watch) = leader.control.store().watch(all);
    let mut running = FuturesUnordered::new();
    let mut attended = HashSet::new();

    loop {
        for attempt in changed {
            if let Some(tasks) = leader.control.tasks_to_admit(&attempt)
                && attended.insert(attempt.clone())
            {
                running.push(async move {
                    admit(leader, &tasks).await;
                    attempt
                });
            }
        }

        changed = tokio::select! {
            Some(attempt) = running.next() => attended.take(&attempt).into_iter().collect(),
            wake = watch.next() => match wake {
                WatchWakeup::Commits(commits) => {
                    let events = commits.iter().flat_map(|commit| &commit.events);
                    events.filter_map(|event| waiting_attempt(event.of::<Task>()?.1?)).collect()
                }
                WatchWakeup::Resync => leader.view(all),
                WatchWakeup::Closed => return,
            },
        };
    }
}

fn waiting_attempt(task: &Arc<Task>) -> Option<ServiceId> {
    matches!(task.status.job_phase()?, JobPhase::Waiting(_)).then(|| task.service.clone())
}

async fn admit(leader: &Leader, tasks: &[Arc<Task>]) {
    let mut nodes = HashSet::new();
    let mut questions = Vec::new();
    for task in tasks {
        if nodes.insert(&task.node) {
            questions.push(unfit_node(leader, task));
        }
    }

    let unfit: Vec<_> = join_all(questions).await.into_iter().flatten().collect();
    if let Err(error) = leader.control.admit_tasks(tasks, &unfit).await {
        tracing::warn!(%error, "cannot record whether a job may start");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Returns a task's node if the task must not start there, with the fault if no other job should either.
async fn unfit_node(leader: &Leader, task: &Task) -> Option<(NodeId, Option<NodeFault>)> {
    let JobPhase::Waiting(missing) = task.status.job_phase()? else { return None };
    let node = leader.view(|tables| tables.nodes().get(task.node.as_ref()?).cloned())?;

    for directory in missing {
        // A node whose port the leader cannot reach runs jobs all the same.
        let verdict = judge(leader, &node, directory).await.unwrap_or(Verdict::Start);
        if verdict != Verdict::Start {
            tracing::info!(
                task = task.name,
                node = node.display_name(),
                ?directory,
                "a job waits again for a directory"
            );
            return Some((node.id.clone(), verdict.fault(directory)));
        }
    }
    None
}
