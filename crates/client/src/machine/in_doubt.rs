//! Resolves writes in doubt: writes that were sent but not answered before the connection was lost. The next server may
//! have recorded their outcome (docs/reference/protocol.md, "Writes in doubt").
//!
//! On every connection the client first queries the outcome of its earlier writes, and sends no write until the reply
//! arrives. The first write then acknowledges these outcomes, and writes that were not applied are retried before all
//! others. All writes that are in doubt at any time were therefore sent on the same connection.

use std::collections::VecDeque;
use std::sync::Arc;

use ostler_types::{Generation, Xid, Zxid};
use ostler_wire::{OpCode, Request as Frame, Response, WriteEnd, WritesInDoubt, in_doubt};

use super::features::data_of_server;
use super::read_ordering::Overtaken;
use super::requests::{self, Reply, Request};
use super::serving::Purpose;
use super::{Caller, Machine, Phase};
use crate::error::Error;
use crate::state::SessionEnd;
use ostler_connection::LossCause;

/// Delivery state of a queued request.
#[derive(Debug, Default)]
pub(super) enum DeliveryState {
    /// No server has received it, or none has carried it out.
    #[default]
    ToSend,
    /// It was sent and not answered.
    InDoubt(Doubt),
    /// It is a read that was sent before a write in doubt. The outcome of that write decides whether it is [`Overtaken`].
    BeforeDoubt,
    /// The result is known, and is delivered after those of earlier requests.
    Answered(Box<Result<Reply, Error>>),
}

/// Identifies a write in the server's record of outcomes.
#[derive(Debug)]
pub(super) struct Doubt {
    pub(super) xid: Xid,
    /// The generation of the connection it was sent on.
    pub(super) generation: Generation,
    /// The newest transaction known when it was sent. Its own transaction is a later one.
    pub(super) seen: Zxid,
    /// Whether to send it again if it was not executed.
    pub(super) may_repeat: bool,
    pub(super) cause: LossCause,
}

/// Whether the server records the outcomes of this connection's writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutcomeRecord {
    /// Not supported, or not requested.
    None,
    /// Requested; the reply is pending.
    Asked,
    /// Recorded under this generation.
    Since(Generation),
}

impl OutcomeRecord {
    /// The generation under which the outcome of such a request is remembered, if it is.
    pub(super) fn of(self, op: OpCode) -> Option<Generation> {
        match self {
            OutcomeRecord::Since(generation) if in_doubt::is_remembered(op) => Some(generation),
            OutcomeRecord::None | OutcomeRecord::Asked | OutcomeRecord::Since(_) => None,
        }
    }
}

/// The outcome of a write in doubt.
enum End {
    /// Its transaction, and its answer.
    AppliedOrRejected(Zxid, Result<Reply, Error>),
    NothingDone,
    Unknown,
}

impl Doubt {
    /// The limit for the reads before this write, if its outcome is unknown.
    fn overtakes(&self) -> Overtaken {
        Overtaken { as_of: self.seen, cause: self.cause.clone() }
    }

    fn end(&self, op: OpCode, record: Option<&WritesInDoubt<'_>>) -> End {
        let Some(writes) = record.and_then(|record| record.of_generation(self.generation)) else {
            return End::Unknown;
        };
        // The server may still remember an older write with this xid.
        let is_it = |end: &&WriteEnd<'_>| end.xid == self.xid && end.zxid > self.seen;
        match writes.iter().find(is_it) {
            Some(end) => End::AppliedOrRejected(end.zxid, answer(op, end)),
            None => End::NothingDone,
        }
    }
}

/// Restores the lost answer from the server's record.
fn answer(op: OpCode, end: &WriteEnd<'_>) -> Result<Reply, Error> {
    match (end.error, end.reply) {
        // A multi that failed has results too.
        (code, None | Some([])) if code != 0 => Err(Error::refused(code)),
        (_, Some(reply)) => match Response::decode(op, reply) {
            Ok(response) => Ok(Reply { zxid: end.zxid, response }),
            Err(error) => Err(Error::reply(error)),
        },
        (_, None) => Err(Error::ReplyForgotten { request: Default::default() }),
    }
}

impl<T: Caller> Machine<T> {
    /// Whether the first request in the queue must wait, and with it everything behind it.
    pub(super) fn next_must_wait(&self) -> bool {
        let (Phase::Serving(serving), Some(request)) = (&self.phase, self.queue.front()) else {
            return false;
        };
        match (&request.delivery, serving.outcome_record) {
            (DeliveryState::Answered(_), _) => false,
            (DeliveryState::InDoubt(_) | DeliveryState::BeforeDoubt, _) => true,
            // A read may be for an ephemeral that the session takes over from its predecessor, and that is not created
            // yet.
            (DeliveryState::ToSend, OutcomeRecord::Asked) if self.carry_over.open() > 0 => true,
            (DeliveryState::ToSend, _) if requests::is_read(request.op) => false,
            (DeliveryState::ToSend, OutcomeRecord::None) => false,
            (DeliveryState::ToSend, OutcomeRecord::Asked) => true,
            // The server drops a write's outcome when more than this many later writes are unanswered. Writes that
            // recreate ephemerals bypass this queue, so capacity is reserved for them.
            (DeliveryState::ToSend, OutcomeRecord::Since(_)) => {
                serving.exchange.writes_waiting() + self.carry_over.open() > Xid::MOST_UNANSWERED
            }
        }
    }

