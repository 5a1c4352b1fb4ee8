//! The status that a core exposes to operators, to its thread, and to leak checks.

use ostler_types::open_acl;
use ostler_wire::{AclEntry, Create, CreateForm, Request};
use serde_json::{Value, json};

use super::clients::{session_of, write};
use super::session_reports::ask_barrier;
use super::*;

#[test]
fn the_status_shows_the_leader_and_its_start_time() {
    let mut world = World::led_by_first(3);
    world.ask_session(3);
    world.news.clear();
    world.pass(Millis(100));
    assert!(world.core(1).hand_over());
    world.settle();
    let now = world.now;
    for node in 1..=3 {
        let (core, leads) = (world.core(node), node == 2);
        let status = core.status();
        assert_eq!((status.node, status.leader, status.term), (NodeId(node), Some(NodeId(2)), Term(3)));
        assert_eq!((status.is_leader, core.is_leader()), (leads, leads));
        assert_eq!(status.leading_since, leads.then_some(now));
        assert_eq!(core.deadlines(now).len(), usize::from(leads), "only the leader ends sessions");
        assert_eq!(status.membership.voters, [1, 2, 3].map(NodeId));
        assert_eq!((status.leader_changes, status.serving, status.contact), (2, true, now));
        let news = CoreNotice::Leader { leader: Some(NodeId(2)), server: Some(2.into()), term: Term(3) };
        assert!(world.news.contains(&(node, news)));
    }
}

#[test]
fn the_status_shows_replication_progress() {
    let mut world = World::led_by_first(3);
    let before = world.core(1).applied().0;
    world.behind.insert(1);
    // One entry reaches two servers, and the next one none.
    for (dead, client) in [(3, 2), (2, 1)] {
        world.dead.insert(dead);
        world.ask_session(client);
        world.settle();
    }
    let status = world.core(1).status();
    assert_eq!([status.applied, status.committed, status.last].map(|index| index.0 - before), [0, 1, 2]);
    let peers: Vec<_> = status.peers.iter().map(|peer| (peer.node.0, peer.matched.0 - before)).collect();
    assert_eq!(peers, [(2, 1), (3, 0)]);
    assert!(matches!(status.pending, (1.., 1)), "{:?}", status.pending);
}

#[test]
fn the_status_counts_sessions_that_are_about_to_expire() {
    let mut world = World::led_by_first(1);
    world.ask_session(1);
    for (ms, sessions) in [(2_000, 0), (1_500, 1)] {
        world.pass(Millis(ms));
        assert_eq!(world.core(1).status().expiry.about_to_expire, sessions);
    }
}

#[test]
fn a_long_entry_spans_several_iterations_and_its_commands_count_once() {
    let mut world = World::led_by_first(2);
    world.core(1).reset_proposals();
    world.behind.insert(1);
    (0..100).for_each(|_| world.ask_session(1));
    world.settle();
    let now = world.now;
    assert_eq!(world.sessions(1), 0);
    let before = world.core(1).applied();
    world.core(1).advance_with(now, now.get() as i64, Some(1), None).unwrap();
    assert_eq!((world.sessions(1), world.core(1).applied()), (64, before));
    assert!(world.core(1).leak_check().contains(&("entries to be applied", 1 + 64)));
    assert_eq!((world.core(1).has_backlog(), world.core(1).next_deadline()), (true, Some(MonoTime::ZERO)));
    world.behind.clear();
    world.settle();
    assert_eq!((world.sessions(1), world.core(1).has_backlog()), (100, false));
    let counted =
        [1, 2].map(|node| world.core(node).status()).map(|status| (status.proposals.count, status.commits));
    assert_eq!(counted, [(100, 100), (0, 0)]);
}

#[test]
fn a_server_is_settled_when_it_waits_neither_for_its_disk_nor_for_commands_of_its_clients() {
    let mut world = World::led_by_first(3);
    world.stuck.insert(2);
    world.ask_session(1);
    world.settle();
    world.muted.insert(3);
    world.ask_session(3);
    world.settle();
    let told = [1, 2, 3].map(|node| (world.core(node).is_durable(), world.core(node).is_settled()));
    assert_eq!(told, [(true, true), (false, false), (true, false)]);
    assert_eq!(world.core(1).leak_check(), []);
    assert_eq!(world.core(2).leak_check(), [("rounds that are not durable", 1)]);
    assert!(world.core(3).leak_check().contains(&("commands of clients", 1)));
}

