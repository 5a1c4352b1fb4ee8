//! Turns periodic readings of one server's state into observations.

mod notices;
mod tenants;

use std::collections::BTreeMap;

use super::journal::{Journal, Update};
use super::observation::{Alarm, AlarmKind, Burst, BurstKind, Fact, Observation, SlowedClient, Witnesses};
use super::service::Slowdown;

/// Longer periods without contact interrupt an observation of the quorum. An ordinary election is shorter.
pub(super) const QUORUM_GAP_MS: i64 = 2_000;
/// Time for the first link to a member, after this server has started or the member was added.
const FIRST_LINK_MS: i64 = 5_000;
/// An alarm or a burst that recurs within this time continues the previous observation.
pub(super) const COALESCE_MS: i64 = 60_000;
/// The same for a slowdown.
pub const SLOWDOWN_GAP_MS: i64 = 10_000;
/// Interval at which open observations are extended, which protects them from eviction.
const RENEW_MS: i64 = 600_000;
/// Number of slowed clients that are followed for each cause. A place is reused only after [`COALESCE_MS`].
const SLOWED_PLACES: u8 = 4;
/// A client appears in [`Reading::slowed`], and disappears from it, about this much later than the fact.
const SLOWED_LAG_MS: i64 = 3_000;

/// The state of a server at one instant.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    pub now_ms: i64,
    /// The wall clock minus the monotonic clock. It changes when the wall clock is set.
    pub clock_offset_ms: i64,
    /// Time of the last contact with a quorum.
    pub contact_ms: Option<i64>,
    pub witnesses: Witnesses,
    /// The leader's id and term.
    pub leader: Option<(i64, u64)>,
    /// On the leader: the time of its election.
    pub leading_since_ms: Option<i64>,
    /// Whether the server has applied its log, so that a change of `members` is news.
    pub is_serving: bool,
    /// The version of `members`.
    pub version: i64,
    pub members: BTreeMap<i64, Member>,
    /// The servers to which there is a link.
    pub connected: Vec<i64>,
    /// The servers that have a link but do not answer, with the time of their last answer.
    pub silent: BTreeMap<i64, i64>,
    /// The servers that refuse connections.
    pub refusing: Vec<i64>,
    pub alarms: Vec<Alarm>,
    /// The faults since the previous reading.
    pub bursts: Vec<Burst>,
    /// Costliest first.
    pub slowed: Vec<SlowedClient>,
}

/// A member of the ensemble.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Its addresses and role.
    pub line: String,
    /// The id of its copy of the data, once it has one.
    pub node: Option<u64>,
}

/// A subject of which one observation is current.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    Run,
    Quorum,
    Leader,
    Members,
    Repair,
    Peer(i64),
    Alarm(AlarmKind),
    Burst(BurstKind),
    Refused(u8),
    Notice(super::notices::NoticeKind, u8),
    Slowed { by_limit: bool, place: u8 },
    Slowdown { delays_requests: bool },
    Transfer,
    Drained,
}

/// Records the observations of one run of a server.
#[derive(Debug)]
pub struct Observer {
    server: i64,
    run_ms: i64,
    /// Time of the last reading.
    now_ms: i64,
    clock_offset_ms: i64,
    numbers: u64,
    current: BTreeMap<Topic, Observation>,
    /// Observations that have changed since they were last merged into the journal.
    changed: Vec<Observation>,
    /// For each other member: the time since which there is no link, and whether there has ever been one.
    links: BTreeMap<i64, (i64, bool)>,
    members: Option<BTreeMap<i64, Member>>,
    term: Option<u64>,
}

impl Observer {
    /// Begins a run. `has_older_data` says that a release without a history last used the data directory.
    pub fn new(server: i64, run_ms: i64, release: &str, has_older_data: bool) -> Observer {
        let mut observer = Observer {
            server,
            run_ms,
            now_ms: run_ms,
            clock_offset_ms: 0,
            numbers: 0,
            current: BTreeMap::new(),
            changed: Vec::new(),
            links: BTreeMap::new(),
            members: None,
            term: None,
        };
        observer.begin(Topic::Run, run_ms, true, Fact::Run { release: release.to_owned(), has_older_data });
        observer
    }

