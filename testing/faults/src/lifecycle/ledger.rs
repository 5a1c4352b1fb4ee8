//! The record of all writes, and of the losses that the operator has accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use super::check::Check;
use super::clients::Paths;
use crate::trees::Tree;
use crate::workload::{lock, set};
use crate::{Failure, Result};

/// Each lab has one era. Their numbers follow this one, which production does not reach.
const LAB_ERAS: u32 = 1_000;

#[derive(Clone, Default)]
pub struct SharedLedger(Arc<Mutex<Ledger>>);

impl SharedLedger {
    pub fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().expect("lock poisoned")
    }
}

/// Times are nanoseconds on the timeline.
#[derive(Default)]
pub struct Ledger {
    /// The current era. Each restore of a backup starts one, with its own znodes, because it reverts versions and tokens.
    pub era: u32,
    eras: BTreeMap<u32, Era>,
    /// The number of labs so far. It rises after the data for a lab has been copied.
    pub labs: u32,
    /// The hosts whose clients belong to the lab.
    pub lab_hosts: Vec<u8>,
    /// Hosts whose clients must start no turn, and those whose clients are in one.
    pub resting: Vec<u8>,
    pub busy: BTreeSet<u8>,
    /// Bytes of data in each znode that the clients create.
    pub value_size: usize,
    /// Znodes that were created on standalone servers, and that the operator has not discarded.
    pub standalone_writes: BTreeSet<String>,
    /// The invocation of the last acknowledged create, by host.
    last_write: BTreeMap<u8, u64>,
    /// The first violation that is evident without the final tree.
    pub violation: Option<String>,
}

#[derive(Default)]
struct Era {
    creates: Vec<set::Request>,
    lock_writes: Vec<lock::Write>,
    /// The host that has acknowledged each version of a counter.
    versions: BTreeMap<i32, u8>,
    /// Writes that were acknowledged after this time may be lost.
    backup: Option<u64>,
}

impl Ledger {
    pub fn era_of(&self, host: u8) -> u32 {
        if self.lab_hosts.contains(&host) { LAB_ERAS + self.labs } else { self.era }
    }

    /// Records an increment of the counter. Two leaders repeat a version long before a session expires and frees the lock.
    pub fn record_version(&mut self, era: u32, host: u8, version: i32) {
        if let Some(other) = self.eras.entry(era).or_default().versions.insert(version, host) {
            let path = Paths::of(era).set;
            let details =
                format!("hosts {other} and {host} have both acknowledged version {version} of {path}");
            self.violation.get_or_insert(Check::Leaders.violation(details));
        }
    }

    /// Records a create, with the time of its acknowledgement if there was one.
    pub fn record_create(
        &mut self,
        era: u32,
        host: u8,
        element: String,
        invoked: u64,
        returned: Option<u64>,
    ) {
        if returned.is_some() {
            self.last_write.insert(host, invoked);
        }
        let returned = returned.map(|at| (at, true));
        let create = set::Request::Change { element, input: set::Input::Add, invoked, returned };
        self.eras.entry(era).or_default().creates.push(create);
    }

    /// Records a write under the lock. Two leaders may never converge, so their symptom is detected here already.
    pub fn record_lock_write(&mut self, era: u32, write: lock::Write) {
        let history = &mut self.eras.entry(era).or_default().lock_writes;
        if let Some((_, version)) = write.returned
            && let Some(other) = history.iter().find(|other| other.returned.is_some_and(|it| it.1 == version))
        {
            let details = format!(
                "version {version} of its resource was written by {} and by {}",
                other.value, write.value
            );
            self.violation.get_or_insert(Check::Lock.violation(details));
        }
        history.push(write);
    }

    /// Whether a write that was sent after `time` has been acknowledged, by `host` or by any production server.
    pub fn has_write_since(&self, time: u64, host: Option<u8>) -> bool {
        let counts = |id| host.map_or(!self.lab_hosts.contains(&id), |host| host == id);
        self.last_write.iter().any(|(&id, &invoked)| invoked > time && counts(id))
    }

    /// Accepts the loss of the writes that were acknowledged after a backup began, and starts a new era.
    pub fn revert_to(&mut self, backup: u64) {
        for era in 0..=self.era {
            let kept = self.eras.entry(era).or_default().backup.get_or_insert(backup);
            *kept = backup.min(*kept);
        }
        self.era += 1;
    }

    /// Returns the numbers of acknowledged creates and writes under the lock.
    pub fn counts(&self) -> (usize, usize) {
        let creates = self.eras.values().flat_map(|era| &era.creates);
        let lock_writes = self.eras.values().flat_map(|era| &era.lock_writes);
        (
            creates.filter(|create| matches!(create, set::Request::Change { returned: Some(_), .. })).count(),
            lock_writes.filter(|write| write.returned.is_some()).count(),
        )
    }

