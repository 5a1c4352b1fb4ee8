//! Memory shortage reports between servers.

use std::collections::BTreeMap;

use ostler_types::time::Millis;
use ostler_types::{NodeId, ServerId};

use super::session_reports::frames;
use super::{TICK_MS, World};
use crate::peer::{PeerFrame, VERSION};

impl World {
    /// Lets time pass, while these nodes are short of memory.
    fn pass_short(&mut self, ms: Millis, short: &[u64]) {
        for _ in 0..ms.get() / TICK_MS.get() {
            self.pass(TICK_MS);
            let now = self.now;
            for node in 1..=self.cores.len() as u64 {
                if !self.dead.contains(&node) {
                    self.core(node).update_memory_shortage(short.contains(&node), now);
                }
            }
            self.settle();
        }
    }

    /// The server that each node reports as short of memory, for the nodes that report one.
    fn known_short(&mut self) -> BTreeMap<u64, ServerId> {
        let nodes = 1..=self.cores.len() as u64;
        nodes.filter_map(|node| Some((node, self.core(node).short_of_memory()?))).collect()
    }
}

#[test]
fn all_servers_learn_of_a_memory_shortage_and_of_its_end() {
    let mut world = World::led_by_first(3);
    world.pass_short(Millis(100), &[]);
    assert_eq!(world.known_short(), BTreeMap::new());
    assert!(!world.sent.iter().any(|(.., frame)| matches!(frame, PeerFrame::Memory { .. })), "no news");
    world.pass_short(Millis(100), &[3]);
    assert_eq!(world.known_short(), BTreeMap::from([(1, 3.into()), (2, 3.into())]));
    world.pass_short(Millis(10_000), &[3]);
    assert_eq!(world.known_short().len(), 2, "it goes on");
    world.pass_short(Millis(100), &[]);
    assert_eq!(world.known_short(), BTreeMap::new());
}

#[test]
fn the_shortage_of_a_lost_server_expires() {
    let mut world = World::led_by_first(3);
    world.pass_short(Millis(100), &[3]);
    assert_eq!(world.known_short().len(), 2);
    world.dead.insert(3);
    world.pass_short(Millis(4_000), &[]);
    assert_eq!(world.known_short(), BTreeMap::new());
}

#[test]
fn a_shortage_is_reported_once_a_second() {
    let mut world = World::led_by_first(2);
    world.pass_short(Millis(2_500), &[2]);
    assert_eq!(frames(&world, 2, 1).filter(|frame| matches!(frame, PeerFrame::Memory { .. })).count(), 3);
}

#[test]
fn each_server_knows_the_least_capacity_of_the_others() {
    const MIB: u64 = 1 << 20;
    let mut world = World::led_by_first(3);
    let now = world.now;
    let mut least_after = |reports: &[(u64, u64)]| {
        reports.iter().for_each(|&(node, mib)| world.core(node).update_capacity(mib * MIB, now));
        world.settle();
        let sent = world.sent.iter().filter(|(.., frame)| matches!(frame, PeerFrame::Capacity(_))).count();
        (
            [1, 2, 3].map(|node| {
                let least = world.core(node).settings.ensemble.least_capacity().unwrap();
                (least.server.unwrap().get(), least.bytes.map(|bytes| bytes / MIB))
            }),
            sent,
        )
    };
    assert_eq!(least_after(&[(1, 900), (2, 800)]), ([(3, None), (3, None), (2, Some(800))], 4));
    let third_is_small = ([(3, Some(40)), (3, Some(40)), (2, Some(800))], 6);
    assert_eq!(least_after(&[(3, 42)]), third_is_small);
    assert_eq!(least_after(&[(3, 43)]), third_is_small, "a small change is not reported");
    assert_eq!(least_after(&[(3, 1_000)]), ([(2, Some(800)), (1, Some(900)), (2, Some(800))], 8));
    world.core(1).link_up(NodeId(2), 2.into(), VERSION, now);
    let least = world.core(1).settings.ensemble.least_capacity().unwrap();
    assert_eq!(least.bytes, Some(800 * MIB), "the other end of a new link may have reported already");
}

#[test]
fn a_capacity_is_repeated_on_a_new_link() {
    let mut world = World::led_by_first(3);
    let now = world.now;
    world.core(1).update_capacity(1 << 30, now);
    world.core(1).link_up(NodeId(2), 2.into(), VERSION, now);
    world.settle();
    assert_eq!(frames(&world, 1, 2).filter(|frame| matches!(frame, PeerFrame::Capacity(_))).count(), 2);
}

#[test]
fn an_unchanged_capacity_is_reported_once_a_second() {
    let mut world = World::led_by_first(3);
    let now = world.now;
    (0..25).for_each(|tick| world.core(1).update_capacity(1 << 30, now + Millis(tick * 100)));
    world.settle();
    assert_eq!(frames(&world, 1, 2).filter(|frame| matches!(frame, PeerFrame::Capacity(_))).count(), 3);
}
