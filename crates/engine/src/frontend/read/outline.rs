//! Validates a read request before its reply is built.

use std::borrow::Cow;

use ostler_tree::State;
use ostler_wire::jute::Reader;
use ostler_wire::keeper::{List, ListForm, Read, Reads, ReplyForm};
use ostler_wire::{DecodeError, Limits, OpCode};

use crate::frontend::FrontendSettings;
use crate::frontend::request::operation::Operation;
use crate::frontend::request::{Body, ClientRequest};

/// A read of znodes that is a request of its own.
pub(in crate::frontend) enum Query<'b> {
    Read(Read<'b>),
    Acl(Cow<'b, str>),
    /// getAllChildrenNumber.
    Descendants(Cow<'b, str>),
}

impl<'b> Query<'b> {
    #[inline]
    pub(in crate::frontend) fn decode(reads: Reads<'b>) -> Result<Query<'b>, DecodeError> {
        let reader = &mut Reader::new(reads.body, reads.limits);
        match OpCode::from_code(reads.code) {
            Some(OpCode::GetAcl) => reader.string().map(Query::Acl),
            Some(OpCode::GetAllChildrenNumber) => reader.string().map(Query::Descendants),
            _ => Read::decode(reads.code, reader).map(Query::Read),
        }
    }

    #[inline]
    pub(in crate::frontend) fn as_read(&self) -> Option<&Read<'b>> {
        if let Query::Read(read) = self { Some(read) } else { None }
    }

    pub(in crate::frontend) fn path(&self) -> &str {
        match self {
            Query::Read(read) => read.path(),
            Query::Acl(path) | Query::Descendants(path) => path,
        }
    }

    /// Whether a partially applied command affects neither the result nor the events of the watch.
    pub(in crate::frontend) fn is_settled(&self, state: &State) -> bool {
        match self {
            Query::Read(Read::List(list)) if list.tells_of_children() => false,
            Query::Read(Read::ListRecursive { .. }) | Query::Descendants(_) => false,
            Query::Read(_) | Query::Acl(_) => state.is_settled_at(self.path()),
        }
    }
}

/// Summary of a request. The reads stay encoded, which takes the least memory.
#[derive(Clone, Debug)]
pub(in crate::frontend) struct Outline {
    /// The opcode.
    code: i32,
    pub(in crate::frontend) form: ReplyForm,
    /// Offsets of the reads that ask for a watch.
    pub(in crate::frontend) watching: Vec<usize>,
    /// Total encoded length of the reads of a multiRead that set a watch.
    pub(in crate::frontend) watch_bytes: usize,
    max_watch_bytes: usize,
    /// Offset of the first read that has not been validated.
    checked: usize,
}

impl Outline {
    pub(in crate::frontend) fn new(operation: Operation, settings: &FrontendSettings) -> Outline {
        let multi = if operation.is_keeper() { ReplyForm::Keeper } else { ReplyForm::ZooKeeper };
        let form = if operation.is_multi_read() { multi } else { ReplyForm::Single };
        let (code, max_watch_bytes) = (operation.code(), settings.max_frame);
        Outline { code, form, watching: Vec::new(), watch_bytes: 0, max_watch_bytes, checked: 0 }
    }

    /// Summarises a single read.
    #[cold]
    pub(in crate::frontend) fn of_query(
        operation: Operation,
        query: &Query<'_>,
        settings: &FrontendSettings,
    ) -> Outline {
        let watching = if query.as_read().is_some_and(Read::wants_watch) { vec![0] } else { Vec::new() };
        Outline { watching, ..Outline::new(operation, settings) }
    }

    /// Validates a multiRead that has arrived.
    pub(in crate::frontend) fn of_multi_read(
        request: &ClientRequest<'_>,
        settings: &FrontendSettings,
    ) -> Result<Outline, DecodeError> {
        let mut outline = match &request.body {
            Body::Long(request) => request.outline.clone(),
            _ => Outline::new(request.operation, settings),
        };
        outline.extend(&request.body, settings.limits)?;
        Ok(outline)
    }

    /// Validates the reads that are new in `body`. After an error, call it again with more of the body.
    pub(in crate::frontend) fn extend(&mut self, body: &[u8], limits: Limits) -> Result<(), DecodeError> {
        let reads = Reads { code: self.code, body, limits };
        while let Some((read, next)) = reads.at(self.checked)? {
            let is_zookeepers =
                matches!(read, Read::GetData { .. } | Read::List(List { form: ListForm::Names, .. }));
            if self.form == ReplyForm::ZooKeeper && !is_zookeepers {
                self.form = ReplyForm::Keeper;
            }
            if read.wants_watch() {
                self.watch_bytes += next - self.checked;
                if self.watch_bytes <= self.max_watch_bytes {
                    self.watching.push(self.checked);
                }
            }
            self.checked = next;
        }
        // ZooKeeper's multiRead ignores the flags.
        if self.form == ReplyForm::ZooKeeper {
            (self.watching, self.watch_bytes) = (Vec::new(), 0);
        }
        Ok(())
    }
}

/// Whether a validated request reflects only complete commands, and misses no event if it sets watches.
pub(in crate::frontend) fn is_settled(request: &ClientRequest<'_>, limits: Limits, state: &State) -> bool {
    let (reads, is_settled) = (request.reads(limits), |query: Query<'_>| query.is_settled(state));
    match request.body {
        _ if state.is_settled() => true,
        // Looking up all its paths in one step would take too long.
        Body::Long(_) => false,
        _ if request.operation.is(OpCode::GetEphemerals) => false,
        _ if request.operation.is_multi_read() => reads.iter().flatten().map(Query::Read).all(is_settled),
        _ => Query::decode(reads).is_ok_and(is_settled),
    }
}
