//! A read that is sent again never shows a later write of its session.

use ostler_types::{AddWatchMode, ErrorCode, Stat, Zxid};
use ostler_wire::{OpCode, Request};

use super::doubts::{end, outcomes, remembers, script, xid};
use super::model::{Id, TIMEOUT, submission};
use super::scripts::{Script, read, write};
use crate::error::{Error, Outcome};
use crate::machine::{Effect, Submission};

/// The client has seen transaction 100. It sends `first` and a write, and loses the connection.
fn lost(first: Submission<Id>) -> Script {
    let mut script = script();
    script.connect();
    remembers(&mut script, 1, 0, vec![]);
    script.submit(first);
    script.submit(write(1));
    assert_eq!(script.ops().len(), 2);
    script.lose();
    script
}

/// The same, and the write turns out to be transaction 110.
fn overtaken(first: Submission<Id>) -> Script {
    let mut script = lost(first);
    script.connect();
    remembers(&mut script, 2, 1, vec![end(xid(3, 0), 110, ErrorCode::BadVersion.code(), None)]);
    script
}

fn changed_at(zxid: i64) -> Stat {
    Stat { mzxid: Zxid(zxid), ..Stat::default() }
}

/// Answers the repeated read, and returns whether the client has accepted the reply.
fn accepts(script: &mut Script, stat: Option<Stat>) -> bool {
    let (_, xid) = script.requests().into_iter().find(|&(op, _)| op == OpCode::Exists).unwrap();
    match stat {
        Some(stat) => script.reply(xid.0, 120, None, |reply| reply.stat(&stat)),
        None => script.reply(xid.0, 120, Some(ErrorCode::NoNode), |_| {}),
    }
    let (_, outcome) = outcomes(script).into_iter().find(|&(id, _)| id == 0).unwrap();
    assert!(matches!(outcome, None | Some(Outcome::Unknown)), "{outcome:?}");
    outcome.is_none()
}

#[test]
fn the_reply_is_accepted_only_if_the_znode_is_unchanged_since_before_the_write() {
    for (stat, is_accepted) in [
        (Some(changed_at(109)), true),
        (Some(changed_at(110)), false),
        (Some(Stat { pzxid: Zxid(110), ..Stat::default() }), false),
        (Some(Stat { aversion: 1, ..Stat::default() }), false),
        (None, false),
    ] {
        assert_eq!(accepts(&mut overtaken(read(0)), stat), is_accepted, "{stat:?}");
    }
}

#[test]
fn a_write_that_was_not_applied_overtakes_nothing() {
    let mut script = lost(read(0));
    script.connect();
    remembers(&mut script, 2, 1, vec![]);
    assert!(accepts(&mut script, Some(changed_at(120))));
}

#[test]
fn a_write_with_an_unknown_outcome_may_be_any_transaction_that_the_client_has_not_seen() {
    let without_record = || {
        let mut script = lost(read(0));
        script.connect();
        remembers(&mut script, 1, 0, vec![]);
        script
    };
    let without_exactly_once = || {
        let mut script = Script::new(|config| config.exactly_once = false);
        script.connect();
        script.submit(read(2));
        let (_, xid) = script.requests()[0];
        script.reply(xid.0, 100, None, super::scripts::stat);
        script.submit(read(0));
        script.submit(write(1));
        script.ops();
        script.lose();
        script.connect();
        script
    };
    for make in [without_record, without_exactly_once] {
        assert_eq!([100, 101].map(|zxid| accepts(&mut make(), Some(changed_at(zxid)))), [true, false]);
    }
}

#[test]
fn the_limit_holds_on_later_connections() {
    let mut script = overtaken(read(0));
    assert_eq!(script.ops(), [OpCode::Exists]);
    script.lose();
    script.connect();
    let requests = script.requests();
    script.reply(requests[0].1.0, 120, Some(ErrorCode::NoNode), |_| {});
    script.reply(requests[1].1.0, 120, None, |reply| reply.stat(&changed_at(110)));
    assert_eq!(outcomes(&mut script)[0], (0, Some(Outcome::Unknown)));
}

#[test]
fn reads_without_a_stat_fail_and_a_sync_is_sent_again() {
    for request in [
        Request::GetChildren { path: "/".into(), watch: false },
        Request::GetAllChildrenNumber { path: "/".into() },
        Request::AddWatch { path: "/".into(), mode: AddWatchMode::Persistent },
    ] {
        let mut script = overtaken(submission(Id(0), &request, Effect::None));
        assert_eq!(script.ops(), []);
        assert_eq!(outcomes(&mut script), [(0, Some(Outcome::Unknown)), (1, Some(Outcome::NotCarriedOut))]);
    }
    let mut script = lost(submission(Id(0), &Request::Sync { path: Some("/".into()) }, Effect::None));
    script.connect();
    assert_eq!(script.ops(), [OpCode::GetData, OpCode::Sync]);
}

#[test]
fn a_read_is_not_kept_for_the_successor_if_a_later_write_has_its_result() {
    let mut script = Script::new(|config| (config.exactly_once, config.successor) = (true, true));
    script.connect();
    remembers(&mut script, 1, 0, vec![]);
    script.submit(read(0));
    script.submit(write(1));
    script.sent();
    script.lose();
    script.connect();
    remembers(&mut script, 2, 1, vec![end(xid(3, 0), 110, ErrorCode::BadVersion.code(), None)]);
    script.submit(read(2));
    script.sent();
    script.lose();
    script.0.advance(TIMEOUT * 2);
    let answers = script.answers();
    let [(0, Err(Error::OutcomeUnknown { .. })), (1, Err(refusal))] = &answers[..] else {
        panic!("{answers:?}")
    };
    assert_eq!(refusal.code(), Some(ErrorCode::BadVersion));
}
