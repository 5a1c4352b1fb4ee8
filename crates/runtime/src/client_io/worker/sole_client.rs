//! Detects whether a worker has a single active client, or several that would delay each other.

use ostler_engine::ConnId;

/// A client is the sole client after more than this many iterations without input from another.
const MIN_ITERATIONS: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct SoleClientDetector {
    /// The connection that was read last.
    last: Option<ConnId>,
    /// Number of reads in this iteration.
    count: usize,
    /// Number of consecutive iterations in which only `last` was read.
    iterations: u32,
}

impl SoleClientDetector {
    /// Records a read from this connection.
    pub(super) fn note(&mut self, id: ConnId) {
        if self.last.replace(id) != Some(id) {
            self.iterations = 0;
        }
        self.count += 1;
    }

    /// Ends the iteration. Returns whether the recent iterations with input all served one client.
    pub(super) fn has_sole_client(&mut self) -> bool {
        match std::mem::take(&mut self.count) {
            0 => {}
            1 => self.iterations += 1,
            _ => self.iterations = 0,
        }
        self.iterations > MIN_ITERATIONS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_client_ends_sole_client_mode() {
        let mut sole_client = SoleClientDetector::default();
        let mut iterate = |clients: &[u32]| {
            clients.iter().for_each(|&id| sole_client.note(ConnId(id)));
            sole_client.has_sole_client()
        };
        assert_eq!([&[7][..], &[7], &[], &[7], &[]].map(&mut iterate), [false, false, false, true, true]);
        assert_eq!(
            [&[8][..], &[8], &[8], &[7, 8], &[8]].map(&mut iterate),
            [false, false, true, false, false]
        );
        for _ in 0..10 {
            assert!(!iterate(&[1]) && !iterate(&[2]), "two in turn");
        }
    }
}
