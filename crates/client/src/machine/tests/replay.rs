//! The replay of missed events, frame by frame.

use std::time::Duration;

use ostler_connection::LossCause;
use ostler_types::{AddWatchMode, ErrorCode, EventType, Stat, Xid, Zxid};
use ostler_wire::proxy::{Notice, Traits};
use ostler_wire::{Limits, OpCode, Request, RequestHeader, event, replay};

use super::model::{Id, TIMEOUT, submission};
use super::scripts::{Script, read};
use crate::machine::requests::MAX_SENDS;
use crate::machine::{Action, Effect, WatchKind, WatcherId};
use crate::state::State;

impl Script {
    /// A connection with a resumable recursive watch of `/`, at position 5.
    fn with_watch() -> Script {
        let mut script = Script::new(|_| {});
        script.connect();
        script.add_watch(0);
        assert_eq!(script.steps(), ["progress", "AddWatch"]);
        script.accept_step(1, 4);
        script.reply(2, 5, None, |writer| writer.int(0));
        assert_eq!(script.delivered(), ["reply 0"]);
        script
    }

    fn add_watch(&mut self, id: u64) {
        let (watcher, kind) = (WatcherId(id), WatchKind::PersistentRecursive);
        let add = Request::AddWatch { path: "/".into(), mode: AddWatchMode::PersistentRecursive };
        self.submit(submission(Id(id as usize), &add, Effect::Watch { watcher, kind, path: "/".to_owned() }));
    }

    /// Takes the requests that the machine sends: replay steps by name, and others by operation.
    fn steps(&mut self) -> Vec<String> {
        let name = |frame: Vec<u8>| {
            let (header, body) = RequestHeader::decode(&frame).unwrap();
            let op = OpCode::from_code(header.op).unwrap();
            match Request::decode(op, body, Limits::default()).unwrap() {
                Request::GetData { path, .. } => path.trim_start_matches(replay::PREFIX).to_owned(),
                _ => format!("{op:?}"),
            }
        };
        self.sent().into_iter().map(name).collect()
    }

    fn reconnect(&mut self) -> Vec<String> {
        self.lose();
        self.connect();
        self.steps()
    }

    fn accept_step(&mut self, xid: i32, zxid: i64) {
        self.reply(xid, zxid, None, |writer| writer.data_and_stat(Some(&[]), &Stat::default()));
    }

    /// Accepts a replay and its one batch of watches.
    fn begin_replay(&mut self, position: i64) {
        self.accept_step(1, position);
        self.reply(2, -1, None, |_| {});
    }

    fn events(&mut self, events: &[(i64, &str)]) {
        let mut out = Vec::new();
        for &(zxid, path) in events {
            event::encode(&mut out, Zxid(zxid), EventType::NodeCreated, path);
        }
        self.receive(&out);
    }

    fn notice(&mut self, zxid: i64) {
        let mut out = Vec::new();
        Notice::Progress { zxid: Zxid(zxid), traits: Traits::default() }.encode(&mut out);
        self.receive(&out);
    }

    /// Takes the events, reports of gaps and replies that the application has received.
    fn delivered(&mut self) -> Vec<String> {
        let name = |action| match action {
            Action::Event { path, .. } => Some(path),
            Action::Missed { watcher } => Some(format!("missed {}", watcher.0)),
            Action::Reply { caller: Id(id), .. } => Some(format!("reply {id}")),
            _ => None,
        };
        std::mem::take(&mut self.0.actions).into_iter().filter_map(name).collect()
    }
}

#[test]
fn only_a_connection_with_a_watch_requests_notices_and_only_once() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.submit(read(1));
    assert_eq!(script.steps(), ["Exists"]);
    assert_eq!(script.reconnect(), ["Exists"]);
    script.add_watch(2);
    script.add_watch(4);
    assert_eq!(script.steps(), ["progress", "AddWatch", "AddWatch"]);
}

#[test]
fn an_interrupted_transaction_is_delivered_once_and_before_a_resent_read() {
    let mut script = Script::with_watch();
    script.submit(read(1));
    script.sent();
    script.events(&[(6, "/a"), (7, "/b")]);
    assert_eq!(script.delivered(), ["/a"]);

    assert_eq!(script.reconnect(), ["from/6", "SetWatches2", "end", "Exists"]);
    script.begin_replay(6);
    // The replay is interrupted too. This server orders the transaction differently.
    script.events(&[(7, "/c"), (7, "/b"), (8, "/d")]);
    assert_eq!(script.delivered(), ["/c", "/b"]);

    assert_eq!(script.reconnect(), ["from/7", "SetWatches2", "end", "Exists"]);
    script.begin_replay(7);
    script.events(&[(8, "/d"), (8, "/e")]);
    script.accept_step(3, 9);
    script.reply(4, 9, Some(ErrorCode::NoNode), |_| {});
    assert_eq!(script.delivered(), ["/d", "/e", "reply 1"]);
    assert_eq!(script.reconnect()[0], "from/9");
}

