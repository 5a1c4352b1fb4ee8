//! Limits how long this server may serve clients without contact with the ensemble (invariant 8b).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use ostler_types::SessionId;
use ostler_types::time::{Millis, MonoTime};
use parking_lot::RwLock;

/// Safety margin for the frontends' polling interval, so that a lease expires early rather than late.
const MARGIN_MS: Millis = Millis(20);

/// The serving lease. The core renews it, and the frontends check it.
///
/// *Contact* is the last time at which this server is known to have been connected to a quorum. On a follower that is
/// the send time of the newest report that the leader acknowledged and whose commit index is applied here; on the
/// leader, the start of its last confirmed round. A session with timeout T is served until contact + H. H is a third of
/// T, but at most the sync limit, and at least one configured election timeout. So a read is at most H stale. No ended
/// session is served: the sessions of a server that stops reporting survive for T after their lease.
///
/// A long command delays the apply, and so the contact. The core then [extends](Self::extend) the lease (invariant 8f).
#[derive(Debug)]
pub struct Lease {
    contact: AtomicU64,
    extension: RwLock<Extension>,
    election_ms: Millis,
    /// The longest outage that connections wait for.
    sync_limit: Millis,
    /// Whether the quorum is missing because servers have exited.
    is_quorum_stopped: AtomicBool,
    /// The time at which this server learned of its current term.
    term_began: AtomicU64,
    /// Multiplier of the election timeout while disks or other servers respond slowly.
    election_scale: AtomicU64,
    /// Whether the applied entries count this server among the voters or learners.
    is_node: AtomicBool,
    /// The reasons for sending the clients to other servers.
    is_out_of_space: AtomicBool,
    is_drained: AtomicBool,
}

/// A contact whose commit index is received here, but not applied.
#[derive(Debug, Default)]
struct Extension {
    at: MonoTime,
    /// The sessions that the unapplied entries may end or move.
    excluded: HashSet<SessionId, FixedState>,
}

/// The state of an established connection's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseState {
    Valid,
    /// The lease has expired, and the connection waits for its renewal.
    Suspended,
    /// The connection waits only because an election has begun. It gets no more events.
    AwaitingLeader,
    /// The connection must be closed.
    Ended,
}

/// `syncLimit` times `tickTime` in ZooKeeper's sample configuration.
const DEFAULT_SYNC_LIMIT_MS: Millis = Millis(10_000);
/// The contact value of a standalone server.
const ALONE: MonoTime = MonoTime::MAX;
/// The contact value of a removed server: earlier than any clock reading.
const ENDED: MonoTime = MonoTime(1);
/// Minimum time without contact before a server serves clients read-only. Until then it waits for the next leader, as
/// ZooKeeper does with its usual tickTime.
const CUT_OFF_MS: Millis = Millis(2_000);

impl Lease {
    /// Creates a lease without contact. `election_ms` is the maximum election timeout.
    pub fn new(election_ms: Millis) -> Lease {
        let (contact, election_scale) = (AtomicU64::new(0), AtomicU64::new(1));
        Lease {
            contact,
            extension: RwLock::default(),
            election_ms,
            sync_limit: DEFAULT_SYNC_LIMIT_MS,
            is_quorum_stopped: AtomicBool::new(false),
            term_began: AtomicU64::new(0),
            election_scale,
            is_node: AtomicBool::new(true),
            is_out_of_space: AtomicBool::new(false),
            is_drained: AtomicBool::new(false),
        }
    }

    /// Sets the longest outage that connections wait for, if one is configured.
    pub fn with_sync_limit(self, limit: Option<Millis>) -> Lease {
        Lease { sync_limit: limit.unwrap_or(self.sync_limit), ..self }
    }

    /// Creates the lease of a standalone server, which never expires.
    pub fn alone() -> Lease {
        Lease { contact: AtomicU64::new(ALONE.get()), ..Lease::new(Millis::ZERO) }
    }

    /// Whether this server is the only one, so that its applied state is always the newest.
    pub fn is_alone(&self) -> bool {
        self.contact() == ALONE
    }

    /// Returns H: the time for which a session with this timeout is served after the last contact, in milliseconds.
    pub fn length(&self, timeout_ms: u32) -> Millis {
        (Millis::from(timeout_ms) / 3).min(self.longest_wait()).max(self.shortest())
    }

    /// Returns the minimum of H, which is the configured maximum election timeout.
    pub(crate) fn shortest(&self) -> Millis {
        self.election_ms
    }

    pub(crate) fn sync_limit(&self) -> Millis {
        self.sync_limit
    }

    /// Returns the time without contact after which the cause is more than a change of leader.
    fn longest_failover(&self) -> Millis {
        3 * self.longest_election()
    }

    /// Returns the time without contact after which all connections are closed. An outage may end with an election.
    fn longest_wait(&self) -> Millis {
        let is_stopped = self.is_quorum_stopped.load(Ordering::Relaxed);
        let outage = if is_stopped { Millis::ZERO } else { self.sync_limit + self.election_ms };
        outage.max(self.longest_failover())
    }

