//! Statistics about the most requested znodes and those with the highest latency. They are sampled, because counting
//! every request by path would cost more than serving many of them.
//!
//! Up to [`ENOUGH`] requests per [`WINDOW_MS`] are tracked from arrival to reply. Each is weighted to represent the
//! requests that were skipped. A lightly loaded server samples every request.

use compact_str::CompactString;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ostler_types::{Xid, ZnodePath};
use ostler_wire::multi::ReadOp;
use ostler_wire::{Limits, OpCode, Request};
use serde::{Deserialize, Serialize};

use super::request::is_write;
use crate::{ConnId, Millis};

/// Length of a window. Statistics cover the current and the previous window.
const WINDOW_MS: Millis = 10_000;
/// Target number of samples per window.
const ENOUGH: u64 = 1_000;
/// Maximum number of sampled requests that await a reply. Further samples are counted without their latency.
const MOST_FOLLOWED: usize = 64;
/// Maximum length of a counted path, in bytes.
const LONGEST_PATH: usize = 1_024;
/// Maximum number of paths per window. A frequently requested path is among the first thousand.
const MOST_PATHS: usize = 1_000;
/// Maximum number of paths that are counted for one multi.
const MOST_OF_MULTI: usize = 16;
/// Longest multi that is counted, bytes: the whole multi is decoded for its first paths.
const LONGEST_MULTI: usize = 64 << 10;
/// The fractional part of the golden ratio, scaled to 2^32. Its multiples are evenly distributed, so the sample is fair
/// for any periodic request pattern.
const GOLDEN: u32 = 0x9e37_79b9;

/// Statistics about the requests for one path.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct PathFacts {
    pub path: String,
    /// Reads per second.
    pub reads_per_s: f64,
    /// Writes per second.
    pub writes_per_s: f64,
    /// Mean latency from arrival to reply, in milliseconds.
    pub latency_avg_ms: f64,
    /// Maximum latency in the sample, in milliseconds.
    pub latency_max_ms: Millis,
}

#[derive(Debug, Default)]
pub(super) struct Samples {
    /// Number of requests in the current window.
    arrivals: u32,
    taken: u64,
    /// Number of requests out of 2^32 that are not sampled.
    skipped: u32,
    followed: Vec<Followed>,
    /// Start of the current window.
    since: Millis,
    running: Figures,
    before: Figures,
}

type Figures = HashMap<CompactString, PathFigures, FixedState>;

#[derive(Clone, Copy, Debug, Default)]
struct PathFigures {
    reads: f64,
    writes: f64,
    answered: u64,
    latency_total_ms: Millis,
    latency_max_ms: Millis,
}

/// A sampled request that awaits its reply.
#[derive(Debug)]
struct Followed {
    connection: ConnId,
    xid: Xid,
    received: Millis,
    paths: Vec<CompactString>,
}

impl Samples {
    /// Counts a request, and samples it if it is selected.
    #[inline]
    pub(super) fn arrived(&mut self, connection: ConnId, xid: Xid, op: OpCode, body: &[u8], now: Millis) {
        if op == OpCode::Ping {
            return;
        }
        self.arrivals = self.arrivals.wrapping_add(1);
        if self.arrivals.wrapping_mul(GOLDEN) >= self.skipped {
            self.follow(connection, xid, op, body, now);
        }
    }

    fn follow(&mut self, connection: ConnId, xid: Xid, op: OpCode, body: &[u8], now: Millis) {
        self.turn(now);
        let paths = paths(op, body);
        if paths.is_empty() {
            return;
        }
        self.taken += 1;
        let stands_for = f64::from(u32::MAX) / f64::from(u32::MAX - self.skipped).max(1.0);
        if self.taken.is_multiple_of(ENOUGH) {
            // The load has risen: halve the sampling rate.
            self.skipped += (u32::MAX - self.skipped) / 2;
        }
        for path in &paths {
            if let Some(figures) = of_path(&mut self.running, path) {
                *(if is_write(op) { &mut figures.writes } else { &mut figures.reads }) += stands_for;
            }
        }
        if self.followed.len() < MOST_FOLLOWED {
            self.followed.push(Followed { connection, xid, received: now, paths });
        }
    }

