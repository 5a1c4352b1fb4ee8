//! The types of a validated configuration. They cannot represent contradictory settings.

mod admin;
mod audit;
mod backup;
mod ensemble;
mod quorum;
mod sasl;
mod tls;

use std::fmt;
use std::num::{NonZeroU32, NonZeroU64, NonZeroUsize};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) use admin::is_loopback;
pub use admin::{AdminConfig, AdminTls};
pub use audit::{AUDIT_FILE_LEAST, AuditConfig, AuditFormat};
pub use backup::BackupConfig;
pub use ensemble::EnsembleConfig;
use ostler_platform::address::ListenAddress;
use ostler_types::Acl;
pub use ostler_values::digest::DigestAlgorithm;
pub use quorum::{NameChecks, QuorumLogins, QuorumSecurity};
pub use sasl::{HiddenPassword, SaslConfig};
pub use tls::ClientTls;

use crate::overrides::ConfigFile;
use crate::problem::Note;
use crate::word::Whitelist;

/// A valid configuration and the warnings about it.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The settings.
    pub config: ServerConfig,
    /// Warnings about ignored, replaced or adjusted settings. Each is logged at startup.
    pub notes: Vec<Note>,
}

/// All settings of a server. Built only by the functions of [`crate`]; no other code reads settings from a file or the
/// environment.
#[derive(Clone, Debug, PartialEq)]
pub struct ServerConfig {
    /// Client ports and connection limits.
    pub listen: ListenConfig,
    /// Directories, log and snapshots.
    pub data: DataConfig,
    /// Session timeouts.
    pub sessions: SessionConfig,
    /// Limits on request size and concurrency.
    pub requests: RequestLimits,
    /// Rules of the tree. They affect the results of writes, so they take effect through the log.
    pub tree: TreeRules,
    /// Authentication of clients.
    pub auth: AuthConfig,
    /// TLS for clients. Always set if `listen` has a secure port, and possibly for port unification.
    pub tls: Option<ClientTls>,
    /// The audit log, if enabled.
    pub audit: Option<AuditConfig>,
    /// Scheduled backups, if enabled.
    pub backup: Option<BackupConfig>,
    /// Metrics endpoints besides `mntr`.
    pub metrics: MetricsConfig,
    /// The settings as given, one per line, without secrets.
    pub given: String,
    /// `None` unless the settings can be read again.
    pub file: Option<ConfigFile>,
    /// The admin HTTP server, if enabled.
    pub admin: Option<AdminConfig>,
    /// Enabled four-letter words (`4lw.commands.whitelist`).
    pub words: Whitelist,
    /// `readonlymode.enabled`: without a quorum, serve read-only sessions to clients that allow it. A standalone server
    /// never becomes read-only.
    pub read_only_mode: bool,
    /// `ostler.availabilityZone`: this server's zone.
    pub availability_zone: Option<String>,
    pub placement: PlacementConfig,
    /// `reconfigEnabled`: whether `reconfig` may change the membership and write it back to the configuration files.
    /// Otherwise it fails with RECONFIGDISABLED.
    pub reconfig_enabled: bool,
    /// `standaloneEnabled`: if set, a `reconfig` must leave at least two voters; otherwise one.
    pub standalone_enabled: bool,
    /// The `server.N` lines; `None` if there are none. They may be those of a [standalone](Self::is_standalone) server.
    pub ensemble: Option<EnsembleConfig>,
    /// `ostler.tickMs`, `ostler.electionTicks`, `ostler.heartbeatTicks`.
    pub elections: ElectionTiming,
    /// `ostler.snapshotBytesPerSecond`: total bandwidth for sending snapshots to peers; `None` is no limit.
    pub snapshot_bytes_per_second: Option<NonZeroU64>,
    /// `ostler.memoryLimit`.
    pub memory_limit: MemoryLimit,
    /// `ostler.ioThreads`; `None` derives the number from the processors and the memory.
    pub io_threads: Option<NonZeroU32>,
    /// Authentication and TLS between servers.
    pub quorum: QuorumSecurity,
    /// `ostler.test.peerVersions`: restricts the supported versions of the peer protocol, for upgrade tests. `None` is
    /// all versions.
    pub peer_versions: Option<RangeInclusive<u16>>,
    /// `ostler.test.cacheEntries`: lowers the limits that have no setting of their own, so that the soak test reaches them early.
    pub cache_entries: Option<NonZeroUsize>,
}