    pub(crate) fn set_quorum_stopped(&self, is_stopped: bool) {
        self.is_quorum_stopped.store(is_stopped, Ordering::Relaxed);
    }

    pub(crate) fn begin_term(&self, now: MonoTime) {
        self.term_began.store(now.get(), Ordering::Relaxed);
    }

    /// Returns the current maximum election timeout, in milliseconds.
    pub(crate) fn longest_election(&self) -> Millis {
        self.election_ms * self.election_scale.load(Ordering::Relaxed)
    }

    /// Sets the multiplier of the election timeout: the number of clock ticks per election tick.
    pub(crate) fn set_election_tick(&self, ticks: u64) {
        self.election_scale.store(ticks, Ordering::Relaxed);
    }

    /// Whether the applied state is recent enough for a read that a session of this timeout sends now.
    pub fn holds(&self, timeout_ms: u32, now: MonoTime) -> bool {
        self.is_within(self.length(timeout_ms), now)
    }

    /// Whether a handshake may proceed. Its client has no connection to lose, and tries another server early.
    pub(crate) fn admits(&self, timeout_ms: u32, now: MonoTime) -> bool {
        self.is_within(self.length(timeout_ms).min(self.longest_failover()), now)
    }

    /// Returns the state of an established connection. It is suspended for another third of its timeout, which clients
    /// wait for the response to a ping. That leaves them two thirds to reach another server. Once an election has begun, it waits
    /// for the last third too, unless a watch fires: no server can serve it sooner, and the new leader restarts its timeout.
    pub(crate) fn state(&self, session: SessionId, timeout_ms: u32, now: MonoTime) -> LeaseState {
        let contact = self.extended_contact(Some(session));
        let is_within = |length| !self.is_draining() && is_recent(contact, length, now);
        let waits = |thirds: u64| is_within((Millis::from(timeout_ms) * thirds / 3).min(self.longest_wait()));
        if is_within(self.length(timeout_ms)) {
            LeaseState::Valid
        } else if waits(2) {
            LeaseState::Suspended
        } else if MonoTime(self.term_began.load(Ordering::Relaxed)) > contact && waits(3) {
            LeaseState::AwaitingLeader
        } else {
            LeaseState::Ended
        }
    }

    /// Returns the later of the contact and the extension, unless that excludes `session`.
    fn extended_contact(&self, session: Option<SessionId>) -> MonoTime {
        let (contact, extension) = (self.contact(), self.extension.read());
        let is_extended = contact > ENDED
            && extension.at > contact
            && session.is_none_or(|session| !extension.excluded.contains(&session));
        if is_extended { extension.at } else { contact }
    }

    fn is_within(&self, length: Millis, now: MonoTime) -> bool {
        !self.is_draining() && is_recent(self.contact(), length, now)
    }

    /// Whether every session may be served now, whatever its timeout.
    pub fn holds_for_all(&self, now: MonoTime) -> bool {
        self.is_within(self.shortest(), now)
    }

    /// Whether the lease is suspended so that clients move to servers that can accept their writes.
    pub fn is_draining(&self) -> bool {
        self.is_out_of_space() || self.is_drained()
    }

    /// Whether the server is draining because its log cannot grow.
    pub fn is_out_of_space(&self) -> bool {
        self.is_out_of_space.load(Ordering::Relaxed)
    }

    /// Whether the server is draining for maintenance.
    pub fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::Relaxed)
    }

    pub(crate) fn set_drained(&self, is_drained: bool) {
        self.is_drained.store(is_drained, Ordering::Relaxed);
    }

    /// Returns whether the value changed.
    pub(crate) fn set_out_of_space(&self, is_out: bool) -> bool {
        self.is_out_of_space.swap(is_out, Ordering::Relaxed) != is_out
    }

    /// Whether the last contact is recent enough for every session.
    pub fn has_recent_contact(&self, now: MonoTime) -> bool {
        is_recent(self.contact(), self.shortest(), now)
    }

    /// Whether this server has had no contact with a quorum for so long that it admits no session. Without
    /// any contact, the time counts from `started_at`. Always `false` for a removed server.
    pub fn is_cut_off(&self, started_at: MonoTime, now: MonoTime) -> bool {
        let contact = self.extended_contact(None);
        contact != ALONE
            && contact != ENDED
            // A restart loses the `ENDED` marker, so check the membership too.
            && self.is_node.load(Ordering::Relaxed)
            // This starts no later than `admits` ends, because a client that is disconnected then may reconnect at once.
            && now + MARGIN_MS >= contact.max(started_at).saturating_add(self.longest_failover().max(CUT_OFF_MS))
    }

    pub(crate) fn set_node(&self, is_node: bool) {
        self.is_node.store(is_node, Ordering::Relaxed);
    }

    /// Returns the time of the last contact, or [`MonoTime::ZERO`] if there has been none.
    pub fn contact(&self) -> MonoTime {
        MonoTime(self.contact.load(Ordering::Acquire))
    }

    /// Ends the lease because this server was removed from the ensemble. No sessions are served until there is new
    /// contact.
    pub(crate) fn end(&self) {
        self.contact.store(ENDED.get(), Ordering::Release);
    }

    /// Records contact with a quorum at time `at`.
    pub(crate) fn renew(&self, at: MonoTime) {
        let known = self.contact();
        if known == ALONE || at > known {
            self.contact.store(at.get(), Ordering::Release);
        }
    }

    /// Keeps the connections of all sessions but `excluded` as if there were contact at time `at`. Reads and handshakes still
    /// need a contact.
    pub(crate) fn extend(&self, at: MonoTime, excluded: impl Iterator<Item = SessionId>) {
        let extension = Extension { at, excluded: excluded.collect() };
        *self.extension.write() = extension;
    }

    /// Returns the time of the last extension.
    pub(crate) fn extended(&self) -> MonoTime {
        self.extension.read().at
    }

    /// Sets whether this server is standalone. When it stops being standalone, the last contact is `now`.
    pub(crate) fn set_alone(&self, alone: bool, now: MonoTime) {
        if alone != self.is_alone() {
            self.contact.store(if alone { ALONE } else { now }.get(), Ordering::Release);
        }
    }
}

