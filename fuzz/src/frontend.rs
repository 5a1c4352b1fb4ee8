//! Clients that send anything, to a whole server without sockets.

#[allow(dead_code, unreachable_pub, reason = "part of other crates' tests")]
#[path = "../../crates/engine/tests/frontends/world.rs"]
mod world;

use ostler_types::time::Millis;
use ostler_wire::OpCode;
use world::{Options, Peer, World};

use crate::pieces::Pieces;

/// More connections than this only repeat themselves.
const MAX_CONNECTIONS: usize = 8;

/// A sequence of steps of up to eight clients: bytes as they are, requests with any body for any opcode, whole handshakes,
/// connections cut, clients that stop reading, time that passes. Whatever arrives is answered in frames, and the state
/// stays what its digests say.
pub fn frontend(data: &[u8]) {
    let mut world = World::with(&Options { max_frame: 4096, unsent_limit: 64 << 10, ..Options::default() });
    let mut peers: Vec<Peer> = vec![world.connect(0, 10_000).peer, world.connect(1, 4_000).peer];
    let mut pieces = Pieces(data);
    let mut xid = 0;
    while !pieces.is_empty() {
        let action = pieces.byte();
        let peer = peers[usize::from(action >> 4) % peers.len()];
        match action & 15 {
            0 if peers.len() < MAX_CONNECTIONS => peers.push(world.open(usize::from(action >> 4) % 2)),
            1 if peers.len() < MAX_CONNECTIONS => {
                let peer = world.open(usize::from(action >> 4) % 2);
                world.ask_session(peer, 6_000, None);
                peers.push(peer);
            }
            2 => world.cut(peer),
            3 => world.advance(Millis(50) * u64::from(pieces.byte())),
            4 => {
                let length = usize::from(pieces.byte());
                world.send(peer, pieces.take(length));
            }
            5 => world.takes(peer, usize::from(pieces.byte())),
            6 => world.set_room(action >> 4 & 1 == 0),
            7 => world.settle(),
            8 => world.hold_disk = !world.hold_disk,
            9 => world.ask_session(peer, i32::from(pieces.word()), None),
            _ => {
                let op = i32::from(pieces.byte());
                let op = OpCode::ALL.get(op as usize).map_or(op - 128, |op| op.code());
                let body = pieces.chunk();
                xid += 1;
                world.ask_raw(peer, xid, op, body);
            }
        }
        world.frames(peer);
    }
    world.hold_disk = false;
    world.advance(Millis(200));
    let state = world.state.read();
    assert_eq!((state.agreement_digest(), state.tree_digest()), state.recompute_digests());
}
