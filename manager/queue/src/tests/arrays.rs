//! An entry that stands for many jobs gets the same decisions as an entry for each, with work that does not grow.

use std::collections::BTreeMap;

use super::*;
use crate::order::{QueuePosition, QueueVisitor, visit_in_order};

fn job_id(array: &str, offset: u32) -> String {
    format!("{array}_{offset}")
}

impl QueueFixture {
    fn plan_arrays(&self) -> QueuePlan<String> {
        plan_with_arrays(&self.input(), &|place, offset| job_id(&self.waiting[place].id, offset))
    }

    fn plan_each_job(&self) -> QueuePlan<String> {
        let mut waiting = Vec::new();
        for array in &self.waiting {
            let job = |offset| WaitingJob { id: job_id(&array.id, offset), count: 1, ..array.clone() };
            waiting.extend((0..array.count).map(job));
        }
        plan(&PassInput { waiting: &waiting, ..self.input() })
    }
}

/// Returns the reason and the expected start of each waiting job.
fn outcomes(plan: &QueuePlan<String>) -> BTreeMap<String, (&PendingReason<String>, Option<Millis>)> {
    let mut outcomes = BTreeMap::new();
    for stay in &plan.stays {
        let (array, first) = stay.id.split_once('_').unwrap();
        let offsets = (first.parse().unwrap()..).take(stay.count as usize);
        outcomes.extend(offsets.map(|offset| (job_id(array, offset), (&stay.reason, stay.expected))));
    }
    outcomes
}

fn account(number: u8) -> Account {
    Account { user: format!("u{}", number % 3), project: (number >= 2).then(|| format!("p{}", number % 2)) }
}

/// Adds an array whose properties are chosen by these numbers.
fn add_array(bench: &mut QueueFixture, count: u32, dice: [u8; 9]) {
    let [gpus, hours, owner, priority, age, blocked, at_once, preemptible, partition] = dice;
    let partition = usize::from(partition % 4 == 0);
    let shape = bench.shape(JobShape { partition, ..shape(1 + u32::from(gpus % 4)) });
    let id = format!("a{}", bench.waiting.len());

    let array = bench.wait_for(&id, "", shape, (hours % 4 > 0).then_some(u64::from(hours % 4)));
    array.count = count;
    array.account = account(owner % 6);
    array.priority = i32::from(priority % 4 == 0);
    array.submitted = NOW - HOUR * u64::from(age % 3);
    array.blocked = (blocked % 4 == 0).then(|| "held".into());
    array.array = (at_once % 4 == 0).then(|| ArrayLimit { of: format!("a{}", at_once % 3), at_once: 3 });
    array.preemptible = preemptible % 4 == 0;
}

/// Records the order of the jobs that have to be considered: those whose offset is a multiple of `stride`.
struct SparseVisitor {
    counts: Vec<u32>,
    stride: u32,
    considered: Vec<QueuePosition>,
    visits: usize,
}

impl SparseVisitor {
    fn run(bench: &QueueFixture, stride: u32) -> Self {
        let counts = bench.waiting.iter().map(|array| array.count).collect();
        let mut visitor = Self { counts, stride, considered: Vec::new(), visits: 0 };
        visit_in_order(&bench.input(), false, &mut visitor);
        visitor
    }
}

impl QueueVisitor for SparseVisitor {
    fn consider(&mut self, at: QueuePosition) {
        self.considered.push(at);
        self.visits += 1;
    }

    fn decided(&self, at: QueuePosition) -> u32 {
        at.offset.next_multiple_of(self.stride).min(self.counts[at.place]) - at.offset
    }

    fn skip(&mut self, at: QueuePosition, count: u32) {
        assert!(count <= self.decided(at), "{count} jobs from {at:?} on are not decided");
        self.visits += 1;
    }
}

proptest! {
    #[test]
    fn arrays_get_the_same_plan_as_their_single_jobs(
        nodes in prop::collection::vec(prop_oneof![1_u32..9, Just(60)], 1..5),
        arrays in prop::collection::vec((prop_oneof![1_u32..4, 1_u32..900], any::<[u8; 9]>()), 1..8),
        busy in prop::collection::vec((0_u8..6, 0_u64..4, any::<bool>()), 0..4),
        quotas in prop::collection::vec((0_u8..3, 1_u32..12), 0..3),
        past in prop::collection::vec((0_u8..6, 0.0..1e9, 1_u32..4), 0..3),
        rules: [u8; 3],
    ) {
        let mut bench = QueueFixture::new(&nodes);
        bench.partitions.push((Partition { name: "other".into(), ..Partition::default() }, vec![true; nodes.len()]));
        bench.partitions[0].0.preemption = if rules[0] % 2 == 0 { Preemption::Requeue } else { Preemption::Never };
        bench.policy.backfill = rules[1] % 8 > 0;
        bench.policy.fair = rules[2] % 8 > 0;

        for (node, (owner, hours, preemptible)) in busy.into_iter().enumerate().take(nodes.len()) {
            let job = bench.run(&format!("r{node}"), "", node, nodes[node].min(4), (hours > 0).then_some(hours));
            (job.account, job.preemptible) = (account(owner), preemptible);
        }
        for (owner, devices) in quotas {
            bench.quotas.users.insert(account(owner).user, Quota { devices: Some(devices), ..Quota::default() });
        }
        for (owner, used, share) in past {
            bench.usages.add(&account(owner), used);
            bench.usages.share_of_user(&account(owner).user, share);
        }
        arrays.into_iter().for_each(|(count, dice)| add_array(&mut bench, count, dice));

        let (short, full) = (bench.plan_arrays(), bench.plan_each_job());
        prop_assert_eq!(&short.starts, &full.starts);
        prop_assert_eq!(&short.preempt, &full.preempt);
        prop_assert_eq!(&short.standings, &full.standings);
        prop_assert_eq!(outcomes(&short), outcomes(&full));
    }

    #[test]
    fn skipped_jobs_leave_the_order_of_the_others_unchanged(
        arrays in prop::collection::vec((1_u32..3000, any::<[u8; 9]>()), 1..10),
        past in prop::collection::vec((0_u8..6, 0.0..1e10, 1_u32..4), 0..3),
    ) {
        let mut bench = QueueFixture::new(&[]);
        bench.partitions.push(bench.partitions[0].clone());
        arrays.into_iter().for_each(|(count, dice)| add_array(&mut bench, count, dice));
        for (owner, used, share) in past {
            bench.usages.add(&account(owner), used);
            bench.usages.share_of_project("p1", share);
        }

        let mut all = SparseVisitor::run(&bench, 1).considered;
        all.retain(|at| at.offset % 700 == 0);
        prop_assert_eq!(SparseVisitor::run(&bench, 700).considered, all);
    }
}

#[test]
fn work_of_a_plan_does_not_grow_with_arrays_that_take_turns() {
    let work = |count: u32| {
        let mut bench = QueueFixture::new(&[8]);
        for (number, owner) in [0, 2, 3, 4, 2, 0].into_iter().enumerate() {
            let array = bench.wait(&format!("a{number}"), "", 1 + u32::from(owner % 2), Some(1));
            (array.account, array.count) = (account(owner), count);
        }
        (bench.plan_arrays().stays.len(), SparseVisitor::run(&bench, u32::MAX).visits)
    };

    let (stays, visits) = work(10_000);
    let (more_stays, more_visits) = work(1_000_000);
    assert_eq!(more_stays, stays);
    assert!(visits.max(more_visits) < 1_000, "{visits} and {more_visits} visits");
}
