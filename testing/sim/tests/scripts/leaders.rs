//! Failures of the leader and of disks: `docs/reference/ensemble.md`, "Stops and failures, as clients see them".

use super::*;

const TIMEOUT: Duration = seconds(4);

#[test]
fn a_leader_that_is_paused_for_longer_than_the_session_timeout_costs_no_session() {
    run(3, |run| {
        let (leader, followers) = (run.leader(), run.followers());
        let (moving, staying) = (run.open(&[leader], TIMEOUT), run.open(&followers, TIMEOUT));
        run.redirect(moving, &followers);
        run.pause(leader, TIMEOUT * 5 / 4);
        let latency = run.write(staying);
        assert!((millis(350)..=millis(900)).contains(&latency), "{latency:?}");
        run.wait(3 * TIMEOUT);
        assert_eq!([moving, staying].map(|session| run.reconnects(session)), [1, 0]);
        run.write(moving);
    });
}

#[test]
fn a_resume_that_an_election_can_lose_is_not_answered() {
    let timeout = seconds(15);
    run(3, |run| {
        let (leader, [stalled, unaware]) = (run.leader(), run.followers().try_into().unwrap());
        let [session, other] = [(); 2].map(|()| run.open(&[leader], timeout));
        run.disconnect(session, millis(13_600));
        run.wait(millis(13_500));
        run.slow_disk(stalled, seconds(5), millis(500));
        run.isolate(unaware, seconds(1));
        // The write in progress may survive the crash, so it must not be the attach.
        run.start_write(other);
        run.wait(millis(900));
        assert!(!run.is_connected(session));
        run.isolate(leader, timeout);
        run.kill(stalled);
        run.start(stalled);
        run.redirect(session, &[stalled, unaware]);
        run.time_until("the resume", |run| run.is_connected(session));
        assert_eq!(run.reconnects(session), 1);
    });
}

/// Freezes the leader, and returns the time until another is elected.
fn failover(run: &mut Script) -> Duration {
    let (leader, elected) = (run.leader(), run.led_since());
    run.pause(leader, seconds(11));
    let took = run.time_until("an election", |run| run.led_since() > elected);
    run.wait(seconds(12) - took);
    took
}

#[test]
fn each_silent_leader_doubles_the_wait_for_the_next_until_one_has_lasted() {
    let timeout = seconds(30);
    run(3, |run| {
        run.open(&run.servers(), timeout);
        for longest in [800, 1_600, 3_200, 6_400, 9_600, 9_600].map(millis) {
            let took = failover(run);
            assert!((longest - millis(500)..longest + millis(250)).contains(&took), "{took:?}");
        }
        run.wait(2 * timeout + seconds(1));
        assert!(failover(run) < millis(900));
    });
}

#[test]
fn sessions_that_have_ended_or_opened_since_the_election_do_not_prolong_the_backoff() {
    run(3, |run| {
        let long = run.open(&run.servers(), seconds(30));
        run.open(&run.servers(), TIMEOUT);
        failover(run);
        run.open(&run.servers(), seconds(30));
        run.freeze(long, seconds(600));
        run.time_until_expiry(long);
        assert!(failover(run) < millis(900));
    });
}

#[test]
fn an_outage_that_the_leader_survives_during_a_backoff_costs_no_session() {
    run(3, |run| {
        run.open(&run.servers(), seconds(30));
        (0..4).for_each(|_| _ = failover(run));
        let sessions: Vec<_> = run.servers().into_iter().map(|server| run.open(&[server], TIMEOUT)).collect();
        let before = (run.led_since(), run.marks("stalls credited"));
        run.isolate(run.leader(), 2 * TIMEOUT);
        run.wait(4 * TIMEOUT);
        assert_eq!(
            (run.led_since(), run.marks("stalls credited")),
            before,
            "an election, or a warning of a stall"
        );
        assert!(sessions.iter().all(|&session| run.is_connected(session)));
    });
}

