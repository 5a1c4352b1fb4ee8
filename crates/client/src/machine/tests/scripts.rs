//! One scenario per test.

use std::time::Duration;

use ostler_types::{AddWatchMode, ErrorCode, SessionId, Stat, Xid, Zxid};
use ostler_wire::frame::{Scan, scan};
use ostler_wire::multi::WriteOp;
use ostler_wire::{ConnectRequest, ConnectResponse, OpCode, ReplyWriter, Request, RequestHeader};

use super::model::{Bench, Id, TIMEOUT, config, submission};
use crate::error::{AttemptError, Error, Outcome};
use crate::machine::{Action, Effect, Retry, Succession, WatchKind, WatcherId};
use crate::state::{Credentials, EndCause, State};
use ostler_connection::LossCause;
use ostler_connection::exchange::ProtocolError;

pub(super) const SESSION: SessionId = SessionId(0x77);

pub(super) fn write(id: usize) -> crate::machine::Submission<Id> {
    let request = Request::SetData { path: "/w".into(), data: Some(b"x"), version: -1 };
    submission(Id(id), &request, Effect::None)
}

pub(super) fn read(id: usize) -> crate::machine::Submission<Id> {
    submission(Id(id), &Request::Exists { path: "/r".into(), watch: false }, Effect::None)
}

/// A bench without the simulated ensemble: the test answers the machine.
pub(super) struct Script(pub(super) Bench);

impl Script {
    pub(super) fn new(change: impl FnOnce(&mut crate::machine::Config)) -> Script {
        let mut config = config(1);
        config.max_watches_bytes = 1000;
        change(&mut config);
        Script(Bench::new(config))
    }

    /// Connects the next attempt. Returns the session and the zxid of the handshake.
    pub(super) fn accept(&mut self) -> (SessionId, Zxid) {
        let attempt = self.dial();
        self.0.machine.connected(self.0.now, attempt);
        let sent = self.sent();
        let [greeting] = &sent[..] else { panic!("{sent:?}") };
        let request = ConnectRequest::decode(greeting).unwrap();
        (request.session, request.last_zxid_seen)
    }

    /// Waits for the next attempt.
    pub(super) fn dial(&mut self) -> u64 {
        for _ in 0..10 {
            if let Some(attempt) = self.0.dialing.take() {
                return attempt;
            }
            let deadline = self.0.machine.deadline().unwrap();
            self.0.advance(deadline.saturating_sub(self.0.now));
        }
        panic!("no attempt");
    }

    pub(super) fn grant(&mut self, session: SessionId, read_only: bool) {
        let mut out = Vec::new();
        ConnectResponse {
            protocol_version: 0,
            timeout_ms: TIMEOUT.as_millis().try_into().unwrap(),
            session,
            password: Some(&[1; 16]),
            read_only: Some(read_only),
        }
        .encode(&mut out);
        self.receive(&out);
    }

    /// Answers the handshake: the session has expired.
    pub(super) fn refuse(&mut self) {
        let mut out = Vec::new();
        ConnectResponse::expired(Some(false)).encode(&mut out);
        self.receive(&out);
    }

    /// The next server reports that the session has expired, and a successor is opened.
    pub(super) fn succeed(&mut self) {
        self.accept();
        self.refuse();
        self.accept();
        self.grant(SessionId(0x78), false);
    }

    /// The longest pause between 30 connections, on each of which `on_each` happens.
    fn longest_pause(&mut self, on_each: impl Fn(&mut Script)) -> Duration {
        let pauses = (0..30).map(|_| {
            self.accept();
            on_each(self);
            self.0.machine.deadline().map_or(Duration::ZERO, |at| at - self.0.now)
        });
        pauses.max().unwrap_or_default()
    }

    /// A connection with [`SESSION`] on it.
    pub(super) fn connect(&mut self) {
        self.accept();
        self.grant(SESSION, false);
    }

    /// Takes the frames that the machine sends.
    pub(super) fn sent(&mut self) -> Vec<Vec<u8>> {
        let mut bytes = self.0.machine.output().to_vec();
        self.0.machine.wrote(bytes.len());
        self.0.perform();
        let mut frames = Vec::new();
        while let Scan::Frame(range) = scan(&bytes, usize::MAX) {
            let rest = bytes.split_off(range.end);
            frames.push(std::mem::replace(&mut bytes, rest)[range].to_vec());
        }
        frames
    }

    pub(super) fn requests(&mut self) -> Vec<(OpCode, Xid)> {
        let headers = self.sent().into_iter().map(|frame| RequestHeader::decode(&frame).unwrap().0);
        headers.map(|header| (OpCode::from_code(header.op).unwrap(), header.xid)).collect()
    }

    pub(super) fn ops(&mut self) -> Vec<OpCode> {
        self.requests().into_iter().map(|(op, _)| op).collect()
    }

    pub(super) fn receive(&mut self, bytes: &[u8]) {
        self.0.machine.received(self.0.now, bytes);
        self.0.perform();
    }

