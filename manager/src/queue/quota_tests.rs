#![allow(clippy::unwrap_used)]
//! Budgets, charges and loans, from the rules to what users see.

mod random;

use std::time::Duration;

use hoist_proto::spec::{JobChange, JobLayout, JobRequest, JobResources, JobSpec, JobState};
use serde_json::{Value, json};

use super::tests::{JobQueueFixture, caller, job};

const HOUR: Duration = Duration::from_hours(1);

async fn lab_with(nodes: u32, rules: Value) -> JobQueueFixture {
    let lab = JobQueueFixture::new(nodes, 4).await;
    lab.control.set_queue_spec(caller("root"), serde_json::from_value(rules).unwrap()).await.unwrap();
    lab
}

async fn advance(lab: &JobQueueFixture, time: Duration) {
    lab.run().await;
    lab.world.clock.advance(time);
    lab.run().await;
}

fn time_to_renewal(lab: &JobQueueFixture) -> Duration {
    lab.control.budgets(&caller("ann"))[0].renews.duration_since(lab.world.store.clock().now()).unsigned_abs()
}

/// Returns the hours that ann has used and reserved.
fn spent(lab: &JobQueueFixture) -> (f64, f64) {
    let budget = &lab.control.budgets(&caller("ann"))[0];
    (budget.used_hours.round(), budget.reserved_hours.round())
}

#[tokio::test]
async fn budget_holds_for_unlimited_extended_and_requeued_jobs_until_it_is_renewed() {
    let lab = lab_with(1, json!({ "half_life_hours": 1, "users": { "ann": { "device_hours": 10 } } })).await;
    advance(&lab, time_to_renewal(&lab)).await;
    lab.submit("ann", JobSpec { time_limit: Some(6 * HOUR), ..job("limited", 1) }).await;
    lab.submit("ann", job("unlimited", 2)).await;
    lab.submit("ann", JobSpec { preemptible: true, ..job("lent", 1) }).await;
    advance(&lab, HOUR).await;
    assert_eq!(spent(&lab), (3.0, 5.0));

    for (user, label, limit) in [("root", "1", 9 * HOUR), ("ann", "2", 4 * HOUR)] {
        let change = JobChange { time_limit: Some(limit), ..JobChange::default() };
        let refusal = lab.control.update_jobs(caller(user), label, change).await.unwrap_err().to_string();
        assert!(refusal.contains("user ann lacks"), "{refusal}");
    }

    advance(&lab, HOUR).await;
    assert_eq!(
        lab.text(),
        "1 limited running\n2 unlimited timed out (the 10 device hours of user ann are used up)\n\
         3 lent running (on loan: it gives way to jobs within their quotas)\n"
    );

    lab.control.requeue_jobs(caller("ann"), "2").await.unwrap();
    advance(&lab, 4 * HOUR).await;
    lab.finish("3", 0).await;
    advance(&lab, time_to_renewal(&lab) - HOUR).await;
    assert_eq!((lab.get("2").status.state, spent(&lab)), (JobState::Pending, (10.0, 0.0)));

    advance(&lab, HOUR).await;
    assert_eq!((lab.get("2").status.state, spent(&lab)), (JobState::Running, (0.0, 0.0)));
}

#[tokio::test]
async fn whole_node_is_charged_in_full_and_to_the_period_in_which_it_was_held() {
    let lab = lab_with(1, json!({ "budget_period": "day", "users": { "ann": { "device_hours": 100 } } })).await;
    advance(&lab, time_to_renewal(&lab) + 22 * HOUR).await;
    lab.submit("ann", JobSpec { layout: JobLayout::WholeNodes, ..job("alone", 1) }).await;
    advance(&lab, 3 * HOUR).await;

    let node = &lab.control.queue_nodes()[0];
    assert_eq!((node.taken_nano_cpus, node.blocked_gpus.len(), node.gres["gpu"].used), (node.nano_cpus, 3, 4));

    lab.finish("1", 0).await;
    let row = &lab.control.usage(&caller("ann"))[0];
    assert_eq!((row.device_millis / 3_600_000, row.cpu_millis / 3_600_000), (3 * 4, 3 * 64));
    assert_eq!(spent(&lab), (4.0, 0.0));
}

#[tokio::test]
async fn small_job_needs_a_quota_of_cpus_but_no_gpus_or_hours() {
    let users = json!({ "ann": { "devices": 0, "device_hours": 0 }, "bob": { "cpus": 0 } });
    let lab = lab_with(1, json!({ "partitions": [{ "name": "main", "cpus_per_gpu": 16 }], "users": users })).await;
    let spec = JobSpec { each: JobResources::default(), ..job("small", 0) };

    lab.submit("ann", spec.clone()).await;
    advance(&lab, 24 * HOUR).await;
    assert_eq!((lab.get("1").status.state, spent(&lab)), (JobState::Running, (0.0, 0.0)));
    assert_eq!(lab.get("1").spec.each.nano_cpus, 1_000_000_000);

    let refusal = lab.control.submit(caller("bob"), JobRequest { spec, ..JobRequest::default() }).await.unwrap_err();
    assert!(refusal.to_string().contains("quota of user bob: 0 CPUs"), "{refusal}");
}

#[tokio::test]
async fn replica_preempts_one_job_of_its_project_to_fit_into_the_quota() {
    let rules =
        json!({ "partitions": [{ "name": "main", "preempt": true }], "projects": { "vision": { "devices": 2 } } });
    let lab = lab_with(1, rules).await;
    for name in ["first", "second"] {
        lab.submit("ann", JobSpec { project: Some("vision".into()), ..job(name, 1) }).await;
        lab.run().await;
    }

    lab.world
        .up("services: {llm: {image: llm, gpus: [{count: 1}], x-hoist-queue: {priority: 8, project: vision}}}")
        .await;
    lab.run().await;
    assert_eq!(
        lab.text(),
        "1 first running\n2 second pending (quota of project vision: 2 of 2 devices are held)\n3 demo_llm.1 running\n"
    );
}
