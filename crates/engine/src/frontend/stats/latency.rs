//! Measures the latency of requests. The time that a frontend is given does not advance while it works, so a reply is timed
//! when the server is about to send it.

use ostler_types::time::MonoTime;
use ostler_wire::OpCode;

use crate::ConnToken;
use crate::frontend::Frontend;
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
}

impl Frontend {
    /// Records the latencies of the replies since the last call. Call this before the output is flushed. Reads `clock` at most once.
    pub fn record_latencies(&mut self, clock: impl FnOnce() -> MonoTime) {
        if self.untimed.0.is_empty() {
            return;
        }
        let now = clock();
        for &(Origin { connection, received, is_logged }, count) in &self.untimed.0 {
            let latency = now.since(received);
            let histogram = if is_logged { &self.stats.write_ms } else { &self.stats.read_ms };
            histogram.record_many(latency.get(), count, now);
            if let Some(connection) = self.connections.by_token_mut(connection) {
                connection.stats.record_latency(latency, count, now);
            }
        }
        self.untimed.0.clear();
        self.path_sampler.record_latencies(now);
    }
}