/// The placement of the leader, and the health that it depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlacementConfig {
    /// `ostler.leaderPriority`.
    pub priority: u32,
    /// `ostler.avoidBadLeader`.
    pub avoids_bad_leader: bool,
    /// `ostler.slowRequestTime`.
    pub slow_request: Duration,
    /// Those that `4lw.commands.whitelist` names.
    pub words: Vec<crate::LeaderWord>,
}

impl ServerConfig {
    /// Whether the server is standalone by ZooKeeper's rule: no server line, or a single one that `reconfig` cannot
    /// extend. A standalone server has no quorum port and shows no membership.
    pub fn is_standalone(&self) -> bool {
        self.ensemble.as_ref().is_none_or(|ensemble| {
            ensemble.servers.len() == 1 && self.standalone_enabled && !self.reconfig_enabled
        })
    }
}

/// The client ports.
#[derive(Clone, Debug, PartialEq)]
pub struct ListenConfig {
    /// From `clientPortAddress` and `clientPort`, or from this server's `server.N` line. `None` only if there is a
    /// secure port.
    pub client: Option<ListenAddress>,
    /// `linearizableClientPort`, on the same host: a client port whose reads are linearizable. Not the port of
    /// `client`, except that both may be 0.
    pub linearizable: Option<ListenAddress>,
    /// `secureClientPortAddress` and `secureClientPort`.
    pub secure: Option<ListenAddress>,
    /// `clientPortListenBacklog`; `None` selects the default.
    pub backlog: Option<NonZeroU32>,
    /// `clientTcpKeepAlive`.
    pub tcp_keep_alive: bool,
    /// `maxClientCnxns`: connections per client address; `None` is no limit.
    pub max_connections_per_address: Option<NonZeroU32>,
    /// `maxCnxns`: total connections; `None` is no limit.
    pub max_connections: Option<NonZeroU32>,
    /// `nio.sessionlessCnxnTimeout`: timeout for a connection to establish a session. At least 1 ms.
    pub sessionless_timeout: Duration,
    /// `connection_throttle_*`; `None` is no throttle.
    pub throttle: Option<ConnectionThrottle>,
    /// `electionPortBindRetry`: number of attempts, a second apart, to bind a name or address that is not available
    /// yet; `None` is unlimited. Applies to every port.
    pub bind_attempts: Option<NonZeroU32>,
}

/// A token bucket for handshakes. A connection is closed if too few tokens are left.
///
/// As in ZooKeeper, size and refill count are in new sessions: with weights, both are multiplied by the weight of a new
/// session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionThrottle {
    /// Size of the bucket, which starts full (`connection_throttle_tokens`).
    pub tokens: NonZeroU32,
    /// Refill interval (`connection_throttle_fill_time`). At least 1 ms.
    pub fill_interval: Duration,
    /// Tokens added per refill (`connection_throttle_fill_count`).
    pub fill_count: NonZeroU32,
    /// Cost of creating a session; 1 unless weights are enabled.
    pub new_session_cost: NonZeroU32,
    /// Cost of reconnecting to a session; 1 unless weights are enabled.
    pub renew_session_cost: NonZeroU32,
}

impl ConnectionThrottle {
    /// Tokens in a full bucket.
    pub fn capacity(&self) -> u64 {
        u64::from(self.tokens.get()) * u64::from(self.new_session_cost.get())
    }

    /// Tokens added per refill.
    pub fn filled_each_time(&self) -> u64 {
        u64::from(self.fill_count.get()) * u64::from(self.new_session_cost.get())
    }
}

