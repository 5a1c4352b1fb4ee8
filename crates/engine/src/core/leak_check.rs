//! Leak check of the core, for tests.

use ostler_types::time::MonoTime;

use super::Core;

impl Core {
    /// Returns the names and sizes of all non-empty queues, apart from the state, the log and per-server data. The
    /// result becomes empty shortly after clients go idle.
    ///
    /// The destructuring is exhaustive, so that a new part cannot be overlooked.
    pub fn leak_check(&self) -> Vec<(&'static str, usize)> {
        let Core {
            settings: _,
            // The log in memory has a limit of its own.
            replicator,
            replica,
            lease: _,
            role,
            proposer,
            reports,
            findings,
            rounds,
            snapshots,
            campaigns,
            committed,
            effects,
            // Of constant size, or with at most one entry for each server.
            peers: _,
            forwarder: _,
            clock: _,
            stalls: _,
            last_stall: _,
            memory: _,
            capacities: _,
            disk_space: _,
            agreement: _,
            backlog_pressure: _,
            service: _,
            placement: _,
            log_syncs: _,
            edited_lines: _,
            expansion: _,
            addresses: _,
            is_removed: _,
            // One item for each round of the backlog.
            applied_zxids: _,
            // One item for each session that was open when the backoff was extended, until it ends.
            backoff: _,
        } = self;
        let sessions = replica.state().read().sessions().len();
        let expiring = role.tasks().map_or(sessions, |leader| leader.expiry.deadlines(MonoTime::ZERO).len());
        let own = [
            ("commands to be proposed", usize::from(!proposer.batch().is_empty())),
            ("scheduled writes", usize::from(!proposer.schedule().is_empty())),
            ("deadlines too many or too few", expiring.abs_diff(sessions)),
            ("findings about ended sessions", findings.obsolete(&replica.state().read())),
            ("barriers", reports.barriers()),
            (
                "rounds that are not durable",
                usize::from(!(rounds.are_durable() && replicator.is_persisted())),
            ),
            ("snapshots on their way", usize::from(snapshots.is_installing())),
            ("snapshots to be written", snapshots.unwritten()),
            ("planned elections", usize::from(campaigns.next_deadline().is_some())),
            ("entries to be applied", committed.waiting() + replica.cursor().commands_applied() as usize),
            ("frontends to be woken", replica.to_wake().len()),
            ("effects", effects.len()),
        ];
        own.into_iter().chain(replica.leak_check()).filter(|&(_, count)| count > 0).collect()
    }
}
