//! The measurement of service, the placement of the leader, and draining.

use std::time::Duration;

use super::*;
use crate::{Move, MoveRefusal, Obstacle, PenaltyKind, ServiceTimes, TransferReason};

impl World {
    /// Three nodes that have exchanged their measurements. Node 1 leads.
    fn measured() -> World {
        let mut world = World::led_by_first(3);
        world.pass(Millis(3_000));
        world
    }

    fn move_leader(&mut self, leader: u64, to: u8) -> Result<Move, MoveRefusal> {
        let now = self.now;
        let started = self.core(leader).move_leader(Some(to.into()), now);
        self.settle();
        started
    }

    fn drain(&mut self, node: u64, is_drained: bool) -> bool {
        let now = self.now;
        let is_done = self.core(node).set_drained(is_drained, now);
        self.settle();
        is_done
    }

    fn delay_threads(&mut self, node: u64, ms: u64) {
        let ensemble = &self.core(node).settings.ensemble;
        (0..200).for_each(|_| ensemble.record_scheduling_delay(Duration::from_millis(ms)));
    }

    fn transfers(&self) -> Vec<(u64, i64, TransferReason)> {
        let transfer = |(node, news): &(u64, CoreNotice)| match *news {
            CoreNotice::Transferred { to, reason, .. } => Some((*node, to.get(), reason)),
            _ => None,
        };
        self.news.iter().filter_map(transfer).collect()
    }

    /// Returns the times of `node` as `observer` knows them.
    fn times(&mut self, observer: u64, node: u64) -> ServiceTimes {
        self.core(observer).settings.ensemble.service().member(NodeId(node)).unwrap().report.times
    }
}

#[test]
fn every_server_knows_of_a_hung_disk_and_whether_writes_wait_for_it() {
    for (stuck, writes_wait) in [(&[2][..], false), (&[1, 2], true)] {
        let mut world = World::measured();
        world.stuck.extend(stuck);
        world.ask_session(3);
        world.pass(Millis(5_000));
        assert!(world.times(3, 2).fsync_age >= Millis(3_000) && world.times(1, 3).fsync_age == Millis::ZERO);
        assert_eq!(world.times(3, 3).write >= Millis(3_000), writes_wait);
    }
}

#[test]
fn an_idle_server_reports_once_a_second() {
    let mut world = World::measured();
    world.sent.clear();
    world.pass(Millis(10_000));
    let reports = world.sent.iter().filter(|sent| matches!(sent, (1, 2, PeerFrame::Service(_))));
    assert_eq!(reports.count(), 10);
}

#[test]
fn priorities_place_the_leader_until_an_operator_does() {
    let mut world = World::measured();
    world.core(3).settings.placement.priority = 5;
    world.pass(Millis(10_000));
    assert_eq!(world.move_leader(3, 2), Ok(Move { server: 2.into(), penalty: None }));
    world.pass(Millis(30_000));
    assert_eq!(world.transfers(), [(1, 3, TransferReason::Priority), (3, 2, TransferReason::Requested)]);
}

#[test]
fn a_move_to_a_server_that_cannot_lead_is_refused_and_pauses_nothing() {
    type Fault = fn(&mut World);
    let cases: [(Fault, _); 3] = [
        (|world| _ = world.dead.insert(2), Obstacle::Unreachable),
        (|world| _ = world.stuck.insert(2), Obstacle::SlowDisk),
        (
            |world| world.cores.iter_mut().for_each(|core| core.settings.placement.priority = 0),
            Obstacle::ZeroPriority,
        ),
    ];
    for (fault, obstacle) in cases {
        let mut world = World::measured();
        fault(&mut world);
        let now = world.now;
        [2, 3].into_iter().for_each(|node| world.core(node).send_service_report(now));
        world.settle();
        world.ask_session(1);
        world.pass(Millis(4_000));
        assert_eq!(world.move_leader(1, 2), Err(MoveRefusal::Obstacles(vec![(2.into(), obstacle)])));
        assert!(world.core(1).replicator.may_propose());
    }
    let mut world = World::measured();
    assert_eq!(world.move_leader(1, 9), Err(MoveRefusal::NoSuchMember(9.into())));
    assert_eq!(world.move_leader(2, 3), Err(MoveRefusal::NotLeader));
}

