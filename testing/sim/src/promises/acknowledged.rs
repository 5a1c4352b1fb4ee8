//! Acknowledged entries survive. A new leader has every entry that any server has applied (invariant 1; raft calls it
//! leader completeness).

use std::collections::BTreeMap;

use super::history::History;
use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Acknowledged {
    /// The last term with a leader.
    term: u64,
    /// Largest zxid in a response to a write.
    zxid: i64,
    pub(crate) checks: u64,
}

impl Acknowledged {
    /// Records the response to a write.
    pub(crate) fn answered(&mut self, zxid: i64) {
        self.zxid = self.zxid.max(zxid);
    }

    /// Checks the log of `server`, the leader in `term`. Its applied entries are followed by `log`, which holds the
    /// term and hash of each entry.
    pub(crate) fn leads(
        &mut self,
        server: usize,
        term: u64,
        applied: u64,
        log: &BTreeMap<u64, (u64, u64)>,
        history: &History,
    ) -> CheckResult {
        if term <= self.term {
            return Ok(());
        }
        self.term = term;
        self.checks += 1;
        let missing = history.entries_after(applied).find(|(index, entry)| log.get(index) != Some(entry));
        match missing {
            Some((index, _)) => violation!(
                Acknowledged,
                "server {} leads in term {term} without entry {index}, which was applied",
                server + 1
            ),
            None => Ok(()),
        }
    }

    /// Checks that the final `zxid` of all servers covers every acknowledged write.
    pub(crate) fn finish(&self, zxid: i64) -> CheckResult {
        if self.zxid > zxid {
            return violation!(
                Acknowledged,
                "a write was answered with zxid {:#x}, but the final zxid is {zxid:#x}",
                self.zxid
            );
        }
        Ok(())
    }
}
