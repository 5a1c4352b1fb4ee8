//! Each watch event is delivered exactly once, in zxid order, and before any response that shows a later state. It is
//! not lost when a client sets its watches again on another connection (invariants 7 and 7a; ZooKeeper: watch
//! guarantees; `docs/reference/protocol.md`, "Watches").

mod held;
mod removed;
mod unannounced;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ostler_types::{AuthId, EventType};

use super::model::{Change, Model, READ, VisibleChange, allows};
use super::{CheckResult, violation};
pub(crate) use unannounced::Unannounced;

/// Kinds of watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// By getData, or by exists of an existing znode.
    Data,
    /// By exists of a missing znode.
    Exist,
    /// By getChildren.
    Child,
    /// By addWatch.
    Persistent,
    /// By addWatch, for everything below too.
    Recursive,
}

/// An event that the client must receive.
#[derive(Clone, Debug)]
struct Expected {
    zxid: i64,
    event: Change,
    /// The one-shot watches that the event consumes.
    data: Option<Kind>,
    child: bool,
}

/// The watches of one client, and the events it must get for them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    /// Data and existence watches: a path has one at a time.
    data: BTreeMap<String, Kind>,
    child: BTreeSet<String>,
    persistent: BTreeSet<String>,
    recursive: BTreeSet<String>,
    /// The watcher's identities.
    who: Vec<AuthId>,
    /// One-shot watches consumed by events that this client may not see.
    used_up: Vec<(Kind, String)>,
    /// A proxy sets the watches of `used_up` again when it moves the session, which the client cannot observe.
    pub(crate) is_proxied: bool,
    /// The most recent events that the client may not see.
    withheld: VecDeque<(i64, Change)>,
    /// Changes up to this zxid have been processed.
    seen: i64,
    expected: VecDeque<Expected>,
    /// Set while setWatches is pending on a new connection: the zxid that the client had seen.
    returning: Option<i64>,
    caught_up: Vec<Change>,
}

#[derive(Debug, Default)]
pub(crate) struct Watches {
    pub(crate) checks: u64,
    pub(crate) events: u64,
}

/// Number of withheld events that are remembered.
const WITHHELD: usize = 100;

impl Table {
    /// An empty table.
    pub(crate) fn of(who: Vec<AuthId>) -> Table {
        Table { who, ..Table::default() }
    }

    /// Empties the table.
    pub(crate) fn clear(&mut self) {
        *self = Table { is_proxied: self.is_proxied, ..Table::of(std::mem::take(&mut self.who)) };
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.data.is_empty()
            && self.child.is_empty()
            && self.persistent.is_empty()
            && self.recursive.is_empty()
    }

    /// Paths with a watch of a kind.
    pub(crate) fn paths(&self, kind: Kind) -> Vec<String> {
        match kind {
            Kind::Data | Kind::Exist => {
                let of_kind = self.data.iter().filter(|&(_, &other)| other == kind);
                of_kind.map(|(path, _)| path.clone()).collect()
            }
            Kind::Child => self.child.iter().cloned().collect(),
            Kind::Persistent => self.persistent.iter().cloned().collect(),
            Kind::Recursive => self.recursive.iter().cloned().collect(),
        }
    }

    /// Records a watch that was set by a response with this `zxid`.
    pub(crate) fn set(&mut self, kind: Kind, path: &str, zxid: i64) {
        self.seen = self.seen.max(zxid);
        match kind {
            Kind::Data | Kind::Exist => {
                self.data.insert(path.to_owned(), kind);
            }
            Kind::Child => {
                self.child.insert(path.to_owned());
            }
            Kind::Persistent => {
                self.persistent.insert(path.to_owned());
            }
            Kind::Recursive => {
                self.recursive.insert(path.to_owned());
            }
        }
    }

    /// Handles the loss of the connection. The watches of undelivered events remain set.
    pub(crate) fn disconnected(&mut self) {
        for Expected { event: (_, path), data, child, .. } in std::mem::take(&mut self.expected) {
            if let Some(kind) = data {
                self.data.entry(path.clone()).or_insert(kind);
            }
            if child {
                self.child.insert(path);
            }
        }
        // A client that received no event considers its watch set.
        for (kind, path) in std::mem::take(&mut self.used_up) {
            if kind == Kind::Child {
                self.child.insert(path);
            } else {
                self.data.entry(path).or_insert(kind);
            }
        }
        self.returning = None;
    }

