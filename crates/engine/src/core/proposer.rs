//! Passes commands through the fair schedule (decision 20) into the entries that the leader proposes (decision 18).
//!
//! Invariants:
//! * No command outlasts a change of the leader or the term here. Its server forwards it again.
//! * The leader's tracker of expiries learns of each resume that is submitted, so that its session does not expire while it waits.

mod group_commit;

use bytes::Bytes;
use ostler_fairness::{LogSchedule, Run, SessionWork};
use ostler_replication::{LogEntry, ProposeError, Replicator};
use ostler_tree::Command;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{ErrorCode, SessionId, WriteId};

use super::durability::PendingRounds;
use super::view::View;
use crate::SharedState;
use crate::codec::batch::{Batch, BatchBuilder};
use crate::codec::command::{encoded, session_taken_by, split_commands, write_id_of};
use crate::leader::{EXPIRIES, Leader};
use group_commit::GroupCommit;

/// Maximum number of rounds that are neither durable nor committed. At the limit, further commands accumulate into one entry.
const MAX_ROUNDS_IN_FLIGHT: usize = 2;
/// Target size of a proposal in bytes, which bounds the I/O and memory of a round. A single entry may exceed it.
const MAX_PROPOSAL_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(super) struct Proposer {
    /// Writes that wait for their share of the log.
    schedule: LogSchedule<Bytes>,
    /// Commands that wait to be proposed.
    batch: BatchBuilder,
    /// Number of this term's commands that are applied. The schedule's positions count commands.
    applied_commands: u64,
    /// Commands that were committed while this server led, since the statistics were reset.
    commits: u64,
    group_commit: GroupCommit,
}

impl Proposer {
    pub(super) fn leader_changed(&mut self, commit_latency: Millis, now: MonoTime) {
        self.batch.clear();
        self.schedule = LogSchedule::with_latency(commit_latency, now);
        self.applied_commands = 0;
    }

    /// Takes commands for the log. Those without a ticket keep their order.
    pub(super) fn submit(
        &mut self,
        Run { ticket, commands }: Run,
        leader: Option<&mut Leader>,
        now: MonoTime,
    ) {
        if ticket.is_some_and(|it| SessionWork::of(it.class) == Some(SessionWork::Resume))
            && let Some(leader) = leader
        {
            let sessions = split_commands(&commands).filter_map(session_taken_by);
            sessions.for_each(|session| leader.expiry.resume_submitted(session));
        }
        if let Some(ticket) =
            ticket.filter(|ticket| !self.schedule.is_empty() && self.schedule.is_queued(ticket.stream))
        {
            self.flush_void_writes(ticket.stream, &commands);
        }
        let mut append = |commands: Bytes| self.batch.append(&commands);
        match ticket {
            Some(ticket) => self.schedule.submit(ticket, commands, now, append),
            None => drop(append(commands)),
        }
    }

    /// Keeps a session's new writes from waiting for the queued ones of its earlier connections. Those are void: a generation has
    /// writes only once its attach is committed (invariant 5a). Their servers wait for them in order, so each leaves a stub in the log.
    fn flush_void_writes(&mut self, stream: u64, commands: &[u8]) {
        // Forwarding can join the writes of two connections in one run.
        let newest = split_commands(commands).filter_map(write_id_of).map(|id| id.generation).max();
        let is_void = |id: &WriteId| Some(id.generation) < newest;
        for run in self.schedule.withdraw_while(stream, |run| write_id_of(run).as_ref().is_some_and(is_void))
        {
            for command in split_commands(&run) {
                let stub = write_id_of(command)
                    .filter(is_void)
                    .map(|id| encoded(&Command::Refused { id, error: ErrorCode::BadArguments }));
                self.batch.append(stub.as_deref().unwrap_or(command));
            }
        }
    }

    /// Takes the leader's own commands and its expiries.
    pub(super) fn collect(&mut self, leader: &mut Leader, state: &SharedState, now: MonoTime) {
        leader.collect_own(&mut self.batch);
        for expiries in leader.take_expiries(state) {
            self.submit(expiries, Some(leader), now);
            // Proposing these as a second round fills the disk queue, which blocks further expiries while the disk is stalled.
            self.batch.mark_urgent();
        }
    }

    /// Puts a command ahead of those that are about to be proposed.
    pub(super) fn prepend(&mut self, command: &Command<'_>) {
        self.batch.prepend(&encoded(command));
    }