    pub(super) fn reply(
        &mut self,
        xid: i32,
        zxid: i64,
        error: Option<ErrorCode>,
        body: impl FnOnce(&mut ReplyWriter<'_>),
    ) {
        let mut out = Vec::new();
        body(&mut ReplyWriter::begin(&mut out, Xid(xid), Zxid(zxid), error));
        self.receive(&out);
    }

    /// Answers the connection's first request, that for progress notices, as a server without them does.
    fn refuse_notices(&mut self) {
        self.reply(1, 5, Some(ErrorCode::NoNode), |_| {});
    }

    pub(super) fn lose(&mut self) {
        self.0.machine.connection_ended(self.0.now, LossCause::ClosedByServer);
        self.0.perform();
    }

    pub(super) fn submit(&mut self, submission: crate::machine::Submission<Id>) {
        self.0.machine.submit(self.0.now, submission);
        self.0.perform();
    }

    pub(super) fn answers(&mut self) -> Vec<(usize, Result<(), Error>)> {
        let mut answers = Vec::new();
        self.0.actions.retain(|action| match action {
            Action::Reply { caller, result, .. } => {
                answers.push((caller.0, result.clone().map(drop)));
                false
            }
            _ => true,
        });
        answers
    }

    pub(super) fn states(&mut self) -> Vec<State> {
        let mut states = Vec::new();
        self.0.actions.retain(|action| match action {
            Action::Status(status) => {
                states.push(status.state);
                false
            }
            _ => true,
        });
        states.dedup();
        states
    }

    pub(super) fn state(&self) -> State {
        self.0.machine.status.state
    }

    pub(super) fn succession(&mut self) -> Option<Succession> {
        let at = self.0.actions.iter().position(|action| matches!(action, Action::Succeeded(_)))?;
        match self.0.actions.remove(at) {
            Action::Succeeded(succession) => Some(*succession),
            _ => None,
        }
    }
}

pub(super) fn stat(writer: &mut ReplyWriter<'_>) {
    writer.stat(&Stat::default());
}

#[test]
fn heartbeats_at_a_third_and_silence_at_two_thirds() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.0.advance(TIMEOUT / 3 - Duration::from_millis(1));
    assert_eq!(script.ops(), []);
    script.0.advance(Duration::from_millis(1));
    assert_eq!(script.requests(), [(OpCode::Ping, Xid::PING)]);
    script.reply(-2, 0, None, |_| {});
    script.0.advance(TIMEOUT / 3);
    assert_eq!(script.ops(), [OpCode::Ping]);
    script.0.advance(TIMEOUT / 3 - Duration::from_millis(1));
    assert_eq!((script.ops(), script.state()), (vec![], State::Connected));
    script.0.advance(Duration::from_millis(1));
    assert_eq!(script.states(), [State::Connecting, State::Connected, State::Disconnected][1..]);
    assert!(matches!(script.0.machine.status.lost, Some(LossCause::Silence(_))));
}

#[test]
fn a_busy_client_sends_a_heartbeat_if_its_requests_get_no_reply() {
    let mut script = Script::new(|_| {});
    script.connect();
    for number in 0..4 {
        script.submit(write(number));
        script.sent();
        script.0.advance(TIMEOUT / 6);
        script.submit(write(10 + number));
        script.sent();
        script.0.advance(TIMEOUT / 6);
        assert_eq!((script.ops(), script.state()), (vec![OpCode::Ping], State::Connected));
        script.reply(-2, 0, None, |_| {});
    }
}

#[test]
fn requests_when_their_connection_ends() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.submit(read(0));
    script.submit(write(1));
    script.submit(read(2));
    let sent = script.0.machine.output().len();
    script.submit(write(3));
    // The last request is not written.
    script.0.machine.wrote(sent);
    script.lose();
    let answers = script.answers();
    assert!(
        matches!(answers[..], [(1, Err(Error::OutcomeUnknown { .. })), (3, Err(Error::NotSent { .. }))]),
        "{answers:?}"
    );
    // This request is submitted without a connection, and waits for one.
    script.submit(write(4));
    assert_eq!(script.accept(), (SESSION, Zxid(0)));
    script.grant(SESSION, false);
    assert_eq!(script.requests().len(), 3);
    for (xid, zxid) in [(1, 5), (2, 5)] {
        script.reply(xid, zxid, None, stat);
    }
    script.reply(3, 6, None, stat);
    assert!(matches!(script.answers()[..], [(0, Ok(())), (2, Ok(())), (4, Ok(()))]));
}

#[test]
fn a_queued_write_is_not_kept_for_the_next_connection() {
    let mut script = Script::new(|config| config.max_outstanding = 1);
    script.connect();
    (0..3).for_each(|id| script.submit(write(id)));
    script.submit(read(3));
    assert_eq!(script.ops(), [OpCode::SetData]);
    script.lose();
    let answers = script.answers();
    let [(0, Err(sent)), (1, Err(Error::NotSent { .. })), (2, Err(Error::NotSent { .. }))] = &answers[..]
    else {
        panic!("{answers:?}")
    };
    assert_eq!(sent.outcome(), Outcome::Unknown);
    script.connect();
    assert_eq!(script.ops(), [OpCode::Exists]);
}

#[test]
fn a_watch_that_is_dropped_while_another_request_sets_it_stays() {
    let watch = |id, watcher| {
        let effect =
            Effect::Watch { watcher: WatcherId(watcher), kind: WatchKind::Data, path: "/a".to_owned() };
        submission(Id(id), &Request::Exists { path: "/a".into(), watch: true }, effect)
    };
    let mut script = Script::new(|_| {});
    script.connect();
    script.submit(watch(0, 0));
    script.sent();
    script.refuse_notices();
    script.reply(2, 5, None, stat);
    script.submit(watch(1, 1));
    script.0.machine.forget_watcher(script.0.now, WatcherId(0));
    assert_eq!(script.ops(), [OpCode::Exists]);
    script.reply(3, 5, None, stat);
    script.0.machine.forget_watcher(script.0.now, WatcherId(1));
    assert_eq!(script.ops(), [OpCode::RemoveWatches]);
}

/// After a write is sent, only the part of its frame is kept that these messages need.
#[test]
fn errors_name_their_request() {
    let mut script = Script::new(|_| {});
    script.connect();
    let ops = vec![
        WriteOp::Check { path: "/c".into(), version: 0 },
        WriteOp::Delete { path: "/d".into(), version: -1 },
    ];
    let effect = Effect::Multi { ephemerals: vec![], deleted: vec!["/d".into()] };
    script.submit(read(0));
    script.submit(write(1));
    script.submit(submission(Id(2), &Request::Multi(ops), effect));
    script.submit(write(3));
    script.sent();
    script.reply(1, 5, Some(ErrorCode::NoAuth), |_| {});
    script.reply(2, 6, Some(ErrorCode::NoNode), |_| {});
    script.reply(3, 7, None, |reply| {
        reply.multi(|results| {
            results.error(None);
            results.error(Some(ErrorCode::NoNode));
        });
    });
    script.lose();
    let texts: Vec<_> =
        script.answers().into_iter().map(|(_, result)| result.unwrap_err().to_string()).collect();
    assert_eq!(
        texts,
        [
            "exists /r: not authorised by the znode's ACL (-102)",
            "setData /w: znode does not exist (-101)",
            "operation 1 of the multi failed: delete /d: znode does not exist (-101)",
            "setData /w: connection lost, the outcome is unknown: closed by the server",
        ]
    );
}

