use super::*;

const S: SessionId = SessionId(7);
const ME: Slot = Slot(1);
const OTHER: Slot = Slot(2);

/// A long-established leader with one 1 s session on `server`, last heard at 10,000.
fn expiry(server: Slot) -> Expiry {
    let mut expiry = experienced(&ExpirySettings::default(), server);
    expiry.add(S, Generation(1), 1_000, server, MonoTime(10_000));
    expiry
}

/// A long-established leader at time 10,000, with a report from `server`.
fn experienced(settings: &ExpirySettings, server: Slot) -> Expiry {
    let mut expiry = Expiry::new(ME, settings, Leases::default(), MonoTime::ZERO);
    expiry.stalls.expect_at(MonoTime(9_950));
    expiry.reported(server, MonoTime(9_500), MonoTime(9_500));
    expiry.reported(server, MonoTime(9_950), MonoTime(9_950));
    expiry
}

/// Runs one iteration of a healthy leader. Returns the sessions whose expiry was proposed.
fn turn(expiry: &mut Expiry, now: MonoTime) -> Vec<SessionId> {
    expiry.reported(ME, now, now);
    expiry.observe(now);
    expiry.confirmed(now);
    let is_ending = |expiry: &Expiry| -> Vec<SessionId> {
        let ending = expiry.sessions.iter().filter(|(_, liveness)| liveness.ending);
        ending.map(|(&session, _)| session).collect()
    };
    let before = is_ending(expiry);
    let mut out = CommandBuffer::default();
    expiry.propose_due(now, 0, None, &mut out);
    let new: Vec<_> = is_ending(expiry).into_iter().filter(|session| !before.contains(session)).collect();
    assert_eq!(out.is_empty(), new.is_empty());
    new
}

/// Runs the loop every 50 ms through `until`; returns when the session's end was proposed.
fn run(expiry: &mut Expiry, from: MonoTime, until: MonoTime, reports: Option<Slot>) -> Option<MonoTime> {
    for now in (from.get()..=until.get()).step_by(50).map(MonoTime) {
        if let Some(server) = reports {
            expiry.reported(server, now, now);
        }
        expiry.observe(now);
        expiry.confirmed(now);
        let mut out = CommandBuffer::default();
        expiry.propose_due(now, 0, None, &mut out);
        if !out.is_empty() {
            return Some(now);
        }
    }
    None
}

#[test]
fn a_silent_session_ends_after_its_timeout_and_not_before() {
    for server in [ME, OTHER] {
        assert_eq!(
            run(&mut expiry(server), MonoTime(10_000), MonoTime(20_000), Some(server)),
            Some(MonoTime(11_000))
        );
    }
}

#[test]
fn a_session_that_waits_for_a_report_does_not_keep_the_leader_busy() {
    let mut expiry = expiry(OTHER);
    for now in (10_000..=11_000).step_by(50) {
        expiry.reported(OTHER, MonoTime(10_000), MonoTime(now));
        assert_eq!(turn(&mut expiry, MonoTime(now)), []);
    }
    assert_eq!(expiry.next_deadline(), Some(MonoTime(11_000) + STALL_MS));
}

#[test]
fn a_touch_moves_the_deadline() {
    let mut expiry = expiry(ME);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_900), Some(ME)), None);
    expiry.touch(S, MonoTime(10_890));
    assert_eq!(run(&mut expiry, MonoTime(10_950), MonoTime(20_000), Some(ME)), Some(MonoTime(11_900)));
}

#[test]
fn a_session_is_checked_at_two_thirds_of_its_timeout_and_at_its_deadline() {
    let mut expiry = expiry(ME);
    let mut seen = Vec::new();
    for now in (10_000..11_500).step_by(50) {
        seen.push((expiry.next_deadline(), expiry.status().about_to_expire));
        expiry.touch(S, MonoTime(now.min(10_500)));
        turn(&mut expiry, MonoTime(now));
    }
    seen.dedup();
    assert_eq!(seen, [(10_667, 0), (11_167, 0), (11_500, 1)].map(|(at, late)| (Some(MonoTime(at)), late)));
}

