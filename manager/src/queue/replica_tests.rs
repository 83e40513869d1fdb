#![allow(clippy::unwrap_used)]
//! Services whose replicas get their devices from the queue.

use std::{collections::BTreeSet, time::Duration};

use hoist_proto::spec::{
    AccountSpec, Job, JobSpec, JobState, JobStatus, Node, NodeState, PartitionSpec, QueueSpec, ReservationSpec, Task,
    TaskState, TaskStatus, UpOptions,
};
use hoist_scheduler::holds_devices;

use super::tests::{JobQueueFixture, caller, job};
use crate::{
    jobs::replicas,
    placement::inventory::{self, InventoryOccasion},
    testing::{desired, exited, gpus_of, next_successful_status},
};

fn service(image: &str, replicas: u32) -> String {
    format!(
        "services: {{llm: {{image: {image}, gpus: [{{count: 1}}], x-hoist-queue: {{priority: 8, project: vision}},
            deploy: {{replicas: {replicas}, restart_policy: {{condition: on-failure}}}}}}}}"
    )
}

impl JobQueueFixture {
    async fn up(&self, yaml: &str) {
        self.world.up(yaml).await;
        self.run().await;
        self.world.store.view(|tables| {
            let tasks = tables.tasks().iter().filter(|task| holds_devices(task));
            let given: Vec<_> = tasks.flat_map(|task| task.devices.iter().map(|one| (&task.node, &one.name))).collect();
            assert_eq!(given.iter().collect::<BTreeSet<_>>().len(), given.len(), "{given:?}");
        });
    }

    async fn set_partition(&self, partition: PartitionSpec) {
        let partitions = vec![PartitionSpec { name: "day".into(), ..partition }];
        self.control.set_queue_spec(caller("root"), QueueSpec { partitions, ..QueueSpec::default() }).await.unwrap();
    }

    /// Returns the number, name and state of the jobs that have not ended.
    fn open(&self) -> Vec<String> {
        let lines = self.text().lines().map(|line| line.split(" (").next().unwrap().to_owned()).collect::<Vec<_>>();
        lines.into_iter().filter(|line| line.ends_with("running") || line.ends_with("pending")).collect()
    }

    fn serving(&self) -> usize {
        self.world.store.view(|tables| {
            tables.tasks().iter().filter(|task| task.spec.queue.is_some() && task.status.is_serving()).count()
        })
    }
}

#[tokio::test]
async fn a_waiting_job_does_not_get_the_reservation_of_a_service_that_is_updated() {
    for reserved in ["cpus: '64'", "devices: [{capabilities: [gpu], count: 1}]"] {
        let lab = JobQueueFixture::new(1, 1).await;
        let file = |image: &str, replicas: u32| {
            format!(
                "services: {{db: {{image: {image}, deploy: {{replicas: {replicas}, resources: {{reservations: {{{reserved}}}}}}}}}}}"
            )
        };
        lab.up(&file("one", 1)).await;
        let mut spec = job("waiting", 1);
        spec.each.nano_cpus = 1_000_000_000;
        lab.submit("ann", spec).await;

        // The queue gets a turn after every step of the update.
        lab.world.up(&file("two", 1)).await;
        for _ in 0..10 {
            crate::orchestrator::pass_over_all(&lab.world.store).await.unwrap();
            lab.pass().await;
            lab.world.settle().await;
            lab.world.agent(|task| next_successful_status(task, lab.world.store.clock().now())).await;
            lab.pass().await;
        }
        assert_eq!(lab.open(), ["1 waiting pending"], "{reserved}");
        assert!(lab.world.describe().contains("should be running, is running"), "{}", lab.world.describe());

        lab.up(&file("two", 0)).await;
        assert_eq!(lab.open(), ["1 waiting running"], "{reserved}");
    }
}

