//! Snapshots: the state at one log index, written while it goes on changing.
//!
//! Only the small tables are copied. A walk visits the sessions and then the places of the znodes one by one, in slices
//! of any length. A write that changes one which the walk has not reached first puts the old record aside, and the walk
//! writes that one. So the result is exactly the state at the moment when the walk began (invariant 16).
//!
//! A snapshot is a sequence of records; `docs/reference/log-and-snapshot.md` describes them byte by byte.

mod records;
mod restore;
mod walk;

pub(crate) use records::{encode_membership, encode_witness};
pub use restore::{RestoreError, Restorer};
pub use walk::{Progress, SnapshotWalk, WalkRemains};
pub(crate) use walk::{SessionStash, Stash};
