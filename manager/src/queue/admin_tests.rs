#![allow(clippy::unwrap_used)]
//! Jobs that are suspended, extended and requeued.

use std::time::Duration;

use hoist_proto::spec::{EndCause, Hours, JobChange, JobSpec, JobState, JobWarning, PartitionSpec, QueueSpec};

use super::tests::{JobQueueFixture, caller, job};
use crate::jobs::suspension;

const HOUR: Duration = Duration::from_hours(1);

/// Returns a queue with one GPU, on which job 1 runs for two hours at most and is warned after one.
async fn busy_queue() -> JobQueueFixture {
    let lab = JobQueueFixture::new(1, 1).await;
    let partition = |name: &str| PartitionSpec {
        name: name.into(),
        max_time_hours: Some(Hours::new(2)),
        preempt: true,
        ..PartitionSpec::default()
    };
    let rules = QueueSpec { partitions: vec![partition("main"), partition("other")], ..QueueSpec::default() };
    lab.control.set_queue_spec(caller("root"), rules).await.unwrap();

    let warning = Some(JobWarning { signal: "USR1".into(), before: HOUR });
    lab.submit("ann", JobSpec { warning, ..job("train", 1) }).await;
    lab.run().await;
    lab
}

async fn pass_hours(lab: &JobQueueFixture, hours: u32) {
    lab.world.clock.advance(HOUR * hours);
    lab.run().await;
}

async fn suspend(lab: &JobQueueFixture) {
    let job = lab.get("1");
    lab.world.store.update(|tx| suspension::suspend(tx, &job)).await.unwrap();
}

fn shift(hours: i64) -> JobChange {
    JobChange { time_shift: Some(hours * 3600), ..JobChange::default() }
}

#[tokio::test]
async fn suspended_job_keeps_its_gpu_and_its_remaining_time() {
    let lab = busy_queue().await;
    lab.submit("bob", job("next", 1)).await;

    suspend(&lab).await;
    pass_hours(&lab, 5).await;
    assert!(lab.get("1").is_suspended() && !lab.get("1").status.warned);
    assert_eq!(lab.get("2").status.state, JobState::Pending);

    lab.control.resume_jobs(caller("root"), "1").await.unwrap();
    pass_hours(&lab, 1).await;
    assert_eq!(lab.get("1").status.state, JobState::Running);

    pass_hours(&lab, 1).await;
    assert_eq!(lab.get("1").status.state, JobState::TimedOut);
    assert_eq!(lab.control.usage(&caller("root"))[0].device_millis / 3_600_000, 7);
}

#[tokio::test]
async fn suspended_job_is_preempted_and_starts_again_unfrozen() {
    let lab = busy_queue().await;
    suspend(&lab).await;

    lab.submit("bob", JobSpec { priority: 5, ..job("urgent", 1) }).await;
    lab.run().await;
    pass_hours(&lab, 1).await;
    lab.finish("2", 0).await;

    let status = lab.get("1").status;
    assert_eq!((status.state, status.suspension), (JobState::Running, None));
    assert_eq!(status.earlier[0].end_cause, Some(EndCause::Preempted));
}

#[tokio::test(start_paused = true)]
async fn suspension_is_undone_if_the_node_does_not_confirm_it() {
    let lab = busy_queue().await;

    let error = lab.control.suspend_jobs(caller("root"), "1").await.unwrap_err().to_string();
    assert!(error.contains("keeps running") && lab.get("1").ends_by().is_some(), "{error}");
}

#[tokio::test]
async fn extension_by_an_admin_lasts_but_its_owner_cannot_add_to_it() {
    let lab = busy_queue().await;
    let update = |user, change| lab.control.update_jobs(caller(user), "1", change);

    pass_hours(&lab, 1).await;
    assert!(lab.get("1").status.warned);
    update("root", shift(8)).await.unwrap();
    pass_hours(&lab, 3).await;
    assert!(!lab.get("1").status.warned);

    lab.control.requeue_and_hold_jobs(caller("ann"), "1").await.unwrap();
    lab.run().await;
    update("ann", JobChange { retries: Some(1), ..shift(-1) }).await.unwrap();
    for refused in [shift(1), shift(-9), JobChange { partition: Some("other".into()), ..JobChange::default() }] {
        update("ann", refused).await.unwrap_err();
    }

    lab.control.hold_jobs(caller("ann"), "1", false).await.unwrap();
    lab.run().await;
    assert_eq!((lab.get("1").status.state, lab.get("1").spec.time_limit), (JobState::Running, Some(HOUR * 9)));
}

#[tokio::test]
async fn zero_time_limit_is_the_partitions_maximum_for_users_and_admins() {
    let lab = busy_queue().await;
    lab.submit("ann", job("next", 1)).await;
    let update = |user, change| lab.control.update_jobs(caller(user), "2", change);

    for (user, hours, partition) in
        [("ann", -1, None), ("root", -1, None), ("root", 8, None), ("ann", 8, Some("other"))]
    {
        update("root", shift(hours)).await.unwrap();

        let partition = partition.map(str::to_owned);
        update(user, JobChange { time_limit: Some(Duration::ZERO), partition, ..JobChange::default() }).await.unwrap();
        assert_eq!(lab.get("2").spec.time_limit, Some(HOUR * 2), "{user} after {hours} hours");
    }
}

#[tokio::test]
async fn only_the_last_attempts_are_kept() {
    let lab = busy_queue().await;

    for code in 1..=22 {
        lab.finish("1", code).await;
        lab.control.requeue_jobs(caller("ann"), "1").await.unwrap();
        lab.run().await;
    }

    let codes: Vec<i32> = lab.get("1").status.earlier.iter().filter_map(|attempt| attempt.exit_code).collect();
    assert_eq!(codes, Vec::from_iter(3..=22));
}