#[test]
fn a_throttled_leader_is_replaced_whatever_its_priority_unless_that_is_turned_off() {
    for avoids_bad_leader in [true, false] {
        let mut world = World::measured();
        let settings = &mut world.core(1).settings.placement;
        (settings.priority, settings.avoids_bad_leader) = (9, avoids_bad_leader);
        world.delay_threads(1, 30);
        world.pass(Millis(12_000));
        assert_eq!(world.transfers(), [], "a short fault moves nothing");
        world.pass(Millis(200_000));
        let is_throttled =
            |reason| matches!(reason, TransferReason::Penalty(it) if it.kind == PenaltyKind::Throttled);
        let transfers: Vec<_> =
            world.transfers().into_iter().map(|(from, _, why)| (from, is_throttled(why))).collect();
        assert_eq!(transfers, Vec::from_iter(avoids_bad_leader.then_some((1, true))));
        world.delay_threads(1, 0);
        world.pass(Millis(10_000));
        assert!(world.core(1).is_leader());
    }
}

#[test]
fn a_fault_that_follows_the_leader_causes_ever_fewer_transfers() {
    let mut world = World::measured();
    for _ in 0..30 * 12 {
        for node in 1..=3 {
            let delay = if world.core(node).is_leader() { 30 } else { 0 };
            world.delay_threads(node, delay);
        }
        world.pass(Millis(5_000));
        world.sent.clear();
    }
    // Each server is suspended for 1, 4, 16 and 64 minutes.
    assert!((3..=12).contains(&world.transfers().len()), "{}", world.transfers().len());
}

#[test]
fn a_drained_server_gives_up_leadership_and_serves_only_as_the_last_resort() {
    let mut world = World::measured();
    assert!(world.drain(1, true) && world.drain(2, true));
    assert!(!world.drain(3, true), "it is the last one");
    world.pass(Millis(2_000));
    assert_eq!(world.transfers(), [(1, 3, TransferReason::Drained)]);
    let serving = |world: &mut World| [1, 2].map(|node| !world.core(node).lease.is_draining());
    assert_eq!(serving(&mut world), [false, false]);

    world.dead.insert(3);
    world.pass(Millis(8_000));
    assert_eq!(serving(&mut world), [true, true]);
    assert!(world.drain(2, false));
    world.pass(Millis(2_000));
    assert_eq!(serving(&mut world), [false, true]);
    assert!(world.core(2).is_leader());
}

#[test]
fn a_stopping_leader_has_a_successor_after_every_tick() {
    let mut world = World::measured();
    for tick in 0..20 {
        world.now += TICK_MS;
        let now = world.now;
        (1..=3).for_each(|node| world.core(node).tick(now));
        let core = world.core(1);
        assert!(core.service.any_successor(&core.placement, view!(core), now).is_some(), "{tick}");
        world.settle();
    }
}

#[test]
fn a_stopping_leader_chooses_by_priority_and_does_not_get_leadership_back() {
    for (priorities, successor) in [([9, 1, 2], 3), ([9, 0, 0], 2)] {
        let mut world = World::measured();
        world.cores.iter_mut().zip(priorities).for_each(|(core, it)| core.settings.placement.priority = it);
        world.pass(Millis(2_000));
        assert!(world.core(1).hand_over());
        world.pass(Millis(8_000));
        assert!(world.core(successor).is_leader());
    }
}

#[test]
fn a_preferred_leader_that_has_failed_must_stay_up_ever_longer_to_get_leadership_back() {
    let mut world = World::measured();
    world.core(3).settings.placement.priority = 5;
    world.pass(Millis(10_000));
    let run_after_outage = |world: &mut World, up_ms| {
        world.dead.insert(3);
        world.pass(Millis(2_000));
        world.dead.clear();
        [1, 2].into_iter().for_each(|other| world.link(other, 3, PEER_VERSION));
        world.pass(Millis(up_ms));
        world.core(3).is_leader()
    };
    let leads =
        [10_000, 10_000, 10_000, 25_000, 55_000, 70_000].map(|up_ms| run_after_outage(&mut world, up_ms));
    assert_eq!(leads, [false, false, false, true, false, true]);
}

#[test]
fn a_paused_server_does_not_make_its_links_look_slow() {
    let mut world = World::measured();
    for _ in 0..3 {
        world.sent.clear();
        world.dead.insert(3);
        world.pass(Millis(1_950));
        world.dead.clear();
        for (from, _, frame) in std::mem::take(&mut world.sent).into_iter().filter(|sent| sent.1 == 3) {
            world.deliver(from, 3, frame.encode());
        }
        world.pass(Millis(1_050));
    }
    for (node, other) in [(1, 3), (3, 1)] {
        let view = world.core(node).settings.ensemble.service();
        let time = view.member(NodeId(node)).unwrap().report.round_trip(NodeId(other)).unwrap();
        assert_eq!((time.recent, time.unloaded), Default::default());
    }
}
