//! The kinds of faults, by name.

use super::named::named;

named! {
    /// A kind of fault.
    Kind {
        /// A process ends without warning, or its whole machine does, and starts again later.
        Crash = "crash",
        /// All machines lose power at once.
        PowerCut = "power-cut",
        /// A process ends between two effects of its core.
        CrashAtEffect = "crash-at-effect",
        /// A process ends before, in the middle of or after an operation of its disk: a write, a rename, an fsync.
        CrashAtDisk = "crash-at-disk",
        /// Nothing of a process runs for a while; its machine's sockets go on.
        Pause = "pause",
        /// The same for longer than sessions last.
        LongPause = "long-pause",
        /// A process is told to stop: it hands over, answers what it has read, ends, and starts again later.
        Stop = "stop",
        /// The leader hands over.
        HandOver = "hand-over",
        /// The leader's process ends, having handed over or not; everything else is well.
        LeaderEnd = "leader-end",
        /// Nothing gets from one server to another, or in both directions, and nobody is told.
        Block = "block",
        /// A server hears nobody, or is heard by nobody, or both.
        Isolate = "isolate",
        /// Some pairs of servers cannot talk: two halves, a ring, or all through one server only.
        Partition = "partition",
        /// No server hears another one, for longer than any client is served without a majority.
        NoQuorum = "no-quorum",
        /// The link from one server to another breaks. Data under way may still arrive, or a part of it.
        BreakLink = "break-link",
        /// A link that breaks again and again.
        FlakyLink = "flaky-link",
        /// Everything from one server to another takes longer.
        SlowLink = "slow-link",
        /// Everything from and to a server takes longer.
        SlowServer = "slow-server",
        /// Frames of clients' commands and of consensus arrive twice.
        TwiceSent = "twice-sent",
        /// Each fsync takes longer.
        SlowDisk = "slow-disk",
        /// A disk does nothing for seconds.
        StalledDisk = "stalled-disk",
        /// An operation of a disk fails.
        DiskError = "disk-error",
        /// A disk is full for a while.
        FullDisk = "full-disk",
        /// A server has no memory for a larger tree for a while.
        ShortMemory = "short-memory",
        /// A server's disk is replaced by an empty one.
        WipedDisk = "wiped-disk",
        /// An old copy of a server's disk is put back.
        OldDisk = "old-disk",
        /// Bits of a file flip while its server is down.
        FlippedBits = "flipped-bits",
        /// Bits of a file flip under a running server.
        Rot = "rot",
        /// The state of a running server changes without a log entry.
        Diverge = "diverge",
        /// The wall clock of a server jumps, and is put right, or not.
        WallJump = "wall-jump",
        /// A server's clocks change their speed.
        ClockRate = "clock-rate",
        /// A client asks for a server to be added, changed or removed.
        Reconfig = "reconfig",
        /// Nothing gets through between a client and a server.
        ClientBlock = "client-block",
        /// A client's connection is reset, in the middle of a frame if one is under way.
        ClientReset = "client-reset",
        /// A client does nothing for a while, as in a long garbage collection.
        ClientStall = "client-stall",
        /// A client sends and takes no answers.
        ClientDeaf = "client-deaf",
        /// A client's machine is gone without a word; it comes back later, perhaps after its session has expired.
        ClientVanish = "client-vanish",
        /// A client goes to another server while its old connection is still there.
        ClientMove = "client-move",
        /// Many clients are dropped at once, and return.
        Storm = "storm",
    }
}