    /// Queries the outcome of earlier writes, which also enables recording of later ones. Does nothing without
    /// `exactly_once`, or on a read-only server.
    pub(super) fn query_write_outcomes(&mut self, is_read_only: bool) {
        if !self.config.exactly_once || is_read_only {
            return self.remember(None);
        }
        if let Phase::Serving(serving) = &mut self.phase {
            serving.outcome_record = OutcomeRecord::Asked;
        }
        let mut frame = Vec::new();
        Frame::GetData { path: in_doubt::PATH.into(), watch: false }.encode(Xid(0), &mut frame);
        self.send(OpCode::GetData, &frame, Purpose::OutcomeRecord);
    }

    /// Handles the reply to the query for write outcomes.
    pub(super) fn handle_write_outcomes(&mut self, result: Result<Reply, Error>) {
        let data = data_of_server(result);
        self.remember(data.as_ref().and_then(|data| WritesInDoubt::decode(data).ok()));
    }

    fn remember(&mut self, record: Option<WritesInDoubt<'_>>) {
        if let Phase::Serving(serving) = &mut self.phase {
            serving.outcome_record =
                record.as_ref().map_or(OutcomeRecord::None, |record| OutcomeRecord::Since(record.generation));
        }
        self.resolve(record.as_ref());
    }

    /// Decides what to do with each write in doubt.
    fn resolve(&mut self, record: Option<&WritesInDoubt<'_>>) {
        let (mut unknown, mut unsent) = (0, 0);
        // Once a write has failed, later writes fail too, because they may depend on it.
        let mut failed: Option<LossCause> = None;
        let mut marked = 0;
        for mut request in std::mem::take(&mut self.queue) {
            match std::mem::take(&mut request.delivery) {
                DeliveryState::InDoubt(doubt) => match doubt.end(request.op, record) {
                    End::AppliedOrRejected(zxid, answer) => {
                        let overtaken = Overtaken { as_of: Zxid(zxid.0 - 1), cause: doubt.cause };
                        overtaken.mark(&mut self.queue, &mut marked);
                        request.delivery = DeliveryState::Answered(Box::new(answer));
                        self.queue.push_back(request);
                    }
                    End::NothingDone if doubt.may_repeat && failed.is_none() => self.queue.push_back(request),
                    End::NothingDone => {
                        unsent += 1;
                        self.answer(request, Err(Error::not_sent(doubt.cause.clone())));
                        failed = Some(doubt.cause);
                    }
                    End::Unknown => {
                        doubt.overtakes().mark(&mut self.queue, &mut marked);
                        unknown += 1;
                        self.answer(request, Err(Error::outcome_unknown(doubt.cause.clone())));
                        failed = Some(doubt.cause);
                    }
                },
                DeliveryState::ToSend
                    if let Some(cause) = &failed
                        && !requests::is_read(request.op) =>
                {
                    unsent += 1;
                    self.answer(request, Err(Error::not_sent(cause.clone())));
                }
                DeliveryState::BeforeDoubt => self.queue.push_back(request),
                delivery => {
                    request.delivery = delivery;
                    self.queue.push_back(request);
                }
            }
        }
        self.carry_over.failed(unknown, unsent);
    }

    /// Delivers a recovered result after all earlier requests are answered.
    pub(super) fn answer_in_order(&mut self, mut request: Request<T>, answer: Box<Result<Reply, Error>>) {
        if let Phase::Serving(serving) = &mut self.phase
            && let Some(newest) = serving.exchange.newest()
        {
            request.delivery = DeliveryState::Answered(answer);
            newest.then.push(request);
        } else {
            self.replied_to_user(request, *answer);
        }
    }

    /// Fails the writes in doubt when the session has ended and their outcome can no longer be queried.
    pub(super) fn fail_writes_in_doubt(&mut self, end: &Arc<SessionEnd>) {
        let (mut unknown, mut marked) = (0, 0);
        let mut others = VecDeque::new();
        for mut request in std::mem::take(&mut self.queue) {
            match std::mem::take(&mut request.delivery) {
                DeliveryState::ToSend | DeliveryState::BeforeDoubt => others.push_back(request),
                DeliveryState::Answered(answer) => {
                    // A server's results are delivered in order, so no earlier read can wait for a successor.
                    // Like other overtaken reads, it has an unknown outcome.
                    let (reads, writes): (VecDeque<_>, _) = std::mem::take(&mut others)
                        .into_iter()
                        .partition(|it: &Request<T>| requests::is_read(it.op));
                    reads.into_iter().for_each(|read| {
                        self.answer(read, Err(Error::outcome_unknown(LossCause::SessionEnded)))
                    });
                    self.answer_ended(writes, end);
                    marked = 0;
                    self.replied_to_user(request, *answer);
                }
                DeliveryState::InDoubt(doubt) => {
                    doubt.overtakes().mark(&mut others, &mut marked);
                    unknown += 1;
                    self.answer(request, Err(Error::outcome_unknown(LossCause::SessionEnded)));
                }
            }
        }
        self.queue = others;
        self.carry_over.failed(unknown, 0);
    }
}