#[test]
fn silence_counts_only_as_far_as_the_server_has_listened() {
    let mut expiry = expiry(OTHER);
    for now in (10_000..=11_500).step_by(50) {
        // The server reports, but has not polled its sockets.
        expiry.reported(OTHER, MonoTime(10_500), MonoTime(now));
        assert_eq!(run(&mut expiry, MonoTime(now), MonoTime(now), None), None);
    }
    // The server now polls its sockets. The activity that it finds is counted first.
    expiry.touch(S, MonoTime(10_990));
    assert_eq!(run(&mut expiry, MonoTime(11_550), MonoTime(20_000), Some(OTHER)), Some(MonoTime(12_000)));
}

#[test]
fn interrupted_reports_add_a_third() {
    assert_eq!(run(&mut expiry(OTHER), MonoTime(10_000), MonoTime(20_000), None), Some(MonoTime(11_350)));
    let mut expiry = expiry(OTHER);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_700), None), None);
    // The server is back, but its touches since then may have been lost.
    assert_eq!(run(&mut expiry, MonoTime(10_750), MonoTime(20_000), Some(OTHER)), Some(MonoTime(11_350)));
}

#[test]
fn a_server_out_of_touch_may_have_served_its_clients_until_its_last_report_and_a_lease() {
    let mut expiry = expiry(OTHER);
    // The server pauses for a while, and then reports no touches. Its clients may have been waiting for it.
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_900), Some(OTHER)), None);
    assert_eq!(
        run(&mut expiry, MonoTime(10_950), MonoTime(20_000), None),
        Some(MonoTime(12_250)),
        "a timeout and a third after 10,900"
    );
}

#[test]
fn a_server_that_has_never_reported_may_have_heard_its_clients() {
    let mut expiry = experienced(&ExpirySettings::default(), ME);
    expiry.add(S, Generation(1), 1_000, OTHER, MonoTime(10_000));
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(20_000), None), Some(MonoTime(11_350)));
}

#[test]
fn a_leader_stall_does_not_count_as_missed_reports() {
    let mut expiry = expiry(OTHER);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_500), Some(OTHER)), None);
    // The clients' heartbeats of these 700 ms are still unread in its sockets.
    expiry.observe(MonoTime(11_200));
    assert_eq!(
        run(&mut expiry, MonoTime(11_250), MonoTime(20_000), Some(OTHER)),
        Some(MonoTime(11_700)),
        "no third is granted for them"
    );
}

#[test]
fn a_server_lost_during_a_leader_stall_counts_as_lost_from_its_end() {
    let mut expiry = expiry(OTHER);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_500), Some(OTHER)), None);
    assert_eq!(
        run(&mut expiry, MonoTime(10_900), MonoTime(20_000), None),
        Some(MonoTime(12_250)),
        "a timeout and a third after 10,900"
    );
}

#[test]
fn a_leader_stall_is_credited_once_to_the_session_of_a_server_that_restarts() {
    // The stall is from 10,200 to 10,900, and the restart before or after it.
    for (restart, end) in [(10_200, 11_900), (10_950, 11_950)] {
        let mut expiry = expiry(OTHER);
        expiry.numbered(OTHER, 100, MonoTime(10_000));
        for now in (10_000..=10_200).step_by(50).chain([10_900, 10_950]).map(MonoTime) {
            expiry.observe(now);
            if now == MonoTime(restart) {
                expiry.numbered(OTHER, 1 << 40, now);
            }
            expiry.reported(OTHER, now, now);
        }
        assert_eq!(run(&mut expiry, MonoTime(11_000), MonoTime(20_000), Some(OTHER)), Some(MonoTime(end)));
    }
}

