//! A log entry that a node has acknowledged is on its disk by then, and survives any crash until a later leader
//! replaces it (invariants 1 and 2; Raft relies on this when it commits).
//!
//! This checker inspects outgoing messages, writes to disks, and their contents at the next start.

use std::collections::BTreeMap;

use super::peer_message::{Kind, PeerMessage};
use super::{CheckResult, violation};

/// Term and hash of an entry.
type EntryId = (u64, u64);

/// A node's log.
#[derive(Debug, Default)]
struct Node {
    /// The last entry covered by a snapshot.
    snapshot: u64,
    /// The entries handed to the disk.
    log: BTreeMap<u64, EntryId>,
    /// The last entry that is on the disk.
    on_disk: u64,
    /// Rounds that wait for the disk: the number, and the last index on the disk after it.
    rounds: Vec<(u64, u64)>,
    /// The newest term that was handed to the disk.
    term: u64,
    /// The last entry that the node has acknowledged.
    told: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Durable {
    nodes: BTreeMap<u64, Node>,
    pub(crate) checks: u64,
}

fn last_of(snapshot: u64, log: &BTreeMap<u64, EntryId>) -> u64 {
    log.last_key_value().map_or(snapshot, |(&index, _)| index.max(snapshot))
}

impl Durable {
    /// Records a round that is handed to the disk: a snapshot from which the log continues, and entries.
    pub(crate) fn handed(
        &mut self,
        node: u64,
        round: u64,
        term: Option<u64>,
        install: Option<u64>,
        entries: impl IntoIterator<Item = (u64, EntryId)>,
    ) {
        let node = self.nodes.entry(node).or_default();
        node.term = node.term.max(term.unwrap_or(0));
        if let Some(index) = install {
            node.log.clear();
            (node.snapshot, node.told, node.on_disk) = (index, node.told.min(index), node.on_disk.min(index));
        }
        let mut is_first = true;
        for (index, entry) in entries {
            if std::mem::take(&mut is_first) {
                // After a crash a replaced entry may be there or not.
                node.log.split_off(&index);
                (node.told, node.on_disk) = (node.told.min(index - 1), node.on_disk.min(index - 1));
            }
            node.log.insert(index, entry);
        }
        let last = last_of(node.snapshot, &node.log);
        // An entry that was replaced while it waited never reaches the disk.
        node.rounds.iter_mut().for_each(|(_, end)| *end = last.min(*end));
        node.rounds.push((round, last));
    }

    /// Records that all rounds up to this one are durable.
    pub(crate) fn on_disk(&mut self, node: u64, round: u64) {
        let node = self.nodes.entry(node).or_default();
        let done = node.rounds.partition_point(|&(number, _)| number <= round);
        if let Some((_, last)) = node.rounds.drain(..done).next_back() {
            node.on_disk = last;
        }
    }

    pub(crate) fn is_on_disk(&self, node: u64, index: u64, entry: EntryId) -> bool {
        self.nodes.get(&node).is_some_and(|node| {
            node.snapshot >= index || (node.on_disk >= index && node.log.get(&index) == Some(&entry))
        })
    }

    pub(crate) fn last_on_disk(&self, node: u64) -> u64 {
        self.nodes.get(&node).map_or(0, |node| node.on_disk)
    }

    /// Checks an outgoing message.
    pub(crate) fn sent(&mut self, message: PeerMessage) -> CheckResult {
        let PeerMessage { kind: Kind::Appended, from, term, index, .. } = message else { return Ok(()) };
        let node = self.nodes.entry(from).or_default();
        // An acknowledgement to an earlier leader may be sent after a later leader has replaced the entry. It cannot
        // commit anything. An entry with enough acknowledgements before the election is in the later leader's log,
        // because one of its voters had acknowledged it.
        if term < node.term {
            return Ok(());
        }
        self.checks += 1;
        if index > node.on_disk {
            return violation!(
                Durable,
                "node {from:x} acknowledges entry {index}, but its disk only has entries up to {}",
                node.on_disk
            );
        }
        node.told = index.max(node.told);
        Ok(())
    }

    /// Checks a commit. `leader` is the first server to know that `index` is committed, so a majority of the voters,
    /// from before or after this iteration, must have it on disk. (`acknowledged` checks the commits of a single
    /// server.)
    pub(crate) fn committed(&mut self, leader: u64, index: u64, voters: [&[u64]; 2]) -> CheckResult {
        let Some(entry) = self.nodes.get(&leader).and_then(|node| node.log.get(&index)) else {
            return Ok(());
        };
        self.checks += 1;
        let has_it = |node: &&u64| self.is_on_disk(**node, index, *entry);
        let is_enough =
            |voters: &[u64]| voters.len() == 1 || voters.iter().filter(has_it).count() > voters.len() / 2;
        if voters.iter().any(|voters| is_enough(voters)) {
            return Ok(());
        }
        violation!(
            Durable,
            "node {leader:x} commits entry {index}, which no majority of {voters:x?} has on its disk"
        )
    }

