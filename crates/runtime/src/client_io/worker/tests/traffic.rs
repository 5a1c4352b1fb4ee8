//! Tests of reading, writing and fairness between connections.

use std::cell::Cell;

use ostler_engine::SnapshotRead;
use ostler_types::Perms;
use ostler_wire::{AclEntry, Create, CreateForm};

use super::*;

#[test]
fn a_burst_of_connections_is_accepted_over_several_iterations() {
    let mut fixture = Fixture::new();
    let (arrivals, _clients): (Vec<_>, Vec<_>) = (0..=ACCEPTS_PER_ITERATION).map(|_| arrival()).unzip();
    arrivals.into_iter().for_each(|arrival| fixture.handle.give(arrival));
    fixture.iterate();
    assert_eq!(fixture.worker.frontend.connection_ids().len(), ACCEPTS_PER_ITERATION);
    assert!(!fixture.worker.is_idle());
    fixture.iterate();
    assert_eq!(fixture.connections(), ACCEPTS_PER_ITERATION + 1);
}

#[test]
fn input_larger_than_the_buffer_and_later_input_are_read_completely() {
    for connection in both() {
        let mut fixture = Fixture::new();
        let mut client = fixture.with_session(connection);
        // The second request fills the read buffer exactly.
        for bytes in [2 * READ_BYTES + 100, READ_BYTES - 25, 0] {
            client.ask(&[Request::SetData { path: "/".into(), data: Some(&vec![7; bytes]), version: -1 }]);
            fixture.commit();
            assert_eq!(client.replies(), [0], "{bytes}");
        }
    }
}

#[test]
fn a_long_reply_is_written_one_part_per_iteration() {
    let mut fixture = Fixture::new();
    let mut client = fixture.answered(arrival(), LARGE_BYTES);
    for _ in 0..LARGE_BYTES / FLUSH_BYTES {
        assert!(!client.has_ended);
        fixture.iterate();
        assert_eq!(client.take().len(), FLUSH_BYTES);
        assert_eq!(fixture.worker.flushes.is_empty(), client.has_ended);
    }
    assert!(client.has_ended);
}

#[test]
fn a_client_that_does_not_read_is_not_read_from_until_it_does() {
    for connection in both() {
        let mut fixture = Fixture::new();
        let mut client = fixture.with_session(connection);
        client.ask(&[Request::SetData { path: "/".into(), data: Some(&[7; READ_BYTES]), version: -1 }]);
        fixture.commit();
        client.take();
        client.ask(&vec![read("/"); 32]);
        fixture.settle();
        let received = |fixture: &Fixture| fixture.worker.frontend.connection_info(fixture.now)[0].received;
        let before = received(&fixture);
        client.ask(&[read("/none")]);
        fixture.settle();
        assert!(received(&fixture) == before && fixture.worker.sockets[0].as_ref().unwrap().readable);
        let replies = errors(&fixture.drain(&mut client));
        assert_eq!(replies, [&[0; 32][..], &[ErrorCode::NoNode as i32]].concat());
    }
}

#[test]
fn fresh_requests_and_active_clients_are_served_before_a_burst() {
    let mut fixture = Fixture::new();
    let mut idle_clients: Vec<_> = (0..40).map(|_| fixture.with_session(arrival())).collect();
    let mut busy = fixture.with_session(arrival());
    let watch = [Request::Exists { path: "/".into(), watch: true }];
    fixture.pass(Millis(2_000));
    for _ in 0..2 {
        busy.ask(&watch);
        fixture.iterate();
        assert_eq!(busy.replies(), [0]);
    }
    let served = |idle_clients: &mut [Client]| idle_clients.iter_mut().flat_map(Client::replies).count();
    idle_clients.iter_mut().for_each(|client| client.ask(&watch));
    busy.ask(&watch);
    fixture.iterate();
    let first = served(&mut idle_clients);
    assert!(busy.replies() == [0] && first < idle_clients.len(), "{first}");
    fixture.settle();
    assert_eq!(first + served(&mut idle_clients), idle_clients.len());

    fixture.pass(Millis(2_000));
    busy.ask(&[write()]);
    fixture.settle();
    fixture.write_log();
    fixture.iterate();
    let first = served(&mut idle_clients);
    assert!(busy.replies() == [0, 0] && first < idle_clients.len(), "{first}");
    fixture.settle();
    assert_eq!(first + served(&mut idle_clients), idle_clients.len(), "each has its event");
}

