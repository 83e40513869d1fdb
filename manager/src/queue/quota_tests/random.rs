//! Random submissions through every way into the queue, checked by a count that shares no code with it.
//!
//! `PROPTEST_RNG_SEED` selects other submissions.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::spec::{
    ArrayRequest, CronSpec, Job, JobBatch, JobChange, JobLayout, JobRequest, JobSpec, JobState, QueueCaller, RunAs,
    SessionChange, SessionSpec,
};
use serde_json::json;

use super::{HOUR, JobQueueFixture, caller, job, lab_with};
use crate::{
    queue::{expiry::JobExpiry, pass},
    sweep::SweepTimer,
};

const CPU: u64 = 1_000_000_000;
const GIB: u64 = 1 << 30;

/// GPUs, CPUs and memory.
type Resources = [u64; 3];

const NODE: Resources = [4, 64 * CPU, 1024 * GIB];
const NEEDS_OF_GPU: Resources = [1, 8 * CPU, 128 * GIB];
const USERS: [(&str, Resources); 3] =
    [("ann", [2, 64 * CPU, 1024 * GIB]), ("bob", [4, 80 * CPU, 2048 * GIB]), ("eve", [7, 160 * CPU, 1536 * GIB])];
const PROJECT_GPUS: u64 = 5;
const URGENT_GPUS: u64 = 3;
const WAYS_IN: [&str; 12] = [
    "submit", "script", "array", "cron", "nested", "session", "restart", "resize", "replica", "update", "requeue",
    "release",
];

struct RandomLab {
    lab: JobQueueFixture,
    state: u64,
}

impl RandomLab {
    async fn new(seed: u64) -> Self {
        let quota = |[gpus, cpus, memory]: Resources| json!({ "devices": gpus, "cpus": cpus / CPU, "memory": memory.to_string() });
        let rules = json!({
            "unprivileged": true,
            "partitions": [
                { "name": "main", "preempt": seed.is_multiple_of(2), "cpus_per_gpu": 8, "memory_per_gpu": "128g" },
                { "name": "urgent", "priority": 1, "quota": { "devices": URGENT_GPUS } },
            ],
            "users": BTreeMap::from(USERS.map(|(name, most)| (name, quota(most)))),
            "projects": { "vision": { "devices": PROJECT_GPUS } },
        });

        Self { lab: lab_with(3, rules).await, state: seed }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) as usize % bound
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    fn jobs(&self, test: impl Fn(&Job) -> bool) -> Vec<Job> {
        self.lab.control.jobs(&caller("root")).into_iter().filter(test).collect()
    }

    fn pick_job(&mut self, test: impl Fn(&Job) -> bool) -> Option<Job> {
        let jobs = self.jobs(|job| job.spec.replica.is_none() && test(job));
        (!jobs.is_empty()).then(|| self.pick(&jobs))
    }

    fn spec(&mut self) -> JobSpec {
        let gpus = self.pick(&[0, 1, 1, 1, 2, 4]);
        let mut spec = job(&format!("j{}", self.below(1 << 30)), gpus);
        match self.below(10) {
            0 => spec.layout = JobLayout::WholeNodes,
            1 => spec.all_memory = true,
            2 | 3 => spec.each.nano_cpus = self.pick(&[1, 20, 44, 64]) * CPU,
            4 => spec.each.memory = self.pick(&[1, 400, 1000]) * GIB,
            5 => spec.tasks = 2,
            _ => {}
        }

        spec.priority = self.pick(&[0, 0, 0, 1]);
        spec.project = (self.below(3) == 0).then(|| "vision".into());
        spec.partition = (self.below(6) == 0).then(|| "urgent".into());
        spec.preemptible = self.below(4) == 0;
        spec.time_limit = Some(self.pick(&[1, 2, 3]) * if spec.preemptible { 4 * HOUR } else { HOUR });
        spec
    }

