//! The writes of ClickHouse Keeper (semantics, "ClickHouse Keeper's writes").

use ostler_tree::State;
use ostler_types::ErrorCode::{BadArguments, BadVersion, NoAuth, NodeExists};
use ostler_types::EventType::{NodeChildrenChanged, NodeDeleted};

use crate::support::commands::{List, Op, all_paths, world};
use crate::support::writes::{create, write};

/// With `/a`, the first session's ephemeral `/a/b`, and `/locked`, which the client may not read.
fn state() -> State {
    let mut state = world();
    let lock = Op::SetAcl { path: "/locked", acl: List::User, version: 0 };
    for op in [create("/a", "", 0), create("/a/b", "", 1), create("/locked", "", 0), lock] {
        write(&mut state, 1, op).unwrap();
    }
    state
}

#[test]
fn checks_and_refusals_are_answered_and_change_no_znode() {
    let absent = |path, version| Op::CheckNotExists { path, version };
    let ensure = |path, flags| Op::CreateIfNotExists { path, data: None, acl: List::Open, flags };
    let stat = |path, children, owner| Op::CheckStat { path, version: -1, children, owner };
    let remove = |path| Op::RemoveRecursive { path, limit: 100 };
    let mut state = state();
    let before = (all_paths(&state), state.tree_digest());
    for (op, expected) in [
        (absent("/none", -1), Ok(0)),
        (absent("/a", -1), Err(NodeExists)),
        (absent("/a", 0), Err(NodeExists)),
        (absent("/a", 1), Ok(0)),
        (absent("/locked", 1), Err(NoAuth)),
        (absent("a", -1), Err(BadArguments)),
        (ensure("/a", 0), Ok(0)),
        (ensure("/a/b", 1), Ok(0)),
        (ensure("/new", 2), Err(BadArguments)),
        (stat("/a", -1, -1), Ok(0)),
        (stat("/a", 1, -1), Ok(0)),
        (stat("/a", 0, -1), Err(BadVersion)),
        (stat("/a/b", 0, 1), Ok(0)),
        (stat("/a/b", 0, 2), Err(BadVersion)),
        (stat("/locked", -1, -1), Err(NoAuth)),
        (Op::CheckStat { path: "/a", version: 1, children: -1, owner: -1 }, Err(BadVersion)),
        (remove("/locked/none"), Err(NoAuth)),
        (remove("/"), Err(BadArguments)),
        (remove("/zookeeper"), Err(BadArguments)),
        (remove("/zookeeper/quota"), Err(BadArguments)),
        (remove("/zookeepers"), Ok(0)),
    ] {
        assert_eq!(write(&mut state, 2, op.clone()).map(|changes| changes.len()), expected, "{op:?}");
        assert_eq!((all_paths(&state), state.tree_digest()), before, "{op:?}");
    }
}

#[test]
fn a_recursive_delete_triggers_events_for_each_znode_and_the_parent() {
    let changes = write(&mut state(), 2, Op::RemoveRecursive { path: "/a", limit: 2 }).unwrap();
    let events: Vec<_> = changes.iter().map(|change| (change.event, &*change.path)).collect();
    assert_eq!(events, [(NodeDeleted, "/a/b"), (NodeDeleted, "/a"), (NodeChildrenChanged, "/")]);
}
