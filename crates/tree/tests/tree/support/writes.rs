//! Single writes to a [world](super::commands::world), by a client without identities.

use ostler_tree::{Change, Outcome, State, Verdict};
use ostler_types::{ErrorCode, NodeKind};

use super::commands::{Auth, List, Op, Step, take};

/// The next write of this session. Returns its changes.
pub(crate) fn write(state: &mut State, session: u64, op: Op) -> Result<Vec<Change>, ErrorCode> {
    match take(state, &Step::Write { session, behind: 0, ahead: 0, auth: Auth::Nobody, op }) {
        Some((Outcome::Write(Verdict::Applied { result, .. }), changes)) => result.map(|_| changes),
        other => panic!("{other:?}"),
    }
}

/// The create of an open znode; flags 1 make it ephemeral, 4 a container.
pub(crate) fn create(path: &'static str, data: &'static str, flags: i32) -> Op {
    let kind = if flags == 4 { NodeKind::Container } else { NodeKind::Plain };
    Op::Create { path, data: Some(data), acl: List::Open, flags, kind, stat: false }
}
