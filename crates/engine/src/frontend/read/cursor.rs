//! Encodes the body of a reply incrementally. Encoding can stop after any znode, or within a znode's data, and resume
//! later.

use std::collections::VecDeque;

use ostler_tree::{Owner, ZnodeKey};
use ostler_types::{Acl, ErrorCode, Perms, SessionId, Xid};
use ostler_wire::keeper::{
    Kinds, List, ListForm, REPLY_HEAD_BYTES, Read, ReadsWriter, ReplyForm, reply_head,
};
use ostler_wire::{Limits, OpCode, Request};

use super::ephemerals::EphemeralList;
use super::list_cache::{ListCache, Lookup, Position};
use super::outline::Query;
use super::source::{Source, Target};
use crate::frontend::connection::Output;
use crate::frontend::extensions::keeper::znodes;
use crate::frontend::request::ClientRequest;

/// Bytes of a path whose lookup takes about as long as the visit of a znode.
pub(super) const PATH_BYTES_PER_VISIT: usize = 128;

/// The output of one step, with its remaining budget of bytes and znode visits.
pub(in crate::frontend) struct Part<'o> {
    pub(super) writer: ReadsWriter<'o>,
    lists: &'o mut ListCache,
    start: usize,
    /// Writer position at which the part is full. A name or a Stat may extend beyond it.
    end: usize,
    /// Znodes that may still be visited.
    visits: usize,
    /// Bytes of data that were only counted, if the part leaves data out.
    omitted: Option<usize>,
    /// Set if the part is dropped unless it completes the reply.
    is_only: bool,
}

impl<'o> Part<'o> {
    /// Creates a part that appends at most about `bytes` bytes to `out`.
    pub(in crate::frontend) fn new(
        out: &'o mut Vec<u8>,
        lists: &'o mut ListCache,
        form: ReplyForm,
        bytes: usize,
        visits: usize,
    ) -> Self {
        let start = out.len();
        Part {
            writer: ReadsWriter::new(out, form),
            lists,
            start,
            end: start.saturating_add(bytes),
            visits,
            omitted: None,
            is_only: false,
        }
    }

    /// Turns this into a part for measuring: znode data is counted but not copied.
    pub(in crate::frontend) fn without_data(self) -> Self {
        Part { omitted: Some(0), ..self }
    }

    /// Bytes of the reply that this part covers.
    pub(in crate::frontend) fn len(&self) -> usize {
        self.writer.position() - self.start + self.omitted.unwrap_or(0)
    }

    fn remaining(&self) -> usize {
        self.end.saturating_sub(self.writer.position())
    }

    /// Charges `visits` to the budget. Returns `false` if the part was already full.
    #[inline]
    pub(super) fn spend(&mut self, visits: usize) -> bool {
        let has_capacity = self.visits > 0 && self.remaining() > 0;
        self.visits = self.visits.saturating_sub(visits);
        has_capacity
    }

    /// Appends `data` from `written` on, as far as it fits. Returns whether all of it is written.
    #[inline]
    fn data(&mut self, data: Option<&[u8]>, written: &mut usize) -> bool {
        append(&mut self.writer, self.end, &mut self.omitted, data.unwrap_or_default(), written)
    }

    /// Like [`data`](Self::data), for the names of a cached list.
    fn cached_names(&mut self, position: &mut Position) -> bool {
        let names = self.lists.names(position);
        (!self.is_only || names.len() <= self.remaining())
            && append(&mut self.writer, self.end, &mut self.omitted, names, &mut position.offset)
    }
}

#[inline]
fn append(
    writer: &mut ReadsWriter<'_>,
    end: usize,
    omitted: &mut Option<usize>,
    bytes: &[u8],
    written: &mut usize,
) -> bool {
    let rest = &bytes[*written..];
    if let Some(omitted) = omitted {
        *omitted += rest.len();
        return true;
    }
    let count = rest.len().min(end.saturating_sub(writer.position()));
    writer.bytes(&rest[..count]);
    *written += count;
    count == rest.len()
}

