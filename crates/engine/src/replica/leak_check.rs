//! Leak check of the replica, for tests.

use super::Replica;

impl Replica {
    /// Returns the names and sizes of all queues, apart from the state and the attached sessions. The destructuring is
    /// exhaustive, so that a new queue cannot be overlooked.
    pub(crate) fn leak_check(&self) -> Vec<(&'static str, usize)> {
        let Replica {
            settings: _,
            state,
            outbox,
            // The cache is bounded.
            auth_cache: _,
            slot: _,
            lane: _,
            first_boot: _,
            pending,
            attached,
            pin_before,
            free_versions_at: _,
            has_versions_backlog: _,
            age_unacknowledged_at: _,
            early,
            changes,
            ended,
            installs: _,
            over_quota,
            audited_reconfig,
            // Bounded by `CHECKPOINTS`.
            checkpoints: _,
            cursor,
            snapshot_interval: _,
            stash_budget: _,
            is_snapshot_running: _,
            stash_bytes: _,
            held_back,
            held_bytes: _,
            removed_in_replay: _,
            remote_resumes: _,
        } = self;
        let state = state.read();
        let is_over = |session: &&ostler_types::SessionId| state.session(**session).is_none();
        vec![
            ("commands of clients", pending.len()),
            ("commands that wait for a snapshot", held_back.len()),
            ("bytes of commands of clients", pending.bytes()),
            ("bytes that the leader was sent", pending.forwarded_bytes()),
            ("sessions that are over", attached.keys().filter(is_over).count()),
            ("writes that need a pin", pin_before.len()),
            ("pins and old versions of znodes", state.retained_for_pins()),
            ("handshakes that wait for a number", early.len()),
            ("suspended commands", usize::from(cursor.is_within_command())),
            ("changes of znodes", changes.len()),
            ("publications", outbox.queued()),
            ("ends of sessions to be told", ended.len()),
            ("quotas to be told of", over_quota.len()),
            ("reconfigs to be audited", usize::from(audited_reconfig.is_some())),
        ]
    }
}
