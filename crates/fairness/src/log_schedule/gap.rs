//! The gap between two long writes, in which other sessions have the log to themselves.
//!
//! Without it, a client that waits for each reply would complete one write per long write. The gap lasts as long as the long write
//! took. It ends early if other sessions have not written since the previous long write.

use ostler_types::time::{Millis, MonoTime};

use super::CONTENTION_MS;

/// Upper bound of a gap. A longer write has probably met a stall.
const MAX_GAP_MS: Millis = Millis(500);

#[derive(Debug, Default)]
pub(super) struct Gap {
    /// The last long write: its stream, release and apply.
    stream: u64,
    released: MonoTime,
    applied: MonoTime,
    /// The apply of the long write before it.
    previous: MonoTime,
    /// Set while `applied` is the time at which the apply began. The core reads the clock once per iteration.
    is_applying: bool,
    /// The last apply of another stream's short write.
    short_applied: Option<MonoTime>,
}

impl Gap {
    pub(super) fn long_applied(&mut self, stream: u64, released: MonoTime, now: MonoTime) {
        *self = Gap { stream, released, applied: now, previous: self.applied, is_applying: true, ..*self };
    }

    #[inline]
    pub(super) fn short_applied(&mut self, stream: u64, now: MonoTime) {
        if stream != self.stream {
            self.short_applied = Some(now);
        }
    }

    /// Returns a time at which it must be called again.
    #[inline]
    pub(super) fn observe(&mut self, now: MonoTime) -> Option<MonoTime> {
        if self.is_applying && now > self.applied {
            (self.applied, self.is_applying) = (now, false);
        }
        self.is_applying.then_some(now + Millis(1))
    }

    /// Returns the end of the gap, unless further short writes extend it.
    pub(super) fn end(&self, has_short_writes: bool, now: MonoTime) -> MonoTime {
        let Some(short_applied) = self.short_applied.filter(|&at| now.since(at) < CONTENTION_MS) else {
            return MonoTime::ZERO;
        };
        if self.is_applying {
            return self.applied + Millis(1);
        }
        let took = self.applied.since(self.released).min(MAX_GAP_MS);
        // Followers finish the long write at different times, and forward nothing before that.
        let is_in_use = has_short_writes || short_applied > self.previous;
        self.applied + if is_in_use { took } else { took / 4 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_waits_for_a_session_that_wrote_in_the_previous_one() {
        let mut gap = Gap::default();
        gap.short_applied(2, MonoTime(90));
        let lengths = [100, 200].map(|released| {
            let now = MonoTime(released + 40);
            gap.long_applied(1, MonoTime(released), MonoTime(released + 5));
            gap.observe(now);
            gap.end(false, now).since(now)
        });
        assert_eq!(lengths, [Millis(40), Millis(10)]);
    }
}
