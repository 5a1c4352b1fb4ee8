//! Statistics about the most requested znodes and those with the highest latency. They are sampled, because counting
//! every request by path would cost more than serving many of them.
//!
//! Up to [`SAMPLES_PER_WINDOW`] requests per [`WINDOW_MS`] are tracked from arrival to reply. Each is weighted to represent the
//! requests that were skipped. A lightly loaded server samples every request.
//!
//! The same samples give the traffic by namespace, which is summed from the table of paths once per second.

use compact_str::CompactString;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{Xid, ZnodePath};
use ostler_wire::multi::ReadOp;
use ostler_wire::{Limits, OpCode, Request};
use serde::{Deserialize, Serialize};

use super::FrontendStats;
use super::namespaces::{Namespaces, Traffic};
use crate::ConnId;
use crate::frontend::request::operation::Kind;

/// Length of a window. Statistics cover the current and the previous window.
const WINDOW_MS: Millis = Millis(10_000);
/// Minimum interval between updates of the traffic by namespace.
const PUBLISH_MS: Millis = Millis(1_000);
/// Target number of samples per window.
const SAMPLES_PER_WINDOW: u64 = 1_000;
/// Maximum number of sampled requests that await a reply. Further samples are counted without their latency.
const MAX_PENDING_SAMPLES: usize = 64;
/// Maximum length of a counted path, in bytes.
const MAX_PATH_BYTES: usize = 1_024;
/// Maximum number of paths per window. A frequently requested path is among the first thousand.
const MAX_PATHS: usize = 1_000;
/// Maximum number of paths that are counted for one multi.
const MAX_PATHS_PER_MULTI: usize = 16;
/// Longest multi that is counted, bytes: the whole multi is decoded for its first paths.
const MAX_MULTI_BYTES: usize = 64 << 10;
/// The fractional part of the golden ratio, scaled to 2^32. Its multiples are evenly distributed, so the sample is fair
/// for any periodic request pattern.
const GOLDEN: u32 = 0x9e37_79b9;

/// Statistics about the requests for one path.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct PathStats {
    pub path: String,
    /// Reads per second.
    pub reads_per_s: f64,
    /// Writes per second.
    pub writes_per_s: f64,
    /// Mean latency from arrival to reply, in milliseconds.
    pub latency_avg_ms: f64,
    /// Maximum latency in the sample, in milliseconds.
    pub latency_max_ms: u64,
}

#[derive(Debug, Default)]
pub(in crate::frontend) struct PathSampler {
    /// Number of requests in the current window.
    arrivals: u32,
    taken: u64,
    /// Number of requests out of 2^32 that are not sampled.
    skipped: u32,
    pending: Vec<PendingSample>,
    /// Samples that are answered, and whose latency has yet to be recorded.
    untimed: Vec<PendingSample>,
    /// Start of the current window.
    since: MonoTime,
    current: PathTable,
    previous: PathTable,
    /// Unpublished traffic that is not in `current`.
    namespaces: Namespaces,
    /// Whether any traffic is unpublished.
    has_traffic: bool,
    next_publication: MonoTime,
}

type PathTable = HashMap<CompactString, PathCounters, FixedState>;

#[derive(Clone, Copy, Debug, Default)]
struct PathCounters {
    /// Traffic that has not been added to the namespaces yet.
    traffic: Traffic,
    /// Requests that have been added.
    reads: f64,
    writes: f64,
    answered: u64,
    latency_total_ms: Millis,
    latency_max_ms: Millis,
}

/// A sampled request that awaits its reply.
#[derive(Debug)]
struct PendingSample {
    connection: ConnId,
    xid: Xid,
    received: MonoTime,
    /// Number of bytes that each byte of the reply represents for each path; 0 for a write.
    reply_weight: f64,
    paths: Vec<CompactString>,
}

impl PathSampler {
    /// Counts a request, and samples it if it is selected.
    #[inline]
    pub(in crate::frontend) fn arrived(
        &mut self,
        connection: ConnId,
        xid: Xid,
        op: OpCode,
        body: &[u8],
        now: MonoTime,
    ) {
        if op == OpCode::Ping {
            return;
        }
        self.arrivals = self.arrivals.wrapping_add(1);
        if self.arrivals.wrapping_mul(GOLDEN) >= self.skipped {
            self.sample(connection, xid, op, body, now);
        }
    }