/// A position in a reply.
#[derive(Clone, Default)]
pub(in crate::frontend) struct ReadCursor {
    /// Offset of the current read in the request.
    offset: usize,
    step: Step,
    /// Number of descendants that getAllChildrenNumber has found, or of ephemerals that getEphemerals has examined.
    counted: usize,
    /// Offset of the last read of a multiRead that an ACL has denied.
    pub(super) denied: Option<usize>,
}

/// A position in the result of one read.
#[derive(Clone, Default)]
enum Step {
    #[default]
    Start,
    /// In the data of getData.
    Data {
        znode: ZnodeKey,
        written: usize,
    },
    /// In a list of all children without their details.
    Names {
        top: ZnodeKey,
        next: Option<ZnodeKey>,
        recording: Option<Position>,
    },
    /// In such a list that an earlier reader has encoded.
    CachedNames {
        top: ZnodeKey,
        position: Position,
    },
    /// Counting descendants, or counting a list and checking its ACLs. Nothing of the result is written yet.
    Count(Walk),
    /// In one of the vectors of a list. `partial` is a child whose data are written up to an offset.
    Vector {
        vector: Vector,
        count: usize,
        walk: Walk,
        partial: Option<(ZnodeKey, usize)>,
    },
    /// In the reply to getEphemerals.
    Ephemerals(Box<EphemeralList>),
    Done,
}

/// The vectors of a list, in the order of the reply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Vector {
    Names,
    Stats,
    Data,
}

impl ReadCursor {
    /// The start of the reply to a validated request of `session`. Only getEphemerals needs more than the default.
    pub(in crate::frontend) fn new(request: &ClientRequest<'_>, session: SessionId, limits: Limits) -> Self {
        let op = OpCode::GetEphemerals;
        let step = match request.operation.is(op).then(|| Request::decode(op, &request.body, limits)) {
            Some(Ok(Request::GetEphemerals { prefix })) => {
                Step::Ephemerals(Box::new(EphemeralList::new(session, &prefix.unwrap_or_default())))
            }
            _ => Step::Start,
        };
        ReadCursor { step, ..ReadCursor::default() }
    }

    pub(in crate::frontend) fn counted(&self) -> usize {
        self.counted
    }

    /// Appends the whole reply to `out` if it fits in one part of `bytes`, and otherwise nothing. Returns whether it fit. `query` is
    /// the decoded request, unless that is a multiRead or getEphemerals.
    ///
    /// # Errors
    /// Returns the error of a single read.
    #[inline]
    pub(in crate::frontend) fn reply_at_once(
        &mut self,
        query: Option<&Query<'_>>,
        source: &Source<'_, '_>,
        xid: Xid,
        out: &mut Vec<u8>,
        lists: &mut ListCache,
        bytes: usize,
    ) -> Result<bool, ErrorCode> {
        let start = out.len();
        out.extend_from_slice(&[0; REPLY_HEAD_BYTES]);
        // The data of a single getData are sent in one piece. A list also visits the parent.
        let bytes = if matches!(query, Some(Query::Read(Read::GetData { .. }))) { usize::MAX } else { bytes };
        let visits = source.settings.children_at_once + 1;
        let part = &mut Part { is_only: true, ..Part::new(out, lists, source.form, bytes, visits) };
        let result = match query {
            Some(query) => self.answer(query, source, part),
            None => self.advance(source, part),
        };
        if result == Ok(true) {
            let head = reply_head(xid, source.view.zxid(), out.len() - start);
            out[start..][..REPLY_HEAD_BYTES].copy_from_slice(&head);
        } else {
            out.truncate(start);
        }
        result
    }

    /// Whether the reply has not begun, or has stopped at cached names.
    pub(super) fn may_be_cached(&self) -> bool {
        matches!(self.step, Step::Start | Step::CachedNames { .. })
    }

