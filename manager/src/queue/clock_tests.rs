//! The queue after a leader whose clock was ahead.

use std::time::Duration;

use hoist_proto::{
    clock::Clock,
    spec::{CronSpec, Job, JobRequest, JobState, Queue},
};

use super::tests::{JobQueueFixture, caller, job};
use crate::jobs::start_pause;

const HOUR: Duration = Duration::from_hours(1);

#[tokio::test]
async fn a_job_pauses_after_failed_starts_but_does_not_wait_for_the_clock() {
    for (ahead, state) in [(Duration::ZERO, JobState::Pending), (Duration::from_secs(200), JobState::Running)] {
        let lab = JobQueueFixture::new(1, 1).await;
        lab.submit("ann", job("train", 1)).await;
        let id = lab.get("1").id;

        let then = lab.world.clock.now() + ahead;
        for _ in 0..2 {
            let fail = |job: &mut Job| job.status.failed_starts = Some(start_pause::after_failure(job, then));
            lab.world.store.update(|tx| tx.modify::<Job>(&id, fail)).await.unwrap();
        }
        lab.run().await;
        assert_eq!(lab.get("1").status.state, state);

        lab.world.clock.advance(Duration::from_secs(2));
        lab.run().await;
        assert_eq!(lab.get("1").status.state, JobState::Running);
    }
}

#[tokio::test]
async fn a_schedule_begins_again_only_if_the_clock_was_far_ahead() {
    let lab = JobQueueFixture::new(1, 1).await;
    let request = JobRequest { spec: job("report", 1), ..JobRequest::default() };
    let spec = CronSpec { schedule: "@hourly".into(), request, ..CronSpec::default() };
    lab.control.add_cron(caller("ann"), spec).await.unwrap();

    let queue = || lab.world.store.view(|tables| tables.queue().cloned().unwrap());
    let id = queue().id.clone();
    let right = queue().crons["report"].next.unwrap();

    for (stored, expected) in [(right + HOUR, right + HOUR), (right + HOUR * 9000, right)] {
        let plan = |queue: &mut Queue| queue.crons.get_mut("report").unwrap().next = Some(stored);
        lab.world.store.update(|tx| tx.modify::<Queue>(&id, plan)).await.unwrap();
        lab.run().await;
        assert_eq!(queue().crons["report"].next, Some(expected));
    }
}
