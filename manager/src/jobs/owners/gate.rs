//! The check that every start passes: only the gate creates the [`StartPermit`] that starting a job takes.
//!
//! A pass never waits for a user database. It plans with the last answers. If a job is to start and the answer about its
//! owner is not fresh, its resources stay free, and the new answer causes the pass that starts it.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use hoist_proto::{
    clock::Timestamp,
    protocol::Protocol,
    spec::{Job, JobLabel, JobSpec},
};
use hoist_store::{Store, StoreError, Tables, Tx};
use tokio::{
    task::{JoinError, JoinSet},
    time::Instant,
};

use super::{
    registry::{self, NameConflict},
    verdict::{self, OwnerRefusal},
};
use crate::{
    jobs::QueuePassView,
    users::{self, UserAnswer, UserAtNode, UserDirectory},
};

/// How long one answer serves the starts of jobs that were already waiting, such as those of an array.
const MAX_ANSWER_AGE: Duration = Duration::from_secs(1);
/// How long resources stay free for a job whose owner is being looked up.
const MAX_RESERVATION: Duration = Duration::from_secs(2);
/// The time between two lookups of a user whose job is refused.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// The same for other users with waiting jobs, whom a new group may give a larger quota.
const REFRESH_INTERVAL: Duration = Duration::from_secs(15);

/// Proof that the owner of a job has just been checked.
pub(crate) struct StartPermit(Arc<Job>);

impl StartPermit {
    /// Returns the job, with the groups that its owner has now.
    pub(crate) fn job(&self) -> &Job {
        &self.0
    }
}

/// The leader's knowledge about the owners of waiting jobs.
pub(crate) struct OwnerGate {
    /// Simulations have none; only the rules are checked there.
    directory: Option<Arc<dyn UserDirectory>>,
    users: BTreeMap<UserAtNode, WatchedUser>,
    lookups: JoinSet<(UserAtNode, Reading)>,
    pass: PassState,
}

/// What only holds for the current pass.
struct PassState {
    began: Instant,
    groups: BTreeSet<String>,
    /// The users that matter, with the time between their lookups.
    intervals: BTreeMap<UserAtNode, Duration>,
    refused: HashSet<JobLabel>,
    /// The users of jobs that still wait for an answer. New answers about them stay new for the next pass.
    incomplete: BTreeSet<UserAtNode>,
}

impl PassState {
    fn new(groups: BTreeSet<String>) -> Self {
        Self {
            began: Instant::now(),
            groups,
            intervals: BTreeMap::new(),
            refused: HashSet::new(),
            incomplete: BTreeSet::new(),
        }
    }
}

#[derive(Default)]
struct WatchedUser {
    last: Option<Reading>,
    /// No pass has seen the last answer yet, and one has to.
    is_unseen: bool,
    is_being_looked_up: bool,
    interval: Duration,
    demand: Demand,
}

/// Whether a start waits for the next answer.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Demand {
    #[default]
    None,
    Until(Instant),
    /// It has waited too long, and other jobs go first.
    Overdue,
}

struct Reading {
    answer: UserAnswer,
    asked: Timestamp,
    arrived: Instant,
}

impl WatchedUser {
    /// Returns the last answer, unless the rules have named other groups since.
    fn reading(&self, groups: &BTreeSet<String>) -> Option<&Reading> {
        self.last.as_ref().filter(|last| last.answer.groups == *groups)
    }

    fn next_lookup(&self, pass: &PassState) -> Option<Instant> {
        let last = self.reading(&pass.groups).filter(|_| self.demand == Demand::None);
        (!self.is_being_looked_up).then(|| last.map_or(pass.began, |last| last.arrived + self.interval))
    }

    fn deadline(&self) -> Option<Instant> {
        if let Demand::Until(deadline) = self.demand { Some(deadline) } else { None }
    }
}

impl OwnerGate {
    pub(crate) fn new(directory: Option<Arc<dyn UserDirectory>>) -> Self {
        Self { directory, users: BTreeMap::new(), lookups: JoinSet::new(), pass: PassState::new(BTreeSet::new()) }
    }

