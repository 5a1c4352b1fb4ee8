//! Deletes containers that have lost their last child, and expired TTL znodes (semantics, "Special znode kinds";
//! invariant 14).

use std::collections::VecDeque;

use ostler_tree::{CleanerCandidate, CleanerCursor, Command, Moment, State};
use ostler_types::Zxid;
use ostler_types::threshold::scaled;
use ostler_types::time::{Millis, MonoTime};

use crate::codec::command::CommandBuffer;

/// Number of containers and TTL znodes scanned in one step.
const ROUND_SCAN: usize = 1_000;
/// Longest delay of the leader after which the removals that were due meanwhile are still made.
const CATCH_UP_US: u64 = 100_000;
/// Maximum witnessed time that may go unlogged, and therefore be lost in a restart.
const MAX_UNLOGGED_MS: i64 = 60_000;

/// Schedule and rate limit of the cleaner.
#[derive(Clone, Debug)]
pub struct CleanerSettings {
    /// Interval between scans of the tree, in milliseconds (`znode.container.checkIntervalMs`).
    pub interval_ms: Millis,
    /// Maximum number of deletes per minute (`znode.container.maxPerMinute`).
    pub per_minute: u32,
}

impl CleanerSettings {
    /// Whether the usual margin of ages, half a second, would be many times the interval. Tests of applications scan that often.
    pub(crate) fn is_frequent(&self) -> bool {
        self.interval_ms < Millis(100)
    }
}

impl Default for CleanerSettings {
    fn default() -> Self {
        CleanerSettings { interval_ms: Millis(60_000), per_minute: 10_000 }
    }
}

#[derive(Debug)]
pub(crate) struct Cleaner {
    settings: CleanerSettings,
    next_scan: MonoTime,
    /// In microseconds of the monotonic clock, because several removals may be due in a millisecond.
    next_removal_us: u64,
    candidates: VecDeque<CleanerCandidate>,
    /// Position at which the current scan continues.
    cursor: Option<CleanerCursor>,
}