    fn sample(&mut self, connection: ConnId, xid: Xid, op: OpCode, body: &[u8], now: MonoTime) {
        self.rotate_window(now);
        let paths = paths(op, body);
        if paths.is_empty() {
            return;
        }
        self.taken += 1;
        let weight = f64::from(u32::MAX) / f64::from(u32::MAX - self.skipped).max(1.0);
        if self.taken.is_multiple_of(SAMPLES_PER_WINDOW) {
            // The load has risen: halve the sampling rate.
            self.skipped += (u32::MAX - self.skipped) / 2;
        }
        self.has_traffic = true;
        // The paths of a multi share its size.
        let share = weight / f64::from(paths.len() as u32);
        let is_write = Kind::of(op) == Kind::Write;
        let count = |traffic: &mut Traffic| {
            if is_write {
                traffic.writes += weight;
                traffic.write_bytes += share * f64::from(body.len() as u32);
            } else {
                traffic.reads += weight;
            }
        };
        for path in &paths {
            match of_path(&mut self.current, path) {
                Some(counters) => count(&mut counters.traffic),
                None => {
                    let mut traffic = Traffic::default();
                    count(&mut traffic);
                    self.namespaces.add_path(path, traffic, now);
                }
            }
        }
        if self.pending.len() < MAX_PENDING_SAMPLES {
            let reply_weight = if is_write { 0.0 } else { share };
            self.pending.push(PendingSample { connection, xid, received: now, reply_weight, paths });
        }
    }

    /// Records the size of a reply, if its request was sampled.
    #[inline]
    pub(in crate::frontend) fn answered(
        &mut self,
        connection: ConnId,
        xid: Xid,
        bytes: usize,
        now: MonoTime,
    ) {
        if !self.pending.is_empty() {
            self.finish(connection, xid, bytes, now);
        }
    }

    fn finish(&mut self, connection: ConnId, xid: Xid, bytes: usize, now: MonoTime) {
        let is_match = |pending: &PendingSample| (pending.connection, pending.xid) == (connection, xid);
        let Some(at) = self.pending.iter().position(is_match) else { return };
        // Preserve the order, because a client may reuse an xid while an earlier request with it is outstanding.
        let sample = self.pending.remove(at);
        let read_bytes = sample.reply_weight * f64::from(bytes as u32);
        self.has_traffic = true;
        for path in &sample.paths {
            if let Some(counters) = of_path(&mut self.current, path) {
                counters.traffic.read_bytes += read_bytes;
            } else {
                self.namespaces.add_path(path, Traffic { read_bytes, ..Traffic::default() }, now);
            }
        }
        self.untimed.push(sample);
    }

    /// Records that the replies since the last call are sent now.
    #[inline]
    pub(in crate::frontend) fn record_latencies(&mut self, now: MonoTime) {
        while let Some(PendingSample { received, paths, .. }) = self.untimed.pop() {
            let latency = now.since(received);
            for path in &paths {
                if let Some(counters) = of_path(&mut self.current, path) {
                    counters.answered += 1;
                    counters.latency_total_ms += latency;
                    counters.latency_max_ms = counters.latency_max_ms.max(latency);
                }
            }
        }
    }

    /// Adds the new traffic by namespace to `stats`, if that is due.
    #[inline]
    pub(in crate::frontend) fn publish(&mut self, stats: &FrontendStats, now: MonoTime) {
        if self.has_traffic && now >= self.next_publication {
            (self.has_traffic, self.next_publication) = (false, now + PUBLISH_MS);
            self.sum_namespaces(now);
            stats.namespaces.lock().absorb(std::mem::take(&mut self.namespaces), now);
        }
    }

    /// Moves the new traffic of each path to its namespace.
    #[cold]
    fn sum_namespaces(&mut self, now: MonoTime) {
        for (path, counters) in &mut self.current {
            let traffic = std::mem::take(&mut counters.traffic);
            if traffic != Traffic::default() {
                counters.reads += traffic.reads;
                counters.writes += traffic.writes;
                self.namespaces.add_path(path, traffic, now);
            }
        }
    }

    /// Drops the pending samples of a closed connection.
    pub(in crate::frontend) fn connection_closed(&mut self, connection: ConnId) {
        self.pending.retain(|pending| pending.connection != connection);
    }

