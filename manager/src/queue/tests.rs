#![allow(clippy::unwrap_used)]
//! Jobs from their submission to their end, with the other loops and a well-behaved agent.

use std::{fmt::Write as _, sync::Arc, time::Duration};

use hoist_proto::{
    clock::Clock,
    id::NodeId,
    spec::{
        ArrayRequest, CheckpointOutcome, ClusterVolume, ContainerSpec, CronSpec, Job, JobCheckpoint, JobCondition,
        JobDependency, JobRequest, JobResources, JobSpec, JobWarning, Mount, Node, NodeState, PartitionSpec,
        QueueCaller, QueueSpec, TaskState,
    },
};
use hoist_store::{StoreError, WatchWakeup};
use tokio_util::sync::CancellationToken;

use super::expiry::JobExpiry;
use crate::{
    ProgressBroadcaster,
    control::{ControlApi, NoImages},
    device_use::DeviceUsageTracker,
    placement::volumes::noted,
    sweep::SweepTimer,
    testing::{TestControlPlane, exited, gpus_of},
};

pub(super) struct JobQueueFixture {
    pub(super) world: TestControlPlane,
    pub(super) uses: DeviceUsageTracker,
    pub(super) control: ControlApi,
}

pub(super) fn caller(user: &str) -> QueueCaller {
    QueueCaller { user: user.into(), uid: if user == "root" { Some(0) } else { None }, ..QueueCaller::default() }
}

pub(super) fn job(name: &str, gpus: u32) -> JobSpec {
    JobSpec {
        name: name.into(),
        container: ContainerSpec { image: "trainer".into(), ..ContainerSpec::default() },
        each: JobResources { devices: [("gpu".to_owned(), gpus)].into(), ..JobResources::default() },
        tasks: 1,
        ..JobSpec::default()
    }
}

impl JobQueueFixture {
    pub(super) async fn new(nodes: u32, gpus: u64) -> Self {
        let world = TestControlPlane::new(nodes).await;
        world
            .store
            .update(|tx| {
                let ids: Vec<_> = tx.nodes().iter().map(|node| node.id.clone()).collect();
                for id in ids {
                    tx.modify::<Node>(&id, |node| {
                        node.description.nano_cpus = 64_000_000_000;
                        node.description.memory = 1 << 40;
                        node.description.protocol = hoist_proto::protocol::Protocol::NEWEST;
                        node.description.generic_resources.insert("gpu".into(), gpus);
                        node.description.devices = vec![gpus_of("lab.example/gpu", gpus)];
                    })?;
                }
                Ok::<_, StoreError>(())
            })
            .await
            .unwrap();
        let cancel = CancellationToken::new();
        let control = ControlApi::new(
            world.store.clone(),
            ProgressBroadcaster::default(),
            NodeId::random(),
            Arc::new(NoImages),
            cancel,
        );
        Self { world, control, uses: DeviceUsageTracker::default() }
    }

    pub(super) async fn submit(&self, user: &str, spec: JobSpec) -> u64 {
        let request = JobRequest { spec, ..JobRequest::default() };
        self.control.submit(caller(user), request).await.unwrap().number
    }

    /// Runs the queue alone, once.
    pub(super) async fn pass(&self) {
        let mut sweep = SweepTimer::new("test");
        super::pass(&self.world.store, &self.uses, &mut sweep, &mut JobExpiry::default()).await.unwrap();
    }

    /// Runs all loops until nothing changes any more.
    pub(super) async fn run(&self) {
        for _ in 0..50 {
            let before = self.world.store.index();
            self.pass().await;
            self.world.run().await;
            if self.world.store.index() == before {
                return;
            }
        }
        panic!("the queue does not come to rest:\n{}", self.text());
    }

