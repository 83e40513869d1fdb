#![allow(clippy::unwrap_used)]
//! A pass takes the like jobs of an array as one, and decides as if it looked at each.
//!
//! `PROPTEST_RNG_SEED` selects other requests.

use std::{collections::BTreeMap, time::Duration};

use hoist_proto::{
    clock::Clock,
    spec::{
        ArrayRequest, Job, JobChange, JobCondition, JobDependency, JobLabel, JobRequest, JobSpec, JobState, NodeState,
    },
};
use hoist_queue::{PendingReason, QueuePlan};
use hoist_store::{JobRun, Tables, WatchWakeup};
use serde_json::json;

use super::{
    expiry::JobExpiry,
    tests::{JobQueueFixture, caller, job},
};
use crate::{jobs::QueuePassView, sweep::SweepTimer};

const MINUTE: Duration = Duration::from_secs(60);

impl JobQueueFixture {
    async fn submit_array(&self, user: &str, spec: JobSpec, indices: impl IntoIterator<Item = u32>, at_once: u32) {
        let array = Some(ArrayRequest { indices: indices.into_iter().collect(), at_once });
        self.control.submit(caller(user), JobRequest { spec, array, ..JobRequest::default() }).await.unwrap();
    }

    async fn one_pass(&self) {
        let store = &self.world.store;
        super::pass(store, &self.uses, &mut SweepTimer::new("test"), &mut JobExpiry::default()).await.unwrap();
    }

    fn reason(&self, label: &str) -> String {
        self.control.jobs_named(&caller("root"), label).unwrap().remove(0).status.reason
    }
}

fn after_same_index(array: u64) -> Vec<JobDependency> {
    vec![JobDependency { job: array, when: JobCondition::Same, ..JobDependency::default() }]
}

struct RandomQueue {
    lab: JobQueueFixture,
    state: u64,
}

impl RandomQueue {
    async fn new(seed: u64) -> Self {
        let rules = json!({
            "partitions": [{ "name": "main", "preempt": seed.is_multiple_of(2) }],
            "users": { "ann": { "devices": 3 } },
            "projects": { "vision": { "share": 2 } },
        });
        let lab = JobQueueFixture::new(2, 4).await;
        lab.control.set_queue_spec(caller("root"), serde_json::from_value(rules).unwrap()).await.unwrap();
        Self { lab, state: seed }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) as usize % bound
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    fn pick_job(&mut self, test: impl Fn(JobState) -> bool) -> Option<Job> {
        let mut jobs = self.lab.control.jobs(&caller("root"));
        jobs.retain(|job| test(job.status.state));
        (!jobs.is_empty()).then(|| self.pick(&jobs))
    }

    async fn submit(&mut self) {
        let name = self.pick(&["a", "b"]);
        let mut spec = job(name, self.pick(&[1, 1, 2]));
        spec.priority = self.pick(&[0, 0, 1, 2]);
        spec.project = self.pick(&[None, Some("vision".to_owned())]);
        spec.time_limit = self.pick(&[None, Some(10 * MINUTE), Some(30 * MINUTE)]);
        spec.preemptible = self.below(5) == 0;
        spec.singleton = self.below(8) == 0;
        spec.deadline = (self.below(6) == 0).then(|| self.lab.world.clock.now() + 10 * MINUTE);

        if let Some(other) = self.pick_job(|_| true).filter(|_| self.below(2) == 0) {
            let when = self.pick(&[
                JobCondition::Same,
                JobCondition::Same,
                JobCondition::Success,
                JobCondition::End,
                JobCondition::Start,
            ]);
            let delay = self.pick(&[None, None, Some(2 * MINUTE)]);
            spec.depends.push(JobDependency { job: other.number, index: None, when, delay });
        }

        let indices = (self.pick(&[0, 1, 5])..self.pick(&[8, 20, 60])).step_by(self.pick(&[1, 1, 1, 3]));
        let user = self.pick(&["ann", "bob", "eve"]);
        let at_once = self.pick(&[0, 0, 2]);
        self.lab.submit_array(user, spec, indices, at_once).await;
    }