    /// Records the latency of a request if it was sampled.
    #[inline]
    pub(super) fn answered(&mut self, connection: ConnId, xid: Xid, now: Millis) {
        if !self.followed.is_empty() {
            self.finish(connection, xid, now);
        }
    }

    fn finish(&mut self, connection: ConnId, xid: Xid, now: Millis) {
        let is_it = |followed: &Followed| (followed.connection, followed.xid) == (connection, xid);
        let Some(at) = self.followed.iter().position(is_it) else { return };
        // Preserve the order, because a client may reuse an xid while an earlier request with it is outstanding.
        let Followed { received, paths, .. } = self.followed.remove(at);
        let latency = now.saturating_sub(received);
        for path in &paths {
            if let Some(figures) = of_path(&mut self.running, path) {
                figures.answered += 1;
                figures.latency_total_ms += latency;
                figures.latency_max_ms = figures.latency_max_ms.max(latency);
            }
        }
    }

    /// Drops the pending samples of a closed connection.
    pub(super) fn gone(&mut self, connection: ConnId) {
        self.followed.retain(|followed| followed.connection != connection);
    }

    /// Starts a new window if the current one has ended.
    fn turn(&mut self, now: Millis) {
        let age = now.saturating_sub(self.since);
        if age < WINDOW_MS {
            return;
        }
        self.before = std::mem::take(&mut self.running);
        if age >= 2 * WINDOW_MS {
            self.before.clear();
        }
        // The sampling rate that would have met the target in the last window.
        let share = (ENOUGH as f64 / f64::from(self.arrivals)).min(1.0);
        self.skipped = ((1.0 - share) * f64::from(u32::MAX)) as u32;
        (self.since, self.arrivals, self.taken) = (now, 0, 0);
    }

    /// Returns the statistics of the last 10 to 20 seconds, unordered.
    pub(super) fn facts(&mut self, now: Millis) -> Vec<PathFacts> {
        self.turn(now);
        let before_ms = if self.before.is_empty() { 0 } else { WINDOW_MS };
        let seconds = (now.saturating_sub(self.since) + before_ms).max(1_000) as f64 / 1_000.0;
        let mut all = self.before.clone();
        for (path, figures) in &self.running {
            let sum = all.entry(path.clone()).or_default();
            sum.reads += figures.reads;
            sum.writes += figures.writes;
            sum.answered += figures.answered;
            sum.latency_total_ms += figures.latency_total_ms;
            sum.latency_max_ms = sum.latency_max_ms.max(figures.latency_max_ms);
        }
        let facts = |(path, figures): (CompactString, PathFigures)| PathFacts {
            path: path.into(),
            reads_per_s: figures.reads / seconds,
            writes_per_s: figures.writes / seconds,
            latency_avg_ms: figures.latency_total_ms as f64 / figures.answered.max(1) as f64,
            latency_max_ms: figures.latency_max_ms,
        };
        all.into_iter().map(facts).collect()
    }
}

/// Returns the counters of a path, or `None` if the path is new and the table is full.
fn of_path<'f>(figures: &'f mut Figures, path: &CompactString) -> Option<&'f mut PathFigures> {
    if figures.len() >= MOST_PATHS {
        return figures.get_mut(path);
    }
    Some(figures.entry_ref(path.as_str()).or_default())
}

/// The paths of a request; none if it cannot be decoded.
fn paths(op: OpCode, body: &[u8]) -> Vec<CompactString> {
    let mut paths: Vec<CompactString> = match op {
        OpCode::Multi | OpCode::MultiRead if body.len() > LONGEST_MULTI => Vec::new(),
        OpCode::Multi | OpCode::MultiRead => match Request::decode(op, body, Limits::default()) {
            Ok(Request::Multi(ops)) => ops.iter().take(MOST_OF_MULTI).map(|op| op.path().into()).collect(),
            Ok(Request::MultiRead(ops)) => ops
                .iter()
                .take(MOST_OF_MULTI)
                .map(|op| match op {
                    ReadOp::GetData { path, .. } | ReadOp::GetChildren { path, .. } => path.as_ref().into(),
                })
                .collect(),
            Ok(_) | Err(_) => Vec::new(),
        },
        _ => Request::path_of(op, body).into_iter().map(|path| path.as_ref().into()).collect(),
    };
    // The paths are not validated yet, and they are printed to terminals.
    paths.retain(|path| path.len() <= LONGEST_PATH && ZnodePath::parse(path).is_ok());
    paths.sort_unstable();
    paths.dedup();
    paths
}

