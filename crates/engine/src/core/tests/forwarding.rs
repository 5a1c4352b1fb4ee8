//! Forwarding of commands to the leader, and replication of its entries.

use ostler_fairness::{Class, Ticket};
use ostler_wire::Request;

use super::clients::write;
use super::session_reports::frames;
use super::*;

/// The length of each frame with commands that node 2 has sent to node 1.
fn forwarded(world: &World) -> Vec<usize> {
    let lengths = frames(world, 2, 1).filter_map(|frame| match frame {
        PeerFrame::Forward { commands, .. } => Some(commands.len()),
        _ => None,
    });
    lengths.collect()
}

#[test]
fn commands_are_forwarded_again_after_a_reconnect_to_the_leader() {
    let mut world = World::led_by_first(3);
    world.muted.insert(2);
    world.ask_session(2);
    world.settle();
    world.link(2, 3, PEER_VERSION);
    world.settle();
    assert_eq!(forwarded(&world).len(), 1, "another link has nothing to do with it");
    assert_eq!(world.core(2).status().forwarded_again, 0);
    let now = world.now;
    world.core(2).link_down(NodeId(1), false, now);
    world.settle();
    assert_eq!(forwarded(&world).len(), 1, "there is no way");
    assert_eq!(world.core(2).status().forwarded_again, 1);
    world.muted.clear();
    world.link(1, 2, PEER_VERSION);
    world.settle();
    assert_eq!((forwarded(&world).len(), world.sessions(2)), (2, 1));
}

#[test]
fn commands_share_frames_of_up_to_a_mebibyte() {
    const DATA: usize = 400 << 10;
    let mut world = World::led_by_first(2);
    world.ask_session(2);
    world.settle();
    world.sent.clear();
    world.muted.insert(2);
    let data = vec![0; DATA];
    for sequence in 1..=5 {
        write(
            &mut world,
            2,
            sequence,
            &Request::SetData { path: "/".into(), data: Some(&data), version: -1 },
        );
    }
    world.settle();
    let writes: Vec<usize> = forwarded(&world).into_iter().map(|bytes| bytes / DATA).collect();
    assert_eq!(writes, [2, 2, 1]);
}

#[test]
fn entries_count_only_from_the_node_that_they_name_and_for_the_one_that_they_are_meant_for() {
    let mut world = World::led_by_first(3);
    world.muted.insert(1);
    world.ask_session(1);
    world.settle();
    let (append, now) = (frames(&world, 1, 2).next().unwrap().encode(), world.now);
    for (from, to, entries) in [(3, 2, 0), (1, 3, 0), (1, 2, 1)] {
        let before = world.core(to).status().last;
        world.core(to).frame(NodeId(from), append.clone(), now).unwrap();
        assert_eq!(world.core(to).status().last.0 - before.0, entries, "from {from} to {to}");
    }
}

#[test]
fn a_follower_that_is_asked_again_acknowledges_nothing_that_its_disk_has_not_written() {
    let mut world = World::led_by_first(2);
    world.stuck.insert(2);
    world.ask_session(1);
    world.pass(Millis(500));
    assert!(world.core(1).is_leader(), "heartbeats are answered");
    assert_eq!(world.sessions(1), 0);
}

#[test]
fn heartbeats_do_not_queue_for_the_disk() {
    let mut world = World::led_by_first(3);
    world.stuck.extend([1, 2]);
    world.ask_session(1);
    world.pass(Millis(300));
    assert_eq!(world.core(1).rounds.in_flight(), 1);
}

#[test]
fn a_follower_whose_queue_was_full_is_sent_one_append_until_it_answers() {
    let mut world = World::led_by_first(3);
    world.dead.insert(3);
    world.ask_session(1);
    world.settle();
    world.sent.clear();
    world.core(1).unreachable(NodeId(3));
    for _ in 0..3 {
        world.ask_session(1);
        world.settle();
    }
    assert_eq!((world.sessions(2), frames(&world, 1, 3).count()), (4, 1));
}

#[test]
fn commands_are_forwarded_again_if_the_same_server_leads_in_a_new_term() {
    let mut world = World::led_by_first(3);
    world.muted.insert(2);
    world.ask_session(2);
    world.settle();
    // The follower misses the election, so it is never without a leader.
    world.dead.insert(2);
    world.ask_session(1);
    world.pass(Millis(1_000));
    assert!(world.core(1).hand_over());
    world.pass(Millis(1_000));
    assert!(world.core(3).hand_over());
    world.pass(Millis(1_000));
    assert_eq!((world.core(3).role.leader(), world.sessions(1)), (Some(NodeId(1)), 1));
    world.muted.clear();
    world.dead.clear();
    world.pass(Millis(200));
    assert_eq!(world.sessions(1), 2);
}

/// Submits a long write of the only client of `node`.
fn write_with_ticket(world: &mut World, node: u64, sequence: u64) {
    write_with_events(world, node, sequence, 0);
}

fn write_with_events(world: &mut World, node: u64, sequence: u64, event_cost: u32) {
    let session = super::clients::session_of(world, node);
    let id = WriteId { session, generation: Generation(1), sequence: Sequence(sequence) };
    let mut commands = CommandBuffer::default();
    commands.push_command(&Command::Refused { id, error: ErrorCode::BadArguments });
    let class = Class { group: node, member: 0, weight: 1 };
    commands.tickets.add(
        0..commands.len(),
        Ticket { stream: session.0.cast_unsigned(), class, cost: 50_000, event_cost },
    );
    super::clients::receive(world, node, commands);
}

