#![allow(clippy::unwrap_used)]
//! Jobs that their nodes refuse, and jobs that have to give way.

use std::time::Duration;

use hoist_proto::{
    protocol::Protocol,
    spec::{
        EndCause, JobPhase, JobSpec, JobState, JobTaskStatus, JobWarning, Node, PartitionSpec, QueueSpec, SessionSpec,
        Task, TaskState, TaskStatus,
    },
};

use super::tests::{JobQueueFixture, caller, job};

const HOUR: Duration = Duration::from_hours(1);

/// Returns a node with one GPU, on which a job has started.
async fn running(spec: JobSpec) -> JobQueueFixture {
    let lab = JobQueueFixture::new(1, 1).await;
    let main = PartitionSpec { name: "main".into(), preempt: true, epilog: Some("true".into()), ..Default::default() };
    let rules = QueueSpec { partitions: vec![main], ..QueueSpec::default() };
    lab.control.set_queue_spec(caller("root"), rules).await.unwrap();

    lab.submit("ann", spec).await;
    lab.run().await;
    lab
}

async fn report(lab: &JobQueueFixture, state: TaskState, phase: JobPhase) {
    let job = Some(Box::new(JobTaskStatus { phase: Some(phase), fault: None }));
    let status = |task: &Task| TaskStatus { state, job: job.clone(), ..task.status.clone() };
    lab.world.agent(|task| (task.status.state == TaskState::Running).then(|| status(task))).await;
    lab.run().await;
}

async fn an_hour_later(lab: &JobQueueFixture) {
    lab.world.clock.advance(HOUR);
    lab.run().await;
}

async fn submit_urgent(lab: &JobQueueFixture) {
    lab.submit("bob", JobSpec { priority: 5, ..job("urgent", 1) }).await;
    lab.run().await;
}

#[tokio::test]
async fn refused_starts_use_up_no_retries() {
    let lab = running(JobSpec { retries: 1, ..job("train", 1) }).await;
    for _ in 0..20 {
        report(&lab, TaskState::Rejected, JobPhase::Refused).await;
        an_hour_later(&lab).await;
    }

    lab.finish("1", 1).await;
    assert_eq!(lab.text(), "1 train running\n");
    lab.finish("1", 1).await;
    assert_eq!(lab.get("1").status.state, JobState::Failed);
}

#[tokio::test]
async fn a_preempted_job_runs_on_for_its_grace_period() {
    let warning = Some(JobWarning { signal: "USR1".into(), before: HOUR });
    let lab = running(JobSpec { warning, grace: Some(HOUR), time_limit: Some(HOUR * 9), ..job("train", 1) }).await;
    submit_urgent(&lab).await;

    let task = lab.control.job_tasks(&caller("ann"), "1").unwrap().remove(0);
    assert_eq!((task.desired, task.signal.as_deref()), (TaskState::Running, Some("USR1")));

    an_hour_later(&lab).await;
    assert_eq!(lab.get("1").status.end_cause, Some(EndCause::Preempted));
    lab.finish("2", 0).await;
    assert_eq!(lab.text(), "1 train running\n2 urgent completed\n");
    assert_eq!(lab.get("1").status.end_cause, None);
}

#[tokio::test]
async fn an_unprivileged_user_cannot_keep_a_device_by_a_long_grace_period() {
    let mut spec = JobSpec { grace: Some(HOUR * 24), ..job("train", 1) };
    spec.container.run_as = Some(hoist_proto::spec::RunAs { uid: 1000, gid: 1000, ..Default::default() });
    let lab = running(spec).await;

    lab.control.cancel_jobs(caller("root"), "1").await.unwrap();
    lab.world.settle().await;

    let task = lab.control.job_tasks(&caller("ann"), "1").unwrap().remove(0);
    assert_eq!((task.desired, task.spec.stop_timeout), (TaskState::Shutdown, Some(HOUR / 4)));
}

#[tokio::test]
async fn a_preempted_session_stays_stopped() {
    let lab = running(JobSpec { session: Some(SessionSpec::default()), ..job("dev", 1) }).await;
    submit_urgent(&lab).await;

    lab.finish("2", 0).await;
    assert_eq!(lab.text(), "1 dev completed (preempted by job 2)\n2 urgent completed\n");
}

#[tokio::test]
async fn a_job_in_its_epilog_is_neither_preempted_nor_timed_out() {
    let lab = running(JobSpec { time_limit: Some(HOUR / 2), ..job("train", 1) }).await;
    report(&lab, TaskState::Running, JobPhase::Epilog).await;
    submit_urgent(&lab).await;
    an_hour_later(&lab).await;

    lab.finish("1", 0).await;
    assert_eq!(lab.text(), "1 train completed\n2 urgent running\n");
}

#[tokio::test]
async fn an_older_node_gets_no_jobs_of_a_partition_with_scripts() {
    let lab = running(job("first", 1)).await;
    lab.submit("ann", job("second", 1)).await;

    let node = lab.get("1").status.nodes.remove(0);
    let downgrade = |node: &mut Node| node.description.protocol = Protocol::SESSIONS;
    lab.world.store.update(|tx| tx.modify::<Node>(&node, downgrade)).await.unwrap();

    lab.finish("1", 0).await;
    assert_eq!(lab.get("2").status.state, JobState::Pending);
}
