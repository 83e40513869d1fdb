use std::assert_matches;

use futures_util::FutureExt;
use hoist_proto::spec::{Node, NodeState, TaskState, UpdateState, UpdateStatus};

use super::*;
use crate::testing::TestControlPlane;

/// Returns the entries since the last call as sentences.
fn sentences(chronicle: &mut Chronicle) -> Vec<String> {
    let entries = tokio::task::unconstrained(chronicle.next()).now_or_never().unwrap_or_default();
    entries
        .into_iter()
        .map(|entry| format!("{} {}: {}", entry.subject, entry.what, entry.cause.unwrap_or_default()))
        .collect()
}

async fn change_first<T: Record>(store: &Store, change: impl FnOnce(&mut T) + Send) {
    let id = store.view(|tables| tables.of::<T>().iter().next().unwrap().id().clone());
    store.update(|tx| tx.modify::<T>(&id, change)).await.unwrap();
}

#[tokio::test]
async fn a_node_is_lost_and_back_once_whatever_leaders_come_between() {
    let plane = TestControlPlane::new(1).await;
    let mut recorded = Vec::new();

    for state in
        [NodeState::Unknown, NodeState::Ready, NodeState::Unknown, NodeState::Down, NodeState::Down, NodeState::Ready]
    {
        let mut chronicle = Chronicle::begin(&plane.store);
        change_first(&plane.store, |node: &mut Node| node.status.state = state).await;
        recorded.extend(sentences(&mut chronicle));
    }
    assert_matches!(&recorded[..], [lost, back] if lost.contains("was lost") && back.contains("is back"),
        "{recorded:?}"
    );
}

#[tokio::test]
async fn a_rejection_and_a_failed_update_are_recorded_without_the_output_of_checks() {
    let plane = TestControlPlane::new(1).await;
    plane.up("services: {web: {image: web}}").await;
    plane.settle().await;
    let mut chronicle = Chronicle::begin(&plane.store);

    change_first(&plane.store, |task: &mut Task| {
        task.status.state = TaskState::Rejected;
        task.status.error = Some("no such image".into());
    })
    .await;
    change_first(&plane.store, |service: &mut Service| {
        let message = "unhealthy: wrong password hunter2".into();
        service.update =
            Some(UpdateStatus { state: UpdateState::Paused, started: Timestamp::UNIX_EPOCH, completed: None, message });
    })
    .await;

    let [rejected, paused] = sentences(&mut chronicle).try_into().unwrap();
    assert!(rejected.ends_with("web could not start: no such image"), "{rejected}");
    assert!(paused.ends_with("web paused its update: unhealthy"), "{paused}");
}

#[tokio::test]
async fn missed_commits_are_admitted() {
    let plane = TestControlPlane::new(1).await;
    let mut chronicle = Chronicle::begin(&plane.store);
    for age in 0..2000 {
        change_first(&plane.store, |node: &mut Node| node.status.disk_age = age).await;
    }
    assert!(sentences(&mut chronicle)[0].starts_with("the timeline lacks"));
}

#[test]
fn the_commands_of_hooks_and_quoted_logs_are_left_out() {
    assert_eq!(without_output("post_start hook \"login -p x\" exited with code 1: no"), "post_start hook failed");
    assert_eq!(without_output("exited (1)\npassword=x"), "exited (1)");
}
