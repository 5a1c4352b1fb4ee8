//! Handles a client's responses and events, and passes them to the checkers.

use ostler_types::{ErrorCode, SessionId, Xid};
use ostler_wire::keeper::{self, KeeperOp, OUT_OF_MEMORY};
use ostler_wire::multi::{OpResult, ReadOp};
use ostler_wire::{Limits, OpCode, ReplyHeader, Request, RequestHeader, Response};

use super::workload::{self, PAIR, Purpose, RequestTag};
use super::{Sent, header_of};
use crate::promises::answers::Answered;
use crate::promises::model::NO_AUTH;
use crate::promises::view::Reader;
use crate::promises::watches::{Kind, Table};
use crate::promises::{CheckResult, violation};
use crate::world::World;

const NO_LIMIT: Limits = Limits { max_field_bytes: usize::MAX };

impl Sent {
    /// Whether this is a large multi with the error for a member whose memory is short or unknown.
    fn is_refused_multi(&self, header: ReplyHeader, max_frame: usize) -> bool {
        let is_large = self.op == OpCode::Multi && RequestHeader::BYTES + self.body.len() > max_frame;
        is_large && header.err == ErrorCode::BadArguments.code()
    }
}

impl World {
    pub(super) fn frame_received(&mut self, client: usize, payload: &[u8]) {
        let Some((header, body)) = header_of(payload) else {
            return self.fail(format!("client {client} cannot read a frame"));
        };
        if let Err(violation) = self.check_frame(client, header, body) {
            self.fail(violation);
        }
    }

    fn check_frame(&mut self, client: usize, header: ReplyHeader, body: &[u8]) -> CheckResult {
        if self.clients[client].is_read_only {
            self.read_only_shown(client);
        }
        let (zxid, xid) = (header.zxid.0, header.xid);
        // Auth responses, and events triggered by setWatches, carry no zxid.
        if zxid > 0 {
            self.promises.view.shown(client, zxid, self.clients[client].shown)?;
            self.clients[client].shown = zxid;
        }
        let checkers = &mut self.promises;
        let state = &mut self.clients[client];
        if xid == Xid::NOTIFICATION {
            let event = ostler_wire::WatchEvent::decode(body)
                .map_err(|error| format!("client {client} cannot read an event: {error}"))?;
            let change = (event.kind, event.path.into_owned());
            let sets_watches = |sent: &Sent| matches!(sent.op, OpCode::SetWatches | OpCode::SetWatches2);
            // While a server is receiving a long setWatches, events carry no zxid (invariant 7a).
            let is_hidden = zxid <= 0 && !state.is_rearming && state.pending.iter().any(sets_watches);
            let zxid = if is_hidden { state.table.next_event(&checkers.model).unwrap_or(zxid) } else { zxid };
            checkers.watches.event(client, &mut state.table, zxid, change.clone(), &checkers.model)?;
            return self.check_announced(client, zxid, &change.1);
        }
        // Some libraries match replies by position. Only authentication overtakes on ZooKeeper.
        let next = state.in_flight.iter().position(|&(sent, _)| (sent == Xid::AUTH) == (xid == Xid::AUTH));
        let next = next.and_then(|index| state.in_flight.remove(index));
        checkers.fifo.answered(client, xid.0, next.map(|(xid, _)| xid.0))?;
        if let (Some(session), Some((_, sent)), false) = (state.session(), next, state.is_read_only) {
            checkers.timeout.answered(session, sent)?;
        }
        if xid == Xid::SET_WATCHES {
            state.is_rearming = false;
            checkers.watches.returned(client, &mut state.table, zxid, &checkers.model)?;
        } else if zxid > 0 {
            checkers.watches.shown(client, &mut state.table, zxid, &checkers.model)?;
        }
        let previous = state.last_zxid;
        if zxid > 0 {
            state.last_zxid = zxid;
        }
        match xid {
            Xid::PING | Xid::SET_WATCHES => Ok(()),
            Xid::AUTH if header.err == 0 => Ok(()),
            Xid::AUTH => Err(format!("client {client}: authentication fails"))?,
            _ => {
                let expected = state.pending.front().map(|sent| sent.xid);
                checkers.fifo.answered(client, xid.0, expected)?;
                let sent = state.pending.pop_front().expect("checked above");
                let may_be_refused = header.err == ErrorCode::ThrottledOp.code()
                    || header.err == OUT_OF_MEMORY
                    || sent.is_refused_multi(header, self.max_frame)
                    || sent.is_metered() && header.err == ErrorCode::QuotaExceeded.code();
                if matches!(sent.what, Purpose::Write(_)) && !may_be_refused {
                    checkers.fifo.placed(client, zxid, previous)?;
                }
                checkers.fairness.answered(client, may_be_refused, self.now)?;
                if let Some(server) = state.probed_server() {
                    let is_write = matches!(sent.what, Purpose::Write(_)) && header.err == 0;
                    checkers.unnoticed.answered(server, is_write, self.now - sent.at)?;
                }
                self.outcome.answers += 1;
                self.answered(client, &sent, header, body)?;
                // The pipeline has a free slot for the next request.
                let soon = self.now + self.random.between(0, 2_000);
                if self.clients[client].next_request <= soon {
                    self.client_at(client, soon);
                }
                Ok(())
            }
        }
    }

