//! Decides whether writes may be submitted ahead of a read.
//!
//! Once they are, the reply cannot wait for the client to consume earlier output: the data that it shows may be gone by then.
//! So its length is estimated from the current state, and the read is admitted only if the output has capacity for it.

use ostler_fairness::cost;
use ostler_tree::View;
use ostler_wire::keeper::{Read, Reads};
use ostler_wire::{OpCode, Request};

use crate::ConnId;
use crate::frontend::Frontend;
use crate::frontend::extensions::keeper::znodes;
use crate::frontend::extensions::records::is_record;
use crate::frontend::limits::flow_control::ALLOWANCE;
use crate::frontend::request::operation::Kind;
use crate::frontend::request::request_queue::ReadEstimate;
use crate::frontend::request::{Body, ClientRequest};

/// Assumed length of a reply or result without its data and names, in bytes.
const RESULT_BYTES: usize = 100;
/// Assumed length of a child's name in a list, in bytes.
const NAME_BYTES: usize = 40;
/// Assumed length of an ACL, or of a child's Stat and data in a list, in bytes.
const DETAIL_BYTES: usize = 400;

impl Frontend {
    /// Returns the estimate for a request that is next behind the writes in flight, if it is a read that may be pipelined.
    pub(in crate::frontend) fn admit_pipelined(
        &self,
        id: ConnId,
        request: &ClientRequest<'_>,
        view: View<'_>,
    ) -> Option<ReadEstimate> {
        let connection = &self.connections[id];
        let newest = connection.queue().newest_write()?;
        // The old versions for a pin take memory that no limit can reclaim until the read is served.
        if !matches!(request.kind(), Kind::Read | Kind::Ping)
            || matches!(request.body, Body::Long(_))
            || matches!(newest, OpCode::Reconfig | OpCode::CloseSession)
            || !self.settings.admission.growth_allowed()
            || connection.refusals.is_delayed()
        {
            return None;
        }
        self.estimate(request, view)
            .filter(|estimate| self.flow.can_pipeline(connection, estimate.reply_bytes, &self.settings))
            .filter(|estimate| {
                self.turns().may_pipeline(estimate.cost.into(), self.flow.pipelined_cost(connection))
            })
    }

    /// Whether the reply to a read is certain to be about as small as a connection's allowance.
    #[cold]
    pub(in crate::frontend) fn has_small_reply(&self, request: &ClientRequest<'_>, view: View<'_>) -> bool {
        use OpCode::*;
        match request.operation.nearest() {
            GetAcl | GetEphemerals | WhoAmI => return false,
            // The events that a setWatches fires are proportional to its length.
            Sync | CheckWatches | RemoveWatches | AddWatch | GetAllChildrenNumber | SetWatches
            | SetWatches2 => {
                return request.body.len() <= ALLOWANCE;
            }
            _ => {}
        }
        let take = |left: usize, bytes: usize| left.checked_sub(bytes);
        let mut reads = request.reads(self.settings.limits).iter();
        let left = reads.try_fold(ALLOWANCE, |left, read| {
            let read = read.ok()?;
            let left = take(left, RESULT_BYTES).filter(|_| !is_record(read.path()))?;
            match (&read, view.lookup(read.path())) {
                (Read::Exists { .. }, _) | (_, None) => Some(left),
                (Read::GetData { .. }, Some(znode)) => take(left, view.data(znode).map_or(0, <[u8]>::len)),
                (Read::List(list), Some(znode)) if !list.with_stats && !list.with_data => {
                    view.child_names(znode).map(|name| size_of::<i32>() + name.len()).try_fold(left, take)
                }
                (Read::List(_) | Read::ListRecursive { .. }, Some(_)) => None,
            }
        });
        left.is_some()
    }

    /// Returns `None` unless the request depends on nothing but znodes and the connection's watches. A pin does not cover the
    /// counts and indexes that the other reads use.
    fn estimate(&self, request: &ClientRequest<'_>, view: View<'_>) -> Option<ReadEstimate> {
        let (op, body) = (request.operation.nearest(), &*request.body);
        let (reply_bytes, may_watch) = match op {
            OpCode::Exists
            | OpCode::GetData
            | OpCode::GetChildren
            | OpCode::GetChildren2
            | OpCode::MultiRead => {
                return self.estimate_reads(request.reads(self.settings.limits), view);
            }
            OpCode::Ping | OpCode::Sync | OpCode::CheckWatches | OpCode::RemoveWatches => {
                (RESULT_BYTES + body.len(), false)
            }
            _ if is_virtual(&Request::path_of(op, body)?) => return None,
            OpCode::AddWatch => (RESULT_BYTES, true),
            OpCode::GetAcl => (DETAIL_BYTES, false),
            _ => return None,
        };
        Some(ReadEstimate { reply_bytes, cost: 0, watching: may_watch.into() })
    }

    /// Returns `None` if the reply is likely to be built in parts, for which a pin must last as long as the client takes.
    fn estimate_reads(&self, reads: Reads<'_>, view: View<'_>) -> Option<ReadEstimate> {
        let (mut estimate, mut visits) = (ReadEstimate::default(), 0);
        for read in reads.iter() {
            let read = read.ok().filter(|read| !is_virtual(read.path()))?;
            let znode = || view.lookup(read.path());
            let (bytes, children) = match &read {
                Read::Exists { .. } => (0, 0),
                Read::GetData { .. } => {
                    (znode().and_then(|znode| view.data(znode)).map_or(0, <[u8]>::len), 0)
                }
                Read::List(list) => {
                    let children = znode().map_or(0, |znode| view.child_count(znode) as usize);
                    let details = if list.with_stats || list.with_data { DETAIL_BYTES } else { 0 };
                    (children * (NAME_BYTES + details), children)
                }
                Read::ListRecursive { .. } => return None,
            };
            estimate.reply_bytes += RESULT_BYTES + bytes;
            estimate.cost =
                estimate.cost.checked_add(cost::of_content(bytes, children > 0).try_into().ok()?)?;
            estimate.watching |= u32::from(read.wants_watch());
            visits += 1 + children;
            // The data of a single getData are sent in one piece.
            let is_long = estimate.reply_bytes > self.part_bytes() && reads.code != OpCode::GetData.code();
            if is_long || visits > self.settings.children_at_once + 1 {
                return None;
            }
        }
        Some(estimate)
    }
}

fn is_virtual(path: &str) -> bool {
    is_record(path) || znodes::is_virtual(path)
}
