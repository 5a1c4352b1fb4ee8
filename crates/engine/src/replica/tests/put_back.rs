//! Bringing back a subtree.

use ostler_types::NodeKind;
use ostler_wire::put_back::{Act, Step, encode};

use super::*;
use crate::replica::put_back::memory_for;

/// The steps for a znode `/t` that anybody may read are laid down.
fn with_steps(data: &[u8]) -> (World, Client) {
    let (mut world, mut client) = World::with_client();
    let (data, acl, kind) = (Some(data), anyone(Perms::READ), NodeKind::Plain);
    let act = Act::Create { data, acl, kind, version: 0, aversion: 0, ctime: 1, mtime: 2 };
    world.carry_out(&[client.create("/steps-0", &encode(&[Step { path: "/t".into(), act }]), 0)]);
    (world, client)
}

#[test]
fn a_znode_comes_back_with_its_acl() {
    let (mut world, mut client) = with_steps(b"");
    world.carry_out(&[client.put_back()]);
    let state = world.replica.state.read();
    let znode = state.lookup("/t").unwrap();
    assert_eq!([Perms::READ, Perms::WRITE].map(|perms| znode.acl().allows(perms, &[])), [true, false]);
}

#[test]
fn data_needs_memory_twice() {
    let needed = |data: &[u8]| memory_for(&with_steps(data).0.replica.state.read(), "/steps-");
    assert_eq!(needed(&[7; 10_000]) - needed(b""), 20_000);
}
