//! A minority of stalled disks (decision 22).

use ostler_types::time::Millis;

use super::{CoreEffect, TICK_MS, World};

#[test]
fn writes_wait_for_a_majority_of_the_disks_and_for_no_other() {
    for stuck in 1..=3 {
        let mut world = World::led_by_first(3);
        world.stuck.insert(stuck);
        for count in 1..=200 {
            world.ask_session(count as u64 % 3 + 1);
            world.settle();
            assert_eq!([1, 2, 3].map(|node| world.sessions(node)), [count; 3]);
        }
        let status = world.core(stuck).status();
        assert_eq!(status.applied.0 - status.durable.0, 200);
        world.stuck.insert(stuck % 3 + 1);
        world.ask_session(1);
        world.pass(Millis(500));
        assert_eq!([1, 2, 3].map(|node| world.sessions(node)), [200; 3]);
    }
}

#[test]
fn a_server_keeps_its_lease_through_a_long_stall_of_its_disk() {
    for stuck in 1..=2 {
        let mut world = World::led_by_first(3);
        world.stuck.insert(stuck);
        for _ in 0..300 {
            world.ask_session(stuck);
            world.pass(TICK_MS);
            assert!(
                world
                    .cores
                    .iter()
                    .all(|core| core.lease.holds_for_all(world.now) && core.replica.is_settled())
            );
        }
        assert!(!world.core(stuck).is_leader());
    }
}

#[test]
fn a_snapshot_waits_briefly_for_the_log() {
    for is_stuck in [false, true] {
        let mut world = World::led_by_first(3);
        world.stuck.insert(2);
        world.ask_session(1);
        world.settle();
        world.core(2).request_snapshot();
        world.settle();
        world.pass(Millis(450));
        assert_eq!(world.snapshots, 0);
        if !is_stuck {
            world.core(2).persisted(u64::MAX);
        }
        let now = world.now + TICK_MS;
        world.core(2).advance(now, now.get() as i64).unwrap();
        let is_ahead = world.core(2).take_effects().into_iter().find_map(|effect| match effect {
            CoreEffect::WriteSnapshot { is_ahead_of_log, .. } => Some(is_ahead_of_log),
            _ => None,
        });
        assert_eq!(is_ahead, Some(is_stuck));
    }
}

#[test]
fn a_server_with_a_full_backlog_neither_leads_nor_serves() {
    for stuck in 1..=2 {
        let mut world = World::led_by_first(3);
        world.stuck.insert(stuck);
        // A session takes more than 256 bytes of the backlog.
        for _ in 0..super::BACKLOG_BYTES / 256 {
            world.ask_session(3);
            world.settle();
        }
        assert!(world.core(stuck).is_held_by_own_disk());
        world.pass_full(Millis(2_500), &[]);
        assert!(world.core(3).replica.is_settled() && !world.core(stuck).is_leader());
        assert_eq!(
            [1, 2, 3].map(|node| world.core(node).lease.is_draining()),
            [1, 2, 3].map(|node| node == stuck)
        );
    }
}

#[test]
fn a_leader_without_disk_space_builds_no_backlog() {
    let mut world = World::led_by_first(3);
    world.pass_full(TICK_MS, &[1]);
    world.stuck.insert(1);
    for _ in 0..200 {
        world.ask_session(2);
        world.pass_full(TICK_MS, &[1]);
    }
    assert_eq!((world.sessions(1), world.sessions(2) > 0), (0, true));
    let status = world.core(1).status();
    assert!(!status.is_leader && status.last.0 - status.durable.0 <= 64, "{status:?}");
}

#[test]
fn backups_may_read_only_what_is_applied_and_durable() {
    let mut world = World::led_by_first(3);
    let before = world.core(2).applied();
    world.stuck.insert(2);
    world.behind.insert(3);
    world.ask_session(1);
    world.settle();
    assert!(world.core(2).applied() > before && world.core(3).durable() > before);
    assert_eq!([2, 3].map(|node| world.core(node).status().durable), [before; 2]);
}
