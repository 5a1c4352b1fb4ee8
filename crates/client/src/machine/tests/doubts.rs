//! Writes in doubt, on servers with and without a record of write outcomes.

use ostler_types::{ErrorCode, Generation, Stat, Xid, Zxid};
use ostler_wire::{OpCode, Request, WriteEnd, WritesInDoubt};

use super::model::{Id, submission};
use super::scripts::{SESSION, Script, read, stat, write};
use super::successions::kept;
use crate::error::{Error, Outcome};
use crate::machine::Effect;

pub(super) fn script() -> Script {
    Script::new(|config| (config.exactly_once, config.successor) = (true, false))
}

/// The xid of a request: its number on the connection, and the number of unanswered writes before it.
pub(super) fn xid(number: i32, unanswered: usize) -> i32 {
    Xid::telling(number, unanswered).0
}

/// Answers the query for write outcomes, the first request on a connection.
pub(super) fn remembers(script: &mut Script, generation: u64, written_in: u64, writes: Vec<WriteEnd<'_>>) {
    assert_eq!(script.requests(), [(OpCode::GetData, Xid(xid(1, 0)))]);
    let (generation, written_in) = (Generation(generation), Generation(written_in));
    let mut data = Vec::new();
    WritesInDoubt { generation, written_in, writes }.encode(&mut data);
    script.reply(xid(1, 0), 100, None, |reply| reply.data_and_stat(Some(&data), &Stat::default()));
}

pub(super) fn end(xid: i32, zxid: i64, error: i32, reply: Option<&[u8]>) -> WriteEnd<'_> {
    WriteEnd { xid: Xid(xid), zxid: Zxid(zxid), error, reply }
}

/// Two writes and a read between them are in doubt, and a third write waits.
fn in_doubt() -> Script {
    let mut script = script();
    script.connect();
    script.submit(write(0));
    script.submit(read(1));
    script.submit(write(2));
    remembers(&mut script, 1, 0, vec![]);
    let sent = [(OpCode::SetData, xid(2, 0)), (OpCode::Exists, xid(3, 1)), (OpCode::SetData, xid(4, 1))];
    assert_eq!(script.requests(), sent.map(|(op, xid)| (op, Xid(xid))));
    script.lose();
    script.submit(write(3));
    assert_eq!(script.answers().len(), 0, "nothing is said before it is known");
    script
}

pub(super) fn outcomes(script: &mut Script) -> Vec<(usize, Option<Outcome>)> {
    let answers = script.answers().into_iter();
    answers.map(|(id, result)| (id, result.err().map(|error| error.outcome()))).collect()
}

#[test]
fn remembered_writes_are_answered_in_order_and_the_others_sent_again() {
    let mut script = in_doubt();
    script.connect();
    let mut reply = Vec::new();
    stat(&mut ostler_wire::ReplyWriter::begin(&mut reply, Xid(0), Zxid(0), None));
    remembers(&mut script, 2, 1, vec![end(xid(2, 0), 101, 0, Some(&reply[20..]))]);
    assert_eq!(outcomes(&mut script), [(0, None)]);
    let sent = [(OpCode::Exists, xid(2, 0)), (OpCode::SetData, xid(3, 0)), (OpCode::SetData, xid(4, 1))];
    assert_eq!(script.requests(), sent.map(|(op, xid)| (op, Xid(xid))));
}

