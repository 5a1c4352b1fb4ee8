//! Restoring a subtree.

use ostler_types::{ErrorCode, NodeKind};
use ostler_wire::put_back::{Act, Step, encode};

use super::*;
use crate::replica::restore_subtree::{memory_for, steps};

/// Stages the steps for a world-readable znode `/t`.
fn with_steps(data: &[u8]) -> (World, Client) {
    let (mut world, mut client) = World::with_client();
    let (data, acl, kind) = (Some(data), anyone(Perms::READ), NodeKind::Plain);
    let act = Act::Create { data, acl, kind, version: 0, aversion: 0, ctime: 1, mtime: 2 };
    world.carry_out(&[client.create("/steps-0", &encode(&[Step { path: "/t".into(), act }]), 0)]);
    (world, client)
}

#[test]
fn a_znode_is_restored_with_its_acl() {
    let (mut world, mut client) = with_steps(b"");
    world.carry_out(&[client.restore_subtree()]);
    let state = world.replica.state.read();
    let znode = state.lookup("/t").unwrap();
    assert_eq!([Perms::READ, Perms::WRITE].map(|perms| znode.acl().allows(perms, &[])), [true, false]);
}

#[test]
fn data_needs_memory_twice() {
    let needed = |data: &[u8]| memory_for(&with_steps(data).0.replica.state.read(), "/steps-");
    assert_eq!(needed(&[7; 10_000]) - needed(b""), 20_000);
}

#[test]
fn readers_run_while_the_pieces_are_collected() {
    let (mut world, mut client) = with_steps(b"");
    world.replied();
    world.carry_out(&[client.restore_subtree()]);
    assert_eq!(world.replied(), [["settled", "reply"]]);
}

#[test]
fn the_recorded_outcome_matches_the_reply() {
    let (mut world, mut client) = with_steps(b"");
    client.xid = Some(Xid(7));
    world.carry_out(&[client.restore_subtree(), client.restore_subtree()]);
    let state = world.replica.state.read();
    let kept = state.session(client.last.session).unwrap().in_doubt.as_ref().unwrap().outcomes();
    let kept: Vec<_> = kept.map(|kept| (kept.error, kept.reply.as_ref().unwrap().len())).collect();
    // A Stat has 68 bytes.
    assert_eq!(kept, [(0, 68), (ErrorCode::NodeExists.code(), 0)]);
}

#[test]
fn pieces_of_more_than_64_mib_are_no_steps() {
    const MOST: usize = 64 << 20;
    let (mut world, mut client) = World::with_client();
    for (piece, bytes, gathered) in [("/steps-0", MOST, MOST), ("/steps-1", 1, 0)] {
        world.apply(&[client.create(piece, &vec![0; bytes], 0)]);
        assert_eq!(steps(&mut ApplyGuard::new(&world.replica.state, &[], None), "/steps-").len(), gathered);
    }
}
