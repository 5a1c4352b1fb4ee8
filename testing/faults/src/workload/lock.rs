//! The lock recipe. Clients create ephemeral sequential znodes; the lowest holds the lock, and its number is the
//! fencing token. The holder writes to a resource, in a multi that checks that its znode is there.
//!
//! Guarantees: the resource never sees a token after a higher one, so a client that lost the lock or its session cannot
//! write; each write is applied once; the resource's versions respect the real-time order of the writes.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ostler_types::{CreateMode, ErrorCode};
use serde::Serialize;

use super::CheckResult;
use crate::session::{Answer, Session};
use crate::trees::Tree;

/// One write to the resource.
#[derive(Clone, Debug, Serialize)]
pub struct Write {
    pub token: u64,
    /// The value written, which is unique.
    pub value: String,
    pub invoked: u64,
    /// Reply time and resulting version of the resource, or `None` if the outcome is unknown.
    pub returned: Option<(u64, i32)>,
}

pub type History = RefCell<Vec<Write>>;

/// Returns the path of the znode that the lock protects.
pub fn resource(root: &str) -> String {
    format!("{root}-resource")
}

/// Works until the round is over.
pub async fn work(mut session: Session<'_>, root: &str, worker: u32, history: &History) {
    let world = session.world;
    for attempt in 0.. {
        if world.is_over() {
            break;
        }
        let prefix = format!("{worker}.{attempt}-");
        let path = format!("{root}/{prefix}");
        let call = session
            .call(async |client| client.create(&path, b"", CreateMode::EphemeralSequential).await)
            .await;
        if let Answer::Refused(code) = call.answer {
            super::expected(world, code);
        }
        // The answer may be lost. If the znode exists, its prefix identifies it.
        let Some((name, token)) = wait_for_turn(&mut session, root, &prefix).await else { continue };
        hold(&mut session, root, worker, &name, token, history).await;
        let path = format!("{root}/{name}");
        // If the delete fails, closing the session releases the lock. Otherwise the lock is stuck, which the end of the
        // round detects.
        while matches!(
            session.call(async |client| client.delete(&path).await).await.answer,
            Answer::Unknown | Answer::NotSent | Answer::Refused(ErrorCode::ThrottledOp)
        ) {
            session.rest(5..25).await;
        }
        session.rest(0..30).await;
    }
    session.close().await;
}

/// Waits until this attempt's znode is the lowest and returns its name and token, or `None` if the znode does not
/// exist.
async fn wait_for_turn(session: &mut Session<'_>, root: &str, prefix: &str) -> Option<(String, u64)> {
    loop {
        let call = session.read(async |client| client.get_children(root, false).await).await;
        if let Answer::Done((names, _)) = call.answer {
            let mine = names.iter().find(|name| name.starts_with(prefix))?;
            let token = token(mine)?;
            if names.iter().filter_map(|name| self::token(name)).min() == Some(token) {
                return Some((mine.clone(), token));
            }
            if session.world.is_over() {
                return None;
            }
        }
        session.rest(5..25).await;
    }
}

/// The number at the end of a sequential name.
pub fn token(name: &str) -> Option<u64> {
    name.rsplit('-').next()?.parse().ok()
}

/// Writes with a token a number of times, or until the lock is lost.
async fn hold(session: &mut Session<'_>, root: &str, worker: u32, name: &str, token: u64, history: &History) {
    let (own, resource) = (format!("{root}/{name}"), resource(root));
    for write in 0..session.rng.u32(1..6) {
        let value = format!("{token} {worker} {write}");
        let call =
            session.call(async |client| client.set_data_if(&own, &resource, value.as_bytes()).await).await;
        let returned = match call.answer {
            Answer::Done(version) => Some((call.returned, version)),
            Answer::Unknown => None,
            Answer::NotSent => continue,
            // The lock is lost.
            Answer::Refused(ErrorCode::NoNode) => return,
            Answer::Refused(code) => return super::expected(session.world, code),
        };
        history.borrow_mut().push(Write { token, value, invoked: call.invoked, returned });
        session.rest(0..10).await;
    }
}

