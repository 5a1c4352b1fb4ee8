//! The in-doubt record of a session (5d): the outcomes of its newest writes, for a client that has lost its connection
//! before the replies came.
//!
//! Only sessions whose clients request it have a record. Each of their writes carries the number of earlier writes that
//! are still unanswered, and older outcomes are dropped. The record therefore contains every applied write whose
//! outcome the client has not received. Any other unanswered write was not applied.

use std::collections::VecDeque;

use ostler_types::{Generation, Xid, Zxid};

use crate::digest;

/// Maximum bytes of replies in one record. Beyond it the oldest replies are dropped and only their outcomes are kept.
pub(crate) const MAX_REPLY_BYTES: usize = 64 << 10;
/// Maximum bytes of the reply to a failed write. A failed multi has an error for each of its operations.
const MAX_FAILURE_BYTES: usize = 1 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteOutcome {
    /// The xid assigned by the client.
    pub xid: Xid,
    /// The write's zxid.
    pub zxid: Zxid,
    /// ZooKeeper's error code, 0 if it was carried out. For a failed multi the code of the operation that failed.
    pub error: i32,
    /// The reply's body, as the client would have got it; absent if the record was too large to keep it.
    pub reply: Option<Box<[u8]>>,
}

impl WriteOutcome {
    fn reply_bytes(&self) -> usize {
        self.reply.as_ref().map_or(0, |reply| reply.len())
    }
}

/// The recorded outcomes of a session's most recent writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InDoubt {
    generation: Generation,
    /// Oldest first; at most [`Xid::MOST_UNANSWERED`] and the newest.
    outcomes: VecDeque<WriteOutcome>,
    reply_bytes: usize,
    /// Sum of the outcomes' digests.
    sum: u64,
}

impl InDoubt {
    /// An empty record of writes of `generation`.
    pub(crate) fn new(generation: Generation) -> InDoubt {
        InDoubt { generation, outcomes: VecDeque::new(), reply_bytes: 0, sum: 0 }
    }

    /// The generation of all writes in the record.
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// The outcomes, oldest first.
    pub fn outcomes(&self) -> impl ExactSizeIterator<Item = &WriteOutcome> {
        self.outcomes.iter()
    }

    /// Adds the newest write, and drops the outcomes that the client has acknowledged.
    ///
    /// `overflow` gets each reply that the record cannot keep, and `None` when its write is acknowledged.
    pub(crate) fn push(
        &mut self,
        mut outcome: WriteOutcome,
        mut overflow: impl FnMut(Zxid, Option<Box<[u8]>>),
    ) {
        while self.outcomes.len() > outcome.xid.unanswered() {
            let Some(answered) = self.outcomes.pop_front() else { break };
            self.sum = self.sum.wrapping_sub(digest::of_outcome(&answered));
            self.reply_bytes -= answered.reply_bytes();
            if answered.reply.is_none() {
                overflow(answered.zxid, None);
            }
        }
        if outcome.error != 0 && outcome.reply_bytes() > MAX_FAILURE_BYTES {
            overflow(outcome.zxid, outcome.reply.take());
        }
        self.sum = self.sum.wrapping_add(digest::of_outcome(&outcome));
        self.reply_bytes += outcome.reply_bytes();
        self.outcomes.push_back(outcome);
        debug_assert!(self.outcomes.len() <= Xid::MOST_UNANSWERED + 1, "the in-doubt record is bounded (5d)");
        if self.reply_bytes <= MAX_REPLY_BYTES {
            return;
        }
        // Replies are dropped before outcomes: clients need to know first of all whether a write was applied.
        for outcome in self.outcomes.iter_mut().filter(|outcome| outcome.reply_bytes() > 0) {
            self.sum = self.sum.wrapping_sub(digest::of_outcome(outcome));
            self.reply_bytes -= outcome.reply_bytes();
            overflow(outcome.zxid, outcome.reply.take());
            self.sum = self.sum.wrapping_add(digest::of_outcome(outcome));
            if self.reply_bytes <= MAX_REPLY_BYTES {
                return;
            }
        }
    }

