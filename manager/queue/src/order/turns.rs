//! Lets projects, and the users within each project, take turns by their fair shares.
//!
//! Jobs whose outcome is known still count as usage, which decides the order of the jobs behind them. Long stretches of
//! them are charged at once, so that the length of an array does not matter.

use std::{
    cmp::{Ordering, Reverse},
    collections::{BTreeMap, BinaryHeap, HashMap, VecDeque},
};

use super::{QueuePosition, QueueVisitor};
use crate::{Account, AccountUsages, Millis, WaitingJob};

/// A jump costs about as much as this many single turns of each user, so it is only tried after them.
const TURNS_BEFORE_JUMP: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq)]
struct FairShareKey {
    /// The usage divided by the share.
    load: f64,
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
        self.load.total_cmp(&other.load).then(self.first.cmp(&other.first)).then(self.place.cmp(&other.place))
    }
}

/// The usage of a user or a project.
struct ShareUsage {
    used: f64,
    share: f64,
    /// The cost of the jobs that have had their turn.
    charged: f64,
}

impl ShareUsage {
    fn new((used, share): (f64, f64)) -> Self {
        Self { used, share, charged: 0.0 }
    }

    /// Returns the load after a further charge.
    fn load_with(&self, cost: f64) -> f64 {
        (self.used + (self.charged + cost)) / self.share
    }
}

/// The jobs of an entry that have not had their turn.
#[derive(Clone, Copy)]
struct RemainingJobs {
    next: QueuePosition,
    count: u32,
    submitted: Millis,
    cost: f64,
}

struct UserQueue<'a> {
    account: &'a Account,
    usage: ShareUsage,
    entries: VecDeque<RemainingJobs>,
}

impl UserQueue<'_> {
    fn key(&self, place: usize) -> Option<Reverse<FairShareKey>> {
        let first = self.entries.front()?.submitted;
        Some(Reverse(FairShareKey { load: self.usage.load_with(0.0), first, place }))
    }

    /// Removes jobs of the first entry, and returns their cost.
    fn take(&mut self, count: u32) -> f64 {
        let Some(jobs) = self.entries.front_mut() else { return 0.0 };
        let cost = jobs.cost * f64::from(count);
        self.usage.charged += cost;

        jobs.next.offset += count;
        jobs.count -= count;
        if jobs.count == 0 {
            self.entries.pop_front();
        }
        cost
    }

    /// Returns the user's load at the turn of their next job that may have to be considered.
    fn load_at_stop(&self, visitor: &dyn QueueVisitor) -> f64 {
        let Some(jobs) = self.entries.front() else { return f64::INFINITY };
        let decided = visitor.decided(jobs.next);

        let is_all = decided == jobs.count && self.entries.len() == 1;
        if is_all { f64::INFINITY } else { self.usage.load_with(jobs.cost * f64::from(decided)) }
    }

    /// Returns the jobs of the first entry that have their turn below this load.
    fn jobs_below(&self, load: f64) -> Option<RemainingJobs> {
        let jobs = *self.entries.front()?;
        let count = partition_point(jobs.count.into(), |before| self.usage.load_with(jobs.cost * before as f64) < load);
        (count > 0).then_some(RemainingJobs { count: count as u32, ..jobs })
    }
}

struct ProjectQueue<'a> {
    usage: ShareUsage,
    /// When the oldest job was submitted.
    oldest: Millis,
    users: Vec<UserQueue<'a>>,
    heap: BinaryHeap<Reverse<FairShareKey>>,
}

impl<'a> ProjectQueue<'a> {
    fn new(usage: ShareUsage, users: Vec<UserQueue<'a>>) -> Self {
        let oldest = users.iter().filter_map(|user| user.entries.front()).map(|jobs| jobs.submitted).min();
        let mut project = Self { usage, oldest: oldest.unwrap_or(Millis::MAX), users, heap: BinaryHeap::new() };
        project.sort();
        project
    }

    fn sort(&mut self) {
        self.heap = self.users.iter().enumerate().filter_map(|(place, user)| user.key(place)).collect();
    }

    fn key(&self, place: usize) -> Option<Reverse<FairShareKey>> {
        let Reverse(next) = self.heap.peek()?;
        let first = if self.usage.charged > 0.0 { next.first } else { self.oldest };
        Some(Reverse(FairShareKey { load: self.usage.load_with(0.0), first, place }))
    }

    fn next_job(&mut self) -> Option<QueuePosition> {
        let Reverse(key) = self.heap.pop()?;
        let user = &mut self.users[key.place];
        let at = user.entries.front()?.next;

        self.usage.charged += user.take(1);
        self.heap.extend(user.key(key.place));
        Some(at)
    }

    /// Returns the project's load once its users have reached `user_load`.
    fn load_at(&self, user_load: f64) -> f64 {
        let jobs = self.users.iter().filter_map(|user| user.jobs_below(user_load));
        self.usage.load_with(jobs.map(|jobs| jobs.cost * f64::from(jobs.count)).sum())
    }

