//! Znodes that are created, changed and deleted, and clients that set one-shot watches on them and on their parent.
//!
//! Guarantees (semantics, "Order"): a watch fires once, for the first change after the state its client saw when
//! setting it; the event arrives before the client sees that change or a later one; the watch survives failover to
//! another server, where the client registers it again.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ostler_types::{CreateMode, ErrorCode, EventType, Stat};
use serde::Serialize;

use super::CheckResult;
use crate::client::{self, Client, Event, Watch, WatchKind};
use crate::session::{Answer, Session, WatchUpdate};

/// Number of znodes below the parent.
const ZNODES: u64 = 5;

/// The state of a znode, or of the parent's children, that a client saw.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Seen {
    Absent,
    /// The znode exists, with these creation and modification zxids and this version.
    There {
        created: i64,
        changed: i64,
        version: i32,
    },
    /// The zxid of the last change to the children, and the number of such changes.
    Children {
        changed: i64,
        version: i32,
    },
}

/// An observation of a client, in the order of its history.
#[derive(Clone, Debug, Serialize)]
pub enum Entry {
    /// A read. `left` is set if it registered a watch, `synced` if it followed a sync.
    Looked { path: String, seen: Seen, left: bool, synced: bool, at: u64 },
    /// An event, with its zxid if known and its numeric type. Unless `certain`, it may have arrived just after the next
    /// read.
    Event { path: String, kind: i32, zxid: Option<i64>, certain: bool },
    /// The watches that had not fired are gone.
    WatchesGone,
}

/// One log for each client.
pub type History = RefCell<BTreeMap<u32, Vec<Entry>>>;

/// Works until the round is over.
pub async fn work(mut session: Session<'_>, root: &str, worker: u32, history: &History) {
    let world = session.world;
    let mut log = Vec::new();
    let mut standing = Vec::new();
    while !world.is_over() {
        let path = format!("{root}/{}", session.rng.u64(..ZNODES));
        match session.rng.u8(..12) {
            0..=4 => {
                let path = if session.rng.u8(..3) == 0 { root } else { &path };
                let leave = !standing.iter().any(|watched| watched == path) && session.rng.u8(..4) > 0;
                let synced = session.rng.bool();
                look(&mut session, root, path, leave, synced, &mut log, &mut standing).await;
            }
            5..=7 => change(&mut session, &path, true).await,
            8 => change(&mut session, &path, false).await,
            // Events arrive without a request.
            _ => session.collect_events(true),
        }
        note(&mut session, &mut log, &mut standing, true);
        session.rest(0..12).await;
    }
    // Each watched znode that has changed must have had its event by now.
    for path in standing.clone() {
        look(&mut session, root, &path, false, true, &mut log, &mut standing).await;
    }
    session.close().await;
    history.borrow_mut().insert(worker, log);
}

/// Sets a znode, or creates it; or deletes it.
async fn change(session: &mut Session<'_>, path: &str, is_to_be: bool) {
    let call = session
        .call(async |client| {
            if !is_to_be {
                return client.delete(path).await;
            }
            match client.set_data(path, b"", -1).await {
                Err(client::Error::Refused(ErrorCode::NoNode)) => {
                    client.create(path, b"", CreateMode::Persistent).await.map(|_| ())
                }
                result => result.map(|_| ()),
            }
        })
        .await;
    match call.answer {
        Answer::Refused(ErrorCode::NoNode | ErrorCode::NodeExists) => {}
        Answer::Refused(code) => super::expected(session.world, code),
        Answer::Done(()) | Answer::NotSent | Answer::Unknown => {}
    }
}

/// Reads a znode or the children of the root, and sets a watch if `leave`.
async fn look(
    session: &mut Session<'_>,
    root: &str,
    path: &str,
    leave: bool,
    synced: bool,
    log: &mut Vec<Entry>,
    standing: &mut Vec<String>,
) {
    let ask = async |client: &Client| {
        if path == root {
            let (_, stat) = client.get_children(path, leave).await?;
            return Ok(Seen::Children { changed: stat.pzxid.0, version: stat.cversion });
        }
        Ok(client.exists(path, leave).await?.map_or(Seen::Absent, |stat| Seen::of(&stat)))
    };
    let call = if synced { session.read(ask).await } else { session.call(ask).await };
    // The stock client does not expose the order of a reply and an event that it read together.
    note(session, log, standing, session.world.client == client::Kind::Own);
    match call.answer {
        Answer::Done(seen) => {
            log.push(Entry::Looked { path: path.to_owned(), seen, left: leave, synced, at: call.returned });
            if leave {
                session.waits_for(Watch { path: path.to_owned(), kind: seen.watch_kind() });
                standing.push(path.to_owned());
            }
        }
        Answer::Refused(code) => super::expected(session.world, code),
        Answer::NotSent | Answer::Unknown => {}
    }
}

