//! The sessions of the application, with their ephemeral znodes and watches. All clients pass through the relay, so their
//! traffic is a complete account, whatever the ACLs are.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::{Duration, Instant};

use ostler_connection::Session;
use ostler_diagnosis::counted;
use ostler_types::{CreateMode, SessionId};
use serde::Serialize;

use crate::effect::{Effect, Watch};
use crate::names::parent;

/// A watch that is set again within this time after its event keeps its age.
const RENEWAL_TIME: Duration = Duration::from_secs(1);
/// Number of a session's latest events for which that is noticed.
const MAX_RENEWALS: usize = 64;

/// The numbers of connected sessions, and of their ephemeral znodes and watches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Counts {
    pub(crate) sessions: usize,
    pub(crate) ephemerals: usize,
    pub(crate) watches: usize,
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { sessions, ephemerals, watches } = *self;
        let plural = if watches == 1 { "" } else { "es" };
        write!(
            f,
            "{}, {} and {watches} watch{plural}",
            counted(sessions, "session"),
            counted(ephemerals, "ephemeral znode")
        )
    }
}

#[derive(Debug)]
struct Account {
    credentials: Session,
    opened: Instant,
    /// The relay's number of the current connection.
    connection: Option<u64>,
    /// The start of the session timeout, while there is no connection.
    detached: Instant,
    /// With the times of their creation.
    ephemerals: BTreeMap<String, Instant>,
    /// With the times since which they are set. Watches end with their connection.
    watches: BTreeMap<Watch, Instant>,
    /// Watches that have ended lately, with the times at which they were set and ended.
    ended_watches: VecDeque<(Watch, Instant, Instant)>,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    accounts: BTreeMap<SessionId, Account>,
    owners: BTreeMap<String, SessionId>,
    containers: BTreeSet<String>,
    /// Numbers of the handshakes that have opened a session, and of those that have resumed one.
    pub(crate) opened: u64,
    pub(crate) resumed: u64,
}

impl Ledger {
    pub(crate) fn attach(&mut self, credentials: Session, connection: u64, now: Instant) {
        if let Some(account) = self.accounts.get_mut(&credentials.id) {
            self.resumed += 1;
            (account.credentials, account.connection) = (credentials, Some(connection));
            account.watches.clear();
            account.ended_watches.clear();
            return;
        }
        self.opened += 1;
        let account = Account {
            credentials,
            opened: now,
            connection: Some(connection),
            detached: now,
            ephemerals: BTreeMap::new(),
            watches: BTreeMap::new(),
            ended_watches: VecDeque::new(),
        };
        self.accounts.insert(account.credentials.id, account);
    }

    pub(crate) fn detach(&mut self, session: SessionId, connection: u64, now: Instant) {
        if let Some(account) =
            self.accounts.get_mut(&session).filter(|account| account.connection == Some(connection))
        {
            (account.connection, account.detached) = (None, now);
        }
    }

    /// Starts all session timeouts again, as the servers do after an outage.
    pub(crate) fn restart_timeouts(&mut self, now: Instant) {
        self.accounts.values_mut().for_each(|account| account.detached = now);
    }

    /// Removes a session, and returns the paths of its ephemeral znodes.
    pub(super) fn end(&mut self, session: SessionId) -> Vec<String> {
        let ephemerals = self.accounts.remove(&session).map(|account| account.ephemerals).unwrap_or_default();
        for path in ephemerals.keys() {
            self.owners.remove(path);
        }
        ephemerals.into_keys().collect()
    }

    pub(super) fn remove_container(&mut self, path: &str) {
        self.containers.remove(path);
    }