#[test]
fn clients_count_as_heard_through_the_beginning_of_a_poll_that_has_found_them_all() {
    let mut fixture = Fixture::new();
    let (core, events) = CoreSender::new();
    let mut clients = [(); 3].map(|()| fixture.admit(arrival()));
    (fixture.worker.core, fixture.buffers.events) = (core, Events::with_capacity(2));
    clients.iter_mut().for_each(|client| client.send(b"r"));
    // The event buffer of the first poll is too small for the third socket.
    for (began, heard_through) in [(1_000, 0), (2_000, 2_000)] {
        let time = Cell::new(fixture.now + Millis(began));
        fixture.worker.iterate(&mut fixture.buffers, || time.replace(time.get() + Millis(50)));
        let Ok(CoreEvent::Frontend(requests)) = events.try_recv() else { panic!("it is time for a report") };
        assert_eq!(requests.heard_through, fixture.now + Millis(heard_through));
    }
}

#[test]
fn a_snapshot_read_is_forwarded_to_the_download_thread_and_answered() {
    let (mut fixture, (mut arrival, client)) = (Fixture::new(), arrival());
    arrival.identities = vec![AuthId::new("super", "")];
    let mut client = fixture.with_session((arrival, client));
    client.ask(&[read("/zookeeper/ostler/snapshots/new")]);
    fixture.settle();
    let Ok(DownloadEvent::Asked(SnapshotRequester::Client { connection, .. }, SnapshotRead::New)) =
        fixture.archive.try_recv()
    else {
        panic!("the archive is asked")
    };
    fixture.handle.send(WorkerMessage::Snapshot(connection, Err(ErrorCode::ThrottledOp)));
    assert!(fixture.is_woken());
    fixture.settle();
    assert_eq!(client.replies(), [ErrorCode::ThrottledOp as i32]);
}

#[test]
fn the_time_that_an_iteration_spends_on_a_read_is_its_latency() {
    let mut fixture = Fixture::new();
    let mut client = fixture.with_session(arrival());
    client.ask(&[read("/")]);
    let time = std::cell::Cell::new(fixture.now);
    fixture.worker.iterate(&mut fixture.buffers, || time.replace(time.get() + Millis(90)));
    assert_eq!(client.replies(), [0]);
    assert_eq!(fixture.worker.frontend.connection_info(time.get())[0].last_latency_ms, 90);
}

#[test]
fn a_request_that_is_read_after_a_pause_arrives_after_it() {
    let mut fixture = Fixture::new();
    let mut client = fixture.with_session(arrival());
    client.ask(&[read("/")]);
    let (start, readings) = (fixture.now, std::cell::Cell::new(0));
    // The pause follows the two readings around the poll.
    let clock = || start + Millis(if readings.replace(readings.get() + 1) < 2 { 0 } else { 900 });
    fixture.worker.iterate(&mut fixture.buffers, clock);
    assert_eq!(client.replies(), [0]);
    let connection = &fixture.worker.frontend.connection_info(start + Millis(900))[0];
    assert_eq!(connection.last_heard, start + Millis(900));
}

#[test]
fn lists_connections_and_resets_their_counters() {
    let mut fixture = Fixture::new();
    let ((mut secure, client), peer) = (encrypted(|_| {}), SocketAddr::from(([127, 0, 0, 1], 8)));
    secure.peer = peer;
    let _clients = [fixture.with_session(arrival()), fixture.admit((secure, client))];
    let (now, (reply, replies)) = (fixture.now, sync_channel(2));
    let page = fixture.handle.run_step(move |frontend| frontend.connection_page(ConnId(0), 2, now).0);
    fixture.handle.send(WorkerMessage::ResetConnections(reply.clone()));
    fixture.handle.send(WorkerMessage::Pulse(reply));
    fixture.iterate();
    let listed = Vec::from_iter(page.try_recv().unwrap().iter().map(|it| (it.peer == peer, it.is_encrypted)));
    assert_eq!((listed, replies.try_iter().count()), (vec![(false, false), (true, true)], 2));
    assert_eq!(fixture.worker.frontend.connection_info(fixture.now)[0].received, 0);
}

#[test]
fn input_that_arrives_with_the_handshake_is_processed() {
    let mut fixture = Fixture::new();
    let mut client = fixture.admit(encrypted(|client| client.send(b"ruok")));
    assert!(
        !fixture.worker.sockets[0].as_ref().unwrap().encryption.as_ref().unwrap().has_unsent(),
        "its tickets"
    );
    fixture.answer(4);
    assert_eq!(fixture.drain(&mut client), [7; 4]);
    drop(client);
    let _silent = fixture.admit(encrypted(|client| {
        client.tls.as_mut().unwrap().send_close_notify();
        client.send(b"");
    }));
    assert_eq!(fixture.connections(), 0);
}