    #[inline]
    pub(super) fn release_writes(&mut self, view: &View<'_>, now: MonoTime) {
        let fan_out = &view.settings.ensemble.sharing().fan_out;
        let peers = || {
            view.replicator
                .progress()
                .into_iter()
                .filter(|peer| view.peers.is_up(peer.node) && !peer.in_snapshot)
        };
        let watching = || peers().filter(|peer| fan_out.has_watchers(peer.node));
        self.schedule.delivered(|| watching().map(|peer| peer.received).min(), now);
        self.schedule.release(now, |commands| self.batch.append(&commands));
    }

    pub(super) fn release_resumes(&mut self, now: MonoTime) {
        self.schedule.release_resumes(now, |commands| self.batch.append(&commands));
    }

    /// Whether Raft and the disk can accept another entry now.
    fn may_propose(&self, replicator: &Replicator, rounds: &PendingRounds) -> bool {
        replicator.may_propose()
            && rounds.in_flight() < MAX_ROUNDS_IN_FLIGHT
            && !is_held_by_own_disk(replicator)
    }

    /// Whether an expiry that is decided now would be proposed soon.
    pub(super) fn takes_expiries(&self, replicator: &Replicator, rounds: &PendingRounds) -> bool {
        self.may_propose(replicator, rounds) && !self.schedule.is_queued(EXPIRIES)
    }

    /// Returns whether the caller must [propose](Self::propose) now.
    #[inline]
    pub(super) fn take_due(
        &mut self,
        replicator: &Replicator,
        rounds: &PendingRounds,
        now: MonoTime,
    ) -> bool {
        self.group_commit.set_time(now.get() * 1_000);
        self.group_commit.observe_log(replicator.durable(), replicator.committed());
        let is_due = self.group_commit.is_due(rounds.in_flight(), &self.batch);
        is_due && !self.batch.is_empty() && self.may_propose(replicator, rounds)
    }

    pub(super) fn propose(&mut self, replicator: &mut Replicator, time_ms: i64, witnessed_ms: Option<i64>) {
        let entries = self.batch.take(MAX_PROPOSAL_BYTES, time_ms, witnessed_ms);
        self.group_commit.proposed(&self.batch);
        match replicator.propose(entries) {
            // No bookkeeping is needed: at apply time, a command's key identifies the waiting client.
            Ok(_) => {}
            Err(ProposeError::NotLeader | ProposeError::Dropped) => {
                unreachable!("a leader that is not handing over, and sets no limit, takes proposals")
            }
        }
    }

    /// Handles the apply of an entry that this server has proposed in the current term.
    pub(super) fn applied(&mut self, entry: &LogEntry, now: MonoTime) {
        // The entry that opens a term has no commands.
        let commands = Batch::parse(&entry.data).map_or(0, |batch| batch.left().into());
        self.commits += commands;
        self.applied_commands += commands;
        self.schedule.applied(self.applied_commands, entry.index, now);
    }

    pub(super) fn set_timing(&mut self, now_us: u64, write_us: u64) {
        self.group_commit.set_time(now_us);
        self.group_commit.set_write_time(write_us);
    }

    /// Returns the time in microseconds at which collected commands stop waiting for more.
    pub(super) fn holds_until_us(&self) -> Option<u64> {
        self.group_commit.holds_until()
    }

    pub(super) fn next_deadline(&self, replicator: &Replicator, rounds: &PendingRounds) -> Option<MonoTime> {
        let proposal = self.holds_until_us().map(|at| MonoTime(at.div_ceil(1_000)));
        let pace = rounds.next_overtake().filter(|_| replicator.is_disk_behind() && !self.batch.is_empty());
        [proposal, pace, self.schedule.next_deadline()].into_iter().flatten().min()
    }

    /// Takes the times for which sessions have waited in the schedule.
    pub(super) fn take_waits(&mut self, now: MonoTime) -> Vec<(SessionId, Millis)> {
        let waits = self.schedule.take_waits(now).into_iter();
        waits.map(|(stream, waited)| (SessionId(stream.cast_signed()), waited)).collect()
    }

    pub(super) fn batch(&self) -> &BatchBuilder {
        &self.batch
    }

    pub(super) fn batch_mut(&mut self) -> &mut BatchBuilder {
        &mut self.batch
    }

    pub(super) fn commits(&self) -> u64 {
        self.commits
    }

    pub(super) fn reset_statistics(&mut self) {
        self.commits = 0;
        self.batch.reset_proposals();
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(super) fn schedule(&self) -> &LogSchedule<Bytes> {
        &self.schedule
    }
}

/// Whether this server is as far ahead of its disk as it may be.
pub(super) fn is_held_by_own_disk(replicator: &Replicator) -> bool {
    replicator.is_backlog_full() && replicator.is_disk_behind()
}
