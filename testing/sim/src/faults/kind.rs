//! The kinds of faults, by name.

use super::named::named;

named! {
    /// A kind of fault.
    Kind {
        /// A process or its whole machine crashes, and restarts later.
        Crash = "crash",
        /// All machines lose power at once.
        PowerCut = "power-cut",
        /// A process crashes between two effects of its core.
        CrashAtEffect = "crash-at-effect",
        /// A process crashes before, during or after a disk operation: a write, a rename, an fsync.
        CrashAtDisk = "crash-at-disk",
        /// A process is paused for a while; the kernel still serves its sockets.
        Pause = "pause",
        /// A process is paused for longer than the session timeout.
        LongPause = "long-pause",
        /// A process shuts down gracefully: it hands over, answers pending requests, exits, and restarts later.
        Stop = "stop",
        /// The leader hands over its leadership.
        HandOver = "hand-over",
        /// The leader's process exits, with or without a handover; nothing else fails.
        LeaderEnd = "leader-end",
        /// Traffic between two servers is silently dropped, in one or both directions.
        Block = "block",
        /// A server cannot receive, cannot send, or both.
        Isolate = "isolate",
        /// The network is partitioned: into halves, a ring, or halves bridged by one server.
        Partition = "partition",
        /// All servers are isolated, for longer than clients are served without a quorum.
        NoQuorum = "no-quorum",
        /// The link from one server to another breaks. Data in flight may still arrive, fully or in part.
        BreakLink = "break-link",
        /// A link breaks repeatedly.
        FlakyLink = "flaky-link",
        /// The latency from one server to another increases.
        SlowLink = "slow-link",
        /// The latency of all links of a server increases.
        SlowServer = "slow-server",
        /// The links of one server, or of all, have little bandwidth.
        NarrowLinks = "narrow-links",
        /// Consensus frames and forwarded commands are delivered twice.
        TwiceSent = "twice-sent",
        /// Each fsync takes longer.
        SlowDisk = "slow-disk",
        /// A disk stalls for seconds.
        StalledDisk = "stalled-disk",
        /// The disks of a minority take 200 ms or 2 s for each fsync, get slower and slower, or stall for 10 s.
        SlowMinority = "slow-minority",
        /// A server that has applied more than its slow disk holds loses power, alone or with all others.
        LaggingPowerCut = "lagging-power-cut",
        /// A disk operation fails.
        DiskError = "disk-error",
        /// A disk is full for a while.
        FullDisk = "full-disk",
        /// A server is too short of memory to grow the tree for a while.
        ShortMemory = "short-memory",
        /// A server's disk is replaced by an empty one.
        WipedDisk = "wiped-disk",
        /// A server's disk is restored from an old copy.
        OldDisk = "old-disk",
        /// Bits of a file flip while its server is down.
        FlippedBits = "flipped-bits",
        /// Bits of a file flip while its server is running.
        Rot = "rot",
        /// The state of a running server changes without a log entry.
        Diverge = "diverge",
        /// A server's wall clock jumps, and may be corrected later.
        WallJump = "wall-jump",
        /// The drift of a server's clocks changes.
        ClockRate = "clock-rate",
        /// A client requests that a server be added, changed or removed.
        Reconfig = "reconfig",
        /// Traffic between a client and a server is dropped.
        ClientBlock = "client-block",
        /// A client's connection is reset, in the middle of a frame if one is in flight.
        ClientReset = "client-reset",
        /// A client stalls for a while, as in a long garbage collection.
        ClientStall = "client-stall",
        /// A client sends requests and reads no responses.
        ClientDeaf = "client-deaf",
        /// A client's machine disappears silently and returns later, possibly after its session has expired.
        ClientVanish = "client-vanish",
        /// A client connects to another server while its old connection is still open.
        ClientMove = "client-move",
        /// Many clients are disconnected at once, and reconnect.
        Storm = "storm",
        /// A power cut tears the write with which a server catches up on a change of two voters; a partition follows.
        TornChange = "torn-change",
        /// An operator drains a server, and usually undrains it later.
        Drain = "drain",
        /// An operator moves the leader, to a given server or to the best one.
        MoveLeader = "move-leader",
        /// An operator edits the `server.N` lines of some servers or of all, and restarts them.
        EditLines = "edit-lines",
        /// An operator takes the next step in turning a standalone server into an ensemble.
        Grow = "grow",
        /// A client resumes shortly before its timeout, and all servers that know of it crash or are cut off; or it pings too late.
        LostResume = "lost-resume",
        /// A client resumes twice on a leader that cannot commit, and then on a new majority; the old leader returns.
        RepeatedResume = "repeated-resume",
        /// The leader, a server, all servers or their links pause for up to a quarter of every 4 to 10 s, while clients die.
        Periodic = "periodic",
    }
}

impl Kind {
    /// Returns the kinds from which random mixes are drawn. The later ones need the ensemble of their own scenario.
    pub(super) fn general() -> impl Iterator<Item = Kind> {
        Kind::ALL.iter().copied().filter(|&kind| kind <= Kind::Storm && kind != Kind::LeaderEnd)
    }
}
