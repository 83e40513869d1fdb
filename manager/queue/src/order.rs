//! Sorts the queue by the priorities of partitions and of jobs, then by fair share, then by age.
//!
//! The project that has used the least of its share comes first, and within a project, the user who has used the least.
//! Each job that is placed in the order counts as usage, so that users also take turns within one pass.

use std::{
    cmp::{Ordering, Reverse},
    collections::{BTreeMap, BinaryHeap, HashMap, VecDeque},
};

use crate::{Account, AccountUsages, JobShape, Millis, NodeInventory, PassInput, Preemption, QueuePolicy, WaitingJob};

/// The assumed duration of a job without a time limit.
const ASSUMED_JOB_DURATION: Millis = 3_600_000;
/// The fair-share weight of a CPU, relative to a device.
const CPU_SHARE_WEIGHT: f64 = 1.0 / 32.0;

/// Returns how much a job counts towards fair shares: its devices, and a little for its CPUs.
fn weight(shape: &JobShape, lab: &NodeInventory) -> f64 {
    let processors = shape.each.nano_cpus as f64 / 1e9 * f64::from(shape.tasks);
    (shape.devices(lab) + processors * CPU_SHARE_WEIGHT).max(0.01)
}

/// Returns a job's priority, which increases while it waits.
pub(crate) fn aged_priority<I>(job: &WaitingJob<I>, now: Millis, policy: &QueuePolicy) -> i32 {
    let steps = now.saturating_sub(job.submitted).checked_div(policy.aging).unwrap_or(0);
    job.priority.saturating_add(i32::try_from(steps).unwrap_or(i32::MAX).min(policy.aging_steps))
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct FairShareKey {
    used: f64,
    share: f64,
    first: Millis,
    place: usize,
}

impl Eq for FairShareKey {}

impl PartialOrd for FairShareKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for FairShareKey {
    fn cmp(&self, other: &Self) -> Ordering {
        let (ours, theirs) = (self.used / self.share, other.used / other.share);
        ours.total_cmp(&theirs).then(self.first.cmp(&other.first)).then(self.place.cmp(&other.place))
    }
}

/// What counts before the fair share, the most important first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct QueueLevel {
    is_given_way: bool,
    partition: i32,
    rank: i32,
    aged: i32,
}

struct UserQueue<'a> {
    account: &'a Account,
    jobs: VecDeque<usize>,
    charged: f64,
}

struct ProjectQueue<'a> {
    heap: BinaryHeap<Reverse<FairShareKey>>,
    users: Vec<UserQueue<'a>>,
}

/// Returns the indices of the regular or of the preemptible waiting jobs, in the order in which they should start.
pub(crate) fn order<I>(input: &PassInput<'_, I>, preemptible: bool) -> Vec<usize> {
    let PassInput { waiting, usages, now, policy, .. } = *input;
    let weights: Vec<f64> = input.shapes.iter().map(|shape| weight(shape, &input.lab)).collect();

    let mut levels: BTreeMap<Reverse<QueueLevel>, Vec<usize>> = BTreeMap::new();
    for (place, job) in waiting.iter().enumerate().filter(|(_, job)| job.preemptible == preemptible) {
        let partition = input.partition_of(job.shape);
        let aged = aged_priority(job, now, policy);
        // Age does not take a job past one that could preempt it. An old job would otherwise take back the resources
        // that it has just given up, again and again.
        let rank = if partition.preemption == Preemption::Requeue { job.priority } else { aged };

        // Room goes to the job for which it was made. If another one could reserve it, the victims would be backfilled
        // there and preempted again, without end.
        let level = QueueLevel { is_given_way: job.is_given_way, partition: partition.priority, rank, aged };
        levels.entry(Reverse(level)).or_default().push(place);
    }
    let mut ordered = Vec::with_capacity(waiting.len());
    // The usage that was added in this pass, for all priorities.
    let mut usages = usages.clone();
    for (_, mut places) in levels {
        places.sort_by_key(|place| (waiting[*place].submitted, *place));
        if policy.fair {
            take_turns(waiting, &weights, &mut usages, &places, &mut ordered);
        } else {
            ordered.extend(places);
        }
    }
    ordered
}

fn take_turns<I>(
    waiting: &[WaitingJob<I>],
    weights: &[f64],
    usages: &mut AccountUsages,
    places: &[usize],
    ordered: &mut Vec<usize>,
) {
    // Most jobs belong to few accounts, so look up each account's name only once.
    let mut by_account: HashMap<&Account, VecDeque<usize>> = HashMap::new();
    for place in places {
        by_account.entry(&waiting[*place].account).or_default().push_back(*place);
    }
    let mut groups: BTreeMap<Option<&String>, BTreeMap<&Account, VecDeque<usize>>> = BTreeMap::new();
    for (account, jobs) in by_account {
        groups.entry(account.project.as_ref()).or_default().insert(account, jobs);
    }
    let mut projects: Vec<ProjectQueue<'_>> = Vec::new();
    let mut heap = BinaryHeap::new();
    let first_of = |jobs: &VecDeque<usize>| jobs.front().map_or(Millis::MAX, |place| waiting[*place].submitted);
    for (name, members) in groups {
        let mut project = ProjectQueue { heap: BinaryHeap::new(), users: Vec::new() };
        let mut first = Millis::MAX;
        for (account, jobs) in members {
            let (used, share) = usages.of_user(account);
            first = first.min(first_of(&jobs));
            project.heap.push(Reverse(FairShareKey {
                used,
                share,
                first: first_of(&jobs),
                place: project.users.len(),
            }));
            project.users.push(UserQueue { account, jobs, charged: 0.0 });
        }
        let (used, share) = usages.of_project(name);
        heap.push(Reverse(FairShareKey { used, share, first, place: projects.len() }));
        projects.push(project);
    }
    while let Some(Reverse(mut project_key)) = heap.pop() {
        let project = &mut projects[project_key.place];
        let Some(Reverse(mut key)) = project.heap.pop() else { continue };
        let user = &mut project.users[key.place];
        let Some(place) = user.jobs.pop_front() else { continue };
        ordered.push(place);
        let job = &waiting[place];
        let cost = weights[job.shape] * job.limit.unwrap_or(ASSUMED_JOB_DURATION) as f64;
        user.charged += cost;
        key.used += cost;
        project_key.used += cost;
        if !user.jobs.is_empty() {
            key.first = first_of(&user.jobs);
            project.heap.push(Reverse(key));
        }
        if let Some(Reverse(next)) = project.heap.peek() {
            project_key.first = next.first;
            heap.push(Reverse(project_key));
        }
    }
    for user in projects.iter().flat_map(|project| &project.users) {
        usages.add(user.account, user.charged);
    }
}