    /// Starts a new window if the current one has ended.
    fn rotate_window(&mut self, now: MonoTime) {
        let age = now.since(self.since);
        if age < WINDOW_MS {
            return;
        }
        self.sum_namespaces(now);
        self.previous = std::mem::take(&mut self.current);
        if age >= 2 * WINDOW_MS {
            self.previous.clear();
        }
        // The sampling rate that would have met the target in the last window.
        let share = (SAMPLES_PER_WINDOW as f64 / f64::from(self.arrivals)).min(1.0);
        self.skipped = ((1.0 - share) * f64::from(u32::MAX)) as u32;
        (self.since, self.arrivals, self.taken) = (now, 0, 0);
    }

    /// Returns the statistics of the last 10 to 20 seconds, unordered.
    pub(in crate::frontend) fn facts(&mut self, now: MonoTime) -> Vec<PathStats> {
        self.rotate_window(now);
        self.sum_namespaces(now);
        let before_ms = if self.previous.is_empty() { Millis::ZERO } else { WINDOW_MS };
        let seconds = (now.since(self.since) + before_ms).max(Millis(1_000)).get() as f64 / 1_000.0;
        let mut all = self.previous.clone();
        for (path, counters) in &self.current {
            let sum = all.entry(path.clone()).or_default();
            sum.reads += counters.reads;
            sum.writes += counters.writes;
            sum.answered += counters.answered;
            sum.latency_total_ms += counters.latency_total_ms;
            sum.latency_max_ms = sum.latency_max_ms.max(counters.latency_max_ms);
        }
        let facts = |(path, counters): (CompactString, PathCounters)| PathStats {
            path: path.into(),
            reads_per_s: counters.reads / seconds,
            writes_per_s: counters.writes / seconds,
            latency_avg_ms: counters.latency_total_ms.get() as f64 / counters.answered.max(1) as f64,
            latency_max_ms: counters.latency_max_ms.get(),
        };
        all.into_iter().map(facts).collect()
    }
}

/// Returns the counters of a path, or `None` if the path is new and the table is full.
fn of_path<'f>(counters: &'f mut PathTable, path: &CompactString) -> Option<&'f mut PathCounters> {
    if counters.len() >= MAX_PATHS {
        return counters.get_mut(path);
    }
    Some(counters.entry_ref(path).or_default())
}

