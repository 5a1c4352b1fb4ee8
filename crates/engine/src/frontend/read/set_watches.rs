//! Restores the watches of a reconnecting client, and immediately sends the events that they have missed (protocol,
//! "setWatches").
//!
//! The C client lists all its watches in one request, however many there are, and ignores the reply. If the request
//! were rejected, the client would get no more events. So a long request is processed as it arrives and is never
//! buffered whole. `jute.maxbuffer` does not limit it, and other clients are served in between.
//!
//! Some clients treat the newest zxid of any frame as the state that they have seen, and send it on their next
//! reconnect. So no frame carries a zxid while watches that may have missed events remain to be restored (invariant
//! 7a).

use ostler_tree::{State, View};
use ostler_types::time::MonoTime;
use ostler_types::{ErrorCode, EventType, Perms, WatcherKind, Zxid};
use ostler_wire::{SetWatches, WatchList, event};

use crate::ConnId;
use crate::frontend::connection::Pause;
use crate::frontend::request::Body;
use crate::frontend::request::decoder::{Halt, Head};
use crate::frontend::{Drained, Frontend};
use ostler_watches::Modes;

/// zxid of events found while serving setWatches: no single transaction caused them.
pub(in crate::frontend) const CATCH_UP_ZXID: Zxid = Zxid(-1);

impl Frontend {
    /// Starts to stream a long request, unless earlier requests are outstanding.
    pub(in crate::frontend) fn begin_set_watches(
        &mut self,
        id: ConnId,
        head: Head,
        state: Drained<'_>,
        now: MonoTime,
    ) -> Result<(), Halt> {
        if !self.connections[id].queue().is_empty() || self.connections[id].holds(head.operation) {
            return self.halt(id, Pause::LongRequest);
        }
        self.count_received(id);
        let connection = &mut self.connections[id];
        if connection.lacks_quorum_for(head.operation) {
            connection.decoder.discard(head.body_len);
            self.refuse_on_arrival(
                id,
                &head.with_body(Body::Released(0), now),
                ErrorCode::NotReadOnly,
                state,
                now,
            );
        } else {
            connection.decoder.stream_watches(head, self.settings.limits);
        }
        Ok(())
    }

    /// Sets the one-shot watches of a completely received request.
    pub(in crate::frontend) fn set_watches(&mut self, id: ConnId, watches: &SetWatches<'_>, state: &State) {
        let SetWatches { relative_zxid, data, exist, child } = watches;
        for (list, paths) in [(WatchList::Data, data), (WatchList::Exist, exist), (WatchList::Child, child)] {
            for path in paths {
                self.restore_watch(id, list, path, *relative_zxid, state);
            }
        }
    }

    /// Sets one watch, or sends the event that it has missed since `since` if the connection may read the znode.
    pub(in crate::frontend) fn restore_watch(
        &mut self,
        id: ConnId,
        list: WatchList,
        path: &str,
        since: Zxid,
        state: &State,
    ) {
        let missed = match list {
            // The replay sends the exact events.
            _ if self.connections[id].is_replaying() => None,
            WatchList::Data => match state.lookup(path) {
                None => Some(EventType::NodeDeleted),
                Some(znode) => (znode.stat().mzxid > since).then_some(EventType::NodeDataChanged),
            },
            WatchList::Exist => state.lookup(path).map(|_| EventType::NodeCreated),
            WatchList::Child => match state.lookup(path) {
                None => Some(EventType::NodeDeleted),
                Some(znode) => (znode.stat().pzxid > since).then_some(EventType::NodeChildrenChanged),
            },
            WatchList::Persistent | WatchList::PersistentRecursive => None,
        };
        let modes = match list {
            WatchList::Data | WatchList::Exist => Modes::DATA,
            WatchList::Child => Modes::CHILD,
            WatchList::Persistent => Modes::PERSISTENT,
            WatchList::PersistentRecursive => Modes::RECURSIVE,
        };
        match missed {
            None => self.watch(id, path, modes, state),
            // The watch is used up, as in ZooKeeper 3.9.6. Any client can act as a proxy, so it gets the notice of a watch that was set.
            Some(_) if self.is_unreadable(id, path, state.view()) => {
                self.connections[id].report_watched(path, modes)
            }
            Some(event) => self.catch_up(id, event, path),
        }
    }

    /// Whether checkWatches and removeWatches find a watch. Without READ they ignore one-shot watches: the absence of one shows that
    /// the znode has changed, so a binary search with setWatches would find its zxids.
    pub(super) fn shows_watch(&self, id: ConnId, path: &str, kind: WatcherKind, view: View<'_>) -> bool {
        let holds = |kind| self.watches.holds(id, path, kind);
        match kind {
            WatcherKind::Persistent | WatcherKind::PersistentRecursive => holds(kind),
            WatcherKind::Any if holds(WatcherKind::Persistent) || holds(WatcherKind::PersistentRecursive) => {
                true
            }
            WatcherKind::Any | WatcherKind::Data | WatcherKind::Children => {
                holds(kind) && !self.is_unreadable(id, path, view)
            }
        }
    }

    /// Whether the znode exists, and the connection lacks READ on it. Every client may know that a znode is missing.
    fn is_unreadable(&self, id: ConnId, path: &str, view: View<'_>) -> bool {
        view.lookup(path).is_some_and(|znode| !view.allows(znode, Perms::READ, &self.connections[id].auth))
    }

    fn catch_up(&mut self, id: ConnId, kind: EventType, path: &str) {
        let connection = &mut self.connections[id];
        event::encode(connection.output.bytes(), CATCH_UP_ZXID, kind, path);
        connection.stats.sent += 1;
        self.stats.sent.add(1);
    }
}