#[test]
fn nothing_is_sent_again_unless_wanted() {
    let mut script = Script::new(|config| config.retry = Retry::Never);
    script.connect();
    script.submit(read(0));
    script.sent();
    script.lose();
    assert!(matches!(script.answers()[..], [(0, Err(Error::OutcomeUnknown { .. }))]));
}

#[test]
fn a_versioned_write_that_is_sent_again_may_have_been_carried_out_the_first_time() {
    let versioned = |id, path: &'static str| {
        let request = Request::SetData { path: path.into(), data: Some(b"x"), version: 3 };
        crate::machine::Submission { versioned: true, ..submission(Id(id), &request, Effect::None) }
    };
    let mut script = Script::new(|config| config.retry = Retry::Versioned);
    script.connect();
    script.submit(versioned(0, "/a"));
    script.submit(versioned(1, "/b"));
    script.submit(versioned(2, "/c"));
    script.sent();
    script.reply(1, 5, Some(ErrorCode::BadVersion), |_| {});
    let answers = script.answers();
    assert!(
        matches!(answers[..], [(0, Err(Error::Server { code: ErrorCode::BadVersion, .. }))]),
        "{answers:?}"
    );
    script.lose();
    script.connect();
    assert_eq!(script.ops(), [OpCode::SetData, OpCode::SetData]);
    script.reply(1, 5, Some(ErrorCode::BadVersion), |_| {});
    script.reply(2, 6, None, stat);
    let answers = script.answers();
    let [(1, Err(unknown)), (2, Ok(()))] = &answers[..] else { panic!("{answers:?}") };
    assert_eq!(unknown.outcome(), Outcome::Unknown);
}

#[test]
fn a_read_that_costs_every_connection_is_given_up() {
    let mut script = Script::new(|config| config.expire_by_clock = false);
    script.submit(read(0));
    for _ in 0..8 {
        assert!(script.answers().is_empty());
        script.connect();
        assert_eq!(script.ops(), [OpCode::Exists]);
        script.lose();
    }
    assert!(matches!(script.answers()[..], [(0, Err(Error::OutcomeUnknown { .. }))]));
}

#[test]
fn identities_come_first_then_watches_in_batches_then_the_rest() {
    let mut script = Script::new(|config| config.max_watches_bytes = 12);
    script.0.machine.add_identity(Duration::ZERO, frame(&Request::Auth { scheme: None, auth: None }), Id(0));
    script.connect();
    assert_eq!(script.requests(), [(OpCode::Auth, Xid::AUTH)]);
    script.reply(-4, 0, None, |_| {});
    assert!(matches!(script.answers()[..], [(0, Ok(()))]));
    for (id, path) in [(1, "/a"), (2, "/b")] {
        let effect = Effect::Watch { watcher: WatcherId(id), kind: WatchKind::Data, path: path.to_owned() };
        script.submit(submission(
            Id(id as usize),
            &Request::Exists { path: path.into(), watch: true },
            effect,
        ));
    }
    let effect = Effect::Watch { watcher: WatcherId(3), kind: WatchKind::Persistent, path: "/p".to_owned() };
    let add = Request::AddWatch { path: "/p".into(), mode: AddWatchMode::Persistent };
    script.submit(submission(Id(3), &add, effect));
    script.sent();
    script.refuse_notices();
    script.reply(2, 5, None, stat);
    script.reply(3, 5, None, stat);
    script.reply(4, 5, None, |writer| writer.int(0));
    script.lose();
    script.submit(write(4));
    script.connect();
    assert_eq!(
        script.ops(),
        [OpCode::Auth, OpCode::GetData, OpCode::SetWatches, OpCode::SetWatches2, OpCode::SetData].to_vec()
    );
    // Persistent watches may have missed events, the others have not.
    script.0.actions.clear();
    script.refuse_notices();
    script.reply(2, 9, None, |_| {});
    assert!(!script.0.actions.iter().any(|action| matches!(action, Action::Missed { .. })));
    script.reply(3, 9, None, |_| {});
    assert!(matches!(script.0.actions[..], [Action::Missed { watcher: WatcherId(3) }]));
}

