//! Replication to followers that need entries which the leader no longer has in memory.
//!
//! Such a follower receives the entries from the leader's disk, unless a snapshot is smaller. The caller performs each
//! [`LogRead`], and keeps the log [on disk](Replicator::log_needed_after) until the follower has caught up, however long
//! its snapshot takes. Only committed entries are read, so no truncation or change of leader invalidates a result.
//!
//! The library sees only the entries in memory, and requests a snapshot for a follower that needs older ones. That
//! request starts a catch-up. This module then builds the appends, and records them in the library's progress.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ostler_types::{LogIndex, NodeId, Term};
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{Progress, ProgressState};

use crate::entry::to_raft;
use crate::flow::is_receipt;
use crate::{LogEntry, Replicator};

/// The log is preferred to a snapshot up to the size of the state, or this multiple of `keep_bytes` if that is more.
const MIN_LOG_FACTOR: u64 = 4;
/// Number of marks within that much log.
const MARKS: u64 = 8;
/// Size of a read, in messages. One message per iteration of a busy core would not outpace the writes.
const READ_MESSAGES: usize = 8;
/// Limit for the entries that are sent and not yet applied, in messages. A follower can write its log faster than it
/// applies it, and has the difference in memory.
const WINDOW_MESSAGES: usize = 32;
/// Upper bound of the bytes that an entry adds to a message beyond its data.
const ENTRY_OVERHEAD: usize = 32;
/// The log is no longer kept for a follower that has been silent for longer. One with a stuck disk is silent too.
const MAX_SILENT_TICKS: u64 = 200;
/// A follower without memory for two states restarts from the snapshot, so it may be silent for one more tick per this
/// many bytes of state.
const STATE_BYTES_PER_TICK: u64 = 1 << 20;

/// A request to read committed entries from the log on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRead {
    /// The follower that needs them. Its next read usually continues this one.
    pub node: NodeId,
    /// Index of the first entry.
    pub first: LogIndex,
    /// A committed entry at or after `first` that is in the log.
    pub committed: (LogIndex, Term),
    /// Approximate size of the result in bytes. A single entry may exceed it.
    pub max_bytes: usize,
}

/// The result of a [`LogRead`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogReadOutcome {
    /// One or more consecutive committed entries.
    Entries {
        /// Term of the entry before the first one.
        previous_term: Term,
        entries: Vec<LogEntry>,
    },
    /// The first entry is no longer in the log.
    Purged,
    /// The log is corrupt or cannot be read, at the first entry or after it.
    Unreadable,
}

/// The followers that are catching up, and the part of the log on disk that a further one may use.
pub(crate) struct CatchUps {
    followers: BTreeMap<NodeId, CatchUp>,
    /// Nodes with a read in progress, which may outlast their catch-up.
    reading: BTreeSet<NodeId>,
    /// Reads that the caller has not taken yet.
    reads: Vec<LogRead>,
    /// A follower that lacks this entry starts with a snapshot. At least 1: the log lacks the initial membership.
    horizon: u64,
    /// Candidates for the horizon, oldest first: the index of a released entry, and the bytes released up to it.
    marks: VecDeque<(u64, u64)>,
    state_bytes: u64,
    /// On a follower: the commit index in the last append.
    leader_commit: u64,
}

#[derive(Default)]
struct CatchUp {
    /// The follower receives the log after this index, and a snapshot if it needs more.
    horizon: u64,
    /// Ticks since its last message.
    silent: u64,
    /// Whether it has responded to a heartbeat since the last append.
    is_append_due: bool,
    /// Bytes released when it fell behind.
    released_at_start: u64,
    /// When more bytes than this are released, its lag has doubled. Grows with each read.
    give_up_at: Option<u64>,
    /// Index and term of the entry before `unsent`.
    previous: Option<(u64, u64)>,
    unsent: VecDeque<Entry>,
    /// Last index and size of each message that it has not applied yet.
    unapplied: VecDeque<(u64, usize)>,
}

