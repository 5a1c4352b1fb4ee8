//! The slots of servers.
//!
//! Users give servers any number ([`ServerId`]). Session ids, the log and snapshots have one byte for a server, so each
//! member has a *slot* from 1 to 254. It is the member's own number if possible. The other slots are kept here.

use std::collections::BTreeMap;

use ostler_types::{ServerId, Slot};

/// All slots. 0 stands for no server, and 255 marks znodes with a TTL.
fn all() -> impl DoubleEndedIterator<Item = Slot> {
    (1..=254).map(Slot)
}

fn is_slot(slot: Slot) -> bool {
    (1..=254).contains(&slot.0)
}

/// The slots of servers. A server that has left keeps its slot until another one needs it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slots {
    /// The slots whose server has another number.
    given: BTreeMap<Slot, ServerId>,
}

impl Slots {
    /// Whether every server has the slot of its own number.
    pub(crate) fn are_plain(&self) -> bool {
        self.given.is_empty()
    }

    /// The slots whose server has another number.
    pub(crate) fn given(&self) -> impl ExactSizeIterator<Item = (Slot, ServerId)> {
        self.given.iter().map(|(&slot, &id)| (slot, id))
    }

    /// The inverse of [`given`](Self::given). `None` if the list is invalid.
    pub(crate) fn from_given(given: impl Iterator<Item = (Slot, ServerId)>) -> Option<Slots> {
        let mut slots = Slots::default();
        for (slot, id) in given {
            let is_new = !slots.given.values().any(|&other| other == id);
            if !is_slot(slot) || !is_new || slots.given.insert(slot, id).is_some() {
                return None;
            }
        }
        Some(slots)
    }

    pub(crate) fn id_of(&self, slot: Slot) -> ServerId {
        self.given.get(&slot).copied().unwrap_or_else(|| slot.into())
    }

    pub(crate) fn slot_of(&self, id: ServerId) -> Option<Slot> {
        let given = self.given.iter().find(|&(_, &other)| other == id).map(|(&slot, _)| slot);
        given.or_else(|| own_slot(id).filter(|slot| !self.given.contains_key(slot)))
    }

    /// Returns the slots of these servers, assigning a free slot to each that has none. `None` if slots run out.
    pub(crate) fn assign<T>(
        &mut self,
        servers: BTreeMap<ServerId, T>,
        is_taken: impl Fn(Slot) -> bool,
    ) -> Option<BTreeMap<Slot, T>> {
        let mut assigned = BTreeMap::new();
        let mut others = Vec::new();
        for (id, server) in servers {
            match self.slot_of(id) {
                Some(slot) => drop(assigned.insert(slot, server)),
                None => others.push((id, server)),
            }
        }
        for (id, server) in others {
            let slot = self.give(id, |slot| is_taken(slot) || assigned.contains_key(&slot))?;
            assigned.insert(slot, server);
        }
        Some(assigned)
    }

    /// Gives a server its own number if that is free. Otherwise it gets the highest free slot, because most servers
    /// have small numbers.
    fn give(&mut self, id: ServerId, is_taken: impl Fn(Slot) -> bool) -> Option<Slot> {
        if let Some(own) = own_slot(id).filter(|&own| !is_taken(own)) {
            self.given.remove(&own);
            return Some(own);
        }
        let free = || all().rev().filter(|&slot| !is_taken(slot));
        let slot = free().find(|slot| !self.given.contains_key(slot)).or_else(|| free().next())?;
        self.given.insert(slot, id);
        Some(slot)
    }
}

fn own_slot(id: ServerId) -> Option<Slot> {
    u8::try_from(id.get()).ok().map(Slot).filter(|&slot| is_slot(slot))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(id: i64) -> ServerId {
        ServerId::new(id).unwrap()
    }

    fn assign(slots: &mut Slots, ids: &[i64], taken: &[u8]) -> Vec<(u8, i64)> {
        let servers = ids.iter().map(|&number| (id(number), number)).collect();
        let assigned = slots.assign(servers, |slot| taken.contains(&slot.0)).unwrap();
        assigned.into_iter().map(|(slot, number)| (slot.0, number)).collect()
    }

    #[test]
    fn numbers_that_are_slots_are_their_own() {
        let mut slots = Slots::default();
        assert_eq!(assign(&mut slots, &[1, 3, 254], &[]), [(1, 1), (3, 3), (254, 254)]);
        assert!(slots.are_plain());
    }

    #[test]
    fn other_ids_get_free_slots() {
        let mut slots = Slots::default();
        let ids = [i64::MIN, 0, 1, 254, 255, 1001];
        let assigned = assign(&mut slots, &ids, &[]);
        assert_eq!(assigned, [(1, 1), (250, 1001), (251, 255), (252, 0), (253, i64::MIN), (254, 254)]);
        for (slot, number) in assigned {
            let slot = Slot(slot);
            assert_eq!((slots.id_of(slot), slots.slot_of(id(number))), (id(number), Some(slot)));
        }
        assert_eq!(Slots::from_given(slots.given()), Some(slots.clone()));
        // Slot 250 is taken by server 1001, so server 250 is assigned another slot.
        assert_eq!(slots.slot_of(id(250)), None);
        let taken: Vec<u8> = (250..=254).collect();
        assert_eq!(assign(&mut slots, &[250], &taken), [(249, 250)]);
    }

    #[test]
    fn a_slot_stays_its_servers_own_until_it_is_needed() {
        let mut slots = Slots::default();
        assert_eq!(assign(&mut slots, &[1001], &[]), [(254, 1001)]);
        assert_eq!(assign(&mut slots, &[1002], &[]), [(253, 1002)]);
        assert_eq!(assign(&mut slots, &[1001], &[]), [(254, 1001)], "it comes back");
        assert_eq!(assign(&mut slots, &[254], &[]), [(254, 254)], "its own number, which is free now");
        assert_eq!(slots.slot_of(id(1001)), None);
        assert_eq!(assign(&mut slots, &[253], &[]), [(253, 253)]);
        assert!(slots.are_plain(), "older releases can read it again");
        let all: Vec<i64> = (2000..2254).collect();
        assert_eq!(assign(&mut slots, &all, &[]).len(), 254);
        let servers = BTreeMap::from([(id(5000), ())]);
        assert_eq!(slots.assign(servers, |_| true), None);
    }

    #[test]
    fn invalid_slot_lists_are_rejected() {
        for given in [vec![(0, id(7))], vec![(255, id(7))], vec![(1, id(7)), (2, id(7))]] {
            assert_eq!(Slots::from_given(given.into_iter().map(|(slot, id)| (Slot(slot), id))), None);
        }
    }
}