#[test]
fn a_link_that_was_broken_counts_as_an_interruption_however_short() {
    let mut expiry = expiry(OTHER);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_200), Some(OTHER)), None);
    // The server has died and is back. Touches that it had not reported are lost.
    expiry.interrupted(OTHER, MonoTime(10_210));
    assert_eq!(run(&mut expiry, MonoTime(10_250), MonoTime(20_000), Some(OTHER)), Some(MonoTime(11_350)));
}

/// Sends a report with a clock every 100 ms, each delayed by `delay(number)`. The session is active in the first ten.
/// Returns the silence that the reports cover when its expiry is proposed.
fn silence_at_end(delay: impl Fn(u64) -> u64) -> u64 {
    let mut expiry = expiry(OTHER);
    let sent_at = |number: u64| 10_000 + number * 100;
    let (mut number, mut last_touch) = (0, 10_000);
    for now in 10_000..20_000 {
        while sent_at(number) + delay(number) <= now {
            // Its clock began at another time.
            let sent = expiry.sent_at(OTHER, MonoTime(sent_at(number) - 9_000), MonoTime(now));
            if number < 10 {
                last_touch = sent_at(number);
                expiry.touch(S, sent);
            }
            expiry.reported(OTHER, sent, MonoTime(now));
            number += 1;
        }
        if run(&mut expiry, MonoTime(now), MonoTime(now), None).is_some() {
            return sent_at(number - 1) - last_touch;
        }
    }
    panic!("it lives for ever");
}

#[test]
fn reports_that_take_longer_and_longer_bring_no_end_forward() {
    assert_eq!(silence_at_end(|_| 5), 1_000);
    // From when the client falls silent each takes 40 ms longer than the one before: dated by arrival, 700 ms of
    // silence would seem to be 1,000.
    assert_eq!(silence_at_end(|number| 5 + number.saturating_sub(9) * 40), 1_000);
}

/// Simulates a client of another server that is active in every report. That server's clock is `clock(local time)`, and
/// the local clock is correct. Returns the time at which the session's expiry is proposed.
fn end_of_a_living_session(clock: impl Fn(u64) -> u64, until: u64) -> Option<MonoTime> {
    let mut expiry = expiry(OTHER);
    for now in (10_000..until).step_by(100) {
        // The link breaks periodically.
        if now % 50_000 == 0 {
            expiry.interrupted(OTHER, MonoTime(now));
        }
        let sent = expiry.sent_at(OTHER, MonoTime(clock(now)), MonoTime(now));
        // Every 900 ms of a timeout of 1 s.
        if now % 900 == 0 {
            expiry.touch(S, sent);
        }
        expiry.reported(OTHER, sent, MonoTime(now));
        if let Some(at) = run(&mut expiry, MonoTime(now), MonoTime(now), None) {
            return Some(at);
        }
    }
    None
}

#[test]
fn a_report_that_has_waited_through_a_stall_does_not_double_it() {
    let mut expiry = expiry(OTHER);
    for (clock, now) in [(10_000, MonoTime(10_000)), (10_100, MonoTime(40_000))] {
        expiry.observe(now);
        let sent = expiry.sent_at(OTHER, MonoTime(clock), now);
        expiry.reported(OTHER, sent, now);
    }
    assert_eq!(run(&mut expiry, MonoTime(40_000), MonoTime(90_000), None), Some(MonoTime(41_350)));
}

#[test]
fn no_clock_ends_a_living_session() {
    let stops = |length: u64| move |now: u64| if now < 20_000 { now } else { now - length };
    for length in [500, 1_900, 5_000, 3_600_000] {
        assert_eq!(
            end_of_a_living_session(stops(length.min(20_000)), 120_000),
            None,
            "stood still {length} ms"
        );
    }
    // Slower by 1, 10 and 83 ms a second, and faster.
    for ppm in [1_000, 10_000, 83_333] {
        assert_eq!(end_of_a_living_session(|now| now - now * ppm / 1_000_000, 400_000), None, "{ppm} ppm");
        assert_eq!(end_of_a_living_session(|now| now + now * ppm / 1_000_000, 400_000), None, "-{ppm} ppm");
    }
}