fn is_recent(contact: MonoTime, length: Millis, now: MonoTime) -> bool {
    contact == ALONE || (contact > ENDED && now + MARGIN_MS < contact.saturating_add(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_lasts_a_third_of_the_timeout_between_an_election_and_the_sync_limit() {
        let lease = Lease::new(Millis(800));
        assert_eq!([300, 3_000, 6_000, 40_000].map(|t| lease.length(t).get()), [800, 1_000, 2_000, 10_800]);
        assert!(!lease.holds(40_000, MonoTime(5)), "there has been no contact yet");
        lease.renew(MonoTime(1_000));
        assert!(lease.holds(3_000, MonoTime(1_900)) && !lease.holds(3_000, MonoTime(2_000)));
        assert!(lease.holds_for_all(MonoTime(1_779)) && !lease.holds_for_all(MonoTime(1_780)));
        lease.renew(MonoTime(900));
        assert_eq!(lease.contact(), MonoTime(1_000), "the contact time never decreases");
    }

    #[test]
    fn where_elections_take_longer_sessions_that_can_wait_are_served_for_longer() {
        let lease = Lease::new(Millis(800)).with_sync_limit(Some(Millis(1_000)));
        lease.set_election_tick(2);
        assert_eq!([300, 3_000, 6_000, 40_000].map(|t| lease.length(t).get()), [800, 1_000, 2_000, 4_800]);
    }

    #[test]
    fn a_server_is_cut_off_when_it_admits_no_session_and_never_when_it_is_removed() {
        let lease = Lease::new(Millis(800));
        assert!(
            !lease.is_cut_off(MonoTime(5_000), MonoTime(7_379))
                && lease.is_cut_off(MonoTime(5_000), MonoTime(7_380)),
            "never in touch"
        );
        lease.renew(MonoTime(10_000));
        assert!(
            !lease.is_cut_off(MonoTime(5_000), MonoTime(12_379))
                && lease.is_cut_off(MonoTime(5_000), MonoTime(12_380))
        );
        assert!(lease.admits(u32::MAX, MonoTime(12_379)) && !lease.admits(u32::MAX, MonoTime(12_380)));
        lease.end();
        assert!(
            !lease.is_cut_off(MonoTime(5_000), MonoTime(99_000))
                && !lease.holds(30_000, MonoTime(10))
                && !lease.holds_for_all(MonoTime(10))
        );
        lease.renew(MonoTime(100_000));
        assert!(lease.holds(30_000, MonoTime(100_001)));
    }

    #[test]
    fn a_connection_waits_for_two_thirds_of_its_timeout_within_the_sync_limit() {
        let lease = Lease::new(Millis(800)).with_sync_limit(Some(Millis(8_000)));
        lease.renew(MonoTime(1_000) + MARGIN_MS);
        let ends = |timeout_ms| {
            let states = || (1_000..20_000).map(|now| lease.state(SessionId(1), timeout_ms, MonoTime(now)));
            let served = states().take_while(|&state| state == LeaseState::Valid).count();
            (served, states().take_while(|&state| state != LeaseState::Ended).count())
        };
        assert_eq!(
            [600, 9_000, 18_000, 60_000].map(ends),
            [(800, 800), (3_000, 6_000), (6_000, 8_800), (8_800, 8_800)]
        );
        lease.begin_term(MonoTime(900));
        assert_eq!(ends(6_000), (2_000, 4_000), "that election is over");
        lease.begin_term(MonoTime(4_000));
        assert_eq!([6_000, 18_000].map(ends), [(2_000, 6_000), (6_000, 8_800)]);
        lease.set_quorum_stopped(true);
        assert_eq!(ends(9_000), (2_400, 2_400));
        lease.set_out_of_space(true);
        assert_eq!(ends(9_000), (0, 0));
    }

    #[test]
    fn a_standalone_server_needs_no_contact() {
        let lease = Lease::alone();
        assert!(lease.is_alone() && lease.holds(1, MonoTime::MAX - Millis(1)));
        lease.set_alone(false, MonoTime(7));
        assert!(!lease.is_alone() && lease.contact() == MonoTime(7));
    }
}