    /// Appends the whole reply to a single list whose names are cached, and returns its length. With `may_share` it goes to the
    /// front of the output. Names that are not shared are copied if they fit in `bytes`.
    #[cold]
    pub(super) fn reply_from_cache(
        source: &Source<'_, '_>,
        xid: Xid,
        output: &mut Output,
        may_share: bool,
        lists: &mut ListCache,
        bytes: usize,
    ) -> Option<usize> {
        let (mut cursor, mut frame) = (ReadCursor::default(), vec![0; REPLY_HEAD_BYTES]);
        // Any other read stops at once in so small a part.
        cursor
            .advance(source, &mut Part { is_only: true, ..Part::new(&mut frame, lists, source.form, 1, 1) })
            .ok()?;
        let Step::CachedNames { position, .. } = &mut cursor.step else { return None };
        let shared = lists.shareable(position).filter(|_| may_share).cloned();
        let shared_len = shared.as_ref().map_or(0, |names| names.len());
        if lists.names(position).len() - shared_len > bytes {
            return None;
        }
        position.offset = shared_len;
        let out = if may_share { output.front() } else { output.bytes() };
        let start = out.len();
        out.extend_from_slice(&frame);
        let result = cursor.advance(source, &mut Part::new(out, lists, source.form, usize::MAX, 0));
        assert_eq!(result, Ok(true), "a cached list has only names");
        let length = out.len() - start + shared_len;
        out[start..][..REPLY_HEAD_BYTES].copy_from_slice(&reply_head(xid, source.view.zxid(), length));
        if let Some(names) = shared {
            output.insert_shared(start + frame.len(), names);
        }
        Some(length)
    }

