//! The value a configuration is parsed into. What cannot be combined has no value here.

use std::fmt;
use std::num::{NonZeroU32, NonZeroU64};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use ostler_platform::address::ListenAddress;
use ostler_types::Acl;

use crate::{
    AdminConfig, AuditConfig, BackupConfig, ClientTls, EnsembleConfig, QuorumSecurity, SaslConfig, Whitelist,
};

/// Everything the server is told when it starts. Built only by the readers of [`crate`]; nothing below
/// reads a file or the environment for settings.
#[derive(Clone, Debug, PartialEq)]
pub struct ServerConfig {
    /// The client port and who may connect.
    pub listen: ListenConfig,
    /// Directories, log and snapshots.
    pub data: DataConfig,
    /// Session timeouts.
    pub sessions: SessionConfig,
    /// How much a client may ask for at once.
    pub requests: RequestLimits,
    /// Rules of the tree. They change outcomes, so they take effect through the log and not directly.
    pub tree: TreeRules,
    /// Authentication of clients.
    pub auth: AuthConfig,
    /// TLS for clients; there is some if `listen` has a secure port, and perhaps without.
    pub tls: Option<ClientTls>,
    /// The audit log, if there is one.
    pub audit: Option<AuditConfig>,
    /// Backups on a schedule, if there are any.
    pub backup: Option<BackupConfig>,
    /// Where metrics are published, besides the word `mntr`.
    pub metrics: MetricsConfig,
    /// What was given: a line for each setting, without secrets.
    pub given: String,
    /// The admin HTTP server, if there is one.
    pub admin: Option<AdminConfig>,
    /// Four-letter words that are answered (`4lw.commands.whitelist`).
    pub words: Whitelist,
    /// `readonlymode.enabled`: without a quorum, serve read-only sessions to clients that allow it. One server alone
    /// never turns read-only.
    pub read_only_mode: bool,
    /// `ostler.availabilityZone`: where this server is, for clients of ClickHouse Keeper.
    pub availability_zone: Option<String>,
    /// `reconfigEnabled`: whether `reconfig` may change the membership, which then is also written to the files it
    /// came from; otherwise it is answered RECONFIGDISABLED.
    pub reconfig_enabled: bool,
    /// `standaloneEnabled`: a `reconfig` must leave two voters; without it one is enough.
    pub standalone_enabled: bool,
    /// The `server.N` lines; `None` if there are none. They may be those of a [standalone](Self::is_standalone) server.
    pub ensemble: Option<EnsembleConfig>,
    /// `ostler.tickMs`, `ostler.electionTicks`, `ostler.heartbeatTicks`.
    pub elections: ElectionTiming,
    /// `ostler.snapshotBytesPerSecond`: the most this server sends of snapshots, to all others together; `None` is
    /// no limit.
    pub snapshot_bytes_per_second: Option<NonZeroU64>,
    /// `ostler.memoryLimit`.
    pub memory_limit: MemoryLimit,
    /// How servers of the ensemble know each other.
    pub quorum: QuorumSecurity,
    /// `ostler.test.peerVersions`: act as a server that speaks only these versions of the protocol between servers.
    /// For tests of upgrades; `None` is what this server speaks.
    pub peer_versions: Option<RangeInclusive<u16>>,
}

impl ServerConfig {
    /// Whether there is no ensemble, by ZooKeeper's rule: no server line, or a single one that `reconfig` could not add
    /// others to. Then nothing listens for other servers, and there is no membership to show.
    pub fn is_standalone(&self) -> bool {
        self.ensemble.as_ref().is_none_or(|ensemble| {
            ensemble.servers.len() == 1 && self.standalone_enabled && !self.reconfig_enabled
        })
    }
}

