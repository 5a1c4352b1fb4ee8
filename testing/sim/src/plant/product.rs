//! Planted bugs in the code of servers and clients, and the run-time switch that enables them.
//!
//! The bugs themselves are patches (`testing/sim/planted/patches.toml`). The patched build compiles this file as a module of
//! `ostler-types`, so it must not refer to the rest of the simulator.

use std::cell::Cell;

thread_local! {
    static ENABLED: Cell<Plants> = const { Cell::new(Plants { set: 0 }) };
}

/// One bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Planted {
    /// A write whose number was applied before is applied again.
    DuplicateApplied,
    /// A write from an older connection of its session is applied.
    MovedApplied,
    /// A write of a session that is over is applied.
    EndedApplied,
    /// A multi that fails keeps what it had done.
    MultiPartly,
    /// One ephemeral of a session stays behind.
    EphemeralLeft,
    /// Sequential names are counted from the children there are.
    SequenceFromChildren,
    /// A session's end says that its client wanted it.
    WrongCause,
    /// A program that starts ends the session of another one with the same name, which has a connection.
    ConnectedReplaced,
    /// The time in which the leader stood still counts as the clients' silence.
    NoStallCredit,
    /// Clients of a server that was out of touch with the leader are not given the extra third of their timeout.
    NoInterruptedGrace,
    /// The connection of a session that was ended stays.
    EndedConnectionKept,
    /// The old connection of a session that has moved stays.
    MovedConnectionKept,
    /// A session's password is not checked.
    PasswordUnchecked,
    /// Reads do not wait for their session's writes.
    ReadBeforeOwnWrite,
    /// A server that installs a snapshot keeps its clients' connections.
    InstallKeepsClients,
    /// `sync` and linearizable reads do not wait for what is committed.
    NoBarrier,
    /// A server dates its contact by the arrival of the leader's answer, not by the question.
    LateContact,
    /// A barrier is passed before the entries that it waits for are applied.
    EarlyBarrier,
    /// setData does not count versions.
    VersionNotCounted,
    /// A list of children lacks one child.
    ChildMissing,
    /// Watch events are sent to clients without READ.
    UnreadableTold,
    /// TTL znodes go after a quarter of their time.
    CleanedEarly,
    /// A leader dates entries by its own clock, even if most other clocks differ.
    OwnClock,
    /// A client that allows a read-only session always gets one.
    ReadOnlyAnytime,
    /// A new leader does not know the existing sessions, so they never expire.
    SessionsForgotten,
    /// A leader acknowledges reports before a majority has confirmed that it still leads.
    UnconfirmedLeader,
    /// A client that has lost its connection says that it has no session yet.
    LossUntold,
    /// A client reports requests that were under way as never sent.
    SentCalledUnsent,
    /// A client repeats writes that have no answer.
    WriteSentAgain,
    /// A client repeats writes that the server says were applied.
    AppliedSentAgain,
    /// A client that reconnects does not set one of its watches again.
    WatchNotSetAgain,
    /// A new session after an expired one does not create the ephemerals again.
    EphemeralNotRenewed,
    /// A state from a snapshot does not know which subtrees have quotas.
    QuotasForgotten,
    /// A state from a snapshot does not know which znodes are containers or have a TTL.
    CleanableForgotten,
    /// A server remembers for ever which frontend had a session.
    PlaceKept,
    /// Servers that are told that the leader's process has died wait as for a silent one.
    DeadLeaderAwaited,
    /// A leader does not count the time in which it leads.
    TimeStands,
    /// A server that has started again takes the leader's answer to the process before for its own.
    OldAcknowledgement,
    /// A fetched snapshot that consensus has not accepted waits to be installed.
    RefusedSnapshotKept,
    /// A snapshot is not offered again after the link to its receiver was interrupted.
    OfferNotRepeated,
    /// A leader does not learn from reports that a follower has installed its snapshot.
    SnapshotAnswerAwaited,
    /// A server whose boot number was taken does not register another.
    TakenBootAwaited,
    /// A client whose handshake has waited too long is told that its session has expired.
    StaleHandshakeExpired,
    /// The barrier of a closed connection counts for the next one in its place.
    BarrierOfFormerConnection,
    /// Sessions of a server that is out of touch are not given time from its last report.
    LastReportIgnored,
}

/// The bugs of one server or client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Plants {
    set: u64,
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

    /// A single one.
    pub fn of(planted: Planted) -> Plants {
        Plants { set: 1 << planted as u32 }
    }

    /// Whether this bug is among them.
    pub const fn has(self, planted: Planted) -> bool {
        self.set & (1 << planted as u32) != 0
    }
}
