//! Settings that ZooKeeper does not have.

use super::{Setting, honoured};

pub(super) const SETTINGS: &[Setting] = &[
    honoured(
        "takeOverZooKeeper",
        "false",
        "true/false",
        "a server without data takes over what Apache ZooKeeper has in dataDir and dataLogDir, and keeps ZooKeeper from starting there again. See [taking over a volume](migration.md#take-over-a-volume)",
    ),
    honoured(
        "ostler.takeOverLogDir",
        "(dataLogDir)",
        "path",
        "ZooKeeper's dataLogDir, if this server keeps its own log in another directory",
    ),
    honoured(
        "ostler.rootOwners",
        "(none)",
        "names",
        "SASL users, separated by commas. In a new, empty tree only they have permissions on `/`, `/zookeeper` and `/zookeeper/quota`. Existing data keeps its ACLs",
    ),
    honoured(
        "linearizableClientPort",
        "(none)",
        "port",
        "one more client port, on the same host, whose reads are linearizable: each waits until this server has everything acknowledged before it; 0 takes any free port and logs it",
    ),
    honoured(
        "ostler.tickMs",
        "50",
        "ms",
        "unit of the next two settings, 1 to 10000; the same on every server. tickTime has no part in elections",
    ),
    honoured(
        "ostler.electionTicks",
        "8",
        "ticks",
        "a server calls an election after this time without a leader, and up to as much again at random; 2 to 1000. With slow disks or long distances the servers wait longer by themselves. A leader whose process dies is replaced sooner, because its connections close",
    ),
    honoured(
        "ostler.heartbeatTicks",
        "2",
        "ticks",
        "how often a leader sends a heartbeat; at most half of ostler.electionTicks",
    ),
    honoured(
        "ostler.snapshotBytesPerSecond",
        "104857600",
        "bytes/s",
        "limit for the snapshots that this server sends to servers that lag, all of them together, and once more each for `ostler snapshot save` and for backups; 0 is no limit",
    ),
    honoured(
        "ostler.memoryLimit",
        "(the container's, or the machine's)",
        "bytes",
        "the most memory that this server uses, also with a unit (`512M`, `2G`). Near this, or near the limit of its container, [the tree must not grow](operations.md#memory). 0 is no limit at all",
    )
    .alias(&["memoryLimit"]),
    honoured(
        "quorum.secretFile",
        "(none)",
        "path",
        "file with a secret of at least 32 characters, the same on every server, that servers prove to each other that they know. Without it they agree on one by themselves. [Between servers](security.md#between-servers) tells more",
    ),
    honoured(
        "ostler.sessionExpiriesPerSecond",
        "0",
        "sessions/s",
        "limit for the sessions that expire in a second while this server leads, up to a twentieth of it at once; 0 is no limit. See [many sessions are about to expire](troubleshooting.md#many-sessions-are-about-to-expire), also for the next two",
    ),
    honoured(
        "ostler.sessionTimeoutJitterPercent",
        "0",
        "percent",
        "while this server leads, each session expires later by up to this share of its timeout, 0 to 100",
    ),
    honoured(
        "ostler.sessionExpiryAlarmPercent",
        "20",
        "percent",
        "a leader raises an alarm when this share of all sessions, 0 to 100, has less than a third of the timeout left; 0 is no alarm",
    ),
    honoured(
        "ostler.admins",
        "(none)",
        "scheme:id,...",
        "users who may read the [records of sessions](troubleshooting.md#why-did-my-session-expire), besides the super user, as in an ACL: digest:user:hash, sasl:user, x509:name, ip:address/bits, world:anyone",
    ),
    honoured(
        "ostler.http.anonymousZnodes",
        "(false; true in ensembles founded before 0.3.0)",
        "true/false",
        "other machines may use znodes [over HTTP](security.md#the-http-port) without a verified identity, if the plain client port would serve them",
    ),
    honoured(
        "ostler.jaasFile",
        "(none)",
        "path",
        "the file with the users who [log in by SASL](security.md#logins-by-sasl), which Apache ZooKeeper gets as an option of Java; the same users on every server",
    )
    .alias(&["java.security.auth.login.config"]),
    honoured(
        "ostler.availabilityZone",
        "(none)",
        "text",
        "the zone in which this server is, for ClickHouse, which can prefer servers in its own",
    ),
    honoured(
        "ostler.audit.file",
        "(zookeeper_audit.log in dataDir)",
        "path",
        "the newest file of the audit log; older ones are beside it. `/dev/stdout` is for containers, and has no limit",
    ),
    honoured("ostler.audit.fileBytes", "10485760", "bytes", "the most that one file takes, at least 1 MiB"),
    honoured("ostler.audit.files", "10", "files", "how many there are, with the newest"),
    honoured("ostler.audit.format", "text", "text/json", "ZooKeeper's lines, or a JSON object for each"),
    honoured(
        "ostler.backup.to",
        "(none)",
        "path or s3://bucket/prefix",
        "the store for [backups](operations.md#backups), the same on every server; one of them writes. Credentials for a bucket come from the environment",
    ),
    honoured(
        "ostler.backup.interval",
        "6",
        "hours",
        "how often a snapshot is copied there; also a time with a unit (`30m`, `1d`)",
    ),
    honoured(
        "ostler.backup.keep",
        "168",
        "hours",
        "how far back every moment can be restored; also a time with a unit. The newest three snapshots always stay",
    ),
    honoured(
        "ostler.backup.logSeconds",
        "10",
        "s",
        "how often the log is copied there, 1 to 3600: as much is lost if all servers are",
    ),
    honoured(
        "ostler.endedSessionsKept",
        "10000",
        "sessions",
        "number of ended sessions whose records each server keeps, 1 to 100000; some hundred bytes each",
    ),
    honoured("ostler.endedSessionsKeptHours", "72", "hours", "time for which it keeps them, 1 to 8760"),
    honoured(
        "ostler.test.peerVersions",
        "(all it knows)",
        "OLDEST..NEWEST",
        "for tests of upgrades only: speak just these versions of the protocol between servers",
    ),
];
