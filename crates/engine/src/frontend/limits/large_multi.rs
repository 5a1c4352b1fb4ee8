//! Multis of ClickHouse that exceed `jute.maxbuffer`. A mutation takes a block number in every partition with one multi.
//!
//! Every server must apply such a multi, and a small one could be killed by it at each start. So it enters the log only if all members
//! have reported enough memory. It is refused with BADARGUMENTS like any oversized request, because ClickHouse ends its session at
//! the error for a lack of memory.

use std::borrow::Cow;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ostler_tree::State;
use ostler_types::{ServerId, WriteId};
use ostler_wire::jute::Reader;
use ostler_wire::keeper::{AnyWrite, MAX_MULTI_OPERATIONS, Write};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, DecodeError, OpCode};

use super::growth::Cost;
use crate::frontend::FrontendSettings;
use crate::frontend::connection::Connection;
use crate::frontend::connection::connections::Connections;
use crate::frontend::request::ClientRequest;
use crate::frontend::request::operation::Operation;
use crate::shared::ensemble_view::Capacity;

/// Copies of its bytes that a server holds at once for a write, whatever its operations are.
const COPIES: u64 = 5;

/// The reason why a request is refused for its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Oversize {
    /// The request exceeds `jute.maxbuffer`.
    Limit,
    /// A multi of ClickHouse exceeds its own, higher limit.
    MultiLimit,
    /// One operation of such a multi exceeds `jute.maxbuffer`.
    Operation,
    /// Such a multi has more than [`MAX_MULTI_OPERATIONS`].
    Operations,
    /// A new znode would have more than [`MAX_DEPTH`](crate::MAX_DEPTH) levels.
    Depth,
    /// This member has not reported its memory: it has been down since this server started.
    Unreported(Option<ServerId>),
    /// This member lacks the memory.
    Memory(Option<ServerId>),
}

impl FrontendSettings {
    /// The longest frame that a connection may send for this operation.
    pub(in crate::frontend) fn max_frame_of(&self, connection: &Connection, operation: Operation) -> usize {
        if operation.nearest() == OpCode::Multi && connection.keeper.is_recognised() {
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
        _ if COPIES * len as u64 > settings.admission.headroom() => {
            Err(Oversize::Memory(Some(settings.server)))
        }
        _ => Ok(()),
    }
}

/// Checks the operations of a multi one at a time. Returns the memory that all of them take once they are decoded.
#[cold]
fn measure(mut body: &[u8], settings: &FrontendSettings) -> Result<NonZeroU32, Oversize> {
    let (mut count, mut owned) = (0_usize, 0);
    loop {
        // The limit of a request of its own, whose header is one byte shorter. So every znode can still be exported to ZooKeeper, and
        // read by its clients.
        let part = &body[..body.len().min(settings.max_frame + 1)];
        let reader = &mut Reader::new(part, settings.limits);
        match AnyWrite::decode_next(reader) {
            Ok(Some(_)) if count == MAX_MULTI_OPERATIONS => return Err(Oversize::Operations),
            Ok(Some(write)) => (count, owned) = (count + 1, owned + owned_bytes(&write)),
            Err(DecodeError::Truncated { .. } | DecodeError::FieldLength(1..)) if part.len() < body.len() => {
                return Err(Oversize::Operation);
            }
            // Decoding stops at the same place. The vector is copied when it doubles.
            Ok(None) | Err(_) => {
                let bytes = count.next_power_of_two() * size_of::<AnyWrite<'_>>() * 3 / 2 + owned;
                return Ok(u32::try_from(bytes).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MAX));
            }
        }
        body = &body[part.len() - reader.rest().len()..];
    }
}

/// The memory of a decoded operation that is not borrowed from the request: its ACL, and text that is not valid UTF-8.
fn owned_bytes(write: &AnyWrite<'_>) -> usize {
    let text = |text: &Cow<'_, str>| if let Cow::Owned(text) = text { text.capacity() } else { 0 };
    let acl = match write {
        AnyWrite::ZooKeeper(WriteOp::Create(create)) | AnyWrite::Keeper(Write::CreateIfNotExists(create)) => {
            create.acl.as_ref()
        }
        _ => None,
    };
    let ids = acl.into_iter().flatten().flat_map(|entry| [&entry.scheme, &entry.id]).flatten();
    let path = if write.path().contains(char::REPLACEMENT_CHARACTER) { 2 * write.path().len() } else { 0 };
    path + acl.map_or(0, Vec::capacity) * size_of::<AclEntry<'_>>() + ids.map(text).sum::<usize>()
}

/// Checks a request if it is a large multi, and reserves the memory for decoding it.
#[inline]
pub(in crate::frontend) fn reserve_decoding(
    request: &ClientRequest<'_>,
    settings: &FrontendSettings,
) -> Result<Option<Reservation>, Oversize> {
    if request.frame_len() <= settings.max_frame {
        return Ok(None);
    }
    let bytes = request.decoded_bytes.get().map_or_else(|| measure(&request.body, settings), Ok)?;
    request.decoded_bytes.set(Some(bytes));
    let (reservation, total) =
        Reservation::new(&settings.ensemble.multi_bytes().decoding, bytes.get().into());
    if total <= settings.admission.headroom() {
        Ok(Some(reservation))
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
    len: usize,
    cost: Cost,
    settings: &FrontendSettings,
    state: &State,
) -> Result<Reservation, Oversize> {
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
