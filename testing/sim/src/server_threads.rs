//! Simulates a server's threads: runs its core and frontends, and executes their effects.

use std::cell::RefCell;
use std::iter::Peekable;
use std::path::Path;

use bytes::Bytes;
use ostler_engine::{
    ConnId, ConnectionEnd, CoreEffect, CoreError, CoreNotice, Effect, PEER_VERSION, Persist, SpaceElsewhere,
};
use ostler_node::{CoreSchedule, DurableRounds};
use ostler_replication::LogReadOutcome;
use ostler_storage::{AppendError, HardState, SUBDIRECTORY, Space};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, SessionId, Xid};
use ostler_wire::ReplyHeader;
use ostler_wire::frame::{self, Scan};
use ostler_wire::proxy::NOTICE_XID;

use crate::faults::{Kind, Trigger};
use crate::promises::CheckResult;
use crate::server::{CoreMessage, Server, known, lease_us};
use crate::world::{Event, World};
use crate::{Micros, Plant, Scenario};

/// Peer frame kinds of forwarded commands and of reports to the leader (`docs/reference/peer-protocol.md`).
const FORWARD: u8 = 2;
const REPORT: u8 = 4;
/// Uptime after which a server has connected to the others.
const SETTLED_US: Micros = 5_000_000;
/// Tolerance for clock differences, and for the delay between a decision and its effect.
const SLACK_US: Micros = 20_000;
/// Time that a server needs to learn the other clocks after a pause, a start, a partition or a change of voters
/// (invariant 14).
const CLOCK_SYNC_US: Micros = 2_000_000;
/// Percentage of the core's iterations that run inline on another thread.
const INLINE_PERCENT: u64 = 30;
/// Percentage of slow reads of the log, and their longest duration.
const SLOW_READ_PERCENT: u64 = 5;
const SLOW_READ_US: Micros = 100_000;
/// Percentage of reads of the log that fail. Otherwise a follower that still has clients would rarely need a snapshot.
const FAILED_READ_PERCENT: u64 = 35;
/// Interval for rechecking a full disk.
const FULL_US: Micros = 500_000;

impl World {
    /// Sends a message to a core's channel.
    pub(crate) fn send_to_core(&mut self, server: usize, message: CoreMessage) {
        let at = self.now + self.random.below(60) + self.faults.lateness();
        let incarnation = self.servers[server].incarnation;
        let Some(process) = &mut self.servers[server].process else { return };
        process.messages.push_back(message);
        if let Some(at) = process.next_turn.plan(at) {
            self.at_time(at, Event::CoreTurn { server, incarnation });
        }
    }

    /// Runs one iteration of the core's loop.
    pub(crate) fn core_turn(&mut self, server: usize) {
        self.planted_panic(server);
        self.planted_leak();
        self.planted_difference(server);
        let (at, skewed) = (self.now, &self.servers[server].clock);
        let (now, wall_ms) = (skewed.now(at), skewed.wall_ms(at));
        let is_short = self.servers[server].short_until > at;
        let process = self.servers[server].process.as_mut().expect("the process is running");
        if !process.next_turn.begins(at) {
            return;
        }
        self.promises.lease.turn(server, now, at);
        // The thread that produces an event may run the core inline.
        let is_inline = !process.messages.is_empty() && self.random.chance(INLINE_PERCENT);
        process.turns.catch_up(&mut process.core, now);
        let first = CoreSchedule::events(is_inline).min(process.messages.len());
        for message in process.messages.drain(..first).collect::<Vec<_>>() {
            if let Err(error) = self.handle_message(server, message, now) {
                return self.core_stopped(server, &error);
            }
            if self.servers[server].process.is_none() {
                return;
            }
        }
        let process = self.servers[server].process.as_mut().expect("the process is running");
        let is_tick = process.turns.tick(&mut process.core, is_inline, now);
        if is_tick {
            process.core.update_memory_shortage(is_short, now);
            process.core.update_capacity(if is_short { 0 } else { 1 << 40 }, now);
            process.gate.set_memory(!is_short && process.core.short_of_memory().is_none());
            process.core.update_disk_space(!process.gate.has_capacity(), now);
            process.gate.set_quorum_space(
                process.core.full_voter_in_quorum().is_some(),
                process.core.space_elsewhere(),
            );
        }
        if let Err(error) = self.advance_core(server, is_inline, now, wall_ms) {
            return self.core_stopped(server, &error);
        }
        let process = self.servers[server].process.as_mut().expect("the process is running");
        // A real server logs them.
        drop(process.core.take_over_quota());
        let mut effects = process.core.take_effects().into_iter().peekable();
        while let Some(effect) = effects.next() {
            if self.ends_here(server) {
                return;
            }
            self.perform(server, effect, &mut effects);
            if self.servers[server].process.is_none() {
                return;
            }
        }
        self.observe(server);
        self.read_log(server);
        if is_tick {
            self.purge_log(server);
            self.watch_membership(server);
            self.may_archive(server);
            self.check_lines(server);
        }
        let Server { clock, incarnation, process, .. } = &mut self.servers[server];
        let (Some(process), incarnation) = (process, *incarnation) else { return };
        let deadline =
            if process.messages.is_empty() { process.turns.next(&process.core, now) } else { MonoTime::ZERO };
        if let Some(next) = process.next_turn.plan_timer(deadline, clock, at) {
            self.at_time(next, Event::CoreTurn { server, incarnation });
        }
    }