#[test]
fn nothing_ends_without_a_later_round_of_confirmation() {
    let mut expiry = expiry(ME);
    for now in (10_000..=12_000).step_by(50) {
        expiry.reported(ME, MonoTime(now), MonoTime(now));
        expiry.observe(MonoTime(now));
        expiry.confirmed(MonoTime(10_500));
        let mut out = CommandBuffer::default();
        expiry.propose_due(MonoTime(now), 0, None, &mut out);
        assert!(out.is_empty());
        assert!(expiry.next_deadline() > Some(MonoTime(now)), "it waits, and does not spin");
    }
    expiry.confirmed(MonoTime(10_999));
    assert!(expiry.needs_confirmation(MonoTime(12_000)));
    assert_eq!(run(&mut expiry, MonoTime(12_050), MonoTime(13_000), Some(ME)), Some(MonoTime(12_050)));
    assert!(!expiry.needs_confirmation(MonoTime(12_050)));
}

#[test]
fn a_stall_is_more_than_two_ticks_and_a_long_one_is_reported_once() {
    for (gap, stalled, told) in
        [(100, 0, None), (101, 101, None), (1_000, 1_000, None), (1_001, 1_001, Some(1_001))]
    {
        let mut expiry = Expiry::new(ME, &ExpirySettings::default(), Leases::default(), MonoTime(10_000));
        expiry.add(S, Generation(1), 1_000, ME, MonoTime(10_000));
        expiry.observe(MonoTime(10_000 + gap));
        assert_eq!((expiry.stalled_ms(), expiry.take_long_stall()), (Millis(stalled), told.map(Millis)));
        assert_eq!(expiry.take_long_stall(), None);
    }
}

#[test]
fn short_stalls_are_credited() {
    let mut expiry = expiry(ME);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_500), Some(ME)), None);
    // 400 ms in which this server did not run.
    assert_eq!(run(&mut expiry, MonoTime(10_900), MonoTime(20_000), Some(ME)), Some(MonoTime(11_400)));
    assert_eq!(expiry.stalled_ms(), Millis(400));
}

#[test]
fn a_stall_is_credited_to_activity_before_it_that_is_reported_after_it() {
    let mut expiry = expiry(ME);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_500), Some(ME)), None);
    expiry.observe(MonoTime(10_900));
    // Its frontend had heard the client at 10,490.
    expiry.touch(S, MonoTime(10_490));
    assert_eq!(run(&mut expiry, MonoTime(10_900), MonoTime(20_000), Some(ME)), Some(MonoTime(11_900)));
    // A session that was heard after the stall gets no credit for it.
    let mut expiry = self::expiry(ME);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_500), Some(ME)), None);
    expiry.observe(MonoTime(10_900));
    expiry.touch(S, MonoTime(10_900));
    assert_eq!(run(&mut expiry, MonoTime(10_950), MonoTime(20_000), Some(ME)), Some(MonoTime(11_900)));
}

#[test]
fn activity_during_a_stall_is_credited_with_the_rest_of_it() {
    let mut expiry = expiry(ME);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_100), Some(ME)), None);
    expiry.observe(MonoTime(10_900));
    expiry.observe(MonoTime(11_100));
    expiry.touch(S, MonoTime(10_700));
    assert_eq!(expiry.stalled_ms_of(S), Some(Millis(400)));
    assert_eq!(run(&mut expiry, MonoTime(11_100), MonoTime(20_000), Some(ME)), Some(MonoTime(12_100)));
}

