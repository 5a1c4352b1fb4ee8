//! Memory for unsent output.
//!
//! The length of a reply is not known in advance, so it takes its permit when it is built, and is built only while the budget is
//! not exhausted. One reply therefore always fits, however large. Otherwise its read waits in order of arrival. Pings, writes and
//! short reads go on meanwhile, within each connection's [`ALLOWANCE`].
//!
//! Watch events cannot wait. They take permits too, and also have hard limits of their own.

use super::{ALLOWANCE, FlowControl};
use crate::ConnToken;
use crate::frontend::FrontendSettings;
use crate::frontend::connection::{Connection, Pause};

/// A connection with more unsent output than this is paused until its client reads some of it.
pub(in crate::frontend) const OUTPUT_HIGH_WATER: usize = 1 << 20;
/// A connection is closed when its unsent events exceed this many bytes.
pub(in crate::frontend) const MAX_EVENT_BYTES: usize = 64 << 20;
/// Beyond [`FrontendSettings::unsent_limit`], events may take the headroom divided by this number.
const EVENT_HEADROOM_DIVISOR: u64 = 4;

impl FlowControl {
    pub(in crate::frontend) fn unsent(&self) -> usize {
        self.output.used()
    }

    pub(in crate::frontend) fn is_over_output_limit(&self, settings: &FrontendSettings) -> bool {
        self.output.used() > settings.unsent_limit
    }

    /// Whether any connection but `holder` waits for the budget.
    pub(in crate::frontend) fn is_output_wanted(&self, holder: Option<ConnToken>) -> bool {
        self.output.waiting.has_other_than(holder)
    }

    /// Whether a connection gets no further reply until its client reads some output.
    #[inline]
    pub(in crate::frontend) fn is_output_full(
        &self,
        connection: &Connection,
        settings: &FrontendSettings,
    ) -> bool {
        let unsent = connection.output.len();
        unsent > ALLOWANCE && (unsent > OUTPUT_HIGH_WATER || self.is_over_output_limit(settings))
    }

    /// Updates a connection's permit. Call this whenever its output has changed.
    #[inline]
    pub(in crate::frontend) fn count_unsent(&mut self, connection: &mut Connection) {
        let (unsent, flow) = (connection.output.len(), &mut connection.flow);
        self.output.resize(&mut flow.output, unsent);
        if flow.events > unsent {
            self.events -= flow.events - unsent;
            flow.events = unsent;
        }
    }

    /// Counts an event that was added to the output, for one of `connections` connections. Returns whether the connection may
    /// keep it. If events outgrow the memory, only those within their share may.
    pub(in crate::frontend) fn admit_event(
        &mut self,
        connection: &mut Connection,
        bytes: usize,
        connections: usize,
        settings: &FrontendSettings,
    ) -> bool {
        connection.flow.events += bytes;
        self.events += bytes;
        let (own, excess) = (connection.flow.events, self.events.saturating_sub(settings.unsent_limit));
        own <= MAX_EVENT_BYTES
            && (excess == 0
                || excess as u64 <= settings.admission.headroom() / EVENT_HEADROOM_DIVISOR
                || own <= settings.unsent_limit / connections)
    }

    /// Queues a connection whose next request waits for the budget.
    pub(in crate::frontend) fn wait_for_output_budget(&mut self, token: ConnToken) {
        self.output.waiting.push(token);
    }

    /// Makes a connection runnable once its output is no longer [full](Self::is_output_full).
    pub(in crate::frontend) fn wait_for_own_output(&mut self, connection: &mut Connection) {
        connection.flow.waits_for_own_output = true;
    }

    /// Accounts for output that was written to the socket, and wakes the connection if it waited for that.
    #[inline]
    pub(in crate::frontend) fn output_written(
        &mut self,
        connection: &mut Connection,
        settings: &FrontendSettings,
    ) {
        self.count_unsent(connection);
        if !self.is_output_full(connection, settings) {
            let waits = std::mem::take(&mut connection.flow.waits_for_own_output);
            if waits || connection.flow.paused == Some(Pause::Output) {
                self.make_runnable(connection);
            }
        }
    }
}
