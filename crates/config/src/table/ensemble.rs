//! Membership, election and synchronisation of servers.

use super::{Refusal, Setting, honoured, no_effect, refused};

const RAFT: &str =
    "elections use Raft over the quorum port; ostler.tickMs and ostler.electionTicks control their timing";
const RAFT_FOLLOWS: &str = "a lagging server stays a member and has unlimited time to catch up; failures \
 are detected by heartbeats (ostler.tickMs)";
const ONE_SOURCE: &str = "observers replicate from the leader, like followers";
const AS_OTHERS: &str = "observers find and follow the leader as other servers do";
const OWN_LINKS: &str = "Ostler's connections between servers have no equivalent option";
const RATE: &str = "ostler.snapshotBytesPerSecond limits the catch-up traffic to lagging servers";

const QUORUM_RULES: Refusal = Refusal {
    why: "hierarchical and oracle quorums change the fault tolerance and are not implemented",
    instead: "remove it; the quorum is a majority of the participants",
};
const GROUPS: Refusal = Refusal {
    why: QUORUM_RULES.why,
    instead: "remove it; only one group of all participants with equal weights is accepted, which is a plain majority",
};
const ONE_ELECTION: Refusal =
    Refusal { why: "ZooKeeper itself no longer supports another election algorithm", instead: "remove it" };