/// Checks the history of a round against the final tree.
pub fn check_history(history: &[Write], tree: &Tree, root: &str) -> CheckResult {
    let mut judged = check_order(history);
    let answered: BTreeMap<i32, &Write> =
        history.iter().filter_map(|write| Some((write.returned?.1, write))).collect();
    let unknown = history.iter().filter(|write| write.returned.is_none()).count() as i64;
    let Some((data, stat)) = tree.get(&resource(root)) else {
        judged.violation("lock: the resource is gone".into());
        return judged;
    };
    // Version 0 has the value of the creation.
    let silent = i64::from(stat.version) - answered.len() as i64;
    if !(0..=unknown).contains(&silent) {
        judged.violation(format!(
            "lock: the resource has version {} after {} acknowledged writes and {unknown} of unknown outcome",
            stat.version,
            answered.len()
        ));
    }
    let value = String::from_utf8_lossy(data.as_deref().unwrap_or_default());
    let is_known = history.iter().any(|write| write.value == value) || stat.version == 0;
    let last = answered.get(&stat.version);
    if !is_known || last.is_some_and(|write| write.value != value) {
        judged.violation(format!("lock: the resource holds {value:?}, not the last write: {last:?}"));
    }
    if let Some((_, write)) = answered.last_key_value().filter(|&(&version, _)| version > stat.version) {
        judged.violation(format!("lock: the resource has version {}, and has lost {write:?}", stat.version));
    }
    judged
}

/// Checks the acknowledged writes against each other.
pub fn check_order(history: &[Write]) -> CheckResult {
    let mut judged = CheckResult::default();
    let mut answered: BTreeMap<i32, &Write> = BTreeMap::new();
    for write in history {
        if let Some((_, version)) = write.returned
            && let Some(other) = answered.insert(version, write)
        {
            judged.violation(format!("lock: one version of the resource for {other:?} and {write:?}"));
        }
    }
    judged.checked = answered.len() as u64;
    let in_order: Vec<&Write> = answered.into_values().collect();
    for pair in in_order.windows(2) {
        if pair[0].token > pair[1].token {
            judged
                .violation(format!("lock: a token after a higher one: {:?} and then {:?}", pair[0], pair[1]));
        }
    }
    // Iterate backwards: no later version may be acknowledged before an earlier one was requested.
    let mut earliest_answer = u64::MAX;
    for write in in_order.iter().rev() {
        if earliest_answer < write.invoked {
            judged.violation(format!(
                "lock: a later version was answered before this was requested: {write:?}"
            ));
        }
        earliest_answer = earliest_answer.min(write.returned.map_or(u64::MAX, |(at, _)| at));
    }
    judged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(token: u64, value: &str, invoked: u64, returned: Option<(u64, i32)>) -> Write {
        Write { token, value: value.into(), invoked, returned }
    }

    fn judged(history: &[Write], value: &str, version: i32) -> Vec<String> {
        let tree = crate::workload::tests::tree(&[("/l-resource", value, version)]);
        check_history(history, &tree, "/l").violations
    }

    #[test]
    fn tokens_grow() {
        let good = [
            write(1, "a", 0, Some((5, 1))),
            write(1, "b", 6, None),
            write(2, "c", 10, Some((15, 3))),
            write(3, "d", 16, Some((19, 4))),
        ];
        assert!(judged(&good, "d", 4).is_empty());
        // The paused holder of token 1 writes after token 2 was used.
        let bad = [good[0].clone(), good[2].clone(), write(1, "b", 6, Some((20, 4)))];
        assert!(judged(&bad, "b", 4).iter().any(|what| what.contains("a token after a higher one")));
    }

    #[test]
    fn every_write_is_applied_once() {
        let history = [write(1, "a", 0, Some((5, 1))), write(1, "b", 6, None)];
        assert!(judged(&history, "a", 1).is_empty());
        assert!(judged(&history, "b", 2).is_empty());
        assert!(judged(&history, "b", 3)[0].contains("version 3 after 1 acknowledged"));
        assert!(judged(&history, "", 0)[0].contains("version 0 after 1 acknowledged"));
        assert!(judged(&history, "b", 1)[0].contains("not the last write"));
        assert!(judged(&history, "x", 2)[0].contains("not the last write"));
        let twice = [write(1, "a", 0, Some((5, 1))), write(2, "b", 6, Some((9, 1)))];
        assert!(judged(&twice, "b", 1)[0].contains("one version"));
    }

    #[test]
    fn a_write_of_unknown_outcome_does_not_hide_a_lost_one() {
        let history = [write(1, "a", 0, None), write(1, "b", 6, Some((9, 2)))];
        assert!(judged(&history, "a", 1)[0].contains("has lost"));
    }

    #[test]
    fn versions_are_in_the_order_of_time() {
        let history = [write(1, "a", 0, Some((5, 2))), write(1, "b", 6, Some((9, 1)))];
        assert!(judged(&history, "a", 2)[0].contains("a later version was answered before"));
    }
}
