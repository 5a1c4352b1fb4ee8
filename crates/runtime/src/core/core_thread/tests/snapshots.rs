//! Tests of requesting, writing and fetching snapshots.

use ostler_storage::Fault;

use super::*;

/// Returns a snapshot request from a client of this frontend.
fn save(frontend: u16) -> CoreEvent {
    CoreEvent::SaveSnapshot(SnapshotRequester::Client {
        frontend: FrontendId(frontend),
        connection: CONNECTION,
    })
}

/// The frontends whose clients were answered, and with which snapshot.
fn answered(server: &Server) -> Vec<(u16, Option<LogIndex>)> {
    let mut answers = Vec::new();
    for event in server.archive.try_iter() {
        let DownloadEvent::Written(requesters, index) = event else { panic!("the core asks nothing") };
        for requester in requesters {
            let SnapshotRequester::Client { frontend, .. } = requester else {
                panic!("no operator has asked")
            };
            answers.push((frontend.0, index));
        }
    }
    answers
}

/// An ensemble whose leader has written a snapshot for the third server, which is empty.
fn with_an_offer() -> Ensemble {
    let mut ensemble = Ensemble::new(2);
    let write = ensemble.job(0);
    ensemble.servers[0].work(write);
    ensemble
}

/// Waits until the third server begins to fetch a snapshot.
fn begin_to_fetch(ensemble: &mut Ensemble) {
    assert!(matches!(ensemble.job(2), SnapshotJob::FreeSpace(1..)));
}

/// Runs the jobs of the third server until it has installed the leader's state.
fn install(ensemble: &mut Ensemble) {
    loop {
        match ensemble.job(2) {
            SnapshotJob::Discard(old) => break assert_eq!(old.applied_index(), LogIndex(0)),
            job => ensemble.servers[2].work(job),
        }
    }
    ensemble.until("the third server to serve", |servers| servers[2].serving.try_recv().is_ok());
}

#[test]
fn a_requested_snapshot_contains_everything_before_the_request() {
    let mut server = Server::serving();
    server.deliver(save(1));
    let (first, early) = (server.jobs.try_recv().unwrap(), server.status().applied);
    server.enqueue(new_session());
    server.settle();
    server.deliver(save(2));
    server.deliver(save(3));
    let late = server.status().applied;
    assert!(early < late && server.jobs.try_recv().is_err(), "one is written at a time");
    assert_eq!(answered(&server), []);

    server.work(first);
    server.settle();
    assert_eq!(answered(&server), [(1, Some(early))]);
    assert_eq!(server.core.log.purges_up_to(), 0, "a start may need the whole log");

    server.work(server.jobs.try_recv().unwrap());
    server.settle();
    assert_eq!(answered(&server), [(2, Some(late)), (3, Some(late))]);
    assert_eq!(server.core.log.purges_up_to(), early.0);
    assert!(server.jobs.try_recv().is_err(), "no request is pending");
}

#[test]
fn a_failed_snapshot_is_reported_to_its_requester_and_can_be_retried() {
    let mut server = Server::serving();
    server.deliver(save(1));
    server.snapshot_disk.fail_from(0, Fault::Eio);
    server.work(server.jobs.try_recv().unwrap());
    server.settle();
    assert_eq!(answered(&server), [(1, None)]);
    server.deliver(CoreEvent::RetrySnapshot);
    // After the pause.
    server.core.advance(clock::now() + Millis(2_000));
    assert!(matches!(server.jobs.try_recv(), Ok(SnapshotJob::Write(_))));
}

#[test]
fn an_empty_server_fetches_the_snapshot_and_only_the_core_thread_creates_the_file() {
    let mut ensemble = with_an_offer();
    ensemble.servers[2].by = RunBy::Inline(None);
    ensemble.until("the offer", |servers| !servers[2].core.deferred.is_empty());
    let third = &mut ensemble.servers[2];
    assert_eq!((third.jobs.try_iter().count(), third.core.next_iteration()), (0, MonoTime::ZERO));
    third.by = RunBy::OwnThread;
    begin_to_fetch(&mut ensemble);
    install(&mut ensemble);
}

#[test]
fn a_snapshot_that_cannot_be_restored_is_fetched_again() {
    let mut ensemble = with_an_offer();
    begin_to_fetch(&mut ensemble);
    let restore = ensemble.job(2);
    let third = &ensemble.servers[2];
    third.snapshot_disk.fail_from(0, Fault::Eio);
    third.work(restore);
    third.snapshot_disk.clear_faults();
    begin_to_fetch(&mut ensemble);
    install(&mut ensemble);
}

#[test]
fn a_snapshot_for_which_no_file_can_be_made_is_fetched_again() {
    let mut ensemble = with_an_offer();
    ensemble.servers[2].snapshot_disk.fail_at(0, Fault::Enospc);
    begin_to_fetch(&mut ensemble);
    begin_to_fetch(&mut ensemble);
    install(&mut ensemble);
}

#[test]
fn a_snapshot_that_the_leader_does_not_send_is_fetched_again() {
    let mut ensemble = with_an_offer();
    let (leader, _) = ensemble.servers[0].core.peers.clone().unwrap();
    leader.serve_snapshots(store_on(&SimDisk::new(1)));
    begin_to_fetch(&mut ensemble);
    begin_to_fetch(&mut ensemble);
    leader.serve_snapshots(ensemble.servers[0].core.store.clone());
    install(&mut ensemble);
}

#[test]
fn an_offer_counts_as_lost_when_the_link_is_full() {
    let mut ensemble = with_an_offer();
    let is_offered = |leader: &Server| leader.status().peers.iter().any(|peer| peer.in_snapshot);
    ensemble.until("the offer", |servers| is_offered(&servers[0]));
    // More than the third server accepts without running. A send that finds the link full closes it. That is
    // usually the second, but the link can drain while this thread is descheduled.
    let (leader, flood) = (&mut ensemble.servers[0], vec![Bytes::from(vec![0; 1 << 20]); 512]);
    for _ in 0..8 {
        leader.core.send(Some((node(3), Delivery::OrBreak, flood.clone())));
    }
    assert!(!is_offered(leader));
}
