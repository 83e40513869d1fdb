#![allow(clippy::unwrap_used)]
//! Jobs with Slurm's kinds of dependencies, and jobs that run scripts.

use hoist_proto::{
    protocol::Protocol,
    spec::{JobBatch, JobCondition, JobDependency, JobRequest, JobResources, JobSpec, Node},
};

use super::tests::{JobQueueFixture, caller, job};

fn after(name: &str, depends: Vec<JobDependency>) -> JobSpec {
    JobSpec { depends, ..job(name, 0) }
}

fn on(job: u64, when: JobCondition) -> JobDependency {
    JobDependency { job, when, ..JobDependency::default() }
}

#[tokio::test]
async fn a_job_can_preempt_the_job_whose_start_it_has_waited_for() {
    let lab = JobQueueFixture::new(1, 1).await;
    let partition = hoist_proto::spec::PartitionSpec { name: "main".into(), preempt: true, ..Default::default() };
    let rules = hoist_proto::spec::QueueSpec { partitions: vec![partition], ..Default::default() };
    lab.control.set_queue_spec(caller("root"), rules).await.unwrap();
    lab.submit("ann", job("low", 1)).await;
    lab.run().await;

    lab.submit("bob", JobSpec { priority: 10, depends: vec![on(1, JobCondition::Start)], ..job("high", 1) }).await;
    lab.run().await;
    assert_eq!(lab.get("2").status.state.to_string(), "running", "{}", lab.text());
    assert_eq!(lab.get("1").status.attempts, 1);
}

#[tokio::test]
async fn jobs_wait_for_start_any_of_and_singleton_dependencies() {
    let lab = JobQueueFixture::new(1, 1).await;
    lab.submit("ann", job("first", 1)).await;
    lab.submit("ann", job("second", 1)).await;
    lab.submit("ann", after("start", vec![on(2, JobCondition::Start)])).await;
    let either = vec![on(1, JobCondition::Failure), on(2, JobCondition::Success)];
    lab.submit("ann", JobSpec { depends_on_any: true, ..after("either", either) }).await;
    lab.submit("ann", JobSpec { singleton: true, ..job("first", 0) }).await;
    lab.run().await;
    let text = lab.text();
    assert!(text.contains("3 start pending (waiting for the start of job 2)"), "{text}");
    assert!(text.contains("4 either pending (waiting for the failure of job 1)"), "{text}");
    assert!(text.contains("5 first pending (waiting for the end of job 1, which has the same name)"), "{text}");
    lab.finish("1", 0).await;
    let text = lab.text();
    assert!(text.contains("3 start running") && text.contains("5 first running"), "{text}");
    assert!(text.contains("4 either pending"), "one condition has failed, and the other can still come true: {text}");
    lab.finish("2", 0).await;
    assert!(lab.text().contains("4 either running"));
}

#[tokio::test]
async fn script_can_requeue_its_job() {
    let lab = JobQueueFixture::new(1, 0).await;
    let batch = Some(JobBatch { tasks: 2, ..JobBatch::default() });
    lab.submit("ann", JobSpec { batch: batch.clone(), ..job("train", 0) }).await;
    lab.run().await;
    lab.finish("1", JobBatch::REQUEUE_EXIT_CODE).await;
    let again = lab.get("1");
    assert_eq!((again.status.attempts, again.status.before.as_str()), (2, "it requested a requeue"));
    let services = lab.get("1").status.service.unwrap();
    let env = lab.env_of(&services);
    for variable in ["SLURM_RESTART_COUNT=1", "SLURM_NTASKS=2", "SLURM_CPUS_ON_NODE=2", "SLURM_JOB_ID=1"] {
        assert!(env.iter().any(|one| one == variable), "{variable}: {env:?}");
    }
    // A job that must not run twice fails instead.
    let once = Some(JobBatch { once: true, ..JobBatch::default() });
    lab.submit("ann", JobSpec { batch: once, ..job("once", 0) }).await;
    lab.run().await;
    lab.finish("2", JobBatch::REQUEUE_EXIT_CODE).await;
    assert_eq!(lab.get("2").status.state.to_string(), "failed");
}

#[tokio::test]
async fn job_without_resource_requests_gets_one_cpu() {
    let lab = JobQueueFixture::new(1, 1).await;
    let cpus = async |spec: JobSpec| {
        let request = JobRequest { spec, ..JobRequest::default() };
        let number = lab.control.submit(caller("ann"), request).await.unwrap().number;
        lab.get(&number.to_string()).spec.each.nano_cpus
    };
    assert_eq!(cpus(job("plain", 0)).await, 1_000_000_000);
    assert_eq!(cpus(job("gpu", 1)).await, 0, "its device bounds how many there are");
    // 64 CPUs for 100 tasks.
    assert_eq!(cpus(JobSpec { tasks: 100, ..job("many", 0) }).await, 500_000_000);
    let each = JobResources { nano_cpus: 3, ..JobResources::default() };
    assert_eq!(cpus(JobSpec { each, ..job("own", 0) }).await, 3);
}

#[tokio::test]
async fn script_keeps_rank_variables_on_a_node_with_an_older_helper() {
    let lab = JobQueueFixture::new(1, 0).await;
    let node = lab.world.store.view(|tables| tables.nodes().iter().next().unwrap().id.clone());
    let downgrade = |node: &mut Node| node.description.protocol = Protocol::SESSIONS;
    lab.world.store.update(|tx| tx.modify::<Node>(&node, downgrade)).await.unwrap();

    let batch = Some(JobBatch { tasks: 1, without_rank_variables: true, ..JobBatch::default() });
    lab.submit("ann", JobSpec { batch, ..job("train", 0) }).await;
    lab.run().await;

    let env = lab.env_of(&lab.get("1").status.service.unwrap()).join(" ");
    assert!(env.contains("SLURM_NTASKS=1") && !env.contains(JobBatch::STEP_TASKS_VARIABLE), "{env}");
}