    /// Adds an outcome from a snapshot. Returns false if it is invalid, that is, if `push` would have to drop anything.
    pub(crate) fn restore(&mut self, outcome: WriteOutcome) -> bool {
        self.sum = self.sum.wrapping_add(digest::of_outcome(&outcome));
        self.reply_bytes += outcome.reply_bytes();
        self.outcomes.push_back(outcome);
        self.outcomes.len() <= Xid::MOST_UNANSWERED + 1 && self.reply_bytes <= MAX_REPLY_BYTES
    }

    /// Returns the digest of the whole record.
    pub(crate) fn digest(&self) -> u64 {
        digest::of_in_doubt(self.generation, self.sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(number: i32, unanswered: usize, reply: usize) -> WriteOutcome {
        let reply = Some(vec![number as u8; reply].into());
        WriteOutcome { xid: Xid::telling(number, unanswered), zxid: Zxid(number.into()), error: 0, reply }
    }

    fn zxids(record: &InDoubt) -> Vec<i64> {
        record.outcomes().map(|outcome| outcome.zxid.0).collect()
    }

    /// Makes a copy from its parts, as a snapshot does.
    fn copy(record: &InDoubt) -> InDoubt {
        let mut copy = InDoubt::new(record.generation());
        assert!(record.outcomes().all(|outcome| copy.restore(outcome.clone())));
        copy
    }

    #[test]
    fn acknowledged_outcomes_are_dropped() {
        let mut record = InDoubt::new(Generation(1));
        for (number, unanswered, expected) in [
            (1, 0, &[1][..]),
            (2, 1, &[1, 2]),
            (3, 2, &[1, 2, 3]),
            // The replies to 1 and 2 had arrived.
            (4, 1, &[3, 4]),
            (5, 0, &[5]),
            // Some of those before it were refused without a transaction.
            (9, 4, &[5, 9]),
        ] {
            record.push(outcome(number, unanswered, 3), |_, _| {});
            assert_eq!(zxids(&record), expected);
            assert_eq!(copy(&record), record);
        }
    }

    #[test]
    fn the_oldest_replies_are_dropped_but_outcomes_are_kept() {
        let mut record = InDoubt::new(Generation(1));
        for number in 0..4 {
            record.push(outcome(number, number as usize, MAX_REPLY_BYTES / 3), |_, _| {});
        }
        let kept = |record: &InDoubt| -> Vec<bool> {
            record.outcomes().map(|outcome| outcome.reply.is_some()).collect()
        };
        assert_eq!(kept(&record), [false, true, true, true]);
        record.push(outcome(4, 4, MAX_REPLY_BYTES + 1), |_, _| {});
        assert_eq!(kept(&record), [false; 5]);
        assert_eq!(zxids(&record), [0, 1, 2, 3, 4]);
        assert_eq!(copy(&record), record);
        record.push(outcome(5, 0, 0), |_, _| {});
        assert_eq!((kept(&record), record.reply_bytes), (vec![true], 0));
    }

    #[test]
    fn the_record_is_bounded_by_the_count_in_an_xid() {
        let mut record = InDoubt::new(Generation(1));
        for number in 0..3_000 {
            record.push(outcome(number, number as usize, 0), |_, _| {});
        }
        assert_eq!(record.outcomes().len(), Xid::MOST_UNANSWERED + 1);
        assert_eq!(copy(&record), record);
        assert!(!copy(&record).restore(outcome(0, 0, 0)), "one too many");
    }

    #[test]
    fn an_empty_reply_stays_when_others_go() {
        let mut record = InDoubt::new(Generation(1));
        record.push(outcome(0, 0, 0), |_, _| {});
        record.push(outcome(1, 1, MAX_REPLY_BYTES + 1), |_, _| {});
        assert_eq!(
            record.outcomes().map(|outcome| outcome.reply.is_some()).collect::<Vec<_>>(),
            [true, false]
        );
    }
}
