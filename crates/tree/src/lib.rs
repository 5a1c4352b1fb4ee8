//! Ostler's replicated state: znodes, ACLs, quotas, sessions and members, and the effect of each log entry on them.
//!
//! Everything here is deterministic. [`State::apply`] reads only a [`Command`] and the state, never a clock, a random
//! number, a local setting or the order of a hash map. All servers that apply the same log therefore have the same
//! state, which they verify by comparing [digests](State::agreement_digest). Numbers in parentheses refer to invariants
//! in `docs/internals/invariants.md`.
//!
//! * `state` applies commands. `transaction` validates and performs the operations of a write.
//! * `tree` has the undoable primitives of a transaction, which maintain digests, sizes and ephemerals.
//! * `znodes` is the in-memory znode store.
//! * `session` validates the sequence numbers of writes. `membership` tracks members and membership changes.
//! * `tenants` indexes and protects the znodes that define tenants.
//! * `incremental_apply` applies large commands in steps, so that readers are not blocked.
//! * `snapshot` writes the state at one log index concurrently with apply, and restores it.
//! * `change_log`, `write_pins` and `overflow_replies` keep the recent past, so that a session can continue on another server.
//!   `unchanged` can replace the first two.
//! * `import` converts from and to the state of Apache ZooKeeper.
//!
//! ```
//! use ostler_tree::{AclEntry, Command, Operation, OpResult, Outcome, State, Verdict};
//! use ostler_types::{LogIndex, NodeKind, Sequence, Slot, Term, WriteId};
//!
//! let mut state = State::new();
//! state.begin_entry(Term(1), LogIndex(1), 1_700_000_000_000);
//! let (server, boot, number) = (Slot(1), 1, 1);
//! state.apply(&Command::RegisterBoot { server, boot, nonce: 1 }, None);
//! let create = Command::CreateSession { server, boot, number, timeout_ms: 10_000, secret_hash: [0; 32] };
//! let Outcome::SessionCreated { session, generation, .. } = state.apply(&create, None) else { panic!() };
//!
//! let acl = Some(AclEntry::open());
//! let (path, data, flags, kind) = ("/app", Some(&b"hello"[..]), 0, NodeKind::Plain);
//! let operation = Operation::Create { path, data, acl, flags, kind, want_stat: false };
//! let id = WriteId { session, generation, sequence: Sequence(1) };
//! let mut changes = Vec::new();
//! let outcome = state.apply(&Command::Write { id, auth: &[], operation }, Some(&mut changes));
//! let Outcome::Write(Verdict::Applied { result, .. }) = outcome else { panic!() };
//! assert_eq!(result, Ok(OpResult::Created { path: "/app".into(), stat: None }));
//! assert_eq!(changes.len(), 2, "the znode was created, the root's children changed");
//! assert_eq!(state.lookup("/app").unwrap().data(), data);
//! ```

pub mod acl;
mod change_log;
mod command;
mod counters;
mod deleted_ephemerals;
mod digest;
mod enclosing;
pub mod footprint;
mod history;
mod import;
mod in_doubt;
pub mod incremental_apply;
mod keeper;
mod membership;
mod merge_sort;
mod outcome;
mod overflow_replies;
mod packed_changes;
mod pin;
mod quota;
mod read;
mod recount;
mod restore_subtree;
mod scan;
mod session;
mod session_ids;
mod settings;
pub mod snapshot;
mod state;
mod tenants;
#[cfg(any(test, feature = "testing"))]
pub mod test_writer;
mod transaction;
mod tree;
mod unchanged;
mod view;
mod witnessed_clock;
mod write_pins;
mod znodes;

pub use change_log::{
    Author, ChangeKind, HistoryLimits, LoggedChange, LoggedTransaction, RestrictedAncestor,
};
pub use command::{AclEntry, Command, EndCause, EndCondition, MAX_BOOT, Operation};
pub use deleted_ephemerals::EphemeralParent;
pub use digest::TREE_DIGEST_VERSION;
pub use enclosing::enclosing_subtree;
pub use import::{ImportError, Imported, Importer, NewZnode, Stamp, StoredZnode};
pub use in_doubt::{InDoubt, WriteOutcome};
pub use incremental_apply::Totals;
pub use keeper::{KeeperOperation, KeeperResult, MAX_UNDOABLE_REMOVALS};
pub use membership::{
    Deployment, LinesDifference, Member, Membership, MembershipChange, PendingChange, PendingReconfig,
    ReconfigRequest, ServerLines, Slots, Step, has_address, is_moved, is_placeholder, missing_lines,
    placeholder,
};
pub use merge_sort::MergeSort;
pub use outcome::{
    Change, Ignored, MultiResult, OpResult, Outcome, QuotaExceeded, QuotaResource, SessionEnded, Verdict,
    Void,
};
pub use packed_changes::PackedChanges;
pub use pin::Pin;
pub use read::{CleanerCandidate, CleanerCursor, Moment, Quota, ZnodeRef};
pub use restore_subtree::RestoreStep;
pub use scan::ScanCursor;
pub use scan::child_page::{ChildPage, Names, Selection};
pub use scan::search::{Match, Search, SearchScope};
pub use scan::subtree_sizes::{SubtreeSize, SubtreeSizes};
pub use session::{NextSecret, OfferedSecrets, SecretChange, Session, session_id};
pub use settings::Settings;
pub use state::{State, TreeDigest};
pub use tenants::{SizeLimits, TENANTS_ROOT, Tenant, TenantError, TenantWrite, Tenants};
pub use unchanged::{Aspect, Unchanged};
pub use view::{View, ZnodeKey};
pub use znodes::Owner;
