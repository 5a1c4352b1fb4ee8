//! Entries and snapshots that change the membership or the leader.

use ostler_tree::Member;
use ostler_types::NodeId;
use ostler_types::member::ServerSpec;

use super::*;

#[test]
fn entries_without_commands_count_as_applied_and_have_checkpoints() {
    let mut world = World::new();
    let applied = |world: &World| world.replica.state.read().applied_index();
    world.apply_in_turns(&[], 1);
    assert_eq!(applied(&world), LogIndex(1));
    let index = LogIndex(CHECKPOINT_ENTRIES);
    let change = MembershipEntry { step: Step::AddVoter, node: NodeId(9), context: Bytes::new() };
    world.replica.apply_membership(&log_entry(index.0, &Bytes::new()), &change);
    assert_eq!(applied(&world), index);
    assert_eq!(world.replica.checkpoint(index), Some(world.replica.state.read().agreement_digest()));
}

#[test]
fn a_server_with_a_large_id_learns_its_slot_from_the_log_or_from_a_snapshot() {
    let member = |id: i64| {
        let spec = ServerSpec::parse(&format!("host{id}:2888:3888")).unwrap();
        (ServerId::new(id).unwrap(), Member { node: Some(NodeId(id.cast_unsigned())), spec })
    };
    let mut world = World::new();
    world.replica.settings.server = ServerId::new(1_001).unwrap();
    world.apply(&[encoded(&Command::AdoptMembers { members: [1_000, 1_001].map(member).into() })]);
    assert_eq!(world.replica.slot(), Slot(253));

    let mut snapshot = State::with_index_seed(7);
    snapshot.apply(&Command::AdoptMembers { members: [999, 1_000, 1_001].map(member).into() }, None);
    world.replica.install(snapshot);
    assert_eq!(world.replica.slot(), Slot(252));
}