/// Records watch events.
fn note(session: &mut Session<'_>, log: &mut Vec<Entry>, standing: &mut Vec<String>, certain: bool) {
    for news in session.news() {
        match news {
            WatchUpdate::Event(Event { path, kind, zxid }) => {
                standing.retain(|watched| *watched != path);
                let zxid = zxid.map(|zxid| zxid.0);
                log.push(Entry::Event { path, kind: kind as i32, zxid, certain });
            }
            WatchUpdate::WatchesGone => {
                standing.clear();
                log.push(Entry::WatchesGone);
            }
        }
    }
}

impl Seen {
    fn of(stat: &Stat) -> Seen {
        Seen::There { created: stat.czxid.0, changed: stat.mzxid.0, version: stat.version }
    }

    fn watch_kind(self) -> WatchKind {
        match self {
            Seen::Absent => WatchKind::Exist,
            Seen::There { .. } => WatchKind::Data,
            Seen::Children { .. } => WatchKind::Child,
        }
    }

    /// Returns the last zxid reflected in this state.
    fn zxid(self) -> Option<i64> {
        match self {
            Seen::Absent => None,
            Seen::There { changed, .. } | Seen::Children { changed, .. } => Some(changed),
        }
    }

    /// Whether a watch set in this state can fire with event type `kind`.
    fn explains(self, kind: i32) -> bool {
        let possible: &[EventType] = match self {
            Seen::Absent => &[EventType::NodeCreated],
            Seen::There { .. } => &[EventType::NodeDataChanged, EventType::NodeDeleted],
            Seen::Children { .. } => &[EventType::NodeChildrenChanged],
        };
        possible.iter().any(|&event| event as i32 == kind)
    }

    /// Returns the reason the event cannot be the first change after this state, given that the client then saw `next`.
    fn contradiction(self, kind: i32, zxid: Option<i64>, next: Seen) -> Option<&'static str> {
        if self == next && self != Seen::Absent {
            return Some("nothing has changed");
        }
        let zxid = zxid?;
        if next.zxid().is_some_and(|next| next < zxid) {
            return Some("the next read is older");
        }
        let first = match (self, next) {
            (
                Seen::There { created, version, .. },
                Seen::There { created: same, changed, version: after },
            ) if created == same => {
                if kind == EventType::NodeDeleted as i32 {
                    return Some("it was not deleted");
                }
                (after == version + 1).then_some(changed)
            }
            (Seen::Children { version, .. }, Seen::Children { changed, version: after }) => {
                (after == version + 1).then_some(changed)
            }
            _ => None,
        };
        (first.is_some_and(|first| first != zxid)).then_some("it was another transaction")
    }
}

/// A watch that has fired, kept until its client's next read.
struct Fired {
    seen: Seen,
    kind: i32,
    zxid: Option<i64>,
    /// Set if the next read may have preceded the event.
    loose: bool,
}