#[test]
fn a_suspended_command_is_one_stall_and_activity_during_it_is_credited_with_the_rest() {
    let mut expiry = expiry(ME);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_100), Some(ME)), None);
    for now in (10_120..30_000).step_by(20).map(MonoTime) {
        expiry.observe_suspended(now);
        expiry.reported(ME, now, now);
        expiry.touch(S, now.min(MonoTime(25_000)));
        assert_eq!(expiry.take_long_stall(), None);
    }
    expiry.observe(MonoTime(30_000));
    assert_eq!(
        (expiry.take_long_stall(), expiry.stalled_ms_of(S)),
        (Some(Millis(19_900)), Some(Millis(5_000)))
    );
    assert_eq!(run(&mut expiry, MonoTime(30_000), MonoTime(90_000), Some(ME)), Some(MonoTime(31_000)));
}

#[test]
fn after_a_long_stall_a_client_has_its_timeout_to_reconnect() {
    let mut expiry = expiry(ME);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(10_100), Some(ME)), None);
    expiry.observe(MonoTime(70_000));
    assert_eq!(run(&mut expiry, MonoTime(70_000), MonoTime(90_000), Some(ME)), Some(MonoTime(71_000)));
}

#[test]
fn a_new_leader_grants_the_extra_third_unless_it_is_standalone() {
    for (is_standalone, end) in [(false, 11_350), (true, 11_000)] {
        let (leases, now) = (Leases { is_standalone, ..Leases::default() }, MonoTime(10_000));
        let mut expiry = Expiry::new(ME, &ExpirySettings::default(), leases, now);
        expiry.inherit(S, Generation(1), 1_000, ME, now);
        assert_eq!(run(&mut expiry, now, MonoTime(20_000), Some(ME)), Some(MonoTime(end)));
    }
}

#[test]
fn a_session_that_moves_outlives_the_lease_of_its_previous_server() {
    for (servers, end) in [(&[ME][..], 11_000), (&[OTHER, ME], 11_350), (&[OTHER, ME, ME], 11_350)] {
        let mut expiry = expiry(ME);
        for (generation, &server) in (2..).zip(servers) {
            expiry.add(S, Generation(generation), 1_000, server, MonoTime(10_000));
        }
        assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(20_000), Some(ME)), Some(MonoTime(end)));
    }
}

#[test]
fn an_end_that_came_too_late_leaves_the_session_alone() {
    let mut expiry = expiry(ME);
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(15_000), Some(ME)), Some(MonoTime(11_000)));
    expiry.add(S, Generation(2), 1_000, ME, MonoTime(11_010));
    expiry.end_was_void(S, MonoTime(11_020));
    assert_eq!(run(&mut expiry, MonoTime(11_050), MonoTime(15_000), Some(ME)), Some(MonoTime(12_050)));
}

#[test]
fn a_session_that_came_back_with_a_shorter_timeout_ends_once() {
    let mut expiry = experienced(&ExpirySettings::default(), ME);
    expiry.add(S, Generation(1), 3_000, ME, MonoTime(10_000));
    expiry.add(S, Generation(2), 1_000, ME, MonoTime(10_000));
    assert_eq!(run(&mut expiry, MonoTime(10_000), MonoTime(15_000), Some(ME)), Some(MonoTime(11_000)));
    assert_eq!(run(&mut expiry, MonoTime(11_050), MonoTime(15_000), Some(ME)), None);
}

/// 400 sessions of 1 s that are heard last at 10,000 and in the 399 ms before, in the opposite order of their numbers.
fn herd(settings: &ExpirySettings) -> Expiry {
    let mut expiry = experienced(settings, ME);
    for number in 0..400 {
        expiry.add(SessionId(number), Generation(1), 1_000, ME, MonoTime(10_000 - number as u64));
    }
    expiry
}

#[test]
fn sessions_are_listed_in_the_order_of_their_deadlines() {
    let expected: Vec<_> =
        (0..400).rev().map(|number| (MonoTime(11_000 - number as u64), SessionId(number))).collect();
    assert_eq!(herd(&ExpirySettings::default()).deadlines(MonoTime(10_000)), expected);
}