    /// Lets a job's tasks exit with this code.
    pub(super) async fn finish(&self, label: &str, code: i32) {
        let now = self.world.clock.now();
        let job = self.get(label);
        let service = job.status.service.unwrap();
        self.world
            .agent(|task| {
                (task.service == service && task.status.state == TaskState::Running).then(|| exited(task, code, now))
            })
            .await;
        self.run().await;
    }

    pub(super) fn get(&self, label: &str) -> Job {
        self.control.jobs(&QueueCaller::default()).into_iter().find(|job| job.label() == label).unwrap()
    }

    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        for job in self.control.jobs(&QueueCaller::default()) {
            let reason = Some(&job.status.reason).filter(|reason| !reason.is_empty());
            let reason = reason.map(|reason| format!(" ({reason})")).unwrap_or_default();
            writeln!(text, "{} {} {}{reason}", job.label(), job.spec.name, job.status.state).unwrap();
        }
        text
    }

    /// Returns the variables of a job's first container.
    pub(super) fn env_of(&self, service: &hoist_proto::id::ServiceId) -> Vec<String> {
        let first = |tables: &hoist_store::Tables| {
            tables.tasks_of(service).map(|task| task.spec.container.env.clone()).next().unwrap_or_default()
        };
        self.world.store.view(first)
    }

    pub(super) async fn node(&self, index: usize, state: NodeState) {
        let id = self.world.store.view(|tables| tables.nodes().iter().nth(index).unwrap().id.clone());
        let now = self.world.clock.now();
        let change = |node: &mut Node| (node.status.state, node.status.since) = (state, now);
        self.world.store.update(|tx| tx.modify::<Node>(&id, change)).await.unwrap();
    }
}

#[tokio::test]
async fn a_job_waits_for_devices_runs_and_ends() {
    let lab = JobQueueFixture::new(1, 2).await;
    lab.submit("ann", job("first", 2)).await;
    lab.submit("bob", job("second", 1)).await;
    lab.run().await;
    assert_eq!(
        lab.text(),
        "1 first running\n2 second pending (waiting for 1 gpu: 1 node has insufficient free resources)\n"
    );
    lab.finish("1", 0).await;
    assert_eq!(lab.text(), "1 first completed\n2 second running\n");
    lab.finish("2", 3).await;
    assert_eq!(lab.text(), "1 first completed\n2 second failed (exited (3))\n");
    assert_eq!(lab.get("2").status.exit_code, Some(3));
}

#[tokio::test]
async fn a_job_follows_its_volume_if_that_moves_after_the_queue_has_chosen_a_node() {
    let lab = JobQueueFixture::new(2, 1).await;
    let store = &lab.world.store;
    let nodes: Vec<NodeId> = store.view(|tables| tables.nodes().iter().map(|node| node.id.clone()).collect());
    let volume = noted("data".into(), None, &nodes[0]);
    store.update(|tx| tx.put(volume.clone())).await.unwrap();

    let mut spec = job("reader", 1);
    spec.container.mounts.push(Mount { source: Some("data".into()), target: "/data".into(), ..Mount::default() });
    lab.submit("root", spec).await;
    super::pass(store, &lab.uses, &mut SweepTimer::new("test"), &mut JobExpiry::default()).await.unwrap();
    assert_eq!(lab.get("1").status.nodes, nodes[..1]);

    store
        .update(|tx| tx.modify::<ClusterVolume>(&volume.id, |volume| volume.nodes = nodes[1..].to_vec()))
        .await
        .unwrap();
    lab.run().await;
    lab.world.clock.advance(Duration::from_secs(60));
    lab.run().await;
    assert_eq!((lab.text().as_str(), &lab.get("1").status.nodes[..]), ("1 reader running\n", &nodes[1..]));
}

