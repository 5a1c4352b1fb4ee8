//! The writes that ClickHouse Keeper adds to ZooKeeper's protocol.

use ostler_tree::State;
use ostler_types::ErrorCode;
use ostler_wire::OpCode;
use ostler_wire::keeper::{KeeperOp, Writes};

use super::znodes::has_writes;
use crate::ConnId;
use crate::frontend::Frontend;
use crate::frontend::acl_entries::spoil_keeper;
use crate::frontend::connection::Waiting;
use crate::frontend::growth::{Cost, Judged};
use crate::frontend::records::is_record;
use crate::frontend::request::RequestContext;

impl Frontend {
    /// Assigns a sequence number to a write and submits it, or rejects it.
    pub(in crate::frontend) fn number_keeper_write(
        &mut self,
        cx: RequestContext<'_>,
        op: KeeperOp,
        body: &[u8],
    ) {
        let RequestContext { id, xid, received, state, .. } = cx;
        let (mut writes, cost) = match self.judge_keeper_write(id, op, body, state) {
            Ok(judged) => judged,
            Err(error) => {
                if op.nearest() != OpCode::Check {
                    self.audit_refused(id, op.nearest(), None, error);
                }
                let refused = Waiting::Refused(op.nearest(), error);
                return self.refuse(cx, refused);
            }
        };
        self.connections[id].is_keeper = true;
        let before = self.begin_numbered(id);
        let write = self.connections[id].numbered_write(xid, op.nearest());
        if spoil_keeper(&mut writes, &self.settings.auth) {
            let mut spoilt = Vec::new();
            writes.encode_body(&mut spoilt);
            self.commands.push_keeper_write(&write, op, &spoilt);
        } else {
            self.commands.push_keeper_write(&write, op, body);
        }
        self.end_numbered(id, xid, op.nearest(), received, before, cost);
    }

    fn judge_keeper_write<'a>(
        &mut self,
        id: ConnId,
        op: KeeperOp,
        body: &'a [u8],
        state: &State,
    ) -> Result<(Writes<'a>, Cost), ErrorCode> {
        let writes =
            Writes::decode(op, body, self.settings.limits).map_err(|_| ErrorCode::MarshallingError)?;
        if !has_writes(state) {
            return Err(ErrorCode::Unimplemented);
        }
        if writes.paths().any(is_record) {
            let is_super = self.connections[id].is_super();
            return Err(if is_super { ErrorCode::Unimplemented } else { ErrorCode::NoAuth });
        }
        let write = Judged::Keeper(&writes);
        let cost = self.cost_of(id, write, Some(state));
        let refusal = self.refuse_for_room(id, writes.only_deletes(), Some(write), cost, state);
        refusal.map_or(Ok((writes, cost)), Err)
    }
}
