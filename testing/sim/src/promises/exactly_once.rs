//! Each request is applied at most once, through all changes of leaders and links, and an answered one exactly
//! once (invariants 6 and 6a). Requests carry marks, so that two applications are told apart from two requests.

use std::collections::{BTreeMap, BTreeSet};

use super::{Verdict, broken};
use crate::client::Mark;

#[derive(Debug, Default)]
pub(crate) struct ExactlyOnce {
    applied: BTreeMap<Mark, i64>,
    /// Requests that no server may let in.
    refused: BTreeSet<Mark>,
    pub(crate) judged: u64,
    /// Writes that were in the log twice.
    pub(crate) duplicates: u64,
}

impl ExactlyOnce {
    /// A request is in the history.
    pub(crate) fn applied(&mut self, mark: Mark, zxid: i64) -> Verdict {
        self.judged += 1;
        if self.refused.contains(&mark) {
            return broken!(ExactlyOnce, "request {mark:?} had to be refused and is applied with {zxid:#x}");
        }
        match self.applied.insert(mark, zxid) {
            Some(first) => broken!(
                ExactlyOnce,
                "request {mark:?} is applied with zxid {first:#x} and again with {zxid:#x}"
            ),
            None => Ok(()),
        }
    }

    /// Which transaction a request is, if it is in the history.
    pub(crate) fn transaction(&self, mark: Mark) -> Option<i64> {
        self.applied.get(&mark).copied()
    }

    /// The applied writes that the same connection or Rust client submitted after `mark`, with their transactions.
    pub(crate) fn applied_after(&self, mark: Mark) -> impl Iterator<Item = (Mark, i64)> {
        self.applied.range(mark..Mark { number: u32::MAX, ..mark }).map(|(&mark, &zxid)| (mark, zxid))
    }

    /// A request is sent that has to be refused.
    pub(crate) fn must_be_refused(&mut self, mark: Mark) {
        self.refused.insert(mark);
    }

    /// A client that has lost the answer to a request is told that it never happens.
    pub(crate) fn told_void(&mut self, mark: Mark) -> Verdict {
        self.judged += 1;
        self.refused.insert(mark);
        match self.applied.get(&mark) {
            Some(zxid) => {
                broken!(ExactlyOnce, "request {mark:?} is told to be void and was applied with {zxid:#x}")
            }
            None => Ok(()),
        }
    }

    /// A request is answered with success.
    pub(crate) fn answered(&self, mark: Mark, zxid: i64) -> Verdict {
        if self.applied.get(&mark) == Some(&zxid) {
            Ok(())
        } else {
            broken!(
                ExactlyOnce,
                "request {mark:?} is answered with zxid {zxid:#x}, and was not applied there"
            )
        }
    }
}
