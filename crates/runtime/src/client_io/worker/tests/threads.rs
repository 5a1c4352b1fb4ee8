//! Tests of which thread writes the log, runs the core and receives new connections.

use super::*;

/// A worker whose only client has been busy, and has just sent these requests.
fn asked(requests: &[Request<'_>]) -> (Fixture, Client) {
    asked_over(arrival(), requests)
}

fn asked_over(connection: (AcceptedConnection, Client), requests: &[Request<'_>]) -> (Fixture, Client) {
    let mut fixture = Fixture::new();
    let mut client = fixture.with_session(connection);
    for _ in 0..3 {
        client.ask(&[read("/")]);
        fixture.iterate();
    }
    client.take();
    client.ask(requests);
    (fixture, client)
}

#[test]
fn a_worker_writes_inline_only_for_a_sole_client_on_a_fast_disk() {
    for (is_sole_client, is_fast) in [(true, true), (true, false), (false, true)] {
        let (mut fixture, _client) = asked_over(encrypted(|_| {}), &[write()]);
        if !is_sole_client {
            fixture.worker.sole_client.note(ConnId(9));
        }
        fixture.worker.log.set_fast(is_fast);
        let log_thread = fixture.worker.log.sleeper();
        let writes = matches!(fixture.iterate(), Next::Write);
        assert_eq!(writes, is_sole_client && is_fast);
        if !writes {
            log_thread.wait_until_woken();
        }
        fixture.now += Millis(1_000);
        assert!(matches!(fixture.iterate(), Next::Continue), "a report is nothing to write");
    }
}

#[test]
fn many_writes_at_once_are_left_to_the_cores_own_thread() {
    for (count, is_left) in [(BULK_WRITES, false), (BULK_WRITES + 1, true)] {
        let (mut fixture, _client) = asked(&vec![write(); count]);
        fixture.worker.log.set_fast(true);
        let core_thread = fixture.worker.core.sleeper();
        assert_eq!(matches!(fixture.iterate(), Next::Continue), is_left);
        if is_left {
            core_thread.wait_until_woken();
        }
    }
}

#[test]
fn a_worker_does_not_block_with_inbox_work_that_has_no_wake_up() {
    for writes_itself in [true, false] {
        let (mut fixture, mut client) = asked(&[write()]);
        fixture.iterate();
        if writes_itself {
            fixture.worker = thread::write(fixture.worker, &StandbySlot::new(1)).unwrap();
        } else {
            fixture.worker.log.begin().unwrap().write();
            fixture.now += Millis(1_000);
            fixture.iterate();
        }
        assert!(!fixture.worker.is_idle());
        fixture.iterate();
        assert!(client.replies() == [0] && fixture.worker.is_idle());
    }
}

#[test]
fn a_worker_that_has_written_leaves_the_next_round_to_the_logs_thread() {
    let (mut fixture, _client) = asked(&[write()]);
    fixture.iterate();
    fixture.worker.core.enqueue(crate::core::core_thread::tests::new_session()).unwrap();
    let log_thread = fixture.worker.log.sleeper();
    thread::write(fixture.worker, &StandbySlot::new(1)).unwrap();
    log_thread.wait_until_woken();
}

#[test]
fn a_sleeping_standby_takes_over_a_parked_worker() {
    let (standby, (found, finds)) = (Arc::new(StandbySlot::new(2)), channel());
    standby.leave(Fixture::new().worker);
    let worker = standby.take_back().unwrap();
    let slot = standby.clone();
    std::thread::spawn(move || (0..2).try_for_each(|_| found.send(slot.wait().is_some())));
    standby.ended();
    standby.wait_until_asleep();
    standby.leave(worker);
    assert_eq!(finds.recv_timeout(TEST_TIMEOUT), Ok(true));
    assert!(standby.take_back().is_none());
    standby.wait_until_asleep();
    standby.dismiss();
    assert_eq!(finds.recv_timeout(TEST_TIMEOUT), Ok(false));
}

#[test]
fn a_connection_goes_to_the_worker_that_has_fewest_and_among_equals_to_the_next() {
    let mut fixtures = [(); 3].map(|()| Fixture::new());
    let mut dispatcher =
        ConnectionDispatcher::new(fixtures.iter().map(|fixture| fixture.handle.clone()).collect());
    let mut deal = |fixtures: &mut [Fixture; 3]| {
        let (arrival, client) = arrival();
        dispatcher.give(arrival);
        dispatcher.wake();
        let woken: Vec<_> = (0..3).filter(|&at| fixtures[at].is_woken()).collect();
        (woken, client)
    };
    for at in [0, 1, 2, 0] {
        assert_eq!(deal(&mut fixtures).0, [at]);
        // The client has disconnected.
        (0..2).for_each(|_| fixtures[at].settle());
    }
    let _stays = fixtures[1].admit(arrival());
    assert_eq!(deal(&mut fixtures).0, [2]);
}

#[test]
fn an_io_thread_takes_over_a_parked_worker_and_all_exit_with_the_last_worker() {
    let (Fixture { worker, handle, .. }, standby) = (Fixture::new(), Arc::new(StandbySlot::new(1)));
    let ((ends, ended), (reply, replies)) = (channel(), sync_channel(1));
    standby.leave(worker);
    std::thread::sleep(Duration::from_millis(3));
    for (standby, ends) in [(); 2].map(|()| (standby.clone(), ends.clone())) {
        std::thread::spawn(move || {
            serve(None, &standby);
            ends.send(())
        });
    }
    handle.send(WorkerMessage::Pulse(reply));
    replies.recv_timeout(TEST_TIMEOUT).unwrap();
    standby.wait_until_asleep();
    handle.send(WorkerMessage::Stop);
    (0..2).for_each(|_| ended.recv_timeout(TEST_TIMEOUT).unwrap());
}