    /// Changes one job or a whole array; returns `None` if there is none, or the change is refused.
    async fn change(&mut self) -> Option<()> {
        let control = self.lab.control.clone();
        let root = caller("root");
        let job = self.pick_job(|_| true)?;
        let name = self.pick(&[job.label(), job.label(), job.number.to_string()]);

        let change = match self.below(9) {
            0 => return control.hold_jobs(root, &name, true).await.ok().map(drop),
            1 | 2 => return control.hold_jobs(root, &job.number.to_string(), false).await.ok().map(drop),
            3 => return control.cancel_jobs(root, &job.label()).await.ok().map(drop),
            4 => return control.remove_jobs(root, &job.label()).await.ok().map(drop),
            5 => return control.requeue_jobs(root, &name).await.ok().map(drop),
            6 => JobChange { at_once: Some(self.pick(&[0, 1, 3])), ..JobChange::default() },
            _ => JobChange { priority: Some(self.pick(&[0, 3])), ..JobChange::default() },
        };
        control.update_jobs(root, &name, change).await.ok().map(drop)
    }

    async fn step(&mut self) {
        match self.below(12) {
            0 => self.submit().await,
            1..=4 => drop(self.change().await),
            5 => {
                let state = self.pick(&[NodeState::Down, NodeState::Ready, NodeState::Ready]);
                self.lab.node(0, state).await;
            }
            _ => {
                let Some(job) = self.pick_job(|state| state == JobState::Running) else { return };
                let code = self.pick(&[0, 0, 0, 1]);
                self.lab.finish(&job.label(), code).await;
            }
        }
    }

    /// Compares the plan with the one that looks at each job, and returns the outcomes of the waiting jobs.
    fn check_plan(&self) -> Outcomes {
        let now = self.lab.world.clock.now();

        self.lab.world.store.view(|tables| {
            let each: Vec<_> = waiting_jobs(tables).into_iter().map(|job| JobRun { first: job, last: job }).collect();
            let full = QueuePassView::with_waiting(tables, now, &each).plan(tables);
            let short = QueuePassView::of(tables, now).plan(tables);

            assert_eq!((&short.starts, &short.preempt), (&full.starts, &full.preempt));
            assert_eq!(outcomes(tables, &short), outcomes(tables, &full));
            outcomes(tables, &full)
        })
    }

    fn check_shown_reasons(&self, outcomes: &Outcomes) {
        let now = self.lab.world.clock.now();
        let delay = |at: Option<i64>| at.map(|at| (at - now.as_millisecond()).max(0));

        for job in self.lab.control.jobs(&caller("root")).iter().filter(|job| job.status.state == JobState::Pending) {
            let (reason, expected) = &outcomes[&JobLabel::of(job)];
            assert_eq!(job.status.reason, reason.to_string(), "job {}", job.label());

            let shown = delay(job.status.expected.map(|at| at.as_millisecond()));
            let planned = delay(expected.map(u64::cast_signed));
            let is_close = shown.zip(planned).is_some_and(|(shown, planned)| shown.abs_diff(planned) < 60_000);
            assert!(shown == planned || is_close, "job {}: {shown:?} instead of {planned:?}", job.label());

            assert!(!job.status.reason.contains("never be satisfied"), "job {} has not been cancelled", job.label());
            assert!(job.spec.deadline.is_none_or(|deadline| deadline > now));
        }
    }
}

/// The reason and the expected start of each waiting job.
type Outcomes = BTreeMap<JobLabel, (PendingReason<JobLabel>, Option<u64>)>;

fn waiting_jobs(tables: &Tables) -> Vec<&std::sync::Arc<Job>> {
    let mut jobs: Vec<_> = tables.jobs().iter().filter(|job| job.status.state == JobState::Pending).collect();
    jobs.sort_by_key(|job| JobLabel::of(job));
    jobs
}