#[test]
fn an_answer_waits_for_the_answers_before_it() {
    let mut script = in_doubt();
    script.connect();
    let no_node = ErrorCode::NoNode.code();
    let ends = vec![end(xid(2, 0), 101, no_node, Some(&[])), end(xid(4, 1), 102, 0, None)];
    remembers(&mut script, 2, 1, ends);
    assert!(matches!(script.answers()[..], [(0, Err(Error::Server { code: ErrorCode::NoNode, .. }))]));
    assert_eq!(script.ops(), [OpCode::Exists, OpCode::SetData]);
    // The connection is lost again, and the known answer is kept.
    script.lose();
    assert_eq!(outcomes(&mut script), []);
    script.connect();
    // The read does not wait for the server's record, and the known answer waits only for the read.
    assert_eq!(script.ops(), [OpCode::GetData, OpCode::Exists]);
    script.reply(xid(1, 0), 100, Some(ErrorCode::NoNode), |_| {});
    assert_eq!(outcomes(&mut script), [(3, Some(Outcome::Unknown))], "sent on the connection before");
    script.reply(xid(2, 0), 100, None, stat);
    let answers = script.answers();
    assert!(matches!(answers[..], [(1, Ok(())), (2, Err(Error::ReplyForgotten { .. }))]), "{answers:?}");
    assert_eq!(answers[1].1.as_ref().unwrap_err().outcome(), Outcome::CarriedOut);
}

#[test]
fn an_older_write_of_the_same_number_is_not_taken_for_it() {
    let mut script = in_doubt();
    script.connect();
    // The client had already seen transaction 100 when it sent the writes in doubt.
    remembers(&mut script, 2, 1, vec![end(xid(2, 0), 100, 0, None)]);
    assert_eq!(outcomes(&mut script), []);
    assert_eq!(script.ops(), [OpCode::SetData, OpCode::Exists, OpCode::SetData, OpCode::SetData]);
}

#[test]
fn without_a_record_outcomes_are_unknown_and_later_writes_are_not_sent() {
    let unknown = [(0, Outcome::Unknown), (2, Outcome::Unknown), (3, Outcome::NotCarriedOut)];
    let unknown = unknown.map(|(id, outcome)| (id, Some(outcome)));
    type Answer = fn(&mut Script);
    let servers: [(&str, Answer); 5] = [
        ("another client's writes", |script| remembers(script, 3, 2, vec![end(xid(2, 0), 101, 0, None)])),
        ("another history", |script| remembers(script, 1, 0, vec![])),
        ("Apache ZooKeeper", |script| {
            assert_eq!(script.ops(), [OpCode::GetData]);
            script.reply(xid(1, 0), 100, Some(ErrorCode::NoNode), |_| {});
        }),
        ("a znode of that name", |script| {
            assert_eq!(script.ops(), [OpCode::GetData]);
            let mut data = Vec::new();
            let (generation, written_in) = (Generation(2), Generation(0));
            WritesInDoubt { generation, written_in, writes: vec![] }.encode(&mut data);
            let stat = Stat { czxid: Zxid(7), ..Stat::default() };
            script.reply(xid(1, 0), 100, None, |reply| reply.data_and_stat(Some(&data), &stat));
        }),
        ("nonsense", |script| {
            assert_eq!(script.ops(), [OpCode::GetData]);
            script.reply(xid(1, 0), 100, None, |reply| reply.data_and_stat(Some(b"\0"), &Stat::default()));
        }),
    ];
    for (name, answer) in servers {
        let mut script = in_doubt();
        script.connect();
        answer(&mut script);
        assert_eq!(outcomes(&mut script), unknown, "{name}");
        assert_eq!(script.ops(), [OpCode::Exists], "{name}");
        script.submit(write(4));
        assert_eq!(script.ops(), [OpCode::SetData], "{name}");
    }
}

#[test]
fn a_read_only_server_is_not_asked() {
    let mut script = in_doubt();
    script.0.machine.config.read_only = true;
    script.accept();
    script.grant(SESSION, true);
    let expected = [Outcome::Unknown, Outcome::Unknown, Outcome::NotCarriedOut];
    assert_eq!(
        outcomes(&mut script).into_iter().filter_map(|(_, outcome)| outcome).collect::<Vec<_>>(),
        expected
    );
    assert_eq!(script.ops(), [OpCode::Exists]);
}

