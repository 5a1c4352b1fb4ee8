//! Detects whether clients compete for the log.
//!
//! They do if sessions of two classes write, or if a session with only small writes meets another's large ones. A client that writes
//! rarely would always find the wide window of a flood that seems to be alone. So while a flood lasts, a competitor is remembered for
//! twice the time that it was absent.

use std::collections::VecDeque;

use ostler_types::time::{Millis, MonoTime};

use super::CONTENTION_MS;
use crate::queue::Ticket;

/// Upper bound of the time for which a competitor is remembered.
const MAX_CONTENTION_MS: Millis = Millis(120_000);
/// A flood has ended when the log has been below its window for this long.
const FLOOD_END_MS: Millis = Millis(200);
/// Number of streams whose last large write is remembered.
const LARGE_WRITERS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Contention {
    last_arrival: Option<(Ticket, MonoTime)>,
    /// The last few streams with a write that was not small, and its arrival; the newest first.
    large_writers: VecDeque<(u64, MonoTime)>,
    /// The first and the last time at which the current flood filled the window.
    flood: Option<(MonoTime, MonoTime)>,
    observed: MonoTime,
    until: MonoTime,
}

impl Contention {
    #[inline]
    pub(super) fn holds(&self, now: MonoTime) -> bool {
        now < self.until
    }

    /// Records whether the writes in the log and in the queue fill the narrow window.
    #[inline]
    pub(super) fn set_load(&mut self, is_full: bool, now: MonoTime) {
        if is_full {
            self.flood.get_or_insert((now, now)).1 = now;
        } else if self.flood.take_if(|&mut (_, last)| now.since(last) > FLOOD_END_MS).is_some() {
            self.until = self.until.min(self.observed + CONTENTION_MS);
        }
    }

    /// `is_queued` returns whether earlier writes of the ticket's stream wait.
    #[inline]
    pub(super) fn arrived(
        &mut self,
        ticket: Ticket,
        window: u64,
        is_queued: impl FnOnce() -> bool,
        now: MonoTime,
    ) {
        let is_rival = |last: Ticket| last.class != ticket.class && last.stream != ticket.stream;
        let last = self.last_arrival.replace((ticket, now));
        let mut rival = last.filter(|&(last, _)| is_rival(last)).map(|(_, at)| at);
        if u64::from(ticket.cost) > window / 16 {
            self.large_writers.retain(|&(stream, _)| stream != ticket.stream);
            self.large_writers.truncate(LARGE_WRITERS - 1);
            self.large_writers.push_front((ticket.stream, now));
        } else if u64::from(ticket.cost) <= window / 64 {
            let recent = || self.large_writers.iter().take_while(|&&(_, at)| now.since(at) < CONTENTION_MS);
            if let Some(&(_, at)) = recent().next()
                && recent().all(|&(stream, _)| stream != ticket.stream)
                && !is_queued()
            {
                rival = rival.max(Some(at));
            }
        }
        if let Some(at) = rival {
            let absent = self.flood.map_or(Millis::ZERO, |(first, _)| at.since(first.max(self.observed)));
            self.observed = self.observed.max(at);
            self.until = self.until.max(at + (absent * 2).clamp(CONTENTION_MS, MAX_CONTENTION_MS));
        }
    }
}
