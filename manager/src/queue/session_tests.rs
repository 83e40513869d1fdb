#![allow(clippy::unwrap_used)]
//! Sessions, whose files must outlast every way in which an attempt ends.

use std::time::Duration;

use hoist_proto::spec::{
    AccountSpec, JobChange, JobSpec, JobState, QueueSpec, SessionSpec, SessionState, Task, TaskStatus,
};

use super::tests::{JobQueueFixture, caller, job};
use crate::control::{SessionStep, StartingSession};

impl JobQueueFixture {
    /// Runs the loops until the session's new container is waiting for its files.
    async fn starting(&self) -> StartingSession {
        self.run().await;
        let create_container = |task: &Task| {
            let container_id = Some(format!("container-{}", task.id));
            task.status.container_id.is_none().then(|| TaskStatus { container_id, ..task.status.clone() })
        };
        self.world.agent(create_container).await;
        let id = self.get("1").id;
        if let SessionStep::Measure { files, .. } = self.control.session_step(&id) {
            self.control.record_session_size(&id, &files.container, 5, true).await.unwrap();
        }
        match self.control.session_step(&id) {
            SessionStep::Start(starting) => *starting,
            other => panic!("{other:?}\n{}", self.text()),
        }
    }

    fn containers(&self) -> Vec<String> {
        self.world
            .store
            .view(|tables| tables.tasks().iter().filter_map(|task| task.status.container_id.clone()).collect())
    }
}

#[tokio::test]
async fn a_container_is_kept_until_the_next_one_has_its_files() {
    let (lab, ann) = (JobQueueFixture::new(1, 1).await, caller("ann"));
    lab.submit("ann", JobSpec { session: Some(SessionSpec::default()), ..job("dev", 1) }).await;
    let (id, first) = (lab.get("1").id, lab.starting().await);
    assert!(first.source.is_none());
    lab.control.hand_over_session(&id, &first).await.unwrap();
    lab.run().await;
    assert_eq!(lab.control.session(&ann, "dev").unwrap().state, SessionState::Running);

    // It is requeued, and the copy fails.
    lab.control.requeue_jobs(ann.clone(), "1").await.unwrap();
    let second = lab.starting().await;
    lab.control.end_session(&id, &second.task.service, JobState::Failed, "the disk is full").await.unwrap();
    // A copy that ends after its attempt changes nothing.
    lab.control.hand_over_session(&id, &second).await.unwrap();
    lab.run().await;
    lab.world.clock.advance(Duration::from_hours(90 * 24));
    lab.run().await;
    assert_eq!(lab.text(), "1 dev failed (the disk is full)\n");

    lab.control.start_session(&ann, "dev").await.unwrap();
    let third = lab.starting().await;
    assert_eq!(third.source.as_ref().unwrap().1.container, first.container);
    assert!(lab.containers().contains(&first.container));
    lab.control.hand_over_session(&id, &third).await.unwrap();
    lab.run().await;
    assert_eq!(lab.containers(), [third.container]);

    lab.control.stop_session(&ann, "dev").await.unwrap();
    lab.run().await;
    assert!(lab.control.remove_session(&caller("bob"), "ann/dev").await.is_err());
    lab.control.remove_session(&ann, "dev").await.unwrap();
    lab.run().await;
    assert_eq!(lab.containers(), [""; 0]);
}

#[tokio::test]
async fn a_stopped_session_can_leave_a_project_that_no_longer_admits_its_owner() {
    let lab = JobQueueFixture::new(1, 1).await;
    let ann = caller("ann");
    let spec = JobSpec { session: Some(SessionSpec::default()), project: Some("vision".into()), ..job("dev", 1) };
    lab.submit("ann", spec).await;
    lab.control.stop_session(&ann, "dev").await.unwrap();
    lab.run().await;

    let vision = AccountSpec { members: Some(vec!["bob".into()]), ..AccountSpec::default() };
    let rules = QueueSpec { projects: [("vision".into(), vision)].into(), ..QueueSpec::default() };
    lab.control.set_queue_spec(caller("root"), rules).await.unwrap();
    let refusal = lab.control.start_session(&ann, "dev").await.unwrap_err();
    assert!(refusal.to_string().contains("hoist job update --project '' dev"), "{refusal}");

    let change = JobChange { project: Some(String::new()), partition: Some("default".into()), ..JobChange::default() };
    lab.control.update_jobs(ann.clone(), "dev", change).await.unwrap();
    lab.control.start_session(&ann, "dev").await.unwrap();
    assert_eq!(lab.get("1").spec.project, None);
    assert_eq!(lab.get("1").spec.partition.as_deref(), Some("default"));
}
