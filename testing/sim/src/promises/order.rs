//! Writes, `sync` and linearizable reads have a single order, that of their zxids, which is consistent with real time
//! (ZooKeeper: linearizable writes; invariant 13).
//!
//! This suffices for linearizability. [`answers`](super::answers) checks that the write with zxid z is transaction z,
//! and [`view`](super::view) that a read with zxid z shows the state after transaction z. So the operations, sorted by
//! zxid with reads after the write they show, form a sequential history that produces every observed response. That
//! history is a linearization if no operation precedes one that had completed before it began, which is checked here. A
//! write whose response was lost needs no assumption: it is either in the history or not.

use std::collections::{BTreeMap, VecDeque};

use super::{CheckResult, violation};
use crate::Micros;

/// Retention time of the history.
const KEPT_US: Micros = 15_000_000;

#[derive(Debug, Default)]
pub(crate) struct Order {
    /// The zxids of answered writes, and their clients.
    answered: BTreeMap<i64, usize>,
    /// The largest zxid of any write or linearizable read completed by each time, oldest first.
    largest: VecDeque<(Micros, i64)>,
    forgotten: i64,
    pub(crate) checks: u64,
}

impl Order {
    /// Returns the largest zxid of any write or linearizable read completed by `at`.
    pub(crate) fn floor(&self, at: Micros) -> i64 {
        let after = self.largest.partition_point(|&(when, _)| when <= at);
        if after == 0 { self.forgotten } else { self.largest[after - 1].1 }
    }

    /// Returns whether a client has received the response to the write with this zxid.
    pub(crate) fn is_answered(&self, zxid: i64) -> bool {
        self.answered.contains_key(&zxid)
    }

    /// Checks the response to a write. `floor` was the largest completed zxid when it was sent.
    pub(crate) fn wrote(&mut self, client: usize, zxid: i64, floor: i64, now: Micros) -> CheckResult {
        self.checks += 1;
        if let Some(other) = self.answered.insert(zxid, client) {
            return violation!(Order, "two writes have zxid {zxid:#x}: of clients {client} and {other}");
        }
        if zxid <= floor {
            return violation!(
                Order,
                "client {client} wrote with zxid {zxid:#x} after {floor:#x} had been returned to a client"
            );
        }
        self.ended(zxid, now);
        Ok(())
    }

    /// Checks the response to a linearizable read. `floor` was the largest completed zxid when it was sent.
    pub(crate) fn read(&mut self, client: usize, zxid: i64, floor: i64, now: Micros) -> CheckResult {
        self.checks += 1;
        if zxid < floor {
            return violation!(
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
