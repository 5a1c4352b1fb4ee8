//! An entry is on the disks of a majority of the voters before any server applies it (invariant 1). That server's own disk need
//! not be among them. The checkers of responses accept only the results of applied entries, so this covers clients too.

use super::{CheckResult, violation};

#[derive(Debug, Default)]
pub(crate) struct Majority {
    /// The last entry that any server has applied.
    applied: u64,
    /// Replaced sets of voters, each with the last entry that it may have committed.
    former: Vec<(Vec<u64>, u64)>,
    pub(crate) checks: u64,
}

impl Majority {
    /// Records that a server whose log ends at `last` has replaced these voters. A change takes effect when it is applied, so
    /// they may have committed entries that follow it.
    pub(crate) fn replaced(&mut self, voters: &[u64], last: u64) {
        self.former.push((voters.to_vec(), last));
    }

    /// Checks an entry, if no server has applied it before. `has_it` tells whether a node has it on disk.
    pub(crate) fn applied(
        &mut self,
        server: usize,
        index: u64,
        voters: &[u64],
        has_it: impl Fn(u64) -> bool,
    ) -> CheckResult {
        if index <= self.applied {
            return Ok(());
        }
        self.applied = index;
        self.checks += 1;
        self.former.retain(|&(_, last)| last >= index);
        let is_enough =
            |voters: &[u64]| voters.iter().filter(|&&node| has_it(node)).count() > voters.len() / 2;
        if is_enough(voters) || self.former.iter().any(|(voters, _)| is_enough(voters)) {
            return Ok(());
        }
        violation!(
            Majority,
            "server {} applies entry {index}, which no majority of {voters:x?} has on its disk",
            server + 1
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_voters_count_only_for_the_entries_of_their_time() {
        let mut majority = Majority::default();
        assert!(majority.applied(0, 5, &[1, 2, 3], |node| node == 1).is_err());
        majority.applied(0, 6, &[1, 2, 3], |node| node != 1).unwrap();
        majority.replaced(&[1, 2, 3], 7);
        majority.applied(0, 7, &[1, 2, 3, 4], |node| node < 3).unwrap();
        assert!(majority.applied(0, 8, &[1, 2, 3, 4], |node| node < 3).is_err());
    }
}