    /// Returns the time of the last reading.
    pub fn now_ms(&self) -> i64 {
        self.now_ms
    }

    /// Records that this run found its data unusable, and continues as the node `node`.
    pub fn repaired(&mut self, node: u64) {
        let fact = Fact::Repair { server: self.server, node, was_corrupt: true };
        self.begin(Topic::Repair, self.run_ms, false, fact);
    }

    /// Records that this server has transferred leadership to `to`. `reason` is a clause about this server.
    pub fn transferred(&mut self, to: i64, term: u64, reason: String, is_fault: bool, at_ms: i64) {
        self.begin(Topic::Transfer, at_ms, false, Fact::Transfer { to, term, reason, is_fault });
    }

    /// Records whether an operator has drained this server.
    pub fn drained(&mut self, is_drained: bool, now_ms: i64) {
        match (is_drained, self.open(Topic::Drained).is_some()) {
            (true, false) => self.begin(Topic::Drained, now_ms, true, Fact::Drained),
            (false, true) => self.extend(Topic::Drained, now_ms, |seen| seen.is_open = false),
            _ => {}
        }
    }

    /// Records the current findings about requests and the disk, which the next [`observe`](Self::observe) adds to the journal.
    pub fn slowdowns(&mut self, slowdowns: &[Slowdown], now_ms: i64) {
        for delays_requests in [false, true] {
            let topic = Topic::Slowdown { delays_requests };
            let found = slowdowns.iter().find(|slowdown| slowdown.delays_requests == delays_requests);
            let known = self
                .current
                .get(&topic)
                .filter(|seen| seen.is_open || now_ms - seen.until_ms <= SLOWDOWN_GAP_MS);
            if let Some((seen @ Observation { fact: Fact::Slowdown(known), .. }, found)) = known.zip(found)
                && known.is_same(found)
            {
                // The figures are those of the worst time, within a half, unless the message changes.
                let is_worse = found.duration_ms / 3 > known.duration_ms / 2
                    || found.duration_ms > known.duration_ms
                        && (found.is_severe, &found.cause) != (known.is_severe, &known.cause);
                if is_worse || !seen.is_open {
                    let fact = Fact::Slowdown(if is_worse { found } else { known }.clone());
                    self.extend(topic, now_ms, |seen| (seen.is_open, seen.fact) = (true, fact));
                }
                continue;
            }
            if self.open(topic).is_some() {
                self.extend(topic, now_ms, |seen| seen.is_open = false);
            }
            if let Some(found) = found {
                self.begin(topic, now_ms, true, Fact::Slowdown(found.clone()));
            }
        }
    }

    /// Records a reading in the journal. Readings after [`stop`](Self::stop) are ignored.
    pub fn observe(&mut self, journal: &mut Journal, reading: &Reading) {
        if self.open(Topic::Run).is_none() {
            return;
        }
        self.now_ms = reading.now_ms;
        self.extend(Topic::Run, reading.now_ms, |_| {});
        self.quorum(reading);
        self.leader(reading);
        self.members(reading);
        self.peers(reading);
        self.alarms(&reading.alarms);
        self.slowed(&reading.slowed);
        reading.bursts.iter().for_each(|&burst| self.burst(burst));
        let is_due = |seen: &Observation| seen.is_open && reading.now_ms - seen.until_ms >= RENEW_MS;
        for topic in self.topics(|_, seen| is_due(seen)) {
            self.extend(topic, reading.now_ms, |_| {});
        }
        journal.merge(self.take_changes());
    }

    /// Records the beginning of a graceful stop, and returns the update that announces it to the other servers.
    pub fn stop(&mut self, journal: &mut Journal, now_ms: i64) -> Update {
        self.extend(Topic::Run, now_ms, |run| run.is_open = false);
        let update = self.take_changes();
        journal.merge(update.clone());
        update
    }

    fn take_changes(&mut self) -> Update {
        Update { observations: std::mem::take(&mut self.changed), ..Update::default() }
    }