/// Directories, log and snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataConfig {
    /// `dataDir`: snapshots live under its `ostler` directory.
    pub data_dir: PathBuf,
    /// `dataLogDir`: the log lives under its `ostler` directory. Often the same as `data_dir`.
    pub data_log_dir: PathBuf,
    /// `datadir.autocreate`: whether missing directories are created; otherwise they are an error at start.
    pub create_missing: bool,
    /// `db.autocreate`: whether a server without data may start an empty tree without the file `initialize`.
    pub create_database: bool,
    /// `takeOverZooKeeper`: whether a server without data imports ZooKeeper's data from these directories.
    pub take_over_zookeeper: bool,
    /// `ostler.takeOverLogDir`: ZooKeeper's dataLogDir, if it is not `data_log_dir`.
    pub take_over_log_dir: Option<PathBuf>,
    /// `ostler.move.portOffset`: distance from the quorum port to the port that coordinates a live migration. Not 0.
    pub move_port_offset: i32,
    /// `ostler.rootOwners`: SASL users that own the built-in znodes of a new tree. If empty, these znodes are open to
    /// all clients.
    pub root_owners: Vec<String>,
    /// `preAllocSize`: bytes of one log segment. At least 64 KiB.
    pub segment_bytes: NonZeroU64,
    /// `snapCount`: a snapshot is taken after 50 to 100 % of this many operations. At least 2.
    pub snapshot_after_transactions: NonZeroU32,
    /// `snapSizeLimitInKb`, in bytes: a snapshot is taken after this much log.
    pub snapshot_after_log_bytes: Option<NonZeroU64>,
    /// `autopurge.snapRetainCount`: snapshots kept when purging. At least 3.
    pub purge_retain: NonZeroU32,
    /// `autopurge.purgeInterval`: interval between purges, the first of which runs at startup; `None` disables them.
    pub purge_interval: Option<Duration>,
    /// `fsync.warningthresholdms`: an fsync slower than this is logged as a warning.
    pub fsync_warning: Duration,
    /// Limits of the change history.
    pub change_history: ChangeHistoryConfig,
}

/// Session timeouts, expiry and records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionConfig {
    /// `tickTime`.
    pub tick_ms: NonZeroU32,
    /// Range of timeouts that clients can negotiate.
    pub timeouts: SessionTimeouts,
    /// Expiry settings. Only the leader's values apply.
    pub expiry: ExpiryConfig,
    /// Retention of session records.
    pub records: RecordsConfig,
    /// `ostler.migrationTrial`: whether sessions get passwords that ZooKeeper accepts.
    pub is_migration_trial: bool,
    /// `ostler.detectClickHouseRestarts`.
    pub detects_clickhouse_restarts: bool,
}

/// Retention of session records, and access to them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordsConfig {
    /// `ostler.admins`: identities that may read the records, besides the super user. Each entry has only the ADMIN
    /// permission.
    pub admins: Vec<Acl>,
    /// `ostler.endedSessionsKept`: maximum number of records of ended sessions.
    pub ended: usize,
    /// `ostler.endedSessionsKeptHours`: retention period of these records.
    pub ended_for: Duration,
}

/// Limits of the change history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangeHistoryConfig {
    /// `ostler.changeHistorySize`. 0 disables the history, and `None` selects a share of the memory limit.
    pub bytes: Option<usize>,
    /// `ostler.changeHistoryHours`.
    pub age: Duration,
    /// `ostler.changeHistoryPublicAuthors`: whether every client sees the identities of authors.
    pub has_public_authors: bool,
}

/// Session expiry settings. Only the leader's values apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiryConfig {
    /// `ostler.sessionExpiriesPerSecond`: maximum expiry rate; `None` is no limit.
    pub per_second: Option<NonZeroU32>,
    /// `ostler.sessionTimeoutJitterPercent`: maximum delay of an expiry as a percentage of the timeout, 0 to 100.
    pub jitter_percent: u32,
    /// `ostler.sessionExpiryAlarmPercent`: percentage of sessions about to expire that raises an alarm, 0 to 100; 0
    /// disables it.
    pub alarm_percent: u32,
}

/// The range of session timeouts that are granted, which is never empty, and the time that sessions wait for a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionTimeouts {
    min_ms: u32,
    max_ms: u32,
    pub(crate) sync_limit: Option<Duration>,
}

/// Timing of elections and heartbeats. An election may take twice `election_ticks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElectionTiming {
    /// Length of a tick, 1 ms to 10 s.
    pub tick: Duration,
    /// Election timeout, 2 to 1,000. A follower starts an election after a random one to two times this long without a
    /// message from the leader.
    pub election_ticks: NonZeroU32,
    /// Heartbeat interval. At most half of `election_ticks`.
    pub heartbeat_ticks: NonZeroU32,
}

