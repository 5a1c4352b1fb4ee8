//! Which thread does what: the log, the core's turns, and new connections.

use super::*;

/// A worker whose only client has been busy, and has just sent these requests.
fn asked(requests: &[Request<'_>]) -> (Desk, Client) {
    asked_over(arrival(), requests)
}

fn asked_over(connection: (Arrival, Client), requests: &[Request<'_>]) -> (Desk, Client) {
    let mut desk = Desk::new();
    let mut client = desk.with_session(connection);
    for _ in 0..3 {
        client.ask(&[read("/")]);
        desk.turn();
    }
    client.take();
    client.ask(requests);
    (desk, client)
}

#[test]
fn a_worker_writes_the_log_itself_only_for_a_client_that_is_alone_and_only_on_a_quick_disk() {
    for (is_alone, is_quick) in [(true, true), (true, false), (false, true)] {
        let (mut desk, _client) = asked_over(encrypted(|_| {}), &[write()]);
        if !is_alone {
            desk.worker.readers.note(ConnId(9));
        }
        desk.worker.log.set_quick(is_quick);
        let log_thread = desk.worker.log.sleeper();
        let writes = matches!(desk.turn(), Next::Write);
        assert_eq!(writes, is_alone && is_quick);
        if !writes {
            log_thread.wait_until_woken();
        }
        desk.now += 1_000;
        assert!(matches!(desk.turn(), Next::Turn), "a report is nothing to write");
    }
}

#[test]
fn many_writes_at_once_are_left_to_the_cores_own_thread() {
    for (count, is_left) in [(BULK, false), (BULK + 1, true)] {
        let (mut desk, _client) = asked(&vec![write(); count]);
        desk.worker.log.set_quick(true);
        let core_thread = desk.worker.core.sleeper();
        assert_eq!(matches!(desk.turn(), Next::Turn), is_left);
        if is_left {
            core_thread.wait_until_woken();
        }
    }
}

#[test]
fn a_worker_does_not_rest_on_mail_of_which_nobody_else_tells_it() {
    for writes_itself in [true, false] {
        let (mut desk, mut client) = asked(&[write()]);
        desk.turn();
        if writes_itself {
            desk.worker = thread::write(desk.worker, &StandIn::new(1)).unwrap();
        } else {
            desk.worker.log.begin().unwrap().write();
            desk.now += 1_000;
            desk.turn();
        }
        assert!(!desk.worker.is_idle());
        desk.turn();
        assert!(client.replies() == [0] && desk.worker.is_idle());
    }
}

#[test]
fn a_worker_that_has_written_leaves_the_next_round_to_the_logs_thread() {
    let (mut desk, _client) = asked(&[write()]);
    desk.turn();
    desk.worker.core.put(crate::core::core_thread::tests::new_session()).unwrap();
    let log_thread = desk.worker.log.sleeper();
    thread::write(desk.worker, &StandIn::new(1)).unwrap();
    log_thread.wait_until_woken();
}

#[test]
fn who_stands_by_goes_on_with_a_worker_that_is_left_even_if_he_has_fallen_asleep() {
    let (stand_in, (found, finds)) = (Arc::new(StandIn::new(2)), channel());
    stand_in.leave(Desk::new().worker);
    let worker = stand_in.take_back().unwrap();
    let place = stand_in.clone();
    std::thread::spawn(move || (0..2).try_for_each(|_| found.send(place.wait().is_some())));
    stand_in.ended();
    stand_in.wait_until_asleep();
    stand_in.leave(worker);
    assert_eq!(finds.recv_timeout(FAILED), Ok(true));
    assert!(stand_in.take_back().is_none());
    stand_in.wait_until_asleep();
    stand_in.dismiss();
    assert_eq!(finds.recv_timeout(FAILED), Ok(false));
}

#[test]
fn a_connection_goes_to_the_worker_that_has_fewest_and_among_equals_to_the_next() {
    let mut desks = [(); 3].map(|()| Desk::new());
    let mut dealer = Dealer::new(desks.iter().map(|desk| desk.handle.clone()).collect());
    let mut deal = |desks: &mut [Desk; 3]| {
        let (arrival, client) = arrival();
        dealer.give(arrival);
        dealer.wake();
        let woken: Vec<_> = (0..3).filter(|&at| desks[at].is_woken()).collect();
        (woken, client)
    };
    for at in [0, 1, 2, 0] {
        assert_eq!(deal(&mut desks).0, [at]);
        // Its client has gone.
        (0..2).for_each(|_| desks[at].settle());
    }
    let _stays = desks[1].admit(arrival());
    assert_eq!(deal(&mut desks).0, [2]);
}

#[test]
fn an_io_thread_goes_on_with_a_worker_that_was_left_long_ago_and_all_end_with_the_last_worker() {
    let (Desk { worker, handle, .. }, stand_in) = (Desk::new(), Arc::new(StandIn::new(1)));
    let ((ends, ended), (reply, replies)) = (channel(), sync_channel(1));
    stand_in.leave(worker);
    std::thread::sleep(Duration::from_millis(3));
    for (stand_in, ends) in [(); 2].map(|()| (stand_in.clone(), ends.clone())) {
        std::thread::spawn(move || {
            serve(None, &stand_in);
            ends.send(())
        });
    }
    handle.send(WorkerMessage::Pulse(reply));
    replies.recv_timeout(FAILED).unwrap();
    stand_in.wait_until_asleep();
    handle.send(WorkerMessage::Stop);
    (0..2).for_each(|_| ended.recv_timeout(FAILED).unwrap());
}
