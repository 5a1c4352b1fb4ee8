//! From a state to the bytes of its snapshot, and back.

use ostler_tree::State;
use ostler_tree::snapshot::{Progress, RestoreError, Restorer};

pub(crate) fn snapshot(state: &mut State) -> Vec<u8> {
    let mut stream = Vec::new();
    let mut walk = state.begin_snapshot_walk();
    while state.walk_slice(&mut walk, 16, &mut stream) == Progress::More {}
    state.end_snapshot_walk();
    stream
}

/// Feeds the stream in pieces of this many bytes.
pub(crate) fn restore(stream: &[u8], piece: usize) -> Result<State, RestoreError> {
    let mut restorer = Restorer::new(77);
    for piece in stream.chunks(piece) {
        restorer.feed(piece)?;
    }
    restorer.finish()
}