    fn quorum(&mut self, &Reading { contact_ms, witnesses, clock_offset_ms, .. }: &Reading) {
        // The time that a clock skips is not a period without contact.
        let skipped_ms =
            (clock_offset_ms - std::mem::replace(&mut self.clock_offset_ms, clock_offset_ms)).max(0);
        let fact = Fact::Quorum { witnesses };
        let Some(contact_ms) = contact_ms else {
            // A server that has left the ensemble has not lost its quorum.
            if witnesses == Witnesses::Standalone {
                self.extend(Topic::Quorum, 0, |known| known.fact = fact);
            }
            return;
        };
        match self.current.get(&Topic::Quorum) {
            Some(known) if contact_ms - known.until_ms <= QUORUM_GAP_MS + skipped_ms => {
                self.extend(Topic::Quorum, contact_ms, |known| known.fact = fact);
            }
            _ => self.begin(Topic::Quorum, contact_ms, false, fact),
        }
    }

    fn leader(&mut self, reading: &Reading) {
        let Some((leader, term)) = reading.leader.filter(|_| reading.witnesses != Witnesses::Standalone)
        else {
            return;
        };
        let before = self.term.replace(term);
        // The first leader that a follower finds may have been elected long ago.
        if before != Some(term) && (before.is_some() || leader == self.server) {
            let at_ms = reading.leading_since_ms.unwrap_or(reading.now_ms);
            self.begin(Topic::Leader, at_ms, false, Fact::Leader { leader, term });
        }
    }

    fn members(&mut self, &Reading { now_ms, is_serving, version, ref members, .. }: &Reading) {
        if !is_serving || self.members.as_ref() == Some(members) {
            return;
        }
        let Some(before) = self.members.replace(members.clone()) else { return };
        let (mut added, mut changed) = (Vec::new(), Vec::new());
        for (&server, member) in members {
            let Some(old) = before.get(&server) else {
                added.push(server);
                continue;
            };
            changed.extend((old.line != member.line).then_some(server));
            if let Some(node) = member.node.filter(|&node| old.node.is_some_and(|old| old != node)) {
                self.begin(Topic::Repair, now_ms, false, Fact::Repair { server, node, was_corrupt: false });
            }
        }
        let removed: Vec<i64> = before.into_keys().filter(|server| !members.contains_key(server)).collect();
        if !(added.is_empty() && removed.is_empty() && changed.is_empty()) {
            self.begin(Topic::Members, now_ms, false, Fact::Members { version, added, removed, changed });
        }
    }

    fn peers(&mut self, reading: &Reading) {
        let (now_ms, me) = (reading.now_ms, self.server);
        // The others do not accept links from a server that is not a member.
        let is_peer =
            |id: &i64| *id != me && reading.members.contains_key(id) && reading.members.contains_key(&me);
        self.links.retain(|peer, _| is_peer(peer));
        for topic in
            self.topics(|topic, seen| seen.is_open && matches!(topic, Topic::Peer(id) if !is_peer(&id)))
        {
            self.extend(topic, now_ms, |seen| seen.is_open = false);
        }
        for peer in reading.members.keys().copied().filter(is_peer) {
            let (is_linked, answered_ms) =
                (reading.connected.contains(&peer), reading.silent.get(&peer).copied());
            let (topic, is_restored) = (Topic::Peer(peer), is_linked && answered_ms.is_none());
            if is_linked {
                self.links.insert(peer, (answered_ms.unwrap_or(now_ms), true));
            }
            let (since_ms, was_linked) = *self.links.entry(peer).or_insert((now_ms, false));
            let is_refused = reading.refusing.contains(&peer);
            match self.open(topic).map(|seen| &seen.fact) {
                Some(&Fact::Unreachable { is_refused: was_refused, .. })
                    if is_restored || (is_refused && !was_refused) =>
                {
                    let fact = Fact::Unreachable { peer, is_refused: is_refused || was_refused, is_restored };
                    self.extend(topic, now_ms, |seen| (seen.fact, seen.is_open) = (fact, !is_restored));
                }
                None if !is_restored && (was_linked || now_ms - since_ms >= FIRST_LINK_MS) => {
                    self.begin(topic, since_ms, true, Fact::Unreachable { peer, is_refused, is_restored });
                }
                _ => {}
            }
        }
    }