/// Limits on request size and concurrency.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// `jute.maxbuffer`: maximum request size in bytes. 1 to 2^31-1.
    pub max_frame_bytes: NonZeroU32,
    /// Whether `jute.maxbuffer` is set. It then also limits the multis of ClickHouse.
    pub is_max_frame_set: bool,
    /// `jute.maxbuffer.extrasize`: bytes by which one string or buffer in a message may exceed it. At least 1024.
    pub extra_bytes: NonZeroU32,
    /// `globalOutstandingLimit`: requests in flight above which sockets are not read.
    pub max_outstanding: NonZeroU32,
    /// `ostler.exactErrors`: whether every client gets an error when a resource is exhausted.
    pub sends_exact_errors: bool,
}

/// Rules of the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreeRules {
    /// `skipACL`: no ACL is checked.
    pub skip_acl: bool,
    /// `enforceQuota`: hard quotas refuse writes.
    pub enforce_quota: bool,
    /// `extendedTypesEnabled`: enables TTL nodes. Otherwise creating one fails with UNIMPLEMENTED.
    pub ttl_nodes: bool,
    /// `digest.enabled`: keep ZooKeeper's digest of the tree.
    pub digest: bool,
    /// `znode.container.*`: the cleaner of containers and TTL nodes.
    pub cleaner: CleanerConfig,
}

/// The cleaner of empty containers and expired TTL nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanerConfig {
    /// `znode.container.checkIntervalMs`. At least 1 ms.
    pub check_interval: Duration,
    /// `znode.container.maxPerMinute`: maximum number of deletions per minute.
    pub max_per_minute: NonZeroU32,
    /// `znode.container.maxNeverUsedIntervalMs`: age at which a container that never had a child is deleted; `None` is
    /// never.
    pub max_never_used: Option<Duration>,
}

/// The server's memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryLimit {
    /// Detected from the container or the machine.
    Found,
    /// This many bytes, or the container's limit if that is lower.
    AtMost(NonZeroU64),
    /// No limit: requests are never refused for lack of memory.
    None,
}

/// Authentication of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthConfig {
    /// The digest scheme; `None` if it is disabled (`DigestAuthenticationProvider.enabled`).
    pub digest: Option<DigestAuth>,
    /// SASL authentication, if configured.
    pub sasl: Option<SaslConfig>,
    /// `enforce.auth.schemes`, or `sasl` for `sessionRequireClientSASLAuth`: a client must authenticate with one of
    /// these schemes. Empty if authentication is optional.
    pub required: Vec<String>,
    /// `IPAuthenticationProvider.usexforwardedfor`: the admin HTTP server takes client addresses from
    /// `X-Forwarded-For`.
    pub is_behind_proxy: bool,
    /// Whether the owner of the data directory becomes the super user, as without a configuration file.
    pub owner_is_super: bool,
}

/// The digest scheme.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DigestAuth {
    /// `DigestAuthenticationProvider.digestAlg`.
    pub algorithm: DigestAlgorithm,
    /// `DigestAuthenticationProvider.superDigest`.
    pub super_digest: Option<SuperDigest>,
}

/// Metrics endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsConfig {
    /// The Prometheus endpoint, if `metricsProvider.className` enables it.
    pub prometheus: Option<PrometheusEndpoint>,
}

/// The HTTP port for Prometheus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrometheusEndpoint {
    /// `metricsProvider.httpHost` and `metricsProvider.httpPort`.
    pub listen: ListenAddress,
    /// `metricsProvider.exportJvmInfo`: whether process metrics are included.
    pub process: bool,
}

/// `user:base64` of the super user. Kept out of `Debug` output, because the hash allows offline password guessing.
#[derive(Clone, PartialEq, Eq)]
pub struct SuperDigest(String);

impl ElectionTiming {
    /// Returns the maximum time from a leader's last message to the first vote for its successor.
    pub fn longest_election(self) -> Duration {
        self.tick * self.election_ticks.get() * 2
    }
}