#[tokio::test]
async fn only_relevant_commits_wake_the_queue() {
    let lab = JobQueueFixture::new(1, 0).await;
    let ((), mut watch) = lab.world.store.watch(|_| ());
    lab.submit("ann", job("first", 0)).await;
    lab.submit("ann", job("second", 0)).await;
    lab.run().await;
    lab.finish("1", 0).await;
    let WatchWakeup::Commits(commits) = watch.next().await else { panic!("the commits were not kept") };
    let news = commits.iter().filter(|commit| super::run::concerns(&lab.world.store, commit)).count();
    // Only the two submissions and the task's exit count, not the writes of the queue and the other loops.
    assert_eq!(news, 3, "of {} commits", commits.len());
}

#[tokio::test]
async fn cron_job_recurs_without_overlapping_runs() {
    let lab = JobQueueFixture::new(1, 4).await;
    let cron = |name: &str, schedule: &str, no_overlap| CronSpec {
        schedule: schedule.into(),
        no_overlap,
        request: JobRequest { spec: job(name, 1), ..JobRequest::default() },
        ..CronSpec::default()
    };
    let refused = lab.control.add_cron(caller("ann"), cron("bad", "99 * * * *", false)).await.unwrap_err();
    assert!(refused.to_string().contains("minute \"99\""), "{refused}");
    lab.control.add_cron(caller("ann"), cron("nightly", "@hourly", true)).await.unwrap();
    let taken = lab.control.add_cron(caller("bob"), cron("nightly", "@hourly", true)).await.unwrap_err();
    assert!(taken.to_string().contains("ann's cron \"nightly\" already exists"), "{taken}");
    lab.run().await;
    assert_eq!(lab.text(), "", "its time has not come");
    let next = lab.control.crons(&QueueCaller::default())["nightly"].next.unwrap();
    let wait = |lab: &JobQueueFixture, until: hoist_proto::clock::Timestamp| {
        let span = until.duration_since(lab.world.clock.now());
        lab.world.clock.advance(span.try_into().unwrap());
    };
    wait(&lab, next);
    lab.run().await;
    assert_eq!(lab.text(), "1 nightly running\n");
    assert_eq!(lab.get("1").spec.labels["hoist.cron"], "nightly");
    wait(&lab, lab.control.crons(&QueueCaller::default())["nightly"].next.unwrap());
    lab.run().await;
    let cron_now = lab.control.crons(&QueueCaller::default())["nightly"].clone();
    assert_eq!((cron_now.missed, cron_now.last_job), (1, Some(1)));
    assert!(cron_now.problem.starts_with("job 1 had not ended"), "{}", cron_now.problem);
    lab.finish("1", 0).await;
    // The queue did not run for three hours: the missed times are skipped, and the next job comes on schedule.
    wait(&lab, cron_now.next.unwrap().checked_add(Duration::from_secs(3 * 3600 + 600)).unwrap());
    lab.run().await;
    let later = lab.control.crons(&QueueCaller::default())["nightly"].clone();
    assert_eq!((later.missed, later.last_job), (5, Some(1)));
    let forbidden = lab.control.pause_cron(caller("bob"), "nightly", true).await.unwrap_err();
    assert_eq!(forbidden.to_string(), "cron nightly belongs to user ann");
    lab.control.pause_cron(caller("ann"), "nightly", true).await.unwrap();
    wait(&lab, later.next.unwrap().checked_add(Duration::from_hours(1)).unwrap());
    lab.run().await;
    assert_eq!(lab.control.jobs(&QueueCaller::default()).len(), 1);
    lab.control.pause_cron(caller("ann"), "nightly", false).await.unwrap();
    wait(&lab, lab.control.crons(&QueueCaller::default())["nightly"].next.unwrap());
    lab.run().await;
    assert_eq!(lab.control.crons(&QueueCaller::default())["nightly"].last_job, Some(2));
    lab.control.remove_cron(caller("root"), "nightly").await.unwrap();
    assert!(lab.control.crons(&QueueCaller::default()).is_empty());
    let mut made_up = cron("late", "@hourly", false);
    made_up.catch_up = true;
    lab.control.add_cron(caller("ann"), made_up).await.unwrap();
    wait(
        &lab,
        lab.control.crons(&QueueCaller::default())["late"]
            .next
            .unwrap()
            .checked_add(Duration::from_secs(2 * 3600 + 600))
            .unwrap(),
    );
    lab.run().await;
    assert_eq!(
        (
            lab.control.crons(&QueueCaller::default())["late"].missed,
            lab.control.crons(&QueueCaller::default())["late"].last_job
        ),
        (2, Some(3))
    );
}

