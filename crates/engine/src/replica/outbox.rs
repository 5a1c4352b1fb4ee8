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

/// A frontend is woken after this many bytes of changes that it does not watch. This bounds their memory, and the delay of its next request.
const MAX_UNANNOUNCED_BYTES: usize = 64 << 10;
/// Approximate memory of a change in a publication of its own, without the path.
const CHANGE_BYTES: usize = 256;

pub(super) struct Outbox {
    inboxes: Arc<[Arc<Inbox>]>,
    /// The unpublished items of each frontend.
    queued: Vec<Vec<Published>>,
    /// The bytes that each frontend has received since it last needed a wake-up.
    unannounced: Vec<usize>,
    to_wake: Vec<FrontendId>,
}

impl Outbox {
    pub(super) fn new(inboxes: Vec<Arc<Inbox>>) -> Outbox {
        assert!(u16::try_from(inboxes.len()).is_ok(), "every inbox has a frontend id");
        let queued = inboxes.iter().map(|_| Vec::new()).collect();
        Outbox { unannounced: vec![0; inboxes.len()], inboxes: inboxes.into(), queued, to_wake: Vec::new() }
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
                let bytes = add_unwatched(self.unannounced[frontend], &items, inbox);
                self.unannounced[frontend] = bytes.unwrap_or(0);
                let publication = Publication { zxid: state.last_zxid(), items };
                if bytes.is_some() {
                    inbox.push_unannounced(publication);
                } else if inbox.push(publication) {
                    self.to_wake.push(FrontendId(frontend as u16));
                }
            }
        }
    }

    /// Returns the frontends that have new work, and have not been woken for earlier work.
    pub(super) fn to_wake(&self) -> &[FrontendId] {
        &self.to_wake
    }

    pub(super) fn mark_woken(&mut self) {
        self.to_wake.clear();
    }
}

/// Adds the size of `items` to `bytes`. Returns `None` if the frontend must be woken.
fn add_unwatched(bytes: usize, items: &[Published], inbox: &Inbox) -> Option<usize> {
    if inbox.is_announced() {
        return None;
    }
    // A reply follows its changes, and saves the test of them.
    items.iter().rev().try_fold(bytes, |bytes, item| {
        let Published::Changed(change) = item else { return None };
        Some(bytes + CHANGE_BYTES + change.path.len())
            .filter(|&bytes| bytes <= MAX_UNANNOUNCED_BYTES && !inbox.filter.matches(&change.path))
    })
}

#[cfg(test)]
mod tests {
    use ostler_tree::Change;
    use ostler_types::{EventType, Zxid};
    use ostler_watches::{ConnId, Modes, WatchTable};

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

    #[test]
    fn a_frontend_is_woken_only_for_a_watched_change_or_a_long_inbox() {
        let inbox = Arc::<Inbox>::default();
        let (mut outbox, mut watches) =
            (Outbox::new(vec![inbox.clone()]), WatchTable::with_filter(inbox.filter.clone()));
        watches.add(ConnId(0), "/watched", Modes::DATA);
        let mut wakes = |path: &str| {
            let change = Change {
                zxid: Zxid(1),
                event: EventType::NodeCreated,
                path: path.into(),
                acl: Vec::new().into(),
            };
            outbox.mark_woken();
            outbox.push(FrontendId(0), Published::Changed(Arc::new(change)));
            outbox.publish(&State::new());
            !outbox.to_wake().is_empty()
        };
        assert!(!wakes("/other") && inbox.is_waiting());
        assert_eq!([(); 2].map(|()| inbox.poll_unread()), [false; 2]);
        assert_eq!(["/watched", "/watched"].map(&mut wakes), [true, false]);
        assert_eq!(inbox.take().len(), 3);
        assert_eq!((0..1_000).position(|_| wakes("/other")), Some(250));
    }
}