impl MetricsConfig {
    /// ZooKeeper's provider that publishes only through `mntr`; the default of `metricsProvider.className`.
    pub(crate) const NO_PROVIDER: &str = "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider";
    /// ZooKeeper's provider that discards metrics.
    pub(crate) const NULL_PROVIDER: &str = "org.apache.zookeeper.metrics.impl.NullMetricsProvider";
    /// ZooKeeper's provider for the Prometheus endpoint.
    pub(crate) const PROMETHEUS_PROVIDER: &str =
        "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
}

impl SessionTimeouts {
    /// Returns `None` if the range is empty, begins at 0 or exceeds the protocol's 31 bits.
    pub fn new(min_ms: u32, max_ms: u32) -> Option<SessionTimeouts> {
        let fits = min_ms >= 1 && min_ms <= max_ms && max_ms <= i32::MAX as u32;
        fits.then_some(SessionTimeouts { min_ms, max_ms, sync_limit: None })
    }

    /// Shortest timeout granted, in milliseconds.
    pub fn min_ms(self) -> u32 {
        self.min_ms
    }

    /// Longest timeout granted, in milliseconds. At most 2^31-1.
    pub fn max_ms(self) -> u32 {
        self.max_ms
    }

    /// The longest outage between servers that connections wait for: `syncLimit` times `tickTime`, if it is set.
    pub fn sync_limit(self) -> Option<Duration> {
        self.sync_limit
    }
}

impl SuperDigest {
    pub fn new(text: &str) -> Option<SuperDigest> {
        let (user, digest) = text.split_once(':')?;
        let ends_with_digest =
            text.rsplit(',').next().is_some_and(|last| last.is_empty() || last.contains(':'));
        (!user.is_empty() && !digest.is_empty() && ends_with_digest).then(|| SuperDigest(text.to_owned()))
    }

    /// The texts to compare with `user:base64(hash)` of a client's credentials. A comma before a colon belongs to the user's name.
    pub fn all(&self) -> Vec<String> {
        let (mut all, mut rest) = (Vec::new(), &*self.0);
        while let Some((user, hashes)) = rest.split_once(':') {
            let hash;
            (hash, rest) = hashes.split_once(',').unwrap_or((hashes, ""));
            all.push(format!("{}:{}", user.trim_start(), hash.trim_end()));
        }
        all
    }
}

impl fmt::Debug for SuperDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SuperDigest(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_read_as_they_print() {
        for text in ["*:2181", "127.0.0.1:2181", "zk-1.example:0", "[::1]:2181"] {
            assert_eq!(ListenAddress::parse(text).expect(text).to_string(), text);
        }
        assert_eq!(ListenAddress::parse("2181").unwrap().to_string(), "*:2181");
        assert_eq!(ListenAddress::parse("[::1]:1").unwrap().host.as_deref(), Some("::1"));
        for bad in
            ["", ":", ":2181", "host", "host:", "host:x", "host:65536", "::1:2181", "[]:1", "h:+1", "[a:1"]
        {
            assert_eq!(ListenAddress::parse(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn a_range_of_timeouts_is_never_empty() {
        assert!(SessionTimeouts::new(2, 1).is_none());
        assert!(SessionTimeouts::new(0, 1).is_none());
        assert!(SessionTimeouts::new(1, 1 << 31).is_none());
        assert!(SessionTimeouts::new(4000, 40_000).is_some());
    }

    #[test]
    fn the_super_digest_is_not_printed() {
        let auth = DigestAuth {
            algorithm: DigestAlgorithm::Sha1,
            super_digest: SuperDigest::new("super:D/InIHSb7yEEbrWz8b9l71RjZJU="),
        };
        assert!(auth.super_digest.is_some() && !format!("{auth:?}").contains("D/In"));
        assert!(SuperDigest::new("super").is_none());
    }

    #[test]
    fn super_digests_are_separated_by_commas() {
        let all = |text| SuperDigest::new(text).map(|digest| digest.all().join("|"));
        assert_eq!(all("super:a=, super:b=,Doe, J:c=").unwrap(), "super:a=|super:b=|Doe, J:c=");
        assert_eq!(all("super:a=,b="), None);
    }
}
