//! Data directories, log, snapshots, the tree and its rules.

use super::{Refusal, Setting, honoured, no_effect, refused};

const GROUP_COMMIT: &str =
    "group commit is automatic: all writes that are queued when the disk becomes idle share one fsync";
const OWN_FORMAT: &str = "Ostler's log and snapshot formats always include this information";
const NO_CACHE: &str = "replies are built directly from the tree; there is no response cache";
const NO_PIPELINE: &str = "there is no chain of request processors to tune";
const ONE_WATCH_TABLE: &str = "there is a single kind of watch table, for all watches";
const NO_PATH_STATS: &str =
    "paths are always sampled; the `path` command and `ostler top` show them, and nothing is logged";

const OLD_TTL: Refusal = Refusal {
    why: "Ostler stores a znode's type and TTL explicitly and reports the ephemeral owner as ZooKeeper \
     has since 3.5.4; the 3.5.3 encoding is not supported",
    instead: "remove it; extendedTypesEnabled alone allows TTL nodes",
};
const CATCH_UP: &str = "a lagging server catches up from the log on the leader's disk, and receives a \
 snapshot only if that log lacks the required entries";
const NO_TRACKER: &str = "messages between servers are not recorded";

pub(super) const SETTINGS: &[Setting] = &[
    honoured(
        "dataDir",
        "(required with a file)",
        "path",
        "Specifies the data directory. Snapshots are stored in its `ostler/` subdirectory. A relative \
         path is resolved against the working directory.",
    ),
    honoured(
        "dataLogDir",
        "(= dataDir)",
        "path",
        "Specifies the directory of the transaction log, which \
     is stored in its `ostler/` subdirectory. A dedicated disk is recommended.",
    ),
    honoured(
        "datadir.autocreate",
        "true",
        "true/false",
        "Creates `dataDir`, `dataLogDir` and their `ostler/` subdirectories. If false, a server does not start on a \
         [missing volume](server.md#missing-volumes).",
    ),
    honoured(
        "db.autocreate",
        "true",
        "true/false",
        "Starts with an empty tree if there is no data. If false, that needs the file \
         [`initialize`](server.md#missing-volumes).",
    ),
    honoured(
        "preAllocSize",
        "65536",
        "KiB",
        "Sets the size of a preallocated log segment. Values from 1 to 63 are treated as 64, and 0 or \
         less selects the default.",
    ),
    honoured(
        "snapCount",
        "100000",
        "operations",
        "Triggers a snapshot after 50 to 100 % of this many operations, provided that the log since \
         the last one is [in proportion to the tree](server.md#snapshots). Values below 2 are treated as 2.",
    ),
    honoured(
        "snapSizeLimitInKb",
        "4194304",
        "KiB",
        "Triggers a snapshot after 76 to 100 % of this much log has been written, so that servers \
         differ. 0 or less disables the limit.",
    ),
    no_effect(
        "txnLogSizeLimitInKb",
        "-1",
        "KiB",
        "Starts a new log file above this size.",
        "log segments have a fixed size: preAllocSize",
    ),
    no_effect(
        "commitLogCount",
        "500",
        "transactions",
        "Sets the number of transactions kept in memory for lagging followers.",
        CATCH_UP,
    ),
    no_effect(
        "snapshotSizeFactor",
        "0.33",
        "ratio",
        "Limits the amount of log sent to a follower instead of a snapshot.",
        CATCH_UP,
    ),
    no_effect(
        "forceSync",
        "yes",
        "yes/no",
        "Syncs a write before it is acknowledged. Any value other than `no` is treated as `yes`.",
        "every write is synced before it is acknowledged; where durability does not matter, a \
         dataDir on a memory file system is faster",
    )
    .no_op_values(&["yes"]),
    honoured(
        "fsync.warningthresholdms",
        "1000",
        "ms",
        "Logs a warning when an fsync takes longer than this.",
    ),
    no_effect("flushDelay", "0", "ms", "Delays an fsync to batch more writes.", GROUP_COMMIT),
    no_effect(
        "maxWriteQueuePollTime",
        "(flushDelay / 3)",
        "ms",
        "Sets the time to wait for the next write of a batch.",
        GROUP_COMMIT,
    ),
    no_effect("maxBatchSize", "1000", "requests", "Limits the number of writes per fsync.", GROUP_COMMIT),
    no_effect(
        "snapshot.compression.method",
        "(none)",
        "gz/snappy",
        "Selects the compression of snapshots.",
        "snapshots are always compressed (zstd)",
    ),
    no_effect(
        "snapshot.trust.empty",
        "false",
        "true/false",
        "Accepts a log without a snapshot.",
        "Ostler's log records its first entry, and a gap always prevents startup",
    ),
    no_effect(
        "serializeLastProcessedZxid.enabled",
        "true",
        "true/false",
        "Writes the last zxid into snapshots.",
        OWN_FORMAT,
    ),
    no_effect(
        "closeSessionTxn.enabled",
        "true",
        "true/false",
        "Writes the ephemeral znodes of a closed session into the log.",
        OWN_FORMAT,
    ),
    honoured(
        "autopurge.snapRetainCount",
        "3",
        "snapshots",
        "Sets the number of snapshots that a purge keeps, together with the log after the oldest of them. \
         Values below 3 are treated as 3. If purging is disabled, the log after the second newest \
         snapshot is kept.",
    ),
    honoured(
        "autopurge.purgeInterval",
        "0",
        "hours",
        "Sets the interval between purges of old snapshots. The first purge runs at startup. Accepts a \
         unit (`30m`, `1d`). With 0, snapshots are deleted only when their disk space is needed. Each new \
         snapshot also deletes the log that is no longer needed.",
    ),
    honoured(
        "digest.enabled",
        "true",
        "true/false",
        "Maintains ZooKeeper's digest of the tree, which the `hash` command shows.",
    ),
    honoured("enforceQuota", "false", "true/false", "Refuses writes that exceed a hard quota."),
    honoured(
        "skipACL",
        "no",
        "yes/no",
        "If `yes`, disables all ACL checks, so that every client has full access.",
    ),
    no_effect(
        "enableEagerACLCheck",
        "false",
        "true/false",
        "Checks ACLs before a write is logged.",
        "ACLs are checked when a write is applied, which gives the same results",
    ),
    honoured("extendedTypesEnabled", "false", "true/false", "Enables TTL nodes."),
    refused(
        "emulate353TTLNodes",
        "false",
        "true/false",
        "Encodes TTLs in the ephemeral owner as ZooKeeper 3.5.3 did.",
        &["false"],
        OLD_TTL,
    ),
    honoured(
        "znode.container.checkIntervalMs",
        "60000",
        "ms",
        "Sets the interval between checks for empty containers and expired TTL nodes.",
    ),
    honoured(
        "znode.container.maxPerMinute",
        "10000",
        "nodes",
        "Limits container and TTL node deletions per minute.",
    ),
    honoured(
        "znode.container.maxNeverUsedIntervalMs",
        "0",
        "ms",
        "Deletes a container that never had a child after this time. 0 disables the deletion.",
    ),
    no_effect("maxResponseCacheSize", "400", "entries", "Limits the cache of getData replies.", NO_CACHE),
    no_effect(
        "maxGetChildrenResponseCacheSize",
        "400",
        "entries",
        "Limits the cache of getChildren replies.",
        NO_CACHE,
    ),
    no_effect(
        "commitProcessor.numWorkerThreads",
        "(cores)",
        "threads",
        "Sets the number of threads that process requests.",
        NO_PIPELINE,
    ),
    no_effect(
        "commitProcessor.shutdownTimeout",
        "5000",
        "ms",
        "Sets the commit processor's shutdown timeout.",
        NO_PIPELINE,
    ),
    no_effect(
        "commitProcessor.maxReadBatchSize",
        "-1",
        "requests",
        "Limits the reads processed between writes.",
        NO_PIPELINE,
    ),
    no_effect(
        "commitProcessor.maxCommitBatchSize",
        "1",
        "requests",
        "Limits the writes processed between reads.",
        NO_PIPELINE,
    ),
    no_effect(
        "watchManagerName",
        "org.apache.zookeeper.server.watch.WatchManager",
        "class",
        "Selects the watch table implementation.",
        ONE_WATCH_TABLE,
    ),
    no_effect(
        "watcherCleanThreadsNum",
        "2",
        "threads",
        "Sets the number of threads that remove dead watchers.",
        ONE_WATCH_TABLE,
    ),
    no_effect(
        "watcherCleanThreshold",
        "1000",
        "watches",
        "Sets the number of dead watchers that triggers a cleanup.",
        ONE_WATCH_TABLE,
    ),
    no_effect(
        "watcherCleanIntervalInSeconds",
        "600",
        "s",
        "Sets the interval between cleanups of dead watchers.",
        ONE_WATCH_TABLE,
    ),
    no_effect(
        "maxInProcessingDeadWatchers",
        "-1",
        "watches",
        "Limits the dead watchers awaiting cleanup.",
        ONE_WATCH_TABLE,
    ),
    no_effect(
        "bitHashCacheSize",
        "10",
        "entries",
        "Sets the cache size of the optimized watch table.",
        ONE_WATCH_TABLE,
    ),
    no_effect("pathStats.enabled", "false", "true/false", "Logs the busiest paths.", NO_PATH_STATS),
    no_effect("pathStats.slotCapacity", "60", "slots", "Sets the number of sampling slots.", NO_PATH_STATS),
    no_effect("pathStats.slotDuration", "15", "s", "Sets the length of a sampling slot.", NO_PATH_STATS),
    no_effect("pathStats.maxDepth", "6", "levels", "Limits the depth of sampled paths.", NO_PATH_STATS),
    no_effect(
        "pathStats.sampleRate",
        "0.1",
        "ratio",
        "Sets the share of requests that is sampled.",
        NO_PATH_STATS,
    ),
    no_effect(
        "pathStats.initialDelay",
        "5",
        "s",
        "Sets the delay before the first path report.",
        NO_PATH_STATS,
    ),
    no_effect("pathStats.delay", "5", "s", "Sets the interval between path reports.", NO_PATH_STATS),
    no_effect("pathStats.topPathMax", "20", "paths", "Limits the paths in a report.", NO_PATH_STATS),
    honoured(
        "readonlymode.enabled",
        "false",
        "true/false",
        "Lets a server without a quorum serve read-only sessions to clients that allow it. Also adds \
         `isro` to `4lw.commands.whitelist`. A standalone server never becomes read-only.",
    ),
    no_effect(
        "messageTracker.Enabled",
        "false",
        "true/false",
        "Records recent messages between servers.",
        NO_TRACKER,
    ),
    no_effect(
        "messageTracker.BufferSize",
        "10",
        "messages",
        "Sets the number of recorded messages.",
        NO_TRACKER,
    ),
];
