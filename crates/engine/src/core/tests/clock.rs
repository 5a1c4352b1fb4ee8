//! A wrong clock does not change the times in entries, as long as most clocks are right (invariant 14).

use std::collections::VecDeque;

use ostler_tree::{Moment, State};
use ostler_types::NodeId;
use ostler_types::time::{Millis, MonoTime};

use super::World;
use super::session_reports::frames;
use super::snapshots::{finish_snapshot, with_third_far_behind};
use crate::core::CoreNotice;
use crate::core::clock::LogClock;
use crate::peer::{PeerFrame, VERSION};

const DAYS_MS: i64 = 3 * 86_400_000;

/// The error of the newest entry's wall time, and its witnessed time.
fn last_report(world: &mut World, node: u64) -> (i64, Option<i64>) {
    let now = world.now.get() as i64;
    let state = world.core(node).replica.state().read();
    (state.time_ms() - now, state.witnessed_ms())
}

/// A client writes on this node, and the write is applied.
fn write(world: &mut World, node: u64) {
    let before = world.core(node).applied();
    world.ask_session(node);
    world.settle();
    world.pass(Millis(50));
    assert!(world.core(node).applied() > before);
}

#[test]
fn a_leader_whose_clock_is_wrong_for_a_moment_dates_nothing_by_it() {
    let mut world = World::led_by_first(3);
    for ahead in [DAYS_MS, -DAYS_MS] {
        world.ahead.insert(1, ahead);
        for _ in 0..40 {
            write(&mut world, 1);
            assert!(last_report(&mut world, 2).0.abs() < 1_000);
        }
        world.ahead.clear();
        write(&mut world, 2);
        assert!(last_report(&mut world, 2).0.abs() < 1_000);
    }
    let off: Vec<i64> = world
        .news
        .iter()
        .filter_map(|(_, news)| match news {
            CoreNotice::ClockAlarm(off_ms) => Some(*off_ms / DAYS_MS),
            _ => None,
        })
        .collect();
    assert_eq!(off, [1, -1], "said once each time");
}

#[test]
fn wall_time_may_go_back_but_witnessed_time_does_not() {
    let mut world = World::led_by_first(3);
    let begun = last_report(&mut world, 1).1.unwrap();
    world.ahead.extend([(1, DAYS_MS), (2, DAYS_MS)]);
    world.pass(Millis(2_000));
    write(&mut world, 1);
    assert!(last_report(&mut world, 3).0.abs_diff(DAYS_MS) < 1_000);
    world.ahead.clear();
    world.pass(Millis(2_000));
    write(&mut world, 1);
    let (off_ms, witnessed) = last_report(&mut world, 3);
    assert!(off_ms.abs() < 1_000, "{off_ms}");
    assert!((4_000..6_000).contains(&(witnessed.unwrap() - begun)), "{witnessed:?} {begun}");
}

#[test]
fn the_next_leader_continues_the_witnessed_time() {
    let mut world = World::led_by_first(3);
    write(&mut world, 1);
    let before = last_report(&mut world, 1).1.unwrap();
    // No writes for a minute.
    world.pass(Millis(60_000));
    assert!(world.core(1).hand_over());
    world.pass(Millis(1_000));
    let leader = world.core(1).role.leader().unwrap().0;
    assert_ne!(leader, 1);
    write(&mut world, leader);
    let passed = last_report(&mut world, 3).1.unwrap() - before;
    assert!((60_000..62_000).contains(&passed), "{passed}");
}

#[test]
fn a_new_leader_knows_the_time_before_its_first_entry() {
    let mut world = World::led_by_first(3);
    write(&mut world, 1);
    // No writes for a minute. The other nodes have restarted and have only the log's time.
    world.pass(Millis(60_000));
    let now = world.now;
    for node in [2, 3] {
        let core = world.core(node);
        core.clock = LogClock::new(&core.replica.state().read(), now);
        world.ask_session(node);
    }
    assert!(world.core(1).hand_over());
    world.settle();
    world.pass(Millis(1_000));
    assert_ne!(world.core(1).role.leader(), Some(NodeId(1)));
    assert!(last_report(&mut world, 1).0.abs() < 2_000);
    assert!(
        !world.news.iter().any(|(_, news)| matches!(news, CoreNotice::ClockAlarm(_))),
        "{:?}",
        world.news
    );
}