/// The client ports.
#[derive(Clone, Debug, PartialEq)]
pub struct ListenConfig {
    /// `clientPortAddress` and `clientPort`, or what this server's `server.N` line says. `None` only if there is a secure port.
    pub client: Option<ListenAddress>,
    /// `linearizableClientPort`, on the same host: a client port whose reads are linearizable. Not the port of
    /// `client`, except that both may be 0.
    pub linearizable: Option<ListenAddress>,
    /// `secureClientPortAddress` and `secureClientPort`.
    pub secure: Option<ListenAddress>,
    /// `clientPortListenBacklog`; `None` leaves it to the server.
    pub backlog: Option<NonZeroU32>,
    /// `clientTcpKeepAlive`.
    pub tcp_keep_alive: bool,
    /// `maxClientCnxns`: connections per client address; `None` is no limit.
    pub max_connections_per_address: Option<NonZeroU32>,
    /// `maxCnxns`: connections in all; `None` is no limit.
    pub max_connections: Option<NonZeroU32>,
    /// `nio.sessionlessCnxnTimeout`: a connection that has no session by then is closed. At least 1 ms.
    pub sessionless_timeout: Duration,
    /// `connection_throttle_*`; `None` is no throttle.
    pub throttle: Option<ConnectionThrottle>,
    /// `electionPortBindRetry`: how often it is tried, a second apart, to listen at a name or an address that is not
    /// there; `None` is without end. For every port.
    pub bind_attempts: Option<NonZeroU32>,
}

/// A bucket of tokens from which each handshake takes its cost; without enough tokens the connection is closed.
///
/// Size and filling are meant for new sessions, as in ZooKeeper: with weights both are multiplied by the weight of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionThrottle {
    /// Size of the bucket, which starts full (`connection_throttle_tokens`).
    pub tokens: NonZeroU32,
    /// How often it is filled (`connection_throttle_fill_time`). At least 1 ms.
    pub fill_interval: Duration,
    /// Tokens added each time (`connection_throttle_fill_count`).
    pub fill_count: NonZeroU32,
    /// Tokens for a handshake that asks for a new session; 1 unless weights are enabled.
    pub new_session_cost: NonZeroU32,
    /// Tokens for a handshake that comes back with a session; 1 unless weights are enabled.
    pub renew_session_cost: NonZeroU32,
}

impl ConnectionThrottle {
    /// Tokens in a full bucket.
    pub fn capacity(&self) -> u64 {
        u64::from(self.tokens.get()) * u64::from(self.new_session_cost.get())
    }

    /// Tokens added each time.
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
    /// `takeOverZooKeeper`: whether data of ZooKeeper there becomes this server's, if it has none.
    pub take_over_zookeeper: bool,
    /// `ostler.takeOverLogDir`: ZooKeeper's dataLogDir, if it is not `data_log_dir`.
    pub take_over_log_dir: Option<PathBuf>,
    /// `ostler.rootOwners`: SASL users that own the built-in znodes of a new tree. Without any these are open.
    pub root_owners: Vec<String>,
    /// `preAllocSize`: bytes of one log segment. At least 64 KiB.
    pub segment_bytes: NonZeroU64,
    /// `snapCount`: transactions between snapshots, at least 2; one is taken after half to all of it.
    pub snapshot_after_transactions: NonZeroU32,
    /// `snapSizeLimitInKb`, in bytes: log between snapshots; one is taken after half to all of it.
    pub snapshot_after_log_bytes: Option<NonZeroU64>,
    /// `autopurge.snapRetainCount`: snapshots kept when purging. At least 3.
    pub purge_retain: NonZeroU32,
    /// `autopurge.purgeInterval`: pause between purges, the first one being at start; `None` is never.
    pub purge_interval: Option<Duration>,
    /// `fsync.warningthresholdms`: an fsync slower than this is logged as a warning.
    pub fsync_warning: Duration,
}

/// Session timeouts, in milliseconds as clients negotiate them, and what happens at their end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionConfig {
    /// `tickTime`.
    pub tick_ms: NonZeroU32,
    /// What clients are granted.
    pub timeouts: SessionTimeouts,
    /// How sessions expire while this server leads.
    pub expiry: ExpiryConfig,
    /// What is remembered of them.
    pub records: RecordsConfig,
}

