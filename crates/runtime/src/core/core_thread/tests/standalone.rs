//! Tests of the event loop and the shutdown of a standalone server.

use ostler_storage::Fault;

use super::*;

/// Returns which of the server's workers were woken.
fn woken(server: &mut Server) -> [bool; 2] {
    server.polls.each_mut().map(|poll| {
        let mut events = mio::Events::with_capacity(1);
        poll.poll(&mut events, Some(Duration::ZERO)).unwrap();
        !events.is_empty()
    })
}

/// Returns a stopping server with a round that is not yet durable.
fn stopping() -> Server {
    let mut server = Server::serving();
    server.deliver(new_session());
    server.deliver(CoreEvent::Stop);
    server
}

#[test]
fn serving_is_signalled_once_and_only_after_the_start_is_durable() {
    let mut server = Server::alone();
    server.tick();
    assert!(server.serving.try_recv().is_err());
    server.settle();
    assert_eq!(server.serving.try_iter().count(), 1);
    assert!(server.core.status.lock().serving, "the status is published");
    assert_eq!(server.core.stats.counts().elections_started, 0, "a standalone server has no elections");
}

#[test]
fn an_inline_worker_handles_the_log_and_its_inbox_and_other_threads_are_woken() {
    let worker = |id| RunBy::Inline(Some(FrontendId(id)));
    for by in [RunBy::OwnThread, RunBy::Inline(None), worker(0), worker(1)] {
        let mut server = Server::serving();
        let log_thread = server.core.log.sleeper();
        server.enqueue(new_session());
        let asked = server.core.iterate(by);
        assert!(asked.has_rounds && !asked.has_inbox_work, "{by:?}");
        if matches!(by, RunBy::OwnThread | RunBy::Inline(None)) {
            log_thread.wait_until_woken();
        }
        assert!(!server.core.iterate(by).has_rounds);
        assert_eq!((server.sessions().len(), woken(&mut server)), (0, [false; 2]), "nothing is durable yet");

        server.write_log();
        let is_own = by == worker(0);
        assert_eq!(server.core.iterate(by).has_inbox_work, is_own, "{by:?}");
        assert_eq!((server.sessions().len(), woken(&mut server)), (1, [!is_own, false]), "{by:?}");
    }
}

#[test]
fn events_left_by_an_inline_run_do_not_wait_for_a_timer() {
    let mut server = Server::serving();
    let most = CoreSchedule::events(true);
    let (reply, replies) = sync_channel(3 * most);
    (0..3 * most).for_each(|_| server.enqueue(CoreEvent::Pulse(reply.clone())));
    server.core.iterate(RunBy::Inline(None));
    assert_eq!((replies.try_iter().count(), server.core.next_iteration()), (most, MonoTime::ZERO));
    let before = clock::now();
    server.core.iterate(RunBy::OwnThread);
    assert_eq!(replies.try_iter().count(), 2 * most);
    assert!(server.core.next_iteration() > before, "its thread may rest");
}

#[test]
fn session_deadlines_are_reported() {
    let mut server = Server::serving();
    server.enqueue(new_session());
    server.settle();
    let (reply, replies) = sync_channel(2);
    server.enqueue(CoreEvent::Deadlines(server.sessions(), reply));
    server.core.iterate(RunBy::OwnThread);
    let [(in_ms, session)] = replies.try_recv().unwrap()[..] else { panic!("there is one session") };
    assert_eq!([session], server.sessions()[..]);
    let timeout = Millis::from(TIMEOUT_MS);
    assert!((timeout / 2..=timeout * 4 / 3).contains(&in_ms), "{in_ms}");
}

#[test]
fn reports_follow_with_each_tick_and_a_reset_at_once() {
    let mut server = Server::serving();
    let commits = |server: &Server| server.core.status.lock().commits;
    let before = commits(&server);
    server.enqueue(new_session());
    server.settle();
    server.tick();
    assert_eq!(commits(&server), before + 1);
    server.deliver(CoreEvent::ResetProposals);
    assert_eq!(commits(&server), 0);
}

#[test]
fn a_stop_waits_until_the_log_is_durable() {
    assert!(!Server::serving().core.has_stopped(), "no stop was requested");
    let mut server = stopping();
    // The test may stall for longer than the shutdown timeout.
    server.core.stop_by = Some(MonoTime::MAX);
    assert!(!server.core.has_stopped());
    let (before, next) = (clock::now(), server.core.next_iteration());
    assert!(before < next && next <= clock::now() + Millis(1), "it rests, and looks again soon");
    server.settle();
    assert!(server.core.has_stopped());
}

#[test]
fn a_stop_does_not_wait_for_ever_for_a_disk_that_hangs() {
    let mut server = stopping();
    let before = clock::now();
    assert!(!server.core.has_stopped());
    let stop_by = server.core.stop_by.unwrap();
    assert!((before + STOP_MS..=clock::now() + STOP_MS).contains(&stop_by));
    server.core.stop_by = Some(before);
    assert!(server.core.has_stopped());
}

#[test]
fn a_stop_does_not_wait_for_space_on_a_full_disk() {
    let mut server = stopping();
    server.core.stop_by = Some(MonoTime::MAX);
    server.log_disk.fail_from(0, Fault::Enospc);
    let (log_writer, (ends, ended)) = (server.log_writer.take().unwrap(), channel());
    std::thread::spawn(move || {
        log_writer.run();
        ends.send(())
    });
    ended.recv_timeout(TEST_TIMEOUT).unwrap();
    server.core.iterate(RunBy::OwnThread);
    assert!(server.core.has_stopped() && server.sessions().is_empty());
}

#[test]
fn an_empty_server_gets_the_place_of_a_member_only_if_it_is_trusted() {
    for is_trusted in [true, false] {
        let member = |node, line| Member { node, spec: ServerSpec::parse(line).unwrap() };
        let members =
            [(1.into(), member(Some(node(1)), "a:1:9")), (2.into(), member(None, "b:1:9:observer"))];
        let state = ostler_node::initial_state(members.into(), 7, 1);
        let mut server = Server::new(1, state, vec![node(1)], CoreSender::new(), None);
        server.enqueue(CoreEvent::Peer(PeerEvent::Heard { hello: hello(2, ""), standing: None, is_trusted }));
        server.settle();
        assert_eq!(server.status().membership.learners, Vec::from_iter(is_trusted.then(|| node(2))));
    }
}

#[test]
fn news_and_the_end_of_a_session_are_logged_once() {
    let (log, mut server) = (Log::start(), Server::serving());
    server.enqueue(new_session());
    server.settle();
    server.enqueue(CoreEvent::Frontend(end(server.sessions()[0], EndCause::Killed)));
    server.settle();
    server.core.handle_news(CoreNotice::PeerDiverged { node: node(2), index: LogIndex(1) });
    assert_eq!(["session ended", "another server differs"].map(|line| log.count(line)), [1, 1]);
    assert_eq!(server.core.stats.counts().differences, 1);
}

#[test]
fn propagation_is_measured_once_when_an_entry_is_applied() {
    let mut server = Server::serving();
    let measured = |server: &Server| server.core.stats.propagation.distribution().count;
    let before = measured(&server);
    // The next entry may have the same timestamp.
    server.core.newest_ms = 0;
    server.deliver(new_session());
    assert_eq!(measured(&server), before);
    server.settle();
    server.core.record_propagation();
    assert_eq!(measured(&server), before + 1);
}
