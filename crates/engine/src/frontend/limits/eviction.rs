//! The rule by which a connection is closed to free memory: it holds some of a [`Resource`], others wait for that resource, and
//! its client has made no progress for [`STALL_MS`], or has taken a whole session timeout to send one request.

use std::cmp::Reverse;

use ostler_types::time::{Millis, MonoTime};

use crate::frontend::connection::connections::Connections;
use crate::frontend::connection::{Connection, ConnectionEnd};
use crate::{ConnId, ConnToken};

/// A client has stalled if, for this long, its socket has accepted no output, or it has sent less than [`ALLOWANCE`](super::flow_control::ALLOWANCE) of an
/// incomplete request. Many busy clients congest a link, and TCP takes 1.4 s to repeat a packet three times.
const STALL_MS: Millis = Millis(2_000);
/// Interval of writes to a blocked socket. It is reported writable only when much of its buffer is free, which would hide the
/// progress of a slow client.
const PROBE_MS: Millis = Millis(500);

/// Memory that a client can keep the server from freeing.
#[derive(Clone, Copy)]
pub(in crate::frontend) enum Resource {
    /// Reservations for incomplete requests.
    Input,
    /// The large multis that are arriving.
    Multis,
    /// Reservations for multiReads beyond `jute.maxbuffer`, which keep them until they are answered.
    LongRequests,
    /// Requests that wait for the client to read earlier replies.
    Requests,
    Output,
    /// Old versions of znodes that long replies have pinned.
    OldVersions,
}

/// The connections that hold a resource and make no progress.
#[derive(Default)]
pub(in crate::frontend) struct Holders {
    /// Those that have stalled, the largest first, with the reason for closing them.
    pub(in crate::frontend) stalled: Vec<(ConnToken, ConnectionEnd)>,
    /// Those whose blocked sockets are due for another write.
    pub(in crate::frontend) to_probe: Vec<ConnId>,
}

/// `held` returns how much of the resource a connection holds, or 0 if that is too little to matter.
pub(in crate::frontend) fn find_holders(
    resource: Resource,
    connections: &Connections,
    held: impl Fn(&Connection) -> usize,
    now: MonoTime,
) -> Holders {
    let mut holders = Holders::default();
    for connection in connections.iter() {
        let needs_probe = connection.output.blocked.is_some_and(|it| now.since(it.last) >= PROBE_MS);
        match connection.stall(resource, now) {
            Some(end) if held(connection) > 0 => holders.stalled.push((connection.token, end)),
            None if needs_probe && held(connection) > 0 => holders.to_probe.push(connection.token.id),
            Some(_) | None => {}
        }
    }
    holders.stalled.sort_by_cached_key(|(token, _)| Reverse(held(&connections[token.id])));
    holders
}

impl Connection {
    /// Returns the reason for closing the connection, if its client has stalled in a way that keeps `resource` from being freed.
    fn stall(&self, resource: Resource, now: MonoTime) -> Option<ConnectionEnd> {
        // Only failed writes count, because the client may have read while this thread did not run.
        if self.output.blocked.is_some_and(|blocked| blocked.last.since(blocked.since) >= STALL_MS) {
            return Some(ConnectionEnd::NotReading);
        }
        let is_sending = match resource {
            Resource::Input | Resource::Multis => true,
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