impl Cleaner {
    pub(crate) fn new(settings: CleanerSettings, now: MonoTime) -> Self {
        Cleaner {
            next_scan: now + settings.interval_ms,
            next_removal_us: 0,
            settings,
            candidates: VecDeque::new(),
            cursor: None,
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<MonoTime> {
        Some(match (self.candidates.is_empty(), self.cursor) {
            (true, None) => self.next_scan,
            (true, Some(_)) => MonoTime::ZERO,
            (false, _) => MonoTime(self.next_removal_us.div_ceil(1_000)),
        })
    }

    /// Proposes the deletes that are due. `time` is the timestamp of the next entry. Apply checks the ages again with
    /// the entry's actual timestamp.
    pub(crate) fn propose_due(
        &mut self,
        now: MonoTime,
        time: Moment,
        state: &State,
        out: &mut CommandBuffer,
    ) {
        if self.cursor.is_none() && self.candidates.is_empty() && now >= self.next_scan {
            self.next_scan = now + self.settings.interval_ms;
            self.cursor = Some(CleanerCursor::default());
            let logged_ms = state.witnessed_ms().unwrap_or(time.witnessed_ms);
            if time.witnessed_ms - logged_ms >= MAX_UNLOGGED_MS && state.may_have_expiring_znodes() {
                // A no-op command. Its entry logs the witnessed time while no client writes.
                out.push_command(&Command::Clean { path: "/", czxid: Zxid(-1), mzxid: Zxid(-1) });
            }
        }
        if self.candidates.is_empty()
            && let Some(cursor) = self.cursor.take()
        {
            let mut found = Vec::new();
            self.cursor = state.cleaner_candidates(time, cursor, scaled(ROUND_SCAN), &mut found);
            self.candidates = found.into();
        }
        let (now_us, spacing_us) =
            (now.get() * 1_000, 60_000_000 / u64::from(self.settings.per_minute.max(1)));
        // A late call makes up for a short delay, and a pause earns no burst.
        if !self.candidates.is_empty() && now_us > self.next_removal_us + CATCH_UP_US {
            self.next_removal_us = now_us;
        }
        while now_us >= self.next_removal_us {
            let Some(CleanerCandidate { path, czxid, mzxid }) = self.candidates.pop_front() else { break };
            out.push_command(&Command::Clean { path: &path, czxid, mzxid });
            self.next_removal_us += spacing_us;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::batch::{Batch, BatchBuilder};
    use crate::codec::command::{AuthCache, DecodedCommand};
    use crate::leader::Leader;
    use crate::leader::expiry::ExpirySettings;
    use ostler_tree::{AclEntry, Operation, Outcome, Settings};
    use ostler_types::{Generation, LogIndex, NodeKind, Sequence, Slot, Term, WriteId};

    const WALL_MS: i64 = 1_700_000_000_000;
    const HOUR_MS: i64 = 3_600_000;

    /// A state with one znode that has a TTL of one hour and was written at the start.
    fn state() -> State {
        let mut state = State::with_index_seed(7);
        begin(&mut state, 0, 0);
        state.apply(
            &Command::Configure(Settings { extended_types_enabled: true, ..Settings::default() }),
            None,
        );
        state.apply(&Command::RegisterBoot { server: Slot(1), boot: 1, nonce: 1 }, None);
        let create = Command::CreateSession {
            server: Slot(1),
            boot: 1,
            number: 1,
            timeout_ms: 9,
            secret_hash: [0; 32],
        };
        let Outcome::SessionCreated { session, .. } = state.apply(&create, None) else { panic!() };
        let operation = Operation::Create {
            path: "/an-hour",
            data: None,
            acl: Some(AclEntry::open()),
            flags: 5,
            kind: NodeKind::Ttl(HOUR_MS),
            want_stat: false,
        };
        let id = WriteId { session, generation: Generation(1), sequence: Sequence(1) };
        state.apply(&Command::Write { id, auth: &[], operation }, None);
        assert!(state.lookup("/an-hour").is_some());
        state
    }

    /// Adds znodes with these TTLs.
    fn create(state: &mut State, znodes: impl Iterator<Item = (String, i64)>) {
        let (session, _) = state.sessions().next().unwrap();
        for (sequence, (path, ttl_ms)) in (2..).zip(znodes) {
            let (acl, kind) = (Some(AclEntry::open()), NodeKind::Ttl(ttl_ms));
            let operation =
                Operation::Create { path: &path, data: None, acl, flags: 5, kind, want_stat: false };
            let id = WriteId { session, generation: Generation(1), sequence: Sequence(sequence) };
            state.apply(&Command::Write { id, auth: &[], operation }, None);
        }
    }

    /// The time `passed_ms` after the start, with correct clocks.
    fn after(passed_ms: i64) -> Moment {
        Moment { time_ms: WALL_MS + passed_ms, witnessed_ms: passed_ms }
    }

    fn begin(state: &mut State, passed_ms: i64, set_ms: i64) {
        let (index, time_ms) = (LogIndex(state.applied_index().0 + 1), WALL_MS + passed_ms + set_ms);
        state.begin_witnessed_entry(Term(1), index, Moment { time_ms, witnessed_ms: passed_ms });
    }

    /// Minutes until the leader deletes the znode. `clock` maps elapsed minutes to the offset of its wall clock.
    fn removed_after(clock: impl Fn(i64) -> i64) -> Option<i64> {
        let mut state = state();
        let mut cleaner = Cleaner::new(CleanerSettings::default(), MonoTime::ZERO);
        (0..400).find(|minute| {
            let (passed_ms, mut out) = (minute * 60_000, CommandBuffer::default());
            let time = Moment { time_ms: WALL_MS + passed_ms + clock(*minute), witnessed_ms: passed_ms };
            cleaner.propose_due(MonoTime(passed_ms as u64), time, &state, &mut out);
            begin(&mut state, passed_ms, clock(*minute));
            let (mut builder, mut cache) = (BatchBuilder::default(), AuthCache::default());
            builder.append(&out.take_bytes());
            for entry in builder.take(usize::MAX, 0, None) {
                let mut batch = Batch::parse(&entry).unwrap();
                while let Some(DecodedCommand::Plain(command)) = batch.next(&mut cache).unwrap() {
                    state.apply(&command, None);
                }
            }
            state.lookup("/an-hour").is_none()
        })
    }

    #[test]
    fn a_znode_lasts_its_time_whatever_is_done_to_the_clock() {
        let due = Some(61);
        assert_eq!(removed_after(|_| 0), due);
        assert_eq!(removed_after(|minute| if minute > 0 { 2 * HOUR_MS } else { 0 }), due, "set for good");
        assert_eq!(removed_after(|minute| if minute == 5 { 72 * HOUR_MS } else { 0 }), due, "for a moment");
        assert_eq!(removed_after(|minute| if minute < 5 { -2 * HOUR_MS } else { 0 }), due, "wrong at first");
        assert_eq!(removed_after(|minute| if minute == 5 { -2 * HOUR_MS } else { 0 }), due, "set back");
    }

    #[test]
    fn a_znode_that_is_due_is_found_behind_many_that_are_not() {
        let mut state = state();
        let lasting = (0..2 * ROUND_SCAN).map(|number| (format!("/{number}"), HOUR_MS));
        create(&mut state, lasting.chain([("/due".into(), 1)]));
        let (mut cleaner, mut out) =
            (Cleaner::new(CleanerSettings::default(), MonoTime::ZERO), CommandBuffer::default());
        for _ in 0..3 {
            cleaner.propose_due(MonoTime(60_000), after(1_000), &state, &mut out);
        }
        let (due, mut expected) = (state.lookup("/due").unwrap().stat(), CommandBuffer::default());
        expected.push_command(&Command::Clean { path: "/due", czxid: due.czxid, mzxid: due.mzxid });
        assert_eq!(out.take_bytes(), expected.take_bytes());
    }

    #[test]
    fn witnessed_time_is_logged_without_client_writes() {
        let mut state = state();
        let mut cleaner = Cleaner::new(CleanerSettings::default(), MonoTime::ZERO);
        let mut told = |state: &State, passed_ms: i64| {
            let mut out = CommandBuffer::default();
            cleaner.propose_due(MonoTime(passed_ms as u64), after(passed_ms), state, &mut out);
            !out.is_empty()
        };
        assert!(!told(&state, 59_000));
        assert!(told(&state, 60_000));
        assert!(!told(&state, 60_050));
        assert!(told(&state, 120_000));
        begin(&mut state, 150_000, 0);
        assert!(!told(&state, 180_000), "a client's write has told it");
    }

    #[test]
    fn removals_are_spread_as_the_operator_has_set() {
        let mut state = state();
        create(&mut state, (0..3).map(|number| (format!("/{number}"), 1)));
        let mut cleaner =
            Cleaner::new(CleanerSettings { interval_ms: Millis(10_000), per_minute: 120 }, MonoTime::ZERO);
        let mut out = CommandBuffer::default();
        for (now, removals) in [(10_000, 1), (10_500, 2), (11_000, 3)] {
            assert_eq!(cleaner.next_deadline(), Some(MonoTime(now)));
            for (now, removals) in [(now - 1, removals - 1), (now, removals)] {
                cleaner.propose_due(MonoTime(now), after(now as i64), &state, &mut out);
                assert_eq!(out.count(), removals, "at {now}");
            }
        }
        assert_eq!(cleaner.next_deadline(), Some(MonoTime(20_000)));
    }

    #[test]
    fn a_rate_above_one_removal_per_millisecond_holds() {
        let mut state = state();
        create(&mut state, (0..100).map(|number| (format!("/{number}"), 1)));
        let settings = CleanerSettings { interval_ms: Millis(10_000), per_minute: 600_000 };
        let (mut cleaner, mut out) = (Cleaner::new(settings, MonoTime::ZERO), CommandBuffer::default());
        for (now, removals) in [(10_000, 1), (10_001, 11), (10_006, 61)] {
            cleaner.propose_due(MonoTime(now), after(now as i64), &state, &mut out);
            assert_eq!(out.count(), removals, "at {now}");
        }
    }

    #[test]
    fn the_leader_cleans_when_the_interval_is_over() {
        let state = state();
        let (cleaner, expiry) = (CleanerSettings::default(), ExpirySettings::default());
        let mut leader = Leader::new(
            Slot(1),
            state.settings(),
            cleaner,
            &expiry,
            Default::default(),
            &state,
            MonoTime::ZERO,
        );
        let (state, mut batch) = (parking_lot::RwLock::new(state), BatchBuilder::default());
        for (now, is_due) in [(59_999, false), (60_000, true)] {
            leader.tick(&state, None, true, MonoTime(now), after(2 * HOUR_MS));
            leader.collect_own(&mut batch);
            assert_eq!(!batch.is_empty(), is_due, "at {now}");
        }
    }
}