#[test]
fn outcomes_are_unknown_when_the_session_has_ended() {
    let expected = [
        (0, Outcome::Unknown),
        (2, Outcome::Unknown),
        (1, Outcome::NotCarriedOut),
        (3, Outcome::NotCarriedOut),
    ];
    let expected = expected.map(|(id, outcome)| (id, Some(outcome)));
    let mut expired = in_doubt();
    expired.accept();
    expired.refuse();
    assert_eq!(outcomes(&mut expired), expected);
    let mut closed = in_doubt();
    closed.0.machine.close(closed.0.now, None);
    closed.0.perform();
    assert_eq!(outcomes(&mut closed), expected);
}

#[test]
fn a_reconfig_stays_in_doubt() {
    let mut script = script();
    script.connect();
    let reconfig =
        Request::Reconfig { joining: None, leaving: Some("3".into()), new_members: None, config_id: -1 };
    script.submit(submission(Id(0), &reconfig, Effect::None));
    script.submit(write(1));
    remembers(&mut script, 1, 0, vec![]);
    assert_eq!(script.ops(), [OpCode::Reconfig, OpCode::SetData]);
    script.lose();
    assert_eq!(outcomes(&mut script), [(0, Some(Outcome::Unknown))]);
    script.connect();
    remembers(&mut script, 2, 0, vec![]);
    assert_eq!(outcomes(&mut script), [(1, Some(Outcome::NotCarriedOut))], "it may have counted on it");
}

#[test]
fn writes_in_flight_are_limited_to_the_size_of_the_record() {
    let mut script = Script::new(|config| (config.exactly_once, config.max_outstanding) = (true, 5_000));
    script.connect();
    remembers(&mut script, 1, 0, vec![]);
    for id in 0..2_000 {
        script.submit(write(id));
    }
    script.submit(read(2_000));
    let sent = script.requests();
    assert_eq!((sent.len(), sent[1_023].1.unanswered()), (1_024, 1_023));
    script.reply(sent[0].1.0, 101, None, stat);
    assert_eq!(script.requests(), [(OpCode::SetData, Xid(xid(1_026, 1_023)))]);
}

#[test]
fn a_write_that_costs_the_connection_every_time_is_given_up() {
    let mut script = script();
    script.submit(write(0));
    script.submit(write(1));
    for generation in 1..=8 {
        script.connect();
        remembers(&mut script, generation, 0, vec![]);
        assert_eq!(script.ops(), [OpCode::SetData, OpCode::SetData], "{generation}");
        script.lose();
        assert_eq!(outcomes(&mut script), []);
    }
    script.connect();
    remembers(&mut script, 9, 0, vec![]);
    assert!(matches!(
        script.answers()[..],
        [(0, Err(Error::NotSent { .. })), (1, Err(Error::NotSent { .. }))]
    ));
}

/// The query for write outcomes is in flight, in a successor session that has an ephemeral to recreate.
fn succeeding() -> Script {
    let mut script = Script::new(|config| config.exactly_once = true);
    script.connect();
    remembers(&mut script, 1, 0, vec![]);
    let look = Request::Exists { path: "/kept".into(), watch: false };
    script.submit(submission(Id(0), &look, Effect::Register(kept(1))));
    assert_eq!(script.ops(), [OpCode::Exists]);
    let ours = Stat { ephemeral_owner: SESSION, ..Stat::default() };
    script.reply(xid(2, 0), 100, None, |reply| reply.stat(&ours));
    script.lose();
    script.submit(read(1));
    script.succeed();
    script
}

#[test]
fn requests_to_a_successor_wait_for_its_ephemerals() {
    let mut script = succeeding();
    script.submit(read(2));
    remembers(&mut script, 1, 0, vec![]);
    assert_eq!(script.ops(), [OpCode::Create2, OpCode::Exists, OpCode::Exists]);
}

#[test]
fn a_succession_does_not_wait_for_unregistered_ephemerals() {
    let mut script = succeeding();
    script.0.machine.unregister("/kept", 1);
    remembers(&mut script, 1, 0, vec![]);
    assert_eq!(script.succession().unwrap().ephemerals, []);
}