#[test]
fn a_follower_that_is_cut_off_during_a_backoff_drops_its_client_before_the_expiry() {
    run(3, |run| {
        run.open(&run.servers(), seconds(30));
        (0..4).for_each(|_| _ = failover(run));
        let follower = run.followers()[0];
        let session = run.open(&[follower], TIMEOUT);
        run.isolate(follower, 5 * TIMEOUT);
        let served = run.time_until("a disconnect", |run| !run.is_connected(session));
        assert!(served < TIMEOUT && run.is_alive(session), "{served:?}");
        run.time_until_expiry(session);
    });
}

#[test]
fn an_exit_of_the_leader_neither_starts_a_backoff_nor_waits_for_one() {
    let exit = |run: &mut Script| {
        let (leader, elected) = (run.leader(), run.led_since());
        run.kill(leader);
        let took = run.time_until("an election", |run| run.led_since() > elected);
        assert!(took < millis(200), "{took:?}");
        run.start(leader);
        run.wait(seconds(3));
    };
    run(3, |run| {
        run.open(&run.servers(), seconds(30));
        exit(run);
        assert!(failover(run) < millis(900));
        exit(run);
    });
}

#[test]
fn a_short_silence_on_slow_disks_causes_no_election_and_no_disconnect() {
    let faults: [fn(&mut Script); 2] = [
        |run| run.pause(run.leader(), seconds(2)),
        |run| run.servers().into_iter().for_each(|server| run.isolate(server, seconds(2))),
    ];
    for fault in faults {
        run(3, |run| {
            let sessions: Vec<_> =
                run.servers().into_iter().map(|server| run.open(&[server], seconds(9))).collect();
            let elected = run.led_since();
            run.servers().into_iter().for_each(|server| run.slow_disk(server, seconds(2), seconds(20)));
            fault(run);
            run.wait(seconds(20));
            assert_eq!(run.led_since(), elected);
            assert!(
                sessions.iter().all(|&session| run.is_connected(session) && run.reconnects(session) == 0)
            );
        });
    }
}

#[test]
fn a_slow_disk_delays_no_write() {
    for is_leader in [false, true] {
        run(3, |run| {
            let server = if is_leader { run.leader() } else { run.followers()[0] };
            let sessions: Vec<_> =
                run.servers().into_iter().map(|server| run.open(&[server], TIMEOUT)).collect();
            run.slow_disk(server, seconds(2), seconds(30));
            for _ in 0..30 {
                for &session in &sessions {
                    let latency = run.write(session);
                    assert!(latency <= millis(150), "{latency:?}");
                }
                run.wait(millis(900));
            }
            assert!(sessions.iter().all(|&session| run.reconnects(session) == 0));
        });
    }
}

#[test]
fn a_leader_hands_over_when_a_write_to_its_disk_takes_too_long() {
    run(3, |run| {
        let leader = run.leader();
        let session = run.open(&[leader], TIMEOUT);
        run.slow_disk(leader, seconds(20), seconds(1));
        run.write(session);
        let led = run.time_until("another leader", |run| run.elected().is_some_and(|it| it != leader));
        assert!(led.abs_diff(millis(6_400)) < millis(300), "{led:?}");
        assert_eq!((run.marks("stuck disks of leaders"), run.reconnects(session)), (1, 0));
    });
}

#[test]
fn a_client_keeps_its_session_while_its_resumes_wait_for_a_slow_disk() {
    let (timeout, fault) = (seconds(6), seconds(25));
    for (servers, is_leader_slow, is_leader_target) in
        [3, 5].into_iter().flat_map(|servers| (0..4).map(move |case| (servers, case & 1 > 0, case & 2 > 0)))
    {
        run(servers, |run| {
            let (leader, followers) = (run.leader(), run.followers());
            let (lost, left) = followers.split_at(followers.len() / 2);
            let moving = run.open(&[lost[0]], timeout);
            run.redirect(moving, &[if is_leader_target { leader } else { left[0] }]);
            // A client waits a third of its timeout for a handshake.
            run.slow_disk(if is_leader_slow { leader } else { left[0] }, timeout / 2, fault);
            lost.iter().for_each(|&server| run.kill(server));
            run.time_until("the disconnect", |run| !run.is_connected(moving));
            let resumed = run.time_until("the resume", |run| run.is_connected(moving));
            assert!(resumed < fault + timeout, "{resumed:?}");
            run.write(moving);
            lost.iter().for_each(|&server| run.start(server));
        });
    }
}