    /// Checks and records the data recovered at a start: the last entry of the snapshot, and the log.
    pub(crate) fn restarted(
        &mut self,
        node: u64,
        snapshot: u64,
        log: &BTreeMap<u64, EntryId>,
    ) -> CheckResult {
        self.checks += 1;
        let verdict = self.are_kept(node, snapshot, log);
        let known = self.nodes.entry(node).or_default();
        *known = Node {
            snapshot,
            log: log.clone(),
            on_disk: last_of(snapshot, log),
            rounds: Vec::new(),
            term: known.term,
            told: known.told,
        };
        verdict
    }

    /// Checks that this snapshot and log contain all entries that the node has acknowledged.
    pub(crate) fn are_kept(&self, node: u64, snapshot: u64, log: &BTreeMap<u64, EntryId>) -> CheckResult {
        let Some(known) = self.nodes.get(&node) else { return Ok(()) };
        let told = known.log.range(snapshot + 1..).take_while(|&(&index, _)| index <= known.told);
        let missing = told.into_iter().find(|&(index, entry)| log.get(index) != Some(entry));
        let last = last_of(snapshot, log);
        match missing {
            Some((index, _)) => violation!(
                Durable,
                "node {node:x} starts without entry {index}, but has acknowledged entries up to {}",
                known.told
            ),
            None if last < known.told => violation!(
                Durable,
                "node {node:x} starts with a log up to {last}, but has acknowledged entries up to {}",
                known.told
            ),
            None => Ok(()),
        }
    }

    /// A node has lost its disk, so nothing is expected of it.
    pub(crate) fn forget(&mut self, node: u64) {
        self.nodes.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: u64 = 1;

    fn says(durable: &mut Durable, index: u64) -> CheckResult {
        durable.sent(PeerMessage { kind: Kind::Appended, to: 2, from: NODE, term: 3, index })
    }

    fn log(entries: std::ops::RangeInclusive<u64>, term: u64) -> BTreeMap<u64, EntryId> {
        entries.map(|index| (index, (term, 0))).collect()
    }

    #[test]
    fn only_durable_entries_are_acknowledged() {
        let mut durable = Durable::default();
        durable.handed(NODE, 1, None, None, log(1..=3, 3));
        assert!(says(&mut durable, 1).is_err());
        durable.handed(NODE, 2, None, None, log(4..=5, 3));
        durable.on_disk(NODE, 1);
        says(&mut durable, 3).unwrap();
        assert!(says(&mut durable, 4).is_err());
        durable.on_disk(NODE, 2);
        says(&mut durable, 5).unwrap();
    }

    #[test]
    fn answers_to_an_earlier_leader_may_come_late() {
        let mut durable = Durable::default();
        durable.handed(NODE, 1, Some(4), None, log(1..=2, 3));
        says(&mut durable, 5).unwrap();
        let of_now = PeerMessage { kind: Kind::Appended, to: 2, from: NODE, term: 4, index: 2 };
        assert!(durable.sent(of_now).is_err());
    }

    #[test]
    fn committed_entries_are_on_the_disks_of_a_majority() {
        let mut durable = Durable::default();
        for node in 1..=3 {
            durable.handed(node, 1, None, None, log(1..=2, 3));
        }
        let voters = [&[1, 2, 3][..]; 2];
        durable.on_disk(2, 1);
        assert!(durable.committed(1, 2, voters).is_err(), "the leader itself has it not");
        durable.on_disk(1, 1);
        durable.committed(1, 2, voters).unwrap();
        durable.committed(1, 2, [&[1, 3], &[1, 2]]).unwrap();
        assert!(durable.committed(1, 2, [&[1, 3], &[1, 3]]).is_err());
    }

    #[test]
    fn acknowledged_entries_survive_a_crash() {
        let mut durable = Durable::default();
        durable.handed(NODE, 1, None, None, log(1..=5, 3));
        durable.on_disk(NODE, 1);
        says(&mut durable, 4).unwrap();
        durable.restarted(NODE, 0, &log(1..=4, 3)).unwrap();
        durable.restarted(NODE, 2, &log(3..=4, 3)).unwrap();
        assert!(durable.restarted(NODE, 0, &log(1..=3, 3)).is_err());
        durable.forget(NODE);
        durable.restarted(NODE, 0, &log(1..=3, 3)).unwrap();
    }

    #[test]
    fn replaced_entries_may_be_lost() {
        let mut durable = Durable::default();
        durable.handed(NODE, 1, None, None, log(1..=5, 3));
        durable.on_disk(NODE, 1);
        says(&mut durable, 5).unwrap();
        durable.handed(NODE, 2, None, None, log(3..=3, 4));
        assert!(says(&mut durable, 3).is_err());
        let mut after = log(1..=2, 3);
        durable.restarted(NODE, 0, &after).unwrap();
        after.extend(log(3..=3, 4));
        durable.restarted(NODE, 0, &after).unwrap();
        durable.handed(NODE, 1, None, Some(20), []);
        durable.restarted(NODE, 20, &BTreeMap::new()).unwrap();
    }
}
