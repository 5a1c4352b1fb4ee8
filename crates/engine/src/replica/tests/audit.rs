//! Each command is audited by the right server.

use super::*;

const EPHEMERAL: i32 = 1;

fn operations(world: &World) -> Vec<&'static str> {
    world.audited.0.lock().iter().flat_map(|entry| &entry.acts).map(|act| act.operation).collect()
}

#[test]
fn a_server_audits_its_own_clients_writes_and_all_ephemeral_deletes() {
    let (mut world, mut ours) = World::with_client();
    world.apply(&sessions_of(Slot(2), 1));
    let mut theirs = world.newest_client();
    world.carry_out(&[ours.set()]);
    world.apply(&[theirs.create("/e", b"", EPHEMERAL), theirs.close()]);
    assert_eq!(operations(&world), ["setData", "ephemeralZNodeDeletionOnSessionCloseOrExpire"]);
}

#[test]
fn a_restart_audits_nothing_again() {
    let mut world = World::new();
    world.apply(&sessions_of(Slot(1), 1));
    let mut client = world.newest_client();
    world.apply(&[client.create("/e", b"", EPHEMERAL), client.close()]);
    assert_eq!(world.replica.take_ended()[0].ephemerals, 1);
    assert_eq!(operations(&world), [""; 0]);
}