    /// Starts the core's reads of the log, and performs those that are due. Some take long enough for the log to be
    /// purged or the leader to change meanwhile.
    fn read_log(&mut self, server: usize) {
        let Server { process: Some(process), stalled_until, .. } = &mut self.servers[server] else { return };
        for read in process.core.take_log_reads() {
            let delay =
                if self.random.chance(SLOW_READ_PERCENT) { self.random.below(SLOW_READ_US) } else { 0 };
            process.log_reads.push_back((self.now + delay, read));
        }
        let Some((_, read)) = process.log_reads.pop_front_if(|(at, _)| *at.max(stalled_until) <= self.now)
        else {
            return;
        };
        let outcome = process.cursors.read(&read).unwrap_or_else(|error| error.outcome());
        let (is_leader, machine) = (process.core.is_leader(), &self.servers[server]);
        if machine.disk.crashed() {
            return self.disk_failed(server, "reading the log");
        }
        if outcome == LogReadOutcome::Unreadable && !machine.may_fail && !machine.is_suspect {
            return self.fail(format!("server {} cannot read its intact log: {read:?}", server + 1));
        }
        let fails = !machine.remembers_log && self.random.chance(FAILED_READ_PERCENT);
        let outcome = if fails { LogReadOutcome::Unreadable } else { outcome };
        self.rare(match outcome {
            LogReadOutcome::Entries { .. } if is_leader => "log reads for lagging followers",
            LogReadOutcome::Entries { .. } => "log reads that outlasted their leader",
            LogReadOutcome::Purged => "log reads of purged entries",
            LogReadOutcome::Unreadable => "log reads that failed",
        });
        self.send_to_core(server, CoreMessage::LogRead(read, outcome));
    }

    /// Purges the log that snapshots cover and no follower needs.
    fn purge_log(&mut self, server: usize) {
        let Some(process) = &mut self.servers[server].process else { return };
        if process.core.log_needed_after().is_none() {
            process.cursors.close();
        }
        let Some(up_to) = process.purge.take_due(&process.core) else { return };
        // Segments that cannot be removed now are removed after the next snapshot.
        let _ = process.log.purge(up_to);
        if self.servers[server].disk.crashed() {
            self.disk_failed(server, "purging");
        }
    }

    /// Dials other servers if the membership has changed.
    fn watch_membership(&mut self, server: usize) {
        let Some(process) = &mut self.servers[server].process else { return };
        let pending = process.state.read().membership().pending.as_ref().map(|pending| pending.begun);
        process.is_membership_stale |= std::mem::replace(&mut process.pending, pending) != pending;
        if std::mem::take(&mut process.is_membership_stale) {
            self.retarget(server);
        }
    }

    /// Crashes the process before its next step if a fault is armed for it. Returns whether it did.
    fn ends_here(&mut self, server: usize) -> bool {
        let Some(left) = &mut self.servers[server].dies_after else { return false };
        let is_over = *left == 0;
        *left = left.saturating_sub(1);
        if is_over {
            self.crash(server);
        }
        is_over
    }

