//! Multis of ClickHouse that exceed `jute.maxbuffer`. A mutation takes a block number in every partition with one multi.
//!
//! Every server must apply such a multi, and a small one could be killed by it at each start. So it enters the log only if all members
//! have reported enough memory. It is refused with BADARGUMENTS like any oversized request, because ClickHouse ends its session at
//! the error for a lack of memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ostler_tree::State;
use ostler_types::{ServerId, WriteId};
use ostler_wire::{AclEntry, OpCode, RequestHeader};

use super::growth::Cost;
use crate::frontend::FrontendSettings;
use crate::frontend::connection::Connection;
use crate::frontend::connection::connections::Connections;
use crate::frontend::request::operation::Operation;
use crate::frontend::request::write_request::{Step, WriteRequest};
use crate::shared::ensemble_view::Capacity;

/// Copies of its bytes that a server holds at once for a write, whatever its operations are.
const COPIES: u64 = 5;
/// A multi of the shortest operations takes this many times its length once it is decoded, which precedes the estimate of its cost.
const DECODED_PER_BYTE: u64 = 12;

/// The reason why a request is refused for its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Oversize {
    /// The request exceeds `jute.maxbuffer`.
    Limit,
    /// A multi of ClickHouse exceeds its own, higher limit.
    MultiLimit,
    /// One operation of such a multi exceeds `jute.maxbuffer`.
    Operation,
    /// This member has not reported its memory: it has been down since this server started.
    Unreported(Option<ServerId>),
    /// This member lacks the memory.
    Memory(Option<ServerId>),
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
        _ if DECODED_PER_BYTE * len as u64 > settings.admission.headroom() => {
            Err(Oversize::Memory(Some(settings.server)))
        }
        _ => Ok(()),
    }
}

/// Reserves the memory for decoding a multi of `len` bytes.
#[cold]
pub(in crate::frontend) fn reserve_decoding(
    len: usize,
    settings: &FrontendSettings,
) -> Result<Reservation, Oversize> {
    let (reservation, total) =
        Reservation::new(&settings.ensemble.multi_bytes().decoding, DECODED_PER_BYTE * len as u64);
    if total <= settings.admission.headroom() {
        Ok(reservation)
    } else {
        Err(Oversize::Memory(Some(settings.server)))
    }
}

/// The large multis that a frontend has submitted, and that are not answered yet.
#[derive(Debug, Default)]
pub(in crate::frontend) struct LargeMultis(Vec<(WriteId, Reservation)>);

/// The memory of one large multi, which counts for all frontends of the server until it is dropped.
#[derive(Debug)]
pub(in crate::frontend) struct Reservation {
    total: Arc<AtomicU64>,
    bytes: u64,
}

impl Reservation {
    /// Adds `bytes` to a total, and returns the new total too.
    fn new(total: &Arc<AtomicU64>, bytes: u64) -> (Reservation, u64) {
        (Reservation { total: total.clone(), bytes }, total.fetch_add(bytes, Ordering::Relaxed) + bytes)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl LargeMultis {
    pub(in crate::frontend) fn submitted(&mut self, write: WriteId, reservation: Reservation) {
        self.0.push((write, reservation));
    }

    #[inline]
    pub(in crate::frontend) fn len(&self) -> usize {
        self.0.len()
    }

    /// Releases the memory of those that are answered, or whose connection has gone.
    #[cold]
    pub(in crate::frontend) fn release_answered(&mut self, connections: &Connections) {
        self.0.retain(|(write, _)| {
            let connection = connections.of_session(write.session).map(|id| &connections[id]);
            let connection = connection.filter(|it| it.session.generation() == write.generation);
            connection
                .and_then(|it| it.queue().oldest_write())
                .is_some_and(|(oldest, _)| oldest <= write.sequence)
        });
    }
}

/// Decides whether a large multi of `len` bytes may enter the log.
///
/// Servers do not know of each other's multis in flight. So each may use an equal share of the memory for those that wait to be applied,
/// and only one is applied at a time.
#[cold]
pub(in crate::frontend) fn reserve(
    write: &WriteRequest<'_>,
    len: usize,
    cost: Cost,
    settings: &FrontendSettings,
    state: &State,
) -> Result<Reservation, Oversize> {
    // So every znode can still be exported to ZooKeeper, and read by its clients.
    if write.any(|step| single_frame_len(&step) > settings.max_frame) {
        return Err(Oversize::Operation);
    }
    let FrontendSettings { admission, ensemble, server, .. } = settings;
    let (reservation, waiting) = Reservation::new(&ensemble.multi_bytes().waiting, cost.kept + len as u64);
    let peak =
        waiting * state.membership().members.len().max(1) as u64 + cost.transient.max(COPIES * len as u64);
    match ensemble.least_capacity() {
        Some(Capacity { server, bytes: None }) => Err(Oversize::Unreported(server)),
        Some(Capacity { server, bytes: Some(bytes) }) if state.footprint() + peak > bytes => {
            Err(Oversize::Memory(server))
        }
        _ if cost.kept > 0 && !admission.growth_allowed()
            || !admission.can_apply(cost.kept, peak - cost.kept) =>
        {
            Err(Oversize::Memory(Some(*server)))
        }
        _ => Ok(reservation),
    }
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