/// What each server remembers of sessions, and who may know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordsConfig {
    /// `ostler.admins`: who may read the records beside the super user. Each has ADMIN and nothing else.
    pub admins: Vec<Acl>,
    /// `ostler.endedSessionsKept`: most sessions remembered that have ended.
    pub ended: usize,
    /// `ostler.endedSessionsKeptHours`: for how long.
    pub ended_for: Duration,
}

/// How sessions expire while this server leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiryConfig {
    /// `ostler.sessionExpiriesPerSecond`: the most that expire in a second; `None` is no limit.
    pub per_second: Option<NonZeroU32>,
    /// `ostler.sessionTimeoutJitterPercent`: by how much of its timeout a session may expire later, 0 to 100.
    pub jitter_percent: u32,
    /// `ostler.sessionExpiryAlarmPercent`: share of sessions about to expire that is alarming, 0 to 100; 0 is no alarm.
    pub alarm_percent: u32,
}

/// The range of session timeouts that are granted: never empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionTimeouts {
    min_ms: u32,
    max_ms: u32,
}

/// The time of elections and heartbeats. An election may take twice `election_ticks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElectionTiming {
    /// The unit. 1 ms to 10 s.
    pub tick: Duration,
    /// A follower that hears nothing for this long, and up to as much again at random, begins an election. 2 to
    /// 1,000.
    pub election_ticks: NonZeroU32,
    /// The leader's pace. At most half of `election_ticks`.
    pub heartbeat_ticks: NonZeroU32,
}

/// How much a client may ask for at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// `jute.maxbuffer`: bytes of the largest request. 1 to 2^31-1.
    pub max_frame_bytes: NonZeroU32,
    /// `jute.maxbuffer.extrasize`: bytes by which one string or buffer in a message may exceed it. At least 1024.
    pub extra_bytes: NonZeroU32,
    /// `globalOutstandingLimit`: requests in flight above which sockets are not read.
    pub max_outstanding: NonZeroU32,
}

/// Rules of the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreeRules {
    /// `skipACL`: no ACL is checked.
    pub skip_acl: bool,
    /// `enforceQuota`: hard quotas refuse writes.
    pub enforce_quota: bool,
    /// `extendedTypesEnabled`: TTL nodes exist; otherwise creating one is answered UNIMPLEMENTED.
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
    /// `znode.container.maxPerMinute`: most nodes deleted in a minute.
    pub max_per_minute: NonZeroU32,
    /// `znode.container.maxNeverUsedIntervalMs`: when a container that never had a child is deleted; `None` is
    /// never.
    pub max_never_used: Option<Duration>,
}

/// How much memory the server may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryLimit {
    /// What its container or the machine has.
    Found,
    /// So many bytes, or what the container has if that is less.
    AtMost(NonZeroU64),
    /// Nothing is refused for want of memory.
    None,
}

/// Authentication of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthConfig {
    /// The digest scheme; `None` if it is switched off (`DigestAuthenticationProvider.enabled`).
    pub digest: Option<DigestAuth>,
    /// Logins by SASL, if there are any.
    pub sasl: Option<SaslConfig>,
    /// `enforce.auth.schemes`, or `sasl` for `sessionRequireClientSASLAuth`: a client must have an identity of one of these
    /// schemes. Empty if it need not.
    pub required: Vec<String>,
    /// `IPAuthenticationProvider.usexforwardedfor`: a client of the admin HTTP server is where its proxy says.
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

/// Where metrics are published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsConfig {
    /// An HTTP port for Prometheus, if `metricsProvider.className` asks for one.
    pub prometheus: Option<PrometheusEndpoint>,
}

/// The HTTP port for Prometheus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrometheusEndpoint {
    /// `metricsProvider.httpHost` and `metricsProvider.httpPort`.
    pub listen: ListenAddress,
    /// `metricsProvider.exportJvmInfo`: figures of the process too.
    pub process: bool,
}

