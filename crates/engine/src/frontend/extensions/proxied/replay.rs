//! Continues a session's events from the change history (protocol, "Replay"; decision 19).
//!
//! During a replay the connection has a position in the past. Its watches are exempt from live events, and each step triggers them
//! for the transactions that it passes. Reads are served from the pin at that position, so they set their watches there too.
//!
//! If the history or the pin is gone, a proxy's replay continues as far as the znodes prove that they are unchanged.

use ostler_tree::acl::AclList;
use ostler_tree::{Aspect, ChangeKind, LoggedChange, Pin, State, Unchanged};
use ostler_types::{ErrorCode, EventType, Perms, Stat, WatcherKind, Xid, Zxid};
use ostler_watches::WatchTable;
use ostler_wire::keeper::{self, Read};
use ostler_wire::proxy::{PROXY_XID, WatchModes};
use ostler_wire::replay::ReplayStep;
use ostler_wire::{Limits, OpCode, ReplyWriter, Request, jute};

use crate::codec::reply::translate_failure;
use crate::frontend::connection::Connection;
use crate::frontend::extensions::history_budget::HistoryBudget;
use crate::frontend::extensions::records::is_record;
use crate::frontend::limits::refusals::ErrorCodes;
use crate::frontend::request::request_queue::Wait;
use crate::frontend::request::{ClientRequest, RequestContext, Stop};

/// Number of znodes that one proof may visit, which takes some tens of milliseconds.
const MAX_VISITS: usize = 1 << 17;
/// A replay in progress.
#[derive(Debug)]
pub(super) struct Replay {
    /// The connection has all events up to this transaction, and no later one.
    position: Zxid,
    /// Set while reads are served at that position.
    pub(super) reads: Option<EarlierState>,
    /// The connection's watches are proven to have no events up to this transaction.
    quiet_through: Zxid,
}

/// The source of the reads in a replay.
#[derive(Clone, Debug)]
pub(super) enum EarlierState {
    Pinned(Pin),
    /// The current state, for the znodes that have not changed.
    Unchanged,
}

/// Whether a watch with these modes has provably had no event.
pub(super) fn misses_no_event(proof: &mut Unchanged<'_>, path: &str, modes: WatchModes) -> bool {
    let aspects = [
        (WatchModes::DATA.0 | WatchModes::PERSISTENT.0, Aspect::Data),
        (WatchModes::CHILD.0 | WatchModes::PERSISTENT.0, Aspect::Children),
        (WatchModes::RECURSIVE.0, Aspect::Subtree),
    ];
    aspects.into_iter().all(|(watching, aspect)| modes.0 & watching == 0 || proof.proves(path, aspect))
}

impl Connection {
    /// Whether the connection's position is in the past, so that it lacks later events.
    #[inline]
    pub(in crate::frontend) fn is_replaying(&self) -> bool {
        self.replay().is_some()
    }

    /// Whether a read is a step of a proxy's replay. Such a step follows the attach, and is no read of the client.
    #[inline]
    pub(in crate::frontend) fn is_replay_step(&self, xid: Xid) -> bool {
        xid == PROXY_XID && self.is_proxied()
    }

    /// The zxid of replies while reads are served from an earlier state.
    pub(in crate::frontend) fn replayed_read_zxid(&self) -> Option<Zxid> {
        self.replay()?.reads.as_ref().and(self.replay_position())
    }

    /// The zxid up to which a replay has sent the events.
    pub(in crate::frontend) fn replay_position(&self) -> Option<Zxid> {
        Some(self.replay()?.position)
    }

    pub(super) fn replay(&self) -> Option<&Replay> {
        self.resumable.as_ref()?.replay.as_ref()
    }

    fn replay_mut(&mut self) -> Result<&mut Replay, ErrorCode> {
        self.resumable.as_mut().and_then(|resumable| resumable.replay.as_mut()).ok_or(ErrorCode::BadArguments)
    }

