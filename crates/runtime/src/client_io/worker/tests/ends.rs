//! How connections end, and the worker.

use super::*;

/// A worker that is told to stop while a write of its client waits for the log.
fn stopping() -> (Desk, Client) {
    let mut desk = Desk::new();
    let mut client = desk.with_session(arrival());
    client.ask(&[write()]);
    desk.settle();
    desk.handle.send(WorkerMessage::Stop);
    (desk, client)
}

#[test]
fn a_connection_that_cannot_be_served_is_closed_and_counts_no_more() {
    let spoilers: [fn(&mut Arrival, &mut Client); 3] = [
        // No poll takes a file.
        |arrival, _| arrival.stream = OwnedFd::from(std::fs::File::open("/dev/null").unwrap()).into(),
        |arrival, _| arrival.identities = vec![AuthId::new("x509", "x".repeat(READ_BYTES))],
        |_, client| client.send(&[ostler_platform::tls::FIRST_BYTE]),
    ];
    let mut desk = Desk::new();
    for spoil in spoilers {
        let (mut arrival, mut client) = arrival();
        spoil(&mut arrival, &mut client);
        let mut client = desk.admit((arrival, client));
        desk.settle();
        assert!(client.take().is_empty() && client.has_ended && desk.connections() == 0);
    }
}

#[test]
fn only_the_first_byte_of_a_connection_tells_of_tls() {
    let mut desk = Desk::new();
    let mut client = desk.admit(arrival());
    for byte in [0, 0, 0, ostler_platform::tls::FIRST_BYTE] {
        client.send(&[byte]);
        desk.settle();
    }
    assert_eq!(desk.connections(), 1);
}

#[test]
fn the_end_of_a_client_is_noticed_behind_its_last_bytes_and_a_word_is_answered_all_the_same() {
    for (sent, answer) in [("ru", 0), ("ruok", 4)] {
        for connection in both() {
            let mut desk = Desk::new();
            let mut client = desk.admit(connection);
            client.send(sent.as_bytes());
            client.end();
            if answer > 0 {
                desk.answer(answer);
            }
            assert_eq!((desk.pour(&mut client).len(), desk.connections()), (answer, 0), "{sent}");
        }
    }
}

#[test]
fn a_socket_that_fails_is_closed() {
    let mut desk = Desk::new();
    for connection in both() {
        let client = desk.answered(connection, 4);
        client.stream.shutdown(Shutdown::Read).unwrap();
        desk.settle();
        assert_eq!(desk.connections(), 0, "it cannot be written to");
    }
    for connection in both() {
        let (log, mut client) = (Log::start(), desk.with_session(connection));
        client.ask(&[read("/")]);
        desk.settle();
        // With bytes that it has not read, this is a reset.
        drop(client);
        desk.settle();
        assert_eq!((desk.connections(), log.count("socket error")), (0, 1), "{}", log.text());
    }
}

#[test]
fn a_client_whose_bytes_are_no_tls_any_more_is_told_so() {
    let mut desk = Desk::new();
    let mut client = desk.with_session(encrypted(|_| {}));
    let mut tls = client.tls.take().unwrap();
    client.send(&[0x17, 3, 3, 0, 20]);
    client.send(&[0; 20]);
    desk.settle();
    tls.read_tls(&mut &client.take()[..]).unwrap();
    assert!(tls.process_new_packets().is_err() && desk.connections() == 0);
}

#[test]
fn a_closed_session_is_answered_and_its_connection_stays_until_the_client_has_closed_it_too() {
    for connection in both() {
        let mut desk = Desk::new();
        let mut client = desk.with_session(connection);
        client.ask(&[Request::CloseSession]);
        desk.commit();
        assert!(client.replies() == [0] && client.has_ended);
        assert!(client.tls.as_mut().is_none_or(|tls| tls.process_new_packets().unwrap().peer_has_closed()));
        for _ in 0..2 {
            client.send(&[0; 2 * READ_BYTES]);
            desk.settle();
            assert_eq!(desk.connections(), 1);
        }
        client.end();
        desk.settle();
        assert_eq!(desk.connections(), 0);
    }
}

#[test]
fn a_client_has_only_so_long_to_take_its_last_bytes_and_to_close() {
    for (bytes, time) in [(4, LINGER_MS), (MUCH, LAST_OUTPUT_MS)] {
        for connection in both() {
            let mut desk = Desk::new();
            let mut client = desk.answered(connection, bytes);
            desk.settle();
            // Neither taking a part nor talking gains time.
            desk.now += time - 1;
            client.take();
            client.send(b"more");
            desk.settle();
            assert_eq!((desk.connections(), desk.worker.rest(desk.now)), (1, Duration::from_millis(1)));
            desk.pass(1);
            assert_eq!(desk.connections(), 0, "{bytes}");
        }
    }
}

#[test]
fn the_time_of_a_connection_that_has_ended_is_not_that_of_the_next_one_in_its_place() {
    let mut desk = Desk::new();
    let mut client = desk.answered(arrival(), MUCH);
    assert_eq!(desk.pour(&mut client).len(), MUCH);
    drop(client);
    desk.settle();
    let _next = desk.admit(arrival());
    desk.pass(LAST_OUTPUT_MS);
    assert_eq!((desk.connections(), desk.worker.sockets.len()), (1, 1));
}

#[test]
fn a_worker_that_stops_answers_what_is_under_way_takes_nobody_new_and_ends_with_its_last_connection() {
    let (mut desk, mut client) = stopping();
    let _late = desk.admit(arrival());
    assert!(matches!(desk.turn(), Next::Turn) && desk.connections() == 1);
    desk.commit();
    assert!(client.replies() == [0] && client.has_ended);
    let log_thread = desk.worker.log.sleeper();
    drop(client);
    assert!(matches!(desk.turn(), Next::End));
    log_thread.wait_until_woken();
}

#[test]
fn a_worker_that_stops_does_not_wait_for_ever_for_the_log() {
    let (mut desk, mut client) = stopping();
    for (ms, is_over) in [(0, false), (2 * LINGER_MS - 1, false), (1, true)] {
        desk.now += ms;
        assert_eq!(matches!(desk.turn(), Next::End), is_over);
    }
    assert!(client.replies().is_empty() && client.has_ended);
}

#[test]
fn a_worker_ends_when_its_core_or_its_handle_is_gone() {
    let mut desk = Desk::new();
    desk.worker.core = CoreSender::new().0;
    assert!(matches!(desk.turn(), Next::End));
    let Desk { mut worker, mut room, handle, .. } = Desk::new();
    drop(handle);
    assert!(matches!(worker.turn(&mut room, clock::now), Next::End));
}

#[test]
fn a_connection_that_asks_for_no_session_is_closed() {
    let mut desk = Desk::new();
    let mut client = desk.admit(arrival());
    desk.pass(TIMEOUT_MS.into());
    assert!(client.take().is_empty() && client.has_ended);
}

#[test]
fn what_a_client_has_sent_while_its_last_bytes_waited_does_not_hide_its_end() {
    let mut desk = Desk::new();
    let mut client = desk.answered(arrival(), MUCH);
    desk.settle();
    client.send(b"more");
    assert_eq!(desk.pour(&mut client).len(), MUCH);
    client.end();
    desk.settle();
    assert_eq!(desk.connections(), 0);
}