impl CatchUps {
    /// `snapshot` is the index from which the log continues.
    pub(crate) fn new(snapshot: u64) -> CatchUps {
        CatchUps {
            followers: BTreeMap::new(),
            reading: BTreeSet::new(),
            reads: Vec::new(),
            horizon: snapshot.max(1),
            marks: VecDeque::new(),
            state_bytes: 0,
            leader_commit: 0,
        }
    }

    /// Records that the log does not reach back to the entry at `index`.
    pub(crate) fn raise_horizon(&mut self, index: u64) {
        self.horizon = self.horizon.max(index);
    }

    pub(crate) fn heard(&mut self, message: &Message) {
        if message.get_msg_type() == MessageType::MsgAppend {
            self.leader_commit = message.commit;
        }
        if let Some(follower) = self.followers.get_mut(&NodeId(message.from)) {
            if !is_receipt(message) {
                follower.silent = 0;
            }
            follower.is_append_due |=
                message.get_msg_type() == MessageType::MsgHeartbeatResponse && message.index == 0;
        }
    }

    pub(crate) fn has_applied(&mut self, node: NodeId, index: u64) {
        if let Some(follower) = self.followers.get_mut(&node) {
            follower.unapplied.retain(|&(last, _)| last > index);
        }
    }

    pub(crate) fn tick(&mut self) {
        self.followers.values_mut().for_each(|follower| follower.silent += 1);
    }
}

impl CatchUp {
    /// Makes `unsent` start at `next`, or empties it. Returns the term of the entry before, if it is known.
    fn seek(&mut self, next: u64) -> Option<u64> {
        while let Some(sent) = self.unsent.pop_front_if(|entry| entry.index < next) {
            self.previous = Some((sent.index, sent.term));
        }
        if self.previous.is_none_or(|(index, _)| index + 1 != next) {
            (self.previous, self.unsent) = (None, VecDeque::new());
        }
        // These were lost, or were probes.
        self.unapplied.retain(|&(last, _)| last < next);
        self.previous.map(|(_, term)| term)
    }

    /// Returns the entries of the next append, which may be none, and counts them as unapplied.
    fn next_entries(&mut self, message_bytes: usize) -> Vec<Entry> {
        let unapplied: usize = self.unapplied.iter().map(|&(_, bytes)| bytes).sum();
        if unapplied >= WINDOW_MESSAGES.saturating_mul(message_bytes) {
            return Vec::new();
        }
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for entry in &self.unsent {
            let size = entry.data.len() + ENTRY_OVERHEAD;
            if bytes > 0 && bytes + size > message_bytes {
                break;
            }
            bytes += size;
            entries.push(entry.clone());
        }
        self.unapplied.extend(entries.last().map(|last| (last.index, bytes)));
        entries
    }
}

impl Replicator {
    /// Sets the approximate size of a snapshot before compression, for the choice between log and snapshot.
    pub fn set_state_bytes(&mut self, bytes: u64) {
        self.catch_ups.state_bytes = bytes;
    }

    /// Takes the reads that the caller must perform. Each must be completed with [`log_read`](Self::log_read).
    pub fn take_log_reads(&mut self) -> Vec<LogRead> {
        std::mem::take(&mut self.catch_ups.reads)
    }

    /// Completes a read. After a failure the follower receives a snapshot.
    pub fn log_read(&mut self, read: LogRead, outcome: LogReadOutcome) {
        let catch_ups = &mut self.catch_ups;
        catch_ups.reading.remove(&read.node);
        let follower = catch_ups.followers.get_mut(&read.node);
        let lacking = match outcome {
            LogReadOutcome::Entries { previous_term, entries } => {
                let Some(follower) = follower else { return };
                if let Ok(entries) = entries.into_iter().map(to_raft).collect::<Result<VecDeque<_>, _>>() {
                    let bytes: u64 = entries.iter().map(|entry| entry.data.len() as u64).sum();
                    follower.give_up_at = follower.give_up_at.map(|at| at + bytes);
                    (follower.previous, follower.unsent) =
                        (Some((read.first.0 - 1, previous_term.0)), entries);
                    return;
                }
                read.committed.0
            }
            LogReadOutcome::Purged => read.first,
            // An older snapshot might end before the corruption.
            LogReadOutcome::Unreadable => read.committed.0,
        };
        catch_ups.raise_horizon(lacking.0);
        if let Some(follower) = catch_ups.followers.get_mut(&read.node) {
            follower.horizon = catch_ups.horizon;
        }
    }

