//! Sends proxies the [notices](crate::frontend::extensions::proxied) that no request or event causes.

use ostler_types::time::MonoTime;

use crate::frontend::Frontend;

impl Frontend {
    #[inline]
    pub(super) fn send_notices(&mut self, now: MonoTime) {
        if self.proxies.has_connections() && self.heartbeats.is_report_due(now) {
            self.with_state(|frontend, state| {
                if frontend.proxies.take_idle_notice(state, now) {
                    frontend.serve_from(state, now, |frontend, _| frontend.notify_idle_connections());
                }
            });
        }
        if self.proxies.take_keepalive(now) {
            self.send_keepalives();
        }
    }

    fn notify_idle_connections(&mut self) {
        let resumable = self.connections.ids_where(|connection| connection.resumable.is_some());
        self.proxies.set_has_connections(!resumable.is_empty());
        for id in resumable {
            if self.watches.paths_of(id) > 0 && self.connections[id].output.len() == 0 {
                handle!(self, id).flush();
            }
        }
    }

    fn send_keepalives(&mut self) {
        for id in self
            .connections
            .ids_where(|it| it.is_proxied() && (it.waits_for_server() || it.waits_to_be_read()))
        {
            handle!(self, id).flush();
        }
        for token in self.long_replies.preparing() {
            if self.connections.is_current(token) {
                handle!(self, token.id).send_empty_notice();
            }
        }
    }
}