#[test]
fn pending_barriers_and_snapshot_requests_appear_in_the_leak_check() {
    let mut world = World::led_by_first(1);
    ask_barrier(&mut world, 1, 1);
    assert_eq!(world.core(1).leak_check(), [("barriers", 1)]);
    for snapshots in [1, 2] {
        world.core(1).request_snapshot();
        world.settle();
        assert_eq!(world.core(1).leak_check(), [("snapshots to be written", snapshots)]);
    }
}

#[test]
fn an_exceeded_quota_is_reported_once_by_the_clients_server() {
    let mut world = World::led_by_first(2);
    world.ask_session(2);
    world.settle();
    let acl = open_acl();
    let znodes = [
        ("/a", ""),
        ("/zookeeper/quota/a", ""),
        ("/zookeeper/quota/a/zookeeper_limits", "count=1,bytes=-1"),
        ("/zookeeper/quota/a/zookeeper_stats", "count=0,bytes=0"),
        ("/a/b", ""),
    ];
    for (sequence, (path, data)) in (1..).zip(znodes) {
        let (data, acl) = (Some(data.as_bytes()), Some(acl.iter().map(AclEntry::from).collect()));
        let create = Create { form: CreateForm::Create, path: path.into(), data, acl, flags: 0 };
        write(&mut world, 2, sequence, &Request::Create(create));
    }
    world.settle();
    // The count for the quota is a slow command, which only the core's own thread applies.
    let now = world.now;
    world.cores.iter_mut().for_each(|core| core.advance(now, now.get() as i64).unwrap());
    assert!(!world.cores.iter().any(Core::has_backlog));
    let [quota] = &world.core(2).take_over_quota()[..] else { panic!("one quota") };
    assert_eq!((&*quota.path, quota.limit, quota.value), ("/a", 1, 2));
    assert!(world.cores.iter_mut().all(|core| core.take_over_quota().is_empty()));
}

#[test]
fn a_leader_stall_is_logged_recorded_and_still_counted_after_step_down() {
    let mut world = World::led_by_first(2);
    world.ask_session(1);
    world.settle();
    let (session, now) = (session_of(&mut world, 1), world.now);
    let peer = ([192, 0, 2, 1], 1).into();
    world.core(1).replica.recorder().connected(session, Generation(1), peer, 4_000, &[], now);
    world.skip(Millis(1_500));
    assert!(world.news.contains(&(1, CoreNotice::Stalled(Millis(1_500)))));
    assert!(world.core(1).hand_over());
    world.settle();
    let (now, core) = (world.now, world.core(1));
    assert_eq!((core.is_leader(), core.status().stalled_ms), (false, Millis(1_500)));
    let record = core.replica.recorder().describe(session, &core.replica.state().read(), now).unwrap();
    let record: Value = serde_json::from_slice(&record).unwrap();
    assert_eq!(record["stalls"], json!([{ "until_ms": now.get(), "for_ms": 1_500 }]));
}

#[test]
fn a_frame_that_cannot_be_read_is_logged_and_stops_nothing() {
    let mut world = World::led_by_first(2);
    world.news.clear();
    let now = world.now;
    world.core(1).frame(NodeId(2), Bytes::new(), now).unwrap();
    world.settle();
    assert!(
        matches!(world.news[..], [(1, CoreNotice::BadFrame { node: NodeId(2), .. })]),
        "{:?}",
        world.news
    );
}

#[test]
fn a_gap_of_more_than_half_a_second_is_reported_once_as_a_stall() {
    let mut world = World::led_by_first(3);
    let stalls = [500, 501, 0].map(|gap| {
        world.skip(Millis(gap));
        world.core(2).take_stall()
    });
    assert_eq!(stalls, [None, Some(Millis(501)), None]);
}
