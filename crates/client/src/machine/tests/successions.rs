//! Sessions and their successors.

use std::time::Duration;

use ostler_types::{CreateMode, ErrorCode, SessionId, Stat, Xid, Zxid};
use ostler_wire::{OpCode, Request};

use super::model::{Bench, Id, TIMEOUT, config, submission};
use super::scripts::{SESSION, Script, read, stat, write};
use crate::error::Error;
use crate::machine::{Config, Effect, Ephemeral, Recreated};
use crate::state::{EndCause, State};

#[test]
fn a_resumed_session_keeps_its_random_timeout() {
    let mut bench = Bench::new(Config { timeout_jitter: 0.5, ..config(1) });
    bench.settle();
    let first = bench.machine.status.session.unwrap();
    assert_ne!(first.timeout, TIMEOUT);

    bench.cut();
    bench.settle();

    let resumed = bench.machine.status.session.unwrap();
    assert_eq!((resumed.id, resumed.timeout), (first.id, first.timeout));
}

#[test]
fn a_session_given_up_by_the_clock_is_closed_before_the_next_one_begins() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.submit(create_ephemeral(0, "/mine", Effect::Ephemeral));
    script.sent();
    script.reply(1, 5, None, |writer| writer.path_and_stat("/mine", &Stat::default()));
    script.submit(create_ephemeral(5, "/kept", Effect::Register(kept(1))));
    script.submit(create_ephemeral(6, "/kept", Effect::Register(kept(2))));
    script.sent();
    script.reply(2, 5, None, |writer| writer.path_and_stat("/kept", &Stat::default()));
    script.reply(3, 5, Some(ErrorCode::NodeExists), |_| {});
    // Another registration of this path does not count.
    script.0.machine.unregister("/kept", 2);
    script.answers();
    script.submit(write(1));
    script.sent();
    script.0.advance(TIMEOUT);
    assert_eq!(script.states(), [State::Connected, State::Disconnected, State::Expired]);
    script.answers();

    // The servers still know the old session, and it is closed.
    assert_eq!(script.accept(), (SESSION, Zxid(5)));
    script.grant(SESSION, false);
    assert_eq!(script.requests(), [(OpCode::CloseSession, Xid(1))]);
    script.reply(1, 6, None, |_| {});
    assert_eq!(script.state(), State::Expired);
    script.submit(read(2));

    assert_eq!(script.accept().0, SessionId::NONE);
    script.grant(SessionId(0x78), false);
    assert_eq!(script.state(), State::Connected);
    assert_eq!(script.ops(), [OpCode::Create2, OpCode::Exists]);
    // Another client created the znode first, but it is deleted before the next check.
    script.reply(1, 7, Some(ErrorCode::NodeExists), |_| {});
    script.reply(2, 7, None, stat);
    assert_eq!(script.ops(), [OpCode::Exists]);
    script.reply(3, 8, Some(ErrorCode::NoNode), |_| {});
    assert_eq!(script.ops(), [OpCode::Create2]);
    assert!(script.succession().is_none());
    script.reply(4, 9, None, |writer| writer.path_and_stat("/kept", &Stat::default()));
    let succession = script.succession().unwrap();
    assert_eq!(succession.ended[0].cause, EndCause::ExpiredByClock);
    assert_eq!((succession.session.id, succession.session.number), (SessionId(0x78), 1));
    assert_eq!(succession.lost_ephemerals, ["/mine"]);
    assert_eq!(succession.ephemerals, [("/kept".to_owned(), Recreated::Yes(Stat::default()))]);
    assert_eq!((succession.unknown_outcomes, succession.not_sent), (1, 0));
    assert!(succession.away >= TIMEOUT);
    assert!(matches!(script.answers()[..], [(2, Ok(()))]));
}

fn create_ephemeral(id: usize, path: &str, effect: Effect) -> crate::machine::Submission<Id> {
    let create = Request::Create(ostler_wire::Create {
        form: ostler_wire::CreateForm::Create2,
        path: path.into(),
        data: Some(b"d"),
        acl: None,
        flags: CreateMode::Ephemeral as i32,
    });
    submission(Id(id), &create, effect)
}

#[test]
fn an_ephemeral_deleted_by_another_client_is_not_reported_as_lost() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.submit(create_ephemeral(0, "/mine", Effect::Ephemeral));
    let delete = Request::Delete { path: "/mine".into(), version: -1 };
    script.submit(submission(Id(1), &delete, Effect::Deleted { path: "/mine".to_owned() }));
    script.sent();
    script.reply(1, 5, None, |writer| writer.path_and_stat("/mine", &Stat::default()));
    script.reply(2, 6, Some(ErrorCode::NoNode), |_| {});
    script.lose();
    script.succeed();
    assert_eq!(script.succession().unwrap().lost_ephemerals, Vec::<String>::new());
}

pub(super) fn kept(id: u64) -> Ephemeral {
    Ephemeral { id, path: "/kept".to_owned(), data: b"d".to_vec(), acl: Vec::new() }
}

/// A session has just followed one that had a registered ephemeral.
fn succeeding() -> Script {
    let mut script = Script::new(|_| {});
    script.connect();
    // The znode turned out to belong to this session.
    let look = Request::Exists { path: "/kept".into(), watch: false };
    script.submit(submission(Id(0), &look, Effect::Register(kept(1))));
    script.sent();
    script.reply(1, 5, None, |writer| writer.stat(&Stat { ephemeral_owner: SESSION, ..Stat::default() }));
    script.lose();
    script.succeed();
    script
}