#[tokio::test]
async fn a_replica_keeps_its_device_for_the_rollback_of_a_release_that_fails() {
    for end in [TaskState::Failed, TaskState::Rejected] {
        let lab = JobQueueFixture::new(1, 1).await;
        let file = |image: &str| {
            let queued = "gpus: [{count: 1}], x-hoist-queue: {}, x-hoist-route: 'llm.test:80'";
            format!("services: {{llm: {{image: {image}, {queued}}}}}")
        };
        lab.up(&file("good")).await;
        lab.submit("ann", job("waiting", 1)).await;

        // The queue gets a turn after every step of the update and of its rollback.
        lab.world.up(&file("bad")).await;
        for _ in 0..30 {
            let now = lab.world.store.clock().now();
            let is_failing = |task: &Task| task.spec.container.image == "bad" && task.status.state == TaskState::Ready;
            let report = |task: &Task| match is_failing(task) {
                true => Some(TaskStatus { state: end, ..exited(task, 1, now) }),
                false => next_successful_status(task, now),
            };

            lab.world.agent(report).await;
            lab.pass().await;
            crate::orchestrator::pass_over_all(&lab.world.store).await.unwrap();
            lab.pass().await;
            lab.world.settle().await;
            lab.world.clock.advance(Duration::from_secs(1));
        }

        assert_eq!(lab.control.service("demo_llm").unwrap().spec.task.container.image, "good", "{end}");
        assert_eq!(lab.open(), ["1 demo_llm.1 running", "2 waiting pending"], "{end}");
        assert_eq!(lab.serving(), 1, "{end}");
    }
}

#[tokio::test]
async fn a_service_that_has_woken_up_and_waits_in_the_queue_takes_an_update() {
    let lab = JobQueueFixture::new(1, 1).await;
    let file = |image: &str| {
        let sleeps = "x-hoist-route: 'llm.test:80', x-hoist-scale: {idle: 1m}";
        format!("services: {{llm: {{image: {image}, gpus: [{{count: 1}}], x-hoist-queue: {{}}, {sleeps}}}}}")
    };
    lab.up(&file("one")).await;
    let id = lab.control.service("demo_llm").unwrap().id.clone();
    lab.control.set_asleep(&id, true).await.unwrap();
    lab.submit("ann", job("long", 1)).await;
    lab.run().await;

    lab.control.set_asleep(&id, false).await.unwrap();
    lab.world.clock.advance(Duration::from_secs(1));
    lab.run().await;
    lab.up(&file("two")).await;

    let mut wanted = lab.control.tasks_of(&id);
    wanted.retain(|task| task.desired <= TaskState::Running);
    assert_eq!(wanted.iter().map(|task| &task.spec.container.image).collect::<Vec<_>>(), ["two"]);
}

#[tokio::test]
async fn a_replica_waits_its_turn_and_keeps_its_device_through_updates_and_crashes() {
    let lab = JobQueueFixture::new(1, 1).await;
    lab.submit("ann", job("first", 1)).await;
    lab.run().await;
    lab.submit("ann", job("second", 1)).await;
    lab.up(&service("one", 1)).await;
    assert_eq!(lab.open(), ["1 first running", "2 second pending", "3 demo_llm.1 pending"]);
    lab.finish("1", 0).await;
    let holding = ["2 second pending", "3 demo_llm.1 running"];
    assert_eq!((lab.open(), lab.serving()), (holding.map(String::from).into(), 1));

    lab.up(&service("two", 1)).await;
    assert_eq!((lab.open(), lab.serving()), (holding.map(String::from).into(), 1));
    let now = lab.world.store.clock().now();
    lab.world.agent(|task| (task.status.state == TaskState::Running).then(|| exited(task, 1, now))).await;
    lab.run().await;
    lab.world.clock.advance(Duration::from_hours(1));
    lab.run().await;
    assert_eq!((lab.open(), lab.serving()), (holding.map(String::from).into(), 1));

    lab.up(&service("two", 0)).await;
    assert_eq!(lab.open(), ["2 second running"]);
    let usage = lab.control.usage(&caller("root"));
    let charged = usage.iter().find(|row| row.project.as_deref() == Some("vision")).unwrap();
    assert_eq!((charged.user.as_str(), charged.device_millis / 60_000), ("root", 60));
}