    fn handle_message(
        &mut self,
        server: usize,
        message: CoreMessage,
        now: MonoTime,
    ) -> Result<(), CoreError> {
        let id_of = |world: &World, peer: usize| world.servers[peer].id;
        let id = if let CoreMessage::LinkUp { peer, .. } = &message { id_of(self, *peer) } else { 0 };
        let process = self.servers[server].process.as_mut().expect("the process is running");
        let core = &mut process.core;
        match message {
            CoreMessage::Frontend(requests) => core.receive(requests, now),
            CoreMessage::Persisted(number) => core.persisted(number),
            CoreMessage::LogRead(read, outcome) => core.log_read(read, outcome),
            CoreMessage::Frame { node, bytes } => core.frame(node, bytes, now)?,
            CoreMessage::Receiving { node } => core.receiving(node, now),
            CoreMessage::LinkUp { peer, node, link, not_member } => {
                process.links.insert(node, (peer, link));
                process.rejoin.peer_in_same_cluster(id.into());
                core.link_up(node, id.into(), PEER_VERSION, now);
                if let Some(index) = not_member {
                    core.handle_not_member(node, index);
                }
            }
            CoreMessage::LinkDown { peer } => {
                let nodes = process.links.iter().filter(|(_, (to, _))| *to == peer);
                for node in nodes.map(|(&node, _)| node).collect::<Vec<_>>() {
                    process.links.remove(&node);
                    core.link_down(node, false, now);
                }
            }
            CoreMessage::Gone { node } => core.link_down(node, true, now),
            CoreMessage::Uninitialized { server, node } => core.uninitialized_peer(server.into(), node, now),
            CoreMessage::Elsewhere { server: other, cluster } => {
                if let Some(why) = process.rejoin.peer_in_other_cluster(other.into(), cluster, &core.status())
                {
                    self.discard_data(server, &why);
                }
            }
            CoreMessage::OtherCluster { server } => core.peer_in_other_cluster(server.into(), true, now),
            CoreMessage::Unreachable { node } => core.unreachable(node),
            CoreMessage::SnapshotWritten(offer) => core.snapshot_written(offer),
            CoreMessage::SnapshotFailed => core.snapshot_failed(),
            CoreMessage::Fetched { index, state } => {
                process.has_installed = true;
                core.snapshot_fetched(index, state)?;
            }
            CoreMessage::FetchFailed(index) => core.fetch_failed(index),
            CoreMessage::HandOver => {
                core.hand_over();
            }
            CoreMessage::MoveLeader(to) => self.move_leader(server, to),
            CoreMessage::SetDrained(is_drained) => self.set_drained(server, is_drained),
        }
        Ok(())
    }

    fn send_batch(&mut self, server: usize, node: NodeId, frames: Vec<Bytes>, must_deliver: bool) {
        let mut sent = Vec::with_capacity(frames.len());
        for frame in frames {
            let process = self.servers[server].process.as_mut().expect("the process is running");
            if frame.get(1) == Some(&REPORT) && !std::mem::replace(&mut process.has_reported, true) {
                self.trigger(server, Trigger::Report);
            }
            let is_forward = frame.get(1) == Some(&FORWARD);
            match self.options.plant {
                Some(Plant::LostForward) if is_forward && self.random.chance(5) => {}
                Some(Plant::TwiceForwarded) if is_forward => sent.extend([frame.clone(), frame]),
                Some(Plant::RenumberedForward) if is_forward && self.random.chance(10) => {
                    sent.push(crate::plant::renumbered(&frame));
                }
                _ => sent.push(frame),
            }
        }
        self.send_frames(server, node, sent, must_deliver);
    }

    fn perform(
        &mut self,
        server: usize,
        effect: CoreEffect,
        later: &mut Peekable<impl Iterator<Item = CoreEffect>>,
    ) {
        match effect {
            CoreEffect::Send { node, frame, must_deliver } => {
                // As on a real server, consecutive frames for one node are sent together.
                let is_alike = |next: &CoreEffect| matches!(next, CoreEffect::Send { node: to, must_deliver: must, .. } if (*to, *must) == (node, must_deliver));
                let mut frames = vec![frame];
                while let Some(CoreEffect::Send { frame, .. }) = later.next_if(is_alike) {
                    frames.push(frame);
                }
                self.send_batch(server, node, frames, must_deliver);
            }
            CoreEffect::Persist(round) => self.persist(server, round),
            CoreEffect::Wake(frontend) => self.wake_frontend(server, frontend.0 as usize),
            CoreEffect::WriteSnapshot { term, index, membership, is_ahead_of_log } => {
                self.begin_snapshot(server, (index, term), membership, is_ahead_of_log);
            }
            CoreEffect::FetchSnapshot { node, offer } => self.fetch(server, node, offer),
            CoreEffect::Discard(_) => {}
            CoreEffect::Notice(news) => self.news(server, news),
        }
    }

