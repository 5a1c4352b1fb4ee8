//! Tries [delayed](crate::frontend::limits::refusals) requests again, or gives them up.

use ostler_types::time::MonoTime;

use crate::ConnId;
use crate::frontend::Frontend;
use crate::frontend::connection::Pause;
use crate::frontend::limits::refusals::Delay;
use crate::frontend::request::operation::Kind;

impl Frontend {
    /// Resumes the connections whose wake-up is due.
    pub(super) fn wake_due(&mut self, now: MonoTime) {
        while let Some(token) = self.shares.pop_due(now) {
            if self.connections.is_open(token) {
                self.retry_delayed(token.id, now);
                handle!(self, token.id).make_runnable();
                self.resume(now);
            }
        }
    }

    /// Lets the deferred requests of a connection proceed if their next attempt is due, or gives them up.
    fn retry_delayed(&mut self, id: ConnId, now: MonoTime) {
        let (connection, settings) = (handle!(self, id), &self.settings);
        if !connection.refusals.is_delayed() {
            return;
        }
        let is_stock = connection.is_stock();
        if let Some(Pause::Closing(end)) = connection.flow.paused()
            && is_stock
            && !connection.queue().has_writes()
        {
            // The client, or its proxy, repeats them on another server.
            return connection.close(end);
        }
        if is_stock && connection.must_give_up(settings, now) {
            return self.give_up(id, now);
        }
        // Other shortages depend on the state, so only an attempt shows whether they last.
        let lacks_log = connection.queue().blocked().next().is_some_and(|first| {
            first.kind() == Kind::Write && !settings.has_log_space(|| first.only_deletes(settings))
        });
        match connection.refusals.take_delay() {
            Delay::Refused { since, retry_at } if retry_at <= now && is_stock && lacks_log => {
                connection.delay_until(Delay::refused(since, now), &mut self.shares);
            }
            Delay::Refused { retry_at, .. } if retry_at <= now => connection.keep_delay(Delay::Retry),
            Delay::ForRate(wait) => self.tenants.continue_rate_wait(connection, wait, &mut self.shares, now),
            Delay::ForSlot { tenants, .. } => {
                // A limit may have been changed or removed.
                let tenants: Vec<_> = tenants.iter().filter_map(|it| self.tenants.current(it)).collect();
                if !tenants.iter().all(|tenant| self.tenants.join(connection, tenant, None, now)) {
                    connection.delay_until(Delay::for_slot(tenants, now), &mut self.shares);
                }
            }
            unchanged => connection.keep_delay(unchanged),
        }
    }

    /// Closes the connection. If the client has asked to close its session, that is done without a reply.
    fn give_up(&mut self, id: ConnId, now: MonoTime) {
        let connection = &self.connections[id];
        // A read-only session has nothing in the log.
        let close = connection.deferred_close().filter(|_| connection.session.is_attached());
        if let Some(close) = close.map(|close| close.released(0)) {
            self.with_state(|frontend, state| frontend.submit_close(id, &close, state, now));
        }
        handle!(self, id).give_up();
    }
}