    /// Sends one request; returns `None` if it is refused.
    async fn request(&mut self, way: &str) -> Option<()> {
        let control = self.lab.control.clone();
        let mut user = caller(self.pick(&USERS).0);
        let mut request = JobRequest { spec: self.spec(), hold: self.below(8) == 0, ..JobRequest::default() };

        match way {
            "submit" => {}
            "script" => request.spec.batch = Some(JobBatch { tasks: 1, ..JobBatch::default() }),
            "array" => request.array = Some(ArrayRequest { indices: vec![1, 2, 3], at_once: 0 }),
            "session" => request.spec.session = Some(SessionSpec::default()),
            "nested" => {
                let parent = self.pick_job(|job| job.status.state == JobState::Running)?;
                user = QueueCaller { job: Some(parent.id), run_as: Some(RunAs::default()), ..caller(&parent.user) };
            }
            "cron" => {
                let cron = CronSpec { schedule: "* * * * *".into(), catch_up: true, request, ..CronSpec::default() };
                let name = control.add_cron(user.clone(), cron).await.ok()?;
                self.lab.world.clock.advance(HOUR / 60);
                self.settle().await;
                return control.remove_cron(user, &name).await.ok();
            }
            "replica" => {
                let replicas = self.below(4);
                self.scale(&user.user, replicas).await;
                return Some(());
            }
            _ => return self.change(way, request.spec).await,
        }
        control.submit(user, request).await.ok().map(drop)
    }

    async fn change(&mut self, way: &str, like: JobSpec) -> Option<()> {
        let job = self.pick_job(|job| match way {
            "restart" | "resize" => job.spec.session.is_some(),
            "release" => job.status.held,
            "update" => job.status.state == JobState::Pending,
            _ => job.status.state != JobState::Pending,
        })?;
        let control = &self.lab.control;
        let owner = caller(&job.user);

        match way {
            "release" => control.hold_jobs(owner, &job.label(), false).await.ok().map(drop),
            "requeue" => control.requeue_jobs(owner, &job.label()).await.ok().map(drop),
            "update" => {
                let change = JobChange {
                    project: like.project,
                    partition: like.partition,
                    priority: Some(like.priority),
                    ..JobChange::default()
                };
                control.update_jobs(owner, &job.label(), change).await.ok().map(drop)
            }
            _ => {
                control.stop_session(&owner, &job.spec.name).await.ok()?;
                self.settle().await;
                if way == "resize" {
                    let gpus = Some(like.each.all_requests());
                    let change =
                        SessionChange { gpus, nano_cpus: Some(like.each.nano_cpus), ..SessionChange::default() };
                    control.update_session(&owner, &job.spec.name, &change).await.ok()?;
                }
                control.start_session(&owner, &job.spec.name).await.ok().map(drop)
            }
        }
    }

    async fn scale(&self, user: &str, replicas: usize) {
        let service = json!({
            "image": "llm", "gpus": [{ "count": 1 }], "deploy": { "replicas": replicas },
            "x-hoist-queue": { "priority": 8, "project": "vision", "user": user },
        });
        self.lab.world.up(&json!({ "services": { "llm": service } }).to_string()).await;
    }

    /// Runs the loops until nothing changes, and checks the quotas after each pass.
    async fn settle(&self) {
        let store = &self.lab.world.store;
        let mut last_states = Vec::new();
        for round in 0..50 {
            let before = store.index();
            pass(store, &self.lab.uses, &mut SweepTimer::new("test"), &mut JobExpiry::default()).await.unwrap();
            self.check_quotas();
            last_states.extend((round >= 45).then(|| self.lab.text()));
            self.lab.world.run().await;
            if store.index() == before {
                return;
            }
        }
        panic!("jobs preempt each other endlessly:\n{}", last_states.join("\n"));
    }