    fn news(&mut self, server: usize, news: CoreNotice) {
        self.note(format_args!("s{} {news:?}", server + 1));
        match news {
            CoreNotice::Leader { leader, .. } => {
                self.outcome.leader_changes += 1;
                self.check(self.promises.unnoticed.leader_changed(server));
                match leader {
                    None => self.trigger(server, Trigger::Orphan),
                    Some(node) if node == self.servers[server].node => self.trigger(server, Trigger::Lead),
                    Some(_) => self.record_step(Some(server), "follows"),
                }
            }
            // The checkers read this from the log.
            CoreNotice::SessionEnded(_) => {}
            CoreNotice::Diverged { index, .. } => {
                let verdict = self.check_discard(server, index);
                self.check(verdict);
                self.rare("diverged servers stopped");
                self.discard_data(server, "its state differs from that of most servers");
            }
            CoreNotice::PeerDiverged { .. } if self.faults.divergence.is_some() => {}
            CoreNotice::PeerDiverged { .. } | CoreNotice::BadFrame { .. } => {
                self.fail(format!("server {}: {news:?}", server + 1));
            }
            CoreNotice::Installed { .. } => {
                self.outcome.installs += 1;
                self.sessions_before_install(server);
                self.membership_changed(server);
            }
            CoreNotice::Nodes(_) => {
                self.promises.expiry.reports_may_end(self.now);
                self.membership_changed(server);
                self.trigger(server, Trigger::Members);
            }
            CoreNotice::Removed if self.changes_members() => {
                let process = self.servers[server].process.as_ref().expect("the process is running");
                if let Some(why) = process.rejoin.removed() {
                    self.discard_data(server, &why);
                }
            }
            CoreNotice::Removed => {
                self.fail(format!("server {} wrongly considers itself removed", server + 1))
            }
            CoreNotice::Stalled(_) => self.rare("stalls credited"),
            CoreNotice::ElectionBackoff(_) => {
                let timeouts = self.promises.model.sessions.values().filter(|row| row.end.is_none());
                let longest = timeouts.map(|row| Micros::from(row.timeout_ms) * 1_000).max();
                self.backoff_timeout = self.backoff_timeout.max(longest);
                self.rare("election backoffs");
            }
            CoreNotice::ExpiryAlarm(_) => self.rare("alarms of mass expiry"),
            CoreNotice::ClockAlarm(_) => self.rare("clock alarms"),
            CoreNotice::DiskStalled { .. } => self.rare("stuck disks of leaders"),
            CoreNotice::Transferred { .. } => self.rare("transfers from bad leaders"),
            CoreNotice::Fetching { .. } => self.rare("snapshot fetches"),
        }
    }

    /// Marks the sessions of a server that has installed a snapshot. Their watches and pending requests are no longer
    /// valid.
    fn sessions_before_install(&mut self, server: usize) {
        let process = self.servers[server].process.as_ref().expect("the process is running");
        let held = process.workers.iter().flat_map(|worker| worker.sockets.values());
        for &socket in held {
            let socket = &mut self.sockets[socket];
            socket.turns_since_install = (socket.session != SessionId::NONE).then_some(0);
        }
    }

    /// Checks that the marked connections are closed within a few frontend iterations, unless their clients do not
    /// read.
    fn sessions_after_install(&mut self, server: usize, frontend: usize) {
        let process = self.servers[server].process.as_ref().expect("the process is running");
        let mut result = Ok(());
        for &number in process.workers[frontend].sockets.values() {
            let socket = &mut self.sockets[number];
            let Some(turns) = socket.turns_since_install.as_mut().filter(|_| !socket.is_choked) else {
                continue;
            };
            *turns += 1;
            result = result.and(self.promises.connections.outlived_install(socket.client, *turns));
        }
        self.check(result);
    }

    fn membership_changed(&mut self, server: usize) {
        self.servers[server].process.as_mut().expect("the process is running").is_membership_stale = true;
    }

    /// Returns whether servers may be removed from the membership in this run.
    pub(crate) fn changes_members(&self) -> bool {
        [Kind::Reconfig, Kind::TornChange, Kind::WipedDisk, Kind::OldDisk, Kind::FlippedBits, Kind::Diverge]
            .iter()
            .any(|&kind| self.faults.mix.has(kind))
            || self.options.scenario.edits_files()
    }