    pub(super) fn record(&mut self, session: SessionId, effect: Effect, now: Instant) {
        // A create also proves that the server has deleted an earlier znode, with its session or as an empty container.
        if let Effect::Created(_) | Effect::Deleted(_) = effect
            && let Some(path) = effect.path()
        {
            self.containers.remove(path);
            if let Some(owner) = self.owners.remove(path).and_then(|owner| self.accounts.get_mut(&owner)) {
                owner.ephemerals.remove(path);
            }
        }
        let Some(account) = self.accounts.get_mut(&session) else { return };
        match effect {
            Effect::Created(creation) if creation.mode.is_ephemeral() => {
                self.owners.insert(creation.path.clone(), session);
                account.ephemerals.insert(creation.path, now);
            }
            Effect::Created(creation) if creation.mode == CreateMode::Container => {
                self.containers.insert(creation.path);
            }
            Effect::WatchSet(watch) => {
                let renewed = account
                    .ended_watches
                    .iter()
                    .rfind(|(ended, _, at)| *ended == watch && now - *at < RENEWAL_TIME);
                account.watches.entry(watch).or_insert(renewed.map_or(now, |(_, since, _)| *since));
            }
            Effect::WatchEnded(watch) => {
                let Some(since) = account.watches.remove(&watch) else { return };
                if account.ended_watches.len() == MAX_RENEWALS {
                    account.ended_watches.pop_front();
                }
                account.ended_watches.push_back((watch, since, now));
            }
            _ => {}
        }
    }

    pub(super) fn is_ephemeral(&self, path: &str) -> bool {
        self.owners.contains_key(path)
    }

    pub(crate) fn credentials(&self, session: SessionId) -> Option<&Session> {
        self.accounts.get(&session).map(|account| &account.credentials)
    }

    /// All sessions that are not known to have ended.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.accounts.values().map(|account| &account.credentials)
    }

    /// The sessions that have been without a connection for longer than their timeout.
    pub(crate) fn abandoned(&self, now: Instant) -> impl Iterator<Item = &Session> {
        let is_abandoned = move |account: &&Account| {
            account.connection.is_none() && now - account.detached > account.credentials.timeout
        };
        self.accounts.values().filter(is_abandoned).map(|account| &account.credentials)
    }

    pub(super) fn is_detached(&self, session: SessionId) -> bool {
        self.accounts.get(&session).is_some_and(|account| account.connection.is_none())
    }

    pub(crate) fn connected_sessions(&self) -> impl Iterator<Item = SessionId> {
        self.connected().map(|account| account.credentials.id)
    }

    /// Number of the connected sessions that are at least `min_age` old.
    pub(crate) fn lasting_sessions(&self, min_age: Duration, now: Instant) -> usize {
        self.connected().filter(|account| now - account.opened >= min_age).count()
    }

    /// The ephemeral znodes of the connected sessions, with the times of their creation.
    pub(crate) fn ephemerals(&self) -> impl Iterator<Item = (&str, Instant)> {
        self.connected().flat_map(|account| &account.ephemerals).map(|(path, since)| (path.as_str(), *since))
    }

    /// The watches of the connected sessions, with the times since which they are set.
    pub(super) fn watches(&self) -> impl Iterator<Item = (&Watch, Instant)> {
        self.connected().flat_map(|account| &account.watches).map(|(watch, since)| (watch, *since))
    }

    pub(super) fn watchers(&self) -> impl Iterator<Item = (SessionId, &Watch)> {
        self.connected()
            .flat_map(|account| account.watches.keys().map(|watch| (account.credentials.id, watch)))
    }

    pub(crate) fn counts(&self) -> Counts {
        self.connected().fold(Counts::default(), |sum, account| Counts {
            sessions: sum.sessions + 1,
            ephemerals: sum.ephemerals + account.ephemerals.len(),
            watches: sum.watches + account.watches.len(),
        })
    }

    /// The containers that the end of these sessions may leave empty. Children precede their parents.
    pub(crate) fn containers_above(&self, sessions: &[Session]) -> Vec<String> {
        let accounts = sessions.iter().filter_map(|session| self.accounts.get(&session.id));
        let mut containers = BTreeSet::new();
        for path in accounts.flat_map(|account| account.ephemerals.keys()) {
            let mut path = parent(path);
            while self.containers.contains(path) && containers.insert(path) {
                path = parent(path);
            }
        }
        containers.into_iter().rev().map(str::to_owned).collect()
    }

    fn connected(&self) -> impl Iterator<Item = &Account> {
        self.accounts.values().filter(|account| account.connection.is_some())
    }
}
