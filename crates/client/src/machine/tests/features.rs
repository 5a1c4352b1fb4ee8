//! Requests that only some servers understand.

use ostler_types::{ErrorCode, Generation, Stat, Xid, Zxid};
use ostler_wire::keeper::{FEATURE_FLAGS, Feature, Read, feature_flags};
use ostler_wire::{Limits, OpCode, Request, RequestHeader, WritesInDoubt};

use super::model::{Id, TIMEOUT};
use super::scripts::{Script, read, stat, write};
use crate::error::Error;
use crate::machine::{Effect, Submission};

const LIST: i32 = 507;
const EXISTS: i32 = 3;
const GET_DATA: i32 = 4;

/// Submits a request that needs a feature.
fn list(script: &mut Script, id: usize) {
    let mut frame = Vec::new();
    Read::ListRecursive { path: "/a".into(), limit: 7 }.encode(&mut frame);
    let (caller, op, effect) = (Id(id), OpCode::GetChildren, Effect::None);
    let submission = Submission { caller, op, frame, versioned: false, effect, session: None };
    let needs = vec![Feature::GetChildrenRecursive];
    script.0.machine.submit_with_needs(script.0.now, submission, needs);
    script.0.perform();
}

/// The codes of the operations that are sent.
fn codes(script: &mut Script) -> Vec<i32> {
    script.sent().iter().map(|frame| RequestHeader::decode(frame).unwrap().0.op).collect()
}

/// Answers the query for the server's features.
fn has(script: &mut Script, xid: i32, features: &[Feature]) {
    let flags = feature_flags(features.iter().copied());
    script.reply(xid, 100, None, |reply| reply.data_and_stat(Some(&flags), &Stat::default()));
}

#[test]
fn a_server_is_asked_once_and_only_if_a_request_needs_it() {
    let mut script = Script::new(|_| {});
    script.connect();
    script.submit(read(0));
    script.submit(write(1));
    assert_eq!(codes(&mut script), [EXISTS, 5]);
    list(&mut script, 2);
    script.submit(read(3));
    let sent = script.sent();
    let [question] = &sent[..] else { panic!("{sent:?}") };
    let (header, body) = RequestHeader::decode(question).unwrap();
    let expected = Request::GetData { path: FEATURE_FLAGS.into(), watch: false };
    assert_eq!(Request::decode(OpCode::GetData, body, Limits::default()), Ok(expected));
    script.reply(1, 100, None, stat);
    script.reply(2, 100, None, stat);
    has(&mut script, header.xid.0, &[Feature::GetChildrenRecursive]);
    assert_eq!(codes(&mut script), [LIST, EXISTS], "in the order of submission");
    list(&mut script, 4);
    assert_eq!(codes(&mut script), [LIST]);
    // The next server may be another one.
    script.lose();
    script.connect();
    assert_eq!(codes(&mut script), [GET_DATA]);
}

#[test]
fn a_request_that_the_server_does_not_understand_fails_unsent_in_its_turn() {
    type Answer = fn(&mut Script);
    let servers: [(&str, Answer); 3] = [
        ("Apache ZooKeeper", |script| script.reply(1, 100, Some(ErrorCode::NoNode), |_| {})),
        ("without this feature", |script| has(script, 1, &[Feature::RemoveRecursive])),
        ("a znode of that name", |script| {
            let real = Stat { czxid: Zxid(7), ..Stat::default() };
            script.reply(1, 100, None, |reply| reply.data_and_stat(Some(&[0xff, 0xff]), &real));
        }),
    ];
    for (name, answer) in servers {
        let mut script = Script::new(|_| {});
        script.connect();
        list(&mut script, 0);
        script.submit(read(1));
        list(&mut script, 2);
        assert_eq!(codes(&mut script), [GET_DATA], "{name}");
        answer(&mut script);
        assert_eq!(codes(&mut script), [EXISTS], "{name}");
        let unimplemented = |error: &Error| error.code() == Some(ErrorCode::Unimplemented);
        assert!(matches!(&script.answers()[..], [(0, Err(error))] if unimplemented(error)), "{name}");
        script.reply(2, 100, None, stat);
        let answers = script.answers();
        assert!(matches!(&answers[..], [(1, Ok(())), (2, Err(error))] if unimplemented(error)), "{name}");
    }
}

/// As when the last member of an ensemble has been upgraded.
#[test]
fn a_missing_feature_is_asked_for_again_after_a_while() {
    let mut script = Script::new(|_| {});
    script.connect();
    list(&mut script, 0);
    assert_eq!(codes(&mut script), [GET_DATA]);
    has(&mut script, 1, &[]);
    list(&mut script, 1);
    assert_eq!((codes(&mut script), script.answers().len()), (vec![], 2));
    for _ in 0..30 {
        script.0.advance(TIMEOUT / 3);
        assert_eq!(codes(&mut script), [11]);
        script.reply(-2, 0, None, |_| {});
    }
    list(&mut script, 2);
    assert_eq!(codes(&mut script), [GET_DATA]);
    has(&mut script, 2, &[Feature::GetChildrenRecursive]);
    assert_eq!(codes(&mut script), [LIST]);
}

/// The previous server supported the write, but did not apply it.
#[test]
fn a_write_in_doubt_is_not_sent_to_a_server_that_does_not_understand_it() {
    let mut script = Script::new(|config| config.exactly_once = true);
    let remembers = |script: &mut Script, generation| {
        assert_eq!(codes(script), [GET_DATA]);
        let (generation, written_in) = (Generation(generation), Generation(0));
        let mut data = Vec::new();
        WritesInDoubt { generation, written_in, writes: vec![] }.encode(&mut data);
        let xid = Xid::telling(1, 0).0;
        script.reply(xid, 100, None, |reply| reply.data_and_stat(Some(&data), &Stat::default()));
    };
    script.connect();
    remembers(&mut script, 1);
    let mut submission = write(0);
    submission.effect = Effect::None;
    script.0.machine.submit_with_needs(script.0.now, submission, vec![Feature::CheckStat]);
    assert_eq!(codes(&mut script), [GET_DATA]);
    has(&mut script, Xid::telling(2, 0).0, &[Feature::CheckStat]);
    assert_eq!(codes(&mut script), [5]);
    script.lose();
    script.connect();
    remembers(&mut script, 2);
    assert_eq!(codes(&mut script), [GET_DATA]);
    script.reply(Xid::telling(2, 0).0, 100, Some(ErrorCode::NoNode), |_| {});
    assert_eq!(codes(&mut script), []);
    let answers = script.answers();
    assert!(
        matches!(&answers[..], [(0, Err(error))] if error.code() == Some(ErrorCode::Unimplemented)),
        "{answers:?}"
    );
}