/// Sets these watches, one after the other.
fn watching(script: &mut Script, watches: &[(u64, WatchKind, &'static str)]) {
    for (&(id, kind, path), xid) in watches.iter().zip(2..) {
        let effect = Effect::Watch { watcher: WatcherId(id), kind, path: path.to_owned() };
        let request = match kind.is_one_shot() {
            true => Request::Exists { path: path.into(), watch: true },
            false => Request::AddWatch { path: path.into(), mode: AddWatchMode::Persistent },
        };
        script.submit(submission(Id(id as usize), &request, effect));
        script.sent();
        if xid == 2 {
            script.refuse_notices();
        }
        match kind.is_one_shot() {
            true => script.reply(xid, 5, None, stat),
            false => script.reply(xid, 5, None, |writer| writer.int(0)),
        }
    }
    script.answers();
}

fn ended_watches(script: &mut Script) -> Vec<u64> {
    let ended = |action: Action<Id>| match action {
        Action::WatchEnded { watcher, .. } => Some(watcher.0),
        _ => None,
    };
    std::mem::take(&mut script.0.actions).into_iter().filter_map(ended).collect()
}

#[test]
fn watches_that_a_server_would_not_set_now_are_set_on_the_next_connection() {
    let mut script = Script::new(|config| config.expire_by_clock = false);
    script.connect();
    watching(&mut script, &[(1, WatchKind::Data, "/a"), (2, WatchKind::Persistent, "/p")]);
    script.lose();
    let mut longest = Duration::ZERO;
    for code in [ErrorCode::ThrottledOp, ErrorCode::SessionMoved, ErrorCode::SessionExpired].repeat(10) {
        script.connect();
        assert_eq!(script.ops(), [OpCode::GetData, OpCode::SetWatches2]);
        script.refuse_notices();
        script.reply(2, 5, Some(code), |_| {});
        assert_eq!((ended_watches(&mut script), script.state()), (vec![], State::Disconnected));
        assert!(matches!(script.0.machine.status.lost, Some(LossCause::Refused(of)) if of == code.code()));
        longest = longest.max(script.0.machine.deadline().unwrap() - script.0.now);
    }
    // The client must not flood a throttled server.
    assert!(longest > Duration::from_secs(1), "{longest:?}");
    script.connect();
    assert_eq!(script.ops(), [OpCode::GetData, OpCode::SetWatches2]);
    script.refuse_notices();
    script.reply(2, 6, None, |_| {});
    assert!(matches!(script.0.actions[..], [.., Action::Missed { watcher: WatcherId(2) }]));
}

#[test]
fn only_the_refused_watch_ends() {
    let mut script = Script::new(|_| {});
    script.connect();
    let watches = [(1, WatchKind::Data, "/a"), (2, WatchKind::Data, "/b"), (3, WatchKind::Persistent, "/p")];
    watching(&mut script, &watches);
    script.lose();
    script.connect();
    assert_eq!(script.ops(), [OpCode::GetData, OpCode::SetWatches2]);
    script.refuse_notices();
    // This server does not know persistent watches.
    script.reply(2, 5, Some(ErrorCode::Unimplemented), |_| {});
    assert_eq!(script.ops(), [OpCode::SetWatches, OpCode::SetWatches2]);
    script.reply(3, 5, None, |_| {});
    script.reply(4, 5, Some(ErrorCode::Unimplemented), |_| {});
    assert_eq!(script.ops(), [OpCode::SetWatches, OpCode::SetWatches2]);
    script.reply(5, 5, None, |_| {});
    assert_eq!(ended_watches(&mut script), []);
    script.reply(6, 5, Some(ErrorCode::Unimplemented), |_| {});
    assert_eq!((ended_watches(&mut script), script.state()), (vec![3], State::Connected));
}

fn frame(request: &Request<'_>) -> Vec<u8> {
    let mut frame = Vec::new();
    request.encode(Xid(0), &mut frame);
    frame
}

#[test]
fn a_refused_identity_is_the_end() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.submit(write(1));
    let auth = frame(&Request::Auth { scheme: Some("none".into()), auth: Some(b"") });
    script.0.machine.add_identity(script.0.now, auth, Id(0));
    script.sent();
    script.reply(-4, 0, Some(ErrorCode::AuthFailed), |_| {});
    let answers = script.answers();
    assert!(
        matches!(&answers[..], [(1, Err(Error::OutcomeUnknown { .. })), (0, Err(Error::SessionEnded(end)))]
            if end.cause == EndCause::AuthFailed),
        "{answers:?}"
    );
    assert_eq!((script.state(), script.0.machine.is_over()), (State::AuthFailed, true));
    assert_eq!(script.0.machine.deadline(), None);
}

#[test]
fn an_identity_that_several_tasks_add_is_sent_once() {
    let mut script = Script::new(|_| {});
    let auth = |user: &'static str| frame(&Request::Auth { scheme: Some(user.into()), auth: None });
    script.connect();
    for (id, user) in ["a", "a", "b", "a"].into_iter().enumerate() {
        script.0.machine.add_identity(script.0.now, auth(user), Id(id));
    }
    for _ in script.sent() {
        script.reply(-4, 0, None, |_| {});
    }
    let mut answered: Vec<_> =
        script.answers().into_iter().map(|(id, answer)| (id, answer.is_ok())).collect();
    answered.sort_unstable();
    assert_eq!(answered, [(0, true), (1, true), (2, true), (3, true)]);
    script.lose();
    script.connect();
    assert_eq!(script.ops(), [OpCode::Auth, OpCode::Auth]);
    // This error is unrelated to the identity.
    script.reply(-4, 0, Some(ErrorCode::SessionMoved), |_| {});
    assert_eq!(script.state(), State::Disconnected);
}

#[test]
fn expired_at_the_server_and_for_good() {
    let mut script = Script::new(|config| config.successor = false);
    script.connect();
    let effect = Effect::Watch { watcher: WatcherId(1), kind: WatchKind::Data, path: "/a".to_owned() };
    script.submit(submission(Id(0), &Request::Exists { path: "/a".into(), watch: true }, effect));
    script.sent();
    script.refuse_notices();
    script.reply(2, 5, None, stat);
    script.lose();
    script.submit(read(1));
    script.submit(write(2));
    assert_eq!(script.accept(), (SESSION, Zxid(5)));
    script.answers();
    script.refuse();
    let answers = script.answers();
    for (index, (id, answer)) in answers.iter().enumerate() {
        assert_eq!(*id, index + 1);
        let Err(Error::SessionEnded(end)) = answer else { panic!("{answer:?}") };
        assert_eq!((end.cause, end.session.unwrap().id), (EndCause::ExpiredAtServer, SESSION));
    }
    assert_eq!(answers.len(), 2);
    let ended =
        |action: &Action<Id>| matches!(action, Action::WatchEnded { watcher: WatcherId(1), end: Some(_) });
    assert!(script.0.actions.iter().any(ended));
    assert!(script.0.machine.is_over() && script.state() == State::Expired);
    script.submit(read(3));
    assert!(matches!(script.answers()[..], [(3, Err(Error::SessionEnded(_)))]));
}

#[test]
fn a_process_that_slept_past_its_timeout_has_no_session() {
    let mut script = Script::new(|config| config.successor = false);
    script.connect();
    script.submit(write(0));
    script.sent();
    // An answer has waited in the socket meanwhile, and it still counts.
    script.0.now += TIMEOUT + Duration::from_secs(1);
    script.reply(1, 5, None, stat);
    assert!(matches!(script.answers()[..], [(0, Ok(()))]));
    assert!(script.0.machine.is_over());
    let end = script.0.machine.status.ended.clone().unwrap();
    assert_eq!((end.cause, end.silent_for), (EndCause::ExpiredByClock, TIMEOUT + Duration::from_secs(1)));
    // These states are documented, and the same as with a successor.
    assert_eq!(script.states(), [State::Connected, State::Disconnected, State::Expired]);
}

#[test]
fn a_process_that_slept_for_less_still_has_its_session() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.0.advance(TIMEOUT / 3);
    assert_eq!(script.ops(), [OpCode::Ping]);
    // Counted from the handshake the session would have expired. The answer to the heartbeat shows that it has not.
    script.0.now += TIMEOUT * 5 / 6;
    script.reply(-2, 0, None, |_| {});
    assert_eq!(script.state(), State::Connected);
    script.0.machine.tick(script.0.now);
    assert_eq!(script.state(), State::Connected);
}