#[test]
fn no_more_end_in_a_second_than_allowed_and_those_due_first_go_first() {
    let mut expiry = herd(&ExpirySettings { per_second: NonZeroU32::new(100), ..ExpirySettings::default() });
    let mut ended = Vec::new();
    for now in (10_000..20_000).step_by(10) {
        let mut new = turn(&mut expiry, MonoTime(now));
        new.sort_unstable_by_key(|session| std::cmp::Reverse(session.0));
        for session in new {
            assert!(now >= 11_000 - session.0 as u64, "{session} ends early");
            ended.push((now, session));
            expiry.remove(session);
        }
        let next = expiry.next_deadline();
        assert!(
            next.is_none_or(|next| next > MonoTime(now)),
            "{now}: it would be asked again at once, {next:?}"
        );
        if now == 11_000 {
            assert!(expiry.status().held_back > 300, "{:?}", expiry.status());
        }
    }
    let order: Vec<i64> = ended.iter().map(|(_, session)| session.0).collect();
    assert_eq!(order, (0..400).rev().collect::<Vec<_>>());
    for (at, (from, _)) in ended.iter().enumerate() {
        let in_second = ended[at..].iter().take_while(|(now, _)| *now < from + 1_000).count();
        assert!(in_second <= 105, "{in_second} from {from}");
    }
    let last = ended.last().unwrap().0;
    assert!((14_000..=15_000).contains(&last), "the last ends at {last}");
    assert_eq!(expiry.status(), ExpiryStatus::default());
}

#[test]
fn a_rate_limited_session_that_is_heard_survives() {
    let mut expiry = herd(&ExpirySettings { per_second: NonZeroU32::new(100), ..ExpirySettings::default() });
    let mut ended = Vec::new();
    for now in (10_000..16_000).step_by(50) {
        if now >= 12_000 {
            // The session became overdue a second ago.
            expiry.touch(SessionId(0), MonoTime(now));
        }
        ended.extend(turn(&mut expiry, MonoTime(now)));
    }
    assert_eq!(ended.len(), 399);
    assert!(!ended.contains(&SessionId(0)));
}

#[test]
fn a_rate_limited_session_needs_a_later_confirmation_round_too() {
    let mut expiry = herd(&ExpirySettings { per_second: NonZeroU32::new(100), ..ExpirySettings::default() });
    for now in (10_000..=11_200).step_by(50) {
        turn(&mut expiry, MonoTime(now));
    }
    // A past activity is reported while the session is queued. Its new deadline has passed but is not confirmed.
    expiry.touch(SessionId(0), MonoTime(10_300));
    for now in (11_250..=16_000).step_by(50) {
        expiry.reported(ME, MonoTime(now), MonoTime(now));
        expiry.observe(MonoTime(now));
        expiry.propose_due(MonoTime(now), 0, None, &mut CommandBuffer::default());
    }
    assert!(!expiry.sessions[&SessionId(0)].ending);
    assert!(expiry.needs_confirmation(MonoTime(16_000)));
}

#[test]
fn the_mass_expiry_alarm_is_raised_and_cleared() {
    let mut expiry = herd(&ExpirySettings { alarm_percent: 50, ..ExpirySettings::default() });
    let mut alarms = Vec::new();
    for now in (10_000..=12_000).step_by(10) {
        // 150 of them live.
        for number in 0..150 {
            expiry.touch(SessionId(number), MonoTime(now));
        }
        for session in turn(&mut expiry, MonoTime(now)) {
            expiry.remove(session);
        }
        let late = expiry.sessions.values().filter(|liveness| liveness.is_late).count();
        assert_eq!(expiry.status().about_to_expire, late);
        alarms.extend(expiry.take_alarm(MonoTime(now)).map(|alarm| (now, alarm)));
        assert_eq!(expiry.status().is_alarm_raised, alarms.len() == 1, "{now}");
    }
    let [(rise, Some(alarm)), (fall, None)] = alarms[..] else { panic!("{alarms:?}") };
    assert!(rise < 10_600, "{rise}: while all of them could still come back");
    assert!((11_000 - 399..=11_000).contains(&fall), "{fall}");
    let ExpiryAlarm { sessions, of, longest_silence_ms } = alarm;
    assert!((200..=210).contains(&sessions), "{sessions}");
    assert_eq!(of, 400);
    assert!((660..=1_000).contains(&longest_silence_ms.get()), "{longest_silence_ms}");
}

