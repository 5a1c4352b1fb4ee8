//! Session passwords. ZooKeeper does not store them: it computes them from the id.

use crate::SessionId;

/// The number that ZooKeeper mixes into each id (`ZooKeeperServer.superSecret`). It is the same everywhere.
const SUPER_SECRET: i64 = 0xb341_5c00;

/// The password with which a client of ZooKeeper proves that a session is its own: the first 16 bytes of
/// `java.util.Random`, seeded with the id.
pub fn session_password(session: SessionId) -> [u8; 16] {
    // The generator of java.util.Random, as its documentation specifies it.
    const MULTIPLIER: u64 = 0x5_deec_e66d;
    const MASK: u64 = (1 << 48) - 1;
    let mut state = ((session.0 ^ SUPER_SECRET).cast_unsigned() ^ MULTIPLIER) & MASK;
    let mut password = [0; 16];
    for chunk in password.as_chunks_mut().0 {
        state = (state.wrapping_mul(MULTIPLIER).wrapping_add(0xb)) & MASK;
        *chunk = ((state >> 16) as u32).to_le_bytes();
    }
    password
}
