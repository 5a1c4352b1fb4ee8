//! Voluntary moves, and failures of a proxy's server connections. The faults of servers alone would cause too few moves.

use super::Proxy;
use crate::Micros;
use crate::faults::Fault;
use crate::world::{Event, World};

/// Range of the time between two disturbances of one connection.
const PAUSE_US: (Micros, Micros) = (100_000, 3_000_000);
/// Upper bounds for the time in which a failing connection still delivers requests, but no replies.
const ONE_WAY_US: [Micros; 4] = [3_000, 30_000, 300_000, 3_000_000];
/// Bytes that each buffer of a relay may take.
const ALLOWANCES: [usize; 3] = [0, 8 << 10, 1 << 20];
/// Upper bounds for the lifetime of a connection that fails during a move. A handshake and a replay take a few milliseconds.
const INTERRUPTION_US: [Micros; 2] = [3_000, 20_000];
/// A proxy's polls count as unanswered after the first time, and are repeated within the second.
const POLL_DELAYS_US: (Micros, Micros) = (800_000, 3_000_000);

impl World {
    /// Lets the polls of a client's proxies go unanswered for a blackout that lasts until this time.
    pub(crate) fn black_out_proxies(&mut self, client: usize, until: Micros) {
        let cut_off = self.now + POLL_DELAYS_US.0..until + self.random.below(POLL_DELAYS_US.1);
        for proxy in self.proxies.values_mut().filter(|proxy| proxy.client == client) {
            proxy.cut_off = cut_off.clone();
        }
    }

    pub(super) fn next_proxy_fault(&mut self) -> Micros {
        self.now + self.random.between(PAUSE_US.0, PAUSE_US.1)
    }

    fn has_faults(&self) -> bool {
        !self.is_calm && !self.faults.mix.weights.is_empty()
    }

    pub(super) fn inject_proxy_fault(&mut self, local: usize) {
        let (now, client) = (self.now, self.proxies[&local].client);
        let Some(upstream) = &mut self.proxy(local).upstream else { return };
        if upstream.fails_at.is_some_and(|at| at <= now) {
            let socket = upstream.socket;
            self.note(format_args!("the server connection of c{client} is reset"));
            self.reset(socket);
            self.sockets[socket].at_client = false;
            return self.proxy_disconnected(local, socket);
        }
        if self.proxies[&local].next_fault > now || self.is_quiet {
            return;
        }
        self.proxy(local).next_fault = self.next_proxy_fault();
        if self.has_faults() && self.random.chance(70) {
            self.fail_upstream(local);
        } else if self.options.is_tight && self.random.chance(30) {
            let allowance = self.random.pick(&ALLOWANCES);
            self.proxy(local).relay.set_allowance(allowance);
        } else {
            self.proxy(local).relay.rebalance();
        }
        if self.random.chance(60) {
            self.pipeline_now(local);
        }
    }

    /// May break the connection with which a proxy has just begun to move a session.
    pub(super) fn may_interrupt_move(&mut self, socket: usize) {
        if self.has_faults() && self.random.chance(20) {
            let longest = self.random.pick(&INTERRUPTION_US);
            let delay = self.random.below(longest);
            self.at(delay, Event::Fault(Fault::Reset { socket }));
        }
    }

    fn fail_upstream(&mut self, local: usize) {
        let longest = self.random.pick(&ONE_WAY_US);
        let at = self.now + self.random.below(longest);
        if let Proxy { client, upstream: Some(upstream), .. } = self.proxy(local) {
            upstream.fails_at.get_or_insert(at);
            let client = *client;
            self.note(format_args!("the server connection of c{client} delivers no more replies"));
        }
    }
}
