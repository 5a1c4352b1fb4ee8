//! Propagation of the commit index to other nodes.
//!
//! By default the library sends every node an empty append after each commit, and every node responds. For an isolated
//! write, that costs an extra message on each link and an extra thread wake-up, and the response gives the leader
//! nothing beyond the responses to entries. This broadcast is therefore disabled (`skip_bcast_commit`). Instead the
//! leader sends one commit notice per round, flagged as needing no response. All other appends get a response as usual,
//! including the retry that follows each heartbeat to a lagging node, which recovers from lost responses.

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, StateRole};

use crate::Replicator;

/// Context of an append that needs no response. Older releases ignore it and respond.
const NO_RESPONSE_NEEDED: &[u8] = &[1];

/// Whether this message carries only a commit index.
pub(crate) fn is_commit_notice(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgAppend
        && message.entries.is_empty()
        && message.context == NO_RESPONSE_NEEDED
}

impl Replicator {
    /// Sends a new commit index to the other nodes, piggybacked on an outgoing append if possible and otherwise in an
    /// empty append.
    pub(crate) fn broadcast_commit(&mut self) {
        let raft = &mut self.node.raft;
        let committed = raft.raft_log.committed;
        if raft.state != StateRole::Leader || committed == self.broadcast_commit_index {
            return;
        }
        self.broadcast_commit_index = committed;
        let last = raft.raft_log.last_index();
        let others = raft.prs().iter().filter(|&(&node, _)| node != raft.id);
        let others: Vec<_> =
            others.map(|(&node, progress)| (node, progress.state, progress.next_idx > last)).collect();
        for (node, state, has_all) in others {
            let is_append = |message: &&mut Message| {
                message.to == node && message.get_msg_type() == MessageType::MsgAppend
            };
            if let Some(outgoing) = raft.msgs.iter_mut().rfind(is_append) {
                outgoing.commit = committed;
                if has_all {
                    continue;
                }
            }
            let before = raft.msgs.len();
            // This sends nothing to a paused node, which receives the commit index with its next append.
            raft.send_append(node);
            // A probe always needs a response, from which the leader finds the node's first missing entry.
            if state == ProgressState::Replicate
                && let Some(notice) = raft.msgs.get_mut(before)
                && notice.get_msg_type() == MessageType::MsgAppend
                && notice.entries.is_empty()
            {
                notice.context = Bytes::from_static(NO_RESPONSE_NEEDED);
            }
        }
    }

    /// Drops the response to a commit notice from the leader of `term`. `before` is the number of queued messages when
    /// the notice arrived. A response that reports a log mismatch or a newer term is kept.
    pub(crate) fn drop_notice_response(&mut self, term: u64, before: usize) {
        let messages = &mut self.node.raft.msgs;
        if messages.len() > before {
            messages.pop_if(|response| {
                response.get_msg_type() == MessageType::MsgAppendResponse
                    && !response.reject
                    && response.term == term
            });
        }
    }
}