    /// Skips jobs until the users reach `user_stop`, or the project would pass `project_stop`.
    fn jump(&mut self, user_stop: f64, project_stop: f64, visitor: &mut dyn QueueVisitor) {
        let is_within = |user_load: f64| self.load_at(user_load) <= project_stop;
        let user_load = if is_within(user_stop) {
            user_stop
        } else {
            // Numbers that are not negative have the same order as their bits.
            let beyond = partition_point(user_stop.to_bits(), |bits| is_within(f64::from_bits(bits)));
            f64::from_bits(beyond.saturating_sub(1))
        };

        for user in &mut self.users {
            let Some(jobs) = user.jobs_below(user_load) else { continue };
            visitor.skip(jobs.next, jobs.count);
            self.usage.charged += user.take(jobs.count);
        }
        self.sort();
    }
}

/// The waiting jobs of one priority.
pub(super) struct FairTurns<'a> {
    projects: Vec<ProjectQueue<'a>>,
    heap: BinaryHeap<Reverse<FairShareKey>>,
}

impl<'a> FairTurns<'a> {
    /// `places` are indices of `waiting` and of `costs`, the oldest entry first.
    pub(super) fn new<I>(
        places: &[usize],
        waiting: &'a [WaitingJob<I>],
        costs: &[f64],
        usages: &AccountUsages,
    ) -> Self {
        // Most jobs belong to few accounts, so look up each account's name only once.
        let mut by_account: HashMap<&Account, VecDeque<RemainingJobs>> = HashMap::new();
        for &place in places {
            let WaitingJob { ref account, count, submitted, .. } = waiting[place];
            let next = QueuePosition { place, offset: 0 };
            let jobs = RemainingJobs { next, count, submitted, cost: costs[place] };
            by_account.entry(account).or_default().push_back(jobs);
        }

        let mut by_project: BTreeMap<Option<&String>, Vec<UserQueue<'_>>> = BTreeMap::new();
        for (account, entries) in BTreeMap::from_iter(by_account) {
            let usage = ShareUsage::new(usages.of_user(account));
            by_project.entry(account.project.as_ref()).or_default().push(UserQueue { account, usage, entries });
        }

        let project = |(name, users)| ProjectQueue::new(ShareUsage::new(usages.of_project(name)), users);
        let mut turns = Self { projects: by_project.into_iter().map(project).collect(), heap: BinaryHeap::new() };
        turns.sort();
        turns
    }

    fn sort(&mut self) {
        self.heap = self.projects.iter().enumerate().filter_map(|(place, project)| project.key(place)).collect();
    }

    /// Visits all jobs, and adds their costs to `usages`.
    pub(super) fn visit(mut self, visitor: &mut dyn QueueVisitor, usages: &mut AccountUsages) {
        let users: usize = self.projects.iter().map(|project| project.users.len()).sum();
        let mut skipped = 0;

        while let Some(at) = self.next_job() {
            if visitor.decided(at) == 0 {
                visitor.consider(at);
                skipped = 0;
                continue;
            }

            visitor.skip(at, 1);
            skipped += 1;
            if skipped >= users * TURNS_BEFORE_JUMP {
                self.jump(visitor);
                skipped = 0;
            }
        }

        for user in self.projects.iter().flat_map(|project| &project.users) {
            usages.add(user.account, user.usage.charged);
        }
    }

    fn next_job(&mut self) -> Option<QueuePosition> {
        let Reverse(key) = self.heap.pop()?;
        let project = &mut self.projects[key.place];
        let at = project.next_job();

        self.heap.extend(project.key(key.place));
        at
    }

    /// Skips the jobs that have their turn before the next one that may have to be considered, but for a few.
    fn jump(&mut self, visitor: &mut dyn QueueVisitor) {
        let user_stop = |project: &ProjectQueue<'_>| {
            project.users.iter().map(|user| user.load_at_stop(visitor)).fold(f64::INFINITY, f64::min)
        };
        let user_stops: Vec<f64> = self.projects.iter().map(user_stop).collect();

        let stopping = self.projects.iter().zip(&user_stops).filter(|(_, stop)| stop.is_finite());
        let project_stop = stopping.map(|(project, stop)| project.load_at(*stop)).fold(f64::INFINITY, f64::min);

        for (project, user_stop) in self.projects.iter_mut().zip(user_stops) {
            project.jump(user_stop, project_stop, visitor);
        }
        self.sort();
    }
}

/// Returns the first number below `end` that fails the test, or else `end`. No later number may pass it.
fn partition_point(mut end: u64, test: impl Fn(u64) -> bool) -> u64 {
    let mut start = 0;

    while start < end {
        let middle = start.midpoint(end);
        if test(middle) {
            start = middle + 1;
        } else {
            end = middle;
        }
    }
    start
}