#[tokio::test]
async fn unsatisfiable_job_is_refused_with_the_nearest_alternative() {
    let lab = JobQueueFixture::new(2, 4).await;
    let request = |spec| JobRequest { spec, ..JobRequest::default() };
    let error = lab.control.submit(caller("ann"), request(job("big", 5))).await.unwrap_err();
    assert!(
        error.to_string().starts_with("no node has 5 gpu; the largest possible request: 4 gpu on node node"),
        "{error}"
    );
    let mut unknown = job("odd", 0);
    unknown.each.devices = [("tpu".to_owned(), 1)].into();
    let error = lab.control.submit(caller("ann"), request(unknown)).await.unwrap_err();
    assert_eq!(error.to_string(), "no node has a device of the kind \"tpu\"");
    let mut lost = job("lost", 1);
    lost.partition = Some("fast".into());
    let error = lab.control.submit(caller("ann"), request(lost)).await.unwrap_err();
    assert_eq!(error.to_string(), "no such partition: \"fast\"; available partitions: default");
    assert!(lab.control.jobs(&QueueCaller::default()).is_empty(), "what is refused leaves nothing");
}

#[tokio::test]
async fn a_gang_is_requeued_after_the_grace_period_and_starts_once_its_lost_node_is_removed() {
    let lab = JobQueueFixture::new(3, 2).await;
    let mut gang = job("gang", 2);
    gang.tasks = 2;
    lab.submit("ann", gang).await;
    lab.run().await;
    let before = lab.get("1");
    assert_eq!(before.status.nodes.len(), 2);
    let index = lab
        .world
        .store
        .view(|tables| tables.nodes().iter().position(|node| node.id == before.status.nodes[1]).unwrap());
    lab.node(index, NodeState::Down).await;
    lab.world.clock.advance(Duration::from_secs(290));
    lab.run().await;
    assert!(lab.text().starts_with("1 gang running (waiting for node"), "{}", lab.text());
    lab.world.clock.advance(Duration::from_secs(20));
    lab.run().await;
    assert!(lab.text().contains("pending (its previous attempt may still be running on node"), "{}", lab.text());
    lab.control.remove_node(before.status.nodes[1].as_str(), false).await.unwrap();
    lab.run().await;
    let after = lab.get("1");
    assert_eq!((after.status.state.to_string(), after.status.attempts), ("running".to_owned(), 2), "{}", lab.text());
    assert!(!after.status.nodes.contains(&before.status.nodes[1]));
    assert!(after.status.before.ends_with("is down"), "{}", after.status.before);
    let envs: Vec<String> = lab.world.store.view(|tables| {
        let service = after.status.service.as_ref().unwrap();
        tables.tasks_of(service).map(|task| task.spec.container.env.join(" ")).collect()
    });
    assert!(
        envs.iter().any(|env| env.contains("RANK=1 WORLD_SIZE=2 LOCAL_RANK=0 MASTER_ADDR=job-1-try2.1")),
        "{envs:?}"
    );
}

