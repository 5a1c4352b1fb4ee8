//! The writes that ClickHouse Keeper adds to ZooKeeper's protocol.

use ostler_tree::State;
use ostler_types::ErrorCode;
use ostler_wire::OpCode;
use ostler_wire::keeper::{KeeperOp, Writes};

use super::znodes::has_writes;
use crate::ConnId;
use crate::frontend::Frontend;
use crate::frontend::acl_entries::invalidate_keeper_acls;
use crate::frontend::connection::DeferredKind;
use crate::frontend::growth::{Cost, WriteRequest};
use crate::frontend::records::is_record;
use crate::frontend::refusals::LIMIT_REACHED;
use crate::frontend::request::RequestContext;
use crate::frontend::write_rate::Metered;

/// Bytes of writes in flight that can create about a thousand znodes.
const LARGE_BACKLOG_BYTES: usize = 64 << 10;

impl Frontend {
    /// Assigns a sequence number to a write and submits it, or rejects it.
    pub(in crate::frontend) fn submit_keeper_write(
        &mut self,
        cx: RequestContext<'_>,
        op: KeeperOp,
        body: &[u8],
    ) {
        let RequestContext { id, xid, received, state, .. } = cx;
        let waiting = || DeferredKind::Keeper(op, body.into());
        let decoded = Writes::decode(op, body, self.settings.limits);
        let only_deletes = decoded.as_ref().is_ok_and(Writes::only_deletes);
        let validated = match decoded {
            Ok(writes) => match self.meter_write(cx, (WriteRequest::Keeper(&writes), body.len()), waiting) {
                Metered::Granted => self.validate_keeper_write(id, &writes, state).map(|cost| (writes, cost)),
                Metered::Deferred => return,
                Metered::Refused => Err(LIMIT_REACHED),
            },
            Err(_) => Err(ErrorCode::MarshallingError),
        };
        let (mut writes, cost) = match validated {
            Ok(validated) => validated,
            Err(error) if self.delay_write(cx, (error, only_deletes), waiting) => return,
            Err(error) => {
                if op.nearest() != OpCode::Check {
                    self.audit_refused(id, op.nearest(), None, error);
                }
                let refused = DeferredKind::Refused(op.nearest(), error);
                return self.refuse(cx, refused);
            }
        };
        self.connections[id].is_keeper = true;
        let before = self.assign_sequence(id);
        let write = self.connections[id].numbered_write(xid, op.nearest());
        if invalidate_keeper_acls(&mut writes, &self.settings.auth) {
            let mut rewritten = Vec::new();
            writes.encode_body(&mut rewritten);
            self.commands.push_keeper_write(&write, op, &rewritten);
        } else {
            self.commands.push_keeper_write(&write, op, body);
        }
        self.track_in_flight(id, xid, op.nearest(), received, before, cost);
    }

    fn validate_keeper_write(
        &mut self,
        id: ConnId,
        writes: &Writes<'_>,
        state: &State,
    ) -> Result<Cost, ErrorCode> {
        if !has_writes(state) {
            return Err(ErrorCode::Unimplemented);
        }
        if writes.paths().any(is_record) {
            let is_super = self.connections[id].is_super();
            return Err(if is_super { ErrorCode::Unimplemented } else { ErrorCode::NoAuth });
        }
        let write = WriteRequest::Keeper(writes);
        let mut cost = self.cost_of(id, write, Some(state));
        // Only large writes can create a large subtree.
        let may_appear = self.connections[id].holder.bytes() > LARGE_BACKLOG_BYTES;
        write.add_removals(&mut cost, state, &self.shares.fan_out, may_appear);
        let refusal = self.check_write_capacity(id, writes.only_deletes(), Some(write), cost, state);
        refusal.map_or(Ok(cost), Err)
    }
}
