//! The results of apply on their way to the frontends.
//!
//! Invariants:
//! * A frontend receives its items in the order in which they were queued.
//! * Items reach an inbox only together with the zxid of a state that the caller has locked (invariant 7a).

use std::sync::Arc;

use ostler_tree::State;
use ostler_tree::incremental_apply::STEP;

use crate::FrontendId;
use crate::shared::inbox::{Inbox, Publication, Published};

pub(super) struct Outbox {
    inboxes: Arc<[Arc<Inbox>]>,
    /// The unpublished items of each frontend.
    queued: Vec<Vec<Published>>,
    to_wake: Vec<FrontendId>,
}

impl Outbox {
    pub(super) fn new(inboxes: Vec<Arc<Inbox>>) -> Outbox {
        assert!(u16::try_from(inboxes.len()).is_ok(), "every inbox has a frontend id");
        let queued = inboxes.iter().map(|_| Vec::new()).collect();
        Outbox { inboxes: inboxes.into(), queued, to_wake: Vec::new() }
    }

    pub(super) fn inboxes(&self) -> &Arc<[Arc<Inbox>]> {
        &self.inboxes
    }

    /// Returns the number of unpublished items.
    pub(super) fn queued(&self) -> usize {
        self.queued.iter().map(Vec::len).sum()
    }

    #[inline]
    pub(super) fn push(&mut self, frontend: FrontendId, item: Published) {
        self.queued[usize::from(frontend.0)].push(item);
    }

    pub(super) fn push_to_all(&mut self, item: fn() -> Published) {
        self.queued.iter_mut().for_each(|items| items.push(item()));
    }

    #[inline]
    pub(super) fn push_to_watching(&mut self, item: impl Fn() -> Published) {
        for (inbox, items) in self.inboxes.iter().zip(&mut self.queued) {
            if inbox.is_watching() {
                items.push(item());
            }
        }
    }

    /// Moves the items to the inboxes. The caller must hold the state's lock.
    pub(super) fn publish(&mut self, state: &State) {
        for (frontend, (inbox, items)) in self.inboxes.iter().zip(&mut self.queued).enumerate() {
            if !items.is_empty() {
                let items = std::mem::replace(items, Vec::with_capacity(items.len().min(STEP)));
                if inbox.push(Publication { zxid: state.last_zxid(), items }) {
                    self.to_wake.push(FrontendId(frontend as u16));
                }
            }
        }
    }

    /// Returns the frontends whose inboxes were empty before a publication.
    pub(super) fn to_wake(&self) -> &[FrontendId] {
        &self.to_wake
    }

    pub(super) fn mark_woken(&mut self) {
        self.to_wake.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frontend_gets_its_items_in_order_and_is_woken_once() {
        let inboxes: [Arc<Inbox>; 2] = Default::default();
        let mut outbox = Outbox::new(inboxes.to_vec());
        inboxes[1].set_watching(true);
        outbox.push(FrontendId(1), Published::BarrierPassed(1));
        assert!(inboxes[1].take().is_empty());
        outbox.publish(&State::new());
        outbox.push_to_watching(|| Published::BarrierPassed(2));
        outbox.publish(&State::new());
        assert_eq!((outbox.queued(), outbox.to_wake()), (0, &[FrontendId(1)][..]));
        let items: Vec<_> = inboxes[1].take().into_iter().flat_map(|publication| publication.items).collect();
        assert!(matches!(items[..], [Published::BarrierPassed(1), Published::BarrierPassed(2)]));
    }
}
