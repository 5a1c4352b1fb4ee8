//! Snapshot triggers other than `snapCount`.

use super::*;

/// Starts a snapshot, and counts the writes until the next one is due, given this much additional replay memory.
fn writes_until_due(world: &mut World, client: &mut Client, replayed_bytes: u64) -> Option<u64> {
    world.replica.snapshot_taken();
    world.replica.replayed_bytes = replayed_bytes;
    (1..100).find(|_| {
        world.carry_out(&[client.set()]);
        world.replica.snapshot_due()
    })
}

#[test]
fn with_many_records_a_snapshot_waits_for_more_writes_unless_the_log_is_large() {
    let (mut world, mut client) = World::with_client();
    world.replica.settings.snap_count = 5;
    world.apply(&sessions_of(Slot(2), 59));
    let records = 60 + world.replica.state.read().node_count() as u64;
    let writes = writes_until_due(&mut world, &mut client, 511 << 20).unwrap();
    assert!((records / 2..records).contains(&writes), "{writes} writes, {records} records");
    assert_eq!(writes_until_due(&mut world, &mut client, 512 << 20), Some(5));
}

#[test]
fn a_snapshot_is_due_when_the_log_has_reached_its_size_limit() {
    let (mut world, mut client) = World::with_client();
    let one = world.entry(&[world.newest_client().set()]).len() as u64;
    for (limit, writes) in [(3 * one, 3), (3 * one + 1, 4)] {
        world.replica.settings.snap_bytes = Some(limit);
        assert_eq!(writes_until_due(&mut world, &mut client, 0), Some(writes));
    }
}

#[test]
fn writes_wait_for_a_snapshot_that_they_have_outrun_and_sessions_do_not() {
    let (mut world, _) = World::with_client();
    let session = world.newest_client().last;
    let write = |world: &mut World, sequence| {
        let mut commands = CommandBuffer::default();
        let id = WriteId { sequence: Sequence(sequence), ..session };
        commands.push_command(&Command::Refused { id, error: ostler_types::ErrorCode::NoNode });
        world.replica.receive(FrontendId(0), commands, Vec::new(), 0, NOW);
        world.settle();
        world.replied().concat()
    };
    world.replica.limit_replay(1);
    assert_eq!(write(&mut world, 1), ["reply"], "no snapshot is running");
    world.replica.snapshot_taken();
    world.replica.set_snapshot_running(true);
    assert_eq!(write(&mut world, 2), ["reply"]);
    assert!(write(&mut world, 3).is_empty());
    world.replica.limit_replay(u64::MAX);
    assert!(write(&mut world, 4).is_empty(), "it must not overtake the one before");
    world.ask_session();
    world.settle();
    assert_eq!((world.replied().concat(), world.replica.is_settled()), (vec!["session"], false));
    world.replica.set_snapshot_running(false);
    world.settle();
    assert_eq!(world.replied().concat(), ["reply"; 2]);
}
