//! Decides whether the request at the front of a connection's input is handled now, by the shares of its client and the session slots of
//! its tenant.

use ostler_fairness::cost;
use ostler_tree::State;
use ostler_types::time::MonoTime;
use ostler_wire::first_path;

use crate::ConnId;
use crate::frontend::Frontend;
use crate::frontend::request::operation::{Kind, Operation};

/// The decision about a request that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clearance {
    Serve,
    /// The request stays in the input, and the connection is paused.
    Wait,
    /// The session has no slot in the request's tenant.
    Refuse,
}

impl Frontend {
    /// Every request passes here, a streamed one with the start of its body. Without `state`, a request that depends on it gets
    /// [`Clearance::Wait`], and must be cleared again with it.
    #[inline(always)]
    pub(super) fn clear_request(
        &mut self,
        id: ConnId,
        operation: Operation,
        body: &[u8],
        state: Option<&State>,
        now: MonoTime,
    ) -> Clearance {
        let (connection, shares) = (handle!(self, id), &mut self.shares);
        let is_read = match operation.kind() {
            Kind::Read => true,
            Kind::Write => false,
            _ if shares.pause_control(connection, body.len(), now) => return Clearance::Wait,
            _ => return Clearance::Serve,
        };
        if connection.turn.follows_refusal() && shares.pause_for_turn(connection, now) {
            return Clearance::Wait;
        }
        connection.turn.begin_request(body.len());
        if self.tenants.applies_to(connection) {
            let clearance = self.clear_for_tenant(id, operation, body, state, now);
            if clearance != Clearance::Serve {
                return clearance;
            }
        } else {
            connection.select_account(first_path(operation.code(), body));
        }
        if is_read {
            let (connection, shares) = (handle!(self, id), &mut self.shares);
            if !connection.must_defer(operation, Kind::Read) && shares.pause_for_turn(connection, now) {
                return Clearance::Wait;
            }
            if cost::of_paths(body.len()) > 0 {
                shares.charge_read(connection, cost::of_paths(body.len()), now);
            }
        }
        Clearance::Serve
    }

    #[inline(never)]
    fn clear_for_tenant(
        &mut self,
        id: ConnId,
        operation: Operation,
        body: &[u8],
        state: Option<&State>,
        now: MonoTime,
    ) -> Clearance {
        let (connection, tenants) = (handle!(self, id), &self.tenants);
        if !tenants.refresh_tenancy(connection, &self.watches, state) {
            return Clearance::Wait;
        }
        let Some(charges) = tenants.assign(connection, operation, body, self.settings.limits, state) else {
            return Clearance::Wait;
        };
        let has_slots = charges.values().all(|(tenant, _)| {
            tenants.join(connection, tenant, state, now)
                || connection.delay_for_slot(tenant, &mut self.shares, now)
        });
        if has_slots { Clearance::Serve } else { Clearance::Refuse }
    }
}
