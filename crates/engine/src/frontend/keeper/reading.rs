//! Reads of Keeper's clients. The reads of one request show one state of the tree, and their watches begin with it.
//!
//! Long answers are made in parts, so that other clients do not wait. A change of the znodes in question makes the work begin
//! again, except for one of their ACLs. If they change faster than they can be read, the client is told to try again later.

use std::ops::ControlFlow;

use ostler_tree::{Change, Listed, ListingCursor, Owner, State, ZnodeRef};
use ostler_types::threshold::scaled;
use ostler_types::{AuthId, ErrorCode, EventType, Perms, Xid};
use ostler_wire::keeper::{self, KeeperOp, Kinds, List, ListBody, Read, ReadsReply};

use super::znodes;
use crate::frontend::connection::{Deferred, Waiting};
use crate::frontend::list::{BEGINNINGS, Long};
use crate::frontend::read::MULTI_READ_LIMIT;
use crate::frontend::records::is_record;
use crate::frontend::{Frontend, FrontendSettings};
use crate::watches::Modes;
use crate::{ConnId, ConnToken, Millis};

/// Children that are looked at before the work is counted again.
const AT_A_TIME: usize = 64;
/// A last attempt may take so many times as long as a part.
const LAST_PARTS: usize = 4;
/// Bytes whose copying takes about as long as the look at a znode.
const BYTES_PER_LOOK: usize = 1 << 10;

/// Whether reads show only complete commands, and miss no event if they set watches.
pub(super) fn is_settled(reads: &[Read<'_>], state: &State) -> bool {
    state.is_settled()
        || reads.iter().all(|read| match read {
            Read::Exists { path, .. } | Read::GetData { path, .. } => state.is_settled_at(path),
            Read::List(list) => !list.tells_of_children() && state.is_settled_at(&list.path),
            Read::ListRecursive { .. } => false,
        })
}

/// Reads whose answer is made in parts. Their request is the first deferred one of its connection.
pub(in crate::frontend) struct Reading {
    pub(in crate::frontend) connection: ConnToken,
    op: KeeperOp,
    reads: Vec<Read<'static>>,
    answer: Answer,
    /// Whether what it shows has changed.
    is_outdated: bool,
    beginnings: u32,
}

/// The one who reads, and what is read.
struct View<'v> {
    state: &'v State,
    settings: &'v FrontendSettings,
    auth: &'v [AuthId],
}

/// An answer as far as it is made.
struct Answer {
    is_multi: bool,
    reply: ReadsReply,
    /// Number of reads that are answered.
    answered: usize,
    /// Progress of the next one.
    list: Listing,
    /// The reads that set watches.
    watches: Vec<(usize, Modes)>,
}

/// Progress of a list.
#[derive(Default)]
struct Listing {
    cursor: ListingCursor,
    children: ListBody,
    /// Of a recursive list: the paths found, their bytes, and the number of znodes whose children are among them.
    paths: Vec<String>,
    path_bytes: usize,
    visited: usize,
}

/// Why an answer is not complete.
enum Halt {
    /// Others have their turn first.
    Pause,
    /// A list cannot be continued.
    Outdated,
    /// The request as a whole fails.
    Error(ErrorCode),
}

impl Reading {
    /// Takes note of a change between two parts.
    pub(in crate::frontend) fn note(&mut self, change: &Change) {
        let path = &*change.path;
        let is_below = |top: &str| {
            path.strip_prefix(top.trim_end_matches('/')).is_some_and(|rest| rest.starts_with('/'))
        };
        let is_child = |top: &str| is_below(top) && path.rfind('/') == Some(top.trim_end_matches('/').len());
        self.is_outdated |= self.reads.iter().any(|read| {
            let is_itself = path == read.path();
            match read {
                Read::Exists { .. } | Read::GetData { .. } => is_itself,
                Read::List(list) => is_itself || list.tells_of_children() && is_child(&list.path),
                Read::ListRecursive { path, .. } => {
                    change.event != EventType::NodeDataChanged && (is_itself || is_below(path))
                }
            }
        });
    }
}