#[test]
fn an_idle_process_that_slept_sends_a_heartbeat_first() {
    let mut script = Script::new(|_| {});
    script.connect();
    // The client is idle, then sleeps past the heartbeat and its timeout. No reply is outstanding.
    script.0.now += TIMEOUT * 5 / 6;
    script.0.machine.tick(script.0.now);
    assert_eq!((script.state(), script.ops()), (State::Connected, vec![OpCode::Ping]));
    script.reply(-2, 0, None, |_| {});
    script.0.advance(TIMEOUT / 6);
    assert_eq!(script.state(), State::Connected);
    // With a request in flight, the server must reply.
    script.submit(read(0));
    script.sent();
    script.0.now += TIMEOUT * 2 / 3;
    script.0.machine.tick(script.0.now);
    script.0.perform();
    assert_eq!(script.state(), State::Disconnected);
}

#[test]
fn failing_servers_increase_the_backoff() {
    let mut script = Script::new(|config| config.expire_by_clock = false);
    let mut garbage = vec![0, 0, 0, 3];
    garbage.extend_from_slice(b"abc");
    let mut wrong = Vec::new();
    ConnectResponse {
        protocol_version: 0,
        timeout_ms: 1000,
        session: SessionId::NONE,
        password: None,
        read_only: None,
    }
    .encode(&mut wrong);
    type Says = fn(&AttemptError) -> bool;
    let cases: [(&[u8], Says); 4] = [
        (&garbage, |error| matches!(error, AttemptError::Protocol { error: ProtocolError::Decode(_), .. })),
        (b"HTTP/1.1", |error| {
            matches!(error, AttemptError::Protocol { error: ProtocolError::FrameTooLong(_), .. })
        }),
        (&[0xff; 4], |error| {
            matches!(error, AttemptError::Protocol { error: ProtocolError::NegativeLength(-1), .. })
        }),
        (&wrong, |error| {
            matches!(error, AttemptError::Protocol { error: ProtocolError::WrongSession { .. }, .. })
        }),
    ];
    for (answer, is_expected) in cases {
        script.accept();
        script.receive(answer);
        let problem = script.0.machine.status.problem.clone().unwrap();
        assert!(is_expected(&problem), "{problem:?}");
    }
    // One server accepts and closes, one accepts and stays silent, and one refuses the connection.
    script.accept();
    script.lose();
    assert!(matches!(**script.0.machine.status.problem.as_ref().unwrap(), AttemptError::Refused { .. }));
    script.accept();
    script.0.advance(Duration::from_secs(1));
    assert!(matches!(**script.0.machine.status.problem.as_ref().unwrap(), AttemptError::TimedOut { .. }));
    script.dial();
    let before = script.0.now;
    script.0.advance(Duration::from_secs(1));
    assert!(script.0.now > before && script.state() == State::Connecting);
    let long = Duration::from_secs(1)..=Duration::from_secs(2);
    let longest = script.longest_pause(Script::lose);
    assert!(long.contains(&longest), "{longest:?}");
    // A server that grants a session and then closes does not reset the backoff.
    let longest = script.longest_pause(|script| {
        script.grant(SESSION, false);
        script.lose();
    });
    assert!(long.contains(&longest), "{longest:?}");
    // A server that answers a request resets the backoff.
    for _ in 0..30 {
        script.connect();
        script.submit(read(0));
        script.sent();
        script.reply(1, 5, None, stat);
        script.lose();
        assert!(script.0.machine.deadline().unwrap() - script.0.now < Duration::from_millis(50));
    }
}

#[test]
fn rejected_setup_requests_increase_the_backoff() {
    // The server accepts the first identity but, for now, not the second.
    let mut script = Script::new(|config| config.expire_by_clock = false);
    for scheme in ["digest", "ip"] {
        let auth = frame(&Request::Auth { scheme: Some(scheme.into()), auth: Some(b"") });
        script.0.machine.add_identity(Duration::ZERO, auth, Id(0));
    }
    let longest = script.longest_pause(|script| {
        script.grant(SESSION, false);
        script.reply(-4, 0, None, |_| {});
        script.reply(-4, 0, Some(ErrorCode::ThrottledOp), |_| {});
    });
    assert!(longest > Duration::from_secs(1), "{longest:?}");
    // The server drops the connection while the client closes an abandoned session.
    let mut script = Script::new(|_| {});
    script.connect();
    script.0.advance(TIMEOUT);
    let longest = script.longest_pause(|script| {
        script.grant(SESSION, false);
        script.lose();
    });
    assert!(longest > Duration::from_secs(1), "{longest:?}");
}

