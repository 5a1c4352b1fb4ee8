//! Leak check for tests: lists the resources that a frontend holds.

use ostler_types::time::MonoTime;

use super::Frontend;

impl Frontend {
    /// Returns the named counts of everything held besides open connections with their sessions and watches. The list
    /// becomes empty shortly after clients stop sending requests.
    ///
    /// The pattern lists every field, so that a new queue cannot be forgotten.
    pub fn leak_check(&self, now: MonoTime) -> Vec<(&'static str, usize)> {
        let Frontend {
            old_logins: _,
            id: _,
            settings: _,
            state: _,
            inbox,
            spare_inbox: _,
            stats: _,
            connections,
            flow,
            shares,
            tenants: _,
            barriers,
            heartbeats,
            // Bounded.
            assessment: _,
            // Read-only sessions end with their connections.
            read_only: _,
            watches,
            watched_changes,
            commands,
            handshakes,
            ceilings: _,
            large_multis,
            effects,
            notified,
            disconnects,
            installs: _,
            lease_checks: _,
            long_replies,
            published: _,
            keeper: _,
            proxies: _,
            history_budget,
            // These three have limits of their own.
            lists: _,
            path_sampler: _,
            buffer_pool: _,
            // Emptied before each flush.
            untimed: _,
            checks_to_skip: _,
        } = self;
        let is_there = |id: &crate::ConnId| connections.get(*id).is_some();
        let count = |wanted: fn(&super::Connection) -> bool| {
            connections.iter().filter(|connection| wanted(connection)).count()
        };
        let own = [
            ("publications in the inbox", usize::from(inbox.is_waiting())),
            ("watches without their connection", watches.watches().filter(|(id, ..)| !is_there(id)).count()),
            ("connections whose watches are being removed", usize::from(!watches.is_swept())),
            ("bytes of changes of a suspended command", watched_changes.bytes()),
            ("large multis", large_multis.len()),
            ("commands", commands.len()),
            ("handshakes", handshakes.len()),
            ("effects", effects.len()),
            ("connections to be notified", notified.len()),
            ("overdue disconnects", disconnects.overdue(now)),
            ("long replies", long_replies.len()),
            (
                "replays",
                count(|connection| connection.is_replaying()) + usize::from(history_budget.is_paused()),
            ),
            ("connections with a streamed request", count(|connection| connection.decoder.is_streaming())),
            ("connections with unread requests", count(|connection| !connection.decoder.buffer().is_empty())),
            ("connections that wait for their session", count(|connection| connection.session.is_pending())),
        ];
        (connections.leak_check(now).into_iter())
            .chain(heartbeats.leak_check(connections))
            .chain(flow.leak_check(connections))
            .chain(barriers.leak_check())
            .chain(shares.leak_check())
            .chain(own)
            .filter(|&(_, count)| count > 0)
            .collect()
    }
}