#[test]
fn a_write_that_a_quota_refuses_is_logged_and_counted_but_not_when_it_is_replayed() {
    let (log, server) = (Log::start(), Server::serving());
    let (stats, disk, mut fixture) = (server.stats(), server.log_disk.clone(), Fixture::of(server));
    let mut client = fixture.with_session(arrival());
    let create = |(path, data): (&'static str, &'static str)| {
        let acl =
            vec![AclEntry { perms: Perms::ALL, scheme: Some("world".into()), id: Some("anyone".into()) }];
        let (form, data) = (CreateForm::Create, Some(data.as_bytes()));
        Request::Create(Create { form, path: path.into(), data, acl: Some(acl), flags: 0 })
    };
    let znodes = [
        ("/q", ""),
        ("/zookeeper/quota/q", ""),
        ("/zookeeper/quota/q/zookeeper_limits", "count=-1,bytes=-1=;countHardLimit=1"),
        ("/zookeeper/quota/q/zookeeper_stats", "count=1,bytes=0"),
        ("/q/a", ""),
    ];
    client.ask(&znodes.map(create));
    fixture.commit();
    // The count for the quota is a slow command, which is never applied inline.
    fixture.worker.core.run_as_core_thread();
    fixture.settle();
    assert_eq!(client.replies(), [0, 0, 0, 0, ErrorCode::QuotaExceeded as i32]);
    assert_eq!((log.count("a write exceeded a quota"), stats.counts().quota_errors["q"]), (1, 1));
    let again = Server::replaying(&disk);
    assert_eq!((again.sessions().len(), log.count("a write exceeded a quota")), (1, 1));
    assert!(again.stats().counts().quota_errors.is_empty());
}

#[test]
fn it_describes_its_watches_and_paths() {
    fn ask<T>(fixture: &mut Fixture, message: impl FnOnce(SyncSender<T>) -> WorkerMessage) -> T {
        let (reply, replies) = sync_channel(1);
        fixture.handle.send(message(reply));
        fixture.iterate();
        replies.try_recv().unwrap()
    }
    let fixture = &mut Fixture::new();
    let mut client = fixture.with_session(arrival());
    client.ask(&[Request::Exists { path: "/".into(), watch: true }]);
    fixture.settle();
    assert_eq!(ask(fixture, |reply| WorkerMessage::WatchersOf("/".into(), reply)).len(), 1);
    assert_eq!(ask(fixture, |reply| WorkerMessage::WatchedMost(0, 1, reply)).0, [("/".to_owned(), 1)]);
    assert!(ask(fixture, WorkerMessage::Paths).iter().all(|facts| &*facts.path == "/"));
}

#[test]
fn it_runs_one_step_in_each_iteration() {
    let fixture = &mut Fixture::new();
    let results = [1, 2].map(|number| fixture.handle.run_step(move |_| number));
    fixture.iterate();
    assert_eq!(results.each_ref().map(|result| result.try_recv().ok()), [Some(1), None]);
    assert!(!fixture.worker.is_idle());
    fixture.iterate();
    assert_eq!(results[1].try_recv(), Ok(2));
}

#[test]
fn a_word_is_answered_in_parts_as_the_client_reads() {
    for connection in both() {
        let fixture = &mut Fixture::new();
        let mut client = fixture.admit(connection);
        client.send(b"wchp");
        fixture.settle();
        let Ok(AdminRequest::Word(word)) = fixture.four_letter_requests.try_recv() else {
            panic!("a word has come")
        };
        let token = word.connection;
        let part = |fixture: &mut Fixture, bytes| {
            let unsent = fixture.handle.run_step(move |it| it.answer_text_part(token, &vec![1; bytes]));
            fixture.settle();
            unsent.try_recv().unwrap()
        };
        assert_eq!(part(fixture, LARGE_BYTES), Some(LARGE_BYTES));
        assert!(part(fixture, 0) > Some(0));
        assert_eq!(fixture.drain(&mut client).len(), LARGE_BYTES);
        assert_eq!((part(fixture, 0), client.has_ended), (Some(0), false));
        fixture.handle.send(WorkerMessage::Answer(token, vec![2]));
        assert_eq!((fixture.drain(&mut client), client.has_ended), (vec![2], true));
        assert_eq!(part(fixture, 1), None);
    }
}