    /// Records the answers that have arrived since the last pass.
    pub(crate) fn begin_pass(&mut self, tx: &mut Tx<'_>) -> Result<(), StoreError> {
        self.pass = PassState::new(users::named_groups(tx));
        while let Some(finished) = self.lookups.try_join_next() {
            self.receive(tx, finished);
        }
        self.mark_overdue();

        for reading in
            self.users.values().filter(|user| user.is_unseen).filter_map(|user| user.reading(&self.pass.groups))
        {
            registry::record(tx, &reading.answer, NameConflict::GiveWay)?;
        }

        // A schedule's job is accepted or refused by the recorded groups.
        let queue = tx.queue().filter(|_| !self.pass.groups.is_empty());
        for cron in queue.into_iter().flat_map(|queue| queue.crons.values()).filter(|cron| !cron.paused) {
            let users = self.users_of(tx, &cron.user, cron.uid, &cron.spec.request.spec);
            self.watch(users, REFRESH_INTERVAL);
        }
        Ok(())
    }

    /// Takes the jobs out of the plan that the last answers do not allow.
    pub(crate) fn block_refused(&mut self, tables: &Tables, view: &mut QueuePassView) {
        // The jobs of an array follow each other, and share their owner and spec.
        let mut last: Option<(u64, Arc<JobSpec>, Option<String>)> = None;

        view.block(|job| {
            last.take_if(|(number, spec, _)| *number != job.number || !Arc::ptr_eq(spec, &job.spec));
            let (.., why) = last.get_or_insert_with(|| (job.number, job.spec.clone(), self.why_refused(tables, job)));

            self.pass.refused.extend(why.is_some().then(|| JobLabel::of(job)));
            why.clone()
        });
    }

    pub(crate) fn has_refused(&self, job: &Job) -> bool {
        self.pass.refused.contains(&JobLabel::of(job))
    }

    /// Returns whether fresh answers allow a job to start. If some are missing, they are requested.
    pub(crate) fn confirms(&mut self, tables: &Tables, job: &Job) -> bool {
        let users = self.users_of(tables, &job.user, job.uid, &job.spec);
        let mut are_fresh = true;

        for whom in &users {
            let user = self.users.entry(whom.clone()).or_default();
            let is_recent =
                |last: &Reading| last.asked > job.meta.updated && self.pass.began < last.arrived + MAX_ANSWER_AGE;
            let is_fresh = user.reading(&self.pass.groups).is_some_and(|last| user.is_unseen || is_recent(last));

            if !is_fresh && user.demand == Demand::None {
                user.demand = Demand::Until(Instant::now() + MAX_RESERVATION);
            }
            are_fresh &= is_fresh;
        }

        self.keep_answers_until_complete(&users);
        are_fresh && self.check(tables, job, &users).is_ok()
    }

    /// Permits the start of a job that the gate [confirms](Self::confirms), and gives it its owner's present groups.
    pub(crate) fn permit(&mut self, tx: &mut Tx<'_>, job: &Arc<Job>) -> Result<Option<StartPermit>, StoreError> {
        if !self.confirms(tx, job) {
            return Ok(None);
        }

        let submitter = verdict::submitter(job.uid, &job.spec).and_then(|whom| self.users.get(&whom));
        let account = submitter.and_then(|user| user.last.as_ref()?.answer.account());
        let Some(spec) = account.and_then(|account| verdict::with_present_groups(tx, job, account)) else {
            return Ok(Some(StartPermit(job.clone())));
        };

        tracing::debug!(job = job.label(), user = job.user, "a job gets the groups that its owner has now");
        tx.modify::<Job>(&job.id, |job| job.spec = Arc::new(spec))?;
        Ok(tx.jobs().get(&job.id).cloned().map(StartPermit))
    }

    /// Forgets the users who no longer matter, and begins the lookups that the pass needs.
    pub(crate) fn end_pass(&mut self, store: &Store) {
        let intervals = std::mem::take(&mut self.pass.intervals);
        self.users.retain(|whom, user| user.is_being_looked_up || intervals.contains_key(whom));
        self.users.iter_mut().for_each(|(whom, user)| user.is_unseen &= self.pass.incomplete.contains(whom));

        for (whom, interval) in intervals {
            self.users.entry(whom).or_default().interval = interval;
        }
        self.begin_due_lookups(store);
    }

