//! The busiest paths and clients and the most watched znodes, merged from all servers.

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use ostler_engine::{ConnectionInfo, PathStats};
use ostler_platform::clock;
use ostler_runtime::messages::WorkerMessage;
use ostler_types::SessionId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::cache::Cached;
use crate::handle::ServerHandle;
use crate::metrics::rounded;
use crate::peer_query::{NoAnswer, PeerQuery, Replies, query_all};
use crate::reports::abbreviation;
use crate::reports::paths::{rate, sum};

/// Number of entries per list that each server reports. It exceeds the number shown because the lists are merged.
const REPORTED: usize = 500;
/// Longer paths are omitted from the most watched ones, which bounds the memory of that list.
const MAX_WATCHED_PATH_BYTES: usize = 1 << 10;

/// Rounds the statistics for output. `ostler top --json` uses the same field names.
fn round_rates(path: PathStats) -> PathStats {
    PathStats {
        reads_per_s: rounded(path.reads_per_s),
        writes_per_s: rounded(path.writes_per_s),
        latency_avg_ms: rounded(path.latency_avg_ms),
        ..path
    }
}

/// A client's connection.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct BusyClient {
    session: String,
    server: i64,
    address: String,
    received_per_s: f64,
    queued: usize,
    last_operation: String,
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct Watched {
    path: String,
    watchers: usize,
}

/// The load report of one server.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct ServerLoad {
    paths: Vec<PathStats>,
    clients: Vec<BusyClient>,
    watched: Vec<Watched>,
}

/// The time of the previous poll, and each session's request count at that time.
#[derive(Default)]
pub(crate) struct RequestCounts(Mutex<Option<(Instant, HashMap<SessionId, u64>)>>);

impl RequestCounts {
    /// Returns each connection's requests per second since the previous poll, or since it was opened.
    fn rates(&self, connections: &[ConnectionInfo]) -> Vec<f64> {
        let now = Instant::now();
        let mut last = self.0.lock();
        let rate = |connection: &ConnectionInfo| {
            let before =
                last.as_ref().and_then(|(at, counts)| Some((*at, *counts.get(&connection.session)?)));
            let before = before.filter(|(_, received)| *received <= connection.received);
            let (seconds, received) = match before {
                Some((at, received)) => ((now - at).as_secs_f64(), connection.received - received),
                None => (connection.age_ms.get() as f64 / 1_000.0, connection.received),
            };
            received as f64 / seconds.max(1.0)
        };
        let rates = connections.iter().map(rate).collect();
        let counts = connections.iter().map(|connection| (connection.session, connection.received));
        *last = Some((now, counts.collect()));
        rates
    }
}

impl ServerLoad {
    pub(crate) fn gather(
        server: &ServerHandle,
        counts: &RequestCounts,
        watched: &Cached<Vec<Watched>>,
    ) -> ServerLoad {
        let mut paths = sum(server.query_workers(WorkerMessage::Paths).into_iter().flatten());
        // Include the slowest paths, however low their request rate.
        paths.sort_by(|a, b| rate(b).total_cmp(&rate(a)));
        let mut slow = paths.split_off(paths.len().min(REPORTED / 2));
        slow.sort_by_key(|path| std::cmp::Reverse(path.latency_max_ms));
        paths.extend(slow.into_iter().take(REPORTED / 2));
        ServerLoad {
            paths,
            clients: clients(server, counts),
            watched: watched.get(|| count_watchers(server)).to_vec(),
        }
    }
}

fn clients(server: &ServerHandle, counts: &RequestCounts) -> Vec<BusyClient> {
    let reported = server.connection_facts(clock::now()).into_iter();
    let connections: Vec<ConnectionInfo> =
        reported.filter(|reported| reported.session != SessionId::NONE).collect();
    let mut rates: Vec<(f64, &ConnectionInfo)> =
        counts.rates(&connections).into_iter().zip(&connections).collect();
    rates.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    let client = |(rate, connection): (f64, &ConnectionInfo)| BusyClient {
        session: connection.session.to_string(),
        server: server.server_id(),
        address: connection.peer.to_string(),
        received_per_s: rounded(rate),
        queued: connection.outstanding,
        last_operation: connection.last_op.map_or("", abbreviation).to_owned(),
    };
    rates.into_iter().take(REPORTED).map(client).collect()
}