impl View<'_> {
    fn readable(&self, path: &str) -> Result<ZnodeRef<'_>, ErrorCode> {
        let znode = self.state.lookup(path).ok_or(ErrorCode::NoNode)?;
        if self.may_read(&znode) { Ok(znode) } else { Err(ErrorCode::NoAuth) }
    }

    fn may_read(&self, znode: &ZnodeRef<'_>) -> bool {
        self.state.is_allowed(znode, Perms::READ, self.auth)
    }
}

impl Answer {
    fn new(op: KeeperOp) -> Answer {
        let is_multi = op == KeeperOp::MultiRead;
        Answer {
            is_multi,
            reply: ReadsReply::new(is_multi),
            answered: 0,
            list: Listing::default(),
            watches: Vec::new(),
        }
    }

    /// Goes on for about `most` looks at znodes.
    fn go_on(&mut self, reads: &[Read<'_>], most: usize, view: &View<'_>) -> Result<(), Halt> {
        let mut left = most;
        while let Some(read) = reads.get(self.answered) {
            if left == 0 {
                return Err(Halt::Pause);
            }
            let bytes = self.reply.len();
            let result = self.answer(read, &mut left, view);
            if self.reply.len().max(self.list.bytes()) > MULTI_READ_LIMIT {
                return Err(Halt::Error(ErrorCode::BadArguments));
            }
            match result {
                Ok(ControlFlow::Break(halt)) => return Err(halt),
                Ok(ControlFlow::Continue(())) => {}
                Err(error) if self.is_multi => self.reply.error(read, keeper::error_code(error)),
                Err(error) => return Err(Halt::Error(error)),
            }
            left = left.saturating_sub(1 + (self.reply.len() - bytes) / BYTES_PER_LOOK);
            self.list = Listing::default();
            self.answered += 1;
        }
        Ok(())
    }

    /// Answers a read. Breaks off if that takes too long now.
    fn answer(
        &mut self,
        read: &Read<'_>,
        left: &mut usize,
        view: &View<'_>,
    ) -> Result<ControlFlow<Halt>, ErrorCode> {
        match read {
            Read::Exists { path, watch } => {
                if path.contains('\0') {
                    return Err(ErrorCode::BadArguments);
                }
                let stat = match view.readable(path) {
                    Ok(znode) => Some(znode.stat()),
                    Err(ErrorCode::NoNode) => {
                        znodes::data_at(path, view.settings, view.state).map(|data| znodes::stat_of(&data))
                    }
                    Err(error) => return Err(error),
                };
                // A missing znode is watched too, but not a record.
                self.watch_if(*watch && !is_record(path), Modes::DATA);
                self.reply.stat(read, &stat.ok_or(ErrorCode::NoNode)?);
            }
            Read::GetData { path, watch } => {
                match view.readable(path) {
                    Ok(znode) => self.reply.data_and_stat(read, znode.data(), &znode.stat()),
                    Err(ErrorCode::NoNode) => {
                        let data =
                            znodes::data_at(path, view.settings, view.state).ok_or(ErrorCode::NoNode)?;
                        self.reply.data_and_stat(read, Some(&data), &znodes::stat_of(&data));
                    }
                    Err(error) => return Err(error),
                }
                self.watch_if(*watch, Modes::DATA);
            }
            Read::List(list) => {
                let parent = view.readable(&list.path)?;
                if let ControlFlow::Break(halt) = self.list.add_children(list, &parent, left, view)? {
                    return Ok(ControlFlow::Break(halt));
                }
                self.reply.list(read, list.form, &self.list.children, &parent.stat());
                self.watch_if(list.watch, Modes::CHILD);
            }
            Read::ListRecursive { path, limit } => {
                view.readable(path)?;
                if let ControlFlow::Break(halt) = self.list.add_descendants(path, *limit as usize, left, view)
                {
                    return Ok(ControlFlow::Break(halt));
                }
                self.reply.paths(read, &self.list.paths);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn watch_if(&mut self, is_wanted: bool, modes: Modes) {
        if is_wanted {
            self.watches.push((self.answered, modes));
        }
    }
}

impl Listing {
    fn bytes(&self) -> usize {
        self.children.len() + self.path_bytes
    }

    /// Adds children of a znode until all are there or `left` is used up.
    fn add_children(
        &mut self,
        list: &List<'_>,
        parent: &ZnodeRef<'_>,
        left: &mut usize,
        view: &View<'_>,
    ) -> Result<ControlFlow<Halt>, ErrorCode> {
        let Listing { cursor, children, .. } = self;
        loop {
            let (bytes, mut looks, mut is_allowed) = (children.len(), 0, true);
            let listed = parent.visit_children(cursor, scaled(AT_A_TIME), |child| {
                looks += 1;
                // Also children that the list leaves out must be readable.
                is_allowed = is_allowed && (!list.tells_of_children() || view.may_read(&child));
                let is_wanted = match list.kinds {
                    Kinds::All => true,
                    Kinds::Persistent => !matches!(child.owner(), Owner::Ephemeral(_)),
                    Kinds::Ephemeral => matches!(child.owner(), Owner::Ephemeral(_)),
                };
                if is_allowed && is_wanted && children.len() <= MULTI_READ_LIMIT {
                    children.push(list, child.name(), || child.stat(), child.data());
                }
            });
            if !is_allowed {
                return Err(ErrorCode::NoAuth);
            }
            *left = left.saturating_sub(looks + (children.len() - bytes) / BYTES_PER_LOOK);
            match listed {
                Listed::All => return Ok(ControlFlow::Continue(())),
                Listed::More if *left > 0 && children.len() <= MULTI_READ_LIMIT => {}
                Listed::More => return Ok(ControlFlow::Break(Halt::Pause)),
                Listed::Outdated => return Ok(ControlFlow::Break(Halt::Outdated)),
            }
        }
    }

    /// Adds the paths of readable znodes below `top`, the nearest first, until there are `limit` or `left` is used up.
    fn add_descendants(
        &mut self,
        top: &str,
        limit: usize,
        left: &mut usize,
        view: &View<'_>,
    ) -> ControlFlow<Halt> {
        while self.paths.len() < limit && self.visited <= self.paths.len() {
            if *left == 0 || self.path_bytes > MULTI_READ_LIMIT {
                return ControlFlow::Break(Halt::Pause);
            }
            let parent = if self.visited == 0 { top } else { &self.paths[self.visited - 1] };
            let Some(znode) = view.state.lookup(parent) else { break };
            let parent = if parent == "/" { "" } else { parent };
            let (mut looks, mut found) = (0, Vec::new());
            let listed = znode.visit_children(&mut self.cursor, scaled(AT_A_TIME), |child| {
                looks += 1;
                if view.may_read(&child) {
                    found.push(format!("{parent}/{}", child.name()));
                }
            });
            found.truncate(limit - self.paths.len());
            self.path_bytes += found.iter().map(String::len).sum::<usize>();
            self.paths.append(&mut found);
            *left = left.saturating_sub(1 + looks);
            match listed {
                Listed::All => self.visited += 1,
                Listed::More => {}
                Listed::Outdated => return ControlFlow::Break(Halt::Outdated),
            }
        }
        ControlFlow::Continue(())
    }
}

impl Frontend {
    /// Answers reads, or begins to.
    #[expect(clippy::too_many_arguments, reason = "one request's facts")]
    pub(super) fn begin_reading(
        &mut self,
        id: ConnId,
        xid: Xid,
        (op, reads): (KeeperOp, Vec<Read<'_>>),
        request_bytes: usize,
        received: Millis,
        state: &State,
        now: Millis,
    ) {
        let mut answer = Answer::new(op);
        let end =
            match self.make_part_of_answer(id, &reads, &mut answer, self.settings.children_at_once, state) {
                Ok(()) => Ok(answer),
                Err(Halt::Error(error)) => Err(error),
                Err(Halt::Pause | Halt::Outdated) => {
                    let deferred = Deferred { xid, received, what: Waiting::Reading(request_bytes) };
                    self.outstanding += 1;
                    self.held_bytes += deferred.bytes();
                    self.connections[id.0 as usize].deferred.push_front(deferred);
                    let reads = reads.into_iter().map(Read::into_owned).collect();
                    let connection = self.token(id);
                    let reading =
                        Reading { connection, op, reads, answer, is_outdated: false, beginnings: 1 };
                    self.lists.push_back(Long::Reading(reading));
                    // From now on this frontend is told of changes.
                    return self.watching_changed();
                }
            };
        self.end_reading(id, xid, (op, &reads), end, received, state, now);
    }

    /// Makes the next part of a long answer.
    pub(in crate::frontend) fn go_on_reading(&mut self, mut reading: Reading, state: &State, now: Millis) {
        if !state.is_settled() {
            self.lists_wait = true;
            return self.lists.push_front(Long::Reading(reading));
        }
        if std::mem::take(&mut reading.is_outdated) {
            reading.answer = Answer::new(reading.op);
            reading.beginnings += 1;
        }
        let id = reading.connection.id;
        let is_last = reading.beginnings >= BEGINNINGS;
        let most = self.settings.children_at_once * if is_last { LAST_PARTS } else { 1 };
        let end = match self.make_part_of_answer(id, &reading.reads, &mut reading.answer, most, state) {
            Ok(()) => Ok(reading.answer),
            Err(Halt::Error(error)) => Err(error),
            Err(_) if is_last => Err(ErrorCode::ThrottledOp),
            Err(halt) => {
                reading.is_outdated = matches!(halt, Halt::Outdated);
                return self.lists.push_front(Long::Reading(reading));
            }
        };
        let Some(deferred) = self.connections[id.0 as usize].deferred.pop_front() else { return };
        self.outstanding -= 1;
        self.held_bytes -= deferred.bytes();
        let Deferred { xid, received, .. } = deferred;
        self.end_reading(id, xid, (reading.op, &reading.reads), end, received, state, now);
        self.make_runnable(id);
    }

    fn make_part_of_answer(
        &self,
        id: ConnId,
        reads: &[Read<'_>],
        answer: &mut Answer,
        most: usize,
        state: &State,
    ) -> Result<(), Halt> {
        let auth = &self.connections[id.0 as usize].auth;
        answer.go_on(reads, most, &View { state, settings: &self.settings, auth })
    }

    /// Sends an answer. The state is still the one that it shows, so its watches miss nothing.
    #[expect(clippy::too_many_arguments, reason = "one request's facts")]
    fn end_reading(
        &mut self,
        id: ConnId,
        xid: Xid,
        (op, reads): (KeeperOp, &[Read<'_>]),
        end: Result<Answer, ErrorCode>,
        received: Millis,
        state: &State,
        now: Millis,
    ) {
        let zxid = state.last_zxid();
        match end {
            Ok(Answer { reply, watches, .. }) => {
                for (read, modes) in watches {
                    self.watch(id, reads[read].path(), modes);
                }
                self.connections[id.0 as usize].output.append(reply.finish(xid, zxid));
            }
            Err(error) => self.connections[id.0 as usize].reply_error(xid, zxid, error),
        }
        self.answered(id, op.nearest(), xid, zxid, received, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontend::tests::turns::serving;

    #[test]
    fn a_recursive_list_is_refused_as_soon_as_its_paths_are_too_long() {
        let frontend = serving();
        let view = View { state: &frontend.state.read(), settings: &frontend.settings, auth: &[] };
        let reads = [Read::ListRecursive { path: "/".into(), limit: u32::MAX }];
        let mut answer = Answer::new(KeeperOp::ListRecursive);
        assert!(matches!(answer.go_on(&reads, 1, &view), Err(Halt::Pause)));
        assert_eq!(answer.list.bytes(), "/zookeeper".len());
        // As if it had found many more. The children of /zookeeper are too much then.
        answer.list.path_bytes = MULTI_READ_LIMIT;
        assert!(matches!(answer.go_on(&reads, 100, &view), Err(Halt::Error(ErrorCode::BadArguments))));
    }
}