    /// Sets the index after which the log on disk is complete. Call this first, if the recovered state was later than its snapshot.
    pub fn set_log_start(&mut self, index: LogIndex) {
        self.catch_ups = CatchUps::new(index.0);
    }

    /// Returns the index after which followers need the log on disk, if any is catching up. A follower whose entries
    /// are purged nevertheless receives another snapshot.
    pub fn log_needed_after(&self) -> Option<LogIndex> {
        let alive = self.catch_ups.followers.iter().filter(|(_, follower)| !self.is_silent(follower));
        let needed = alive.filter_map(|(node, follower)| {
            let progress = self.node.raft.prs().get(node.0)?;
            Some(follower.horizon.max(progress.matched))
        });
        needed.min().map(LogIndex)
    }

    fn is_silent(&self, follower: &CatchUp) -> bool {
        follower.silent > MAX_SILENT_TICKS + self.catch_ups.state_bytes / STATE_BYTES_PER_TICK
    }

    /// Whether the leader's last append showed committed entries that this node lacks.
    pub fn is_behind(&self) -> bool {
        !self.is_leader() && self.catch_ups.leader_commit > self.node.raft.raft_log.last_index()
    }

    /// Returns the size of the log, in bytes, above which a snapshot is preferred.
    fn log_limit(&self) -> u64 {
        (self.settings.keep_bytes as u64).saturating_mul(MIN_LOG_FACTOR).max(self.catch_ups.state_bytes)
    }

    /// Drops from memory the applied, durable entries that need not be retained, and advances the horizon.
    pub(crate) fn release(&mut self) {
        let keep_bytes = if self.is_alone() { 0 } else { self.settings.keep_bytes };
        let limit = self.log_limit();
        let on_disk = self.node.raft.raft_log.applied.min(self.durable().0);
        let log = self.node.mut_store();
        log.release(on_disk, keep_bytes);
        let (released, catch_ups) = (log.released_bytes(), &mut self.catch_ups);
        if catch_ups.marks.back().is_none_or(|&(_, bytes)| released - bytes > limit / MARKS) {
            catch_ups.marks.push_back((log.first() - 1, released));
        }
        while let Some((index, _)) = catch_ups.marks.pop_front_if(|(_, bytes)| released - *bytes >= limit) {
            catch_ups.raise_horizon(index);
        }
    }

    /// Continues after a rejected probe at the follower's commit index, where the logs match. The library does not
    /// know the terms of released entries, and would go back by one entry, and one read, per round trip.
    pub(crate) fn skip_divergent_tail(&mut self, node: u64, commit: u64) {
        let first = self.node.store().first();
        let Some(progress) = self.node.raft.mut_prs().get_mut(node) else { return };
        // The library keeps the maximum, but the index may be lower after a restart.
        progress.committed_index = commit;
        if progress.next_idx < first {
            progress.next_idx = progress.next_idx.min(progress.matched.max(commit) + 1);
        }
    }

    /// Sends entries or a snapshot to the followers that are behind the log in memory, and requests further reads.
    pub(crate) fn drive_catch_ups(&mut self) {
        if !self.node.store().has_far_behind() && self.catch_ups.followers.is_empty() {
            return;
        }
        let far_behind = self.node.mut_store().take_far_behind();
        let mut followers = std::mem::take(&mut self.catch_ups.followers);
        if !self.is_leader() {
            return;
        }
        for node in far_behind {
            followers.entry(node).or_insert_with(|| self.new_catch_up());
        }
        followers.retain(|&node, follower| self.drive_catch_up(node, follower));
        self.catch_ups.followers = followers;
    }

