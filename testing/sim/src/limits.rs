//! Resource limits of a run's servers. A few clients never reach the defaults, so some runs use tight limits.

use std::num::NonZeroU32;

use ostler_engine::{ExpirySettings, RecorderSettings};
use ostler_tree::HistoryLimits;
use ostler_types::threshold;

use crate::server::SESSION_TIMEOUT_MS;
use crate::{Micros, Options, Random, Scenario};

/// A size of the log that forces a snapshot, and that a few clients reach. An idle ensemble reaches it within hours.
const SMALL_SNAP_BYTES: u64 = 20 << 10;

/// Limits shared by all servers of a run.
#[derive(Clone, Debug)]
pub(crate) struct ServerLimits {
    /// Limits per frontend: requests in flight, their bytes, and unsent bytes in addition to one large response.
    pub(crate) outstanding: usize,
    pub(crate) held_bytes: usize,
    pub(crate) unsent_bytes: usize,
    /// Writes between two snapshots. If `None`, each start draws a random number.
    pub(crate) snap_count: Option<u64>,
    pub(crate) snap_bytes: Option<u64>,
    /// The most by which a server may run ahead of its disk, unless it is the default.
    pub(crate) backlog_bytes: Option<usize>,
    pub(crate) expiry: ExpirySettings,
    pub(crate) recorder: RecorderSettings,
    pub(crate) history: HistoryLimits,
    pub(crate) has_stock_clients: bool,
}

impl ServerLimits {
    pub(crate) fn of(options: &Options) -> ServerLimits {
        let usual = ServerLimits {
            outstanding: 1_000,
            held_bytes: 32 << 20,
            unsent_bytes: 64 << 20,
            snap_count: options.snap_count,
            snap_bytes: (options.scenario == Scenario::Weeks).then_some(SMALL_SNAP_BYTES),
            backlog_bytes: None,
            expiry: ExpirySettings { alarm_percent: 20, ..ExpirySettings::default() },
            recorder: RecorderSettings::default(),
            // As on a server with 4 GiB. Tight runs reach the limit, which one overwritten value of the largest size exceeds.
            history: HistoryLimits { pinned_bytes: 64 << 20, ..HistoryLimits::default() },
            has_stock_clients: options.has_stock_clients(),
        };
        if !options.is_tight {
            return usual;
        }
        let mut random = Random::new(options.seed ^ 0x716b);
        ServerLimits {
            outstanding: random.pick(&[1, 4, usual.outstanding]),
            held_bytes: random.pick(&[200, 4 << 10, usual.held_bytes]),
            unsent_bytes: random.pick(&[16 << 10, usual.unsent_bytes]),
            snap_bytes: random.pick(&[Some(SMALL_SNAP_BYTES), usual.snap_bytes]),
            // Where all disks are always slow, servers would send their clients away without any fault.
            backlog_bytes: (options.scenario.sync_us() == 0).then_some(random.pick(&[4 << 10, 64 << 10])),
            expiry: ExpirySettings {
                // With a rate limit, each expiry takes an fsync of its own.
                per_second: NonZeroU32::new(random.pick(&[0, 10]))
                    .filter(|_| options.scenario.sync_us() == 0),
                jitter_percent: random.pick(&[0, 5]),
                ..usual.expiry
            },
            recorder: RecorderSettings {
                ended: 4,
                ended_ms: random.pick(&[5_000, 3_600_000]),
                ..usual.recorder
            },
            history: {
                let bytes = random.pick(&[2 << 10, usual.history.bytes]);
                HistoryLimits { bytes, pinned_bytes: bytes, ..usual.history }
            },
            ..usual
        }
    }

    /// Returns the extra delay of an expiry under these limits, for a run with this many sessions.
    pub(crate) fn expiry_delay(&self, sessions: usize) -> Micros {
        let jitter = Micros::from(SESSION_TIMEOUT_MS.end() * self.expiry.jitter_percent) * 10;
        let queue = self.expiry.per_second.map(|rate| sessions as u64 * 1_000_000 / u64::from(rate.get()));
        jitter + queue.unwrap_or(0)
    }
}

/// In a run with tight limits, shrinks the sizes at which the servers' code splits its work.
pub(crate) fn scale_thresholds(options: &Options) {
    let shrunk = |seed: u64, usual: usize| {
        let choices = [1, 2, 3, 8, usual.div_ceil(64), usual];
        Random::new(seed ^ (usual as u64) << 32).pick(&choices).min(usual)
    };
    // With slow fsyncs, small rounds would delay expiries beyond the guaranteed bound.
    let is_shrunk = options.is_tight && options.scenario.sync_us() == 0;
    threshold::set_scale(is_shrunk.then_some((options.seed, shrunk)));
}