#[test]
fn a_recovered_server_is_found_before_the_session_expires() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.lose();
    let ends = TIMEOUT;
    let mut left = ends - script.0.now;
    while left > Duration::from_millis(100) {
        script.accept();
        script.lose();
        let later = ends.saturating_sub(script.0.now);
        // No pause is longer than half of the remaining time, except the shortest pause.
        assert!(later + Duration::from_millis(50) >= left / 2, "{left:?}, {later:?}");
        left = later;
    }
}

#[test]
fn a_partial_reply_keeps_the_connection_alive() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.submit(read(0));
    script.sent();
    let mut reply = Vec::new();
    stat(&mut ReplyWriter::begin(&mut reply, Xid(1), Zxid(5), None));
    let (first, rest) = reply.split_at(50);
    script.0.advance(TIMEOUT / 2);
    script.receive(first);
    script.0.advance(TIMEOUT / 3);
    script.receive(rest);
    assert!(matches!(script.answers()[..], [(0, Ok(()))]));
}

#[test]
fn a_server_that_shows_an_older_state_is_left() {
    // A lagging server may also report that a znode does not exist.
    for error in [None, Some(ErrorCode::NoNode)] {
        let mut script = Script::new(|_| {});
        script.connect();
        script.submit(read(0));
        script.sent();
        script.reply(1, 9, None, stat);
        script.submit(read(1));
        script.sent();
        script.reply(2, 8, error, stat);
        assert_eq!(script.state(), State::Disconnected);
        let lost = script.0.machine.status.lost.clone();
        let expected = ProtocolError::ZxidWentBack { got: Zxid(8), seen: Zxid(9) };
        assert!(matches!(lost, Some(LossCause::Protocol(error)) if error == expected), "{lost:?}");
        assert_eq!(script.accept(), (SESSION, Zxid(9)));
        script.grant(SESSION, false);
        assert_eq!(script.ops(), [OpCode::Exists]);
        script.reply(1, 9, None, stat);
        assert!(matches!(script.answers()[..], [(0, Ok(())), (1, Ok(()))]));
    }
}

#[test]
fn a_read_whose_answer_is_too_old_keeps_its_place() {
    let exists = |id, path: &'static str| {
        submission(Id(id), &Request::Exists { path: path.into(), watch: false }, Effect::None)
    };
    let mut script = Script::new(|config| config.last_zxid_seen = Zxid(9));
    script.connect();
    [exists(0, "/a"), exists(1, "/b"), exists(2, "/c")].into_iter().for_each(|read| script.submit(read));
    let first = script.sent();
    script.reply(1, 8, None, stat);
    assert_eq!(script.state(), State::Disconnected);
    script.connect();
    assert_eq!(script.sent(), first);
    (1..=3).for_each(|xid| script.reply(xid, 9, None, stat));
    assert!(matches!(script.answers()[..], [(0, Ok(())), (1, Ok(())), (2, Ok(()))]));
}

#[test]
fn an_invalid_reply_ends_the_connection_and_its_request() {
    let mut script = Script::new(|config| config.max_reply_bytes = 100);
    script.connect();
    script.submit(read(0));
    script.submit(read(1));
    script.sent();
    script.receive(&[0, 0, 1, 0]);
    let answers = script.answers();
    assert!(
        matches!(answers[..], [(0, Err(Error::ReplyTooLong { bytes: 256, limit: 100, .. }))]),
        "{answers:?}"
    );
    // The other request was not affected.
    script.connect();
    assert_eq!(script.requests(), [(OpCode::Exists, Xid(1))]);
    script.reply(7, 5, None, stat);
    assert!(matches!(
        script.answers()[..],
        [(1, Err(Error::OutcomeUnknown { cause: LossCause::Protocol(_), .. }))]
    ));
    // If only the body is invalid, only its request fails.
    script.connect();
    script.submit(read(2));
    script.sent();
    script.reply(1, 5, None, |_| {});
    assert!(matches!(script.answers()[..], [(2, Err(Error::Reply { .. }))]));
    assert_eq!(script.state(), State::Connected);
}

#[test]
fn a_read_only_server_will_do_until_there_is_a_better_one() {
    let mut script = Script::new(|config| config.read_only = true);
    script.accept();
    script.grant(SessionId(5), true);
    assert_eq!(script.state(), State::ConnectedReadOnly);
    script.submit(write(0));
    script.sent();
    let mut probed = 0;
    while probed < 6 {
        let deadline = script.0.machine.deadline().unwrap();
        script.0.advance(deadline - script.0.now);
        if script.ops() == [OpCode::Ping] {
            script.reply(-2, 0, None, |_| {});
        }
        if matches!(script.0.actions.pop(), Some(Action::Probe { .. })) {
            probed += 1;
            script.0.machine.probed(script.0.now, probed == 6);
            script.0.perform();
        }
    }
    assert_eq!(script.state(), State::Disconnected);
    // Callers that wait must not take this for the end.
    let answers = script.answers();
    assert!(
        matches!(answers[..], [(0, Err(Error::OutcomeUnknown { cause: LossCause::LeftForBetter, .. }))]),
        "{answers:?}"
    );
    // That session existed only at the read-only server.
    assert_eq!(script.accept().0, SessionId::NONE);
    script.grant(SESSION, false);
    assert_eq!(script.state(), State::Connected);
    script.lose();
    // A real session is kept at every server.
    assert_eq!(script.accept().0, SESSION);
    script.grant(SESSION, true);
    assert_eq!(script.state(), State::ConnectedReadOnly);
    script.lose();
    assert_eq!(script.accept().0, SESSION);
}

#[test]
fn a_read_only_server_keeps_no_session_alive() {
    let mut script = Script::new(|config| config.read_only = true);
    script.connect();
    let since = script.0.now;
    script.lose();
    assert_eq!(script.accept().0, SESSION);
    script.grant(SESSION, true);
    assert_eq!(script.state(), State::ConnectedReadOnly);
    while script.state() == State::ConnectedReadOnly {
        assert!(script.0.now < since + TIMEOUT);
        script.0.advance(TIMEOUT / 10);
        for op in script.ops() {
            assert_eq!(op, OpCode::Ping);
            script.reply(-2, 0, None, |_| {});
        }
    }
    assert_eq!((script.state(), script.0.now), (State::Expired, since + TIMEOUT));
}

