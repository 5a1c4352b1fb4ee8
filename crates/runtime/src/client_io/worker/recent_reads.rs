//! When a socket was read from, which tells who goes first when many sockets wait.

use ostler_engine::Millis;

/// Less than the time between two heartbeats. So clients that come, go or wake up by the thousand were heard once in it at most.
const RECENT_MS: Millis = 1_000;

/// The last two times that a socket had something.
#[derive(Debug, Default)]
pub(super) struct RecentReads {
    /// The newest first.
    at: [Option<Millis>; 2],
    /// The turn of the worker's loop of the newest.
    iteration: u64,
}

impl RecentReads {
    /// Something was read. Returns whether it was the first.
    pub(super) fn note(&mut self, now: Millis, iteration: u64) -> bool {
        *self = RecentReads { at: [Some(now), self.at[0]], iteration };
        self.at[1].is_none()
    }

    /// Turns count from 1.
    pub(super) fn was_in(&self, iteration: u64) -> bool {
        self.iteration == iteration
    }

    /// How often the client was heard lately, up to twice. Once, he may wait for an answer. Twice, he is at work.
    pub(super) fn recent_count(&self, now: Millis) -> usize {
        self.at.iter().flatten().filter(|&&at| now.saturating_sub(at) < RECENT_MS).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_do_not_look_like_work() {
        let mut reads = RecentReads::default();
        assert_eq!((reads.recent_count(0), reads.was_in(1)), (0, false));
        let seen = [0, 1_333, 2_666, 2_700].map(|now| (reads.note(now, 7), reads.recent_count(now + 1)));
        assert_eq!(seen, [(true, 1), (false, 1), (false, 1), (false, 2)]);
        assert_eq!([3_666, 3_700].map(|now| reads.recent_count(now)), [1, 0]);
        assert!(reads.was_in(7) && !reads.was_in(8));
    }
}