#[test]
fn an_ephemeral_that_another_session_holds_is_left_alone() {
    let mut script = succeeding();
    script.sent();
    script.reply(1, 7, Some(ErrorCode::NodeExists), |_| {});
    script.sent();
    let owner = SessionId(0x99);
    script.reply(2, 7, None, |writer| writer.stat(&Stat { ephemeral_owner: owner, ..Stat::default() }));
    let succession = script.succession().unwrap();
    assert_eq!(succession.ephemerals, [("/kept".to_owned(), Recreated::Taken { owner })]);
}

#[test]
fn an_ephemeral_that_a_busy_server_would_not_create_is_asked_for_again() {
    // Answers the machine's requests. The answer for the ephemeral is `code`.
    let refuse = |script: &mut Script, code| {
        for _ in 0..100 {
            for (op, xid) in script.requests() {
                match op {
                    OpCode::Ping => script.reply(xid.0, 0, None, |_| {}),
                    _ => {
                        assert_eq!(op, OpCode::Create2);
                        script.reply(xid.0, 7, Some(code), |_| {});
                        return;
                    }
                }
            }
            assert!(script.succession().is_none());
            let deadline = script.0.machine.deadline().unwrap();
            script.0.advance(deadline - script.0.now);
        }
        panic!("it is not asked for again");
    };
    let mut script = succeeding();
    (0..3).for_each(|_| refuse(&mut script, ErrorCode::ThrottledOp));
    // This error is not about the ephemeral, so the next connection tries again.
    refuse(&mut script, ErrorCode::SessionMoved);
    assert_eq!((script.state(), script.accept().0), (State::Disconnected, SessionId(0x78)));
    script.grant(SessionId(0x78), false);
    let began = script.0.now;
    refuse(&mut script, ErrorCode::ThrottledOp);
    refuse(&mut script, ErrorCode::ThrottledOp);
    assert!(script.0.now > began);
    script.0.advance(Duration::from_secs(2));
    let (_, xid) = script.requests().pop().unwrap();
    script.reply(xid.0, 9, None, |writer| writer.path_and_stat("/kept", &Stat::default()));
    let succession = script.succession().unwrap();
    assert_eq!(succession.ephemerals, [("/kept".to_owned(), Recreated::Yes(Stat::default()))]);

    // The client does not try for ever.
    let mut script = succeeding();
    let mut times = 0;
    let succession = loop {
        refuse(&mut script, ErrorCode::ThrottledOp);
        times += 1;
        if let Some(succession) = script.succession() {
            break succession;
        }
    };
    let refused = Recreated::Refused(ErrorCode::ThrottledOp);
    assert_eq!(succession.ephemerals, [("/kept".to_owned(), refused)]);
    assert_eq!(times, 13);

    // The client stops retrying when the ephemeral is unregistered.
    let mut script = succeeding();
    refuse(&mut script, ErrorCode::ThrottledOp);
    script.0.machine.unregister("/kept", 1);
    script.0.advance(Duration::from_secs(2));
    assert_eq!(script.succession().unwrap().ephemerals, []);
}

#[test]
fn a_pinned_request_does_not_outlive_its_session() {
    let mut script = Script::new(|_| {});
    script.connect();
    let pinned = |id, session| crate::machine::Submission { session: Some(session), ..read(id) };
    script.submit(pinned(0, 0));
    assert_eq!(script.ops(), [OpCode::Exists]);
    script.reply(1, 5, None, stat);
    script.0.advance(TIMEOUT);
    script.submit(pinned(1, 0));
    let answers = script.answers();
    assert!(matches!(answers[..], [(0, Ok(())), (1, Err(Error::SessionEnded(_)))]), "{answers:?}");
}

#[test]
fn a_request_pinned_before_there_is_a_session_is_for_the_first_one() {
    let mut script = Script::new(|_| {});
    script.submit(crate::machine::Submission { session: Some(0), ..write(0) });
    script.connect();
    assert_eq!(script.ops(), [OpCode::SetData]);
}

#[test]
fn requests_while_a_successor_closes_do_not_fail_with_its_predecessors_end() {
    let mut script = Script::new(|config| config.successor = true);
    script.connect();
    script.lose();
    script.accept();
    script.refuse();
    assert_eq!(script.accept().0, SessionId::NONE);
    script.grant(SessionId(0x78), false);
    script.0.machine.close(script.0.now, Some(Id(0)));
    script.submit(write(1));
    let answers = script.answers();
    assert!(matches!(answers[..], [(1, Err(Error::NotSent { .. }))]), "{answers:?}");
}

#[test]
fn a_pinned_read_does_not_go_to_the_successor() {
    let mut script = Script::new(|config| config.successor = true);
    script.connect();
    let pinned = |id| crate::machine::Submission { session: Some(0), ..read(id) };
    script.submit(pinned(0));
    script.submit(read(1));
    script.sent();
    script.lose();
    script.submit(pinned(2));
    // Long after the end of the old session.
    script.0.advance(TIMEOUT * 2);
    let answers = script.answers();
    let [(0, Err(Error::SessionEnded(_))), (2, Err(Error::SessionEnded(_)))] = &answers[..] else {
        panic!("{answers:?}")
    };
}
