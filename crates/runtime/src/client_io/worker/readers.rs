//! Whether a worker has one busy client, or several that would wait for each other.

use ostler_engine::ConnId;

/// A client is alone after more turns than this with requests of nobody else.
const TURNS: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct Readers {
    /// Who was read from last, if anybody.
    last: Option<ConnId>,
    /// How many were read from in this turn.
    count: usize,
    /// For how many turns it was `last` alone.
    turns: u32,
}

impl Readers {
    /// This connection was read from.
    pub(super) fn note(&mut self, id: ConnId) {
        if self.last.replace(id) != Some(id) {
            self.turns = 0;
        }
        self.count += 1;
    }

    /// The turn is over. Whether the last turns with requests were of one client alone.
    pub(super) fn is_one_alone(&mut self) -> bool {
        match std::mem::take(&mut self.count) {
            0 => {}
            1 => self.turns += 1,
            _ => self.turns = 0,
        }
        self.turns > TURNS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_alone_until_another_comes() {
        let mut readers = Readers::default();
        let mut turn = |clients: &[u32]| {
            clients.iter().for_each(|&id| readers.note(ConnId(id)));
            readers.is_one_alone()
        };
        assert_eq!([&[7][..], &[7], &[], &[7], &[]].map(&mut turn), [false, false, false, true, true]);
        assert_eq!([&[8][..], &[8], &[8], &[7, 8], &[8]].map(&mut turn), [false, false, true, false, false]);
        for _ in 0..10 {
            assert!(!turn(&[1]) && !turn(&[2]), "two in turn");
        }
    }
}
