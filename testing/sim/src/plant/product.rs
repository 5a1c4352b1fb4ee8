//! Planted bugs in the code of servers and clients, and the run-time switch that enables them.
//!
//! The bugs themselves are patches (`testing/sim/planted/patches.toml`). The patched build compiles this file as a module of
//! `ostler-types`, so it must not refer to the rest of the simulator.

use std::cell::Cell;

thread_local! {
    static ENABLED: Cell<Plants> = const { Cell::new(Plants { set: 0 }) };
}

/// A bug in the product's code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Planted {
    /// A write whose sequence number was already applied is applied again.
    DuplicateApplied,
    /// A write from an older connection of its session is applied.
    MovedApplied,
    /// A write of an ended session is applied.
    EndedApplied,
    /// A failed multi is not rolled back.
    MultiPartly,
    /// One ephemeral of an ended session is not deleted.
    EphemeralLeft,
    /// Sequential names are derived from the number of children.
    SequenceFromChildren,
    /// An expired or killed session is recorded as closed by its client.
    WrongCause,
    /// The leader blames a server that is down, whatever it had reported about the session before.
    FindingIgnored,
    /// A client that falls silent and disconnects much later is reported as gone.
    SilenceOverlooked,
    /// A starting program ends the session of a connected program with the same name.
    ConnectedReplaced,
    /// A stall of the leader counts as silence of the clients.
    NoStallCredit,
    /// Clients of a server that lost contact with the leader do not get the extra third of their timeout.
    NoInterruptedGrace,
    /// The connection of an ended session stays open.
    EndedConnectionKept,
    /// The old connection of a moved session stays open.
    MovedConnectionKept,
    /// A session's password is not checked.
    PasswordUnchecked,
    /// Reads do not wait for their session's writes.
    ReadBeforeOwnWrite,
    /// The state for a pipelined read is pinned after the session's next write, if that write changes no znode.
    ReadAfterOwnWrite,
    /// The changes after a pipelined read are not published to a frontend that has no watch yet.
    PipelinedWatchUnannounced,
    /// A server that installs a snapshot keeps its clients' connections.
    InstallKeepsClients,
    /// `sync` and linearizable reads do not wait for committed entries.
    NoBarrier,
    /// The lease is renewed from the arrival of the leader's acknowledgement, not from the sending of the report.
    LateContact,
    /// A barrier is passed before the entries that it waits for are applied.
    EarlyBarrier,
    /// setData does not increment the version.
    VersionNotCounted,
    /// A list of children lacks one child.
    ChildMissing,
    /// Watch events are sent to clients without READ.
    UnreadableTold,
    /// TTL znodes are deleted after a quarter of their TTL.
    CleanedEarly,
    /// A leader timestamps entries with its own clock, even if most other clocks differ.
    OwnClock,
    /// A client that allows a read-only session always gets one.
    ReadOnlyAnytime,
    /// A new leader does not know the existing sessions, so they never expire.
    SessionsForgotten,
    /// A leader acknowledges reports before a majority has confirmed that it still leads.
    UnconfirmedLeader,
    /// A client that has lost its connection reports `Connecting` instead of `Disconnected`.
    LossUntold,
    /// A client reports requests in flight as never sent.
    SentCalledUnsent,
    /// A client resends writes that got no response.
    WriteSentAgain,
    /// A client resends writes that the server reports as applied.
    AppliedSentAgain,
    /// A client that reconnects does not set one of its watches again.
    WatchNotSetAgain,
    /// A new session after an expired one does not create the ephemerals again.
    EphemeralNotRenewed,
    /// A state restored from a snapshot loses its index of quotas.
    QuotasForgotten,
    /// A state restored from a snapshot loses its index of tenants.
    TenantsForgotten,
    /// A state restored from a snapshot loses its index of containers and TTL znodes.
    CleanableForgotten,
    /// A server never removes an ended session from its map of sessions to frontends.
    PlaceKept,
    /// Servers that learn of the death of the leader's process still wait for the election timeout.
    DeadLeaderAwaited,
    /// A server applies only the entries that its own disk has.
    ApplyAwaitsDisk,
    /// A leader proposes only when its own disk has all earlier entries.
    LeaderAwaitsDisk,
    /// A leader does not advance the witnessed time.
    TimeStands,
    /// A proxy repeats a lost read for the current state, although the session's next write was applied.
    LostReadRepeatedLate,
    /// A proxy sends the writes in doubt again, although they were applied.
    AppliedWriteResent,
    /// A proxy does not send its client's credentials to the next server.
    IdentitiesNotRestored,
    /// A proxy attaches the session of a client that may be frozen.
    SilentClientAttached,
    /// A proxy takes a session back from a later connection.
    MoveNotFenced,
    /// A replay omits the events below a recursive watch.
    RecursiveWatchNotReplayed,
    /// Servers do not keep the state before a write that follows an unanswered read.
    WriteNotPinned,
    /// The leader appends writes to the log as they arrive.
    NoWindow,
    /// Each session gets the share of a client address.
    SharePerSession,
    /// A session's waiting writes leave the fair queue in reverse order. Apply rejects them, so they are never answered.
    RunsReordered,
    /// A restarted server accepts an acknowledgement that was meant for its previous process.
    OldAcknowledgement,
    /// A fetched snapshot that consensus has rejected stays queued for installation.
    RefusedSnapshotKept,
    /// A snapshot is not offered again after the link to its receiver was interrupted.
    OfferNotRepeated,
    /// A leader does not learn from reports that a follower has installed its snapshot.
    SnapshotAnswerAwaited,
    /// A server whose boot number was taken does not register another.
    TakenBootAwaited,
    /// A client whose handshake has timed out is notified that its session has expired.
    StaleHandshakeExpired,
    /// The barrier of a closed connection is credited to the next connection with the same id.
    BarrierOfFormerConnection,
    /// Sessions of a server that lost contact get no grace period from its last report.
    LastReportIgnored,
    /// A backup takes every entry on the server's disk.
    UncommittedArchived,
    /// A backup takes the entries up to the last applied one from a disk that may still hold those that they replace.
    ReplacedArchived,
    /// A drained server does not serve again when no other server does.
    DrainedToTheEnd,
    /// Priorities reverse a move of the leader.
    MoveReversed,
    /// A restarted server trusts its stored commit index, although a later membership entry proves a higher one.
    CommitNotImplied,
    /// The edited files of observers count towards the majority of the voters.
    ObserversEditsCounted,
    /// A voter whose file was never edited does not support the edit that restores that file on the others.
    RollbackIgnored,
    /// A former standalone server serves before the other voters in its file have joined.
    SoleVoterServes,
    /// A client whose request is deferred gets a ping reply that it has not asked for.
    UnsolicitedPing,
    /// The ping replies of every client overtake earlier replies.
    PingOvertakes,
    /// A new leader takes every session to have been silent for two thirds of its timeout.
    ElectionShortensTimeout,
    /// A request is answered although the expiry of its session may be in the log.
    LateRequestAnswered,
    /// A cached list is used for as long as the number of children is the same.
    StaleList,
    /// A frontend is not woken for a change below a recursive watch.
    SubtreeUnannounced,
    /// A resume that follows an uncommitted one is answered at once, and names the generation that the first would produce, as in 0.6.0.
    ResumeAnsweredEarly,
    /// An event that is sent to a client counts as its activity.
    EventRenewsSession,
    /// A request that has waited for a barrier is never answered, so its client waits for ever.
    RequestUnanswered,
    /// The election timeout does not grow after repeated silences.
    NoElectionBackoff,
}

/// A set of bugs in the product's code.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Plants {
    set: u128,
}

impl FromIterator<Planted> for Plants {
    fn from_iter<I: IntoIterator<Item = Planted>>(bugs: I) -> Plants {
        Plants { set: bugs.into_iter().fold(0, |set, bug| set | Plants::of(bug).set) }
    }
}

impl Planted {
    /// Returns whether this bug is enabled on this thread. The patches call this.
    pub fn is_enabled(self) -> bool {
        ENABLED.get().has(self)
    }
}

impl Plants {
    /// Enables exactly these bugs on this thread.
    pub fn enable(self) {
        ENABLED.set(self);
    }

    /// Returns the set that contains only this bug.
    pub fn of(planted: Planted) -> Plants {
        Plants { set: 1 << planted as u32 }
    }

    /// Returns whether the set contains this bug.
    pub const fn has(self, planted: Planted) -> bool {
        self.set & (1 << planted as u32) != 0
    }
}