    /// Fills a part. Returns whether the reply is complete.
    ///
    /// # Errors
    /// Returns the error of a single read. Nothing of its result is written in that case.
    pub(in crate::frontend) fn advance(
        &mut self,
        source: &Source<'_, '_>,
        part: &mut Part<'_>,
    ) -> Result<bool, ErrorCode> {
        if source.form == ReplyForm::Single {
            if let Step::Ephemerals(list) = &mut self.step {
                return Ok(list.advance(&source.view, part, &mut self.counted));
            }
            return self.answer(&Query::decode(source.reads).expect("the request was checked"), source, part);
        }
        while let Some((read, next)) = source.reads.at(self.offset).expect("the request was checked") {
            match self.encode(&read, source, part) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(error) => {
                    if error == ErrorCode::NoAuth {
                        self.denied = Some(self.offset);
                    }
                    part.writer.fail(&read, error)?;
                }
            }
            (self.offset, self.step) = (next, Step::Start);
        }
        part.writer.end();
        Ok(true)
    }

    #[inline]
    fn answer(
        &mut self,
        query: &Query<'_>,
        source: &Source<'_, '_>,
        part: &mut Part<'_>,
    ) -> Result<bool, ErrorCode> {
        match query {
            Query::Read(read) => self.encode(read, source, part),
            Query::Acl(path) => write_acl(path, source, part).map(|()| true),
            Query::Descendants(path) => self.count_descendants(path, source, part),
        }
    }

    fn count_descendants(
        &mut self,
        path: &str,
        source: &Source<'_, '_>,
        part: &mut Part<'_>,
    ) -> Result<bool, ErrorCode> {
        if matches!(self.step, Step::Start) {
            let top = source.lookup(path, Perms::READ)?;
            // The root's count takes no walk, and so never belongs to a long reply.
            if matches!(path, "" | "/") {
                part.writer.length(source.state.all_descendants_count(path));
                return Ok(true);
            }
            self.step = Step::Count(Walk::new(top, source));
        }
        while let Step::Count(walk) = &mut self.step
            && !walk.is_exhausted()
        {
            if !part.spend(1) {
                return Ok(false);
            }
            let znode = walk.next_znode(source);
            walk.descend(znode, source);
            self.counted += 1;
        }
        part.writer.length(Some(self.counted));
        Ok(true)
    }

    /// Starts or continues the result of one read. Returns whether it is complete.
    #[inline]
    fn encode(
        &mut self,
        read: &Read<'_>,
        source: &Source<'_, '_>,
        part: &mut Part<'_>,
    ) -> Result<bool, ErrorCode> {
        if matches!(self.step, Step::Start) {
            if !part.spend(1 + read.path().len() / PATH_BYTES_PER_VISIT) {
                return Ok(false);
            }
            let Some(step) = start(read, source, part)? else { return Ok(true) };
            self.step = step;
        }
        self.resume(read, source, part)
    }

    fn resume(
        &mut self,
        read: &Read<'_>,
        source: &Source<'_, '_>,
        part: &mut Part<'_>,
    ) -> Result<bool, ErrorCode> {
        let view = &source.view;
        loop {
            match &mut self.step {
                Step::Done => return Ok(true),
                Step::Data { znode, written } => {
                    return Ok(finish_data((*znode, view.data(*znode)), written, source, part));
                }
                Step::Names { top, .. } if part.is_only && view.child_count(*top) as usize > part.visits => {
                    return Ok(false);
                }
                Step::Names { top, next, recording } => {
                    let (start, mut remaining) = (part.writer.position(), *next);
                    while let Some(child) = remaining
                        && part.spend(1)
                    {
                        let name = view.name_bytes(child);
                        part.writer.length(Some(name.len()));
                        part.writer.bytes(name);
                        remaining = view.next_sibling(child);
                    }
                    *next = remaining;
                    if let Some(position) = recording.take() {
                        *recording = part.lists.record(position, part.writer.since(start), next.is_none());
                    }
                    if next.is_some() {
                        return Ok(false);
                    }
                    self.step =
                        end_vector(read, Vector::Names, *top, view.child_count(*top) as usize, source, part);
                }
                Step::CachedNames { position, .. }
                    if part.is_only
                        && source.form == ReplyForm::Single
                        && part.lists.shareable(position).is_some() =>
                {
                    return Ok(false);
                }
                Step::CachedNames { top, position } => {
                    if !part.cached_names(position) {
                        return Ok(false);
                    }
                    self.step =
                        end_vector(read, Vector::Names, *top, view.child_count(*top) as usize, source, part);
                }
                Step::Vector { partial: partial @ Some(_), .. } => {
                    if partial.take_if(|(child, written)| part.data(view.data(*child), written)).is_none() {
                        return Ok(false);
                    }
                }
                Step::Count(walk) if walk.is_done(read) => {
                    part.writer.begin(read);
                    self.step = begin_vector(Vector::Names, walk.top, walk.listed, source, part);
                }
                Step::Count(walk) if part.spend(1) => {
                    walk.visit(read, source)?;
                }
                Step::Vector { vector, count, walk, .. } if walk.listed == *count => {
                    self.step = end_vector(read, *vector, walk.top, *count, source, part);
                }
                Step::Vector { vector, walk, partial, .. } if part.spend(1) => {
                    let Some(child) = walk.visit(read, source)? else { continue };
                    match vector {
                        Vector::Names => walk.write_name(read, child, source, part),
                        Vector::Stats => part.writer.stat(&view.stat(child)),
                        Vector::Data => {
                            part.writer.length(view.data(child).map(<[u8]>::len));
                            *partial = Some((child, 0));
                        }
                    }
                }
                Step::Start | Step::Count(_) | Step::Vector { .. } | Step::Ephemerals(_) => return Ok(false),
            }
        }
    }
}