#[tokio::test]
async fn a_replica_preempts_one_job_after_its_minimum_time_however_old_it_is() {
    let lab = JobQueueFixture::new(1, 2).await;
    lab.set_partition(PartitionSpec {
        preempt: true,
        min_run_minutes: Some(hoist_proto::spec::Minutes::new(10)),
        ..PartitionSpec::default()
    })
    .await;
    for name in ["a", "b"] {
        lab.submit("ann", job(name, 1)).await;
    }
    lab.run().await;
    lab.up(&service("one", 1)).await;
    assert_eq!(lab.open(), ["1 a running", "2 b running", "3 demo_llm.1 pending"]);
    lab.up(&service("one", 0)).await;

    // By their age, the jobs would now be ahead of the replica.
    lab.world.clock.advance(Duration::from_hours(20 * 24));
    lab.up(&service("one", 1)).await;
    assert_eq!(lab.open(), ["1 a pending", "2 b running", "4 demo_llm.1 running"]);
    assert_eq!(lab.serving(), 1);

    // A replica makes way too.
    lab.world.clock.advance(Duration::from_mins(10));
    lab.submit("root", JobSpec { priority: 9, ..job("urgent", 2) }).await;
    lab.run().await;
    assert_eq!(lab.open(), ["1 a pending", "2 b pending", "5 urgent running", "6 demo_llm.1 pending"]);
    assert_eq!(lab.serving(), 0);
    lab.finish("5", 0).await;
    assert_eq!(lab.serving(), 1);
}

#[tokio::test]
async fn replicas_count_in_quotas_and_leave_a_node_that_is_down() {
    let lab = JobQueueFixture::new(2, 2).await;
    let projects = [("vision".to_owned(), AccountSpec { devices: Some(2), ..AccountSpec::default() })].into();
    lab.control.set_queue_spec(caller("root"), QueueSpec { projects, ..QueueSpec::default() }).await.unwrap();
    lab.up(&service("one", 3)).await;
    assert_eq!(lab.open(), ["1 demo_llm.1 running", "2 demo_llm.2 running", "3 demo_llm.3 pending"]);
    lab.up(&service("one", 1)).await;

    let node = lab.get("1").status.nodes[0].clone();
    let index = lab.world.store.view(|tables| tables.nodes().iter().position(|one| one.id == node).unwrap());
    lab.node(index, NodeState::Down).await;
    lab.run().await;
    assert_eq!(lab.open(), ["4 demo_llm.1 running"]);
    assert_ne!(lab.get("4").status.nodes, [node]);
    lab.node(index, NodeState::Ready).await;
    lab.run().await;
    assert_eq!((lab.open().len(), lab.serving()), (1, 1));
}

#[tokio::test]
async fn replicas_only_get_nodes_that_the_scheduler_accepts() {
    let lab = JobQueueFixture::new(2, 4).await;
    let yaml = "services: {llm: {image: one, gpus: [{count: 1}], x-hoist-queue: {},
        deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}}}";
    lab.up(yaml).await;
    for _ in 0..2 {
        lab.world.clock.advance(Duration::from_secs(3));
        lab.run().await;
    }
    assert_eq!((lab.serving(), lab.text().matches(" pending (node ").count()), (2, 1), "{}", lab.text());
}

#[tokio::test]
async fn the_ended_job_of_a_replica_cannot_be_requeued() {
    let lab = JobQueueFixture::new(1, 2).await;
    for replicas in [1, 0, 1] {
        lab.up(&service("one", replicas)).await;
    }

    let requeued = lab.control.requeue_jobs(caller("root"), "1").await;
    let held = lab.control.requeue_and_hold_jobs(caller("root"), "1").await;

    for refusal in [requeued, held].map(Result::unwrap_err) {
        assert!(refusal.to_string().contains("change, scale or stop the service"), "{refusal}");
    }
    assert_eq!(lab.open(), ["2 demo_llm.1 running"]);
    assert_eq!(lab.control.remove_jobs(caller("root"), "1").await.unwrap(), ["1"]);
}

#[tokio::test]
async fn a_second_job_of_a_replica_ends_and_leaves_its_task_running() {
    for state in [JobState::Pending, JobState::Running] {
        let lab = JobQueueFixture::new(1, 2).await;
        for replicas in [1, 0, 1] {
            lab.up(&service("one", replicas)).await;
        }
        let tasks = lab.world.describe();

        let status = if state == JobState::Running { lab.get("2").status } else { JobStatus::default() };
        let ended = lab.get("1").id;
        lab.world.store.update(|tx| tx.modify::<Job>(&ended, |job| job.status = status)).await.unwrap();
        lab.run().await;

        assert_eq!(lab.open(), ["2 demo_llm.1 running"], "{state}");
        assert_eq!(lab.world.describe(), tasks, "{state}");
    }
}