    fn alarms(&mut self, alarms: &[Alarm]) {
        let is_over = |kind| alarms.iter().all(|alarm| alarm.kind != kind);
        for topic in
            self.topics(|topic, seen| seen.is_open && matches!(topic, Topic::Alarm(kind) if is_over(kind)))
        {
            self.extend(topic, self.now_ms, |seen| seen.is_open = false);
        }
        for alarm in alarms {
            let topic = Topic::Alarm(alarm.kind);
            match self.current.get(&topic) {
                Some(known) if known.is_open => {}
                Some(known) if self.now_ms - known.until_ms <= COALESCE_MS => {
                    self.extend(topic, self.now_ms, |seen| seen.is_open = true);
                }
                _ => self.begin(topic, self.now_ms, true, Fact::Alarm(alarm.clone())),
            }
        }
    }

    fn slowed(&mut self, clients: &[SlowedClient]) {
        let at_ms = self.now_ms - SLOWED_LAG_MS;
        let is_about =
            |seen: &Observation, client| matches!(&seen.fact, Fact::Slowed(known) if known.is_same(client));
        let is_over =
            |seen: &Observation| seen.is_open && !clients.iter().any(|client| is_about(seen, client));
        for topic in self.topics(|topic, seen| matches!(topic, Topic::Slowed { .. }) && is_over(seen)) {
            self.extend(topic, at_ms, |seen| seen.is_open = false);
        }
        for client in clients {
            let places =
                || (0..SLOWED_PLACES).map(|place| Topic::Slowed { by_limit: client.by_limit, place });
            let holder = |topic: &Topic| {
                self.current.get(topic).filter(|seen| seen.is_open || at_ms - seen.until_ms <= COALESCE_MS)
            };
            if let Some(topic) =
                places().find(|topic| holder(topic).is_some_and(|seen| is_about(seen, client)))
            {
                if self.open(topic).is_none() {
                    self.extend(topic, at_ms, |seen| seen.is_open = true);
                }
            } else if let Some(topic) = places().find(|topic| holder(topic).is_none()) {
                self.begin(topic, at_ms, true, Fact::Slowed(client.clone()));
            }
        }
    }

    fn burst(&mut self, burst: Burst) {
        let topic = Topic::Burst(burst.kind);
        let has_duration = matches!(burst.kind, BurstKind::Stall | BurstKind::SlowFsync);
        let at_ms = self.now_ms - if has_duration { burst.size.into() } else { 0 };
        if self.current.get(&topic).is_none_or(|known| at_ms - known.until_ms > COALESCE_MS) {
            self.begin(topic, at_ms, false, Fact::Burst(Burst { count: 0, ..burst }));
        }
        self.extend(topic, self.now_ms, |seen| {
            if let Fact::Burst(known) = &mut seen.fact {
                known.add(burst);
            }
        });
    }

    fn open(&self, topic: Topic) -> Option<&Observation> {
        self.current.get(&topic).filter(|seen| seen.is_open)
    }

    fn topics(&self, is_wanted: impl Fn(Topic, &Observation) -> bool) -> Vec<Topic> {
        self.current
            .iter()
            .filter(|(topic, seen)| is_wanted(**topic, seen))
            .map(|(topic, _)| *topic)
            .collect()
    }

    fn begin(&mut self, topic: Topic, at_ms: i64, is_open: bool, fact: Fact) {
        self.numbers += 1;
        let (server, run_ms, number) = (self.server, self.run_ms, self.numbers);
        let seen = Observation { server, run_ms, number, revision: 0, at_ms, until_ms: at_ms, is_open, fact };
        self.changed.push(seen.clone());
        self.current.insert(topic, seen);
    }

    fn extend(&mut self, topic: Topic, until_ms: i64, change: impl FnOnce(&mut Observation)) {
        let Some(seen) = self.current.get_mut(&topic) else { return };
        (seen.until_ms, seen.revision) = (seen.until_ms.max(until_ms), seen.revision + 1);
        change(seen);
        self.changed.push(seen.clone());
    }
}
