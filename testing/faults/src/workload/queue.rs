//! Sequential znodes that producers create, and consumers delete in order.
//!
//! Guarantees: an item is enqueued once, even if its producer got no reply; it is dequeued once; no acknowledged item
//! is lost; names increase in creation order.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use ostler_types::{CreateMode, ErrorCode};
use serde::Serialize;

use super::CheckResult;
use crate::session::{Answer, Session};
use crate::trees::{Tree, children};

#[derive(Clone, Debug, Serialize)]
pub enum Request {
    /// An enqueue. `returned` holds the reply time and the item's name.
    Put { item: String, invoked: u64, returned: Option<(u64, String)> },
    /// A dequeue: the item was read and a delete was sent.
    Taken { item: String, name: String, acknowledged: bool },
}

pub type History = RefCell<Vec<Request>>;

/// Alternates between enqueuing and dequeuing until the round is over.
pub async fn work(mut session: Session<'_>, root: &str, worker: u32, history: &History) {
    let world = session.world;
    let path = format!("{root}/q-");
    for number in 0.. {
        if world.is_over() {
            break;
        }
        if session.rng.bool() {
            let item = format!("{worker}-{number}");
            let call = session
                .call(async |client| {
                    let mode = CreateMode::PersistentSequential;
                    client.create(&path, item.as_bytes(), mode).await
                })
                .await;
            let returned = match call.answer {
                Answer::Done(path) => Some((call.returned, path[root.len() + 1..].to_owned())),
                Answer::Unknown => None,
                Answer::NotSent => continue,
                Answer::Refused(code) => {
                    super::expected(world, code);
                    continue;
                }
            };
            history.borrow_mut().push(Request::Put { item, invoked: call.invoked, returned });
        } else {
            take(&mut session, root, history).await;
        }
        session.rest(0..12).await;
    }
    session.close().await;
}

async fn take(session: &mut Session<'_>, root: &str, history: &History) {
    let world = session.world;
    let call = session.call(async |client| client.get_children(root, false).await).await;
    let Answer::Done((mut names, _)) = call.answer else { return };
    names.sort();
    // Pick one of the first few items, since other consumers compete for them.
    let first = names.len().min(3);
    let Some(name) = (first > 0).then(|| names.swap_remove(session.rng.usize(..first))) else { return };
    let path = format!("{root}/{name}");
    let call = session.call(async |client| client.get_data(&path).await).await;
    let Answer::Done((data, _)) = call.answer else { return };
    let item = String::from_utf8(data).unwrap_or_default();
    let call = session.call(async |client| client.delete(&path).await).await;
    let acknowledged = match call.answer {
        Answer::Done(()) => true,
        Answer::Unknown => false,
        // Another client has taken it.
        Answer::Refused(ErrorCode::NoNode) | Answer::NotSent => return,
        Answer::Refused(code) => return super::expected(world, code),
    };
    history.borrow_mut().push(Request::Taken { item, name, acknowledged });
}