fn model(image: &str, gpus: u32, partition: &str) -> String {
    format!(
        "{{services: {{llm: {{image: {image}, gpus: [{{count: {gpus}}}], x-hoist-queue: {{partition: {partition}}},
            volumes: ['data:/data']}}}}, volumes: {{data: {{}}}}}}"
    )
}

impl JobQueueFixture {
    /// Runs [`model`] with its volume on `node1`, which has one GPU. `node2` has two.
    async fn with_model() -> Self {
        let lab = Self::new(2, 2).await;
        lab.change_first_node(|node| node.description.devices[0].devices.truncate(1)).await;
        lab.set_partitions(&[("small", "node1"), ("large", "node2")]).await;
        lab.up(&model("one", 1, "small")).await;

        let node = lab.control.node("node1").unwrap().id;
        let report = |tx: &mut hoist_store::Tx<'_>| {
            inventory::record(tx, &node, &["demo_data".to_owned()], InventoryOccasion::Change)
        };
        lab.world.store.update(report).await.unwrap();
        assert_eq!(lab.serving(), 1);
        lab
    }

    async fn change_first_node(&self, change: impl FnOnce(&mut Node) + Send) {
        let node = self.control.node("node1").unwrap().id;
        self.world.store.update(|tx| tx.modify::<Node>(&node, change)).await.unwrap();
    }

    /// Makes a partition of each of these nodes, and `all`.
    async fn set_partitions(&self, members: &[(&str, &str)]) {
        let partition = |(name, node): &(&str, &str)| PartitionSpec {
            name: (*name).into(),
            constraints: vec![format!("node.hostname == {node}")],
            ..PartitionSpec::default()
        };
        let all = PartitionSpec { name: "all".into(), ..PartitionSpec::default() };
        let partitions = members.iter().map(partition).chain([all]).collect();
        self.control.set_queue_spec(caller("root"), QueueSpec { partitions, ..QueueSpec::default() }).await.unwrap();
    }

    async fn refusal(&self, yaml: &str) -> String {
        self.world.up_with(yaml, UpOptions::default()).await.unwrap_err().to_string()
    }
}

#[tokio::test]
async fn a_change_is_refused_if_the_replica_could_not_start_beside_its_volume() {
    let lab = JobQueueFixture::with_model().await;

    for (yaml, why) in [
        (model("one", 1, "large"), "node1, which is not in its partition"),
        (model("one", 2, "all"), "node1, which does not have the devices"),
    ] {
        let refusal = lab.refusal(&yaml).await;
        assert!(refusal.contains(why), "{refusal}");
    }

    lab.up(&model("one", 1, "all")).await;
    assert_eq!((lab.open(), lab.serving()), (vec!["2 demo_llm.1 running".to_owned()], 1));

    lab.change_first_node(|node| node.description.devices[0].devices[0].set_aside = Some("by hand".into())).await;
    let refusal = lab.refusal(&model("two", 1, "all")).await;
    assert!(refusal.contains("no other device is free, and its device lab.example/gpu=0 is set aside"), "{refusal}");
}

#[tokio::test]
async fn a_replica_may_wait_for_the_devices_of_jobs_but_not_for_one_that_is_set_aside() {
    let lab = JobQueueFixture::with_model().await;
    let set_second_device = async |set_aside: Option<String>| {
        let mut kind = gpus_of("lab.example/gpu", 2);
        kind.devices[1].set_aside = set_aside;
        lab.change_first_node(|node| node.description.devices = vec![kind]).await;
    };

    set_second_device(Some("by hand".into())).await;
    let refusal = lab.refusal(&model("one", 2, "small")).await;
    assert!(refusal.contains("or they are set aside"), "{refusal}");

    set_second_device(None).await;
    lab.submit("ann", job("short", 1)).await;
    lab.run().await;
    lab.up(&model("one", 2, "small")).await;
    lab.finish("2", 0).await;
    assert_eq!((lab.open(), lab.serving()), (vec!["3 demo_llm.1 running".to_owned()], 1));
}