#[tokio::test]
async fn the_result_of_a_job_counts_however_late_its_node_returns() {
    let lab = JobQueueFixture::new(2, 1).await;
    lab.submit("ann", job("late", 1)).await;
    lab.run().await;
    let node = lab.get("1").status.nodes[0].clone();
    let index = lab.world.store.view(|tables| tables.nodes().iter().position(|other| other.id == node).unwrap());
    // The node is drained before it is known to be down.
    let drain = |node: &mut Node| node.spec.availability = hoist_proto::spec::Availability::Drain;
    lab.world.store.update(|tx| tx.modify::<Node>(&node, drain)).await.unwrap();
    lab.world.settle().await;
    super::pass(&lab.world.store, &lab.uses, &mut SweepTimer::new("test"), &mut JobExpiry::default()).await.unwrap();
    lab.node(index, NodeState::Down).await;
    lab.world.clock.advance(Duration::from_hours(1));
    lab.run().await;
    lab.node(index, NodeState::Ready).await;
    lab.finish("1", 0).await;
    assert_eq!((lab.text().as_str(), lab.get("1").status.attempts), ("1 late completed\n", 1));
}

#[tokio::test]
async fn time_limits_end_jobs_and_retries_restart_them() {
    let lab = JobQueueFixture::new(1, 2).await;
    let mut limited = job("limited", 1);
    limited.time_limit = Some(Duration::from_secs(90));
    lab.submit("ann", limited).await;
    let mut stubborn = job("stubborn", 1);
    stubborn.retries = 1;
    lab.submit("ann", stubborn).await;
    lab.run().await;
    lab.finish("2", 1).await;
    assert_eq!(lab.get("2").status.attempts, 2);
    lab.finish("2", 1).await;
    lab.world.clock.advance(Duration::from_secs(100));
    lab.run().await;
    assert_eq!(lab.text(), "1 limited timed out (its time limit of 1m30s is up)\n2 stubborn failed (exited (1))\n");
}

#[tokio::test]
async fn tasks_are_warned_once_before_the_time_limit() {
    let lab = JobQueueFixture::new(1, 2).await;
    let warned = |signal: &str, before| {
        let mut spec = job("limited", 1);
        spec.time_limit = Some(Duration::from_secs(90));
        spec.warning = Some(JobWarning { signal: signal.into(), before: Duration::from_secs(before) });
        spec
    };
    let submit = |spec| lab.control.submit(caller("ann"), JobRequest { spec, ..JobRequest::default() });
    let told = submit(warned("USR3", 30)).await.unwrap_err().to_string();
    assert!(told.contains("invalid signal: USR3"), "{told}");
    let told = submit(warned("USR1", 90)).await.unwrap_err().to_string();
    assert!(told.contains("before the time limit"), "{told}");
    let told = submit(JobSpec { time_limit: None, ..warned("USR1", 30) }).await.unwrap_err().to_string();
    assert!(told.contains("needs a time limit"), "{told}");
    lab.submit("ann", warned("USR1", 30)).await;
    lab.run().await;
    let signals = || -> Vec<_> {
        let tasks = lab.control.job_tasks(&QueueCaller::default(), "1").unwrap();
        tasks.into_iter().map(|task| task.signal.unwrap_or_default()).collect()
    };
    lab.world.clock.advance(Duration::from_secs(50));
    lab.run().await;
    assert_eq!(signals(), [""]);
    lab.world.clock.advance(Duration::from_secs(15));
    lab.run().await;
    assert_eq!(signals(), ["USR1"]);
    assert_eq!(lab.text(), "1 limited running\n");
    lab.world.clock.advance(Duration::from_secs(30));
    lab.run().await;
    assert_eq!(lab.text(), "1 limited timed out (its time limit of 1m30s is up)\n");
}

