//! Settings that ZooKeeper does not have.

use super::{Setting, honoured};

pub(super) const SETTINGS: &[Setting] = &[
    honoured(
        "takeOverZooKeeper",
        "false",
        "true/false",
        "Makes a server without data import Apache ZooKeeper's data from `dataDir` and `dataLogDir`, and \
         prevents ZooKeeper from starting there again. See [taking over a \
         volume](../manual/migration.md#take-over-a-volume).",
    ),
    honoured(
        "ostler.takeOverLogDir",
        "(dataLogDir)",
        "path",
        "Specifies ZooKeeper's `dataLogDir` for a takeover, if this server keeps its own log in a \
         different directory.",
    ),
    honoured(
        "ostler.exactErrors",
        "false",
        "true/false",
        "Sends THROTTLEDOP and QUOTAEXCEEDED to all clients when disk space, memory or a tenant's limit is exhausted, \
         instead of delaying the request. Many libraries [do not survive these codes](semantics.md#refusals).",
    ),
    honoured(
        "ostler.migrationTrial",
        "false",
        "true/false",
        "Gives sessions the predictable passwords that ZooKeeper uses, so that they survive a rollback to \
         ZooKeeper. Use the same value on every server. See [the trial](migration.md#the-trial).",
    ),
    honoured(
        "ostler.move.portOffset",
        "10000",
        "ports",
        "Is added to each quorum port to get the port on which servers coordinate a \
         [live migration](../manual/live-migration.md). May be negative. Use the same value on every server.",
    ),
    honoured(
        "ostler.rootOwners",
        "(none)",
        "names",
        "Lists SASL users, separated by commas. In a new, empty tree only these users have permissions on \
         `/`, `/zookeeper` and `/zookeeper/quota`. Existing data keeps its ACLs.",
    ),
    honoured(
        "linearizableClientPort",
        "(none)",
        "port",
        "Opens an additional client port, on the same host, with linearizable reads: each read waits \
         until this server has applied all previously acknowledged writes. 0 selects a free port and logs \
         it.",
    ),
    honoured(
        "ostler.tickMs",
        "50",
        "ms",
        "Sets the tick length for `ostler.electionTicks` and `ostler.heartbeatTicks`, from 1 to 10000. \
         Use the same value on every server. `tickTime` does not affect elections.",
    ),
    honoured(
        "ostler.electionTicks",
        "8",
        "ticks",
        "Sets the election timeout, from 2 to 1000. A server starts an election after a random one to two \
         times this long without a leader. The timeout grows automatically with slow disks or high \
         network latency. A leader whose process crashes is replaced sooner, because its connections \
         close.",
    ),
    honoured(
        "ostler.heartbeatTicks",
        "2",
        "ticks",
        "Sets the interval between the leader's heartbeats. Must be at most half of `ostler.electionTicks`.",
    ),
    honoured(
        "ostler.snapshotBytesPerSecond",
        "104857600",
        "bytes/s",
        "Limits the total bandwidth for sending snapshots to lagging servers. The same limit applies \
         separately to `ostler snapshot save` and to backups. 0 disables the limit.",
    ),
    honoured(
        "ostler.memoryLimit",
        "(the container's, or the machine's)",
        "bytes",
        "Sets the maximum memory of this server. Accepts a unit (`512M`, `2G`). Near this limit or the \
         container's, [writes that grow the tree are refused](server.md#memory). 0 disables both \
         checks.",
    )
    .alias(&["memoryLimit"]),
    honoured(
        "ostler.ioThreads",
        "0",
        "threads",
        "Sets the number of threads that serve client connections, at most 256. 0 starts one per processor, but at \
         most 8, and at most one per 64 MiB of memory. See [sizing](../manual/sizing.md#processors).",
    ),
    honoured(
        "ostler.changeHistorySize",
        "(1/64 of the memory limit, from 256K to 16M)",
        "bytes",
        "Sets the memory for the [change history](history.md#change-history), up to `1G`. Accepts a \
         unit. 0 disables the history.",
    ),
    honoured(
        "ostler.changeHistoryHours",
        "24",
        "hours",
        "Sets the age at which changes leave the change history, from 1 to 8760.",
    ),
    honoured(
        "ostler.changeHistoryPublicAuthors",
        "false",
        "true/false",
        "Shows the user names and addresses in the change history to every client that may see the change, not only to \
         administrators.",
    ),
    honoured(
        "quorum.acceptFromAnyAddress",
        "(none)",
        "server ids",
        "Lists voters that this server cannot dial, and accepts from any address, as behind NAT. A running \
         copy of such a voter can then vote in its place. See [copies of a \
         server](ensemble.md#copies-of-a-server).",
    ),
    honoured(
        "quorum.secretFile",
        "(none)",
        "path",
        "Specifies a file with the shared secret that authenticates servers to each other. The secret \
         must have at least 32 characters and be the same on every server. If unset, the servers agree on \
         a secret automatically. See [between servers](security.md#between-servers).",
    ),
    honoured(
        "ostler.sessionExpiriesPerSecond",
        "0",
        "sessions/s",
        "Limits the rate of session expiries, with bursts of up to a twentieth of the value. 0 disables \
         the limit. Only the leader's value applies. See [many sessions are about to \
         expire](../manual/troubleshooting.md#many-sessions-are-about-to-expire), which also covers the next two \
         settings.",
    ),
    honoured(
        "ostler.sessionTimeoutJitterPercent",
        "0",
        "percent",
        "Delays each session's expiry by up to this percentage of its timeout, from 0 to 100. Only the \
         leader's value applies.",
    ),
    honoured(
        "ostler.sessionExpiryAlarmPercent",
        "20",
        "percent",
        "Raises an alarm when this percentage of all sessions, from 0 to 100, has less than a third of \
         its timeout left. 0 disables the alarm. Only the leader's value applies.",
    ),
    honoured(
        "ostler.admins",
        "(none)",
        "scheme:id,...",
        "Lists the identities that may read [session \
         records](../manual/troubleshooting.md#why-did-my-session-expire), move the leader and drain servers, besides the \
         super user. Uses ACL syntax: \
         `digest:user:hash`, `sasl:user`, `x509:name`, `ip:address/bits` or `world:anyone`.",
    ),
    honoured(
        "ostler.http.anonymousZnodes",
        "false",
        "true/false",
        "Allows remote clients to access znodes [over HTTP](security.md#the-http-port) without a verified \
         identity, provided that the plaintext client port would accept them.",
    ),
    honoured(
        "ostler.jaasFile",
        "(none)",
        "path",
        "Specifies the JAAS file with the users for [SASL authentication](../manual/security.md#logins-by-sasl), \
         which Apache ZooKeeper takes as a Java option. Every server must have the same users.",
    )
    .alias(&["java.security.auth.login.config"]),
    honoured(
        "ostler.availabilityZone",
        "(none)",
        "text",
        "Sets this server's availability zone. The proxy and ClickHouse can prefer servers in their own zone, and \
         `ostler status` warns if the quorum depends on one [zone](../manual/zones.md).",
    ),
    honoured(
        "ostler.detectClickHouseRestarts",
        "false",
        "true/false",
        "Ends the disconnected sessions of a ClickHouse server as soon as it \
         [restarts](../manual/clickhouse.md#restarts). No two ClickHouse servers may share a UUID.",
    ),
    honoured(
        "ostler.leaderPriority",
        "1",
        "number",
        "Sets this server's [preference as the leader](../manual/operations.md#the-leader). A higher value is \
         preferred; with 0, the server leads only if no other can.",
    ),
    honoured(
        "ostler.avoidBadLeader",
        "true",
        "true/false",
        "Makes this server give up leadership if it is throttled, far from the other voters or behind a lossy link, \
         and another server is not.",
    ),
    honoured(
        "ostler.slowRequestTime",
        "200",
        "ms",
        "Sets the duration from which requests and log writes count as [slow](health.md#slow-requests). Raise it \
         if the servers are far apart.",
    ),
    honoured(
        "ostler.audit.file",
        "(zookeeper_audit.log in dataDir)",
        "path",
        "Specifies the current audit log file. Rotated files are kept in the same directory. In \
         containers, use `/dev/stdout`, which has no size limit.",
    ),
    honoured(
        "ostler.audit.fileBytes",
        "10485760",
        "bytes",
        "Sets the maximum size of one audit log file. The minimum is 1 MiB.",
    ),
    honoured(
        "ostler.audit.files",
        "10",
        "files",
        "Sets the number of audit log files to keep, including the current one.",
    ),
    honoured(
        "ostler.audit.format",
        "text",
        "text/json",
        "Selects the audit log format: ZooKeeper's text lines, or one JSON object per line.",
    ),
    honoured(
        "ostler.backup.to",
        "(none)",
        "path or s3://bucket/prefix",
        "Specifies the destination of [backups](../manual/backup.md). Use the same value on every \
         server; one of them writes the backups. S3 credentials are read from the environment.",
    ),
    honoured(
        "ostler.backup.interval",
        "6",
        "hours",
        "Sets the interval between snapshot backups. Accepts a unit (`30m`, `1d`).",
    ),
    honoured(
        "ostler.backup.keep",
        "168",
        "hours",
        "Sets the retention period for point-in-time restore. Accepts a unit. The newest three snapshots \
         are always kept.",
    ),
    honoured(
        "ostler.backup.logSeconds",
        "10",
        "s",
        "Sets the interval at which the log is archived to the backup store, from 1 to 3600. If all \
         servers are lost, the writes of up to this interval are lost.",
    ),
    honoured(
        "ostler.endedSessionsKept",
        "10000",
        "sessions",
        "Sets the number of ended sessions for which each server keeps a record, from 1 to 100000. A \
         record takes a few hundred bytes.",
    ),
    honoured(
        "ostler.endedSessionsKeptHours",
        "72",
        "hours",
        "Sets the retention period for records of ended sessions, from 1 to 8760.",
    ),
    honoured(
        "ostler.test.cacheEntries",
        "0",
        "entries",
        "Lowers the limits of the event history and of three caches, unless it is 0. For the soak test only.",
    ),
    honoured(
        "ostler.test.peerVersions",
        "(all supported)",
        "OLDEST..NEWEST",
        "Restricts the supported versions of the protocol between servers. For upgrade tests only.",
    ),
];