    /// Returns the pin from which a read must be served, if it is part of a replay.
    #[cold]
    pub(in crate::frontend) fn replay_pin(
        &self,
        cx: &RequestContext<'_>,
        request: &ClientRequest<'_>,
        limits: Limits,
    ) -> Result<Option<Pin>, Stop> {
        let Some(replay) = self.replay() else { return Ok(None) };
        let (state, op) = (cx.state, request.operation.nearest());
        let names_record = || Request::path_of(op, &request.body).is_some_and(|path| is_record(&path));
        match replay.reads.as_ref().filter(|_| request.operation.is_keeper() || !names_record()) {
            None => Ok(None),
            Some(EarlierState::Pinned(pin)) => Ok(Some(pin.clone())),
            Some(EarlierState::Unchanged) if !state.is_settled() => Err(Stop::Wait(Wait::Command)),
            Some(EarlierState::Unchanged) => {
                let proof = &mut state.unchanged_since(replay.position, &self.auth, MAX_VISITS);
                let mut proves = |read: Read<'_>| match &read {
                    Read::List(list) if list.tells_of_children() => false,
                    Read::ListRecursive { .. } => false,
                    _ => proof.proves(read.path(), Aspect::Read),
                };
                let is_proven = match op {
                    OpCode::Sync | OpCode::AddWatch | OpCode::CheckWatches | OpCode::RemoveWatches => true,
                    _ => request.reads(limits).iter().all(|read| read.is_ok_and(&mut proves)),
                };
                // The refusal has the current zxid, by which the proxy sees that the read was not served in its place.
                if is_proven {
                    Ok(Some(state.pin_as_of(replay.position)))
                } else {
                    Err(Stop::Refuse(ErrorCode::NoNode))
                }
            }
        }
    }

    /// Whether a recursive watch would show the client a name that the change history hides from it. Any client can replay the past, also
    /// one that had no such watch then.
    pub(in crate::frontend) fn would_reveal(
        &self,
        change: LoggedChange<'_>,
        watches: &WatchTable,
        budget: &mut HistoryBudget,
        state: &State,
    ) -> bool {
        let (id, path) = (self.token.id, change.path);
        let may_read = |acl: &AclList| acl.allows(Perms::READ, &self.auth);
        let is_sent =
            matches!(change.kind, ChangeKind::Event(kind) if kind != EventType::NodeChildrenChanged);
        if !is_sent || state.settings().skip_acl || !may_read(change.acl) {
            return false;
        }
        let Some(top) = watches.recursive_above(id, path) else { return false };
        let (names, mut ancestors) = change.below(top);
        budget.spend(names + path.len() / 256);
        let was_reachable = ancestors.all(|ancestor| ancestor.acl.as_ref().is_some_and(may_read));
        !(was_reachable && state.may_reach(top, path, &self.auth)
            || watches.holds(id, path, WatcherKind::Any))
    }

    /// Returns the frame that answered the session's write with this zxid, if this server has all of it.
    pub(in crate::frontend) fn recorded_reply(
        &self,
        cx: &RequestContext<'_>,
        write: Zxid,
    ) -> Result<Vec<u8>, ErrorCode> {
        let record = cx.state.session(self.session.id()).and_then(|row| row.in_doubt.as_deref());
        let outcome = record.and_then(|record| record.outcomes().find(|outcome| outcome.zxid == write));
        let (error, body) = outcome
            .and_then(|outcome| Some((outcome.error, cx.state.reply_of(outcome)?)))
            .ok_or(ErrorCode::NoNode)?;
        let known = ErrorCode::from_code(error);
        if known.is_some_and(|error| self.must_hide_outcome(error, cx.state)) {
            return Err(ErrorCode::NoNode);
        }
        let code = known.map_or(error, |error| self.error_code(error));
        // The write's own error would be indistinguishable from that of this request, so its reply is nested.
        let mut nested = Vec::new();
        jute::Writer::new(&mut nested).int(if body.is_empty() { code } else { 0 });
        nested.extend_from_slice(body);
        // A failed multi has its codes in the body, which is recorded as ZooKeeper's clients expect it.
        if let Some(known) = known.filter(|_| self.error_codes() == ErrorCodes::Keeper) {
            translate_failure(&mut nested[size_of::<i32>()..], error, keeper::error_code(known));
        }
        let mut reply = Vec::new();
        ReplyWriter::begin(&mut reply, cx.xid, write, None).data_and_stat(Some(&nested), &Stat::default());
        Ok(reply)
    }
}

