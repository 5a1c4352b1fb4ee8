//! A one-shot watch of the Rust client fires for the first change after the state that its user has seen, through all losses
//! of connections and sessions, and before a later state is shown. A persistent watch tells every change once and in order, or
//! says that something may be missing (`docs/manual/client.md`, "Watches").

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ostler_client::WatchedEvent;
use ostler_types::EventType;

use super::chronicle::{Change, Chronicle, Told};
use super::{Verdict, broken};
use crate::program::{ROOT, Wait};

/// The events that a persistent watch has told, and must tell.
#[derive(Debug, Default)]
struct Stream {
    /// Every later change is told. Absent until the user has read the state again.
    complete_since: Option<i64>,
    /// Changes up to here are in `due`, or have been told.
    looked_to: i64,
    due: VecDeque<(i64, Change)>,
    told: BTreeSet<(i64, i32, String)>,
    last: i64,
}

#[derive(Debug)]
struct Watch {
    wait: Wait,
    path: String,
    /// Last change in the state that its user has seen.
    since: i64,
    /// The client's connections when it was set, and one more for each time that it said that something may be missing.
    connections: u64,
    stream: Stream,
}

#[derive(Debug, Default)]
pub(crate) struct ClientWatches {
    /// By client, and the client's number for it.
    watches: BTreeMap<(usize, u64), Watch>,
    /// Reads of clients since their watches were judged last.
    read: Vec<(usize, String, i64)>,
    pub(crate) judged: u64,
}

impl Watch {
    fn is_about(&self, (event, path): &Change) -> bool {
        use EventType::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted};
        let is_here = *path == self.path;
        match self.wait {
            Wait::Data => is_here && matches!(event, NodeDataChanged | NodeDeleted),
            Wait::Creation => is_here && *event == NodeCreated,
            Wait::Children => is_here && matches!(event, NodeChildrenChanged | NodeDeleted),
            Wait::Below => {
                let below = path.strip_prefix(&self.path);
                *event != NodeChildrenChanged
                    && below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
        }
    }

    /// The changes that it is about, after one transaction and up to another.
    fn changes<'a>(
        &'a self,
        chronicle: &'a Chronicle,
        after: i64,
        to: i64,
    ) -> impl Iterator<Item = (i64, &'a Change)> {
        let transactions = chronicle.changes.range(after + 1..=to.max(after + 1));
        let changes =
            transactions.flat_map(|(&zxid, told)| told.iter().map(move |Told { change, .. }| (zxid, change)));
        changes.filter(move |(zxid, change)| *zxid <= to && self.is_about(change))
    }

    /// Something that should have been told by `zxid` and was not.
    fn missing(&self, zxid: i64, chronicle: &Chronicle) -> Option<(i64, Change)> {
        let first = match self.wait {
            // A znode that was created and deleted while the client was away leaves no trace.
            Wait::Creation => {
                let there = chronicle.znodes.at(&self.path, zxid)?;
                return (there.stat.czxid.0 > self.since)
                    .then(|| (there.stat.czxid.0, (EventType::NodeCreated, self.path.clone())));
            }
            Wait::Data | Wait::Children => self.changes(chronicle, self.since, zxid).next(),
            Wait::Below => {
                let since = self.stream.complete_since?;
                let is_untold = |(zxid, (kind, path)): &(i64, &Change)| {
                    !self.stream.told.contains(&(*zxid, *kind as i32, path.clone()))
                };
                self.changes(chronicle, since, zxid).find(is_untold)
            }
        };
        first.map(|(zxid, change)| (zxid, change.clone()))
    }

    /// A persistent watch tells an event.
    fn streamed(&mut self, zxid: i64, change: Change, chronicle: &Chronicle) -> Result<(), String> {
        if !self.changes(chronicle, zxid - 1, zxid).any(|(_, other)| *other == change) {
            return Err("which has not happened".to_owned());
        }
        if zxid < self.stream.last {
            return Err(format!("after one of {:#x}", self.stream.last));
        }
        if let Some(since) = self.stream.complete_since.filter(|&since| zxid > since) {
            let from = self.stream.looked_to.max(since);
            let more: Vec<_> =
                self.changes(chronicle, from, zxid).map(|(at, change)| (at, change.clone())).collect();
            self.stream.due.extend(more);
            self.stream.looked_to = zxid.max(from);
            let next = self.stream.due.pop_front();
            if next.as_ref() != Some(&(zxid, change.clone())) {
                return Err(format!("when {next:x?} is next"));
            }
        }
        self.stream.last = zxid;
        if !self.stream.told.insert((zxid, change.0 as i32, change.1)) {
            return Err("again".to_owned());
        }
        Ok(())
    }
}

