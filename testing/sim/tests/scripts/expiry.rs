//! When sessions expire: `docs/reference/semantics.md`, "Sessions".

use super::*;

const TIMEOUT: Duration = seconds(6);
/// Time for a report to the leader, a tick and a commit.
const SLACK: Duration = millis(400);

#[test]
fn a_silent_session_expires_after_its_timeout() {
    for servers in [1, 3] {
        run(servers, |run| {
            for server in run.servers() {
                let [frozen, gone, healthy] = [(); 3].map(|()| run.open(&[server], TIMEOUT));
                for session in [frozen, gone] {
                    run.start_write(session);
                }
                run.wait(POLL);
                run.freeze(frozen, 2 * TIMEOUT);
                run.disconnect(gone, 2 * TIMEOUT);
                run.wait(TIMEOUT - 3 * POLL);
                assert!(run.is_alive(frozen) && run.is_alive(gone));
                run.wait(SLACK);
                assert!(!run.is_alive(frozen) && !run.is_alive(gone));
                assert!(run.is_connected(healthy) && run.reconnects(healthy) == 0);
            }
        });
    }
}

#[test]
fn a_client_that_returns_just_in_time_keeps_its_session() {
    run(3, |run| {
        let session = run.open(&run.servers(), TIMEOUT);
        for _ in 0..5 {
            run.write(session);
            run.disconnect(session, TIMEOUT - SLACK);
            run.time_until("the connection", |run| run.is_connected(session));
        }
        assert_eq!(run.reconnects(session), 5);
    });
}

#[test]
fn a_client_that_wakes_while_its_expiry_waits_for_the_disk_gets_no_reply() {
    for servers in [1, 3] {
        run(servers, |run| {
            let session = run.open(&[0], TIMEOUT);
            run.freeze(session, TIMEOUT + 2 * SLACK);
            run.servers().into_iter().for_each(|server| run.slow_disk(server, seconds(3), 2 * TIMEOUT));
            run.wait(TIMEOUT + SLACK);
            run.ping(session);
            run.wait(2 * SLACK);
            assert!(run.is_alive(session));
            run.time_until_expiry(session);
            assert_eq!(run.closed_for("TimedOut"), 1);
        });
    }
}

#[test]
fn a_pause_of_all_servers_expires_no_waiting_session() {
    let pause = TIMEOUT * 5 / 2;
    for servers in [1, 3] {
        run(servers, |run| {
            let sessions: Vec<_> = (0..20).map(|_| run.open(&run.servers(), TIMEOUT)).collect();
            for _ in 0..2 {
                let stalls = run.marks("stalls credited");
                run.servers().into_iter().for_each(|server| run.pause(server, pause));
                // Half of the clients wait on their connections, and half return afterwards.
                for &session in &sessions[..10] {
                    run.start_write(session);
                    run.freeze(session, pause);
                }
                sessions[10..].iter().for_each(|&session| run.disconnect(session, pause));
                run.wait(pause + 2 * TIMEOUT);
                assert!(sessions.iter().all(|&session| run.is_alive(session) && run.is_connected(session)));
                assert!(run.marks("stalls credited") > stalls);
            }
        });
    }
}

#[test]
fn no_session_expires_without_a_quorum() {
    for outage in [3 * TIMEOUT, 30 * TIMEOUT] {
        run(3, |run| {
            let session = run.open(&[0], TIMEOUT);
            run.kill(1);
            run.kill(2);
            run.start_write(session);
            let served = run.time_until("the close", |run| !run.is_connected(session));
            assert!(served < TIMEOUT * 2 / 3, "{served:?}");
            run.wait(outage);
            assert!(!run.is_connected(session));
            run.start(1);
            run.time_until("the connection", |run| run.is_connected(session));
            run.write(session);
        });
    }
}

#[test]
fn after_a_restart_a_session_has_its_whole_timeout_again() {
    for servers in [1, 3] {
        run(servers, |run| {
            let session = run.open(&[0], TIMEOUT);
            run.freeze(session, 5 * TIMEOUT);
            run.servers().into_iter().for_each(|server| run.kill(server));
            run.wait(2 * TIMEOUT);
            run.servers().into_iter().for_each(|server| run.start(server));
            let election = run.time_until("a leader", |run| run.elected().is_some());
            let lasted = run.time_until_expiry(session);
            assert!(
                election + lasted >= TIMEOUT && lasted < TIMEOUT * 4 / 3 + SLACK,
                "{election:?}, {lasted:?}"
            );
        });
    }
}

#[test]
fn repeated_short_pauses_do_not_keep_a_dead_session() {
    let (timeout, period, pause) = (seconds(10), seconds(10), millis(1_500));
    let faults: [fn(&mut Script, Duration); 3] = [
        |run, pause| run.pause(run.leader(), pause),
        |run, pause| run.isolate(run.leader(), pause),
        |run, pause| run.servers().into_iter().for_each(|server| run.isolate(server, pause)),
    ];
    for fault in faults {
        run(3, |run| {
            let [dead, live] = [(); 2].map(|()| run.open(&run.servers(), timeout));
            run.disconnect(dead, 5 * timeout);
            run.wait(timeout - SLACK);
            for _ in 0..4 {
                fault(run, pause);
                run.wait(period);
            }
            assert!(!run.is_alive(dead) && run.is_alive(live));
        });
    }
}

#[test]
fn an_isolated_server_stops_serving_before_its_sessions_expire() {
    run(3, |run| {
        let server = run.followers()[0];
        let session = run.open(&[server], TIMEOUT);
        run.isolate(server, 3 * TIMEOUT);
        let connected = run.time_until("the close", |run| !run.is_connected(session));
        let lasted = connected + run.time_until_expiry(session);
        assert!(connected.abs_diff(TIMEOUT * 2 / 3) < SLACK, "{connected:?}");
        assert!(lasted.abs_diff(TIMEOUT * 4 / 3) < SLACK, "{lasted:?}");
    });
}

#[test]
fn the_alarm_of_a_mass_expiry_precedes_the_expiry() {
    run(3, |run| {
        let sessions: Vec<_> = (0..110).map(|_| run.open(&run.servers(), TIMEOUT)).collect();
        let silence = |run: &mut Script, count: usize, length: Duration| {
            for &session in &sessions[..count] {
                run.start_write(session);
                run.freeze(session, length);
            }
        };
        silence(run, 99, TIMEOUT * 9 / 10);
        run.wait(2 * TIMEOUT);
        assert_eq!(run.marks("alarms of mass expiry"), 0, "fewer than 100 sessions were silent");

        silence(run, 100, 2 * TIMEOUT);
        let silent = run.time_until("the alarm", |run| run.marks("alarms of mass expiry") > 0);
        assert!(silent >= TIMEOUT * 2 / 3, "{silent:?}");
        assert!(sessions.iter().all(|&session| run.is_alive(session)));
    });
}