/// Transitions. All but the first two fail with `BadArguments` outside a replay.
impl Connection {
    /// Checks that the client may take this step. From then on it receives progress notices.
    pub(in crate::frontend) fn admit_replay_step(
        &mut self,
        step: ReplayStep,
        xid: Xid,
    ) -> Result<(), ErrorCode> {
        let is_allowed = match step {
            // The client of a proxy must not disturb the proxy's own replay.
            _ if self.is_proxied() => xid == PROXY_XID,
            ReplayStep::Progress | ReplayStep::From(_) | ReplayStep::End => self.session.is_attached(),
            ReplayStep::Writes | ReplayStep::Before(_) | ReplayStep::Write(_) => false,
        };
        if !is_allowed {
            return Err(ErrorCode::Unimplemented);
        }
        self.resumable.get_or_insert_default();
        Ok(())
    }

    pub(in crate::frontend) fn begin_replay(
        &mut self,
        position: Zxid,
        watches: &mut WatchTable,
        state: &State,
    ) -> Result<(), ErrorCode> {
        if position > state.last_zxid() || self.is_replaying() || watches.paths_of(self.token.id) > 0 {
            return Err(ErrorCode::BadArguments);
        }
        // A client falls back on an ordinary setWatches. A proxy may have no watches, and then needs no history.
        if position < state.history_floor() && !self.is_proxied() {
            return Err(ErrorCode::NoNode);
        }
        self.resumable.get_or_insert_default().replay =
            Some(Replay { position, reads: None, quiet_through: Zxid::ZERO });
        watches.set_suspended(self.token.id, true);
        Ok(())
    }

    /// Ends the reads at the current position, and skips the transactions up to `through` that are proven to have no events. Returns the
    /// position from which events must be sent.
    pub(in crate::frontend) fn leave_position(&mut self, through: Zxid) -> Result<Zxid, ErrorCode> {
        let replay = self.replay_mut()?;
        replay.reads = None;
        replay.position = replay.position.max(through.min(replay.quiet_through));
        Ok(replay.position)
    }

    /// Records that the events up to `position` are in the output.
    pub(in crate::frontend) fn reach_position(&mut self, position: Zxid) -> Result<(), ErrorCode> {
        self.replay_mut().map(|replay| replay.position = position)
    }

    /// Advances to `through` without the history. Fails unless the watches have provably had no event.
    pub(in crate::frontend) fn skip_unchanged(
        &mut self,
        through: Zxid,
        watches: &WatchTable,
        budget: &mut HistoryBudget,
        state: &State,
    ) -> Result<(), ErrorCode> {
        let mut proof = state.unchanged_since(self.replay_mut()?.position, &self.auth, MAX_VISITS);
        let is_proven = watches
            .watches_of(self.token.id)
            .all(|(path, modes)| misses_no_event(&mut proof, &path, modes.into()));
        budget.spend(MAX_VISITS - proof.visits_left());
        if !is_proven {
            return Err(ErrorCode::NoNode);
        }
        let replay = self.replay_mut()?;
        (replay.position, replay.quiet_through) = (through, state.last_zxid());
        Ok(())
    }

    /// Serves the next reads at the current position, from its pin if that is still kept.
    pub(in crate::frontend) fn read_at_position(&mut self, pin: Option<&Pin>) -> Result<(), ErrorCode> {
        let replay = self.replay_mut()?;
        replay.reads = Some(pin.cloned().map_or(EarlierState::Unchanged, EarlierState::Pinned));
        // The reads may set watches.
        replay.quiet_through = Zxid::ZERO;
        Ok(())
    }

    /// Returns the connection to live events. Its position must be the current state.
    pub(in crate::frontend) fn end_replay(&mut self, watches: &mut WatchTable) -> Result<(), ErrorCode> {
        self.resumable.as_mut().and_then(|it| it.replay.take()).ok_or(ErrorCode::BadArguments)?;
        watches.set_suspended(self.token.id, false);
        Ok(())
    }
}