#[tokio::test]
async fn a_replica_whose_node_has_left_its_partition_takes_updates_and_says_why_it_cannot_start_again() {
    let lab = JobQueueFixture::with_model().await;
    lab.set_partitions(&[("small", "node2")]).await;

    lab.up(&model("two", 1, "small")).await;
    assert_eq!((lab.open(), lab.serving()), (vec!["1 demo_llm.1 running".to_owned()], 1));

    lab.up(&model("two", 1, "small").replace("image:", "scale: 0, image:")).await;
    lab.up(&model("two", 1, "small")).await;
    assert!(lab.text().contains("volume demo_data is on node node1, which is not in its partition"), "{}", lab.text());
}

#[tokio::test]
async fn a_reservation_keeps_a_replica_from_its_data_only_once_it_has_begun() {
    let lab = JobQueueFixture::with_model().await;
    let from = lab.world.store.clock().now() + jiff::SignedDuration::from_hours(500);
    let course = ReservationSpec {
        name: "course".into(),
        constraints: vec!["node.hostname == node1".into()],
        from,
        until: from + jiff::SignedDuration::from_hours(24),
        users: vec!["dan".into()],
        projects: Vec::new(),
    };
    let rules = QueueSpec { reservations: vec![course], ..lab.control.queue_spec() };
    lab.control.set_queue_spec(caller("root"), rules).await.unwrap();

    lab.up(&model("one", 1, "all")).await;
    assert_eq!((lab.open(), lab.serving()), (vec!["2 demo_llm.1 running".to_owned()], 1));

    lab.world.clock.advance(Duration::from_hours(501));
    let check = |partition: &str| {
        let spec = desired(&model("one", 1, partition), &Default::default()).unwrap().services.remove(0).spec;
        let before = lab.control.service("demo_llm").unwrap().spec.clone();
        lab.world.store.update(move |tx| replicas::check_service(tx, &spec, Some(&before)))
    };
    check("all").await.unwrap();
    assert!(check("small").await.unwrap_err().to_string().contains("which reservation course keeps for others"));

    lab.up(&model("one", 1, "all").replace("image:", "scale: 0, image:")).await;
    lab.up(&model("one", 1, "all")).await;
    assert!(lab.text().contains("reserved for others"), "{}", lab.text());
}

#[tokio::test]
async fn a_users_replica_cannot_delay_its_preemption_by_a_long_grace_period() {
    let lab = JobQueueFixture::new(1, 1).await;
    lab.set_partition(PartitionSpec { preempt: true, ..PartitionSpec::default() }).await;
    lab.up("services: {llm: {image: one, gpus: [{count: 1}], stop_grace_period: 24h, x-hoist-queue: {user: ann}}}")
        .await;
    let service = lab.control.service("demo_llm").unwrap().id.clone();

    lab.submit("root", JobSpec { priority: 9, ..job("urgent", 1) }).await;
    lab.run().await;

    let stopped = lab.control.tasks_of(&service).into_iter().find(|task| task.desired > TaskState::Running).unwrap();
    assert_eq!(stopped.spec.stop_timeout, Some(Duration::from_mins(15)));
}

#[tokio::test]
async fn a_replica_that_has_lost_its_node_waits_ahead_of_later_jobs() {
    let lab = JobQueueFixture::new(2, 1).await;
    lab.up("services: {llm: {image: one, gpus: [{count: 1}], x-hoist-queue: {}}}").await;
    for name in ["first", "second"] {
        lab.world.clock.advance(Duration::from_secs(1));
        lab.submit("root", job(name, 1)).await;
        lab.run().await;
    }

    let node = lab.get("1").status.nodes[0].clone();
    let index = lab.world.store.view(|tables| tables.nodes().iter().position(|one| one.id == node).unwrap());
    lab.node(index, NodeState::Down).await;
    lab.run().await;
    lab.finish("2", 0).await;

    assert_eq!(lab.open(), ["3 second pending", "4 demo_llm.1 running"]);
}
