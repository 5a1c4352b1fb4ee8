//! All servers apply the same entries and have the same state after them, and each term has at most one leader
//! (invariant 4; raft's election safety and state machine safety).

use std::collections::BTreeMap;

use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct History {
    /// Term and hash of each entry, by index, as the first server to apply it had it.
    entries: BTreeMap<u64, (u64, u64)>,
    /// Agreement digest after each entry, and the first server to report it.
    digests: BTreeMap<u64, (u64, usize)>,
    /// The hash of each entry that was handed to a disk, by index and term.
    written: BTreeMap<(u64, u64), u64>,
    leaders: BTreeMap<u64, usize>,
    pub(crate) checks: u64,
    pub(crate) comparisons: u64,
}

impl History {
    /// Checks an entry that `server` hands to its disk. A leader creates one entry per index in its term, and all other
    /// servers copy it (Raft: log matching).
    pub(crate) fn written(&mut self, server: usize, index: u64, (term, hash): (u64, u64)) -> CheckResult {
        if *self.written.entry((index, term)).or_insert(hash) == hash {
            return Ok(());
        }
        violation!(
            History,
            "server {} writes another entry {index} of term {term} than there was",
            server + 1
        )
    }

    pub(crate) fn applied(&mut self, server: usize, index: u64, entry: (u64, u64)) -> CheckResult {
        let first = *self.entries.entry(index).or_insert(entry);
        self.checks += 1;
        if first != entry {
            return violation!(
                History,
                "server {} has applied entry {index} of term {}, another one has applied one of term {}",
                server + 1,
                entry.0,
                first.0
            );
        }
        Ok(())
    }

    /// Compares the digest of `server` after an entry with that of the other servers.
    pub(crate) fn digest(&mut self, server: usize, index: u64, digest: u64) -> CheckResult {
        let &mut (first, who) = self.digests.entry(index).or_insert((digest, server));
        self.comparisons += u64::from(who != server);
        if first != digest {
            return violation!(
                Agreement,
                "after entry {index} server {} has another state than server {}",
                server + 1,
                who + 1
            );
        }
        Ok(())
    }

    pub(crate) fn leads(&mut self, server: usize, term: u64) -> CheckResult {
        match *self.leaders.entry(term).or_insert(server) {
            first if first == server => Ok(()),
            first => violation!(History, "servers {} and {} both lead in term {term}", first + 1, server + 1),
        }
    }

    /// Returns the term and hash of an entry, if a server has applied it.
    pub(crate) fn entry(&self, index: u64) -> Option<(u64, u64)> {
        self.entries.get(&index).copied()
    }

    /// The entries applied after `index`.
    pub(crate) fn entries_after(&self, index: u64) -> impl Iterator<Item = (u64, (u64, u64))> {
        self.entries.range(index + 1..).map(|(&index, &entry)| (index, entry))
    }

    /// Returns the number of entries applied on any server.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }
}