    /// Checks production's writes against the final tree.
    pub fn check(&self, tree: &Tree) -> Result<()> {
        if let Some(violation) = &self.violation {
            return Err(Failure::Broken(violation.clone()));
        }
        if let Some(path) = self.standalone_writes.iter().find(|path| !tree.contains_key(*path)) {
            return Err(Check::Writes.broken(format!("{path} is missing, and no message said to discard it")));
        }
        self.eras.range(..LAB_ERAS).try_for_each(|(&number, era)| era.check(tree, &Paths::of(number)))
    }

    /// Checks the writes of the last lab against its final tree.
    pub fn check_lab(&self, tree: &Tree) -> Result<()> {
        let number = LAB_ERAS + self.labs;
        self.eras.get(&number).map_or(Ok(()), |era| era.check(tree, &Paths::of(number)))
    }
}

impl Era {
    fn check(&self, tree: &Tree, paths: &Paths) -> Result<()> {
        // A restore may lose writes, but does not excuse two holders before it.
        if let Some(violation) = lock::check_order(&self.lock_writes).violations.first() {
            return Err(Check::Lock.broken(violation));
        }
        let is_durable = |at: u64| self.backup.is_none_or(|backup| at < backup);
        let (mut creates, mut lock_writes) = (self.creates.clone(), self.lock_writes.clone());
        for create in &mut creates {
            if let set::Request::Change { returned, .. } = create {
                returned.take_if(|(at, _)| !is_durable(*at));
            }
        }
        for write in &mut lock_writes {
            write.returned.take_if(|(at, _)| !is_durable(*at));
        }
        if let Some(violation) = set::check_history(&creates, tree, &paths.set).violations.first() {
            return Err(Check::Writes.broken(violation));
        }
        let locks = lock::check_history(&lock_writes, tree, &paths.lock);
        // Without an acknowledged write, the resource need not exist.
        match locks.violations.first().filter(|_| locks.checked > 0) {
            Some(violation) => Err(Check::Lock.broken(violation)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(elements: &[&str]) -> Tree {
        let path = |element| format!("{}/{element}", Paths::of(0).set);
        elements.iter().map(|element| (path(element), Default::default())).collect()
    }

    #[test]
    fn a_restore_may_lose_only_the_writes_after_its_backup() {
        let mut ledger = Ledger::default();
        ledger.record_create(0, 1, "before".into(), 1, Some(2));
        ledger.record_create(0, 1, "after".into(), 4, Some(6));
        assert!(ledger.check(&tree(&["before"])).is_err());
        ledger.revert_to(5);
        assert!(ledger.check(&tree(&["before"])).is_ok());
        assert!(ledger.check(&tree(&["after"])).is_err());
    }

    #[test]
    fn a_restore_does_not_hide_two_holders() {
        let mut ledger = Ledger::default();
        for (token, version) in [(2, 1), (1, 2)] {
            ledger.record_lock_write(
                0,
                lock::Write { token, value: String::new(), invoked: 6, returned: Some((7, version)) },
            );
        }
        ledger.revert_to(5);
        assert!(ledger.check(&tree(&[])).unwrap_err().to_string().contains("a token after a higher one"));
    }

    #[test]
    fn a_lab_has_its_own_writes_and_leader() {
        let mut ledger = Ledger { labs: 1, lab_hosts: vec![6, 7], ..Ledger::default() };
        ledger.record_create(ledger.era_of(6), 6, "a".into(), 1, Some(2));
        assert!(!ledger.has_write_since(0, None));
        assert!(ledger.check(&tree(&[])).is_ok());
        assert!(ledger.check_lab(&tree(&[])).is_err());
        for host in [1, 6, 7] {
            ledger.record_version(ledger.era_of(host), host, 1);
        }
        assert!(ledger.violation.unwrap().contains("hosts 6 and 7"));
    }

    #[test]
    fn a_write_to_a_standalone_server_must_survive() {
        let mut ledger = Ledger::default();
        ledger.standalone_writes.insert(format!("{}/a", Paths::of(0).set));
        assert!(ledger.check(&tree(&["a"])).is_ok());
        assert!(ledger.check(&tree(&[])).is_err());
    }

    #[test]
    fn two_holders_are_detected_at_once_within_an_era() {
        let write =
            |value: &str| lock::Write { token: 0, value: value.into(), invoked: 1, returned: Some((2, 1)) };
        let mut ledger = Ledger::default();
        ledger.record_lock_write(0, write("a"));
        ledger.record_lock_write(1, write("b"));
        assert_eq!(ledger.violation, None);
        ledger.record_lock_write(1, write("c"));
        assert!(ledger.violation.unwrap().ends_with("by b and by c"));
    }
}
