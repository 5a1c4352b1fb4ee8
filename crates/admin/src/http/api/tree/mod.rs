//! Znode resources. Reads use this server's local state, and writes go through a client session.

pub(super) mod change_history;
pub(super) mod changes;
pub(super) mod children;
pub(super) mod search;
pub(super) mod subtree;
pub(super) mod watchers;
pub(super) mod znode;

use std::time::{Duration, Instant};

use ostler_tree::{Owner, State, ZnodeRef};
use ostler_types::{Perms, SessionId};
use parking_lot::RwLockReadGuard;
use serde::Serialize;

use super::caller::Caller;
use super::error::{ApiError, Result};
use crate::http::Context;

/// Maximum wait for an incrementally applied command, which normally completes in a fraction of this time.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The kind of a znode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Kind {
    Persistent,
    Ephemeral { owner: String },
    Container,
    Ttl { ttl_ms: i64 },
}

impl Kind {
    fn of(znode: &ZnodeRef<'_>) -> Kind {
        match znode.owner() {
            Owner::Persistent => Kind::Persistent,
            Owner::Ephemeral(session) => Kind::Ephemeral { owner: session.to_string() },
            Owner::Container => Kind::Container,
            Owner::Ttl(ttl_ms) => Kind::Ttl { ttl_ms },
        }
    }
}

/// Joins a parent path and a child name.
fn child(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

/// Locks the state for reading, after waiting until no partially applied command is visible at `path`.
pub(super) fn settled<'f>(context: &'f Context, path: &str) -> RwLockReadGuard<'f, State> {
    let began = Instant::now();
    loop {
        let state = context.server.state.read();
        if state.is_settled_at(path) || began.elapsed() > SETTLE_TIMEOUT {
            return state;
        }
        drop(state);
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Returns the znode at `path` if `caller` may read it.
fn readable<'s>(state: &'s State, path: &str, caller: &Caller) -> Result<ZnodeRef<'s>> {
    let znode = state.lookup(path).ok_or_else(|| ApiError::no_node(path))?;
    if !state.is_allowed(&znode, Perms::READ, &caller.identities) {
        return Err(caller.refusal(&format!("Permission denied: the ACL of {path} does not allow reading.")));
    }
    Ok(znode)
}

fn owner(znode: &ZnodeRef<'_>) -> Option<SessionId> {
    match znode.owner() {
        Owner::Ephemeral(session) => Some(session),
        Owner::Persistent | Owner::Container | Owner::Ttl(_) => None,
    }
}
