//! Takes a lock from its holder, and reports a former holder that goes on.

use std::time::Instant;

use super::Runner;
use super::subject::Subject;
use crate::args::Failure;
use crate::error::Result;
use crate::finding::{Finding, FindingKind, seconds};
use crate::observer::{Party, STRAY_OCCASIONS};
use crate::relay::Silenced;

impl Runner<'_> {
    /// Expires the holder of a lock, and keeps it away until another party has the lock. Returns the former holder.
    pub(super) fn depose(&mut self) -> Result<Option<Party>> {
        let settle = self.args.settle;
        let ripe = |subject: &Subject<'_>| {
            subject.testbed.relay.state().observer.holders.ripe_lock(settle, Instant::now())
        };
        let deadline = Instant::now() + 2 * settle;
        let (lock, former) = loop {
            if let Some(found) = ripe(&self.subject) {
                break found;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if !self.subject.wait_until(left, "waiting for a holder", |subject| ripe(subject).is_some())? {
                return Ok(None);
            }
        };
        let testbed = &self.subject.testbed;
        testbed.relay.set_silence(Some(Silenced::Party(former)));
        let held: Vec<String> =
            testbed.relay.state().observer.holders.locks.held_by(former).cloned().collect();
        let sessions = testbed.relay.state().observer.sessions_of(former);
        for session in sessions {
            testbed.expire(Some(session), None, &[])?;
        }
        let has_passed = |subject: &Subject<'_>| {
            let holders = &subject.testbed.relay.state().observer.holders;
            holders.has_successor(former) || holders.locks.holder(&lock).is_some_and(|party| party != former)
        };
        let timeout = self.args.recovery_timeout;
        let has_successor = self.subject.wait_until(timeout, "waiting for the next holder", has_passed)?;
        // Among the holder's znodes, only the successor shows for certain which one is the lock.
        let taken = std::iter::once(&lock).chain(&held).find(|name| {
            let holder = self.subject.testbed.relay.state().observer.holders.locks.holder(name);
            holder.is_some_and(|party| party != former)
        });
        let note = match taken.or(has_successor.then_some(&lock)) {
            Some(lock) => format!("{former} lost {lock} to another contender"),
            None => format!("{former} lost {lock}, and nobody took it within {}", seconds(timeout)),
        };
        self.notes.push(note);
        self.subject.testbed.relay.set_silence(None);
        Ok(Some(former))
    }

    /// Watches the former holder until it has sent none of the holder's writes for as long as it took to learn them.
    pub(super) fn observe_former_holder(&mut self, former: Party) -> Result<()> {
        if !self.subject.testbed.relay.state().observer.holders.has_work() {
            return Ok(());
        }
        let is_split =
            |subject: &Subject<'_>| subject.testbed.relay.state().observer.holders.split_brain.is_some();
        let strays = |subject: &Subject<'_>| subject.testbed.relay.state().observer.holders.strays(former);
        for _ in 0..STRAY_OCCASIONS {
            let before = strays(&self.subject);
            if self.subject.wait_until(2 * self.args.settle, "watching the former holder", is_split)? {
                break;
            }
            if strays(&self.subject) <= before {
                if self.subject.testbed.relay.state().observer.holders.has_successor(former) {
                    self.coverage.has_seen_handover = true;
                    self.notes.push("the former holder stopped its writes".to_owned());
                }
                break;
            }
        }
        Ok(())
    }

    /// Any failure can move a lock.
    pub(super) fn split_brain(&self, failure: Failure) -> Option<Finding> {
        let split = self.subject.testbed.relay.state().observer.holders.split_brain.clone()?;
        (!self.has_found(FindingKind::SplitBrain)).then(|| Finding::split_brain(failure, split))
    }
}
