//! Znode resources. Reads use this server's local state, and writes go through a client session.

pub(super) mod change_history;
pub(super) mod changes;
pub(super) mod children;
pub(super) mod lock;
pub(super) mod search;
pub(super) mod subtree;
pub(super) mod watchers;
pub(super) mod znode;

use ostler_tree::{Owner, View, ZnodeKey};
use ostler_types::Perms;
use serde::Serialize;

use crate::http::{ApiError, Caller, Result};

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
    fn of(owner: Owner) -> Kind {
        match owner {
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

/// Returns the znode at `path` if `caller` may read it.
fn readable(view: &View<'_>, path: &str, caller: &Caller) -> Result<ZnodeKey> {
    let znode = view.lookup(path).ok_or_else(|| ApiError::no_node(path))?;
    if !view.allows(znode, Perms::READ, &caller.identities) {
        return Err(caller.refusal(&format!("Permission denied: the ACL of {path} does not allow reading.")));
    }
    Ok(znode)
}