    /// Checks that a response is valid for its request.
    pub(super) fn answered(
        &mut self,
        client: usize,
        sent: &Sent,
        header: ReplyHeader,
        body: &[u8],
    ) -> CheckResult {
        let (zxid, now) = (header.zxid.0, self.now);
        let error = self.error_of(client, sent, header);
        if let Purpose::KeepersReads(op) = sent.what {
            let answer = if error == 0 { Ok(body) } else { Err(error) };
            return self.keepers_read_answered(client, sent, op, zxid, answer);
        }
        let mut answer = if error == 0 {
            let response = Response::decode(sent.op, body)
                .map_err(|error| format!("client {client} cannot read an answer: {error}"))?;
            Ok(response)
        } else {
            Err(error)
        };
        match &sent.what {
            Purpose::Records | Purpose::Kill(_) | Purpose::PutBack if error == NO_AUTH => {
                return violation!(Access, "client {client} is the super user, and may not {:?}", sent.what);
            }
            _ if sent.is_metered() && error == ErrorCode::QuotaExceeded.code() => {
                self.check_metered_refusal(client, sent)?;
            }
            // Throttled before it got a sequence number, for lack of disk space or memory.
            Purpose::Write(_) | Purpose::PutBack if error == ErrorCode::ThrottledOp.code() => {}
            Purpose::PutBack if error == ErrorCode::Unimplemented.code() => {}
            Purpose::PutBack => self.write_answered(client, sent, None, zxid, answer)?,
            Purpose::Refused(due) if error == due.code() => self.rare("requests refused as they must be"),
            Purpose::Refused(due) => {
                Err(format!("client {client}'s {:?} is answered {error}, not {due:?}", sent.op))?;
            }
            Purpose::Write(mark) => {
                if self.clients[client].has_keepers_codes() {
                    translate(&mut answer);
                }
                self.write_answered(client, sent, *mark, zxid, answer)?;
            }
            // A server may drop the state at which it repeats a long read for a proxy (semantics, "Long reads").
            Purpose::Read { watch }
                if error == ErrorCode::ThrottledOp.code()
                    && self.options.is_tight
                    && self.has_proxy_lost_server(client) =>
            {
                self.long_read_failed(client, sent, *watch, zxid);
            }
            Purpose::Read { watch } => self.read_answered(client, sent, *watch, zxid, &answer)?,
            Purpose::Watches => {
                self.check_staleness(client, sent, zxid)?;
                let request = Request::decode(sent.op, &sent.body, NO_LIMIT);
                let Ok(Request::CheckWatches { path, kind } | Request::RemoveWatches { path, kind }) =
                    &request
                else {
                    unreachable!("no other request is about a client's watches");
                };
                let what = (&**path, *kind, sent.op == OpCode::RemoveWatches);
                let table = &mut self.clients[client].table;
                let answer = (zxid, answer.map(|_| ()));
                self.promises.watches.asked(client, table, what, answer, &self.promises.model)?;
            }
            Purpose::Records => self.check_records(client, &answer)?,
            Purpose::Kill(victim) => self.check_kill(client, *victim, &answer)?,
            Purpose::Doubts => self.check_writes_in_doubt(client, &answer)?,
            Purpose::Features => self.check_features(client, &answer)?,
            Purpose::Limit if error == 0 => {}
            Purpose::Limit => Err(format!("client {client} failed to read the request size limit: {error}"))?,
            Purpose::Sync => {
                let checkers = &mut self.promises;
                checkers.order.read(client, zxid, sent.floor, now)?;
                let due = checkers.model.zxid_after(sent.committed);
                checkers.barrier.passed(client, zxid, due)?;
            }
            Purpose::Reconfigure => {
                self.outcome.reconfigs += u64::from(error == 0);
                if error != 0 {
                    self.note(format_args!("c{client}: no reconfig, error {error}"));
                }
            }
            Purpose::Close if error == 0 => {
                let state = &mut self.clients[client];
                (state.session, state.read_only) = (None, None);
                state.table.clear();
            }
            Purpose::Close => Err(format!("client {client} may not close its session: {error}"))?,
            Purpose::KeepersReads(_) => unreachable!("answered above"),
        }
        Ok(())
    }

