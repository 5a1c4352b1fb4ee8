//! Flow control of appends: a follower receives entries at the speed of its link, whatever its disk does, and receives
//! each entry about once.
//!
//! The library advances its window only on acknowledgements, which wait for the follower's fsync. A follower with a slow
//! disk therefore also sends *receipts* for entries in its memory. They open the window and never count for a commit.
//!
//! The library also takes every heartbeat response as a sign that appends were lost, and after a loss it starts again at
//! the last acknowledged entry. On a narrow link both send data that is still on its way. Here the leader instead asks
//! with empty appends where the follower's log ends.

use std::collections::BTreeMap;

use bytes::Bytes;
use ostler_types::NodeId;
use raft::eraftpb::{Message, MessageType};
use raft::{Progress, ProgressState};

use crate::commit_notice::is_commit_notice;
use crate::{MAX_INFLIGHT_MESSAGES, Replicator};

/// Context of a heartbeat response that is a receipt for the entries up to its index.
const RECEIPT: &[u8] = &[2];
/// Context of an append that requests a receipt. Older releases ignore it.
const PROBE: &[u8] = &[3];
/// A probe keeps up to this many entries and bytes, which saves a new leader one round trip.
const PROBE_ENTRIES: usize = 8;
const PROBE_BYTES: usize = 1 << 10;
/// Number of appends during one fsync after which a follower sends a receipt.
const RECEIPT_MESSAGES: usize = MAX_INFLIGHT_MESSAGES / 4;

#[derive(Default)]
pub(crate) struct Flow {
    /// On a follower: number of appends since the last receipt or fsync.
    unreported: usize,
    /// On the leader: the term and index of each follower's last receipt.
    receipts: BTreeMap<u64, (u64, u64)>,
}

impl Flow {
    pub(crate) fn persisted(&mut self) {
        self.unreported = 0;
    }

    /// Returns the index of the last receipt of `node` in `term`, or 0.
    pub(crate) fn received(&self, node: u64, term: u64) -> u64 {
        self.receipts.get(&node).filter(|receipt| receipt.0 == term).map_or(0, |receipt| receipt.1)
    }
}

pub(crate) fn is_receipt(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgHeartbeatResponse && message.context == RECEIPT
}

impl Replicator {
    /// Reports that messages to `node` may have been lost.
    pub fn unreachable(&mut self, node: NodeId) {
        if let Some(progress) = self.node.raft.mut_prs().get_mut(node.0)
            && progress.state == ProgressState::Replicate
            && progress.next_idx > progress.matched + 1
        {
            probe_after(progress, progress.next_idx - 1);
        }
    }

    /// Passes a message to the library.
    pub(crate) fn step(&mut self, message: Message) {
        let raft = &self.node.raft;
        let before = raft.msgs.len();
        let is_from_follower =
            self.is_leader() && message.term == raft.term && raft.prs().get(message.from).is_some();
        match message.get_msg_type() {
            MessageType::MsgAppend | MessageType::MsgHeartbeat => self.follow(message),
            _ if !is_from_follower => self.step_library(message),
            _ if is_receipt(&message) => self.handle_receipt(&message),
            MessageType::MsgHeartbeatResponse => self.handle_heartbeat_response(message),
            MessageType::MsgAppendResponse if message.reject => self.handle_rejection(message),
            MessageType::MsgAppendResponse => self.handle_acknowledgement(message),
            _ => self.step_library(message),
        }
        self.shorten_probes(before);
    }

    fn step_library(&mut self, message: Message) {
        // The only error is that the sender is no member.
        let _ = self.node.step(message);
    }

    /// Handles a leader's append or heartbeat, and adds a receipt if the response will be late.
    fn follow(&mut self, mut message: Message) {
        let (leader, term, before) = (message.from, message.term, self.node.raft.msgs.len());
        let is_notice = is_commit_notice(&message);
        let is_probe = message.context == PROBE;
        self.flow.unreported += usize::from(!message.entries.is_empty());
        skip_committed(&mut message, self.node.raft.raft_log.committed);
        self.step_library(message);
        if is_notice {
            return self.drop_notice_response(term, before);
        }
        let Some(response) = self.node.raft.msgs.get(before) else { return };
        let is_late = if response.get_msg_type() == MessageType::MsgHeartbeatResponse {
            !self.may_confirm_leader()
        } else {
            is_probe || self.flow.unreported >= RECEIPT_MESSAGES || self.timing.is_disk_slow()
        };
        if is_late && response.term == term && !response.reject && !self.is_backlog_full() {
            let receipt = Message {
                msg_type: MessageType::MsgHeartbeatResponse,
                from: response.from,
                to: leader,
                term,
                index: response.index,
                context: Bytes::from_static(RECEIPT),
                ..Message::default()
            };
            self.flow.unreported = 0;
            self.node.raft.msgs.push(receipt);
        }
    }

    fn handle_receipt(&mut self, &Message { from, term, index, .. }: &Message) {
        let last = self.node.raft.raft_log.last_index();
        if index == 0 {
            // It stands in for a heartbeat response, without confirming this leader.
            self.follower(from).resume();
            if !self.probe_full_window(from) {
                self.node.raft.send_append(from);
            }
        } else if index <= last {
            self.flow.receipts.insert(from, (term, index));
            self.continue_after(from, index);
        }
    }

