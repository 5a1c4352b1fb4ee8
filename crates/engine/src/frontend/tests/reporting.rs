//! The data that a frontend reports to operators, the core and the leak check.

use ostler_types::{AuthId, ErrorCode};
use ostler_wire::{OpCode, Response, SetWatches};

use super::*;
use crate::{ConnToken, Effect, HistogramSnapshot, Modes, WatchInfo};

/// Returns the flight recorder's entry for the first connection of S.
fn record(frontend: &Frontend) -> serde_json::Value {
    let record = frontend.settings.recorder.describe(S, &frontend.state.read(), START).unwrap();
    serde_json::from_slice::<serde_json::Value>(&record).unwrap()["connections"][0].take()
}

#[test]
fn watches_and_requested_paths_are_reported() {
    let (mut frontend, _, [first, second]) = with_sessions();
    for (id, path) in [(first, "/"), (first, "/zookeeper"), (second, "/")] {
        send(&mut frontend, id, &get(path, true), START);
    }
    let watch = |path: &str, session| WatchInfo { path: path.into(), session, modes: Modes::DATA };
    assert_eq!(
        frontend.watch_info(),
        [watch("/", S), watch("/zookeeper", S), watch("/", SessionId(S.0 + 1))]
    );
    assert_eq!(frontend.watchers_of("/zookeeper"), [watch("/zookeeper", S)]);
    assert_eq!(frontend.most_watched(0, 2), (vec![("/".to_owned(), 2)], None));
    let mut paths: Vec<_> = frontend.path_stats(START).into_iter().map(|facts| facts.path).collect();
    paths.sort_unstable();
    assert_eq!(paths, ["/", "/zookeeper"]);

    let received = |frontend: &Frontend| {
        frontend.connection_info(START).iter().map(|facts| facts.received).collect::<Vec<_>>()
    };
    assert_eq!(received(&frontend), [3, 2], "with the handshakes");
    frontend.reset_connection_stats();
    assert_eq!(received(&frontend), [0, 0]);
    assert_eq!(frontend.remove(first, ConnectionEnd::PeerClosed, START).unwrap().session, Some(S));
}

#[test]
fn the_core_gets_ten_reports_a_second_however_often_a_client_is_heard() {
    let (mut frontend, _, id) = with_session();
    let reports = (1..=300).filter_map(|ms| {
        let now = START + Millis(ms);
        send(&mut frontend, id, &Request::Ping, now);
        frontend.take_requests(now, now).map(|requests| requests.touches)
    });
    assert_eq!(reports.collect::<Vec<_>>(), [100, 200, 300].map(|ms| [(S, START + Millis(ms))]));
}

#[test]
fn a_client_that_is_silent_after_its_handshake_is_reported_once() {
    let (mut frontend, _, _) = with_session();
    let touches =
        [100, 200].map(|ms| START + Millis(ms)).map(|now| frontend.take_requests(now, now).unwrap().touches);
    assert_eq!(touches, [vec![(S, START)], vec![]]);
}

#[test]
fn the_last_heartbeat_of_a_connection_is_reported_after_its_end() {
    for is_closed_here in [false, true] {
        let (mut frontend, _, id) = with_session();
        let (heard, due) = (START + Millis(10), START + Millis(100));
        send(&mut frontend, id, &Request::Ping, heard);
        if is_closed_here {
            frontend.close(id, ConnectionEnd::LeaseOver);
        }
        frontend.remove(id, ConnectionEnd::PeerClosed, heard);
        assert!(frontend.take_requests(heard, heard).is_none());
        let report = frontend.take_requests(due, due).unwrap();
        assert_eq!(report.touches, [(S, heard)]);
    }
}

