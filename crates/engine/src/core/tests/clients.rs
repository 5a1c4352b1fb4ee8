//! Helpers that submit client writes to a core, as a frontend would.

use ostler_types::Xid;
use ostler_wire::Request;

use super::*;
use crate::codec::command::{EncodedAuth, NumberedWrite, ProgramAnnouncement};

/// Submits a frontend's requests to the core of `node`.
pub(super) fn receive(world: &mut World, node: u64, commands: CommandBuffer) {
    let now = world.now;
    let requests = FrontendRequests {
        frontend: FrontendId(0),
        commands,
        handshakes: vec![],
        touches: vec![],
        heard_through: now,
        barrier: None,
        installs: 0,
    };
    world.core(node).receive(requests, now);
}

/// The session of `node`'s only client.
pub(super) fn session_of(world: &mut World, node: u64) -> SessionId {
    let state = world.core(node).replica.state().clone();
    let state = state.read();
    let (session, _) = state.sessions().find(|(_, row)| row.server == Slot(node as u8)).unwrap();
    session
}

/// The only client of `node` sends the write that has this number in its session.
pub(super) fn write(world: &mut World, node: u64, sequence: u64, request: &Request<'_>) {
    write_as(world, node, sequence, request, None);
}

/// Sends a write that may announce the client's program name.
pub(super) fn write_as(
    world: &mut World,
    node: u64,
    sequence: u64,
    request: &Request<'_>,
    introduction: Option<ProgramAnnouncement>,
) {
    let id =
        WriteId { session: session_of(world, node), generation: Generation(1), sequence: Sequence(sequence) };
    let mut frame = Vec::new();
    request.encode(Xid(1), &mut frame);
    let auth = EncodedAuth::new(&[]);
    let write = NumberedWrite { id, auth: &auth, xid: None, any_id: false, introduction };
    let mut commands = CommandBuffer::default();
    commands.push_write(&write, request.op(), &frame[12..]);
    receive(world, node, commands);
}
