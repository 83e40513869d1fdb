#![allow(clippy::unwrap_used)]
//! Finished jobs leave the tables, and can still be read, requeued and removed.

use std::time::Duration;

use hoist_proto::{
    protocol::Protocol,
    spec::{Cluster, Job, JobSpec, JobState, Node, Service, ServiceSpec, Task},
};
use hoist_store::{Store, encode_snapshot};

use super::{
    archiver,
    tests::{JobQueueFixture, caller, job},
};
use crate::control::{RegistryAuthFrom, ServiceChange};

const CONTAINER: &str = "c0ffee0123456789";

fn job_with_variables() -> JobSpec {
    let mut spec = job("short", 1);
    spec.container.env = vec!["TOKEN=secret".into()];
    spec
}

/// Returns a lab in which job 1 has ended a minute ago, and job 2 runs.
async fn lab_with_finished_job() -> JobQueueFixture {
    let lab = JobQueueFixture::new(1, 2).await;
    lab.world.store.shelve_in(&std::env::temp_dir()).unwrap();
    lab.submit("ann", job_with_variables()).await;
    lab.submit("ann", job("long", 1)).await;
    lab.run().await;
    lab.finish("1", 3).await;

    let task = lab.control.job_tasks(&caller("ann"), "1").unwrap().remove(0);
    let name_container = |task: &mut Task| task.status.container_id = Some(CONTAINER.into());
    lab.world.store.update(|tx| tx.modify(&task.id, name_container)).await.unwrap();

    lab.world.clock.advance(Duration::from_secs(60));
    lab
}

async fn lab_with_archived_job() -> JobQueueFixture {
    let lab = lab_with_finished_job().await;
    assert_eq!(archiver::pass(&lab.world.store).await.unwrap(), 1);
    lab
}

/// Returns the numbers of services, tasks and archived attempts.
fn counts(store: &Store) -> [usize; 3] {
    store.view(|tables| [tables.services().len(), tables.tasks().len(), tables.archived_attempts().len()])
}

/// Returns what clients can read of job 1.
fn readable(lab: &JobQueueFixture) -> impl PartialEq + std::fmt::Debug + use<> {
    let control = &lab.control;
    let job = control.jobs_named(&caller("ann"), "1").unwrap().remove(0);
    let service = control.service("job-1").unwrap();
    let tasks = control.job_tasks(&caller("ann"), "1").unwrap();

    let by_prefix = (control.service(service.id.short()).unwrap(), control.task(tasks[0].id.short()).unwrap());
    let explained = [CONTAINER, "job-1.1"].map(|name| control.explain(name).unwrap().task);
    let may_use = ["ann", "root"].map(|user| control.may_use(&caller(user), CONTAINER, false));
    (job.spec, job.status, control.tasks_of(&service.id), service, tasks, by_prefix, explained, may_use)
}

#[tokio::test]
async fn an_archived_job_reads_the_same_and_leaves_only_its_keys_in_memory() {
    let lab = lab_with_finished_job().await;
    let before = readable(&lab);

    assert_eq!(archiver::pass(&lab.world.store).await.unwrap(), 1);

    assert_eq!(counts(&lab.world.store), [1, 1, 1]);
    assert_eq!(readable(&lab), before);
    lab.world.store.view(|tables| {
        let attempt = tables.archived_attempts().iter().next().unwrap();
        assert!(attempt.records.is_on_disk() && attempt.input.as_ref().unwrap().is_on_disk());
        assert!(tables.get::<Job>(&attempt.job).unwrap().spec.container.env.is_empty());
    });
}

#[tokio::test]
async fn an_archived_job_survives_a_snapshot_and_goes_to_the_disk_again() {
    let lab = lab_with_archived_job().await;
    let store = &lab.world.store;
    let before = readable(&lab);

    store.restore(&store.view_at(encode_snapshot).unwrap()).unwrap();

    assert_eq!(readable(&lab), before);
    assert!(store.view(|tables| tables.archived_attempts().iter().all(|attempt| attempt.records.is_on_disk())));
}

