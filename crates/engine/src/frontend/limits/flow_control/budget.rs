//! Memory that connections hold, and wait for in order of arrival.

use std::collections::BTreeMap;

use crate::ConnToken;

/// One use of a frontend's memory. Its limit is an argument, because it falls while memory is scarce.
///
/// `used` is the sum of all [`Permit`]s, provided that each is [released](Self::release) before it is dropped.
#[derive(Debug, Default)]
pub(super) struct Budget {
    used: usize,
    pub(super) waiting: WaitQueue,
}

/// The bytes of a [`Budget`] that one connection holds.
#[derive(Debug, Default)]
pub(super) struct Permit(usize);

impl Permit {
    pub(super) fn bytes(&self) -> usize {
        self.0
    }
}

impl Budget {
    pub(super) fn used(&self) -> usize {
        self.used
    }

    /// Whether `bytes` more may be taken. One request always fits, however large.
    pub(super) fn fits(&self, bytes: usize, limit: usize) -> bool {
        self.used == 0 || self.used + bytes <= limit
    }

    pub(super) fn resize(&mut self, permit: &mut Permit, bytes: usize) {
        self.used = self.used - permit.0 + bytes;
        permit.0 = bytes;
    }

    pub(super) fn release(&mut self, permit: &mut Permit) {
        self.resize(permit, 0);
    }
}

/// Connections in order of arrival, each at most once.
#[derive(Debug, Default)]
pub(super) struct WaitQueue {
    by_ticket: BTreeMap<u64, ConnToken>,
    /// The tickets, by the serial number of the connection.
    tickets: BTreeMap<u64, u64>,
}

impl WaitQueue {
    /// Appends a connection. One that is in the queue keeps its position.
    pub(super) fn push(&mut self, token: ConnToken) {
        let next = self.by_ticket.last_key_value().map_or(0, |(last, _)| last + 1);
        self.by_ticket.insert(*self.tickets.entry(token.serial).or_insert(next), token);
    }

    pub(super) fn remove(&mut self, token: ConnToken) {
        if let Some(ticket) = self.tickets.remove(&token.serial) {
            self.by_ticket.remove(&ticket);
        }
    }

    pub(super) fn first(&self) -> Option<ConnToken> {
        self.by_ticket.first_key_value().map(|(_, &token)| token)
    }

    pub(super) fn pop(&mut self) -> Option<ConnToken> {
        self.first().inspect(|&token| self.remove(token))
    }

    pub(super) fn contains(&self, token: ConnToken) -> bool {
        self.tickets.contains_key(&token.serial)
    }

    /// Whether any connection but `holder` waits.
    pub(super) fn has_other_than(&self, holder: Option<ConnToken>) -> bool {
        self.len() > usize::from(holder.is_some_and(|holder| self.contains(holder)))
    }

    pub(super) fn len(&self) -> usize {
        self.tickets.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tickets.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConnId;

    /// All tokens have the same id, like successive connections in one slot.
    fn token(serial: u64) -> ConnToken {
        ConnToken { id: ConnId(0), serial }
    }

    #[test]
    fn one_request_fits_however_large_and_further_ones_only_within_the_limit() {
        let (mut budget, [mut large, mut small]) = (Budget::default(), <[Permit; 2]>::default());
        assert!(budget.fits(500, 100));
        budget.resize(&mut large, 500);
        assert!(!budget.fits(1, 100));
        budget.resize(&mut large, 60);
        budget.resize(&mut small, 30);
        assert_eq!((budget.fits(10, 100), budget.fits(11, 100)), (true, false));
        budget.release(&mut large);
        assert_eq!((budget.used(), large.bytes(), small.bytes()), (30, 0, 30));
    }

    #[test]
    fn a_connection_keeps_its_position_until_it_leaves() {
        let mut queue = WaitQueue::default();
        [3, 1, 2, 3, 4].into_iter().for_each(|serial| queue.push(token(serial)));
        queue.remove(token(1));
        queue.remove(token(9));
        queue.push(token(1));
        assert_eq!(queue.len(), 4);
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), [3, 2, 4, 1].map(token));
        assert!(queue.is_empty());
    }

    #[test]
    fn a_connection_does_not_wait_for_itself() {
        let mut queue = WaitQueue::default();
        assert!(!queue.has_other_than(None));
        queue.push(token(1));
        let holders = [None, Some(token(1)), Some(token(2))];
        assert_eq!(holders.map(|holder| queue.has_other_than(holder)), [true, false, true]);
    }
}
