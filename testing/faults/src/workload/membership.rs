//! Sessions that are opened, closed and abandoned, each with an ephemeral znode, and clients that list these znodes.
//!
//! Guarantees: the znode is visible on every server from its acknowledged creation until the session ends; it is gone
//! once the session is closed or reported expired. No session expires before its timeout (see [`Session`]).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use ostler_types::{CreateMode, ErrorCode, SessionId};
use serde::Serialize;

use super::CheckResult;
use crate::session::{Answer, Expired, Session};
use crate::trees::{Tree, children};

/// A member's own record of its lifetime.
#[derive(Clone, Debug, Serialize)]
pub struct Member {
    pub name: String,
    /// Time at which the create was sent.
    pub invoked: u64,
    /// When its creation was acknowledged.
    pub created: Option<u64>,
    /// The znode must exist until this time: a timeout after the last answered request was sent, unless the member leaves earlier.
    pub alive: u64,
    /// Time at which the session was reported expired or its close was acknowledged.
    pub ended: Option<u64>,
}

/// A list of the members.
#[derive(Clone, Debug, Serialize)]
pub struct Listing {
    pub invoked: u64,
    pub returned: u64,
    pub names: BTreeSet<String>,
}

/// The history of a round.
#[derive(Debug, Default, Serialize)]
pub struct History {
    pub members: Vec<Member>,
    pub looks: Vec<Listing>,
}

/// Joins and leaves repeatedly until the round is over.
pub async fn be_member(session: Session<'_>, root: &str, worker: u32, history: &RefCell<History>) {
    let mut session = session.allow_abandonment();
    let world = session.world;
    for number in 0.. {
        if world.is_over() {
            break;
        }
        let name = format!("{worker}-{number}");
        let path = format!("{root}/{name}");
        let call = session.call(async |client| client.create(&path, b"", CreateMode::Ephemeral).await).await;
        let (invoked, me) = (call.invoked, call.session);
        let created = match call.answer {
            Answer::Done(_) => Some(call.returned),
            Answer::Unknown => None,
            Answer::NotSent => continue,
            Answer::Refused(code) => {
                super::expected(world, code);
                continue;
            }
        };
        let mut member = Member { name, invoked, created, alive: 0, ended: None };
        let leave_at = world.now() + session.rng.u64(500..6_000) * 1_000_000;
        while !world.is_over() && world.now() < leave_at && stay(&mut session, me, &mut member).await {
            session.rest(50..250).await;
        }
        let mut left = world.now();
        if member.ended.is_none() {
            match session.rng.u8(..3) {
                0 => {
                    vanish(&mut session, me, &mut member).await;
                    left = world.now();
                }
                // The next znode will belong to the same session.
                1 => _ = remove(&mut session, &path, me, &mut member).await,
                _ => {
                    let closed = session.close().await;
                    member.ended = closed.filter(|closed| closed.session == me).map(|closed| closed.at);
                }
            }
        }
        member.alive = member.alive.min(left);
        history.borrow_mut().members.push(member);
    }
    session.close().await;
}

/// Sends a request to keep the session alive. Returns whether the session is still alive.
async fn stay(session: &mut Session<'_>, me: SessionId, member: &mut Member) -> bool {
    let call = session.call(async |client| client.exists("/", false).await).await;
    note(session, me, member, call.session, matches!(call.answer, Answer::Done(_)).then_some(call.invoked))
}

/// Records a reply to session `asked`, or the end of the member's session. Returns whether the membership continues.
fn note(
    session: &Session<'_>,
    me: SessionId,
    member: &mut Member,
    asked: SessionId,
    answered: Option<u64>,
) -> bool {
    if asked == me {
        let timeout = session.world.session_timeout.as_nanos() as u64;
        member.alive = member.alive.max(answered.map_or(0, |sent| sent + timeout));
        return true;
    }
    member.ended = session.last_expired.filter(|expired| expired.session == me).map(|Expired { at, .. }| at);
    false
}

/// Stays silent for longer than the timeout, then checks whether the session has expired.
async fn vanish(session: &mut Session<'_>, me: SessionId, member: &mut Member) {
    session.drop_connection().await;
    let timeout = session.world.session_timeout.as_millis() as u64;
    session.rest(timeout / 2..timeout * 2).await;
    stay(session, me, member).await;
}

/// Deletes the znode. The membership ends when the delete is acknowledged.
async fn remove(session: &mut Session<'_>, path: &str, me: SessionId, member: &mut Member) {
    let call = session.call(async |client| client.delete(path).await).await;
    match call.answer {
        Answer::Done(()) if call.session == me => member.ended = Some(call.returned),
        Answer::Refused(ErrorCode::NoNode) if call.session == me && member.created.is_some() => {
            session.world.violate(format!("membership: {member:?} is missing while its session lives"));
        }
        Answer::Refused(ErrorCode::NoNode) | Answer::Done(()) | Answer::Unknown | Answer::NotSent => {}
        Answer::Refused(code) => super::expected(session.world, code),
    }
}