#[test]
fn closing_waits_for_what_was_submitted_and_takes_nothing_more() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.submit(write(0));
    script.0.machine.close(script.0.now, Some(Id(1)));
    script.submit(write(2));
    assert_eq!(script.ops(), [OpCode::SetData, OpCode::CloseSession]);
    script.reply(1, 5, None, stat);
    assert!(!script.0.machine.is_over());
    script.reply(2, 6, None, |_| {});
    let answers = script.answers();
    assert!(
        matches!(answers[..], [(2, Err(Error::NotSent { .. })), (0, Ok(())), (1, Ok(()))]),
        "{answers:?}"
    );
    assert!(script.0.machine.is_over() && script.state() == State::Closed);
    // Closing again gives the same answer.
    script.0.machine.close(script.0.now, Some(Id(3)));
    script.0.perform();
    assert!(matches!(script.answers()[..], [(3, Ok(()))]));
}

/// A session whose connection is lost, and which is then to be closed.
fn closing_without_a_connection() -> Script {
    let mut script = Script::new(|config| config.successor = true);
    script.connect();
    script.lose();
    script.submit(write(0));
    script.0.machine.close(script.0.now, Some(Id(1)));
    script.0.perform();
    // For the program this is the end.
    assert!(matches!(script.answers()[..], [(0, Err(Error::SessionEnded(_)))]));
    assert_eq!(script.state(), State::Closed);
    script
}

/// Closes the session on a connection of its own.
fn start_deferred_close(script: &mut Script, error: Option<ErrorCode>) {
    assert_eq!(script.accept().0, SESSION);
    script.grant(SESSION, false);
    assert_eq!(script.ops(), [OpCode::CloseSession]);
    script.reply(1, 5, error, |_| {});
}

#[test]
fn closing_waits_for_the_next_connection() {
    let mut script = closing_without_a_connection();
    // For instance, the server only reads.
    start_deferred_close(&mut script, Some(ErrorCode::NotReadOnly));
    assert!(matches!(script.answers()[..], []));
    start_deferred_close(&mut script, None);
    assert!(matches!(script.answers()[..], [(1, Ok(()))]));
    assert!(script.0.machine.is_over());

    let mut expired = closing_without_a_connection();
    expired.accept();
    expired.refuse();
    assert!(matches!(expired.answers()[..], [(1, Ok(()))]), "nothing is left of it");
    assert!(expired.0.machine.is_over());
}

#[test]
fn closing_times_out_without_a_connection() {
    let mut script = closing_without_a_connection();
    let begun = script.0.now;
    let mut attempts = 0;
    while !script.0.machine.is_over() {
        let deadline = script.0.machine.deadline().unwrap();
        script.0.advance(deadline - script.0.now);
        // One server does not answer, so the others are tried.
        attempts += usize::from(script.0.dialing.take().is_some());
    }
    assert_eq!(script.0.now - begun, Duration::from_secs(2));
    assert!(attempts >= 3, "{attempts}");
    // closeSession has still not reached a server.
    script.0.machine.close(script.0.now, Some(Id(2)));
    script.0.perform();
    assert!(matches!(
        script.answers()[..],
        [(1, Err(Error::NotSent { .. })), (2, Err(Error::NotSent { .. }))]
    ));
}

#[test]
fn a_connection_lost_while_closing_leaves_no_doubt_if_another_one_follows() {
    let closing = || {
        let mut script = Script::new(|_| {});
        script.connect();
        script.0.machine.close(script.0.now, Some(Id(0)));
        assert_eq!(script.ops(), [OpCode::CloseSession]);
        // Others may take over its locks before the answer is here.
        assert!(script.0.machine.status.ended.is_some() && !script.0.machine.status.is_final);
        // Time passes without a call of the machine.
        script.0.now += Duration::from_secs(3);
        script.lose();
        assert_eq!(script.state(), State::Closed);
        script
    };
    let mut carried_out = closing();
    carried_out.accept();
    carried_out.refuse();
    assert!(matches!(carried_out.answers()[..], [(0, Ok(()))]));
    let mut unheard = closing();
    start_deferred_close(&mut unheard, None);
    assert!(matches!(unheard.answers()[..], [(0, Ok(()))]));
    let mut alone = closing();
    alone.0.advance(Duration::from_secs(2));
    assert!(matches!(alone.answers()[..], [(0, Err(Error::OutcomeUnknown { .. }))]));
    assert!(alone.0.machine.is_over());
}

#[test]
fn an_attempt_in_progress_closes_the_session() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.lose();
    assert_eq!(script.accept().0, SESSION);
    script.0.machine.close(script.0.now, Some(Id(0)));
    script.0.perform();
    script.grant(SESSION, false);
    assert_eq!(script.ops(), [OpCode::CloseSession]);
    // The server may have received the request.
    script.lose();
    script.0.advance(Duration::from_secs(2));
    assert!(matches!(script.answers()[..], [(0, Err(Error::OutcomeUnknown { .. }))]));
}

#[test]
fn a_session_given_up_by_the_clock_is_closed_when_the_program_leaves() {
    let mut script = Script::new(|config| config.successor = true);
    script.connect();
    script.lose();
    script.0.advance(TIMEOUT);
    assert_eq!(script.state(), State::Expired);
    script.0.machine.close(script.0.now, Some(Id(0)));
    script.0.perform();
    start_deferred_close(&mut script, None);
    assert!(matches!(script.answers()[..], [(0, Ok(()))]));
}