    /// Returns whether a server can determine the time: most voters' clocks have been correct for a while, and if some
    /// were not, the server can reach most voters.
    fn are_most_clocks_right(&mut self, server: usize) -> bool {
        let now = self.now;
        let is_awake =
            |machine: &Server| machine.paused_until == 0 || machine.paused_until + CLOCK_SYNC_US < now;
        if !is_awake(&self.servers[server]) {
            return false;
        }
        if self.servers.iter().all(|machine| machine.clock.is_right(now)) {
            return true;
        }
        let settled =
            self.servers[server].process.as_ref().filter(|it| it.voters_since + CLOCK_SYNC_US < now);
        let voters = settled.map_or(&[][..], |process| &process.voters);
        let right = (0..self.servers.len()).filter(|&other| {
            let is_cut = self.links.path(other, server).is_held_up(now.saturating_sub(CLOCK_SYNC_US));
            let machine = &self.servers[other];
            let is_there =
                machine.process.is_some() && machine.started + CLOCK_SYNC_US < now && is_awake(machine);
            voters.contains(&machine.node.0) && machine.clock.is_right(now) && is_there && !is_cut
        });
        right.count() > voters.len() / 2
    }

    fn persist(&mut self, server: usize, mut round: Persist) {
        let is_foreign = self.is_foreign(server);
        if !round.entries.is_empty() && !is_foreign {
            self.check_single_cluster(server);
        }
        let node = self.servers[server].node;
        let entries: Vec<_> = round.entries.iter().map(known).collect();
        let install = round.install.map(|(index, _)| index.0);
        self.servers[server].installed = install.or(self.servers[server].installed);
        self.servers[server].process.as_mut().expect("the process is running").mirror(install, &entries);
        let written = entries
            .iter()
            .filter(|_| !is_foreign)
            .try_for_each(|&(index, entry)| self.promises.history.written(server, index, entry));
        let term = round.hard_state.map(|hard_state| hard_state.term);
        self.promises.durable.handed(node.0, round.number, term, install, entries.iter().copied());
        self.check(written);
        for (entry, &(index, known)) in round.entries.iter().zip(&entries).filter(|_| !is_foreign) {
            if let Some((stamp, expired)) =
                self.promises.model.written(index, known, (entry.kind, &entry.data[..]), self.now)
            {
                let are_right = self.are_most_clocks_right(server);
                let dated = self.promises.dates.proposed(stamp, are_right, self.now);
                self.check(dated);
                if !expired.is_empty() {
                    self.trigger(server, Trigger::Expiry);
                }
                for session in expired {
                    self.promises.expiry.proposed(session, self.now);
                }
            }
        }
        if let Some(vote) = round.hard_state.map(|state| (state.term, state.vote.0)) {
            let process = self.servers[server].process.as_mut().expect("the process is running");
            if std::mem::replace(&mut process.voted, vote) != vote {
                self.trigger(server, Trigger::Vote);
            }
        }
        let number = round.number;
        let early = self.planted_early(&mut round);
        let process = self.servers[server].process.as_mut().expect("the process is running");
        process.rounds.push(round);
        for (node, frame) in early {
            self.send_late_frame(server, node, frame);
        }
        if self.options.plant == Some(Plant::AnsweredBeforeDurable) {
            self.send_to_core(server, CoreMessage::Persisted(number));
        }
        self.run_log(server);
    }

    /// Starts the log thread on all pending rounds.
    fn run_log(&mut self, server: usize) {
        let Server { incarnation, slow_disk: slow, stalled_until, .. } = self.servers[server];
        let process = self.servers[server].process.as_mut().expect("the process is running");
        if process.is_writing || process.rounds.is_drained() {
            return;
        }
        process.is_writing = true;
        let needs_sync = process.rounds.next_batches().any(|batch| batch.must_sync);
        let usual = self.options.scenario.sync_us();
        // With scaled thresholds each write of a flood may need an fsync of its own, while the leader's window still holds hundreds.
        let longest = if self.options.is_tight && self.promises.fairness.has_backlog() { 200 } else { 3_000 };
        let delay = if needs_sync { self.random.between(200, longest) + usual } else { 50 };
        let delay = delay + slow.extra_at(self.now);
        if needs_sync {
            process.rounds.synced(Millis(delay / 1_000));
        }
        self.at_time((self.now + delay).max(stalled_until), Event::LogDone { server, incarnation });
    }