#[test]
fn refused_requests_are_in_the_record_of_the_session_and_all_of_them_in_the_end() {
    let (mut frontend, _, id) = with_session();
    frontend.settings.max_frame = 10;
    let recorded = |frontend: &Frontend| record(frontend)["oversized"].as_u64();
    send(&mut frontend, id, &get("/", false), START);
    assert_eq!(recorded(&frontend), Some(1));
    frontend.receive(id, &encoded(&get("/", false)).repeat(2), START);
    end(&mut frontend, id, START);
    assert_eq!(recorded(&frontend), Some(3));
}

#[test]
fn the_leak_check_lists_a_request_until_it_is_answered() {
    let (mut frontend, inbox, id) = with_session();
    send(&mut frontend, id, &get("/", true), START);
    answers(&mut frontend, id);
    frontend.take_effects();
    assert_eq!(frontend.leak_check(START), []);

    let request = encoded(&sync());
    frontend.receive(id, &request[..6], START);
    assert_eq!(frontend.leak_check(START), [("connections with unread requests", 1)]);
    frontend.receive(id, &request[6..], START);
    assert_eq!(frontend.connections[id].decoder.take_buffer().capacity(), 0);
    // The barrier is counted twice until it is requested from the core.
    assert_eq!(
        frontend.leak_check(START),
        [("requests", 1), ("clients with requests", 1), ("bytes of requests", 5), ("barriers", 2)]
    );
    let ticket = frontend.take_requests(START, START).unwrap().barrier.unwrap();
    publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
    assert_eq!(frontend.leak_check(START), [("bytes of output", 25), ("effects", 1)]);
}

#[test]
fn the_many_watches_of_a_closed_connection_are_removed_without_delay() {
    let (mut frontend, inbox, id) = with_session();
    let exist = (0..2_100).map(|number| format!("/{number}").into()).collect();
    send(&mut frontend, id, &Request::SetWatches(SetWatches { exist, ..SetWatches::default() }), START);
    end(&mut frontend, id, START);
    assert_eq!((frontend.next_deadline(), inbox.is_watching()), (MonoTime::ZERO, true));
    frontend.tick(START);
    assert_eq!((frontend.next_deadline(), inbox.is_watching()), (START + Millis(100), false));
    assert_eq!(frontend.stats.watches.get(), 0);
}

/// The super user has requested a part of a snapshot.
fn with_snapshot_asked() -> (Frontend, ConnId, ConnToken) {
    let (mut frontend, _, id) = with_session();
    assert!(frontend.identify(id, vec![AuthId::new("super", "")]));
    send(&mut frontend, id, &get("/zookeeper/ostler/snapshots/1-2/0", false), START);
    let [Effect::Snapshot(token, _)] = frontend.take_effects()[..] else { panic!("the server is asked") };
    (frontend, id, token)
}

#[test]
fn a_snapshot_part_is_sent_with_its_length_and_then_released() {
    let (mut frontend, id, token) = with_snapshot_asked();
    frontend.answer_delegated(token, Ok(b"part".to_vec()), START);
    let answer = Response::decode(OpCode::GetData, &answers(&mut frontend, id)[0].1).unwrap();
    let Response::DataAndStat { data, stat } = answer else { panic!("{answer:?}") };
    assert_eq!((data, stat.data_length), (Some(b"part".to_vec()), 4));
    frontend.take_effects();
    assert_eq!(frontend.leak_check(START), []);
}

#[test]
fn a_snapshot_read_error_is_sent_if_the_client_is_still_connected() {
    let (mut frontend, id, token) = with_snapshot_asked();
    frontend.answer_delegated(token, Err(ErrorCode::NoNode), START);
    assert!(matches!(frontend.take_effects()[..], [Effect::Flush(flushed)] if flushed == id));
    assert_eq!(answers(&mut frontend, id), [(ErrorCode::NoNode.code(), vec![])]);

    let (mut frontend, id, token) = with_snapshot_asked();
    end(&mut frontend, id, START);
    frontend.answer_delegated(token, Err(ErrorCode::NoNode), START);
    assert!(!frontend.has_effects());
}