#[tokio::test]
async fn array_limits_concurrency_and_dependents_wait_for_all_its_jobs() {
    let lab = JobQueueFixture::new(1, 8).await;
    let array = Some(ArrayRequest { indices: vec![1, 2, 3], at_once: 2 });
    let request = JobRequest { spec: job("sweep", 1), array, ..JobRequest::default() };
    lab.control.submit(caller("ann"), request).await.unwrap();
    let mut after = job("after", 1);
    after.depends = vec![JobDependency { job: 1, when: JobCondition::Success, ..JobDependency::default() }];
    lab.submit("ann", after).await;
    let mut instead = job("instead", 1);
    instead.depends = vec![JobDependency { job: 1, when: JobCondition::Failure, ..JobDependency::default() }];
    lab.submit("ann", instead).await;
    lab.run().await;
    assert_eq!(
        lab.text(),
        "1_1 sweep running\n1_2 sweep running\n1_3 sweep pending (its array runs at most 2 at once)\n\
         2 after pending (waiting for the success of job 1)\n3 instead pending (waiting for the failure of job 1)\n"
    );
    for label in ["1_1", "1_2", "1_3"] {
        lab.finish(label, 0).await;
    }
    assert_eq!(lab.get("2").status.state.to_string(), "running");
    assert_eq!(lab.get("3").status.state.to_string(), "cancelled");
}

#[tokio::test]
async fn higher_priority_job_preempts_if_the_partition_allows_it() {
    let lab = JobQueueFixture::new(1, 2).await;
    let partition = PartitionSpec { name: "main".into(), preempt: true, ..PartitionSpec::default() };
    let spec = QueueSpec { partitions: vec![partition], ..QueueSpec::default() };
    assert!(lab.control.set_queue_spec(caller("ann"), spec.clone()).await.is_err(), "only admins set rules");
    lab.control.set_queue_spec(caller("root"), spec).await.unwrap();
    lab.submit("ann", job("low", 2)).await;
    lab.run().await;
    let mut high = job("high", 1);
    high.priority = 10;
    lab.submit("bob", high).await;
    lab.run().await;
    assert_eq!(lab.get("2").status.state.to_string(), "running", "{}", lab.text());
    assert_eq!(lab.get("1").status.state.to_string(), "pending", "{}", lab.text());
    lab.finish("2", 0).await;
    assert_eq!((lab.get("1").status.state.to_string(), lab.get("1").status.attempts), ("running".to_owned(), 2));
}

#[tokio::test]
async fn preempted_job_resumes_from_its_checkpoint_only_once() {
    let lab = JobQueueFixture::new(1, 2).await;
    let partition = PartitionSpec { name: "main".into(), preempt: true, ..PartitionSpec::default() };
    let spec = QueueSpec { partitions: vec![partition], ..QueueSpec::default() };
    lab.control.set_queue_spec(caller("root"), spec).await.unwrap();
    lab.submit("ann", JobSpec { checkpoint: Some(JobCheckpoint::default()), ..job("low", 2) }).await;
    lab.run().await;
    let task = || lab.control.job_tasks(&QueueCaller::default(), "1").unwrap().remove(0);
    let first = task().spec.checkpoint.clone().unwrap();
    assert!(first.restore.is_none() && !task().checkpoint_on_stop, "{first:?}");
    // The job is preempted twice: the first time its checkpoint succeeds, the second time it fails.
    for (attempt, outcome, restored, said) in [
        (2, CheckpointOutcome::Made, true, "created when attempt 1 ended"),
        (
            3,
            CheckpointOutcome::NotMade("no room".into()),
            false,
            "not created, so the job starts from the beginning: no room",
        ),
    ] {
        let name = task().spec.checkpoint.clone().unwrap().name;
        let node = task().node.unwrap();
        let high = lab.submit("bob", JobSpec { priority: 10, ..job("high", 1) }).await.to_string();
        super::pass(&lab.world.store, &lab.uses, &mut SweepTimer::new("test"), &mut JobExpiry::default())
            .await
            .unwrap();
        assert!(task().checkpoint_on_stop);
        lab.world
            .agent(|task| {
                let mut status = task.status.clone();
                status.state = TaskState::Shutdown;
                status.checkpoint = Some(outcome.clone());
                task.checkpoint_on_stop.then_some(status)
            })
            .await;
        lab.run().await;
        assert_eq!(lab.get("1").status.checkpoint_said, said, "{}", lab.text());
        assert_eq!(lab.get("1").status.checkpoint_node, restored.then_some(node), "it is there and nowhere else");
        lab.finish(&high, 0).await;
        assert_eq!(lab.get("1").status.attempts, attempt, "{}", lab.text());
        assert_eq!(task().spec.checkpoint.clone().unwrap().restore, restored.then_some(name));
        assert_eq!(lab.get("1").status.checkpoint, None, "it is used once");
    }
    // A cancelled job is not checkpointed.
    lab.control.cancel_jobs(caller("ann"), "1").await.unwrap();
    assert!(!task().checkpoint_on_stop);
}