impl ClientWatches {
    /// A client has set a watch, and has had so many connections.
    pub(crate) fn set(
        &mut self,
        watch: (usize, u64),
        wait: Wait,
        path: String,
        since: i64,
        connections: u64,
    ) {
        let stream = Stream::default();
        self.watches.insert(watch, Watch { wait, path, since, connections, stream });
    }

    /// A watch is over, or nobody listens to it any more.
    pub(crate) fn unset(&mut self, client: usize, id: u64) {
        self.watches.remove(&(client, id));
    }

    /// A client begins anew.
    pub(crate) fn forget(&mut self, client: usize) {
        self.watches.retain(|&(of, _), _| of != client);
    }

    /// A watch says that something may be missing, once for each connection on which it was set again. Its program may hear
    /// that after later ones.
    pub(crate) fn missed(&mut self, client: usize, id: u64, connections: u64) -> Verdict {
        let Some(watch) = self.watches.get_mut(&(client, id)) else { return Ok(()) };
        if watch.connections >= connections {
            return broken!(
                ClientWatches,
                "client {client} may have missed something below {}, and was not out of touch",
                watch.path
            );
        }
        watch.connections += 1;
        watch.stream.complete_since = None;
        watch.stream.due.clear();
        Ok(())
    }

    /// Its user has then read the whole state of `zxid`.
    pub(crate) fn caught_up(&mut self, client: usize, id: u64, zxid: i64) {
        if let Some(watch) = self.watches.get_mut(&(client, id)) {
            watch.stream.complete_since = Some(zxid);
        }
    }

    /// A watch tells something.
    pub(crate) fn event(
        &mut self,
        client: usize,
        id: u64,
        event: WatchedEvent,
        chronicle: &Chronicle,
    ) -> Verdict {
        self.judged += 1;
        let Some(watch) = self.watches.get_mut(&(client, id)) else {
            return broken!(ClientWatches, "client {client} gets {event:?} for a watch that it has not");
        };
        // The path as the servers know it.
        let change = (event.kind, format!("{ROOT}{}", event.path));
        if watch.wait == Wait::Below {
            // When a server sets one-shot watches again and finds a change, the client reports it to all watches of
            // that znode.
            let Some(zxid) = event.zxid else { return Ok(()) };
            return match watch.streamed(zxid.0, change.clone(), chronicle) {
                Ok(()) => Ok(()),
                Err(how) => broken!(
                    ClientWatches,
                    "client {client} gets {change:?} of {:#x} from a watch of {}, {how}",
                    zxid.0,
                    watch.path
                ),
            };
        }
        let watch = self.watches.remove(&(client, id)).expect("just seen");
        let is_due = match (event.zxid, watch.wait) {
            (Some(zxid), Wait::Creation) => {
                zxid.0 > watch.since && watch.changes(chronicle, zxid.0 - 1, zxid.0).next().is_some()
            }
            (Some(zxid), _) => {
                watch.changes(chronicle, watch.since, zxid.0).next() == Some((zxid.0, &change))
            }
            (None, _) => watch.changes(chronicle, watch.since, chronicle.zxid).next().is_some(),
        };
        if !is_due {
            return broken!(ClientWatches, "client {client} gets {event:?} for {watch:?}");
        }
        Ok(())
    }

    /// A client has read a znode that was written last by `zxid`.
    pub(crate) fn read(&mut self, client: usize, path: &str, zxid: i64) {
        self.read.push((client, path.to_owned(), zxid));
    }

    /// A client has read all its input.
    pub(crate) fn waits(&mut self, client: usize) -> Verdict {
        for (_, path, zxid) in std::mem::take(&mut self.read).into_iter().filter(|(of, ..)| *of == client) {
            let of_client = self.watches.range((client, 0)..=(client, u64::MAX));
            let is_late =
                |watch: &&Watch| watch.wait == Wait::Data && watch.path == path && watch.since < zxid;
            if let Some(watch) = of_client.map(|(_, watch)| watch).find(is_late) {
                return broken!(
                    ClientWatches,
                    "client {client} reads {path} as of {zxid:#x}, and is not told of a change since {:#x}",
                    watch.since
                );
            }
        }
        Ok(())
    }

    /// At the end every watch has told all changes up to `due`.
    pub(crate) fn finish(&self, due: i64, chronicle: &Chronicle) -> Verdict {
        for ((client, _), watch) in &self.watches {
            if let Some((zxid, change)) = watch.missing(due, chronicle) {
                return broken!(
                    ClientWatches,
                    "client {client} was never told of {change:?} of {zxid:#x}, for which it waited since {:#x}",
                    watch.since
                );
            }
        }
        Ok(())
    }
}