#[tokio::test]
async fn a_requeued_job_gets_its_variables_back() {
    let lab = lab_with_archived_job().await;

    lab.control.requeue_jobs(caller("ann"), "1").await.unwrap();
    lab.run().await;

    assert_eq!(lab.get("1").status.state, JobState::Running);
    let task = lab.control.job_tasks(&caller("ann"), "1").unwrap().remove(0);
    assert!(task.spec.container.env.contains(&"TOKEN=secret".to_owned()));
    assert_eq!(counts(&lab.world.store), [2, 2, 0]);
}

#[tokio::test]
async fn an_archived_job_is_removed_even_if_a_service_has_taken_its_name() {
    let lab = lab_with_archived_job().await;
    let mut namesake = ServiceSpec { name: "job-1".into(), ..ServiceSpec::default() };
    namesake.task.container.image = "web".into();
    let id = lab.control.create_service(namesake).await.unwrap();

    lab.control.remove_jobs(caller("ann"), "1").await.unwrap();
    lab.run().await;

    assert_eq!(counts(&lab.world.store), [2, 2, 0]);
    assert_eq!(lab.control.service("job-1").unwrap().id, id);
}

#[tokio::test]
async fn the_service_of_an_archived_job_can_be_updated_and_removed() {
    let lab = lab_with_archived_job().await;
    let Service { id, meta, mut spec, .. } = Service::clone(&lab.control.service("job-1").unwrap());
    spec.labels.insert("seen".into(), "yes".into());

    let change = ServiceChange::To(Box::new(spec));
    lab.control.update_service(&id, meta.version, change, RegistryAuthFrom::Spec).await.unwrap();
    lab.world.clock.advance(Duration::from_secs(60));
    assert_eq!(archiver::pass(&lab.world.store).await.unwrap(), 1);
    assert_eq!(lab.control.service("job-1").unwrap().spec.labels["seen"], "yes");

    lab.control.remove_service("job-1").await.unwrap();
    lab.run().await;
    assert_eq!(counts(&lab.world.store), [1, 1, 0]);
    assert_eq!(lab.get("1").spec.container.env, ["TOKEN=secret"]);
}

#[tokio::test]
async fn the_tasks_of_a_job_cannot_be_changed_through_its_service() {
    let lab = lab_with_archived_job().await;
    let Service { id, meta, mut spec, .. } = Service::clone(&lab.control.service("job-1").unwrap());
    spec.task.force_update += 1;

    let change = ServiceChange::To(Box::new(spec));
    let error = lab.control.update_service(&id, meta.version, change, RegistryAuthFrom::Spec).await.unwrap_err();

    assert!(error.to_string().contains("it belongs to a job"), "{error}");
}

#[tokio::test]
async fn nothing_is_archived_that_an_older_manager_or_node_has_to_know() {
    let lab = lab_with_finished_job().await;
    let store = &lab.world.store;
    let cluster = store.view(|tables| tables.cluster().unwrap().id.clone());
    let node = lab.get("1").status.nodes.remove(0);

    for (of_managers, of_node) in [(Protocol::ACCESS, Protocol::NEWEST), (Protocol::NEWEST, Protocol::ACCESS)] {
        let set = store.update(|tx| {
            tx.modify::<Cluster>(&cluster, |cluster| cluster.protocol = of_managers)?;
            tx.modify::<Node>(&node, |node| node.description.protocol = of_node)
        });
        set.await.unwrap();

        assert_eq!(archiver::pass(store).await.unwrap(), 0);
    }
}

#[tokio::test]
async fn archived_jobs_that_differ_only_in_their_input_share_a_definition() {
    let lab = lab_with_archived_job().await;
    let mut other = job("short", 1);
    other.container.command = Some(vec!["train".into(), "--seed=3".into()]);
    lab.submit("ann", other.clone()).await;
    lab.run().await;
    lab.finish("3", 0).await;

    lab.world.clock.advance(Duration::from_secs(60));
    assert_eq!(archiver::pass(&lab.world.store).await.unwrap(), 1);

    let listed = lab.control.jobs(&caller("ann"));
    assert!(std::sync::Arc::ptr_eq(&listed[0].spec, &listed[2].spec));

    let command = |job| lab.control.jobs_named(&caller("ann"), job).unwrap()[0].spec.container.command.clone();
    assert_eq!([command("1"), command("3")], [None, other.container.command]);
}