/// Checks the reads and events that the clients of a round received.
pub fn check_history(history: &BTreeMap<u32, Vec<Entry>>) -> CheckResult {
    let mut judged = CheckResult::default();
    for (worker, log) in history {
        let mut standing: BTreeMap<&str, Seen> = BTreeMap::new();
        let mut fired: BTreeMap<&str, Fired> = BTreeMap::new();
        for entry in log {
            match entry {
                Entry::Looked { path, seen, left, synced, .. } => {
                    if let Some(before) = standing.get(path.as_str()) {
                        judged.checked += 1;
                        if before != seen {
                            judged.violation(format!(
                                "watch: client {worker} set a watch when it saw {before:?}, and saw a change before \
                                 its event: {entry:?}"
                            ));
                            standing.remove(path.as_str());
                        }
                    }
                    let was_before =
                        fired.get(path.as_str()).is_some_and(|fired| fired.loose && fired.seen == *seen);
                    fired.values_mut().for_each(|fired| fired.loose = false);
                    // Without a sync, the reply may come from a server that lags behind the event.
                    if let (true, false, Some(Fired { seen: before, kind, zxid, .. })) =
                        (*synced, was_before, fired.get(path.as_str()))
                    {
                        judged.checked += 1;
                        if let Some(why) = before.contradiction(*kind, *zxid, *seen) {
                            judged.violation(format!(
                                "watch: client {worker} set a watch when it saw {before:?}; its event, {kind} in \
                                 {zxid:x?}, does not fit {entry:?}: {why}"
                            ));
                        }
                    }
                    if *synced && !was_before || *left {
                        fired.remove(path.as_str());
                    }
                    if *left {
                        standing.insert(path, *seen);
                    }
                }
                Entry::Event { path, kind, zxid, certain } => {
                    judged.checked += 1;
                    let Some(seen) = standing.remove(path.as_str()) else {
                        judged
                            .violation(format!("watch: client {worker} waits for no such event: {entry:?}"));
                        continue;
                    };
                    let is_new = |zxid| seen.zxid().is_none_or(|seen| zxid > seen);
                    if !seen.explains(*kind) || !zxid.is_none_or(is_new) {
                        judged.violation(format!(
                            "watch: client {worker} set a watch when it saw {seen:?}, which {entry:?} does not follow"
                        ));
                    }
                    fired.insert(path, Fired { seen, kind: *kind, zxid: *zxid, loose: !certain });
                }
                Entry::WatchesGone => standing.clear(),
            }
        }
    }
    judged
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREATED: i32 = EventType::NodeCreated as i32;
    const DELETED: i32 = EventType::NodeDeleted as i32;
    const CHANGED: i32 = EventType::NodeDataChanged as i32;
    const CHILDREN: i32 = EventType::NodeChildrenChanged as i32;

    fn looked(seen: Seen, left: bool) -> Entry {
        Entry::Looked { path: "/w".into(), seen, left, synced: true, at: 0 }
    }

    fn event(kind: i32, zxid: i64) -> Entry {
        Entry::Event { path: "/w".into(), kind, zxid: (zxid > 0).then_some(zxid), certain: true }
    }

    fn there(created: i64, changed: i64, version: i32) -> Seen {
        Seen::There { created, changed, version }
    }

    #[track_caller]
    fn judged(log: &[Entry], expected: &str) {
        let judged = check_history(&BTreeMap::from([(0, log.to_vec())]));
        match expected {
            "" => assert!(judged.violations.is_empty() && judged.checked > 0, "{judged:?}"),
            _ => assert!(judged.violations.iter().any(|what| what.contains(expected)), "{judged:?}"),
        }
    }

    #[test]
    fn an_event_comes_before_the_change_is_seen() {
        let (before, after) = (there(5, 5, 0), there(5, 9, 1));
        judged(&[looked(before, true), event(CHANGED, 9), looked(after, false)], "");
        // Late, or never.
        judged(&[looked(before, true), looked(after, false), event(CHANGED, 9)], "before its event");
        judged(&[looked(before, true), looked(before, false), looked(after, false)], "before its event");
        judged(&[looked(Seen::Absent, true), looked(before, false)], "before its event");
        judged(&[looked(before, true), looked(Seen::Absent, false)], "before its event");
        let children = |changed, version| Seen::Children { changed, version };
        judged(&[looked(children(5, 1), true), looked(children(9, 2), false)], "before its event");
        judged(&[looked(children(5, 1), true), event(CHILDREN, 9), looked(children(9, 2), false)], "");
    }

    #[test]
    fn a_watch_fires_once() {
        let (before, after) = (there(5, 5, 0), there(5, 9, 1));
        let twice = [looked(before, true), event(CHANGED, 9), event(CHANGED, 9), looked(after, false)];
        judged(&twice, "waits for no such event");
        judged(&[looked(before, false), event(CHANGED, 9)], "waits for no such event");
        // Not after its session has ended.
        judged(&[looked(before, true), Entry::WatchesGone, event(CHANGED, 9)], "waits for no such event");
        let gone = [looked(before, true), Entry::WatchesGone, looked(after, true), looked(after, false)];
        judged(&gone, "");
    }

    #[test]
    fn an_event_that_was_read_together_with_an_answer_may_be_behind_it() {
        let (before, after) = (there(5, 5, 0), there(5, 9, 1));
        let event = |certain| Entry::Event { path: "/w".into(), kind: CHANGED, zxid: Some(9), certain };
        for next in [after, there(5, 12, 2)] {
            judged(&[looked(before, true), event(false), looked(before, false), looked(next, false)], "");
        }
        let never = [looked(before, true), event(false), looked(before, false), looked(before, false)];
        judged(&never, "nothing has changed");
        judged(&[looked(before, true), event(true), looked(before, false)], "nothing has changed");
        let other = [event(false), looked(before, false), looked(there(5, 10, 1), false)];
        judged(&[&[looked(before, true)], &other[..]].concat(), "another transaction");
    }

    #[test]
    fn an_event_reports_the_first_change() {
        let before = there(5, 5, 0);
        for (kind, zxid, next, expected) in [
            (CHANGED, 9, there(5, 9, 1), ""),
            (CHANGED, 9, there(5, 12, 2), ""),
            (CHANGED, 0, there(5, 9, 1), ""),
            (DELETED, 9, Seen::Absent, ""),
            (DELETED, 9, there(12, 12, 0), ""),
            (CHANGED, 9, there(12, 12, 0), ""),
            (CHANGED, 9, before, "nothing has changed"),
            (CHANGED, 7, there(5, 9, 1), "another transaction"),
            (CHANGED, 13, there(5, 12, 2), "older"),
            (DELETED, 9, there(5, 9, 1), "was not deleted"),
            (CHANGED, 4, there(5, 9, 1), "does not follow"),
            (CREATED, 9, there(5, 9, 1), "does not follow"),
        ] {
            judged(&[looked(before, true), event(kind, zxid), looked(next, false)], expected);
        }
        judged(&[looked(Seen::Absent, true), event(CREATED, 9), looked(there(9, 9, 0), false)], "");
        // It may be gone again.
        judged(&[looked(Seen::Absent, true), event(CREATED, 9), looked(Seen::Absent, false)], "");
        judged(&[looked(Seen::Absent, true), event(CHANGED, 9)], "does not follow");
    }
}
