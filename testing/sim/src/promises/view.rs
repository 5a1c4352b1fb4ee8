//! Clients see whole states of a single history, and never an earlier state after a later one, even when their session
//! moves to another server (invariants 5c and 7a; ZooKeeper: single system image).

use ostler_types::{AuthId, SessionId};
use ostler_wire::multi::{OpResult, ReadOp};
use ostler_wire::{Request, Response};

use super::access::Access;
use super::model::{Answer, Model};
use super::{CheckResult, violation};

/// A client that reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a> {
    pub(crate) client: usize,
    pub(crate) session: SessionId,
    pub(crate) who: &'a [AuthId],
}

#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) checks: u64,
}

impl View {
    /// Checks a frame with this zxid that follows a frame with zxid `last`.
    pub(crate) fn shown(&mut self, client: usize, zxid: i64, last: i64) -> CheckResult {
        self.checks += 1;
        if zxid < last {
            return violation!(View, "client {client} receives zxid {zxid:#x} after {last:#x}");
        }
        Ok(())
    }

    /// Checks the response to a read.
    pub(crate) fn read(
        &mut self,
        by: Reader<'_>,
        request: &Request<'_>,
        zxid: i64,
        answer: &Answer,
        model: &Model,
        access: &mut Access,
    ) -> CheckResult {
        if let (Request::MultiRead(ops), Ok(Response::Multi { results })) = (request, answer) {
            return self.read_many(by, ops, zxid, results, model, access);
        }
        let Some(expected) = model.answer_at(request, zxid, (by.session, by.who)) else { return Ok(()) };
        self.checks += 1;
        let why = || {
            let client = by.client;
            format!(
                "client {client} requests {request:?} and receives, at {zxid:#x}, {answer:?} but the model has {expected:?}"
            )
        };
        let path = match request {
            Request::GetData { path, .. }
            | Request::Exists { path, .. }
            | Request::GetAcl { path }
            | Request::GetChildren { path, .. }
            | Request::GetChildren2 { path, .. }
            | Request::GetAllChildrenNumber { path } => path,
            _ => "",
        };
        if path.starts_with(crate::client::GUARDED) {
            access.answered(answer, &expected, why)?;
        }
        let is_same = match (answer, &expected) {
            (
                Ok(Response::ChildrenAndStat { children, stat }),
                Ok(Response::ChildrenAndStat { children: others, stat: other }),
            ) => {
                let mut sorted = children.clone();
                sorted.sort();
                stat == other && sorted == *others
            }
            (Ok(Response::Strings { strings }), Ok(Response::Strings { strings: others })) => {
                let mut sorted = strings.clone();
                sorted.sort();
                sorted == *others
            }
            (one, other) => one == other,
        };
        match path {
            _ if is_same => Ok(()),
            _ if *request == Request::WhoAmI => violation!(Access, "{}", why()),
            path if path.starts_with(crate::client::EPHEMERALS) => violation!(Ephemerals, "{}", why()),
            _ => violation!(View, "{}", why()),
        }
    }

    /// Checks each part of the response to a multiRead separately.
    fn read_many(
        &mut self,
        by: Reader<'_>,
        ops: &[ReadOp<'_>],
        zxid: i64,
        results: &[OpResult],
        model: &Model,
        access: &mut Access,
    ) -> CheckResult {
        let client = by.client;
        if ops.len() != results.len() {
            return violation!(
                View,
                "client {client} requests {ops:?} and receives {} answers: {results:?}",
                results.len()
            );
        }
        for (op, result) in ops.iter().zip(results) {
            let answer = match (op, result) {
                (ReadOp::GetData { .. }, OpResult::GetData { data, stat }) => {
                    Ok(Response::DataAndStat { data: data.clone(), stat: *stat })
                }
                (ReadOp::GetChildren { .. }, OpResult::GetChildren { children }) => {
                    Ok(Response::Strings { strings: children.clone() })
                }
                (_, OpResult::Error(error)) => Err(*error),
                (_, other) => {
                    return violation!(View, "client {client} requests {op:?} and receives {other:?}");
                }
            };
            let alone = match op {
                ReadOp::GetData { path } => Request::GetData { path: path.clone(), watch: false },
                ReadOp::GetChildren { path } => Request::GetChildren { path: path.clone(), watch: false },
            };
            self.read(by, &alone, zxid, &answer, model, access)?;
        }
        Ok(())
    }
}
