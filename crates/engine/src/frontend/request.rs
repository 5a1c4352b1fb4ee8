//! A client's request, from its arrival to its reply: how it is decoded, classified and queued.
//!
//! This folder holds data, and touches no connection. It names types of later folders only where a request
//! carries them, in [`Body`] and [`Stop`].

pub(super) mod decoder;
pub(super) mod operation;
pub(super) mod request_queue;
pub(super) mod write_request;

use std::cell::{Cell, OnceCell};
use std::num::NonZeroU32;
use std::ops::Deref;

use ostler_tree::{Pin, State, View};
use ostler_types::time::MonoTime;
use ostler_types::{ErrorCode, Xid, Zxid};
use ostler_wire::keeper::Reads;
use ostler_wire::{Limits, OpCode, RequestHeader};

use super::read::Outline;
use super::read::long_reply::LongRequest;
use super::{Drained, FrontendSettings};
use crate::ConnId;

use operation::{Kind, Operation};
use request_queue::Wait;
use write_request::WriteRequest;

/// An unanswered request.
#[derive(Debug)]
pub(super) struct ClientRequest<'b> {
    pub(super) xid: Xid,
    pub(super) operation: Operation,
    /// Time at which the request was read. Latency is measured from here.
    pub(super) received: MonoTime,
    pub(super) body: Body<'b>,
    pub(super) progress: Progress,
    only_deletes: OnceCell<bool>,
    /// The memory that a large multi takes once it is decoded, if it was measured.
    pub(super) decoded_bytes: Cell<Option<NonZeroU32>>,
}

/// The bytes of a request after its header.
#[derive(Debug)]
pub(super) enum Body<'b> {
    /// In the input. A request that is served at once is never copied.
    Borrowed(&'b [u8]),
    Owned(Box<[u8]>),
    /// That of a multiRead beyond `jute.maxbuffer`, which is accounted for in [`ReadMemory`](crate::ReadMemory).
    Long(Box<LongRequest>),
    /// No longer needed here. A command or a long reply may hold this many bytes for the request.
    Released(usize),
}

/// The checks that a request has been through, and that are not repeated after a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    New,
    /// A barrier that was requested after the read arrived passes before the read is served.
    HasBarrier,
    /// The write has been charged to the rates of its tenants.
    WithinRate,
    OverRate,
    /// Only the reply remains, which keeps its position in the order.
    Refused(ErrorCode),
}

/// The reason why an attempt to serve a request has produced neither a reply nor a command.
#[derive(Debug)]
pub(super) enum Stop {
    /// The request is tried again when the condition is met.
    Wait(Wait),
    /// The client gets this error, or the request is [delayed](super::limits::refusals).
    Refuse(ErrorCode),
    /// The attempt was made without the state, and must be repeated with it.
    NeedsState,
    /// The reply must be [built in parts](super::read::long_reply).
    LongReply(Box<Outline>),
    /// The server provides the reply, as the result of this effect. The box keeps this type small.
    Delegate(Box<super::Effect>),
}

/// The request that is being served, and the state that it is served from.
#[derive(Clone, Copy)]
pub(super) struct RequestContext<'s> {
    pub(super) id: ConnId,
    pub(super) xid: Xid,
    pub(super) received: MonoTime,
    pub(super) state: &'s State,
    /// The znodes at the request's position in its session's order. The connection has the events up to it.
    pub(super) view: View<'s>,
    /// Set if `view` may be older than `state`. Later requests or events have then overtaken the request, so it cannot wait.
    pub(super) pin: Option<&'s Pin>,
    pub(super) now: MonoTime,
    /// Only the constructors can make a context.
    _sealed: (),
}

/// A reply that has been added to the output.
pub(super) struct Reply {
    pub(super) op: OpCode,
    pub(super) xid: Xid,
    pub(super) zxid: Zxid,
    /// Time at which its request was read.
    pub(super) received: MonoTime,
    pub(super) bytes: usize,
}

/// Returns the state for a check that needs it.
#[inline]
pub(super) fn require(state: Option<&State>) -> Result<&State, Stop> {
    state.ok_or(Stop::NeedsState)
}

