//! Paths of the benchmark's znodes.
//!
//! ```text
//! ROOT/d0000003/n0003017             targets of requests, `--siblings` per parent
//! ROOT/d0000003/x00012-000000009     created by session 12 among them
//! ROOT/s00012/c0000000009            created by session 12 below its own parent
//! ROOT/p0/c0000004                   children listed by the `children` operation
//! ROOT/n0000000, ROOT/v0000007       the watched znode; the ephemeral znode of a storm victim
//! ```

/// Digits in a znode or parent number, a session number, and the number of a created znode.
pub(super) const ZNODE_DIGITS: usize = 7;
pub(super) const SESSION_DIGITS: usize = 5;
pub(super) const CREATED_DIGITS: usize = 9;
/// Digits that the server appends to the name of a sequential znode.
pub(super) const SEQUENCE_DIGITS: usize = 10;

/// A parent of znodes that requests choose from.
pub(super) fn parent(root: &str, parent: u32) -> String {
    format!("{root}/d{parent:0ZNODE_DIGITS$}")
}

/// A znode that requests choose from.
pub(super) fn znode(root: &str, parent: u32, number: u32) -> String {
    format!("{root}/d{parent:0ZNODE_DIGITS$}/n{number:0ZNODE_DIGITS$}")
}

/// A znode that a session creates under a shared parent.
pub(super) fn created_among(root: &str, parent: u32, session: u32, number: u32) -> String {
    format!("{root}/d{parent:0ZNODE_DIGITS$}/x{session:0SESSION_DIGITS$}-{number:0CREATED_DIGITS$}")
}

/// A session's private znode.
pub(super) fn session(root: &str, session: u32) -> String {
    format!("{root}/s{session:0SESSION_DIGITS$}")
}

/// A znode that a session creates under its private parent.
pub(super) fn created(root: &str, session: u32, number: u32) -> String {
    format!("{}{number:0SEQUENCE_DIGITS$}", created_prefix(root, session))
}

/// The same without its number.
pub(super) fn created_prefix(root: &str, session: u32) -> String {
    format!("{root}/s{session:0SESSION_DIGITS$}/c")
}

/// A znode whose children are listed.
pub(super) fn listed(root: &str, index: usize) -> String {
    format!("{root}/p{index}")
}

/// A child of a listed znode, with a name of at least `name_bytes`.
pub(super) fn child(root: &str, index: usize, number: u32, name_bytes: u32) -> String {
    let digits = ZNODE_DIGITS.max((name_bytes as usize).saturating_sub(1));
    format!("{root}/p{index}/c{number:0digits$}")
}

/// The znode that all sessions watch.
pub(super) fn watched(root: &str) -> String {
    format!("{root}/n{:0ZNODE_DIGITS$}", 0)
}

/// A znode that does not exist, for a watch to wait for.
pub(super) fn missing(root: &str, number: u32) -> String {
    format!("{root}/m{number:0CREATED_DIGITS$}")
}

/// The ephemeral znode of a storm's victim.
pub(super) fn victim(root: &str, victim: u32) -> String {
    format!("{root}/v{victim:0ZNODE_DIGITS$}")
}

/// Returns the number of the victim that owns this ephemeral znode.
pub(super) fn victim_number(root: &str, path: &str) -> Option<u32> {
    path.strip_prefix(root)?.strip_prefix("/v")?.parse().ok()
}

/// Whether a child of the root has children.
pub(super) fn has_children(name: &str) -> bool {
    name.starts_with(['d', 's', 'p'])
}
