//! Leak check of the core, for tests.

use ostler_types::time::MonoTime;

use super::Core;

impl Core {
    /// Returns the names and sizes of all non-empty queues, apart from the state, the log and per-server data. The
    /// result becomes empty shortly after clients go idle.
    ///
    /// The destructuring is exhaustive, so that a new queue cannot be overlooked.
    pub fn leak_check(&self) -> Vec<(&'static str, usize)> {
        let Core {
            settings: _,
            // The log in memory has a limit of its own.
            replicator,
            replica,
            lease: _,
            leader,
            batch,
            schedule,
            applied_commands: _,
            known: _,
            forwarded_to: _,
            can_forward: _,
            // At most one entry per server.
            links: _,
            unborn: _,
            unauthenticated: _,
            contact,
            findings,
            clock: _,
            stalls: _,
            last_stall: _,
            shortage: _,
            disk_space: _,
            agreement: _,
            rounds,
            backlog_pressure: _,
            install,
            failed_offer: _,
            snapshot_running,
            is_snapshot_requested,
            has_snapshot_failed: _,
            no_snapshot_before: _,
            snapshot_waits_since: _,
            campaigns,
            membership: _,
            reconfiguring: _,
            // Of constant size.
            service: _,
            placement: _,
            // At most one entry for each server.
            edited_lines: _,
            expansion: _,
            prospects: _,
            has_leader_work: _,
            applied: _,
            committed,
            budget: _,
            effects,
            group_commit: _,
            commit_timer: _,
            // One item for each member, and for each round of the backlog.
            disk_lags: _,
            applied_zxids: _,
            status: _,
        } = self;
        let sessions = replica.state().read().sessions().len();
        let expiring =
            leader.as_ref().map_or(sessions, |leader| leader.expiry.deadlines(MonoTime::ZERO).len());
        let own = [
            ("commands to be proposed", usize::from(!batch.is_empty())),
            ("scheduled writes", usize::from(!schedule.is_empty())),
            ("deadlines too many or too few", expiring.abs_diff(sessions)),
            ("findings about ended sessions", findings.obsolete(&replica.state().read())),
            ("barriers", contact.barriers()),
            (
                "rounds that are not durable",
                usize::from(!(rounds.are_durable() && replicator.is_persisted())),
            ),
            ("snapshots on their way", usize::from(install.is_some())),
            ("snapshots to be written", usize::from(*snapshot_running) + usize::from(*is_snapshot_requested)),
            ("planned elections", usize::from(campaigns.is_some())),
            ("entries to be applied", committed.len() + replica.cursor().commands_applied() as usize),
            ("frontends to be woken", replica.to_wake().len()),
            ("effects", effects.len()),
        ];
        own.into_iter().chain(replica.leak_check()).filter(|&(_, count)| count > 0).collect()
    }
}