    fn handle_heartbeat_response(&mut self, message: Message) {
        if self.probe_full_window(message.from) {
            self.step_without_appends(message);
        } else {
            self.step_library(message);
        }
    }

    fn handle_rejection(&mut self, message: Message) {
        let Message { from, index, reject_hint, commit, .. } = message;
        let progress = self.follower(from);
        if progress.state == ProgressState::Replicate
            && index > progress.matched
            && reject_hint >= progress.matched
        {
            // The library follows the hint only in response to a probe.
            probe_after(progress, index);
        }
        let is_current = progress.state == ProgressState::Probe && progress.next_idx - 1 == index;
        self.step_library(message);
        if is_current {
            self.skip_divergent_tail(from, commit);
        }
    }

    fn handle_acknowledgement(&mut self, message: Message) {
        let Message { from, index, .. } = message;
        if self.follower(from).state == ProgressState::Probe {
            self.step_without_appends(message);
            self.continue_after(from, index);
        } else {
            self.step_library(message);
        }
    }

    /// Sends further entries to a follower that has those up to `index`, as far as the window allows.
    fn continue_after(&mut self, node: u64, index: u64) {
        let last = self.node.raft.raft_log.last_index();
        let progress = self.follower(node);
        // A paused follower has missed commit notices.
        let mut was_paused = progress.is_paused();
        match progress.state {
            ProgressState::Replicate => progress.ins.free_to(index),
            ProgressState::Probe if index + 1 >= progress.next_idx => {
                progress.become_replicate();
                progress.next_idx = progress.next_idx.max(index + 1);
                was_paused = true;
            }
            // The response is older than the probe or the snapshot.
            ProgressState::Probe | ProgressState::Snapshot => return,
        }
        loop {
            let next = self.follower(node).next_idx;
            if std::mem::take(&mut was_paused) || next <= last {
                self.node.raft.send_append(node);
            }
            if self.follower(node).next_idx == next {
                return;
            }
        }
    }

    /// Sends an empty append to a follower whose window is full, which reveals lost messages. Returns whether it did.
    /// Entries from the disk have a window of their own (`catch_up`).
    fn probe_full_window(&mut self, node: u64) -> bool {
        let progress = self.follower(node);
        if progress.state != ProgressState::Replicate || !progress.is_paused() {
            return false;
        }
        let index = progress.next_idx - 1;
        let raft = &mut self.node.raft;
        let Ok(log_term @ 1..) = raft.raft_log.term(index) else { return false };
        let append = Message {
            msg_type: MessageType::MsgAppend,
            from: raft.id,
            to: node,
            term: raft.term,
            index,
            log_term,
            commit: raft.raft_log.committed,
            ..Message::default()
        };
        raft.msgs.push(append);
        true
    }

    /// Lets the library count a response for commits and leadership only. It neither sends to a follower that awaits a
    /// snapshot, nor changes its window.
    fn step_without_appends(&mut self, message: Message) {
        let node = message.from;
        let progress = self.follower(node);
        let Progress { state, pending_snapshot, .. } = *progress;
        (progress.state, progress.pending_snapshot) = (ProgressState::Snapshot, u64::MAX);
        self.step_library(message);
        let progress = self.follower(node);
        (progress.state, progress.pending_snapshot) = (state, pending_snapshot);
    }

    /// Marks the probes among the queued messages from position `first` on, and removes the entries of long ones. A
    /// probe is repeated until it is answered, and may be rejected.
    pub(crate) fn shorten_probes(&mut self, first: usize) {
        let raft = &mut self.node.raft;
        let mut messages = std::mem::take(&mut raft.msgs);
        for message in messages.iter_mut().skip(first) {
            if message.get_msg_type() == MessageType::MsgAppend
                && raft.prs().get(message.to).is_some_and(|progress| progress.state == ProgressState::Probe)
            {
                message.context = Bytes::from_static(PROBE);
                let entries = &message.entries;
                if entries.len() > PROBE_ENTRIES
                    || entries.iter().map(|entry| entry.data.len()).sum::<usize>() > PROBE_BYTES
                {
                    message.entries = Default::default();
                }
            }
        }
        raft.msgs = messages;
    }

    fn follower(&mut self, node: u64) -> &mut Progress {
        self.node.raft.mut_prs().get_mut(node).expect("`step` has found the node")
    }
}

fn probe_after(progress: &mut Progress, index: u64) {
    progress.become_probe();
    progress.next_idx = index + 1;
}

/// Removes the entries up to `committed` from an append. The library would discard the later ones with them.
fn skip_committed(append: &mut Message, committed: u64) {
    let known = append.entries.iter().take_while(|entry| entry.index <= committed).count();
    if known > 0 && known < append.entries.len() {
        let mut entries = append.take_entries().into_vec();
        (append.index, append.log_term) = (entries[known - 1].index, entries[known - 1].term);
        append.entries = entries.split_off(known).into();
    }
}
