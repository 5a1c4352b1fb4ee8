//! The rule by which a connection is closed to free memory: it holds some of a [`Resource`], others wait for that resource, and
//! its client has made no progress for [`STALL_MS`], or has taken a whole session timeout to send one request.

use std::cmp::Reverse;

use ostler_types::time::{Millis, MonoTime};

use super::flow_control::ALLOWANCE;
use crate::ConnToken;
use crate::frontend::Frontend;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::frontend::request::ClientRequest;

/// A client has stalled if, for this long, its socket has accepted no output, or it has sent less than [`ALLOWANCE`] of an
/// incomplete request. Many busy clients congest a link, and TCP takes 1.4 s to repeat a packet three times.
const STALL_MS: Millis = Millis(2_000);
/// Interval of writes to a blocked socket. It is reported writable only when much of its buffer is free, which would hide the
/// progress of a slow client.
const PROBE_MS: Millis = Millis(500);

/// Memory that a client can keep the server from freeing.
#[derive(Clone, Copy)]
enum Resource {
    /// Reservations for incomplete requests.
    Input,
    /// The same for multiReads beyond `jute.maxbuffer`, which keep them until they are answered.
    LongRequests,
    /// Requests that wait for the client to read earlier replies.
    Requests,
    Output,
    /// Old versions of znodes that long replies have pinned.
    OldVersions,
}

impl Frontend {
    /// Applies the rule, once per heartbeat report.
    pub(in crate::frontend) fn evict_stalled(&mut self, now: MonoTime) {
        use Resource::*;
        if !self.heartbeats.is_report_due(now) {
            return;
        }
        for resource in [Input, LongRequests, Requests, Output, OldVersions] {
            if self.is_wanted(resource, None, now) {
                self.evict_holders(resource, now);
            }
        }
    }

    /// Closes stalled holders, the largest first, for as long as others wait.
    fn evict_holders(&mut self, resource: Resource, now: MonoTime) {
        let (mut stalled, mut to_probe) = (Vec::new(), Vec::new());
        for connection in self.connections.iter() {
            let end = connection.stall(resource, now);
            let needs_probe = connection.output.blocked.is_some_and(|it| now.since(it.last) >= PROBE_MS);
            if end.is_none() && !needs_probe {
                continue;
            }
            match (self.held(resource, connection), end) {
                (0, _) => {}
                (bytes, Some(end)) => stalled.push((Reverse(bytes), connection.token, end)),
                (_, None) => to_probe.push(connection.token.id),
            }
        }
        to_probe.into_iter().for_each(|id| handle!(self, id).request_write());
        stalled.sort_by_key(|&(bytes, ..)| bytes);
        for (_, token, end) in stalled {
            if !self.is_wanted(resource, Some(token), now) {
                continue;
            }
            self.close(token.id, end);
            if end == ConnectionEnd::NotReading {
                // If it was closing for another reason already, `close` has kept its output.
                self.connections[token.id].output.discard();
                handle!(self, token.id).flush();
            }
            self.resume_if_ready(now);
        }
    }

    /// Whether any connection but `holder` waits for a resource.
    fn is_wanted(&self, resource: Resource, holder: Option<ConnToken>, now: MonoTime) -> bool {
        match resource {
            Resource::Input => self.flow.is_input_scarce(),
            Resource::LongRequests => self.settings.read_memory.is_wanted(now),
            Resource::Requests => self.flow.is_request_memory_wanted(holder, &self.settings),
            Resource::Output => self.flow.is_output_wanted(holder) || self.long_replies_wait_for_output(),
            // Writes that make the tree larger wait for any memory.
            Resource::OldVersions => self.long_replies.len() > 0 && !self.settings.admission.growth_allowed(),
        }
    }

    /// Returns how much of a resource a connection holds, or 0 if that is too little to matter.
    fn held(&self, resource: Resource, connection: &Connection) -> usize {
        let beyond = |allowance: usize, bytes: usize| if bytes > allowance { bytes } else { 0 };
        match resource {
            Resource::Input => connection.flow.reserved_input(),
            Resource::LongRequests => self.long_request_bytes(connection),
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

impl Connection {
    /// Returns the reason for closing the connection, if its client has stalled in a way that keeps `resource` from being freed.
    fn stall(&self, resource: Resource, now: MonoTime) -> Option<ConnectionEnd> {
        // Only failed writes count, because the client may have read while this thread did not run.
        if self.output.blocked.is_some_and(|blocked| blocked.last.since(blocked.since) >= STALL_MS) {
            return Some(ConnectionEnd::NotReading);
        }
        let is_sending = match resource {
            Resource::Input => true,
            Resource::LongRequests => self.decoder.long_request().is_some(),
            Resource::Requests | Resource::Output | Resource::OldVersions => false,
        };
        // The client is not responsible for a pause.
        let is_read = self.flow.paused().is_none() && self.end.is_none();
        // A trickle would hold its reservation for hours. ZooKeeper expires the session of a request that takes this long.
        let is_trickling = now.since(self.flow.input_began()) >= self.session.timeout();
        let is_silent = now.since(self.flow.last_input_progress()) >= STALL_MS;
        (is_sending && is_read && (is_silent || is_trickling)).then_some(ConnectionEnd::Throttled)
    }
}