/// The paths of a request; none if it cannot be decoded.
fn paths(op: OpCode, body: &[u8]) -> Vec<CompactString> {
    let mut paths: Vec<CompactString> = match op {
        OpCode::Multi | OpCode::MultiRead if body.len() > MAX_MULTI_BYTES => Vec::new(),
        OpCode::Multi | OpCode::MultiRead => match Request::decode(op, body, Limits::default()) {
            Ok(Request::Multi(ops)) => {
                ops.iter().take(MAX_PATHS_PER_MULTI).map(|op| op.path().into()).collect()
            }
            Ok(Request::MultiRead(ops)) => ops
                .iter()
                .take(MAX_PATHS_PER_MULTI)
                .map(|op| match op {
                    ReadOp::GetData { path, .. } | ReadOp::GetChildren { path, .. } => path.as_ref().into(),
                })
                .collect(),
            Ok(_) | Err(_) => Vec::new(),
        },
        _ => Request::path_of(op, body).into_iter().map(|path| path.as_ref().into()).collect(),
    };
    // The paths are not validated yet, and they are printed to terminals.
    paths.retain(|path| path.len() <= MAX_PATH_BYTES && ZnodePath::parse(path).is_ok());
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

    fn of(sampler: &mut PathSampler, path: &str, now: MonoTime) -> Option<PathStats> {
        sampler.facts(now).into_iter().find(|facts| facts.path == path)
    }

    impl PathSampler {
        fn sent(&mut self, connection: ConnId, xid: Xid, bytes: usize, now: MonoTime) {
            self.answered(connection, xid, bytes, now);
            self.record_latencies(now);
        }
    }

    #[test]
    fn a_quiet_server_counts_everything() {
        let (mut sampler, body) = (PathSampler::default(), read("/a"));
        for number in 0..20 {
            sampler.arrived(ConnId(1), Xid(number), OpCode::Exists, &body, MonoTime::ZERO);
        }
        // This reply belongs to another connection.
        sampler.sent(ConnId(2), Xid(3), 20, MonoTime(500));
        sampler.sent(ConnId(1), Xid(3), 20, MonoTime(30));
        sampler.sent(ConnId(1), Xid(4), 20, MonoTime(10));
        sampler.arrived(ConnId(1), Xid::PING, OpCode::Ping, &[], MonoTime::ZERO);
        let facts = of(&mut sampler, "/a", MonoTime(2_000)).unwrap();
        assert_eq!((facts.reads_per_s, facts.writes_per_s), (10.0, 0.0));
        assert_eq!((facts.latency_avg_ms, facts.latency_max_ms), (20.0, 30));
        // The previous window counts; older windows do not.
        assert_eq!(of(&mut sampler, "/a", MonoTime::ZERO + WINDOW_MS).unwrap().reads_per_s, 2.0);
        assert_eq!(of(&mut sampler, "/a", MonoTime::ZERO + 2 * WINDOW_MS), None);
    }

    #[test]
    fn a_window_counts_although_the_next_one_begins_late() {
        let mut sampler = PathSampler::default();
        let delete = body(&Request::Delete { path: "/a".into(), version: -1 });
        (0..20).for_each(|number| {
            sampler.arrived(ConnId(1), Xid(number), OpCode::Delete, &delete, MonoTime::ZERO)
        });
        assert_eq!(
            of(&mut sampler, "/a", MonoTime::ZERO + 2 * WINDOW_MS - Millis(1)).unwrap().writes_per_s,
            2.0
        );
    }

    #[test]
    fn a_server_that_gets_busy_follows_fewer_requests_at_once() {
        let (mut sampler, body) = (PathSampler::default(), read("/a"));
        (0..3_000).for_each(|number| {
            sampler.arrived(ConnId(1), Xid(number), OpCode::Exists, &body, MonoTime::ZERO)
        });
        let rate = of(&mut sampler, "/a", MonoTime(1_000)).unwrap().reads_per_s;
        assert!(sampler.taken < 2_100 && (2_900.0..3_100.0).contains(&rate), "{} for {rate}", sampler.taken);
    }

    #[test]
    fn samples_expire_after_a_long_idle_period() {
        let mut sampler = PathSampler::default();
        sampler.arrived(ConnId(1), Xid(1), OpCode::Exists, &read("/a"), MonoTime::ZERO);
        assert_eq!(sampler.facts(MonoTime::ZERO + 2 * WINDOW_MS), []);
    }

    #[test]
    fn the_requests_of_a_window_decide_how_many_are_followed_in_the_next_and_pings_do_not() {
        for (op, pending) in [(OpCode::Ping, 100..=100), (OpCode::WhoAmI, 20..=30)] {
            let (mut sampler, body) = (PathSampler::default(), read("/a"));
            (0..4_000).for_each(|number| sampler.arrived(ConnId(1), Xid(number), op, &[], MonoTime::ZERO));
            assert!(sampler.pending.is_empty(), "they have no path");
            (0..100).for_each(|number| {
                sampler.arrived(ConnId(1), Xid(number), OpCode::Exists, &body, MonoTime::ZERO + WINDOW_MS)
            });
            assert!(pending.contains(&sampler.taken), "{} after {op:?}", sampler.taken);
        }
    }

    #[test]
    fn a_very_long_multi_is_not_decoded_for_its_paths() {
        let multi =
            |data| body(&Request::Multi(vec![WriteOp::SetData { path: "/a".into(), data, version: -1 }]));
        let data = vec![0; MAX_MULTI_BYTES + 1 - multi(None).len()];
        assert_eq!(paths(OpCode::Multi, &multi(Some(&data[1..]))), ["/a"]);
        assert_eq!(paths(OpCode::Multi, &multi(Some(&data))), [""; 0]);
    }

    #[test]
    fn every_znode_of_a_multi_counts() {
        let check = |path: &'static str| WriteOp::Check { path: path.into(), version: -1 };
        let body = body(&Request::Multi(vec![check("/a"), check("/b"), check("/a")]));
        let mut sampler = PathSampler::default();
        sampler.arrived(ConnId(1), Xid(1), OpCode::Multi, &body, MonoTime::ZERO);
        for path in ["/a", "/b"] {
            assert_eq!(of(&mut sampler, path, MonoTime(1_000)).unwrap().writes_per_s, 1.0);
        }
    }

    /// The result must not depend on the clients' request pattern.
    #[test]
    fn a_busy_server_counts_about_right() {
        let (busy, rare) = (read("/busy"), read("/rare"));
        let mut sampler = PathSampler::default();
        for second in 0..40_u64 {
            for number in 0..100_000_u64 {
                let (body, now) =
                    (if number % 4 == 0 { &rare } else { &busy }, second * 1_000 + number / 100);
                sampler.arrived(ConnId(1), Xid(1), OpCode::Exists, body, MonoTime(now));
                sampler.sent(ConnId(1), Xid(1), 20, MonoTime(now));
            }
        }
        assert!(sampler.taken < 2 * SAMPLES_PER_WINDOW, "{}", sampler.taken);
        let rate = |sampler: &mut PathSampler, path| of(sampler, path, MonoTime(40_000)).unwrap().reads_per_s;
        let (busy, rare) = (rate(&mut sampler, "/busy"), rate(&mut sampler, "/rare"));
        assert!(
            (70_000.0..80_000.0).contains(&busy) && (22_000.0..28_000.0).contains(&rare),
            "{busy} {rare}"
        );
    }

    #[test]
    fn the_maximum_latency_is_recorded_despite_other_requests() {
        let (slow, fast) = (read("/slow"), read("/fast"));
        let mut sampler = PathSampler::default();
        sampler.arrived(ConnId(1), Xid(1), OpCode::Exists, &slow, MonoTime::ZERO);
        for now in 0..1_000 {
            sampler.arrived(ConnId(2), Xid(1), OpCode::Exists, &fast, MonoTime(now));
            sampler.sent(ConnId(2), Xid(1), 20, MonoTime(now));
        }
        sampler.sent(ConnId(1), Xid(1), 20, MonoTime(1_000));
        assert_eq!(of(&mut sampler, "/slow", MonoTime(1_000)).unwrap().latency_max_ms, 1_000);
        assert_eq!(of(&mut sampler, "/fast", MonoTime(1_000)).unwrap().latency_max_ms, 0);
    }

    #[test]
    fn invalid_paths_are_not_counted() {
        let mut sampler = PathSampler::default();
        for path in ["/a\n\u{1b}[2J", "a", &format!("/{}", "a".repeat(MAX_PATH_BYTES))] {
            sampler.arrived(ConnId(1), Xid(1), OpCode::Exists, &read(path), MonoTime::ZERO);
        }
        assert_eq!(sampler.facts(MonoTime::ZERO), []);
    }

    #[test]
    fn memory_is_bounded() {
        let mut sampler = PathSampler::default();
        for number in 0..3_000 {
            let body = read(&format!("/{number}"));
            sampler.arrived(ConnId(1), Xid(number), OpCode::Exists, &body, MonoTime::ZERO);
        }
        assert_eq!((sampler.current.len(), sampler.pending.len()), (MAX_PATHS, MAX_PENDING_SAMPLES));
        sampler.connection_closed(ConnId(1));
        assert_eq!(sampler.pending.len(), 0);
    }

    #[test]
    fn traffic_is_published_once_by_namespace_even_if_the_table_of_paths_is_full() {
        let (mut sampler, stats) = (PathSampler::default(), FrontendStats::default());
        let delete = body(&Request::Delete { path: "/b/c".into(), version: -1 });
        // Several windows, each with more paths than the table holds.
        for number in 0..30_000 {
            let now = MonoTime(number);
            sampler.arrived(ConnId(1), Xid(1), OpCode::Exists, &read(&format!("/a/{number}")), now);
            sampler.sent(ConnId(1), Xid(1), 100, now);
            sampler.arrived(ConnId(1), Xid(2), OpCode::Delete, &delete, now);
            sampler.sent(ConnId(1), Xid(2), 100, now);
            sampler.publish(&stats, now);
        }
        sampler.publish(&stats, MonoTime(31_000));
        let namespaces = stats.take_namespaces();
        let [("a", a), ("b", b)] = namespaces.iter().collect::<Vec<_>>()[..] else {
            panic!("{namespaces:?}")
        };
        let requests = [a.reads, a.read_bytes / 100.0, b.writes, b.write_bytes / delete.len() as f64];
        assert!(requests.iter().all(|count| (29_000.0..31_000.0).contains(count)), "{requests:?}");
        assert_eq!([a.writes, a.write_bytes, b.reads, b.read_bytes], [0.0; 4]);
        sampler.publish(&stats, MonoTime(40_000));
        assert_eq!(stats.take_namespaces().iter().count(), 0);
    }
}
