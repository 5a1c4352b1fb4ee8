//! Features that Apache ZooKeeper does not have: ClickHouse Keeper's clients, proxies, the virtual subtree and tenants.
//!
//! This folder may use `request`, `connection`, `stats`, `limits` and `session`. Each extension keeps its state private, on the
//! connections too. The other folders query it, as with `is_proxied`, and call it mainly at these points:
//!
//! | Point | [`keeper`] | [`proxied`] | [`records`] | [`tenants`] |
//! |---|---|---|---|---|
//! | first frame | `handle_keeper_handshake` | `answer_status`, `take_inquiry`, `accept_hello` | | |
//! | session established | `observe_handshake` | `welcome_proxy` | | `version_at_creation` |
//! | request arrives | `observe_request` | | | `clear_for_tenant` |
//! | read | `observe_multi_read` | `replay_pin`, `is_replay_step` | `is_record_read`, `serve_record` | `exceeds_watch_limit` |
//! | write | `allows`, `introduction` | | `RecordsWrite` | `meter_write`, `check_tenant_size` |
//! | output | | `owe_progress`, `report_progress` | | |
//! | close | `send_rejection` | `report_closing` | | |
//!
//! The functions in this file are the points after a read, after a change of watches, after the inbox is drained, and in each tick.

pub(super) mod history_budget;
pub(super) mod keeper;
pub(super) mod proxied;
pub(super) mod records;
pub(super) mod tenants;

use ostler_tree::State;
use ostler_types::time::MonoTime;
use ostler_types::{ErrorCode, WatcherKind};
use ostler_watches::Modes;
use ostler_wire::keeper::Read;

use super::Frontend;
use super::request::RequestContext;
use crate::ConnId;

impl Frontend {
    /// Updates the extensions' copies of the state.
    #[inline]
    pub(super) fn refresh_extensions(&mut self, state: &State, now: MonoTime) {
        self.keeper.refresh(state);
        if self.tenants.refresh(state, &*self.settings.admission, now) {
            self.begin_watch_recount(state);
        }
    }

    /// Continues paused work on the history and on the tenants' counts, and sends the notices that are due.
    #[inline]
    pub(super) fn tick_extensions(&mut self, now: MonoTime) {
        if self.history_budget.begin_iteration() {
            self.wake_blocked_reads();
            self.resume(now);
        }
        if self.watches.is_rescanning() {
            self.with_state(Frontend::continue_watch_recount);
        }
        self.notify_idle_connections(now);
        self.tick_proxies(now);
    }

    /// Follows a single read that was served in one step.
    #[inline(always)]
    pub(super) fn after_read(
        &mut self,
        cx: &RequestContext<'_>,
        read: Option<&Read<'_>>,
        result: Result<(), ErrorCode>,
    ) {
        if let (Some(Read::GetData { path, .. }), Ok(())) = (read, result)
            && path.starts_with(keeper::znodes::ROOT)
        {
            let detects_restarts = self.settings.detects_clickhouse_restarts;
            self.connections[cx.id].keeper.observe_get_data(path, cx.state, detects_restarts);
        }
    }

    #[inline]
    pub(super) fn after_watch_added(&mut self, id: ConnId, path: &str, modes: Modes, state: &State) {
        self.count_watch(id, path, state);
        self.connections[id].report_watched(path, modes);
    }

    /// Follows a removeWatches.
    pub(super) fn after_watch_removed(&mut self, id: ConnId, path: &str, kind: WatcherKind, state: &State) {
        self.connections[id].report_unwatched(path, kind);
        self.count_watch(id, path, state);
    }
}