#[test]
fn a_new_leader_keeps_its_voters_time_after_their_reports_stop() {
    let mut world = World::led_by_first(3);
    // The log's time is a minute old.
    world.pass(Millis(60_000));
    let now = world.now;
    for node in [2, 3] {
        let core = world.core(node);
        core.clock = LogClock::new(&core.replica.state().read(), now);
    }
    assert!(world.core(1).hand_over());
    world.settle();
    let leader = world.core(1).role.leader().unwrap().0;
    assert_ne!(leader, 1);
    let later = world.now + Millis(6_000);
    assert_eq!(world.core(leader).log_time(later, later.get() as i64).time_ms, later.get() as i64);
}

#[test]
fn entries_carry_witnessed_time_while_a_member_has_never_been_linked() {
    let mut world = World::new(3);
    world.forget_third();
    world.core(1).replicator.campaign();
    world.pass(Millis(500));
    write(&mut world, 1);
    assert!(last_report(&mut world, 2).1.is_some_and(|witnessed_ms| witnessed_ms > 0));
}

#[test]
fn an_installed_snapshot_sets_the_log_clock() {
    const TIME_MS: i64 = 1_700_000_000_000;
    let mut world = with_third_far_behind();
    let (index, term) = (world.core(1).applied(), world.core(1).replicator.term());
    finish_snapshot(&mut world);
    world.pass(Millis(500));
    let mut state = State::bootstrapped(7, Default::default(), (1..=3).map(NodeId).collect(), 0);
    state.begin_witnessed_entry(term, index, Moment { time_ms: TIME_MS, witnessed_ms: 7 });
    // No later entry carries the time.
    world.dead.extend([1, 2]);
    world.core(3).snapshot_fetched(index, Box::new(state)).unwrap();
    world.settle();
    assert_eq!(world.core(3).applied(), index);
    // The reports of the other servers are too old to count.
    world.pass(Millis(6_000));
    let now = world.now;
    let time = world.core(3).log_time(now, TIME_MS + DAYS_MS);
    assert!((TIME_MS + 6_000..TIME_MS + 7_000).contains(&time.time_ms), "{time:?}");
    assert!((6_007..7_000).contains(&time.witnessed_ms), "{time:?}");
}

/// Returns the error of a new entry's timestamp if the leader's wall clock were ahead by the given offset.
fn dated_ahead(world: &mut World, ahead_ms: i64) -> i64 {
    let now = world.now;
    world.core(1).log_time(now, now.get() as i64 + ahead_ms).time_ms - now.get() as i64
}

/// The clock reports that node 2 has sent to its leader.
fn times_told(world: &World) -> Vec<i64> {
    let times = frames(world, 2, 1).filter_map(|frame| match frame {
        PeerFrame::Time { wall_ms } => Some(*wall_ms),
        _ => None,
    });
    times.collect()
}

#[test]
fn a_leaders_clock_may_be_off_by_five_seconds_and_an_alarm_ends_at_half_of_that() {
    let mut world = World::led_by_first(3);
    // A report may have been under way for up to two confirmation rounds, which counts in favour of the leader.
    for (ahead_ms, dated_ms, should_report) in [
        (5_000, 5_000, false),
        (5_001, 0, false),
        (5_300, 0, true),
        (2_501, 2_501, false),
        (5_300, 0, false),
        (2_500, 2_500, false),
        (5_300, 0, true),
        (0, 0, false),
        (-5_001, 0, true),
    ] {
        world.news.clear();
        world.ahead.insert(1, ahead_ms);
        world.pass(Millis(1_500));
        assert_eq!(
            world.news,
            Vec::from_iter(should_report.then_some((1, CoreNotice::ClockAlarm(ahead_ms))))
        );
        assert_eq!(dated_ahead(&mut world, ahead_ms), dated_ms);
    }
}

fn alarms(world: &World) -> usize {
    world.news.iter().filter(|(_, news)| matches!(news, CoreNotice::ClockAlarm(_))).count()
}