    pub(crate) fn log_done(&mut self, server: usize) {
        let incarnation = self.servers[server].incarnation;
        let stalled_until = self.servers[server].stalled_until;
        if stalled_until > self.now {
            return self.at_time(stalled_until, Event::LogDone { server, incarnation });
        }
        if self.tears_write(server) {
            return;
        }
        let Server { disk, process, .. } = &mut self.servers[server];
        let process = process.as_mut().expect("the process is running");
        let votes: Vec<HardState> =
            process.rounds.next_batches().filter_map(|batch| batch.hard_state).collect();
        // The first round after a start, and a round that continues from a snapshot.
        let is_special = !std::mem::replace(&mut process.has_written, true)
            || process.rounds.next_batches().any(|batch| batch.log_start.is_some());
        let durable = match process.rounds.write(&mut process.log) {
            Ok(durable) => durable.expect("there was something to do"),
            // The log of a dead process returns this error too.
            Err(AppendError::Full(_)) if !disk.crashed() => {
                // Nothing is acknowledged until there is disk space.
                if process.gate.set_space(Space::Full) {
                    self.rare("full logs");
                    self.note(format_args!("s{} has no room for its log", server + 1));
                }
                return self.at(FULL_US, Event::LogDone { server, incarnation });
            }
            Err(error) => return self.disk_failed(server, &error.to_string()),
        };
        process.is_writing = false;
        process.unsynced.extend(votes);
        if self.ends_here(server) {
            return;
        }
        self.watch_space(server);
        if self.servers[server].process.is_none() {
            return;
        }
        self.notify_durable(server, durable);
        if self.is_current_process(server, incarnation) {
            self.may_try_power_cut(server, if is_special { 500 } else { 1 });
            self.run_log(server);
        }
    }

    /// Notifies the core and the other servers that rounds are durable. The process may crash in between.
    fn notify_durable(&mut self, server: usize, durable: DurableRounds) {
        let incarnation = self.servers[server].incarnation;
        let world = RefCell::new(self);
        durable.notify(
            |number| {
                let mut world = world.borrow_mut();
                world.check_disk(server, number);
                if world.options.plant != Some(Plant::AnsweredBeforeDurable) {
                    world.send_to_core(server, CoreMessage::Persisted(number));
                }
            },
            |node, frame| {
                let mut world = world.borrow_mut();
                if world.is_current_process(server, incarnation) && !world.ends_here(server) {
                    world.send_late_frame(server, node, frame);
                }
            },
        );
    }

    /// Reports the rounds up to `number` to the checkers as durable, if they would survive a power cut now.
    fn check_disk(&mut self, server: usize, number: u64) {
        let machine = &mut self.servers[server];
        let node = machine.node;
        // Quarantined data contains segments too.
        let is_of_log = |path: &Path| {
            let is_in_use = path.parent().is_some_and(|directory| directory.ends_with(SUBDIRECTORY));
            is_in_use && path.extension().is_some_and(|kind| kind == "wal")
        };
        if machine.disk.has_unsynced(is_of_log) {
            return;
        }
        let votes = std::mem::take(&mut machine.process.as_mut().expect("the process is running").unsynced);
        self.promises.durable.on_disk(node.0, number);
        for HardState { term, vote, .. } in votes {
            let result = self.promises.votes.on_disk(node.0, term, vote);
            self.check(result);
        }
    }

    /// Lets the log thread check the free disk space.
    pub(crate) fn watch_space(&mut self, server: usize) {
        let incarnation = self.servers[server].incarnation;
        let process = self.servers[server].process.as_mut().expect("the process is running");
        let had_capacity = process.gate.has_capacity();
        let has_capacity = process.watch_space();
        if self.servers[server].disk.crashed() {
            return self.disk_failed(server, "preparing a segment");
        }
        if had_capacity != has_capacity {
            let word = if has_capacity { "again" } else { "no" };
            self.note(format_args!("s{} has {word} room: writes are let in: {has_capacity}", server + 1));
            if !has_capacity {
                self.trigger(server, Trigger::Full);
                self.rare("writes refused for want of room");
                self.at(FULL_US, Event::PollDiskSpace { server, incarnation });
            }
        } else if !has_capacity {
            self.at(FULL_US, Event::PollDiskSpace { server, incarnation });
        }
    }

    pub(crate) fn wake_frontend(&mut self, server: usize, frontend: usize) {
        let at = self.now + self.random.below(40) + self.faults.lateness();
        let incarnation = self.servers[server].incarnation;
        let Some(process) = &mut self.servers[server].process else { return };
        if let Some(at) = process.workers[frontend].next_turn.plan(at) {
            self.at_time(at, Event::FrontendTurn { server, incarnation, frontend });
        }
    }