    /// Returns the error code of a response. Keeper's clients get the same code for a write over a quota, which is in
    /// the log, and for a write refused for lack of capacity.
    fn error_of(&self, client: usize, sent: &Sent, header: ReplyHeader) -> i32 {
        let state = &self.clients[client];
        let is_logged =
            || self.promises.model.transactions.get(&header.zxid.0).is_some_and(|it| it.body == sent.body);
        if sent.is_refused_multi(header, self.max_frame) && !is_logged() {
            return ErrorCode::ThrottledOp.code();
        }
        if !state.has_keepers_codes() {
            return header.err;
        }
        let found = self.promises.model.transactions.get(&header.zxid.0);
        let is_over_quota = found.is_some_and(|found| {
            found.answer == Err(ErrorCode::QuotaExceeded.code()) && found.body == sent.body
        });
        // In an ensemble with tenants, the code for a quota is another one.
        if header.err == ErrorCode::BadArguments.code() && is_over_quota && self.options.has_tenants() {
            return ErrorCode::QuotaExceeded.code();
        }
        if header.err != OUT_OF_MEMORY {
            return header.err;
        }
        let is_its = found.is_some_and(|found| {
            (Some(found.session), found.op, &found.body) == (state.session(), sent.code, &sent.body)
        });
        // The same request may have been sent twice.
        let is_its = is_its && !self.promises.order.is_answered(header.zxid.0);
        if is_its { ErrorCode::QuotaExceeded.code() } else { ErrorCode::ThrottledOp.code() }
    }

    fn write_answered(
        &mut self,
        client: usize,
        sent: &Sent,
        mark: Option<RequestTag>,
        zxid: i64,
        answer: Result<Response, i32>,
    ) -> CheckResult {
        let checkers = &mut self.promises;
        let state = &mut self.clients[client];
        checkers.order.wrote(client, zxid, sent.floor, self.now)?;
        checkers.acknowledged.answered(zxid);
        // Keeper's writes do not decode as ZooKeeper requests.
        if let Ok(request) = Request::decode(sent.op, &sent.body, NO_LIMIT) {
            if let Ok(Response::Path { path }) = &answer
                && workload::is_sequential(&request)
            {
                checkers.sequential.created(path, zxid)?;
            }
            if let (Request::SetData { path, .. } | Request::SetAcl { path, .. }, Ok(Response::Stat { stat })) =
                (&request, &answer)
                && path.starts_with(workload::HIGH)
            {
                checkers.sequential.changed(path, zxid, [stat.version, stat.aversion])?;
            }
            state.work.answered(&answer, &request);
        }
        if let (Some(mark), Ok(_)) = (mark, &answer) {
            checkers.exactly_once.answered(mark, zxid)?;
        }
        let (session, who) = (state.session.expect("it has one").id, state.who());
        let &Sent { op, code, ref body, .. } = sent;
        let answered = Answered { client, session, who: &who, op, code, body, zxid, answer };
        checkers.answers.check(&answered, &checkers.model, &mut checkers.access)
    }