#[test]
fn commands_are_forwarded_with_their_tickets() {
    let mut world = World::led_by_first(2);
    world.ask_session(2);
    world.settle();
    write_with_ticket(&mut world, 2, 1);
    world.settle();
    let is_match =
        |frame: &PeerFrame| matches!(frame, PeerFrame::Forward { tickets, .. } if !tickets.is_empty());
    assert!(frames(&world, 2, 1).any(is_match));
    assert!(world.core(2).is_settled());
}

#[test]
fn writes_that_wait_in_the_schedule_survive_a_broken_link_and_a_new_leader() {
    let mut world = World::led_by_first(3);
    (1..=2).for_each(|node| world.ask_session(node));
    world.settle();
    world.stuck.extend([2, 3]);
    (1..=10).for_each(|sequence| (1..=2).for_each(|node| write_with_ticket(&mut world, node, sequence)));
    world.settle();
    world.link(1, 2, PEER_VERSION);
    world.settle();
    assert!(world.core(1).hand_over());
    world.stuck.clear();
    world.pass(Millis(3_000));
    assert!(!world.core(1).is_leader());
    assert!(
        (1..=3).all(|node| world.core(node).is_settled() && world.core(node).proposer.schedule().is_empty())
    );
}

#[test]
fn writes_with_many_events_wait_only_for_a_follower_with_watchers() {
    for (watching, event_cost, waits) in [(3, 10_000, true), (2, 10_000, false), (3, 0, false)] {
        let mut world = World::led_by_first(3);
        world.ask_session(2);
        let paths = vec![ostler_fairness::WatchedPath::new("/a", 100, 0)];
        world.core(watching).settings.ensemble.sharing().fan_out.set_local(0, paths);
        world.pass(Millis(100));
        world.stuck.insert(3);
        (1..=10).for_each(|sequence| write_with_events(&mut world, 2, sequence, event_cost));
        world.pass(Millis(100));
        assert_eq!(world.core(1).proposer.schedule().is_empty(), !waits);
        world.pass(Millis(1_500));
        assert!(world.core(1).proposer.schedule().is_empty(), "the wait has a timeout");
    }
}

#[test]
fn a_slow_command_is_left_to_the_cores_own_thread() {
    let mut world = World::led_by_first(2);
    world.ask_session(1);
    world.settle();
    world.behind.insert(2);
    let check = ostler_wire::multi::WriteOp::Check { path: "/".into(), version: -1 };
    write(&mut world, 1, 1, &Request::Multi(vec![check; 1_000]));
    world.settle();
    let (now, core) = (world.now, world.core(2));
    core.advance_with(now, now.get() as i64, Some(1_000), None).unwrap();
    assert!(core.has_backlog() && core.replica.state().read().applied_index() == core.applied());
    core.advance(now, now.get() as i64).unwrap();
    assert!(!core.has_backlog());
}

#[test]
fn commands_are_forwarded_again_to_a_leader_that_was_silent_only_if_its_link_broke() {
    for is_broken in [false, true] {
        let mut world = World::led_by_first(3);
        world.stuck.extend([1, 3]);
        world.ask_session(2);
        world.settle();
        world.core(2).replicator.leader_exited();
        world.settle();
        if is_broken {
            world.link(1, 2, PEER_VERSION);
        }
        world.pass(Millis(200));
        let forwards = frames(&world, 2, 1).filter(|frame| matches!(frame, PeerFrame::Forward { .. }));
        assert_eq!(forwards.count(), 1 + usize::from(is_broken));
    }
}

#[test]
fn the_leader_sends_heartbeats_during_a_long_command_and_expires_no_session_for_its_duration() {
    let mut world = World::led_by_first(2);
    world.ask_session(1);
    world.settle();
    let open = ostler_types::open_acl();
    let create = |number: usize| {
        let (form, path) = (ostler_wire::CreateForm::Create, format!("/{number}").into());
        let acl = Some(open.iter().map(Into::into).collect());
        ostler_wire::multi::WriteOp::Create(ostler_wire::Create { form, path, data: None, acl, flags: 1 })
    };
    write(&mut world, 1, 1, &Request::Multi((0..60_000).map(create).collect()));
    world.settle();
    let advance = |world: &mut World| {
        let now = world.now;
        world.core(1).advance(now, now.get() as i64).unwrap();
    };
    advance(&mut world);
    assert!(world.core(1).will_resume_command(), "the multi is suspended too");
    while world.core(1).will_resume_command() {
        advance(&mut world);
    }
    world.ask_session(2);
    world.settle();
    let (now, owner) = (world.now, world.core(1).replica.state().read().ephemeral_owners().next().unwrap());
    assert!(world.core(1).kill(owner, now, now.get() as i64));
    world.settle();
    advance(&mut world);
    assert!(world.core(1).will_resume_command());
    world.core(1).request_snapshot();

    // The other session has a timeout of 4 s.
    let (term, snapshots) = (world.core(1).status().term, world.snapshots);
    world.pass(Millis(10_000));
    assert_eq!((world.core(2).status().term, world.core(2).status().leader), (term, Some(NodeId(1))));
    assert_eq!(world.snapshots, snapshots, "a snapshot starts between two entries");
    while world.core(1).will_resume_command() {
        advance(&mut world);
    }
    world.pass(Millis(500));
    assert_eq!((world.sessions(1), world.core(1).status().stalled_ms), (1, Millis(10_000)));
}
