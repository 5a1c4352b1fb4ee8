//! Multis of ClickHouse that exceed `jute.maxbuffer`. A mutation takes a block number in every partition with one multi.
//!
//! Every server must apply such a multi, and a small one could be killed by it at each start. So it enters the log only if all members
//! have reported enough memory. It is refused with BADARGUMENTS like any oversized request, because ClickHouse ends its session at
//! the error for a lack of memory.

use ostler_tree::State;
use ostler_wire::{AclEntry, OpCode, RequestHeader};

use super::growth::Cost;
use crate::frontend::FrontendSettings;
use crate::frontend::connection::Connection;
use crate::frontend::request::operation::Operation;
use crate::frontend::request::write_request::{Step, WriteRequest};
use crate::peer::CAPACITY_VERSION;

/// A multi is received only if the headroom is this many times its length. Applying it takes at least five times as much.
const HEADROOM_PER_BYTE: u64 = 8;

/// The reason why a request is refused for its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Oversize {
    /// The request, or one operation of a large multi, exceeds `jute.maxbuffer`.
    Limit,
    /// A multi of ClickHouse exceeds its own, higher limit.
    MultiLimit,
    /// A member runs a release that does not report its memory.
    OlderMember,
    Memory,
}

impl FrontendSettings {
    /// The longest frame that a connection may send for this operation.
    pub(in crate::frontend) fn max_frame_of(&self, connection: &Connection, operation: Operation) -> usize {
        if operation.nearest() == OpCode::Multi { self.max_multi_of(connection) } else { self.max_frame }
    }

    #[inline]
    pub(in crate::frontend) fn max_multi_of(&self, connection: &Connection) -> usize {
        if connection.keeper.is_recognised() {
            self.max_keeper_multi.max(self.max_frame)
        } else {
            self.max_frame
        }
    }
}

/// Decides whether a frame of `len` bytes, which exceeds `jute.maxbuffer`, is received whole.
#[cold]
pub(in crate::frontend) fn admit_frame(
    connection: &Connection,
    operation: Operation,
    len: usize,
    settings: &FrontendSettings,
) -> Result<(), Oversize> {
    match settings.max_frame_of(connection, operation) {
        limit if limit == settings.max_frame => Err(Oversize::Limit),
        limit if len > limit => Err(Oversize::MultiLimit),
        _ if !settings.ensemble.supports(CAPACITY_VERSION) => Err(Oversize::OlderMember),
        _ if len as u64 > settings.admission.headroom() / HEADROOM_PER_BYTE => Err(Oversize::Memory),
        _ => Ok(()),
    }
}

/// Decides whether a large multi may enter the log. The writes in flight on this frontend may add `in_flight` bytes to the tree first.
#[cold]
pub(in crate::frontend) fn admit_write(
    write: &WriteRequest<'_>,
    cost: Cost,
    in_flight: u64,
    settings: &FrontendSettings,
    state: &State,
) -> Result<(), Oversize> {
    // So every znode can still be exported to ZooKeeper, and read by its clients.
    if write.any(|step| single_frame_len(&step) > settings.max_frame) {
        return Err(Oversize::Limit);
    }
    if !settings.ensemble.supports(CAPACITY_VERSION) {
        return Err(Oversize::OlderMember);
    }
    let FrontendSettings { admission, ensemble, .. } = settings;
    let kept = in_flight + cost.kept;
    let has_memory = admission.growth_allowed()
        && admission.can_apply(kept, cost.transient)
        && state.footprint() + kept + cost.transient <= ensemble.least_capacity();
    if has_memory { Ok(()) } else { Err(Oversize::Memory) }
}

/// The length of the frame that an operation would have as a request of its own.
fn single_frame_len(step: &Step<'_>) -> usize {
    const INT: usize = size_of::<i32>();
    let field = |bytes: Option<usize>| INT + bytes.unwrap_or(0);
    let entry = |it: &AclEntry<'_>| {
        INT + field(it.scheme.as_deref().map(str::len)) + field(it.id.as_deref().map(str::len))
    };
    let acl = |acl: Option<&[AclEntry<'_>]>| field(acl.map(|acl| acl.iter().map(entry).sum()));
    let content = match *step {
        Step::Create(create) => field(create.data.map(<[u8]>::len)) + acl(create.acl.as_deref()),
        Step::SetData { data, .. } => field(data.map(<[u8]>::len)),
        Step::SetAcl { acl: entries, .. } => acl(entries),
        Step::Delete { .. } | Step::TryDelete { .. } | Step::DeleteSubtree { .. } | Step::Check { .. } => 0,
    };
    // The last field is the version or the flags.
    RequestHeader::BYTES + field(Some(step.path().len())) + content + INT
}