#[tokio::test]
async fn only_the_owner_and_admins_can_modify_a_job() {
    let lab = JobQueueFixture::new(1, 2).await;
    lab.submit("ann", job("hers", 1)).await;
    lab.run().await;
    let error = lab.control.cancel_jobs(caller("bob"), "hers").await.unwrap_err();
    assert_eq!(error.to_string(), "job 1 belongs to user ann");
    assert_eq!(lab.control.cancel_jobs(caller("ann"), "1").await.unwrap(), ["1"]);
    lab.run().await;
    assert_eq!(lab.text(), "1 hers cancelled (cancelled)\n");
    assert!(lab.control.cancel_jobs(caller("ann"), "2").await.is_err());
    lab.control.requeue_jobs(caller("root"), "1").await.unwrap();
    lab.run().await;
    assert_eq!(lab.get("1").status.state.to_string(), "running");
}

#[tokio::test]
async fn usage_is_recorded_per_account() {
    let lab = JobQueueFixture::new(1, 4).await;
    let mut spec = job("work", 2);
    spec.project = Some("vision".into());
    lab.submit("ann", spec).await;
    lab.run().await;
    lab.world.clock.advance(Duration::from_hours(1));
    assert_eq!(lab.control.usage(&QueueCaller::default())[0].device_millis / 100_000, 72);
    lab.finish("1", 0).await;
    let rows = lab.control.usage(&QueueCaller::default());
    assert_eq!(rows.len(), 1, "what has ended is counted once");
    assert_eq!((rows[0].user.as_str(), rows[0].project.as_deref(), rows[0].jobs), ("ann", Some("vision"), 1));
    assert_eq!(rows[0].device_millis / 100_000, 72);
}

#[tokio::test]
async fn a_job_that_is_cancelled_before_an_agent_saw_it_ends() {
    let lab = JobQueueFixture::new(1, 2).await;
    lab.submit("ann", job("brief", 1)).await;
    super::pass(&lab.world.store, &lab.uses, &mut SweepTimer::new("test"), &mut JobExpiry::default()).await.unwrap();
    lab.control.cancel_jobs(caller("ann"), "1").await.unwrap();
    lab.run().await;
    assert_eq!(lab.text(), "1 brief cancelled (cancelled)\n");
}

#[tokio::test]
async fn a_finished_job_is_removed_with_its_service_after_keep_hours() {
    let lab = JobQueueFixture::new(1, 2).await;
    lab.submit("ann", job("short", 1)).await;
    lab.submit("ann", job("long", 1)).await;
    lab.run().await;
    lab.finish("1", 0).await;
    let (mut sweep, mut expiry) = (SweepTimer::new("test"), JobExpiry::default());
    let mut jobs_after = async |seconds| {
        lab.world.clock.advance(Duration::from_secs(seconds));
        super::pass(&lab.world.store, &lab.uses, &mut sweep, &mut expiry).await.unwrap();
        lab.world.store.view(|tables| (tables.jobs().len(), tables.removed_services().count()))
    };
    assert_eq!(jobs_after(7 * 24 * 3600 - 1).await, (2, 0));
    assert_eq!(jobs_after(60).await, (1, 1));
    assert_eq!(lab.text(), "2 long running\n");
}