    /// Keeps the answers up to date, and returns when a pass is needed. It is safe to cancel.
    pub(crate) async fn changed(&mut self, store: &Store) {
        loop {
            self.begin_due_lookups(store);
            let times = self.users.values().flat_map(|user| [user.next_lookup(&self.pass), user.deadline()]);
            let next = times.flatten().min();

            let needs_pass = tokio::select! {
                biased;
                Some(finished) = self.lookups.join_next() => store.view(|tables| self.receive(tables, finished)),
                () = tokio::time::sleep_until(next.unwrap_or(self.pass.began)), if next.is_some() => self.mark_overdue(),
                else => std::future::pending().await,
            };
            if needs_pass {
                return;
            }
        }
    }

    fn users_of(&self, tables: &Tables, user: &str, uid: Option<u32>, spec: &JobSpec) -> Vec<UserAtNode> {
        if self.directory.is_none() || tables.protocol() < Protocol::SHARED_LAB {
            return Vec::new();
        }
        verdict::submitter(uid, spec).into_iter().chain(verdict::beneficiary(tables, user, uid, spec)).collect()
    }

    fn watch(&mut self, users: Vec<UserAtNode>, interval: Duration) {
        for whom in users {
            let shortest = self.pass.intervals.entry(whom).or_insert(interval);
            *shortest = interval.min(*shortest);
        }
    }

    /// A job for another user needs two answers. Otherwise each could go stale while the other is being renewed.
    fn keep_answers_until_complete(&mut self, users: &[UserAtNode]) {
        if users.iter().filter_map(|whom| self.users.get(whom)).any(|user| user.demand != Demand::None) {
            self.pass.incomplete.extend(users.iter().cloned());
        }
    }

    fn why_refused(&mut self, tables: &Tables, job: &Job) -> Option<String> {
        let users = self.users_of(tables, &job.user, job.uid, &job.spec);
        let why = self.check(tables, job, &users).err().map(|why| why.to_string());
        self.keep_answers_until_complete(&users);
        self.watch(users, if why.is_some() { RETRY_INTERVAL } else { REFRESH_INTERVAL });

        if let Some(why) = why.as_ref().filter(|why| !job.status.reason.contains(why.as_str())) {
            tracing::info!(job = job.label(), user = job.user, "a job cannot start for its owner: {why}");
        }
        why
    }

    fn check(&self, tables: &Tables, job: &Job, users: &[UserAtNode]) -> Result<(), OwnerRefusal> {
        for (whom, user) in users.iter().filter_map(|whom| self.users.get_key_value(whom)) {
            if user.demand == Demand::Overdue {
                return Err(OwnerRefusal::Slow(job.user.clone()));
            }
            if let Some(last) = user.reading(&self.pass.groups) {
                verdict::check_answer(tables, job, &whom.user, &last.answer)?;
            }
        }
        verdict::check_rules(tables, job)
    }

    fn begin_due_lookups(&mut self, store: &Store) {
        let Some(directory) = &self.directory else { return };
        let now = Instant::now();

        for (whom, user) in &mut self.users {
            if user.next_lookup(&self.pass).is_none_or(|due| due > now) {
                continue;
            }

            let whom = whom.clone();
            let asked = store.clock().now();
            let lookup = store.view(|tables| users::look_up(tables, &**directory, &whom));
            user.is_being_looked_up = true;
            self.lookups.spawn(async move { (whom, Reading { answer: lookup.await, asked, arrived: Instant::now() }) });
        }
    }

    /// Takes the result of a lookup, and returns whether a pass has to see it.
    fn receive(&mut self, tables: &Tables, finished: Result<(UserAtNode, Reading), JoinError>) -> bool {
        let Ok((whom, reading)) = finished else {
            tracing::error!("the lookup of a user has panicked; all are repeated in the next pass");
            self.users.clear();
            return false;
        };
        let Some(user) = self.users.get_mut(&whom) else { return false };

        user.is_unseen |= user.demand != Demand::None
            || user.last.as_ref().is_none_or(|last| last.answer != reading.answer)
            || registry::is_news(tables, &reading.answer, NameConflict::GiveWay);
        user.last = Some(reading);
        user.is_being_looked_up = false;
        user.demand = Demand::None;
        user.is_unseen
    }

    /// Stops keeping resources free for slow lookups, and returns whether there were any.
    fn mark_overdue(&mut self) -> bool {
        let now = Instant::now();
        let mut has_changed = false;

        for user in self.users.values_mut().filter(|user| user.deadline().is_some_and(|deadline| deadline <= now)) {
            user.demand = Demand::Overdue;
            has_changed = true;
        }
        has_changed
    }
}