    /// Records a setWatches on a new connection by a client that has seen `zxid`.
    pub(crate) fn returns(&mut self, zxid: i64) {
        self.returning = Some(zxid);
        self.caught_up.clear();
    }

    /// The transaction of the next event that is due, if there is one.
    pub(crate) fn next_event(&mut self, model: &Model) -> Option<i64> {
        for (&zxid, _) in model.changes.range(self.seen + 1..) {
            if !self.expected.is_empty() {
                break;
            }
            self.look(zxid, model);
        }
        self.expected.front().map(|expected| expected.zxid)
    }

    /// Processes the changes up to `zxid`.
    fn look(&mut self, zxid: i64, model: &Model) {
        if self.returning.is_some() || zxid <= self.seen {
            return;
        }
        for (&zxid, changes) in model.changes.range(self.seen + 1..=zxid) {
            for told in changes {
                self.trigger(zxid, told, model.rules.skips_acl);
            }
        }
        self.seen = zxid;
    }

    /// Triggers the watches of a change. `may_read` is set if ACLs are not enforced.
    fn trigger(&mut self, zxid: i64, VisibleChange { change, acl }: &VisibleChange, may_read: bool) {
        let (event, path) = change;
        let touches_data = *event != EventType::NodeChildrenChanged;
        let touches_children = matches!(event, EventType::NodeDeleted | EventType::NodeChildrenChanged);
        let data = if touches_data { self.data.remove(path) } else { None };
        let child = touches_children && self.child.remove(path);
        let below = || {
            if self.recursive.is_empty() {
                return false;
            }
            let above = path.match_indices('/').map(|(at, _)| if at == 0 { "/" } else { &path[..at] });
            above.chain([path.as_str()]).any(|path| self.recursive.contains(path))
        };
        let is_watched =
            data.is_some() || child || self.persistent.contains(path) || (touches_data && below());
        if is_watched && !may_read && !allows(acl, READ, &self.who) {
            self.used_up.extend(data.map(|kind| (kind, path.clone())));
            self.used_up.extend(child.then(|| (Kind::Child, path.clone())));
            self.withheld.truncate(WITHHELD);
            self.withheld.push_front((zxid, change.clone()));
        } else if is_watched {
            // An event now means that the watch was consumed.
            self.forget_used_up(change);
            self.expected.push_back(Expected { zxid, event: change.clone(), data, child });
        }
    }

    /// Removes the watches that a delivered event consumes from `used_up`. Returns whether there were any.
    fn forget_used_up(&mut self, (event, path): &Change) -> bool {
        let is_consumed = |kind| match event {
            EventType::NodeDeleted => true,
            EventType::NodeChildrenChanged => kind == Kind::Child,
            EventType::NodeCreated | EventType::NodeDataChanged => kind != Kind::Child,
        };
        let before = self.used_up.len();
        self.used_up.retain(|(kind, of)| of != path || !is_consumed(*kind));
        self.used_up.len() < before
    }

    /// Accepts one event for a watch that a proxy may have set again.
    fn take_revived(&mut self, event: &Change) -> bool {
        self.is_proxied && self.forget_used_up(event)
    }

    /// Whether the znode exists at `zxid`, and this client may not read it.
    fn is_unreadable(&self, path: &str, zxid: i64, model: &Model) -> bool {
        !model.rules.skips_acl
            && model.znodes.at(path, zxid).is_some_and(|znode| !znode.may_read(READ, &self.who))
    }