/// Lists the members until the round is over.
pub async fn look(mut session: Session<'_>, root: &str, history: &RefCell<History>) {
    while !session.world.is_over() {
        let call = session.read(async |client| client.get_children(root, false).await).await;
        match call.answer {
            Answer::Done((names, _)) => {
                let names = names.into_iter().collect();
                let look = Listing { invoked: call.invoked, returned: call.returned, names };
                history.borrow_mut().looks.push(look);
            }
            Answer::Refused(code) => super::expected(session.world, code),
            Answer::NotSent | Answer::Unknown => {}
        }
        session.rest(20..100).await;
    }
    session.close().await;
}

/// Checks the history of a round against the final tree.
pub fn check_history(history: &History, tree: &Tree, root: &str) -> CheckResult {
    let mut judged = CheckResult::default();
    let signs = history.members.iter().map(|member| member.ended.unwrap_or(0).max(member.alive));
    // By the time the tree was read all sessions had come to an end.
    let end = signs.chain(history.looks.iter().map(|look| look.returned)).max().unwrap_or(0);
    let last = Listing {
        invoked: end + 1,
        returned: end + 2,
        names: children(tree, root).map(|c| c.0.into()).collect(),
    };
    let members: BTreeMap<&str, &Member> =
        history.members.iter().map(|member| (member.name.as_str(), member)).collect();
    for look in history.looks.iter().chain([&last]) {
        for member in &history.members {
            let is_there = look.names.contains(&member.name);
            let is_alive = member.created.is_some_and(|at| at < look.invoked) && look.returned < member.alive;
            let has_ended = member.ended.is_some_and(|at| at < look.invoked);
            judged.checked += u64::from(is_alive || has_ended);
            if is_alive && !is_there {
                judged.violation(format!("membership: {member:?} is alive but missing at {}", look.invoked));
            }
            if has_ended && is_there {
                judged.violation(format!(
                    "membership: {member:?} has ended but still exists at {}",
                    look.invoked
                ));
            }
            if is_there && look.returned < member.invoked {
                judged.violation(format!("membership: {member:?} exists before it was requested"));
            }
        }
        for stranger in look.names.iter().filter(|name| !members.contains_key(name.as_str())) {
            judged.violation(format!("membership: {stranger} exists but was refused or never requested"));
        }
    }
    judged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(member: &Member, looks: &[(u64, bool)]) -> Vec<String> {
        let names = |is_there: bool| is_there.then(|| member.name.clone()).into_iter().collect();
        let looks = looks
            .iter()
            .map(|&(at, is_there)| Listing { invoked: at, returned: at + 2, names: names(is_there) })
            .collect();
        check_history(&History { members: vec![member.clone()], looks }, &Tree::new(), "/m").violations
    }

    #[test]
    fn a_member_is_there_as_long_as_its_session() {
        let member = Member { name: "a".into(), invoked: 5, created: Some(10), alive: 30, ended: Some(50) };
        assert!(
            judged(&member, &[(1, false), (6, false), (11, true), (26, true), (40, false), (60, false)])
                .is_empty()
        );
        // Between the last reply and the reported end, both results are valid.
        assert!(judged(&member, &[(45, true)]).is_empty());
        assert!(judged(&member, &[(20, false)])[0].contains("is alive but missing"));
        assert!(judged(&member, &[(60, true)])[0].contains("has ended but still exists"));
        assert!(judged(&member, &[(1, true)])[0].contains("before it was requested"));
    }

    #[test]
    fn a_member_of_unknown_creation_may_be_there_or_not() {
        let member = Member { name: "a".into(), invoked: 5, created: None, alive: 30, ended: Some(50) };
        assert!(judged(&member, &[(11, false), (20, true), (60, false)]).is_empty());
        assert!(judged(&member, &[(60, true)])[0].contains("has ended but still exists"));
    }

    #[test]
    fn a_member_that_is_left_over_is_found() {
        let member = Member { name: "a".into(), invoked: 5, created: Some(10), alive: 30, ended: Some(50) };
        let history = History { members: vec![member], looks: Vec::new() };
        let left = crate::workload::tests::tree(&[("/m/a", "", 0)]);
        assert!(check_history(&history, &left, "/m").violations[0].contains("has ended but still exists"));
        let stranger = crate::workload::tests::tree(&[("/m/b", "", 0)]);
        assert!(check_history(&history, &stranger, "/m").violations[0].contains("never requested"));
    }

    #[test]
    fn the_tree_in_the_end_is_later_than_any_sign_of_life() {
        let member = Member { name: "a".into(), invoked: 5, created: Some(10), alive: 70, ended: None };
        assert!(judged(&member, &[(20, true)]).is_empty());
    }
}