#[cfg(test)]
mod tests {
    use ostler_wire::multi::WriteOp;
    use ostler_wire::{RequestHeader, frame};

    use super::*;

    fn body(request: &Request<'_>) -> Vec<u8> {
        let mut frame = Vec::new();
        request.encode(Xid(1), &mut frame);
        frame.split_off(frame::LENGTH_BYTES + RequestHeader::BYTES)
    }

    fn read(path: &str) -> Vec<u8> {
        body(&Request::Exists { path: path.into(), watch: false })
    }

    fn of(samples: &mut Samples, path: &str, now: Millis) -> Option<PathFacts> {
        samples.facts(now).into_iter().find(|facts| facts.path == path)
    }

    #[test]
    fn a_quiet_server_counts_everything() {
        let (mut samples, body) = (Samples::default(), read("/a"));
        for number in 0..20 {
            samples.arrived(ConnId(1), Xid(number), OpCode::Exists, &body, 0);
        }
        // This reply belongs to another connection.
        samples.answered(ConnId(2), Xid(3), 500);
        samples.answered(ConnId(1), Xid(3), 30);
        samples.answered(ConnId(1), Xid(4), 10);
        samples.arrived(ConnId(1), Xid::PING, OpCode::Ping, &[], 0);
        let facts = of(&mut samples, "/a", 2_000).unwrap();
        assert_eq!((facts.reads_per_s, facts.writes_per_s), (10.0, 0.0));
        assert_eq!((facts.latency_avg_ms, facts.latency_max_ms), (20.0, 30));
        // The previous window counts; older windows do not.
        assert_eq!(of(&mut samples, "/a", WINDOW_MS).unwrap().reads_per_s, 2.0);
        assert_eq!(of(&mut samples, "/a", 2 * WINDOW_MS), None);
    }

    #[test]
    fn a_window_counts_although_the_next_one_begins_late() {
        let mut samples = Samples::default();
        let delete = body(&Request::Delete { path: "/a".into(), version: -1 });
        (0..20).for_each(|number| samples.arrived(ConnId(1), Xid(number), OpCode::Delete, &delete, 0));
        assert_eq!(of(&mut samples, "/a", 2 * WINDOW_MS - 1).unwrap().writes_per_s, 2.0);
    }

    #[test]
    fn a_server_that_gets_busy_follows_fewer_requests_at_once() {
        let (mut samples, body) = (Samples::default(), read("/a"));
        (0..3_000).for_each(|number| samples.arrived(ConnId(1), Xid(number), OpCode::Exists, &body, 0));
        let rate = of(&mut samples, "/a", 1_000).unwrap().reads_per_s;
        assert!(samples.taken < 2_100 && (2_900.0..3_100.0).contains(&rate), "{} for {rate}", samples.taken);
    }

    #[test]
    fn what_was_asked_before_a_long_silence_is_forgotten() {
        let mut samples = Samples::default();
        samples.arrived(ConnId(1), Xid(1), OpCode::Exists, &read("/a"), 0);
        assert_eq!(samples.facts(2 * WINDOW_MS), []);
    }

    #[test]
    fn the_requests_of_a_window_decide_how_many_are_followed_in_the_next_and_pings_do_not() {
        for (op, followed) in [(OpCode::Ping, 100..=100), (OpCode::WhoAmI, 20..=30)] {
            let (mut samples, body) = (Samples::default(), read("/a"));
            (0..4_000).for_each(|number| samples.arrived(ConnId(1), Xid(number), op, &[], 0));
            assert!(samples.followed.is_empty(), "they have no path");
            (0..100)
                .for_each(|number| samples.arrived(ConnId(1), Xid(number), OpCode::Exists, &body, WINDOW_MS));
            assert!(followed.contains(&samples.taken), "{} after {op:?}", samples.taken);
        }
    }

