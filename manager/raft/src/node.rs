//! One raft node and its log: a synchronous state machine, driven by the thread in `raft_handle`.
//!
//! A `Ready` is handled in the order that raft requires: send the messages that may go out immediately, install any
//! snapshot, apply committed entries, persist the rest, and send the messages that had to wait for persistence.

mod compaction;

use std::collections::BTreeMap;

use hoist_store::{ProposeError, RecordChange, Store, decode_changes, encode_changes};
use protobuf::Message as _;
use raft::{
    GetEntriesContext, RawNode, StateRole,
    eraftpb::{
        ConfChange, ConfChangeSingle, ConfChangeV2, ConfState, Entry, EntryType, HardState, Message, MessageType,
        Snapshot,
    },
};

use self::compaction::{Compaction, with_tables};
pub use self::compaction::{ENTRIES_FOR_SLOW_FOLLOWERS, SNAPSHOT_INTERVAL};
use crate::{
    LogBootstrap, LogEnd, LogError, RaftDiskLog, RaftLeaderStatus, RaftMemberStatus, RaftNodeConfig, RaftStartError,
    RaftTransport, SimulatedEnvironment, log::LogWriteBatch, pace::ElectionBackoff, proposals::PendingProposals,
    reads::PendingReads, replay::replay, slog_to_tracing, waiter::ProposalWaiter,
};

/// The minimum number of ticks that a follower waits for a leader before it starts an election; the maximum is twice as
/// many.
const ELECTION_TICKS: usize = 10;
const HEARTBEAT_TICKS: usize = 2;
/// A manager that has sent nothing for this many ticks counts as unreachable.
const UNREACHABLE_AFTER_TICKS: u64 = 2 * ELECTION_TICKS as u64;
/// The largest proposal, in bytes.
const MAX_PROPOSAL_BYTES: usize = 32 << 20;

/// A raft node, its log and the store that it feeds.
pub(crate) struct RaftNode {
    raw: RawNode<RaftDiskLog>,
    store: Store,
    proposals: PendingProposals,
    reads: PendingReads,
    /// Whether the membership has changed since the last snapshot. A manager that joins only accepts a snapshot that
    /// includes it.
    joined: bool,
    compaction: Compaction,
    next_proposal: u64,
    simulated: Option<SimulatedEnvironment>,
    /// How many ticks have passed.
    ticks: u64,
    /// The tick at which each manager was last heard. Raft itself forgets this at each check of the quorum, until the
    /// next response arrives.
    heard: BTreeMap<u64, u64>,
    /// The tick at which this manager became the leader; `None` while it is not the leader.
    led_since: Option<u64>,
    pace: ElectionBackoff,
}

impl RaftNode {
    /// Opens the log, and restores the store from the log's snapshot.
    pub(crate) fn open(config: &RaftNodeConfig, store: Store) -> Result<Self, RaftStartError> {
        let mut log = match &config.simulated {
            Some(simulated) => RaftDiskLog::on(&simulated.disk, config.begin)?,
            None => RaftDiskLog::open_with(&config.dir, config.begin, config.key.as_ref())?,
        };
        if log.snapshot.index > store.index() {
            store.restore(log.read_snapshot()?.get_data())?;
        }
        if let Some(tables) = config.restore.as_ref().filter(|_| log.last() == 0) {
            begin_with(&mut log, &store, tables)?;
        }
        if config.begin == LogBootstrap::Forced {
            force_alone(&mut log, &store)?;
        }
        let applied = store.index().max(log.base.index);
        // The commit index is written lazily (see `run_ready`), but whatever was applied had been committed.
        log.hard.commit = log.hard.commit.max(applied.max(log.conf_index).min(log.last()));
        let simulated = config.simulated.clone();
        let config = raft::Config {
            id: log.identity.id,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 256,
            check_quorum: true,
            pre_vote: true,
            ..raft::Config::default()
        };
        let pace = ElectionBackoff::new(log.hard.term);
        let raw = RawNode::new(&config, log, &slog_to_tracing::logger()).map_err(RaftStartError::Raft)?;
        let mut node = Self {
            raw,
            store,
            proposals: PendingProposals::default(),
            reads: PendingReads::new(),
            joined: false,
            compaction: Compaction::Idle,
            next_proposal: 1,
            simulated,
            ticks: 0,
            heard: BTreeMap::new(),
            led_since: None,
            pace,
        };
        if node.is_sole_voter() {
            node.raw.campaign().map_err(RaftStartError::Raft)?;
        }
        Ok(node)
    }