fn outcomes(tables: &Tables, plan: &QueuePlan<JobLabel>) -> Outcomes {
    let labels: Vec<JobLabel> = waiting_jobs(tables).into_iter().map(|job| JobLabel::of(job)).collect();
    let mut outcomes = Outcomes::new();

    for stay in &plan.stays {
        let jobs = &labels[labels.binary_search(&stay.id).unwrap()..][..stay.count as usize];
        outcomes.extend(jobs.iter().map(|label| (*label, (stay.reason.clone(), stay.expected))));
    }
    outcomes
}

#[tokio::test]
async fn random_arrays_get_the_decisions_and_reasons_of_a_pass_over_each_job() {
    let first: u64 = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse().unwrap());

    for offset in 0..3 {
        let mut queue = RandomQueue::new(first.wrapping_add(offset)).await;
        for _ in 0..3 {
            queue.submit().await;
        }

        for _ in 0..60 {
            queue.step().await;
            queue.lab.world.clock.advance(MINUTE / 2);
            queue.check_plan();
            queue.lab.one_pass().await;
            queue.check_plan();

            // The positions of jobs that are in line are updated late.
            queue.lab.run().await;
            queue.lab.world.clock.advance(MINUTE / 2);
            let before = queue.check_plan();
            queue.lab.one_pass().await;
            if queue.check_plan() == before {
                queue.check_shown_reasons(&before);
            }
        }
    }
}

/// Returns the entries of a pass's input and of its plan, and the job records that are written while 5 jobs end.
async fn work_with_arrays_of(length: u32) -> [usize; 3] {
    let lab = JobQueueFixture::new(1, 4).await;
    lab.submit_array("ann", job("first", 1), 1..=length, 0).await;
    lab.submit_array("bob", job("throttled", 1), 1..=length, 1).await;
    lab.submit_array("ann", JobSpec { depends: after_same_index(1), ..job("second", 1) }, 1..=length, 0).await;
    lab.control.hold_jobs(caller("ann"), "1_700", true).await.unwrap();

    let store = &lab.world.store;
    let ((), mut watch) = store.watch(|_| ());
    lab.run().await;
    for _ in 0..5 {
        let label = store.view(|tables| tables.job_index().running().next().unwrap().label());
        lab.world.clock.advance(MINUTE);
        lab.finish(&label, 0).await;
    }

    assert!(lab.reason(&format!("1_{length}")).ends_with("resources are in use or reserved"));
    assert_eq!(lab.reason("1_700"), "held");
    assert_eq!(lab.reason(&format!("2_{length}")), "its array runs at most 1 at once");
    assert_eq!(lab.reason(&format!("3_{length}")), "waiting for the success of job 1");

    let WatchWakeup::Commits(commits) = watch.next().await else { panic!("the commits were not kept") };
    let written = commits.iter().flat_map(|commit| &commit.events).filter(|event| event.of::<Job>().is_some());
    store.view(|tables| {
        let view = QueuePassView::of(tables, lab.world.clock.now());
        [view.input().waiting.len(), view.plan(tables).stays.len(), written.count()]
    })
}

#[tokio::test]
async fn work_of_a_pass_is_the_same_for_arrays_of_1000_and_10000_jobs() {
    let work = work_with_arrays_of(1_000).await;

    assert_eq!(work_with_arrays_of(10_000).await, work);
    assert!(work.iter().all(|count| *count < 60), "{work:?}");
}

#[tokio::test]
async fn array_with_unsorted_and_repeated_indices_has_each_job_once() {
    let lab = JobQueueFixture::new(1, 1).await;
    lab.submit_array("ann", job("sweep", 1), [3, 1, 3], 1).await;
    lab.run().await;

    assert_eq!(lab.text(), "1_1 sweep running\n1_3 sweep pending (its array runs at most 1 at once)\n");
}