#[test]
fn the_gauges_follow_connections_and_their_requests() {
    let (mut frontend, _, [id, _]) = with_sessions();
    let stats = frontend.stats.clone();
    let gauges = || (stats.connections.get(), stats.outstanding.get());
    let before = stats.bytes_received.get();
    send(&mut frontend, id, &sync(), START);
    assert_eq!((gauges(), stats.barriers.get(), stats.bytes_received.get() - before), ((2, 1), 1, 17));
    end(&mut frontend, id, START);
    assert_eq!(gauges(), (1, 0));
    assert_eq!((end(&mut frontend, id, START), gauges()), (None, (1, 0)), "it is gone already");
}

#[test]
fn many_replies_cause_one_flush_and_their_buffer_returns_to_the_pool() {
    let (mut frontend, _, id) = with_session();
    frontend.receive(id, &encoded(&get("/", false)).repeat(20), START);
    let effects = frontend.take_effects();
    assert!(matches!(effects[..], [Effect::Flush(_)]), "{effects:?}");
    frontend.recycle(effects);
    assert!(!frontend.has_effects());
    assert_eq!(answers(&mut frontend, id).len(), 20);
    assert_eq!(frontend.output(id).unwrap().bytes().capacity(), 0);
}

#[test]
fn the_latency_of_a_read_lasts_until_its_reply_is_sent() {
    let (mut frontend, _, id) = with_session();
    frontend.record_latencies(|| START);
    (0..3).for_each(|_| send(&mut frontend, id, &get("/", false), START));
    let now = START + Millis(90);
    frontend.record_latencies(|| now);
    frontend.record_latencies(|| unreachable!("there is no reply to time"));
    let all = HistogramSnapshot::of([&frontend.stats.read_ms], now);
    assert_eq!((all.count, all.sum, all.quantile(0.5)), (3, 270, Some(90)));
    let connection = &frontend.connection_info(now)[0];
    assert_eq!((connection.last_latency_ms, connection.total_latency_ms), (90, 270));
    assert_eq!(frontend.path_stats(now)[0].latency_avg_ms, 90.0);
}

#[test]
fn a_withdrawn_connection_does_not_count_as_closed() {
    let (mut frontend, _) = frontend();
    let id = frontend.open("127.0.0.1:1".parse().unwrap(), START);
    frontend.withdraw(id, START);
    assert_eq!(frontend.stats.connections.get(), 0);
    assert!(frontend.stats.closed_by_reason().all(|(_, count)| count == 0));
}

#[test]
fn a_reused_connection_id_inherits_no_latency_sample() {
    let (mut frontend, inbox, id) = with_session();
    send(&mut frontend, id, &ordering::write(), START);
    end(&mut frontend, id, START);
    assert_eq!(connect(&mut frontend, &inbox), id);
    send(&mut frontend, id, &get("/", false), START + Millis(500));
    frontend.record_latencies(|| START + Millis(500));
    let latencies = frontend.path_stats(START + Millis(500)).into_iter().map(|facts| facts.latency_max_ms);
    assert_eq!(latencies.collect::<Vec<_>>(), [0, 0]);
}

#[test]
fn a_heartbeat_is_not_recorded_as_late_if_its_connection_was_not_read_from() {
    for was_read in [true, false] {
        let (mut frontend, _, id) = with_session();
        frontend.settings.lease.set_alone(true, START);
        super::ordering::pile_up(&mut frontend, id, if was_read { 0 } else { 2 << 20 });
        send(&mut frontend, id, &Request::Ping, START);
        assert_eq!(frontend.wants_read(id), was_read);
        super::take_output(&mut frontend, id);
        frontend.output_progress(id, START);
        send(&mut frontend, id, &Request::Ping, START + Millis(4_000));
        assert_eq!(record(&frontend)["late_heartbeats"].is_object(), was_read);
    }
}