    /// Runs one iteration of an I/O worker's loop.
    pub(crate) fn frontend_turn(&mut self, server: usize, frontend: usize) {
        let at = self.now;
        let now = self.servers[server].clock.now(at);
        let process = self.servers[server].process.as_mut().expect("the process is running");
        let worker = &mut process.workers[frontend];
        if !worker.next_turn.begins(at) {
            return;
        }
        let (ready, writable) = (std::mem::take(&mut worker.ready), std::mem::take(&mut worker.writable));
        worker.unannounced.record(&worker.frontend.unannounced_changes());
        for number in ready {
            self.read_socket(number);
        }
        for number in writable {
            if let Some(id) = self.sockets[number].at_server {
                self.flush(server, frontend, ConnId(id), now);
            }
        }
        let process = self.servers[server].process.as_mut().expect("the process is running");
        let worker = &mut process.workers[frontend];
        worker.frontend.process_inbox(now);
        worker.frontend.tick(now);
        let mut is_busy = false;
        let mut outgoing = Vec::new();
        for effect in worker.frontend.take_effects() {
            match effect {
                Effect::Flush(id) => outgoing.push(id),
                Effect::Resume(_) => is_busy = true,
                Effect::Oversized(..)
                | Effect::OverMemoryShare(_)
                | Effect::Delayed(..)
                | Effect::Probe(_) => {}
                Effect::Text(..) | Effect::Api(_) | Effect::Connections { .. } => {
                    unreachable!("no simulated client sends four-letter words or calls the API")
                }
                Effect::Snapshot(..) => unreachable!("no simulated client requests a snapshot"),
                Effect::Login(_) | Effect::LoginFailed(..) => unreachable!("no simulated client uses SASL"),
            }
        }
        for id in outgoing {
            self.flush(server, frontend, id, now);
        }
        self.sessions_after_install(server, frontend);
        let process = self.servers[server].process.as_mut().expect("the process is running");
        let worker = &mut process.workers[frontend];
        is_busy |= worker.frontend.has_effects();
        let requests = worker.frontend.take_requests(now, now);
        let deadline = worker.frontend.next_deadline();
        if let Some(mut requests) = requests {
            if self.options.plant == Some(Plant::ForgottenTouches) {
                requests.touches.clear();
            }
            self.send_to_core(server, CoreMessage::Frontend(requests));
        }
        let Server { clock, incarnation, process, .. } = &mut self.servers[server];
        let (turn, incarnation) = (
            &mut process.as_mut().expect("the process is running").workers[frontend].next_turn,
            *incarnation,
        );
        let next = if is_busy {
            turn.plan(at + 20)
        } else {
            turn.plan_timer(deadline.max(now + Millis(1)), clock, at)
        };
        if let Some(next) = next {
            self.at_time(next, Event::FrontendTurn { server, incarnation, frontend });
        }
    }

    /// Records whether a server is so far behind another, or its disk behind its log, that it can have no lease.
    pub(crate) fn observe_lag(&mut self, server: usize) {
        const ENTRIES: u64 = 100;
        let applied = |server: &Server| Some(server.process.as_ref()?.core.applied().0);
        let ours = (0..self.servers.len()).filter(|&other| !self.is_foreign(other));
        let newest = ours.filter_map(|other| applied(&self.servers[other])).max();
        let machine = &self.servers[server];
        // Under load, a healthy disk may not keep up with a backlog limit of a few entries.
        let is_disk_behind = machine.bounds.backlog_bytes.is_some()
            && machine
                .process
                .as_ref()
                .is_some_and(|it| it.core.space_elsewhere() == SpaceElsewhere::Confirmed);
        if is_disk_behind || applied(machine).zip(newest).is_some_and(|(own, newest)| own + ENTRIES < newest)
        {
            self.servers[server].lagged_at = Some(self.now);
        }
    }

    /// Whether a server may lack a lease because of its lag. After a long fault that may last for seconds.
    pub(crate) fn is_catching_up(&self, server: usize) -> bool {
        /// Time for the last entries, and for a report and its acknowledgement.
        const RENEWAL_US: Micros = 300_000;
        self.servers[server].lagged_at.is_some_and(|at| self.now < at + RENEWAL_US)
    }

    /// Checks that an ended session is served only for as long as its server may be unaware of the end.
    fn check_session_service(&mut self, socket: usize, output: &[u8]) -> CheckResult {
        let session = self.sockets[socket].session;
        let checkers = &mut self.promises;
        // Data that waited for the window may be of any age.
        match checkers.model.sessions.get(&session) {
            Some(row) if !self.sockets[socket].was_choked => {
                // A later connection of the session may have negotiated another timeout.
                let lease =
                    lease_us(self.sockets[socket].timeout_ms.unwrap_or(row.timeout_ms), self.slowness);
                // A connection waits as long again for a renewal. Meanwhile it gets what precedes the end in the log: events, and
                // the replies before its own close.
                let is_earlier = row.end.is_some_and(|end| {
                    let is_event = |it: &ReplyHeader| it.xid == Xid::NOTIFICATION && it.zxid.0 <= end.zxid;
                    end.by_client || has_only(output, |header| is_notice(header) || is_event(header))
                });
                let waits = if is_earlier { lease } else { 0 };
                checkers.expiry.served(session, self.now, lease + waits + SLACK_US)
            }
            _ => Ok(()),
        }
    }

