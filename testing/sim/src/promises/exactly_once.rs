//! Each request is applied at most once, across all changes of leaders and links, and an answered one exactly once
//! (invariants 6 and 6a). Requests carry tags, which distinguish a request applied twice from two requests.

use std::collections::{BTreeMap, BTreeSet};

use super::{CheckResult, violation};
use crate::client::RequestTag;

#[derive(Debug, Default)]
pub(crate) struct ExactlyOnce {
    applied: BTreeMap<RequestTag, i64>,
    /// Requests that no server may accept.
    refused: BTreeSet<RequestTag>,
    pub(crate) checks: u64,
    /// Writes that were in the log twice.
    pub(crate) duplicates: u64,
}

impl ExactlyOnce {
    /// Checks a request that appears in the history.
    pub(crate) fn applied(&mut self, mark: RequestTag, zxid: i64) -> CheckResult {
        self.checks += 1;
        if self.refused.contains(&mark) {
            return violation!(
                ExactlyOnce,
                "request {mark:?} had to be refused and is applied with {zxid:#x}"
            );
        }
        match self.applied.insert(mark, zxid) {
            Some(first) => violation!(
                ExactlyOnce,
                "request {mark:?} is applied with zxid {first:#x} and again with {zxid:#x}"
            ),
            None => Ok(()),
        }
    }

    /// Returns the zxid of a request, if it is in the history.
    pub(crate) fn transaction(&self, mark: RequestTag) -> Option<i64> {
        self.applied.get(&mark).copied()
    }

    /// The applied writes that the same connection or Rust client submitted after `mark`, with their transactions.
    pub(crate) fn applied_after(&self, mark: RequestTag) -> impl Iterator<Item = (RequestTag, i64)> {
        self.applied.range(mark..RequestTag { number: u32::MAX, ..mark }).map(|(&mark, &zxid)| (mark, zxid))
    }

    /// Records a request that servers must refuse.
    pub(crate) fn must_be_refused(&mut self, mark: RequestTag) {
        self.refused.insert(mark);
    }

    /// Checks a request in doubt that a server reports as never applied.
    pub(crate) fn reported_void(&mut self, mark: RequestTag) -> CheckResult {
        self.checks += 1;
        self.refused.insert(mark);
        match self.applied.get(&mark) {
            Some(zxid) => {
                violation!(
                    ExactlyOnce,
                    "request {mark:?} is reported as not applied but was applied with {zxid:#x}"
                )
            }
            None => Ok(()),
        }
    }

    /// Checks a successful response.
    pub(crate) fn answered(&self, mark: RequestTag, zxid: i64) -> CheckResult {
        if self.applied.get(&mark) == Some(&zxid) {
            Ok(())
        } else {
            violation!(
                ExactlyOnce,
                "request {mark:?} is answered with zxid {zxid:#x}, and was not applied there"
            )
        }
    }
}
