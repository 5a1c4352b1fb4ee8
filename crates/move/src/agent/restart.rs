//! Observes whether ZooKeeper starts after a rollback.

use std::time::{Duration, Instant};

use ostler_datadir::offline::zookeeper::LiveImport;

use crate::check;
use crate::context::Context;
use crate::layout::Lock;
use crate::machine::Restart;

/// ZooKeeper may log each query.
const QUERY_INTERVAL: Duration = Duration::from_millis(250);
/// Limit on the start with an empty tree. It is generous, because a ZooKeeper that exceeds it is killed.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit grows by a second for this many bytes of the snapshot. ZooKeeper loads about four times as much.
const BYTES_PER_SECOND: u64 = 4 << 20;

pub struct RestartWatch {
    began: Instant,
    limit: Duration,
    next_query: Instant,
}

impl RestartWatch {
    pub fn new(context: &Context) -> RestartWatch {
        let limit =
            START_TIMEOUT + Duration::from_secs(check::snapshot_bytes(&context.layout) / BYTES_PER_SECOND);
        RestartWatch { began: Instant::now(), limit, next_query: Instant::now() }
    }

    pub fn poll(&mut self, context: &Context) -> Restart {
        let layout = &context.layout;
        // An export has no log, so this also covers a time in which the agent was not running.
        if LiveImport::logs(&layout.log_dir).is_ok_and(|logs| !logs.is_empty()) {
            return Restart::Served;
        }
        if Instant::now() >= self.next_query {
            let (answer, is_late) =
                (check::query_zookeeper(&context.config), self.began.elapsed() > self.limit);
            self.next_query = Instant::now() + QUERY_INTERVAL;
            match answer {
                // A TLS port shows only that the process is alive.
                Ok(stats) if stats.is_some() || is_late => return Restart::Served,
                Err(error) if is_late => {
                    return Restart::Failed(format!("after {} s, {error}", self.limit.as_secs()));
                }
                _ => {}
            }
        }
        // The guard takes the second lock before it releases the first.
        if [Lock::Standby, Lock::Guard].into_iter().all(|lock| layout.is_held(lock) == Ok(false)) {
            return Restart::Failed("ZooKeeper and its guard have exited; see ZooKeeper's log".to_owned());
        }
        Restart::Awaited
    }
}
