//! Writes, `sync` and the reads of a connection that asked for linearizable ones have one order, that of their zxids,
//! and it agrees with time (ZooKeeper: linearizable writes; invariant 13).
//!
//! Why that is enough. [`answers`](super::answers) says that the write of zxid z is transaction z, and
//! [`view`](super::view) that a read of zxid z shows the state after transaction z, in the one history there is. So
//! sorted by zxid, reads behind the write they show, the operations are a sequential history that gives every answer
//! there was. It is a linearization if no operation comes before one that had ended when it began: that is judged here.
//! Of a write whose answer was lost nothing need be assumed: it is in the history or is not.

use std::collections::{BTreeMap, VecDeque};

use super::{Verdict, broken};
use crate::Micros;

/// Judges may ask for times up to so long ago.
const KEPT_US: Micros = 15_000_000;

#[derive(Debug, Default)]
pub(crate) struct Order {
    /// The zxids of answered writes, and their clients.
    answered: BTreeMap<i64, usize>,
    /// The largest zxid shown by a write or a strict read that had ended by then, oldest first.
    largest: VecDeque<(Micros, i64)>,
    forgotten: i64,
    pub(crate) judged: u64,
}

impl Order {
    /// The largest zxid that a write or a strict read had shown by `at`.
    pub(crate) fn floor(&self, at: Micros) -> i64 {
        let after = self.largest.partition_point(|&(when, _)| when <= at);
        if after == 0 { self.forgotten } else { self.largest[after - 1].1 }
    }

    /// Whether a client has been told of its write with this zxid.
    pub(crate) fn is_answered(&self, zxid: i64) -> bool {
        self.answered.contains_key(&zxid)
    }

    /// A write is answered that was sent when `floor` was the largest.
    pub(crate) fn wrote(&mut self, client: usize, zxid: i64, floor: i64, now: Micros) -> Verdict {
        self.judged += 1;
        if let Some(other) = self.answered.insert(zxid, client) {
            return broken!(Order, "two writes have zxid {zxid:#x}: of clients {client} and {other}");
        }
        if zxid <= floor {
            return broken!(
                Order,
                "client {client} wrote with zxid {zxid:#x} after {floor:#x} had been shown to somebody"
            );
        }
        self.ended(zxid, now);
        Ok(())
    }

    /// A strict read is answered that was sent when `floor` was the largest.
    pub(crate) fn read(&mut self, client: usize, zxid: i64, floor: i64, now: Micros) -> Verdict {
        self.judged += 1;
        if zxid < floor {
            return broken!(
                Order,
                "client {client}'s sync or linearizable read shows {zxid:#x} although {floor:#x} had been shown before \
                 it was sent"
            );
        }
        self.ended(zxid, now);
        Ok(())
    }

    fn ended(&mut self, zxid: i64, now: Micros) {
        if self.largest.back().is_none_or(|&(_, largest)| largest < zxid) {
            self.largest.push_back((now, zxid));
        }
        while let Some(&(at, zxid)) = self.largest.front()
            && at + KEPT_US < now
            && self.largest.len() > 1
        {
            self.forgotten = zxid;
            self.largest.pop_front();
        }
    }
}