    fn flush(&mut self, server: usize, frontend: usize, id: ConnId, now: MonoTime) {
        let process = self.servers[server].process.as_mut().expect("the process is running");
        let Some(&socket) = process.workers[frontend].sockets.get(&id.0) else { return };
        let room = self.room(socket);
        let process = self.servers[server].process.as_mut().expect("the process is running");
        let worker = &mut process.workers[frontend];
        worker.frontend.record_latencies(|| now);
        let Some(output) = worker.frontend.output(id) else { return };
        let bytes = output.take(room);
        let is_choked = output.has_unsent();
        worker.frontend.output_progress(id, now);
        let end = worker.frontend.end_of(id);
        let closed = if worker.frontend.is_finished(id) {
            worker.sockets.remove(&id.0);
            worker.frontend.remove(id, ConnectionEnd::PeerClosed, now)
        } else {
            None
        };
        self.trace.cover(self.now, [server, frontend, id.0 as usize], &bytes);
        self.observe_output(socket, &bytes, end);
        // The client may have read since the last write, which the server learns only from the next one.
        let was_blocked = std::mem::replace(&mut self.sockets[socket].was_last_write_blocked, is_choked);
        if is_choked {
            self.choke(socket);
        }
        if !bytes.is_empty() {
            // Results applied before a pause are still sent after it, along with the close of the connection. The
            // freshness checker covers reads.
            let has_paused = self.servers[server].paused_until + SLACK_US > self.now;
            if (!has_paused || closed.is_none()) && !has_only(&bytes, is_notice) {
                let result = self.check_session_service(socket, &bytes);
                self.check(result);
            }
            if self.sockets[socket].replies.sent(&bytes) {
                self.promises.expiry.may_live(self.sockets[socket].session, self.now);
            }
            self.server_sends(socket, bytes);
        }
        if let Some(closed) = closed {
            let client = self.sockets[socket].client;
            self.note(format_args!("s{} closes c{client}: {:?}", server + 1, closed.end));
            self.server_closes(socket);
            self.record_step(Some(server), "closes");
            // The connection has stayed until its client read the remaining output.
            let (decided, steady_since) =
                self.sockets[socket].closing.expect("the server has decided to close it");
            let is_rude = closed.end == ConnectionEnd::NotReading && (was_blocked || is_choked);
            // A server with a full disk refuses new sessions.
            let is_full = closed.end == ConnectionEnd::Throttled
                && (self.servers[server].may_fail || self.may_close_for_refusals());
            let is_overtaken = closed.end == ConnectionEnd::Throttled && self.is_replay_overtaken(socket);
            let is_behind = closed.end == ConnectionEnd::LeaseOver && self.is_catching_up(server);
            let is_drained = self.promises.diagnosis.is_drain(server, (decided, closed.end));
            if !is_rude && !is_full && !is_overtaken && !is_behind && !is_drained {
                let result = self.promises.connections.closed(closed.end, decided, steady_since);
                self.check(result);
            }
            let session = closed.session.and_then(|session| self.promises.model.sessions.get(&session));
            let process = self.servers[server].process.as_ref().expect("the process is running");
            let has_installed = process.has_installed;
            // The session's end may be in a partly applied entry, which the checkers have not seen yet.
            let session = session.filter(|_| !process.core.has_backlog());
            let is_returning = self.has_session_on(client, socket);
            let result = self.promises.connections.is_true(closed.end, session, is_returning, has_installed);
            self.check(result);
            let has_stayed = self.servers[server].started + SETTLED_US < self.now;
            if self.options.scenario == Scenario::LeaderChanges && has_stayed && closed.session.is_some() {
                let result = self.promises.connections.left_alone(closed.end);
                self.check(result);
            }
        }
    }
}

/// Whether a frame is a notice to a proxy, such as the reason for a close. It serves no client.
fn is_notice(header: &ReplyHeader) -> bool {
    header.xid == NOTICE_XID
}

/// Whether these bytes hold only whole frames that `matches` accepts.
fn has_only(mut bytes: &[u8], matches: impl Fn(&ReplyHeader) -> bool) -> bool {
    while let Scan::Frame(payload) = frame::scan(bytes, usize::MAX)
        && ReplyHeader::decode(&bytes[payload.clone()]).is_ok_and(|(header, _)| matches(&header))
    {
        bytes = &bytes[payload.end..];
    }
    bytes.is_empty()
}