/// Returns the znodes with the most watchers on this server.
fn count_watchers(server: &ServerHandle) -> Vec<Watched> {
    let mut all = Vec::new();
    for worker in &server.workers {
        let (mut top, mut cursor): (Vec<(String, usize)>, _) = (Vec::new(), Some(0));
        while let Some(from) = cursor {
            // Request only paths that would enter the top list, to avoid copying the others.
            let least =
                if top.len() < REPORTED { 1 } else { top.last().map_or(1, |(_, watchers)| watchers + 1) };
            let Some((more, next)) =
                server.query_worker(worker, |answer| WorkerMessage::WatchedMost(from, least, answer))
            else {
                break;
            };
            top.extend(more.into_iter().filter(|(path, _)| path.len() <= MAX_WATCHED_PATH_BYTES));
            top.sort_by_key(|(_, watchers)| std::cmp::Reverse(*watchers));
            top.truncate(REPORTED);
            cursor = next;
        }
        all.append(&mut top);
    }
    most_watched(all.into_iter().map(|(path, watchers)| Watched { path, watchers }), REPORTED)
}

fn most_watched(all: impl Iterator<Item = Watched>, limit: usize) -> Vec<Watched> {
    let mut sums: BTreeMap<String, usize> = BTreeMap::new();
    all.for_each(|watched| *sums.entry(watched.path).or_default() += watched.watchers);
    let mut watched: Vec<Watched> =
        sums.into_iter().map(|(path, watchers)| Watched { path, watchers }).collect();
    watched.sort_by_key(|watched| std::cmp::Reverse(watched.watchers));
    watched.truncate(limit);
    watched
}

/// The merged load reports of all servers.
pub(crate) struct EnsembleLoad {
    pub(crate) now_ms: i64,
    paths: Vec<PathStats>,
    pub(crate) clients: Vec<BusyClient>,
    pub(crate) watched: Vec<Watched>,
    pub(crate) no_answer: Vec<NoAnswer>,
}

impl EnsembleLoad {
    pub(crate) fn gather(server: &ServerHandle, own: ServerLoad) -> EnsembleLoad {
        let Replies { answers, no_answer } = query_all(server, &PeerQuery::Hot, own);
        let (mut paths, mut clients, mut watched) = (Vec::new(), Vec::new(), Vec::new());
        for answer in answers {
            paths.extend(answer.paths);
            clients.extend(answer.clients);
            watched.extend(answer.watched);
        }
        clients.sort_by(|one, other| other.received_per_s.total_cmp(&one.received_per_s));
        let watched = most_watched(watched.into_iter(), REPORTED);
        EnsembleLoad { now_ms: clock::wall_ms(), paths: sum(paths), clients, watched, no_answer }
    }

    pub(crate) fn top(&self, limit: usize, by: impl Fn(&PathStats) -> f64) -> Vec<PathStats> {
        let mut paths: Vec<&PathStats> = self.paths.iter().filter(|path| by(path) > 0.0).collect();
        paths.sort_by(|a, b| by(b).total_cmp(&by(a)).then_with(|| a.path.cmp(&b.path)));
        paths.into_iter().take(limit).cloned().map(round_rates).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_paths_of_several_servers_are_merged() {
        let path = |path: &str, reads_per_s, latency_avg_ms, latency_max_ms| PathStats {
            path: path.to_owned(),
            reads_per_s,
            writes_per_s: 0.0,
            latency_avg_ms,
            latency_max_ms,
        };
        let all = [path("/a", 3.0, 1.0, 5), path("/b", 2.0, 0.0, 0), path("/a", 1.0, 5.0, 2)];
        let paths = sum(all);
        assert_eq!(paths, [path("/a", 4.0, 2.0, 5), path("/b", 2.0, 0.0, 0)]);
        let all = EnsembleLoad { now_ms: 0, paths, clients: vec![], watched: vec![], no_answer: vec![] };
        assert_eq!(all.top(1, rate)[0].path, "/a");
        assert_eq!(
            all.top(9, |path| path.latency_max_ms as f64).len(),
            1,
            "a path with zero latency is not listed"
        );
    }
}
