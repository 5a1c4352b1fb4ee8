//! Applies the rule of [eviction](crate::frontend::limits::eviction) to the memory of flow control and of long replies.

use ostler_types::time::MonoTime;

use crate::ConnToken;
use crate::frontend::Frontend;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::limits::eviction::{Resource, find_holders};
use crate::frontend::limits::flow_control::ALLOWANCE;
use crate::frontend::request::ClientRequest;

impl Frontend {
    /// Applies the rule, once per heartbeat report.
    pub(super) fn evict_stalled(&mut self, now: MonoTime) {
        use Resource::*;
        if !self.heartbeats.is_report_due(now) {
            return;
        }
        for resource in [Input, Multis, LongRequests, Requests, Output, OldVersions] {
            if self.is_wanted(resource, None, now) {
                self.evict_holders(resource, now);
            }
        }
    }

    /// Closes stalled holders for as long as others wait.
    fn evict_holders(&mut self, resource: Resource, now: MonoTime) {
        let holders = find_holders(resource, &self.connections, |it| self.held(resource, it), now);
        holders.to_probe.into_iter().for_each(|id| handle!(self, id).request_write());
        for (token, end) in holders.stalled {
            if !self.is_wanted(resource, Some(token), now) {
                continue;
            }
            let connection = handle!(self, token.id);
            connection.close(end);
            if end == ConnectionEnd::NotReading {
                // If it was closing for another reason already, `close` has kept its output.
                connection.output.discard();
                connection.flush();
            }
            self.resume_if_ready(now);
        }
    }

    /// Whether any connection but `holder` waits for a resource.
    fn is_wanted(&self, resource: Resource, holder: Option<ConnToken>, now: MonoTime) -> bool {
        match resource {
            Resource::Input => self.flow.is_input_scarce(),
            Resource::Multis => self.flow.has_refused_multi(),
            Resource::LongRequests => self.settings.read_memory.is_wanted(now),
            Resource::Requests => self.flow.is_request_memory_wanted(holder, &self.settings),
            Resource::Output => {
                self.flow.is_output_wanted(holder)
                    || self.long_replies.wait_for_output(self.flow.unsent(), &self.settings)
            }
            // Writes that make the tree larger wait for any memory.
            Resource::OldVersions => self.long_replies.len() > 0 && !self.settings.admission.growth_allowed(),
        }
    }

    /// Returns how much of a resource a connection holds, or 0 if that is too little to matter.
    fn held(&self, resource: Resource, connection: &Connection) -> usize {
        let beyond = |allowance: usize, bytes: usize| if bytes > allowance { bytes } else { 0 };
        match resource {
            Resource::Input => connection.flow.reserved_input(),
            Resource::Multis => connection.flow.multi_input(),
            Resource::LongRequests => self.long_replies.request_bytes(connection),
            Resource::Requests => {
                beyond(ALLOWANCE, connection.queue().blocked().map(ClientRequest::held_bytes).sum())
            }
            Resource::Output => {
                let share = self.settings.unsent_limit / self.connections.len();
                beyond(ALLOWANCE.min(share), connection.flow.counted_output())
            }
            Resource::OldVersions => connection.output.reserved(),
        }
    }
}