impl<'b> ClientRequest<'b> {
    #[inline]
    pub(super) fn new(xid: Xid, operation: Operation, body: Body<'b>, received: MonoTime) -> Self {
        ClientRequest {
            xid,
            operation,
            received,
            body,
            progress: Progress::New,
            only_deletes: OnceCell::new(),
            decoded_bytes: Cell::new(None),
        }
    }

    /// Copies the body if it is borrowed.
    pub(super) fn into_owned(self) -> ClientRequest<'static> {
        let ClientRequest { xid, operation, received, body, progress, only_deletes, decoded_bytes } = self;
        let body = match body {
            Body::Borrowed(bytes) => Body::Owned(bytes.into()),
            Body::Owned(bytes) => Body::Owned(bytes),
            Body::Long(request) => Body::Long(request),
            Body::Released(bytes) => Body::Released(bytes),
        };
        ClientRequest { xid, operation, received, body, progress, only_deletes, decoded_bytes }
    }

    /// Returns the request without its body. `held` bytes remain counted for it.
    #[inline]
    pub(super) fn released(&self, held: usize) -> ClientRequest<'static> {
        ClientRequest::new(self.xid, self.operation, Body::Released(held), self.received)
    }

    pub(super) fn refused(&self, error: ErrorCode) -> ClientRequest<'static> {
        ClientRequest { progress: Progress::Refused(error), ..self.released(0) }
    }

    /// The length that `jute.maxbuffer` limits, while the request has its body.
    #[inline]
    pub(super) fn frame_len(&self) -> usize {
        RequestHeader::BYTES + self.body.len()
    }

    /// Bytes that count against the budget for requests.
    #[inline]
    pub(super) fn held_bytes(&self) -> usize {
        match self.body {
            Body::Borrowed(_) | Body::Owned(_) => self.body.len(),
            Body::Long(_) => 0,
            Body::Released(bytes) => bytes,
        }
    }

    #[inline(always)]
    pub(super) fn kind(&self) -> Kind {
        if matches!(self.progress, Progress::Refused(_)) { Kind::Refused } else { self.operation.kind() }
    }

    /// Whether the request is a read other than `sync`.
    pub(super) fn reads_data(&self) -> bool {
        self.kind() == Kind::Read && !self.operation.is(OpCode::Sync)
    }

    /// The body of a read.
    #[inline]
    pub(super) fn reads(&self, limits: Limits) -> Reads<'_> {
        Reads { code: self.operation.code(), body: &self.body, limits }
    }

    /// Whether the request is a write that only deletes. A large multi does not count, because decoding it needs a reservation.
    pub(super) fn only_deletes(&self, settings: &FrontendSettings) -> bool {
        *self.only_deletes.get_or_init(|| {
            self.kind() == Kind::Write
                && self.frame_len() <= settings.max_frame
                && WriteRequest::decode(self.operation, &self.body, settings.limits)
                    .is_ok_and(|it| it.only_deletes())
        })
    }
}

impl Deref for Body<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Body::Borrowed(bytes) => bytes,
            Body::Owned(bytes) => bytes,
            Body::Long(request) => request.body(),
            Body::Released(_) => &[],
        }
    }
}

impl<'s> RequestContext<'s> {
    /// Returns the context for the current state.
    #[inline]
    pub(super) fn new(id: ConnId, request: &ClientRequest<'_>, state: Drained<'s>, now: MonoTime) -> Self {
        let (&ClientRequest { xid, received, .. }, state) = (request, state.get());
        RequestContext { id, xid, received, state, view: state.view(), pin: None, now, _sealed: () }
    }

    /// Returns the context for an earlier state, if that is still kept. The inbox may hold later events.
    pub(super) fn pinned(
        id: ConnId,
        request: &ClientRequest<'_>,
        state: &'s State,
        pin: &'s Pin,
        now: MonoTime,
    ) -> Option<Self> {
        let (&ClientRequest { xid, received, .. }, view) = (request, state.view_at(pin)?);
        Some(RequestContext { id, xid, received, state, view, pin: Some(pin), now, _sealed: () })
    }
}