    fn check_quotas(&self) {
        let running = self.jobs(|job| job.status.state == JobState::Running);
        for held in held_by_node(running.iter()) {
            assert!(is_within(held, NODE), "a node has given out {held:?}:\n{}", self.lab.text());
        }

        let regular = || running.iter().filter(|job| !job.spec.preemptible);
        for (user, most) in USERS {
            let lost = lost_to(regular().filter(|job| job.user == user));
            assert!(is_within(lost, most), "{user} blocks {lost:?}:\n{}", self.lab.text());
        }
        assert!(lost_to(regular().filter(|job| job.spec.project.is_some()))[0] <= PROJECT_GPUS);
        assert!(lost_to(regular().filter(|job| job.spec.partition.as_deref() == Some("urgent")))[0] <= URGENT_GPUS);
    }

    /// Checks that all waiting regular jobs start, although endless loans and ever new small jobs compete with them.
    async fn check_no_starvation(&mut self) {
        self.scale("ann", 0).await;
        for _ in 0..12 {
            self.lab.submit("ann", JobSpec { preemptible: true, priority: 9, ..job("endless", 1) }).await;
        }
        self.settle().await;

        let is_waiting = |job: &Job| job.status.state == JobState::Pending && !job.status.held && !job.spec.preemptible;
        let last = self.jobs(|_| true).last().unwrap().number;
        // Time enough to run them one after the other.
        for _ in 0..6 * (self.jobs(is_waiting).len() + 1) {
            if self.jobs(|job| is_waiting(job) && job.number <= last).is_empty() {
                return;
            }

            let user = self.pick(&USERS).0;
            self.lab.submit(user, JobSpec { time_limit: Some(3 * HOUR), ..job("small", 1) }).await;
            self.lab.world.clock.advance(HOUR);
            self.settle().await;
        }
        panic!("jobs starve:\n{}", self.lab.text());
    }
}

fn is_within(held: Resources, most: Resources) -> bool {
    held.iter().zip(most).all(|(held, most)| *held <= most)
}

fn held_by_node<'a>(jobs: impl Iterator<Item = &'a Job>) -> Vec<Resources> {
    let mut nodes: BTreeMap<_, Resources> = BTreeMap::new();
    for job in jobs {
        let each = &job.spec.each;
        let gpus = each.all_requests().iter().map(|request| request.count.unwrap().unsigned_abs()).sum();
        let takes = match job.spec.layout {
            JobLayout::WholeNodes => NODE,
            _ => [gpus, each.nano_cpus, if job.spec.all_memory { NODE[2] } else { each.memory }],
        };

        for node in &job.status.nodes {
            nodes.entry(node).or_default().iter_mut().zip(takes).for_each(|(held, more)| *held += more);
        }
    }
    nodes.into_values().collect()
}

/// Returns how many fewer ordinary jobs with one GPU can run beside these jobs, and the CPUs and memory of these.
fn lost_to<'a>(jobs: impl Iterator<Item = &'a Job>) -> Resources {
    held_by_node(jobs).into_iter().fold([0; 3], |sum, held| {
        let fitting = (0..3).map(|kind| (NODE[kind] - held[kind]) / NEEDS_OF_GPU[kind]).min().unwrap();
        [sum[0] + NODE[0] - fitting, sum[1] + held[1], sum[2] + held[2]]
    })
}

#[tokio::test]
async fn random_submissions_exceed_no_quota_and_starve_no_job() {
    let first: u64 = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse().unwrap());
    let mut accepted = BTreeSet::new();

    for offset in 0..4 {
        let mut lab = RandomLab::new(first.wrapping_add(offset)).await;
        for _ in 0..80 {
            let way = lab.pick(&WAYS_IN);
            if lab.request(way).await.is_some() {
                accepted.insert(way);
            }

            let pause = lab.pick(&[0, 0, 1, 4]) * HOUR / 10;
            lab.lab.world.clock.advance(pause);
            lab.settle().await;
        }

        lab.check_no_starvation().await;
    }
    assert_eq!(accepted, WAYS_IN.into());
}