    fn new_catch_up(&self) -> CatchUp {
        let released_at_start = self.node.store().released_bytes();
        CatchUp { horizon: self.catch_ups.horizon, released_at_start, ..CatchUp::default() }
    }

    /// Returns whether the catch-up continues.
    fn drive_catch_up(&mut self, node: NodeId, follower: &mut CatchUp) -> bool {
        let committed = self.node.raft.raft_log.committed;
        let Some(progress) = self.node.raft.mut_prs().get_mut(node.0) else { return false };
        let known = progress.committed_index.min(committed);
        if progress.state == ProgressState::Probe && progress.next_idx <= known {
            // It has installed a snapshot without acknowledging it, for example by restarting from it.
            progress.next_idx = known + 1;
        }
        let Progress { state, matched, next_idx, pending_snapshot, .. } = *progress;
        let log = self.node.store();
        if state == ProgressState::Snapshot {
            let CatchUp { silent, released_at_start, .. } = *follower;
            *follower =
                CatchUp { horizon: pending_snapshot, silent, released_at_start, ..CatchUp::default() };
            return true;
        }
        if self.is_silent(follower) {
            return false;
        }
        if next_idx >= log.first() {
            // The library sends from memory, unless a message is lost.
            (follower.released_at_start, follower.give_up_at) = (log.released_bytes(), None);
            return matched + 1 < log.first();
        }
        if follower.give_up_at.is_some_and(|at| log.released_bytes() > at) {
            // The follower is slower than the writes. Without a snapshot, its lag and the log would grow for ever.
            *follower = CatchUp { silent: follower.silent, ..self.new_catch_up() };
        }
        if next_idx > follower.horizon {
            self.send_from_disk(node, follower);
        } else {
            follower.give_up_at = None;
            self.node.mut_store().allow_snapshot(Some(follower.horizon));
            self.node.raft.send_append(node.0);
            self.node.mut_store().allow_snapshot(None);
        }
        true
    }

    /// Sends the entries that have been read, as far as the windows allow, and requests more when all are sent.
    fn send_from_disk(&mut self, node: NodeId, follower: &mut CatchUp) {
        let (limit, log) = (self.log_limit(), self.node.store());
        let (released, (index, term)) = (log.released_bytes(), log.released());
        let raft = &mut self.node.raft;
        let (from, own_term, commit) = (raft.id, raft.term, raft.raft_log.committed);
        loop {
            let progress = raft.mut_prs().get_mut(node.0).expect("the caller has found the node");
            let next = progress.next_idx;
            let previous_term = follower.seek(next);
            if progress.is_paused() || next > index {
                return;
            }
            if follower.unsent.is_empty() && self.catch_ups.reading.insert(node) {
                let lag = limit + (released - follower.released_at_start);
                follower.give_up_at.get_or_insert(released + lag);
                self.catch_ups.reads.push(LogRead {
                    node,
                    first: LogIndex(next),
                    committed: (LogIndex(index), Term(term)),
                    max_bytes: READ_MESSAGES.saturating_mul(self.settings.message_bytes),
                });
            }
            let Some(log_term) = previous_term else { return };
            let entries = follower.next_entries(self.settings.message_bytes);
            // As in the library, an empty append after a heartbeat reveals lost messages.
            let is_due = std::mem::take(&mut follower.is_append_due) && progress.matched + 1 < next;
            match entries.last() {
                Some(last) => progress.update_state(last.index),
                None if is_due => {}
                None => return,
            }
            raft.msgs.push(Message {
                msg_type: MessageType::MsgAppend,
                from,
                to: node.0,
                term: own_term,
                index: next - 1,
                log_term,
                entries: entries.into(),
                commit,
                ..Message::default()
            });
        }
    }
}
