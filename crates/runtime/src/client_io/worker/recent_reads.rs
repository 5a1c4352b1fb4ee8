//! Recent read times of a socket, used to prioritize active clients when many sockets are ready.

use ostler_types::time::{Millis, MonoTime};

/// Shorter than the heartbeat interval, so that clients that connect, close or wake up in bulk have at most one read in
/// this window.
const RECENT_MS: Millis = Millis(1_000);

/// The last two times at which a socket had input.
#[derive(Debug, Default)]
pub(super) struct RecentReads {
    /// The newest first.
    at: [Option<MonoTime>; 2],
    /// Loop iteration of the newest read.
    iteration: u64,
}

impl RecentReads {
    /// Records a read. Returns whether it was the socket's first.
    pub(super) fn note(&mut self, now: MonoTime, iteration: u64) -> bool {
        *self = RecentReads { at: [Some(now), self.at[0]], iteration };
        self.at[1].is_none()
    }

    pub(super) fn has_any(&self) -> bool {
        self.at[0].is_some()
    }

    /// Returns whether the newest read was in this iteration. Iterations count from 1.
    pub(super) fn was_in(&self, iteration: u64) -> bool {
        self.iteration == iteration
    }

    /// Returns the number of recent reads, at most 2. With one, the client may be waiting for a reply. With two, it is
    /// active.
    pub(super) fn recent_count(&self, now: MonoTime) -> usize {
        self.at.iter().flatten().filter(|&&at| now.since(at) < RECENT_MS).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_do_not_count_as_activity() {
        let mut reads = RecentReads::default();
        assert_eq!((reads.recent_count(MonoTime::ZERO), reads.was_in(1)), (0, false));
        let seen = [0, 1_333, 2_666, 2_700]
            .map(MonoTime)
            .map(|now| (reads.note(now, 7), reads.recent_count(now + Millis(1))));
        assert_eq!(seen, [(true, 1), (false, 1), (false, 1), (false, 2)]);
        assert_eq!([3_666, 3_700].map(MonoTime).map(|now| reads.recent_count(now)), [1, 0]);
        assert!(reads.was_in(7) && !reads.was_in(8));
    }
}