    /// Whether no other manager has a vote, so that no clock is needed.
    pub(crate) fn is_sole_voter(&self) -> bool {
        let conf = &self.raw.store().conf;
        conf.voters == [self.raw.raft.id] && conf.voters_outgoing.is_empty() && conf.learners.is_empty()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Whether this manager is the leader and has applied the first entry of its term, and therefore all earlier
    /// entries.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.is_leader() && self.raw.raft.commit_to_current_term()
    }

    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
        self.step_down_if_removed();
        self.led_since = self.led_since.or(Some(self.ticks)).filter(|_| self.is_leader());
        if let Some(simulated) = &self.simulated {
            // Raft takes the election timeout from the machine's randomness; in a simulation it has to follow from the
            // seed.
            let raft = &mut self.raw.raft;
            let span = 2 * ELECTION_TICKS;
            let place = (raft.id << 40) ^ (raft.term << 16) ^ (self.ticks / span as u64);
            let patience = fastrand::Rng::with_seed(simulated.seed ^ place).usize(ELECTION_TICKS..span);
            raft.set_randomized_election_timeout(patience);
        }
        let slowdown = self.pace.tick(self.raw.raft.term, self.raw.raft.leader_id != raft::INVALID_ID);
        if self.ticks.is_multiple_of(slowdown) {
            self.raw.tick();
        }
        if slowdown > 1 && self.ticks.is_multiple_of(HEARTBEAT_TICKS as u64) {
            // Followers may have the usual timeout, so heartbeats are sent at the usual rate.
            self.raw.ping();
        }
        for question in self.reads.due_for_retry(self.ticks) {
            self.raw.read_index(question);
        }
        self.proposals.tick(self.is_leader().then_some(self.raw.raft.term));
    }

    /// A manager can win an election before it has applied its own removal. Raft then drops all of its proposals, while its
    /// heartbeats keep the others from electing a leader.
    fn step_down_if_removed(&mut self) {
        if self.is_leader() && !self.raw.raft.promotable() {
            tracing::info!("giving up the leadership, because this node is no longer a manager");
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    /// Returns whether the leader relies on entries that this manager has acknowledged but no longer has. Raft would
    /// panic on such a message.
    pub(crate) fn is_outdated_by(&self, message: &Message) -> bool {
        let raft = &self.raw.raft;
        message.get_msg_type() == MessageType::MsgHeartbeat
            && message.term >= raft.term
            && message.commit > raft.raft_log.last_index()
    }

    pub(crate) fn step(&mut self, message: Message) {
        self.heard.insert(message.from, self.ticks);
        if let Err(err) = self.raw.step(message) {
            tracing::debug!(%err, "raft rejected a message");
        }
    }

    /// Proposes changes; the waiter is notified when they have been applied or lost.
    ///
    /// When a manager has just begun to lead, it may have entries from its predecessor that had not been applied when
    /// the changes were computed from the tables as of `base`. The changes would undo those entries, and are refused.
    pub(crate) fn propose(&mut self, base: u64, changes: &[RecordChange], waiter: ProposalWaiter) {
        let data = encode_changes(changes);
        let refusal = if data.len() > MAX_PROPOSAL_BYTES {
            Some(ProposeError::TooLarge { size: data.len(), limit: MAX_PROPOSAL_BYTES })
        } else if !self.is_leader() {
            let leader = self.raw.raft.leader_id;
            Some(ProposeError::NotLeader { leader: (leader != raft::INVALID_ID).then_some(leader) })
        } else if self.predecessor_wrote_after(base) {
            Some(ProposeError::NotLeader { leader: None })
        } else {
            let id = self.next_proposal;
            self.next_proposal += 1;
            match self.raw.propose(id.to_be_bytes().to_vec(), data) {
                Ok(()) => {
                    self.proposals.begin(self.raw.raft.term, id, waiter);
                    return;
                }
                Err(err) => {
                    tracing::debug!(%err, "raft dropped a proposal");
                    Some(ProposeError::Dropped)
                }
            }
        };
        if let Some(refusal) = refusal {
            // A caller that has stopped waiting does not need the answer.
            let _ = waiter.send(Err(refusal));
        }
    }

    /// Whether the log has changes after `base` that were proposed before this term.
    fn predecessor_wrote_after(&self, base: u64) -> bool {
        let (log, term) = (&self.raw.raft.raft_log, self.raw.raft.term);
        let last = log.last_index();
        if base >= last || log.match_term(base + 1, term) {
            return false;
        }
        // Entries that can no longer be read were applied; the store's index then shows whether the tables have
        // changed.
        log.slice(base + 1, last + 1, None, GetEntriesContext::empty(false)).map_or(
            self.store.index() != base,
            |entries| {
                entries.iter().any(|entry| {
                    entry.term < term && entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty()
                })
            },
        )
    }

    /// Proposes a new membership; the waiter is notified when it has been applied or lost.
    pub(crate) fn change_membership(&mut self, change: ConfChangeV2, waiter: ProposalWaiter) {
        let id = self.next_proposal;
        self.next_proposal += 1;
        // While a change is under way, raft silently turns another one into an empty entry.
        let refused = !self.is_leader() || self.raw.raft.has_pending_conf();
        if refused || self.raw.propose_conf_change(id.to_be_bytes().to_vec(), change).is_err() {
            let _ = waiter.send(Err(ProposeError::Dropped));
            return;
        }
        self.proposals.begin(self.raw.raft.term, id, waiter);
    }

    /// Requests the commit index from the leader; the waiter is notified when that index has been applied here.
    pub(crate) fn read_index(&mut self, waiter: ProposalWaiter) {
        let question = self.reads.begin(waiter, self.ticks);
        self.raw.read_index(question);
    }

    /// Returns the leadership status, as far as this manager knows it.
    pub(crate) fn status(&self) -> RaftLeaderStatus {
        let raft = &self.raw.raft;
        let end = LogEnd { term: raft.raft_log.last_term(), index: raft.raft_log.last_index() };
        RaftLeaderStatus { id: raft.id, leader: raft.leader_id, term: raft.term, leads: self.is_caught_up(), end }
    }

    /// Returns all members of the raft group.
    pub(crate) fn members(&self) -> Vec<RaftMemberStatus> {
        let raft = &self.raw.raft;
        let conf = &self.raw.store().conf;
        let last = raft.raft_log.committed;
        let voters = conf.voters.iter().chain(&conf.voters_outgoing).map(|id| (*id, true));
        let mut all: Vec<(u64, bool)> = voters.chain(conf.learners.iter().map(|id| (*id, false))).collect();
        all.sort();
        all.dedup_by_key(|(id, _)| *id);
        all.into_iter()
            .map(|(id, voter)| {
                let progress = raft.prs().get(id).filter(|_| self.is_leader());
                let me = id == raft.id;
                RaftMemberStatus {
                    id,
                    voter,
                    active: me || self.is_leader() && self.is_responsive(id, self.led_since.filter(|_| voter)),
                    heard: me || self.is_leader() && self.is_responsive(id, None),
                    behind: if me { 0 } else { progress.map_or(u64::MAX, |p| last.saturating_sub(p.matched)) },
                }
            })
            .collect()
    }

    /// Whether a manager responds. A voter that has yet to respond to a new leader counts from the tick in `doubt`.
    fn is_responsive(&self, id: u64, doubt: Option<u64>) -> bool {
        self.heard.get(&id).copied().max(doubt).is_some_and(|at| self.ticks - at < UNREACHABLE_AFTER_TICKS)
    }

    pub(crate) fn transfer_to(&mut self, id: u64) {
        self.raw.transfer_leader(id);
    }

    pub(crate) fn unreachable(&mut self, id: u64) {
        self.raw.report_unreachable(id);
    }

    pub(crate) fn snapshot_sent(&mut self, to: u64, status: raft::SnapshotStatus) {
        self.raw.report_snapshot(to, status);
    }

    /// Handles everything that is ready. After an error the node has to be opened again.
    pub(crate) fn run_ready(&mut self, transport: &mut dyn RaftTransport) -> Result<(), RaftStartError> {
        while self.raw.has_ready() {
            let mut ready = self.raw.ready();
            for read in ready.take_read_states() {
                self.reads.handle_read_index(&read.request_ctx, read.index);
            }
            send(transport, ready.take_messages());
            let snapshot = (!ready.snapshot().is_empty()).then(|| ready.snapshot().clone());
            if ready.must_sync() || snapshot.is_some() {
                let write = LogWriteBatch {
                    entries: ready.entries(),
                    hard: ready.hs(),
                    conf: None,
                    snapshot: snapshot.as_ref(),
                };
                self.raw.mut_store().write(&write).map_err(RaftStartError::Log)?;
            } else if let Some(hard) = ready.hs() {
                // Only the commit index has changed, which is determined again after a restart.
                self.raw.mut_store().hard = hard.clone();
            }
            if let Some(snapshot) = &snapshot {
                self.store.restore(snapshot.get_data())?;
            }
            self.apply(ready.take_committed_entries())?;
            send(transport, ready.take_persisted_messages());
            let mut light = self.raw.advance(ready);
            if let Some(commit) = light.commit_index() {
                // The commit index is not worth a disk write: a leader determines it again after a restart.
                self.raw.mut_store().hard.commit = commit;
            }
            send(transport, light.take_messages());
            self.apply(light.take_committed_entries())?;
            self.raw.advance_apply();
            self.reads.applied(self.raw.raft.raft_log.applied);
        }

        let applied = self.raw.raft.raft_log.applied;
        self.raw.mut_store().entries.evict_through(applied);
        self.compact_if_due()?;
        Ok(())
    }

    /// Fails all pending requests.
    pub(crate) fn fail_waiting(&mut self, err: &ProposeError) {
        self.proposals.fail(err);
        self.reads.fail(err);
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), RaftStartError> {
        for entry in entries {
            match entry.get_entry_type() {
                EntryType::EntryNormal => {
                    let changes = if entry.data.is_empty() {
                        Vec::new()
                    } else {
                        decode_changes(&entry.data, self.store.supported_protocol())?
                    };
                    self.store.apply(entry.index, changes);
                }
                EntryType::EntryConfChange => {
                    let change =
                        ConfChange::parse_from_bytes(&entry.data).map_err(|err| RaftStartError::Raft(err.into()))?;
                    // Raft writes the change of a single manager in the older form.
                    let single = ConfChangeSingle {
                        change_type: change.change_type,
                        node_id: change.node_id,
                        ..ConfChangeSingle::default()
                    };
                    let change = ConfChangeV2 { changes: vec![single].into(), ..ConfChangeV2::default() };
                    self.apply_conf(&change, entry.index)?;
                }
                EntryType::EntryConfChangeV2 => {
                    let change =
                        ConfChangeV2::parse_from_bytes(&entry.data).map_err(|err| RaftStartError::Raft(err.into()))?;
                    self.apply_conf(&change, entry.index)?;
                }
            }
            self.proposals.applied(&entry);
        }
        Ok(())
    }

    fn apply_conf(&mut self, change: &ConfChangeV2, index: u64) -> Result<(), RaftStartError> {
        // The membership is written at once, but the tables only in a snapshot. After a restart the membership is
        // therefore ahead of the tables, and it is an error to leave a joint membership twice.
        if index > self.raw.store().conf_index {
            let conf = self.raw.apply_conf_change(change).map_err(RaftStartError::Raft)?;
            self.raw.mut_store().write(&LogWriteBatch { conf: Some((&conf, index)), ..LogWriteBatch::default() })?;
            self.joined = self.is_leader();
        }
        self.store.apply(index, Vec::new());
        Ok(())
    }
}

/// Initializes an empty log from saved tables, as the log of a single-manager cluster.
fn begin_with(log: &mut RaftDiskLog, store: &Store, tables: &[u8]) -> Result<(), RaftStartError> {
    let index = store.restore(tables)?.max(1);
    let mut snapshot = Snapshot::default();
    snapshot.set_data(tables.to_vec().into());
    let metadata = snapshot.mut_metadata();
    metadata.index = index;
    metadata.term = 1;
    metadata.set_conf_state(ConfState::from((vec![log.identity.id], vec![])));
    let hard = HardState { term: 1, commit: index, ..HardState::default() };
    log.write(&LogWriteBatch { hard: Some(&hard), snapshot: Some(&snapshot), ..LogWriteBatch::default() })?;
    Ok(())
}

/// Makes this manager the only member. Everything in its log counts as committed, because the last entries may have
/// been acknowledged and no other manager is left to check against.
fn force_alone(log: &mut RaftDiskLog, store: &Store) -> Result<(), RaftStartError> {
    let last = log.last();
    if last == 0 {
        return Err(RaftStartError::Empty);
    }
    replay(log, store)?;
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = last;
    metadata.term = log.term_at(last).map_err(RaftStartError::Raft)?;
    metadata.set_conf_state(ConfState::from((vec![log.identity.id], vec![])));
    let snapshot = store.view(|tables| with_tables(snapshot, tables)).map_err(LogError::File)?;
    let hard = HardState { term: log.hard.term, commit: last, ..HardState::default() };
    log.write(&LogWriteBatch { hard: Some(&hard), snapshot: Some(&snapshot), ..LogWriteBatch::default() })?;
    tracing::warn!(index = last, "this manager is now a single-manager cluster");
    Ok(())
}

fn send(transport: &mut dyn RaftTransport, messages: Vec<Message>) {
    if !messages.is_empty() {
        transport.send(messages);
    }
}