/// Hash over `user:password`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestAlgorithm {
    /// ZooKeeper's default.
    Sha1,
    /// SHA-224.
    Sha224,
    /// SHA-256.
    Sha256,
    /// SHA-384.
    Sha384,
    /// SHA-512.
    Sha512,
}

/// `user:base64` of the super user. Kept out of `Debug` output: it is as good as a password to guess against.
#[derive(Clone, PartialEq, Eq)]
pub struct SuperDigest(String);

impl ElectionTiming {
    /// The longest time from the last word of a leader to the first vote for its successor.
    pub fn longest_election(self) -> Duration {
        self.tick * self.election_ticks.get() * 2
    }
}

impl MetricsConfig {
    /// ZooKeeper's class for metrics that nothing but `mntr` shows, the default of `metricsProvider.className`.
    pub(crate) const NO_PROVIDER: &str = "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider";
    /// ZooKeeper's class for metrics that nothing shows.
    pub(crate) const NULL_PROVIDER: &str = "org.apache.zookeeper.metrics.impl.NullMetricsProvider";
    /// ZooKeeper's class for the HTTP port.
    pub(crate) const PROMETHEUS_PROVIDER: &str =
        "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
}

impl SessionTimeouts {
    /// A range, unless it is empty, begins at 0 or does not fit the protocol's 31 bits.
    pub fn new(min_ms: u32, max_ms: u32) -> Option<SessionTimeouts> {
        let fits = min_ms >= 1 && min_ms <= max_ms && max_ms <= i32::MAX as u32;
        fits.then_some(SessionTimeouts { min_ms, max_ms })
    }

    /// Shortest timeout granted, in milliseconds.
    pub fn min_ms(self) -> u32 {
        self.min_ms
    }

    /// Longest timeout granted, in milliseconds. At most 2^31-1.
    pub fn max_ms(self) -> u32 {
        self.max_ms
    }

    /// What a client that asks for `requested_ms` gets.
    pub fn negotiate(self, requested_ms: i32) -> u32 {
        u32::try_from(requested_ms).unwrap_or(0).clamp(self.min_ms, self.max_ms)
    }
}

impl DigestAlgorithm {
    /// Every algorithm, under the name Java has for it.
    pub const ALL: [DigestAlgorithm; 5] = [
        DigestAlgorithm::Sha1,
        DigestAlgorithm::Sha224,
        DigestAlgorithm::Sha256,
        DigestAlgorithm::Sha384,
        DigestAlgorithm::Sha512,
    ];

    /// Java's name, as `digestAlg` takes it.
    pub fn name(self) -> &'static str {
        match self {
            DigestAlgorithm::Sha1 => "SHA1",
            DigestAlgorithm::Sha224 => "SHA-224",
            DigestAlgorithm::Sha256 => "SHA-256",
            DigestAlgorithm::Sha384 => "SHA-384",
            DigestAlgorithm::Sha512 => "SHA-512",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<DigestAlgorithm> {
        let plain = |name: &str| name.replace('-', "").to_ascii_uppercase();
        Self::ALL.into_iter().find(|algorithm| plain(algorithm.name()) == plain(name))
    }
}

impl SuperDigest {
    pub fn new(text: &str) -> Option<SuperDigest> {
        let (user, digest) = text.split_once(':')?;
        (!user.is_empty() && !digest.is_empty()).then(|| SuperDigest(text.to_owned()))
    }

    /// The text to compare with `user:base64(hash)` of a client's credentials.
    pub fn as_str(&self) -> &str {
        &self.0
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
        let range = SessionTimeouts::new(4000, 40_000).unwrap();
        let granted = [i32::MIN, 0, 3999, 4001, i32::MAX].map(|asked| range.negotiate(asked));
        assert_eq!(granted, [4000, 4000, 4000, 4001, 40_000]);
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
}