/// An ACL is no longer than the request that set it, so it needs no parts.
fn write_acl(path: &str, source: &Source<'_, '_>, part: &mut Part<'_>) -> Result<(), ErrorCode> {
    let (acl, stat) = match source.lookup(path, Perms::READ | Perms::ADMIN) {
        Ok(znode) => (source.view.acl_shown_to(znode, source.auth), source.view.stat(znode)),
        Err(ErrorCode::NoNode) => {
            (vec![Acl::new(Perms::READ, "world", "anyone")], znodes::stat_of(&source.announcement(path)?))
        }
        Err(error) => return Err(error),
    };
    part.writer.acl(&acl);
    part.writer.stat(&stat);
    Ok(())
}

/// Begins the result of a read. Returns the next step, unless the result is complete.
#[inline]
fn start(read: &Read<'_>, source: &Source<'_, '_>, part: &mut Part<'_>) -> Result<Option<Step>, ErrorCode> {
    let view = &source.view;
    Ok(match (read, source.target(read)?) {
        (_, Target::Announcement(data)) => {
            part.writer.begin(read);
            if let Read::GetData { .. } = read {
                part.writer.length(Some(data.len()));
                part.writer.bytes(&data);
            } else if let Read::List(_) = read {
                part.writer.length(Some(0));
            }
            if !matches!(read, Read::List(List { form: ListForm::Names, .. })) {
                part.writer.stat(&znodes::stat_of(&data));
            }
            None
        }
        (Read::Exists { .. }, Target::Tree(znode)) => {
            part.writer.begin(read);
            part.writer.stat(&view.stat(znode));
            None
        }
        (Read::GetData { .. }, Target::Tree(znode)) => {
            part.writer.begin(read);
            let (data, mut written) = (view.data(znode), 0);
            part.writer.length(data.map(<[u8]>::len));
            (!finish_data((znode, data), &mut written, source, part)).then_some(Step::Data { znode, written })
        }
        (Read::List(list), Target::Tree(parent)) if !list.tells_of_children() => {
            part.writer.begin(read);
            Some(begin_names(read.path(), parent, source, part))
        }
        (Read::List(_) | Read::ListRecursive { .. }, Target::Tree(top)) => {
            Some(Step::Count(Walk::new(top, source)))
        }
    })
}

fn begin_names(path: &str, top: ZnodeKey, Source { view, .. }: &Source<'_, '_>, part: &mut Part<'_>) -> Step {
    let (count, next) = (view.child_count(top) as usize, view.first_child(top));
    part.writer.length(Some(count));
    let is_covered = part.lists.covers(count, || next.map_or(0, |child| view.name_bytes(child).len()));
    match if is_covered { part.lists.lookup(path, &view.stat(top)) } else { Lookup::Miss(None) } {
        Lookup::Hit(position) => Step::CachedNames { top, position },
        Lookup::Miss(recording) => Step::Names { top, next, recording },
    }
}

/// Continues the result of getData from `written` on. Returns whether it is complete.
#[inline]
fn finish_data(
    (znode, data): (ZnodeKey, Option<&[u8]>),
    written: &mut usize,
    source: &Source<'_, '_>,
    part: &mut Part<'_>,
) -> bool {
    let is_complete = part.data(data, written);
    if is_complete {
        part.writer.stat(&source.view.stat(znode));
    }
    is_complete
}

fn begin_vector(
    vector: Vector,
    top: ZnodeKey,
    count: usize,
    source: &Source<'_, '_>,
    part: &mut Part<'_>,
) -> Step {
    part.writer.length(Some(count));
    Step::Vector { vector, count, walk: Walk::new(top, source), partial: None }
}

