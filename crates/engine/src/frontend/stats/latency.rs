//! Measures the latency of requests. The time that a frontend is given does not advance while it works, so a reply is timed
//! when the server is about to send it.

use ostler_types::time::MonoTime;
use ostler_wire::OpCode;

use super::FrontendStats;
use crate::ConnToken;
use crate::frontend::connection::connections::Connections;
use crate::frontend::request::operation::Kind;

/// The replies that have not been timed yet.
#[derive(Debug, Default)]
pub(in crate::frontend) struct UntimedReplies(Vec<(Origin, u64)>);

/// Consecutive replies with the same origin share an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Origin {
    connection: ConnToken,
    received: MonoTime,
    is_logged: bool,
}

impl UntimedReplies {
    #[inline]
    pub(in crate::frontend) fn push(&mut self, connection: ConnToken, op: OpCode, received: MonoTime) {
        let is_logged = matches!(Kind::of(op), Kind::Write | Kind::Close) || op == OpCode::CreateSession;
        let origin = Origin { connection, received, is_logged };
        match self.0.last_mut() {
            Some((last, count)) if *last == origin => *count += 1,
            _ => self.0.push((origin, 1)),
        }
    }

    pub(in crate::frontend) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records the latencies of these replies, which are sent `now`.
    #[inline]
    pub(in crate::frontend) fn record(
        &mut self,
        connections: &mut Connections,
        stats: &FrontendStats,
        now: MonoTime,
    ) {
        for &(Origin { connection, received, is_logged }, count) in &self.0 {
            let latency = now.since(received);
            let histogram = if is_logged { &stats.write_ms } else { &stats.read_ms };
            histogram.record_many(latency.get(), count, now);
            if let Some(connection) = connections.by_token_mut(connection) {
                connection.stats.record_latency(latency, count, now);
            }
        }
        self.0.clear();
    }
}