/// Runs for 30 s without Raft ticks, so that node 1 stays the leader. Frames to it arrive in order, `delay` late.
fn pass_with_delay(world: &mut World, delay: Millis) {
    world.muted.extend([2, 3]);
    let mut queue = VecDeque::new();
    for _ in 0..300 {
        world.sent.clear();
        world.skip(Millis(100));
        let (now, sent) = (world.now, world.sent.drain(..).filter(|(_, to, _)| *to == 1));
        queue.extend(sent.map(|(from, _, frame)| (now + delay, from, frame)));
        while let Some((_, from, frame)) = queue.pop_front_if(|(due, ..)| *due <= now) {
            world.core(1).frame(NodeId(from), frame.encode(), now).unwrap();
        }
    }
}

#[test]
fn delayed_reports_raise_no_alarm_but_do_not_hide_a_wrong_clock() {
    for (ahead_ms, expected) in [(0, 0), (DAYS_MS, 1), (-DAYS_MS, 1)] {
        let mut world = World::led_by_first(3);
        world.pass(Millis(2_000));
        world.ahead.insert(1, ahead_ms);
        pass_with_delay(&mut world, Millis(8_000));
        assert!(world.core(1).is_leader());
        assert_eq!(alarms(&world).min(1), expected, "{ahead_ms} ms ahead");
    }
}

#[test]
fn a_log_time_that_is_behind_raises_no_alarm() {
    let mut world = World::led_by_first(3);
    // The leader has applied its newest entry 20 s late, and has no reports.
    world.pass(Millis(20_000));
    world.dead.extend([2, 3]);
    let now = world.now;
    let core = world.core(1);
    core.clock = LogClock::new(&core.replica.state().read(), now);
    (0..20).for_each(|_| world.skip(Millis(100)));
    assert_eq!(alarms(&world), 0);
}

#[test]
fn a_stall_between_the_readings_of_both_clocks_raises_no_alarm() {
    let mut world = World::led_by_first(3);
    world.pass(Millis(2_000));
    let now = world.now;
    world.core(1).advance(now, now.get() as i64 + 10_000).unwrap();
    world.skip(Millis(10_000));
    world.pass(Millis(2_000));
    write(&mut world, 1);
    assert_eq!(alarms(&world), 0);
    assert!(last_report(&mut world, 2).0.abs() < 1_000);
}

#[test]
fn a_follower_reports_its_clock_each_second_and_after_a_reconnect_or_jump() {
    let mut world = World::led_by_first(2);
    world.pass(Millis(2_000));
    assert_eq!((world.now, times_told(&world)), (MonoTime(3_500), vec![2_000, 3_000]));
    world.sent.clear();
    world.link(1, 2, VERSION);
    world.settle();
    for ahead_ms in [2_499, 2_500] {
        world.ahead.insert(2, ahead_ms);
        world.settle();
    }
    assert_eq!(times_told(&world), [3_500, 6_000]);
}

#[test]
fn clock_reports_queued_during_a_stall_are_ignored() {
    let mut world = World::led_by_first(3);
    for (after_ms, dated_ms) in [(10_000, 0), (499, 0), (1, DAYS_MS)] {
        world.now += Millis(after_ms);
        let time = PeerFrame::Time { wall_ms: world.now.get() as i64 + DAYS_MS };
        for other in [2, 3] {
            world.deliver(other, 1, time.encode());
        }
        assert_eq!(dated_ahead(&mut world, 0), dated_ms, "after {after_ms} ms more");
    }
}

#[test]
fn a_stalled_leader_discards_clock_reports_and_continues_from_its_log() {
    let mut world = World::led_by_first(3);
    world.ahead.extend([(2, DAYS_MS), (3, DAYS_MS)]);
    world.settle();
    world.dead.extend([2, 3]);
    for (still_ms, dated_ms) in [(1_000, DAYS_MS), (3_000, 0)] {
        world.skip(Millis(still_ms));
        assert_eq!(dated_ahead(&mut world, 0), dated_ms, "after {still_ms} ms");
    }
}