    /// Checks that a read reflects all writes visible when it was sent, or one serving lease earlier.
    fn check_staleness(&mut self, client: usize, sent: &Sent, zxid: i64) -> CheckResult {
        let checkers = &mut self.promises;
        if self.clients[client].is_linearizable {
            checkers.order.read(client, zxid, sent.floor, self.now)?;
            let due = checkers.model.zxid_after(sent.committed);
            checkers.barrier.passed(client, zxid, due)
        } else {
            let due = checkers.model.zxid_after(sent.stale_committed);
            checkers.freshness.read(client, zxid, sent.stale_floor.max(due))
        }
    }

    fn read_answered(
        &mut self,
        client: usize,
        sent: &Sent,
        watch: Option<Kind>,
        zxid: i64,
        answer: &Result<Response, i32>,
    ) -> CheckResult {
        self.check_staleness(client, sent, zxid)?;
        let checkers = &mut self.promises;
        let state = &mut self.clients[client];
        let request = Request::decode(sent.op, &sent.body, NO_LIMIT).expect("a client's own bytes");
        if let (Request::MultiRead(ops), Ok(Response::Multi { results })) = (&request, answer)
            && *ops == PAIR.map(|path| ReadOp::GetData { path: path.into() })
        {
            checkers.multi.read(client, zxid, results)?;
        }
        let (session, who) = (state.session().unwrap_or(SessionId::NONE), state.who());
        let by = Reader { client, session, who: &who };
        checkers.view.read(by, &request, zxid, answer, &checkers.model, &mut checkers.access)?;
        state.work.read(&request, answer);
        if let Some(kind) = watch {
            set_watch(&mut state.table, kind, &request, answer, zxid);
        }
        Ok(())
    }

    /// Records the watch of a long read, which the server sets before it encodes the reply.
    fn long_read_failed(&mut self, client: usize, sent: &Sent, watch: Option<Kind>, zxid: i64) {
        let state = &mut self.clients[client];
        let request = Request::decode(sent.op, &sent.body, NO_LIMIT).expect("a client's own bytes");
        let (session, who) = (state.session().unwrap_or(SessionId::NONE), state.who());
        if let Some(kind) = watch
            && let Some(answer) = self.promises.model.answer_at(&request, zxid, (session, &who))
        {
            set_watch(&mut state.table, kind, &request, &answer, zxid);
        }
    }

    fn keepers_read_answered(
        &mut self,
        client: usize,
        sent: &Sent,
        op: KeeperOp,
        zxid: i64,
        answer: Result<&[u8], i32>,
    ) -> CheckResult {
        self.check_staleness(client, sent, zxid)?;
        let reads = keeper::Reads { code: op.code(), body: &sent.body, limits: NO_LIMIT };
        let reads: Vec<_> = reads.iter().map(|read| read.expect("a client's own bytes")).collect();
        let checkers = &mut self.promises;
        let state = &mut self.clients[client];
        let (session, who) = (state.session().unwrap_or(SessionId::NONE), state.who());
        let by = Reader { client, session, who: &who };
        let asked = (&reads[..], op == KeeperOp::MultiRead);
        for (kind, path) in checkers.view.read_as_keeper(by, asked, zxid, answer, &checkers.model)? {
            state.table.set(kind, &path, zxid);
        }
        Ok(())
    }
}

/// Replaces Keeper's quota error code with ZooKeeper's in the results of a multi.
fn translate(answer: &mut Result<Response, i32>) {
    let Ok(Response::Multi { results }) = answer else { return };
    for result in results {
        if *result == OpResult::Error(OUT_OF_MEMORY) {
            *result = OpResult::Error(ErrorCode::QuotaExceeded.code());
        }
    }
}

const NO_NODE: i32 = -101;

/// Records the watch that a completed read has set.
fn set_watch(
    table: &mut Table,
    kind: Kind,
    request: &Request<'_>,
    answer: &Result<Response, i32>,
    zxid: i64,
) {
    let kind = match (request, answer) {
        (Request::Exists { .. }, Err(NO_NODE)) => Kind::Exist,
        (_, Err(_)) => return,
        _ => kind,
    };
    let (Request::GetData { path, .. }
    | Request::Exists { path, .. }
    | Request::GetChildren { path, .. }
    | Request::GetChildren2 { path, .. }
    | Request::AddWatch { path, .. }) = request
    else {
        return;
    };
    table.set(kind, path, zxid);
}
