//! The archived log of a backup holds only committed entries, in order. A restore must not bring back a write that the ensemble
//! has discarded.

use super::history::History;
use super::{CheckResult, violation};

/// An index, with the term and hash of its entry.
type Entry = (u64, (u64, u64));

#[derive(Debug, Default)]
pub(crate) struct Archive {
    end: Option<u64>,
    /// Archived entries that no server has applied yet, each with the server that archived it.
    unconfirmed: Vec<(usize, Entry)>,
    pub(crate) checks: u64,
}

impl Archive {
    /// Returns the index of the last archived entry.
    pub(crate) fn end(&self) -> Option<u64> {
        self.end
    }

    /// Checks an entry that `server` archives after the entry `previous`, while no server knows more than `committed` to be committed.
    pub(crate) fn archived(
        &mut self,
        server: usize,
        previous: u64,
        entry: Entry,
        committed: u64,
    ) -> CheckResult {
        let (id, index) = (server + 1, entry.0);
        if index != previous + 1 {
            return violation!(Archive, "server {id} archives entry {index} after entry {previous}");
        }
        if index > committed {
            return violation!(
                Archive,
                "server {id} archives entry {index}, but the last committed one is {committed}"
            );
        }
        self.end = self.end.max(Some(index));
        self.unconfirmed.push((server, entry));
        Ok(())
    }

    /// Compares the archived entries with those that servers have applied.
    pub(crate) fn compare(&mut self, history: &History) -> CheckResult {
        for (server, (index, entry)) in std::mem::take(&mut self.unconfirmed) {
            match history.entry(index) {
                None => self.unconfirmed.push((server, (index, entry))),
                Some(applied) if applied == entry => self.checks += 1,
                Some((term, _)) => {
                    return violation!(
                        Archive,
                        "server {} has archived entry {index} of term {}, but the committed one has term {term}",
                        server + 1,
                        entry.0
                    );
                }
            }
        }
        Ok(())
    }
}
