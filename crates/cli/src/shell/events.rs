//! Tracks the shell's watches and prints their events.
//!
//! Events are held while a command runs, so that they never interleave with its output. Events caused by the command
//! itself arrive before its reply and are printed right after it.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, Write};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use ostler_client::{EventType, OneshotWatch, WatchEnded, Watched, WatchedEvent, Watcher};
use serde::Serialize;

use super::output::{OutputFormat, Report, Text};
use super::stat::Hex;

/// Number of recent events kept for deduplication. Several watches can report the same event.
const DEDUP_WINDOW: usize = 64;

/// Shared by the commands that set watches and the task that waits for them.
#[derive(Clone, Default)]
pub(super) struct Events(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    watches: Vec<Watch>,
    /// Set while a command runs.
    is_held: bool,
    /// `printwatches off`.
    is_silent: bool,
    printed: VecDeque<Event>,
    task: Option<Waker>,
}

enum Watch {
    Once { watch: OneshotWatch, path: String, ended: &'static str },
    Persistent { watcher: Watcher, path: String },
}

/// A watch event to print.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Event {
    event: &'static str,
    path: String,
    /// `None` for events delivered after a reconnect, and for events that are not znode changes.
    #[serde(serialize_with = "zxid")]
    zxid: Option<i64>,
}

fn zxid<S: serde::Serializer>(zxid: &Option<i64>, serializer: S) -> Result<S::Ok, S::Error> {
    zxid.map(Hex).serialize(serializer)
}

impl Report for Event {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        let Event { event, path, zxid } = self;
        let zxid = zxid.unwrap_or(-1);
        write!(out, "\nWATCHER::\n\nWatchedEvent state:SyncConnected type:{event} path:{path} zxid: {zxid}\n")
    }
}

impl Event {
    fn of(event: WatchedEvent) -> Event {
        Event { event: name(event.kind), path: event.path, zxid: event.zxid.map(|zxid| zxid.0) }
    }

    fn without_zxid(event: &'static str, path: &str) -> Event {
        Event { event, path: path.to_owned(), zxid: None }
    }
}

/// Returns ZooKeeper's name for the event type.
pub(super) fn name(kind: EventType) -> &'static str {
    match kind {
        EventType::NodeCreated => "NodeCreated",
        EventType::NodeDeleted => "NodeDeleted",
        EventType::NodeDataChanged => "NodeDataChanged",
        EventType::NodeChildrenChanged => "NodeChildrenChanged",
    }
}

impl Events {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn on_data(&self, path: &str, watch: OneshotWatch) {
        self.add(Watch::Once { watch, path: path.to_owned(), ended: "DataWatchRemoved" });
    }

    pub(super) fn on_children(&self, path: &str, watch: OneshotWatch) {
        self.add(Watch::Once { watch, path: path.to_owned(), ended: "ChildWatchRemoved" });
    }

    pub(super) fn on_all(&self, path: &str, watcher: Watcher) {
        self.add(Watch::Persistent { watcher, path: path.to_owned() });
    }

    fn add(&self, watch: Watch) {
        self.lock().watches.push(watch);
    }

    /// Whether events are printed.
    pub(super) fn are_shown(&self) -> bool {
        !self.lock().is_silent
    }

    pub(super) fn show(&self, yes: bool) {
        self.lock().is_silent = !yes;
    }

    /// Drops all watches, which cancels them.
    pub(super) fn clear(&self) {
        self.lock().watches.clear();
    }

    /// Stops printing.
    pub(super) fn hold(&self) {
        self.lock().is_held = true;
    }

    /// Whether a command runs.
    pub(super) fn are_held(&self) -> bool {
        self.lock().is_held
    }

    /// Prints the held events and resumes immediate printing.
    pub(super) fn release(&self, format: OutputFormat, mut print: impl FnMut(String)) {
        let mut inner = self.lock();
        inner.is_held = false;
        let events = inner.take(&mut Context::from_waker(Waker::noop()));
        events.iter().for_each(|event| print(format.render(event)));
        // Wake the printing task, so that it registers its waker with all watches, including new ones.
        if let Some(task) = inner.task.take() {
            task.wake();
        }
    }

    /// Prints events as they arrive. Never returns.
    pub(super) async fn print(self, format: OutputFormat, mut print: impl FnMut(String)) {
        poll_fn(|context| {
            let mut inner = self.lock();
            inner.task = Some(context.waker().clone());
            if !inner.is_held {
                // Printed under the lock, so that no command begins to print meanwhile.
                inner.take(context).iter().for_each(|event| print(format.render(event)));
            }
            Poll::<()>::Pending
        })
        .await;
    }
}

impl Inner {
    /// Collects the pending events in zxid order.
    fn take(&mut self, context: &mut Context<'_>) -> Vec<Event> {
        let mut events = Vec::new();
        self.watches.retain_mut(|watch| watch.take(context, &mut events));
        events.sort_by_key(|event| event.zxid.unwrap_or(i64::MAX));
        events.retain(|event| {
            let is_new = event.zxid.is_none() || !self.printed.contains(event);
            if is_new {
                if self.printed.len() == DEDUP_WINDOW {
                    self.printed.pop_front();
                }
                self.printed.push_back(event.clone());
            }
            is_new && !self.is_silent
        });
        events
    }
}

impl Watch {
    /// Collects this watch's pending events. Returns whether the watch is still active.
    fn take(&mut self, context: &mut Context<'_>, events: &mut Vec<Event>) -> bool {
        match self {
            Watch::Once { watch, path, ended } => match Pin::new(watch).poll(context) {
                Poll::Pending => true,
                Poll::Ready(Ok(event)) => {
                    events.push(Event::of(event));
                    false
                }
                Poll::Ready(Err(end)) => {
                    events.extend(removal(&end, ended, path));
                    false
                }
            },
            Watch::Persistent { watcher, path } => loop {
                let next = pin!(watcher.next()).poll(context);
                match next {
                    Poll::Pending => return true,
                    Poll::Ready(Some(Watched::Event(event))) => events.push(Event::of(event)),
                    Poll::Ready(Some(Watched::Missed)) => {
                        events.push(Event::without_zxid("EventsMissed", path));
                    }
                    Poll::Ready(None) => {
                        let end = watcher.ended().cloned().unwrap_or(WatchEnded { session: None });
                        events.extend(removal(&end, "PersistentWatchRemoved", path));
                        return false;
                    }
                }
            },
        }
    }
}

/// The end of a session is reported once, elsewhere.
fn removal(end: &WatchEnded, name: &'static str, path: &str) -> Option<Event> {
    end.session.is_none().then(|| Event::without_zxid(name, path))
}