#[test]
fn a_watch_that_is_not_resumable_reports_every_reconnect() {
    let mut script = Script::with_watch();
    script.add_watch(1);
    script.sent();
    script.reply(3, 5, None, |writer| writer.int(0));
    script.reconnect();
    script.begin_replay(5);
    script.events(&[(6, "/a")]);
    script.accept_step(3, 6);
    assert_eq!(script.delivered(), ["reply 1", "missed 1", "/a", "/a"]);
}

#[test]
fn a_ping_during_a_replay_does_not_advance_the_position() {
    let mut script = Script::with_watch();
    script.reconnect();
    script.begin_replay(5);
    script.0.advance(TIMEOUT / 3);
    assert_eq!(script.steps(), ["Ping"]);
    script.reply(Xid::PING.0, 99, None, |_| {});
    assert_eq!(script.reconnect()[0], "from/5");
}

#[test]
fn notices_advance_the_position_and_postpone_no_timeout() {
    let mut script = Script::with_watch();
    let (expires_at, mut position) = (script.0.machine.expires_at(), 5);
    while script.state() == State::Connected {
        position += 1;
        script.notice(position);
        script.0.advance(Duration::from_millis(500));
    }
    assert!(matches!(script.0.machine.status.lost, Some(LossCause::Silence(_))));
    assert_eq!((script.0.now, script.0.machine.expires_at()), (TIMEOUT * 2 / 3, expires_at));
    script.connect();
    assert_eq!(script.steps()[0], format!("from/{position:x}"));
}

#[test]
fn beyond_the_history_a_gap_is_reported_and_the_next_reconnect_has_none() {
    let mut script = Script::with_watch();
    script.reconnect();
    script.reply(1, 0, Some(ErrorCode::NoNode), |_| {});
    script.notice(20);
    // The watch was not set, so the notice says nothing about it.
    assert_eq!(script.reconnect(), ["progress", "SetWatches2"]);
    script.accept_step(1, 21);
    script.reply(2, 22, None, |_| {});
    assert_eq!(script.delivered(), ["missed 0"]);
    assert_eq!(script.reconnect()[0], "from/16");
}

#[test]
fn without_the_feature_events_are_not_held_and_no_position_is_kept() {
    for code in [ErrorCode::NoNode, ErrorCode::NoAuth, ErrorCode::Unimplemented] {
        let mut script = Script::with_watch();
        script.reconnect();
        script.reply(1, 9, Some(code), |_| {});
        script.reply(2, 9, None, |_| {});
        script.reply(3, 9, Some(code), |_| {});
        script.events(&[(10, "/a")]);
        assert_eq!(script.delivered(), ["missed 0", "/a"]);
        assert_eq!(script.reconnect(), ["progress", "SetWatches2"]);
    }
}

#[test]
fn a_real_znode_at_the_path_of_a_step_starts_no_replay() {
    let mut script = Script::with_watch();
    script.reconnect();
    let stat = Stat { czxid: Zxid(2), ..Stat::default() };
    script.reply(1, 9, None, |writer| writer.data_and_stat(Some(&[]), &stat));
    script.reply(2, 9, None, |_| {});
    assert_eq!(script.delivered(), ["missed 0"]);
}

#[test]
fn a_replay_that_fails_midway_ends_the_connection() {
    for (xid, code, next) in [
        (2, ErrorCode::ThrottledOp, "from/5"),
        (2, ErrorCode::BadArguments, "progress"),
        (3, ErrorCode::ThrottledOp, "from/5"),
        (3, ErrorCode::NoNode, "progress"),
    ] {
        let mut script = Script::with_watch();
        script.reconnect();
        script.accept_step(1, 5);
        if xid == 3 {
            script.reply(2, -1, None, |_| {});
        }
        script.reply(xid, 9, Some(code), |_| {});
        assert_eq!((script.state(), script.delivered()), (State::Disconnected, vec![]));
        script.connect();
        assert_eq!(script.steps()[0], next);
        if next != "progress" {
            // The refusal had a later zxid, but the replay's position is not a stale reply.
            script.begin_replay(5);
            assert_eq!(script.state(), State::Connected);
        }
    }
}

#[test]
fn a_replay_that_breaks_every_connection_is_given_up() {
    let mut script = Script::with_watch();
    for _ in 0..MAX_SENDS {
        assert_eq!(script.reconnect()[0], "from/5");
        script.begin_replay(5);
    }
    assert_eq!(script.reconnect(), ["progress", "SetWatches2"]);
}

#[test]
fn a_replay_from_another_ensemble_is_discarded() {
    let mut script = Script::with_watch();
    assert_eq!(script.reconnect(), ["from/5", "SetWatches2", "end"]);
    script.reply(1, 5, None, |writer| writer.data_and_stat(Some(b"other"), &Stat::default()));
    script.connect();
    assert_eq!(script.steps(), ["progress", "SetWatches2"]);
    script.reply(1, 9, None, |writer| writer.data_and_stat(Some(b"other"), &Stat::default()));
    script.reply(2, 9, None, |_| {});
    assert_eq!(script.delivered(), ["missed 0"]);
}