pub(super) const SETTINGS: &[Setting] = &[
    honoured(
        "server.*",
        "(none)",
        "host:quorumPort:electionPort[:role][;[clientHost:]clientPort]",
        "Defines a member of the ensemble. Add one line per server, including this one. The file `myid` \
         in `dataDir`, or `--id`, identifies this server. See [run an \
         ensemble](ensemble.md#server-lines).",
    ),
    refused("group.*", "(none)", "ids", "Defines a group of a hierarchical quorum.", &[], GROUPS),
    refused("weight.*", "1", "votes", "Sets the weight of a server's vote.", &["1"], GROUPS),
    no_effect(
        "version",
        "0",
        "hex",
        "Sets the version of the server lines in this file.",
        "the replicated membership has its own version, and a dynamic file's version is in its name",
    ),
    honoured(
        "dynamicConfigFile",
        "(none)",
        "path",
        "Specifies a separate file for the server lines, which `reconfig` replaces. Its name ends in the \
         membership version. A relative path is resolved against the working directory.",
    ),
    honoured(
        "peerType",
        "participant",
        "participant/observer",
        "Specifies whether this server votes. The role in its server line takes precedence, and a \
         mismatch is logged at startup.",
    ),
    refused("electionAlg", "3", "number", "Selects the election algorithm.", &["3"], ONE_ELECTION),
    refused(
        "oraclePath",
        "(none)",
        "path",
        "Specifies the oracle of a two-server quorum.",
        &[],
        QUORUM_RULES,
    ),
    no_effect(
        "initLimit",
        "(none)",
        "ticks",
        "Sets the timeout for a follower to connect and catch up.",
        RAFT_FOLLOWS,
    ),
    honoured(
        "syncLimit",
        "(10 s)",
        "ticks",
        "Sets the longest outage between servers, in units of `tickTime`, during which a server keeps its \
         clients connected. No connection waits for more than two thirds of its session timeout, or the whole timeout \
         during an election. It also limits the election timeout after [repeated pauses](ensemble.md#repeated-pauses).",
    ),
    no_effect(
        "connectToLearnerMasterLimit",
        "0",
        "ticks",
        "Sets the timeout for a follower to connect.",
        RAFT_FOLLOWS,
    ),
    honoured(
        "quorumListenOnAllIPs",
        "false",
        "true/false",
        "Listens for other servers on all interfaces instead of the address in this server's line.",
    ),
    no_effect(
        "syncEnabled",
        "true",
        "true/false",
        "Makes observers write a log.",
        "observers always write a log, so that any of them can be promoted",
    )
    .alias(&["observer.syncEnabled"]),
    no_effect(
        "observerMasterPort",
        "0",
        "port",
        "Sets the port on which followers serve observers.",
        ONE_SOURCE,
    ),
    honoured(
        "standaloneEnabled",
        "true",
        "true/false",
        "If true, `reconfig` must leave at least two participants. If false, one is enough, and a single \
         server line defines a one-server ensemble with a quorum port.",
    ),
    honoured(
        "reconfigEnabled",
        "false",
        "true/false",
        "Allows `reconfig` for users with WRITE permission on `/zookeeper/config` (initially only the \
         super user), and writes the result back to the configuration files. If false, `reconfig` fails \
         with RECONFIGDISABLED. With a single server line, true also opens the quorum port, so that \
         servers can be added.",
    ),
    honoured(
        "multiAddress.enabled",
        "false",
        "true/false",
        "Allows several addresses in a server line, separated by vertical bars.",
    ),
    no_effect(
        "multiAddress.reachabilityCheckEnabled",
        "true",
        "true/false",
        "Pings the addresses of a server line.",
        "reachability is tested by connecting",
    ),
    no_effect(
        "multiAddress.reachabilityCheckTimeoutMs",
        "1000",
        "ms",
        "Sets the timeout of the reachability check.",
        "reachability is tested by connecting",
    ),
    no_effect(
        "quorum.cnxn.threads.size",
        "20",
        "threads",
        "Sets the number of threads for peer connections.",
        OWN_LINKS,
    ),
    no_effect(
        "tcpKeepAlive",
        "false",
        "true/false",
        "Enables TCP keep-alive between servers (for clients, see `clientTcpKeepAlive`).",
        "TCP keep-alive between servers is always on, and heartbeats detect a dead connection sooner",
    ),
    no_effect(
        "leaderServes",
        "yes",
        "yes/no",
        "Lets the leader accept clients.",
        "every server serves clients; they do not delay consensus, which has its own thread",
    ),
    no_effect("cnxTimeout", "5000", "ms", "Sets the connect timeout for elections.", RAFT),
    no_effect("quorumCnxnTimeoutMs", "-1", "ms", "Sets the read timeout for elections.", RAFT),
    honoured(
        "electionPortBindRetry",
        "3",
        "times",
        "Sets the number of attempts, one per second, to bind a host name or address that is not \
         available yet at startup, such as that of a new pod. 0 retries indefinitely. Also applies to the \
         client and metrics ports.",
    ),
    no_effect(
        "fastleader.minNotificationInterval",
        "200",
        "ms",
        "Sets the minimum interval of election messages.",
        RAFT,
    ),
    no_effect(
        "fastleader.maxNotificationInterval",
        "60000",
        "ms",
        "Sets the maximum interval of election messages.",
        RAFT,
    ),
    no_effect(
        "leader.maxTimeToWaitForEpoch",
        "-1",
        "ms",
        "Sets the new leader's timeout for followers.",
        RAFT,
    ),
    no_effect(
        "leader.maxConcurrentSnapSyncs",
        "10",
        "servers",
        "Limits concurrent snapshot transfers.",
        RATE,
    ),
    no_effect("leader.maxConcurrentDiffSyncs", "100", "servers", "Limits concurrent log transfers.", RATE),
    no_effect(
        "leader.ackLoggingFrequency",
        "1000",
        "transactions",
        "Sets how often acknowledgements are logged.",
        "acknowledgements are not logged; `mntr` shows each server's progress",
    ),
    no_effect(
        "leader.closeSocketAsync",
        "false",
        "true/false",
        "Closes the leader's sockets asynchronously.",
        OWN_LINKS,
    ),
    no_effect(
        "learner.closeSocketAsync",
        "false",
        "true/false",
        "Closes a learner's sockets asynchronously.",
        OWN_LINKS,
    ),
    no_effect(
        "learner.asyncSending",
        "false",
        "true/false",
        "Sends to the leader asynchronously.",
        OWN_LINKS,
    ),
    no_effect(
        "leaderConnectDelayDuringRetryMs",
        "100",
        "ms",
        "Sets the delay between attempts to connect to the leader.",
        OWN_LINKS,
    ),
    no_effect(
        "forceSnapshotSync",
        "false",
        "true/false",
        "Always synchronises followers with a snapshot.",
        "a snapshot is sent only when the log no longer has the required entries",
    ),
    no_effect(
        "forward_learner_requests_to_commit_processor_disabled",
        "false",
        "true/false",
        "Tunes request processing on followers.",
        "there is no chain of request processors to tune",
    ),
    no_effect(
        "follower.skipLearnerRequestToNextProcessor",
        "false",
        "true/false",
        "Tunes request processing on followers.",
        "there is no chain of request processors to tune",
    ),
    no_effect(
        "observer.reconnectDelayMs",
        "0",
        "ms",
        "Sets the delay before an observer reconnects.",
        AS_OTHERS,
    ),
    no_effect(
        "observer.election.DelayMs",
        "200",
        "ms",
        "Sets the delay before an observer searches for a leader.",
        AS_OTHERS,
    ),
    no_effect(
        "observerMaster.sizeLimit",
        "33554432",
        "bytes",
        "Limits the transactions buffered for observers.",
        ONE_SOURCE,
    ),
    no_effect(
        "leader.nodelay",
        "true",
        "true/false",
        "Enables TCP_NODELAY on the leader.",
        "TCP_NODELAY is always set",
    ),
    no_effect(
        "follower.nodelay",
        "true",
        "true/false",
        "Enables TCP_NODELAY on followers.",
        "TCP_NODELAY is always set",
    ),
];
