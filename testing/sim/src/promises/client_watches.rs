//! A one-shot watch of the Rust client fires for the first change after the state that its user has seen, across losses
//! of connections and sessions, and before a later state is visible. A resumable watch reports every change once and
//! in order. It reports that events may be missing only if a server could not replay them (`docs/reference/client.md`, "Watches").

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ostler_client::WatchedEvent;
use ostler_types::{ErrorCode, EventType, Zxid};
use ostler_wire::replay::ReplayStep;

use super::client_losses::MOST_SENDS;
use super::model::{Change, Model, VisibleChange};
use super::{CheckResult, violation};
use crate::program::{ROOT, Wait};

/// The events that a persistent watch has reported and must still report.
#[derive(Debug, Default)]
struct Stream {
    /// Every later change must be reported. `None` until the user has reread the state.
    complete_since: Option<i64>,
    /// Changes up to this zxid are in `due` or have been reported.
    scanned_to: i64,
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
    /// Number of its client's gaps when the watch was set, and of its reports of missed events.
    earlier_gaps: u64,
    missed: u64,
    stream: Stream,
}

/// The replays of a client, as its connections show them.
#[derive(Debug, Default)]
struct Replays {
    /// Number of connections on which the watches were restored without a replay.
    gaps: u64,
    /// Set from a server's refusal until the client has read a progress notice that covers all its watches.
    lacks_position: bool,
    /// The position of the last replay, and the number of requests for it.
    last: (Zxid, u64),
}

#[derive(Debug, Default)]
pub(crate) struct ClientWatches {
    /// By client and the client's id for the watch.
    watches: BTreeMap<(usize, u64), Watch>,
    replays: BTreeMap<usize, Replays>,
    /// Reads of clients since their watches were last checked.
    read: Vec<(usize, String, i64)>,
    pub(crate) checks: u64,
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

