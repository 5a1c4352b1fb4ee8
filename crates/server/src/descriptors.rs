//! The file descriptor budget. Each client uses one descriptor, and the log must never run out.

use ostler_admin::http;
use ostler_config::ServerConfig;
use ostler_runtime::disk::snapshot_download;
use ostler_runtime::limits::memory::Sizes;

/// Standard streams, listeners, pollers and wakers of the permanent threads, and directory locks.
const FIXED: usize = 32;
/// Poller and waker.
const PER_WORKER: usize = 2;
/// The current, next and preallocating segments, an old segment, and their directory.
const LOG: usize = 5;
/// One snapshot written and verified, one received, one restored, the directory listing, and the session records.
const SNAPSHOTS: usize = 5;
/// A link in each direction, a snapshot transfer, a log segment for catching up, and the attempts to replace a link.
const PER_SERVER: usize = 4 + ostler_peers::CONNECT_ATTEMPTS;
/// Ensemble size to reserve for, so that the ensemble can grow without a restart of this server.
const SERVERS: usize = 9;
/// A capacity below this many clients causes a warning at startup.
const LOW_CAPACITY: usize = 1_000;

/// The remedy for too few descriptors.
pub const REMEDY: &str =
    "raise the hard limit (ulimit -Hn, LimitNOFILE= of a systemd unit, --ulimit nofile= of a container)";

/// Returns the open file limit that a server needs for this many clients.
pub fn needed(config: &ServerConfig, clients: usize) -> usize {
    clients + reserve(config, Sizes::new(config).workers)
}

/// Returns the number of descriptors available to clients; `None` if there is no limit.
pub(crate) fn for_clients(config: &ServerConfig, workers: usize) -> Option<usize> {
    let limit = usize::try_from(ostler_platform::open_files::limit()?).unwrap_or(usize::MAX);
    let capacity = capacity(limit, reserve(config, workers));
    if capacity < LOW_CAPACITY
        || config.listen.max_connections.is_some_and(|max| capacity < max.get() as usize)
    {
        tracing::warn!(
            limit,
            clients = capacity,
            "the open file limit allows only a few client connections; {REMEDY}"
        );
    }
    Some(capacity)
}

/// Descriptors reserved for everything but clients.
fn reserve(config: &ServerConfig, workers: usize) -> usize {
    let scrapers = config.metrics.prometheus.as_ref().map_or(0, |_| http::SCRAPERS);
    let http =
        http::LOCAL_CONNECTIONS + scrapers + config.admin.as_ref().map_or(0, |_| http::ADMIN_CONNECTIONS);
    let servers = config.ensemble.as_ref().map_or(0, |ensemble| {
        ostler_peers::STRANGERS
            + 2 * (ostler_peers::TRANSFERS + ostler_peers::QUESTIONS)
            + PER_SERVER * ensemble.servers.len().max(SERVERS)
    });
    FIXED + PER_WORKER * workers + LOG + SNAPSHOTS + snapshot_download::OPEN_FILES + http + servers
}

/// Clients get at least a quarter of a very low limit, since the whole reserve is rarely needed.
fn capacity(limit: usize, reserve: usize) -> usize {
    limit.saturating_sub(reserve).max(limit / 4)
}

#[cfg(test)]
mod tests {
    use ostler_config::{Overrides, standalone_default};

    use super::*;

    #[test]
    fn descriptors_are_reserved_for_the_log_and_peers() {
        let config = standalone_default(&Overrides::default()).unwrap().config;
        let reserve = reserve(&config, 8);
        assert!((FIXED + LOG..144).contains(&reserve), "{reserve}");
        assert_eq!(capacity(1_024, reserve), 1_024 - reserve);
        assert_eq!(capacity(64, reserve), 16);
    }
}
