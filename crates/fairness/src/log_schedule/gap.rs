//! The gap between two long writes, in which other sessions have the log to themselves.
//!
//! Without it, a client that waits for each reply would complete one write per long write. The gap lasts while short writes keep
//! arriving, but no longer than the long write took.

use ostler_types::time::{Millis, MonoTime};

use super::{CONTENTION_MS, RETURN_MS};

/// Upper bound of a gap. A longer write has probably met a stall.
const MAX_GAP_MS: Millis = Millis(500);

#[derive(Debug, Default)]
pub(super) struct Gap {
    /// The last long write: its stream, release and apply.
    stream: u64,
    released: MonoTime,
    applied: MonoTime,
    /// Set while `applied` is the time at which the apply began. The core reads the clock once per iteration.
    is_applying: bool,
    /// The last apply of another stream's short write.
    short_applied: Option<MonoTime>,
}

impl Gap {
    pub(super) fn long_applied(&mut self, stream: u64, released: MonoTime, now: MonoTime) {
        *self = Gap { stream, released, applied: now, is_applying: true, ..*self };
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
        let idle_at = (self.applied + took / 4).max(short_applied.max(self.applied) + RETURN_MS);
        (self.applied + took).min(if has_short_writes { MonoTime::MAX } else { idle_at })
    }
}