/// Writes the fields between a complete vector and the next one that has elements.
fn end_vector(
    read: &Read<'_>,
    ended: Vector,
    top: ZnodeKey,
    count: usize,
    source: &Source<'_, '_>,
    part: &mut Part<'_>,
) -> Step {
    let &Read::List(List { form, with_stats, with_data, .. }) = read else { return Step::Done };
    if ended == Vector::Names && form != ListForm::Names {
        part.writer.stat(&source.view.stat(top));
    }
    let rest: &[(Vector, bool)] = match ended {
        _ if form != ListForm::WithStatsAndData => &[],
        Vector::Names => &[(Vector::Stats, with_stats), (Vector::Data, with_data)],
        Vector::Stats => &[(Vector::Data, with_data)],
        Vector::Data => &[],
    };
    for &(vector, is_wanted) in rest {
        if is_wanted {
            return begin_vector(vector, top, count, source, part);
        }
        part.writer.length(Some(0));
    }
    Step::Done
}

/// A breadth-first traversal of the children, or of all descendants, of a znode.
#[derive(Clone)]
struct Walk {
    top: ZnodeKey,
    /// The parent of the znode that was visited last.
    parent: ZnodeKey,
    /// The path of `parent` with a trailing slash, computed on demand.
    parent_path: Option<String>,
    /// The next child of `parent`.
    next: Option<ZnodeKey>,
    /// Listed znodes whose children are still to be visited.
    parents: VecDeque<ZnodeKey>,
    /// Number of visited znodes that are in the list.
    listed: usize,
}

impl Walk {
    fn new(top: ZnodeKey, source: &Source<'_, '_>) -> Walk {
        let next = source.view.first_child(top);
        Walk { top, parent: top, parent_path: None, next, parents: VecDeque::new(), listed: 0 }
    }

    fn is_exhausted(&self) -> bool {
        self.next.is_none() && self.parents.is_empty()
    }

    fn is_done(&self, read: &Read<'_>) -> bool {
        self.is_exhausted()
            || matches!(read, Read::ListRecursive { limit, .. } if self.listed >= *limit as usize)
    }

    #[inline]
    fn next_znode(&mut self, Source { view, .. }: &Source<'_, '_>) -> ZnodeKey {
        if self.next.is_none()
            && let Some(parent) = self.parents.pop_front()
        {
            (self.parent, self.parent_path, self.next) = (parent, None, view.first_child(parent));
        }
        let znode = self.next.expect("a pass ends at the znode where the count of the same view ended");
        self.next = view.next_sibling(znode);
        znode
    }

    /// Adds the children of a znode to the walk.
    fn descend(&mut self, znode: ZnodeKey, source: &Source<'_, '_>) {
        self.parents.extend(source.view.first_child(znode).map(|_| znode));
    }

    /// Visits the next znode. Returns it if it is in the list.
    fn visit(&mut self, read: &Read<'_>, source: &Source<'_, '_>) -> Result<Option<ZnodeKey>, ErrorCode> {
        let (view, znode) = (&source.view, self.next_znode(source));
        let is_listed = match read {
            // Children that the list filters out must be readable too.
            Read::List(_) if !source.may_read(znode) => return Err(ErrorCode::NoAuth),
            Read::List(list) => {
                let is_ephemeral = matches!(view.owner(znode), Owner::Ephemeral(_));
                list.kinds == Kinds::All || is_ephemeral == (list.kinds == Kinds::Ephemeral)
            }
            _ if source.may_read(znode) => {
                self.descend(znode, source);
                true
            }
            _ => false,
        };
        self.listed += usize::from(is_listed);
        Ok(is_listed.then_some(znode))
    }

    /// Writes the name of the znode that was visited last, or its path in a recursive list.
    fn write_name(&mut self, read: &Read<'_>, znode: ZnodeKey, source: &Source<'_, '_>, part: &mut Part<'_>) {
        let name = source.view.name_bytes(znode);
        let prefix = match read {
            Read::ListRecursive { .. } => {
                self.parent_path.get_or_insert_with(|| source.view.path(self.parent) + "/")
            }
            _ => "",
        };
        part.writer.length(Some(prefix.len() + name.len()));
        part.writer.bytes(prefix.as_bytes());
        part.writer.bytes(name);
    }
}