    /// The events for a client that knew the state of `since`, when its watches are set again at `zxid`.
    fn catch_up(&mut self, since: i64, zxid: i64, model: &Model) -> Vec<Change> {
        let mut missed = Vec::new();
        self.data.retain(|path, kind| {
            let event = match (model.znodes.at(path, zxid), *kind) {
                (None, Kind::Exist) => return true,
                (Some(_), Kind::Exist) => EventType::NodeCreated,
                (None, _) => EventType::NodeDeleted,
                (Some(znode), _) if znode.stat.mzxid.0 > since => EventType::NodeDataChanged,
                (Some(_), _) => return true,
            };
            missed.push((*kind, event, path.clone()));
            false
        });
        self.child.retain(|path| {
            let event = match model.znodes.at(path, zxid) {
                None => EventType::NodeDeleted,
                Some(znode) if znode.stat.pzxid.0 > since => EventType::NodeChildrenChanged,
                Some(_) => return true,
            };
            missed.push((Kind::Child, event, path.clone()));
            false
        });
        let (withheld, told): (Vec<_>, Vec<_>) =
            missed.into_iter().partition(|(_, _, path)| self.is_unreadable(path, zxid, model));
        self.used_up.extend(withheld.into_iter().map(|(kind, _, path)| (kind, path)));
        told.into_iter().map(|(_, event, path)| (event, path)).collect()
    }
}

impl Watches {
    /// Checks a received event.
    pub(crate) fn event(
        &mut self,
        client: usize,
        table: &mut Table,
        zxid: i64,
        event: Change,
        model: &Model,
    ) -> CheckResult {
        (self.checks, self.events) = (self.checks + 1, self.events + 1);
        if zxid <= 0 {
            if table.returning.is_none() {
                if table.take_revived(&event) {
                    return Ok(());
                }
                return violation!(
                    Watches,
                    "client {client} gets catch-up event {event:?} although it missed nothing"
                );
            }
            table.caught_up.push(event);
            return Ok(());
        }
        table.look(zxid, model);
        let next = table.expected.front().map(|expected| expected.zxid);
        let at =
            table.expected.iter().position(|expected| Some(expected.zxid) == next && expected.event == event);
        match at {
            Some(at) if next == Some(zxid) => {
                table.expected.remove(at);
                Ok(())
            }
            _ if table.withheld.contains(&(zxid, event.clone())) => violation!(
                Access,
                "client {client}, which is {:?}, gets event {event:?} of {zxid:#x} and may not read that znode",
                table.who
            ),
            _ => {
                if next.is_none_or(|next| next >= zxid) && table.take_revived(&event) {
                    return Ok(());
                }
                violation!(
                    Watches,
                    "client {client} gets event {event:?} of {zxid:#x} when {:?} is next",
                    table.expected.front()
                )
            }
        }
    }

    /// Checks that no event is outstanding when a response shows, or implies, `zxid`.
    pub(crate) fn shown(
        &mut self,
        client: usize,
        table: &mut Table,
        zxid: i64,
        model: &Model,
    ) -> CheckResult {
        // The client may use any zxid it has seen as lastZxidSeen on its next connection.
        if let Some(since) = table.returning.filter(|&since| zxid > since) {
            let missed = table.clone().catch_up(since, zxid, model);
            if let Some(event) = missed.iter().find(|event| !table.caught_up.contains(event)) {
                return violation!(
                    Watches,
                    "client {client}, which knew {since:#x}, receives {zxid:#x} before it receives {event:?}, which it missed"
                );
            }
        }
        table.look(zxid, model);
        match table.expected.front() {
            Some(expected) => violation!(
                Watches,
                "client {client} receives {zxid:#x} before the event {:?} of {:#x}",
                expected.event,
                expected.zxid
            ),
            None => Ok(()),
        }
    }

    /// Checks the catch-up events of a setWatches that completed at `zxid`.
    pub(crate) fn returned(
        &mut self,
        client: usize,
        table: &mut Table,
        zxid: i64,
        model: &Model,
    ) -> CheckResult {
        self.checks += 1;
        let Some(since) = table.returning.take() else { return Ok(()) };
        let mut told = std::mem::take(&mut table.caught_up);
        let mut due = table.catch_up(since, zxid, model);
        let key = |change: &Change| (change.1.clone(), change.0 as i32);
        told.sort_by_key(key);
        due.sort_by_key(key);
        table.seen = zxid;
        if told != due {
            return violation!(
                Watches,
                "client {client}, which knew {since:#x} and is back at {zxid:#x}, receives {told:?} where it missed {due:?}"
            );
        }
        Ok(())
    }
}