/// Checks the history of a round against the final tree.
pub fn check_history(history: &[Request], tree: &Tree, root: &str) -> CheckResult {
    let mut judged = CheckResult::default();
    let left: Vec<(&str, &str)> = children(tree, root).map(|(name, item, _)| (name, item)).collect();
    // Every name that an item was seen under.
    let mut names: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let mut put: BTreeMap<&str, Option<&str>> = BTreeMap::new();
    let mut answered: Vec<(u64, u64, &str)> = Vec::new();
    let (mut taken, mut maybe_taken) = (BTreeSet::new(), BTreeSet::new());
    for request in history {
        match request {
            Request::Put { item, invoked, returned } => {
                put.insert(item, returned.as_ref().map(|(_, name)| name.as_str()));
                if let Some((at, name)) = returned {
                    names.entry(item).or_default().insert(name);
                    answered.push((*invoked, *at, name));
                }
            }
            Request::Taken { item, name, acknowledged: true } => {
                names.entry(item).or_default().insert(name);
                if !taken.insert(item.as_str()) {
                    judged.violation(format!("queue: {item} was dequeued twice"));
                }
            }
            Request::Taken { item, name, acknowledged: false } => {
                names.entry(item).or_default().insert(name);
                maybe_taken.insert(item.as_str());
            }
        }
    }
    for &(name, item) in &left {
        names.entry(item).or_default().insert(name);
        if taken.contains(item) {
            judged.violation(format!("queue: {item} was dequeued but still exists"));
        }
    }
    for (item, names) in &names {
        if !put.contains_key(item) {
            judged.violation(format!("queue: {item:?} exists but was refused or never requested"));
        }
        if names.len() > 1 {
            judged.violation(format!("queue: {item} exists more than once, as {names:?}"));
        }
    }
    let left: BTreeSet<&str> = left.iter().map(|(_, item)| *item).collect();
    for (item, name) in &put {
        judged.checked += 1;
        let is_accounted_for = left.contains(item) || taken.contains(item) || maybe_taken.contains(item);
        if let (Some(name), false) = (name, is_accounted_for) {
            judged.violation(format!("queue: {item}, enqueued as {name}, is lost"));
        }
    }
    // Names increase: each must exceed all names acknowledged before its create was sent.
    let mut by_return = answered.clone();
    by_return.sort_by_key(|(_, returned, _)| *returned);
    answered.sort();
    let (mut before, mut largest) = (by_return.iter().peekable(), "");
    for (invoked, _, name) in answered {
        while let Some((.., earlier)) = before.next_if(|(_, returned, _)| *returned < invoked) {
            largest = largest.max(earlier);
        }
        if name <= largest {
            judged.violation(format!("queue: {name} was created after {largest}"));
        }
    }
    judged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(item: &str, invoked: u64, returned: Option<(u64, &str)>) -> Request {
        let returned = returned.map(|(at, name)| (at, name.to_owned()));
        Request::Put { item: item.into(), invoked, returned }
    }

    fn taken(item: &str, name: &str, acknowledged: bool) -> Request {
        Request::Taken { item: item.into(), name: name.into(), acknowledged }
    }

    #[track_caller]
    fn judged(history: &[Request], left: &[(&str, &str)]) -> Vec<String> {
        let paths: Vec<_> = left.iter().map(|(name, item)| (format!("/q/{name}"), *item)).collect();
        let znodes: Vec<_> = paths.iter().map(|(path, item)| (path.as_str(), *item, 0)).collect();
        check_history(history, &crate::workload::tests::tree(&znodes), "/q").violations
    }

    #[test]
    fn every_item_is_taken_once_or_there() {
        let history = [put("a", 0, Some((1, "q-0"))), put("b", 2, Some((3, "q-1"))), taken("a", "q-0", true)];
        assert!(judged(&history, &[("q-1", "b")]).is_empty());
        assert!(judged(&history, &[])[0].contains("b, enqueued as q-1, is lost"));
        assert!(
            judged(&history, &[("q-0", "a"), ("q-1", "b")])[0].contains("a was dequeued but still exists")
        );
        let twice = [&history[..], &[taken("a", "q-0", true)]].concat();
        assert!(judged(&twice, &[("q-1", "b")])[0].contains("dequeued twice"));
        assert!(judged(&history, &[("q-1", "b"), ("q-2", "c")])[0].contains("never requested"));
        // A delete that may have been carried out.
        assert!(judged(&[put("a", 0, Some((1, "q-0"))), taken("a", "q-0", false)], &[]).is_empty());
    }

    #[test]
    fn an_item_of_unknown_outcome_is_there_once_or_not_at_all() {
        let history = [put("a", 0, None)];
        assert!(judged(&history, &[]).is_empty());
        assert!(judged(&history, &[("q-0", "a")]).is_empty());
        assert!(judged(&history, &[("q-0", "a"), ("q-1", "a")])[0].contains("more than once"));
        let taken = [put("a", 0, None), taken("a", "q-0", true)];
        assert!(judged(&taken, &[("q-4", "a")]).iter().any(|what| what.contains("more than once")));
    }

    #[test]
    fn names_grow() {
        let left = [("q-1", "a"), ("q-2", "b")];
        let overlapping = [put("a", 0, Some((9, "q-1"))), put("b", 1, Some((2, "q-2")))];
        assert!(judged(&overlapping, &left).is_empty());
        let backwards = [put("b", 0, Some((1, "q-2"))), put("a", 5, Some((6, "q-1")))];
        assert!(judged(&backwards, &left)[0].contains("q-1 was created after q-2"));
    }
}
