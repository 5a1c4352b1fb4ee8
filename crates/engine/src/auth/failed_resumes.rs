//! Lets the session of a client expire that keeps resuming it, but no longer has the required credentials.
//!
//! The login follows the handshake, whose response promises a timeout (invariant 8e). So the renewal cannot be withheld. Instead, a
//! server stops answering such resumes once they have gone on for a whole timeout.

use std::collections::BTreeMap;

use ostler_tree::Session;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Generation, SessionId};
use parking_lot::Mutex;

/// Fewer resumes may have been interrupted before their logins by chance.
const MIN_RESUMES: u32 = 3;
/// A connection without a login keeps its session for less than this many timeouts.
const TIMEOUTS_PER_RESUME: u64 = 3;
/// Entries that the table may gain between two searches for ended sessions, besides as many as it has.
const MIN_ROOM: usize = 64;

/// The resumes at one server that no login has followed yet. Its frontends share them.
#[derive(Debug, Default)]
pub struct FailedResumes(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    all: BTreeMap<SessionId, Series>,
    /// The size at which the ended sessions are forgotten.
    limit: usize,
}

/// A session at the time of a resume.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resume {
    session: SessionId,
    generation: Generation,
    timeout: Millis,
    now: MonoTime,
}

impl Resume {
    pub(crate) fn new(session: SessionId, row: &Session, now: MonoTime) -> Resume {
        Resume { session, generation: row.generation, timeout: row.timeout_ms.into(), now }
    }
}

#[derive(Clone, Copy, Debug)]
struct Series {
    first: MonoTime,
    last: MonoTime,
    /// That of the last resume.
    generation: Generation,
    count: u32,
}

impl Series {
    /// Otherwise one of the session's connections to other servers has lasted so long that it must have had a login.
    fn continues(&self, Resume { generation, timeout, now, .. }: Resume) -> bool {
        let resumes = generation.0.saturating_sub(self.generation.0) + 1;
        now.since(self.last).0 <= timeout.0.saturating_mul(TIMEOUTS_PER_RESUME * resumes)
    }
}

impl FailedResumes {
    /// Records a resume that is answered before the login. `exists` tells the sessions that have not ended.
    pub(crate) fn record(&self, resume: Resume, exists: impl Fn(SessionId) -> bool) {
        let (Table { all, limit }, Resume { session, generation, now, .. }) = (&mut *self.0.lock(), resume);
        if all.len() >= *limit {
            all.retain(|&session, _| exists(session));
            *limit = 2 * all.len() + MIN_ROOM;
        }
        // This resume does not count as one at another server.
        let before = Resume { generation: Generation(generation.0.saturating_sub(1)), ..resume };
        let earlier = all.get(&session).filter(|it| it.continues(before));
        let (first, count) = earlier.map_or((now, 0), |it| (it.first, it.count));
        all.insert(session, Series { first, last: now, generation, count: count.saturating_add(1) });
    }

    /// Records a login.
    pub(crate) fn forget(&self, session: SessionId) {
        self.0.lock().all.remove(&session);
    }

    /// Whether a resume without the required identity must not be answered.
    pub(crate) fn refuses(&self, resume: Resume) -> bool {
        let has_failed = |it: &Series| it.count >= MIN_RESUMES && it.last.since(it.first) >= resume.timeout;
        self.0.lock().all.get(&resume.session).is_some_and(|it| has_failed(it) && it.continues(resume))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A resume of a session with a timeout of a second.
    fn resume((generation, ms): (u64, u64)) -> Resume {
        let now = MonoTime::default() + Millis(ms);
        Resume { session: SessionId(1), generation: Generation(generation), timeout: Millis(1_000), now }
    }

    #[test]
    fn resumes_are_refused_once_they_have_failed_for_a_timeout() {
        for (failed, next, is_refused) in [
            (&[(1, 0), (2, 500), (3, 1_000)][..], (3, 1_100), true),
            (&[(1, 0), (2, 300), (3, 600), (4, 900)], (4, 1_100), false),
            (&[(1, 0), (2, 2_000)], (2, 2_100), false),
            // The client goes round five servers, slowly.
            (&[(1, 0), (6, 9_000), (11, 18_000)], (15, 27_000), true),
            // It has stayed on another server, so it has logged in there.
            (&[(1, 0), (2, 500), (3, 1_000)], (4, 8_000), false),
            (&[(1, 0), (2, 500), (4, 8_000)], (4, 8_100), false),
        ] {
            let all = FailedResumes::default();
            failed.iter().for_each(|&it| all.record(resume(it), |_| true));
            assert_eq!(all.refuses(resume(next)), is_refused, "{failed:?}");
            all.forget(SessionId(1));
            assert!(!all.refuses(resume(next)));
        }
    }

    #[test]
    fn ended_sessions_are_forgotten() {
        let all = FailedResumes::default();
        (0..10_000).for_each(|id| all.record(Resume { session: SessionId(id), ..resume((1, 0)) }, |_| false));
        assert!(all.0.lock().all.len() <= MIN_ROOM);
    }
}
