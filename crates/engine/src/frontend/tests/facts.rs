//! What a frontend tells operators, the core and those who look for leaks.

use ostler_types::AuthId;
use ostler_wire::{OpCode, Response, SetWatches};

use super::*;
use crate::{Effect, Modes, WatchFacts};

#[test]
fn operators_are_told_who_watches_and_asks_for_what() {
    let (mut frontend, _, [first, second]) = with_sessions();
    for (id, path) in [(first, "/"), (first, "/zookeeper"), (second, "/")] {
        send(&mut frontend, id, &get(path, true), START);
    }
    let watch = |path: &str, session| WatchFacts { path: path.into(), session, modes: Modes::DATA };
    assert_eq!(
        frontend.watch_facts(),
        [watch("/", S), watch("/zookeeper", S), watch("/", SessionId(S.0 + 1))]
    );
    assert_eq!(frontend.watchers_of("/zookeeper"), [watch("/zookeeper", S)]);
    assert_eq!(frontend.watched_most(0, 2), (vec![("/".to_owned(), 2)], None));
    let mut paths: Vec<_> = frontend.path_facts(START).into_iter().map(|facts| facts.path).collect();
    paths.sort_unstable();
    assert_eq!(paths, ["/", "/zookeeper"]);

    let received = |frontend: &Frontend| {
        frontend.connection_facts(START).iter().map(|facts| facts.received).collect::<Vec<_>>()
    };
    assert_eq!(received(&frontend), [3, 2], "with the handshakes");
    frontend.reset_connection_stats();
    assert_eq!(received(&frontend), [0, 0]);
    assert_eq!(frontend.remove(first, ConnectionEnd::PeerClosed, START).unwrap().session, Some(S));
}

#[test]
fn the_core_gets_ten_reports_a_second_however_often_a_client_is_heard() {
    let (mut frontend, _, id) = with_session();
    let reports = (START + 1..=START + 300).filter_map(|now| {
        send(&mut frontend, id, &Request::Ping, now);
        frontend.take_requests(now, now).map(|requests| requests.touches)
    });
    assert_eq!(reports.collect::<Vec<_>>(), [100, 200, 300].map(|ms| [(S, START + ms)]));
}

#[test]
fn refused_requests_are_in_the_record_of_the_session_and_all_of_them_in_the_end() {
    let (mut frontend, _, id) = with_session();
    frontend.settings.max_frame = 10;
    let recorded = |frontend: &Frontend| {
        let record = frontend.settings.recorder.describe(S, &frontend.state.read(), START).unwrap();
        serde_json::from_slice::<serde_json::Value>(&record).unwrap()["connections"][0]["oversized"].as_u64()
    };
    send(&mut frontend, id, &get("/", false), START);
    assert_eq!(recorded(&frontend), Some(1));
    frontend.receive(id, &encoded(&get("/", false)).repeat(2), START);
    end(&mut frontend, id, START);
    assert_eq!(recorded(&frontend), Some(3));
}

#[test]
fn what_waits_is_named_among_the_leftovers_until_it_is_answered() {
    let (mut frontend, inbox, id) = with_session();
    send(&mut frontend, id, &get("/", true), START);
    answers(&mut frontend, id);
    frontend.take_effects();
    assert_eq!(frontend.leftovers(START), []);

    let request = encoded(&sync());
    frontend.receive(id, &request[..6], START);
    assert_eq!(frontend.leftovers(START), [("connections with unread requests", 1)]);
    frontend.receive(id, &request[6..], START);
    assert_eq!(frontend.connections[id.0 as usize].input.capacity(), 0);
    // The barrier counts once more until the core is told of it.
    assert_eq!(frontend.leftovers(START), [("requests", 1), ("bytes of requests", 5), ("barriers", 2)]);
    let ticket = frontend.take_requests(START, START).unwrap().barrier.unwrap();
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
    assert_eq!(frontend.leftovers(START), [("bytes of output", 25), ("effects", 1)]);
}

#[test]
fn the_many_watches_of_a_closed_connection_are_removed_without_delay() {
    let (mut frontend, inbox, id) = with_session();
    let exist = (0..2_100).map(|number| format!("/{number}").into()).collect();
    send(&mut frontend, id, &Request::SetWatches(SetWatches { exist, ..SetWatches::default() }), START);
    end(&mut frontend, id, START);
    assert_eq!((frontend.next_deadline(), inbox.is_watching()), (0, true));
    frontend.tick(START);
    assert_eq!((frontend.next_deadline(), inbox.is_watching()), (START + 100, false));
    assert_eq!(frontend.stats.watches.get(), 0);
}

#[test]
fn a_part_of_a_snapshot_is_told_with_its_length_and_not_held_after_that() {
    let (mut frontend, _, id) = with_session();
    assert!(frontend.identify(id, vec![AuthId::new("super", "")]));
    send(&mut frontend, id, &get("/zookeeper/ostler/snapshots/1-2/0", false), START);
    let [Effect::Snapshot(token, _)] = frontend.take_effects()[..] else { panic!("the server is asked") };
    frontend.answer_snapshot(token, Ok(b"part".to_vec()), START);
    let answer = Response::decode(OpCode::GetData, &answers(&mut frontend, id)[0].1).unwrap();
    let Response::DataAndStat { data, stat } = answer else { panic!("{answer:?}") };
    assert_eq!((data, stat.data_length), (Some(b"part".to_vec()), 4));
    frontend.take_effects();
    assert_eq!(frontend.leftovers(START), []);
}