#[test]
fn the_alarm_clears_when_clients_reconnect() {
    let mut expiry = herd(&ExpirySettings { alarm_percent: 50, ..ExpirySettings::default() });
    let mut alarms = Vec::new();
    for now in (10_000..=10_550).step_by(10) {
        assert_eq!(turn(&mut expiry, MonoTime(now)), []);
        alarms.extend(expiry.take_alarm(MonoTime(now)));
    }
    assert_eq!(alarms.len(), 1);
    for number in 0..400 {
        match number % 3 {
            0 => expiry.touch(SessionId(number), MonoTime(10_550)),
            1 => expiry.add(SessionId(number), Generation(2), 1_000, ME, MonoTime(10_550)),
            _ => expiry.remove(SessionId(number)),
        }
    }
    assert_eq!(expiry.take_alarm(MonoTime(10_560)), Some(None));
    assert_eq!(expiry.status(), ExpiryStatus::default());
}

#[test]
fn jitter_lengthens_spreads_and_is_the_same_every_time() {
    let jitters =
        |percent| (0..1_000).map(move |number| jitter_ms(SessionId(0x100_0000 + number), 10_000, percent));
    assert!(jitters(0).all(|jitter| jitter == Millis::ZERO));
    for percent in [1, 25, 100] {
        let most = 10_000 * Millis::from(percent) / 100;
        let all: Vec<_> = jitters(percent).collect();
        assert_eq!(all, jitters(percent).collect::<Vec<_>>());
        for tenth in 0..10 {
            let range = most * tenth / 10..=most * (tenth + 1) / 10;
            let count = all.iter().filter(|jitter| range.contains(jitter)).count();
            assert!((80..=130).contains(&count), "{count} of 1,000 in {range:?}");
        }
        assert!(all.iter().all(|jitter| *jitter <= most));
    }
    assert!(jitter_ms(SessionId(-1), u32::MAX, 100) <= Millis::from(u32::MAX));
}

#[test]
fn jitter_spreads_a_mass_expiry_and_no_session_expires_early() {
    let mut expiry = herd(&ExpirySettings { jitter_percent: 100, ..ExpirySettings::default() });
    let mut ended = Vec::new();
    for now in (10_000..=13_000).step_by(10) {
        for session in turn(&mut expiry, MonoTime(now)) {
            assert!(now >= 11_000 - session.0 as u64, "{session} ends early");
            ended.push(now);
        }
    }
    assert_eq!(ended.len(), 400);
    let late = ended.iter().filter(|now| **now > 11_200).count();
    assert!(late > 200, "without jitter all would have ended by 11,000: {late}");
    assert!(ended.iter().all(|now| *now <= 12_010));
}

#[test]
fn the_loop_runs_often_enough_to_tell_a_stall_only_while_there_are_sessions() {
    let mut expiry = Expiry::new(Slot(1), &ExpirySettings::default(), Leases::default(), MonoTime::ZERO);
    expiry.observe(MonoTime(101));
    assert_eq!((expiry.next_observation(), expiry.stalled_ms()), (None, Millis::ZERO));
    expiry.add(SessionId(1), Generation(1), 9_000, Slot(1), MonoTime(101));
    assert_eq!(expiry.next_observation(), Some(MonoTime(151)));
    expiry.observe(MonoTime(202));
    assert_eq!(expiry.stalled_ms(), Millis(101));
}
