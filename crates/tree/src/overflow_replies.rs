//! The replies to unacknowledged writes that are too long for their session's [in-doubt record](crate::in_doubt).
//!
//! Every server keeps them for a while, so that a proxy can recover them (decision 19). They are not replicated state.

use std::collections::BTreeMap;

use ostler_types::Zxid;

use crate::in_doubt::WriteOutcome;
use crate::state::State;

/// A reply is dropped after this many calls of [`OverflowReplies::age`], which outlasts the usual session timeouts.
const MAX_AGE: u64 = 40;
/// Approximate memory of an entry without its reply, in bytes.
const ENTRY_BYTES: usize = 96;

#[derive(Default)]
pub(crate) struct OverflowReplies {
    /// Each reply with the value of `age` at its arrival.
    by_zxid: BTreeMap<Zxid, (Box<[u8]>, u64)>,
    bytes: usize,
    age: u64,
}

impl OverflowReplies {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_zxid.is_empty()
    }

    /// Adds a reply. Above `limit` bytes the oldest are dropped, but never the last one.
    pub(crate) fn insert(&mut self, zxid: Zxid, reply: Box<[u8]>, limit: usize) {
        self.remove(zxid);
        self.bytes += ENTRY_BYTES + reply.len();
        self.by_zxid.insert(zxid, (reply, self.age));
        while self.bytes > limit
            && self.by_zxid.len() > 1
            && let Some((&oldest, _)) = self.by_zxid.first_key_value()
        {
            self.remove(oldest);
        }
    }

    pub(crate) fn remove(&mut self, zxid: Zxid) {
        if let Some((reply, _)) = self.by_zxid.remove(&zxid) {
            self.bytes -= ENTRY_BYTES + reply.len();
        }
    }

    pub(crate) fn age(&mut self) {
        self.age += 1;
        let expired = self.by_zxid.extract_if(.., |_, (_, added)| self.age - *added > MAX_AGE);
        self.bytes -= expired.map(|(_, (reply, _))| ENTRY_BYTES + reply.len()).sum::<usize>();
    }
}

impl State {
    /// The body of the reply to a write in an in-doubt record, if this server still has it.
    pub fn reply_of<'s>(&'s self, outcome: &'s WriteOutcome) -> Option<&'s [u8]> {
        outcome.reply.as_deref().or_else(|| Some(&*self.overflow_replies.by_zxid.get(&outcome.zxid)?.0))
    }

    /// The total length of unacknowledged replies that one session can expect [`reply_of`](Self::reply_of) to return.
    pub fn reply_window(&self) -> usize {
        crate::in_doubt::MAX_REPLY_BYTES.max(self.change_log.limits.pinned_bytes / 8)
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::{Generation, Sequence, WriteId, Xid};

    use super::*;
    use crate::HistoryLimits;
    use crate::test_writer::Writer;

    /// Records a write, and returns the lengths of the replies that the server has for the session's record.
    fn remember(
        state: &mut State,
        number: i32,
        unanswered: usize,
        error: i32,
        len: usize,
    ) -> Vec<Option<usize>> {
        let (session, _) = state.sessions().next().unwrap();
        let (xid, reply) = (Xid::telling(number, unanswered), Some(vec![0; len].into()));
        let id = WriteId { session, generation: Generation(1), sequence: Sequence(1) };
        state.remember(id, WriteOutcome { xid, zxid: Zxid(number.into()), error, reply });
        let record = state.session(session).unwrap().in_doubt.as_ref().unwrap();
        record.outcomes().map(|outcome| state.reply_of(outcome).map(<[u8]>::len)).collect()
    }

    #[test]
    fn replies_last_until_they_are_acknowledged_or_old() {
        let state = &mut Writer::new().state;
        remember(state, 1, 0, -101, 2_000);
        remember(state, 2, 1, 0, 60_000);
        assert_eq!(remember(state, 3, 2, 0, 200_000), [2_000, 60_000, 200_000].map(Some));
        assert_eq!(remember(state, 4, 1, 0, 68), [200_000, 68].map(Some));
        assert_eq!(state.overflow_replies.bytes, ENTRY_BYTES + 200_000);
        (0..=MAX_AGE).for_each(|_| state.age_unacknowledged());
        assert_eq!((state.has_unacknowledged(), state.overflow_replies.bytes), (false, 0));
    }

    #[test]
    fn beyond_the_limit_the_oldest_are_dropped_but_a_single_reply_always_fits() {
        let state = &mut Writer::new().state;
        state.set_history_limits(HistoryLimits { pinned_bytes: 150_000, ..HistoryLimits::default() });
        remember(state, 1, 0, 0, 100_000);
        assert_eq!(remember(state, 2, 1, 0, 100_000), [None, Some(100_000)]);
        assert_eq!(remember(state, 3, 2, 0, 900_000), [None, None, Some(900_000)]);
    }
}