#[test]
fn a_write_that_may_have_been_carried_out_is_not_called_unsent_when_the_session_ends() {
    let versioned = |id| crate::machine::Submission { versioned: true, ..write(id) };
    let lost = || {
        let mut script = Script::new(|config| config.retry = Retry::Versioned);
        script.connect();
        script.submit(versioned(0));
        script.sent();
        script.lose();
        script.submit(versioned(1));
        script
    };
    let mut expired = lost();
    expired.accept();
    expired.refuse();
    let mut closed = lost();
    closed.0.machine.close(closed.0.now, None);
    closed.0.perform();
    // On the next connection another request is sent, and that connection is lost too.
    let mut crowded = Script::new(|config| (config.retry, config.max_outstanding) = (Retry::Versioned, 1));
    crowded.connect();
    crowded.submit(versioned(0));
    crowded.sent();
    crowded.lose();
    let mut frame = Vec::new();
    Request::Auth { scheme: Some("digest".into()), auth: Some(b"a:b") }.encode(Xid(0), &mut frame);
    crowded.0.machine.add_identity(crowded.0.now, frame, Id(2));
    crowded.connect();
    assert_eq!(crowded.ops(), [OpCode::Auth]);
    crowded.0.machine.close(crowded.0.now, None);
    crowded.lose();
    assert!(matches!(crowded.answers()[0], (0, Err(Error::OutcomeUnknown { .. }))));
    for mut script in [expired, closed] {
        let answers = script.answers();
        assert!(
            matches!(answers[..], [(0, Err(Error::OutcomeUnknown { .. })), (1, Err(Error::SessionEnded(_)))]),
            "{answers:?}"
        );
    }
}

#[test]
fn a_session_is_resumed_from_its_credentials() {
    let resume = Some(Credentials { id: SESSION, password: vec![1; 16] });
    let mut script = Script::new(|config| {
        (config.resume, config.last_zxid_seen) = (resume.clone(), Zxid(40));
    });
    assert_eq!(script.accept(), (SESSION, Zxid(40)));
    script.grant(SESSION, false);
    assert_eq!(script.0.machine.status.session.unwrap().id, SESSION);
    assert_eq!(script.0.machine.credentials(), resume);

    // A client that does not get that far leaves the session to others.
    let mut never = Script::new(|config| config.resume = resume.clone());
    never.accept();
    never.0.machine.close(never.0.now, Some(Id(0)));
    never.0.perform();
    assert!(matches!(never.answers()[..], [(0, Err(Error::NotSent { .. }))]));
    assert!(never.0.machine.is_over());

    let mut late = Script::new(|config| (config.resume, config.successor) = (resume, true));
    late.accept();
    late.refuse();
    assert_eq!(late.states(), [State::Expired]);
    late.accept();
    late.grant(SessionId(0x78), false);
    let succession = late.succession().unwrap();
    assert_eq!((succession.ended[0].session.unwrap().id, succession.session.number), (SESSION, 1));
}

#[test]
fn no_list_of_servers_is_a_failed_attempt() {
    let mut machine = crate::machine::Machine::<Id>::new(config(1), Duration::ZERO);
    assert!(matches!(machine.next_action(), Some(Action::ListServers)));
    let mut now = Duration::ZERO;
    for empty in [true, false, true, false] {
        match empty {
            true => machine.servers(now, Vec::new()),
            false => machine.no_servers(now, std::io::Error::other("no DNS")),
        }
        while let Some(action) = machine.next_action() {
            assert!(
                matches!(action, Action::Failed(_) | Action::Status(_) | Action::ListServers),
                "{action:?}"
            );
        }
        if let Some(deadline) = machine.deadline() {
            now = deadline;
            machine.tick(now);
        }
        assert!(matches!(machine.phase, crate::machine::Phase::Listing { .. }), "{:?}", machine.phase);
        while machine.next_action().is_some() {}
    }
    machine.servers(now, super::model::servers());
    assert!(matches!(machine.next_action(), Some(Action::Connect { attempt: 1, .. })));
}

#[test]
fn the_server_list_is_requested_again_after_a_timeout() {
    let mut machine = crate::machine::Machine::<Id>::new(config(1), Duration::ZERO);
    let mut asked = 0;
    while asked < 3 {
        match machine.next_action() {
            Some(Action::ListServers) => asked += 1,
            Some(_) => {}
            None => machine.tick(machine.deadline().unwrap()),
        }
    }
    assert!(matches!(machine.status.problem.as_deref(), Some(AttemptError::Servers(_))));

    // This is also true while the client looks for a better server.
    let mut script = Script::new(|config| config.read_only = true);
    script.accept();
    script.grant(SessionId(5), true);
    let is_asked = |script: &mut Script| {
        script.sent().iter().for_each(|_| script.reply(-2, 0, None, |_| {}));
        script.0.machine.tick(script.0.machine.deadline().unwrap());
        let mut is_asked = false;
        while let Some(action) = script.0.machine.next_action() {
            match action {
                Action::ListServers => is_asked = true,
                Action::Probe { .. } => script.0.machine.probed(script.0.machine.now, false),
                _ => {}
            }
        }
        is_asked
    };
    for _ in 0..3 {
        assert!((0..1000).any(|_| is_asked(&mut script)));
        assert_eq!(script.state(), State::ConnectedReadOnly);
    }
}

#[test]
fn the_same_seed_gives_the_same_order_and_pauses() {
    let run = |seed| {
        let mut machine = crate::machine::Machine::<Id>::new(config(seed), Duration::ZERO);
        let mut log = Vec::new();
        let mut now = Duration::ZERO;
        while log.len() < 40 {
            match machine.next_action() {
                Some(Action::ListServers) => machine.servers(now, super::model::servers()),
                Some(Action::Connect { attempt, server }) => {
                    log.push((now, server.host.clone()));
                    machine.connect_failed(now, attempt, AttemptError::Refused { server });
                }
                Some(_) => {}
                None => {
                    now = machine.deadline().unwrap();
                    machine.tick(now);
                }
            }
        }
        log
    };
    assert_eq!(run(7), run(7));
    assert_ne!(run(7), run(8));
}
