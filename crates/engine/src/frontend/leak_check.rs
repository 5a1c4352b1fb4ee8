//! What a frontend holds, for tests that look for leaks.

use super::{Frontend, Phase};
use crate::Millis;

impl Frontend {
    /// What it holds beside open connections with their sessions and watches, by name. When no client asks for anything, that is
    /// nothing, after a moment.
    ///
    /// Every field has its place here, so that a new queue is not forgotten.
    pub fn leftovers(&self, now: Millis) -> Vec<(&'static str, usize)> {
        let Frontend {
            id: _,
            settings: _,
            state: _,
            inbox,
            stats: _,
            connections,
            serial: _,
            sessions,
            // Read-only sessions end with their connections.
            read_only: _,
            began: _,
            watches,
            commands,
            handshakes,
            heard,
            departed,
            next_report: _,
            reported_through: _,
            paused,
            room_queue,
            output_queue,
            unsent,
            sessionless,
            outstanding,
            held_bytes,
            input,
            session_budget: _,
            watch_budget: _,
            effects,
            notified,
            barriers,
            last_barrier: _,
            new_barriers,
            installs: _,
            next_lease_look: _,
            runnable,
            readings,
            unsettled,
            // These two have limits of their own.
            samples: _,
            spares: _,
        } = self;
        let is_there = |id: &crate::ConnId| connections.contains(id.0 as usize);
        let count = |wanted: fn(&super::Connection) -> bool| {
            connections.iter().filter(|(_, connection)| wanted(connection)).count()
        };
        let buffered = connections.iter().map(|(_, connection)| connection.buffered()).sum();
        let all = [
            ("publications in the inbox", usize::from(inbox.is_waiting())),
            ("sessions without their connection", sessions.values().filter(|id| !is_there(id)).count()),
            ("watches without their connection", watches.watches().filter(|(id, ..)| !is_there(id)).count()),
            ("connections whose watches are being removed", usize::from(!watches.is_swept())),
            ("commands", commands.len()),
            ("handshakes", handshakes.len()),
            ("reports of connections that are gone", heard.len().saturating_sub(connections.len())),
            ("reports of sessions that have left", departed.len()),
            ("connections that are not read from", paused.len()),
            ("connections that wait for room", room_queue.len()),
            ("connections that wait for others to read", output_queue.len()),
            ("bytes of output", *unsent),
            (
                "connections that are late with a session",
                sessionless.iter().filter(|(at, _)| *at < now).count(),
            ),
            ("requests", *outstanding),
            ("bytes of requests", *held_bytes),
            ("bytes reserved for unfinished requests", input.reserved),
            ("bytes of input that is gone", input.unreserved.saturating_sub(buffered)),
            ("connections that wait to finish a request", input.queue.len()),
            ("effects", effects.len()),
            ("connections to be notified", notified.len()),
            ("barriers", barriers.len() + new_barriers),
            ("connections that can go on", runnable.len()),
            ("long replies", readings.len()),
            (
                "connections with a long read on its way",
                count(|connection| connection.arriving_read.is_some()),
            ),
            ("reads that wait for a long command", unsettled.len()),
            ("connections with unread requests", count(|connection| !connection.input.is_empty())),
            (
                "connections with watches on their way",
                count(|connection| connection.arriving_watches.is_some()),
            ),
            (
                "connections that wait for their session",
                count(|connection| matches!(connection.phase, Phase::Connecting(_) | Phase::Checking(_))),
            ),
        ];
        all.into_iter().filter(|&(_, count)| count > 0).collect()
    }
}
