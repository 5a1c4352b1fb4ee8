//! Writes in doubt (docs/reference/protocol.md, "Writes in doubt"). Some clients ask the servers to record the outcomes
//! of their writes, and check these outcomes when responses were lost.

use ostler_types::{SessionId, Stat, Xid, Zxid};
use ostler_wire::{ReplyHeader, Request, Response, WritesInDoubt};

use super::workload::Purpose;
use super::{Client, Sent};
use crate::promises::CheckResult;
use crate::world::World;

const PATH: &str = "/zookeeper/ostler/writes";

/// A client's writes whose responses were lost.
#[derive(Debug, Default)]
pub(super) struct Doubts {
    pub(super) is_asking: bool,
    /// The generation of the connection, once the server has reported it.
    generation: Option<u64>,
    /// Each write with the session and generation in which it was sent.
    writes: Vec<(SessionId, u64, Sent)>,
}

impl Client {
    /// Lets the xids overflow into negative numbers after a few requests, as those of libzookeeper do.
    pub(crate) fn start_near_last_xid(&mut self) {
        self.xid = i32::MAX - 20;
    }

    /// Returns the next xid. If outcomes are recorded, it encodes the number of unanswered writes.
    pub(super) fn next_xid(&mut self) -> i32 {
        self.xid = self.xid.wrapping_add(1);
        if self.doubts.is_asking { Xid::telling(self.xid, self.pending.len()).0 } else { self.xid }
    }

    /// Records the requests of a lost connection as in doubt.
    pub(super) fn leaves_in_doubt(&mut self, sent: impl IntoIterator<Item = Sent>) {
        let (Some(generation), Some(session)) = (self.doubts.generation.take(), self.session()) else {
            return;
        };
        let writes = sent.into_iter().filter(|sent| matches!(sent.what, Purpose::Write(_)));
        self.doubts.writes.extend(writes.map(|sent| (session, generation, sent)));
    }
}

impl World {
    /// Queries the outcomes of writes from earlier connections. Nothing else is sent until the response arrives.
    pub(super) fn query_writes_in_doubt(&mut self, client: usize) {
        if self.clients[client].doubts.is_asking {
            let get = Request::GetData { path: PATH.into(), watch: false };
            self.request(client, Purpose::Doubts, &get);
        }
    }

    /// Checks the outcomes that a server reports. A known outcome is checked like a response. A write without an
    /// outcome must never take effect.
    pub(super) fn check_writes_in_doubt(
        &mut self,
        client: usize,
        answer: &Result<Response, i32>,
    ) -> CheckResult {
        let Ok(Response::DataAndStat { data: Some(data), stat: Stat { czxid: Zxid(0), .. } }) = answer else {
            return Err(format!("client {client} failed to query its writes in doubt: {answer:?}").into());
        };
        let record = WritesInDoubt::decode(data)
            .map_err(|error| format!("client {client} cannot read the outcomes of its writes: {error}"))?;
        let session = self.clients[client].session();
        let doubts = &mut self.clients[client].doubts;
        doubts.generation = Some(record.generation.0);
        for (whose, generation, sent) in std::mem::take(&mut doubts.writes) {
            // The client may have written on its old connection since.
            if Some(whose) != session || record.written_in.0 > generation {
                continue;
            }
            let same = record.writes.iter().filter(|_| record.written_in.0 == generation);
            match (same.clone().find(|end| end.xid.0 == sent.xid), &sent.what) {
                (Some(end), _) => {
                    self.rare("writes in doubt that were applied");
                    let Some(reply) = end.reply else { continue };
                    let err = if reply.is_empty() { end.error } else { 0 };
                    self.answered(client, &sent, ReplyHeader { xid: end.xid, zxid: end.zxid, err }, reply)?;
                }
                (None, Purpose::Write(Some(mark))) => {
                    self.rare("writes in doubt that were not applied");
                    self.promises.exactly_once.reported_void(*mark)?;
                }
                (None, _) => {}
            }
        }
        Ok(())
    }
}
