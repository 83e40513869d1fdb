#![allow(clippy::unwrap_used)]
//! Jobs whose node cannot fetch their image.

use std::time::Duration;

use hoist_proto::{
    clock::Clock,
    spec::{Availability, JobSpec, JobState, Node, NodeState, Task, TaskImage, TaskState, TaskStatus},
};

use super::tests::{JobQueueFixture, job};

/// Returns after how many rejections a job fails. `holder` is the state of the other node, if that had the image.
async fn attempts_until_failure(holder: Option<NodeState>) -> u32 {
    let lab = JobQueueFixture::new(2, 1).await;
    let other = lab.world.store.view(|tables| tables.nodes().iter().next().unwrap().id.clone());
    let set_aside = |node: &mut Node| {
        node.spec.availability = Availability::Pause;
        node.status.state = holder.unwrap_or(NodeState::Down);
    };
    lab.world.store.update(|tx| tx.modify::<Node>(&other, set_aside)).await.unwrap();

    let image = holder.map(|_| TaskImage { id: "sha256:1".into(), node: other });
    lab.submit("ann", JobSpec { image, ..job("train", 1) }).await;

    for _ in 0..40 {
        lab.world.clock.advance(Duration::from_mins(5));
        lab.run().await;

        let at = lab.world.clock.now();
        let rejected = TaskStatus { state: TaskState::Rejected, at, lacks_image: true, ..TaskStatus::default() };
        lab.world.agent(|task: &Task| (task.status.state == TaskState::Running).then(|| rejected.clone())).await;
    }

    let status = lab.get("1").status;
    assert_eq!(status.state, JobState::Failed, "{}", lab.text());
    status.attempts
}

#[tokio::test]
async fn an_image_that_no_node_had_fails_the_job_at_once() {
    assert_eq!(attempts_until_failure(None).await, 1);
}

#[tokio::test]
async fn a_job_is_tried_for_longer_while_a_node_is_away() {
    assert_eq!(attempts_until_failure(Some(NodeState::Ready)).await, 5);
    assert_eq!(attempts_until_failure(Some(NodeState::Down)).await, 12);
}