    #[test]
    fn a_very_long_multi_is_not_decoded_for_its_paths() {
        let multi =
            |data| body(&Request::Multi(vec![WriteOp::SetData { path: "/a".into(), data, version: -1 }]));
        let data = vec![0; LONGEST_MULTI + 1 - multi(None).len()];
        assert_eq!(paths(OpCode::Multi, &multi(Some(&data[1..]))), ["/a"]);
        assert_eq!(paths(OpCode::Multi, &multi(Some(&data))), [""; 0]);
    }

    #[test]
    fn every_znode_of_a_multi_counts() {
        let check = |path: &'static str| WriteOp::Check { path: path.into(), version: -1 };
        let body = body(&Request::Multi(vec![check("/a"), check("/b"), check("/a")]));
        let mut samples = Samples::default();
        samples.arrived(ConnId(1), Xid(1), OpCode::Multi, &body, 0);
        for path in ["/a", "/b"] {
            assert_eq!(of(&mut samples, path, 1_000).unwrap().writes_per_s, 1.0);
        }
    }

    /// The result must not depend on the clients' request pattern.
    #[test]
    fn a_busy_server_counts_about_right() {
        let (busy, rare) = (read("/busy"), read("/rare"));
        let mut samples = Samples::default();
        for second in 0..40_u64 {
            for number in 0..100_000_u64 {
                let (body, now) =
                    (if number % 4 == 0 { &rare } else { &busy }, second * 1_000 + number / 100);
                samples.arrived(ConnId(1), Xid(1), OpCode::Exists, body, now);
                samples.answered(ConnId(1), Xid(1), now);
            }
        }
        assert!(samples.taken < 2 * ENOUGH, "{}", samples.taken);
        let rate = |samples: &mut Samples, path| of(samples, path, 40_000).unwrap().reads_per_s;
        let (busy, rare) = (rate(&mut samples, "/busy"), rate(&mut samples, "/rare"));
        assert!(
            (70_000.0..80_000.0).contains(&busy) && (22_000.0..28_000.0).contains(&rare),
            "{busy} {rare}"
        );
    }

    #[test]
    fn the_slowest_is_known_whatever_is_asked_meanwhile() {
        let (slow, fast) = (read("/slow"), read("/fast"));
        let mut samples = Samples::default();
        samples.arrived(ConnId(1), Xid(1), OpCode::Exists, &slow, 0);
        for now in 0..1_000 {
            samples.arrived(ConnId(2), Xid(1), OpCode::Exists, &fast, now);
            samples.answered(ConnId(2), Xid(1), now);
        }
        samples.answered(ConnId(1), Xid(1), 1_000);
        assert_eq!(of(&mut samples, "/slow", 1_000).unwrap().latency_max_ms, 1_000);
        assert_eq!(of(&mut samples, "/fast", 1_000).unwrap().latency_max_ms, 0);
    }

    #[test]
    fn what_is_no_path_is_not_kept() {
        let mut samples = Samples::default();
        for path in ["/a\n\u{1b}[2J", "a", &format!("/{}", "a".repeat(LONGEST_PATH))] {
            samples.arrived(ConnId(1), Xid(1), OpCode::Exists, &read(path), 0);
        }
        assert_eq!(samples.facts(0), []);
    }

    #[test]
    fn what_is_kept_is_bounded() {
        let mut samples = Samples::default();
        for number in 0..3_000 {
            let body = read(&format!("/{number}"));
            samples.arrived(ConnId(1), Xid(number), OpCode::Exists, &body, 0);
        }
        assert_eq!((samples.running.len(), samples.followed.len()), (MOST_PATHS, MOST_FOLLOWED));
        samples.gone(ConnId(1));
        assert_eq!(samples.followed.len(), 0);
    }
}
