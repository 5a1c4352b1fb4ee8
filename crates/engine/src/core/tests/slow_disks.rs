//! A minority of stalled disks (decision 22).

use ostler_types::time::Millis;

use super::clients::session_of;
use super::*;
use crate::shared::inbox::Published;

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
        assert!(crate::core::proposer::is_held_by_own_disk(&world.core(stuck).replicator));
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

/// Asks `node` to resume a session that was never resumed, on the connection with this serial number.
fn resume(world: &mut World, node: u64, session: SessionId, serial: u64) {
    let (connection, received) = (ConnToken { id: ConnId(0), serial }, world.now);
    let (seen, secret) = (Generation(1), ostler_tree::SecretChange::None);
    let attach = Handshake::Attach { connection, session, seen, secret, timeout_ms: 4_000, received };
    world.core(node).replica.receive(FrontendId(0), CommandBuffer::default(), vec![attach], 0, received);
    world.settle();
}

/// Returns the serial numbers of the connections whose resume has been answered, each with whether it has the session.
fn answered(world: &mut World) -> Vec<(u64, bool)> {
    let items = world.inboxes.iter().flat_map(|inbox| inbox.take()).flat_map(|publication| publication.items);
    let answer = |item| match item {
        Published::SessionReady { connection, generation: Generation(2), .. } => {
            Some((connection.serial, true))
        }
        Published::AttachRefused { connection, exists: true } => Some((connection.serial, false)),
        _ => None,
    };
    items.filter_map(answer).collect()
}

/// A leader and a follower of which one has a stalled disk, and the session of the third server, which is dead.
fn without_commits(stuck: u64) -> (World, SessionId) {
    let mut world = World::led_by_first(3);
    world.ask_session(3);
    world.settle();
    world.dead.insert(3);
    world.stuck.insert(stuck);
    let session = session_of(&mut world, 3);
    (world, session)
}

#[test]
fn a_resume_is_answered_after_its_commit_and_its_session_waits_for_that() {
    for (stuck, node) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        let (mut world, session) = without_commits(stuck);
        world.pass(Millis(3_000));
        resume(&mut world, node, session, 7);
        resume(&mut world, node, session, 8);
        world.pass(Millis(3_000));
        assert_eq!(answered(&mut world), []);
        world.recover_disks();
        world.pass(Millis(200));
        assert_eq!(answered(&mut world), [(7, true), (8, false)]);
        assert!(world.core(1).replica.state().read().session(session).is_some());
    }
}

#[test]
fn a_resume_that_will_be_refused_counts_as_activity_until_then() {
    let mut world = World::led_by_first(3);
    world.ask_session(3);
    world.settle();
    let session = session_of(&mut world, 3);
    world.dead.insert(3);
    resume(&mut world, 1, session, 7);
    world.core(1).reports.heard(FrontendId(0), Vec::new(), MonoTime::MAX, None);
    world.pass(Millis(3_000));
    world.stuck.insert(2);
    resume(&mut world, 1, session, 8);
    world.pass(Millis(4_000));
    world.recover_disks();
    let mut exists_after = |time| {
        world.pass(time);
        world.core(1).replica.state().read().session(session).is_some()
    };
    assert_eq!([Millis(3_900), Millis(500)].map(&mut exists_after), [true, false]);
}