    /// Returns the changes that match the watch, after one transaction and up to another.
    fn changes<'a>(
        &'a self,
        model: &'a Model,
        after: i64,
        to: i64,
    ) -> impl Iterator<Item = (i64, &'a Change)> {
        let transactions = model.changes.range(after + 1..=to.max(after + 1));
        let changes = transactions
            .flat_map(|(&zxid, told)| told.iter().map(move |VisibleChange { change, .. }| (zxid, change)));
        changes.filter(move |(zxid, change)| *zxid <= to && self.is_about(change))
    }

    /// Returns a change that should have been reported by `zxid` and was not.
    fn missing(&self, zxid: i64, model: &Model) -> Option<(i64, Change)> {
        let first = match self.wait {
            // A znode that was created and deleted while the client was disconnected leaves no trace.
            Wait::Creation => {
                let there = model.znodes.at(&self.path, zxid)?;
                return (there.stat.czxid.0 > self.since)
                    .then(|| (there.stat.czxid.0, (EventType::NodeCreated, self.path.clone())));
            }
            Wait::Data | Wait::Children => self.changes(model, self.since, zxid).next(),
            Wait::Below => {
                let since = self.stream.complete_since?;
                let is_untold = |(zxid, (kind, path)): &(i64, &Change)| {
                    !self.stream.told.contains(&(*zxid, *kind as i32, path.clone()))
                };
                self.changes(model, since, zxid).find(is_untold)
            }
        };
        first.map(|(zxid, change)| (zxid, change.clone()))
    }

    /// Checks an event of a persistent watch.
    fn streamed(&mut self, zxid: i64, change: Change, model: &Model) -> Result<(), String> {
        if !self.changes(model, zxid - 1, zxid).any(|(_, other)| *other == change) {
            return Err("which has not happened".to_owned());
        }
        if zxid < self.stream.last {
            return Err(format!("after one of {:#x}", self.stream.last));
        }
        if let Some(since) = self.stream.complete_since.filter(|&since| zxid > since) {
            let from = self.stream.scanned_to.max(since);
            let more: Vec<_> =
                self.changes(model, from, zxid).map(|(at, change)| (at, change.clone())).collect();
            self.stream.due.extend(more);
            self.stream.scanned_to = zxid.max(from);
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
    pub(crate) fn set(&mut self, watch: (usize, u64), wait: Wait, path: String, since: i64) {
        let (earlier_gaps, stream) = (self.gaps(watch.0), Stream::default());
        self.watches.insert(watch, Watch { wait, path, since, earlier_gaps, missed: 0, stream });
    }

    fn gaps(&self, client: usize) -> u64 {
        self.replays.get(&client).map_or(0, |replays| replays.gaps)
    }

    /// Records that a client requests a replay.
    pub(crate) fn replays_from(&mut self, client: usize, position: Zxid) {
        let Replays { last, lacks_position, .. } = self.replays.entry(client).or_default();
        *last = (position, if last.0 == position { last.1 + 1 } else { 1 });
        *lacks_position |= last.1 >= MOST_SENDS;
    }

    /// Checks that a client which restores its watches without a replay has a reason.
    pub(crate) fn restores_without_replay(&mut self, client: usize) -> CheckResult {
        let replays = self.replays.entry(client).or_default();
        replays.gaps += 1;
        if !replays.lacks_position {
            return violation!(
                ClientWatches,
                "client {client} restores its watches without requesting a replay"
            );
        }
        Ok(())
    }

    /// Checks a server's refusal of a step. `floor` is the start of its history now, unless its process has ended.
    pub(crate) fn step_refused(
        &mut self,
        client: usize,
        (step, error): (ReplayStep, i32),
        is_read_only: bool,
        floor: Option<Zxid>,
    ) -> CheckResult {
        let replays = self.replays.entry(client).or_default();
        replays.lacks_position = true;
        let mut has_reason = is_read_only;
        if let ReplayStep::From(position) = step {
            replays.gaps += 1;
            has_reason |= error == ErrorCode::NoNode.code() && floor.is_none_or(|floor| position < floor);
        }
        if !has_reason {
            return violation!(
                ClientWatches,
                "client {client} gets error {error} for {step} from a server whose history starts at {floor:?}"
            );
        }
        Ok(())
    }

    /// Records that a client has read a progress notice that covers all its watches.
    pub(crate) fn has_position(&mut self, client: usize) {
        let replays = self.replays.entry(client).or_default();
        (replays.lacks_position, replays.last) = Default::default();
    }

    /// Removes a watch that has ended or was dropped.
    pub(crate) fn unset(&mut self, client: usize, id: u64) {
        self.watches.remove(&(client, id));
    }

    /// Removes the watches of a client that restarts.
    pub(crate) fn forget(&mut self, client: usize) {
        self.watches.retain(|&(of, _), _| of != client);
        self.replays.remove(&client);
    }

    /// Checks a report of missed events, which is allowed once for each connection on which the watch was set again
    /// without a replay. The program may receive it after later reconnects.
    pub(crate) fn missed(&mut self, client: usize, id: u64) -> CheckResult {
        let gaps = self.gaps(client);
        let Some(watch) = self.watches.get_mut(&(client, id)) else { return Ok(()) };
        if watch.earlier_gaps + watch.missed >= gaps {
            return violation!(
                ClientWatches,
                "client {client} reports missed events below {} although every replay has succeeded",
                watch.path
            );
        }
        watch.missed += 1;
        watch.stream.complete_since = None;
        watch.stream.due.clear();
        Ok(())
    }

    /// Records that the user has reread the whole state as of `zxid` after missed events.
    pub(crate) fn caught_up(&mut self, client: usize, id: u64, zxid: i64) {
        if let Some(watch) = self.watches.get_mut(&(client, id)) {
            watch.stream.complete_since = Some(zxid);
        }
    }

    /// Checks an event of a watch.
    pub(crate) fn event(
        &mut self,
        client: usize,
        id: u64,
        event: WatchedEvent,
        model: &Model,
    ) -> CheckResult {
        self.checks += 1;
        let gaps = self.gaps(client);
        let Some(watch) = self.watches.get_mut(&(client, id)) else {
            return violation!(ClientWatches, "client {client} gets {event:?} for an unknown watch");
        };
        if event.zxid.is_none() && gaps == watch.earlier_gaps {
            return violation!(
                ClientWatches,
                "client {client} gets {event:?} although every replay has succeeded"
            );
        }
        // The path including the chroot.
        let change = (event.kind, format!("{ROOT}{}", event.path));
        if watch.wait == Wait::Below {
            // When a server sets one-shot watches again and finds a change, the client reports it to all watches of
            // that znode.
            let Some(zxid) = event.zxid else { return Ok(()) };
            return match watch.streamed(zxid.0, change.clone(), model) {
                Ok(()) => Ok(()),
                Err(how) => violation!(
                    ClientWatches,
                    "client {client} gets {change:?} of {:#x} from a watch of {}, {how}",
                    zxid.0,
                    watch.path
                ),
            };
        }
        let watch = self.watches.remove(&(client, id)).expect("checked above");
        let is_due = match (event.zxid, watch.wait) {
            (Some(zxid), Wait::Creation) => {
                zxid.0 > watch.since && watch.changes(model, zxid.0 - 1, zxid.0).next().is_some()
            }
            (Some(zxid), _) => watch.changes(model, watch.since, zxid.0).next() == Some((zxid.0, &change)),
            (None, _) => watch.changes(model, watch.since, model.zxid).next().is_some(),
        };
        if !is_due {
            return violation!(ClientWatches, "client {client} gets {event:?} for {watch:?}");
        }
        Ok(())
    }

    /// Records that a client has read a znode whose last write was `zxid`.
    pub(crate) fn read(&mut self, client: usize, path: &str, zxid: i64) {
        self.read.push((client, path.to_owned(), zxid));
    }

    /// Checks a client's reads against its watches once it has processed all input.
    pub(crate) fn waits(&mut self, client: usize) -> CheckResult {
        for (_, path, zxid) in std::mem::take(&mut self.read).into_iter().filter(|(of, ..)| *of == client) {
            let of_client = self.watches.range((client, 0)..=(client, u64::MAX));
            let is_late =
                |watch: &&Watch| watch.wait == Wait::Data && watch.path == path && watch.since < zxid;
            if let Some(watch) = of_client.map(|(_, watch)| watch).find(is_late) {
                return violation!(
                    ClientWatches,
                    "client {client} reads {path} as of {zxid:#x}, and is not notified of a change since {:#x}",
                    watch.since
                );
            }
        }
        Ok(())
    }

    /// Checks at the end that every watch has reported all changes up to `due`.
    pub(crate) fn finish(&self, due: i64, model: &Model) -> CheckResult {
        for ((client, _), watch) in &self.watches {
            if let Some((zxid, change)) = watch.missing(due, model) {
                return violation!(
                    ClientWatches,
                    "client {client} was never notified of {change:?} of {zxid:#x}, for which it waited since {:#x}",
                    watch.since
                );
            }
        }
        Ok(())
    }
}
