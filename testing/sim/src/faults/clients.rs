//! Client faults: partitions, stalls, unread responses, crashes and reconnects. Programs count as clients, numbered
//! after the others.

use super::{Fault, SECOND};
use crate::Micros;
use crate::client::Client;
use crate::network::Route;
use crate::program::Program;
use crate::world::{Event, World};

/// Requests per batch of a client that does not read responses, and the pause between batches.
const FLOOD: usize = 60;
const FLOOD_US: Micros = 20_000;

impl World {
    fn some_client(&mut self) -> Option<usize> {
        // Idle clients are numerous, and would otherwise receive nearly all faults.
        if self.options.idlers > 0 && self.options.clients > 0 && self.faults.chance(50) {
            return Some(self.faults.random.below(self.options.clients as u64) as usize);
        }
        let clients = (self.clients.len() + self.programs.len()) as u64;
        (clients > 0).then(|| self.faults.random.below(clients) as usize)
    }

    /// Returns the time at which the last absent client reconnects.
    pub(super) fn last_reconnect_time(&self) -> Micros {
        let clients = self.clients.iter().filter_map(Client::returns_at);
        clients.chain(self.programs.iter().filter_map(Program::returns_at)).max().unwrap_or(0)
    }

    /// Picks a simulated client, as opposed to a program.
    pub(super) fn some_stock_client(&mut self) -> Option<usize> {
        self.some_client().filter(|&client| self.program_of(client).is_none())
    }

    /// Returns the established or pending connection of a client, or of its proxy, to a server.
    fn socket_of(&self, client: usize) -> Option<usize> {
        match self.program_of(client) {
            Some(program) => self.program_socket(program),
            None => self.server_side(self.clients[client].socket()?),
        }
    }

    /// Returns the end of the partition between a client and a server.
    pub(crate) fn cut_from(&self, client: usize, server: usize) -> Micros {
        self.faults.cuts.get(&(client, server)).copied().unwrap_or(0)
    }

    /// Returns the time until which a client reads no responses.
    pub(crate) fn deaf_until(&self, client: usize) -> Micros {
        self.faults
            .client_faults
            .get(&client)
            .map_or(0, |client_faults| client_faults.deaf_until.max(client_faults.stalled_until))
    }

    /// Returns the time until which a client is stalled.
    pub(crate) fn stalled_until(&self, client: usize) -> Micros {
        self.faults.client_faults.get(&client).map_or(0, |client_faults| client_faults.stalled_until)
    }

    pub(super) fn inject_reconfig(&mut self) -> bool {
        let Some(client) = self.some_stock_client() else { return false };
        if !self.clients[client].may_reconfigure() {
            return false;
        }
        self.faults.last_reconfig = self.now;
        self.reconfigure(client);
        true
    }

    pub(super) fn inject_client_block(&mut self) -> bool {
        let Some(client) = self.some_client() else { return false };
        if self.options.is_proxied && self.program_of(client).is_none() && self.faults.chance(50) {
            let length = self.faults.between(0, self.clients[client].timeout_us());
            (0..self.servers.len()).for_each(|server| self.block_client(client, server, length));
            self.black_out_proxies(client, self.now + length);
        } else {
            let (server, length) = (self.some_server(), self.faults.length());
            self.block_client(client, server, length);
        }
        true
    }

    fn block_client(&mut self, client: usize, server: usize, length: Micros) {
        let until = self.now + length;
        self.note(format_args!("nothing between c{client} and s{} for {} ms", server + 1, length / 1_000));
        self.faults.cuts.insert((client, server), until);
        for socket in &mut self.sockets {
            if socket.client == client
                && socket.server == server
                && socket.at_client
                && socket.route != Route::ToProxy
            {
                socket.blocked_until = until;
            }
        }
    }

    pub(super) fn inject_client_reset(&mut self) -> bool {
        let Some(client) = self.some_client() else { return false };
        let Some(socket) = self.socket_of(client) else { return false };
        self.note(format_args!("the connection of c{client} is reset"));
        if self.faults.chance(50) {
            self.sockets[socket].loses_next_answer = true;
        } else {
            self.reset_soon(socket);
        }
        true
    }

    pub(super) fn inject_client_stall(&mut self) -> bool {
        let Some(client) = self.some_client() else { return false };
        let program = self.program_of(client);
        // An absent client has lost its requests. A stall would only delay them, so the two must not be combined.
        if program.is_none() && self.clients[client].is_away() {
            return false;
        }
        let length = self.faults.span(100_000, 40 * SECOND);
        self.note(format_args!("c{client} stalls for {} ms", length / 1_000));
        if let Some(program) = program
            && self.faults.chance(50)
        {
            self.program_sleeps(program, length);
        }
        self.stall(client, length);
        true
    }

    /// Stalls a client for `length`.
    pub(crate) fn stall(&mut self, client: usize, length: Micros) {
        let client_faults = self.faults.client_faults.entry(client).or_default();
        // An earlier, longer stall stays in effect.
        client_faults.stalled_until = client_faults.stalled_until.max(self.now + length);
    }

    pub(super) fn inject_client_deaf(&mut self) -> bool {
        let Some(client) = self.some_stock_client() else { return false };
        let Some(socket) = self.clients[client].socket().filter(|_| self.clients[client].is_up()) else {
            return false;
        };
        if self.clients[client].is_away() {
            return false;
        }
        let length = self.faults.span(500_000, 20 * SECOND);
        self.note(format_args!("c{client} takes no answers for {} ms", length / 1_000));
        self.faults.client_faults.entry(client).or_default().deaf_until = self.now + length;
        self.at(0, Event::Fault(Fault::Flood { client, socket }));
        true
    }

    /// Sends a batch of pings whose responses the client does not read.
    pub(super) fn flood(&mut self, client: usize, socket: usize) {
        let is_over = self.deaf_until(client) <= self.now
            || self.is_calm
            || self.clients[client].socket() != Some(socket)
            || !self.clients[client].is_up();
        if is_over {
            return;
        }
        self.send_pings(client, socket, FLOOD);
        self.at(FLOOD_US, Event::Fault(Fault::Flood { client, socket }));
    }

    pub(super) fn inject_client_vanish(&mut self) -> bool {
        let Some(client) = self.some_client() else { return false };
        // Often for longer than the session timeout.
        let away = if self.faults.chance(50) {
            self.faults.between(10_000, 3 * SECOND)
        } else {
            self.faults.span(SECOND, 45 * SECOND)
        };
        let is_process_only = self.faults.chance(40);
        self.vanish(client, away, is_process_only)
    }

    pub(crate) fn vanish(&mut self, client: usize, away: Micros, is_process_only: bool) -> bool {
        if let Some(program) = self.program_of(client) {
            self.note(format_args!("c{client} ends for {} ms", away / 1_000));
            self.end_program(program, self.now + away, is_process_only);
            return true;
        }
        let Some(socket) = self.clients[client].socket() else { return false };
        self.note(format_args!("c{client} is gone for {} ms", away / 1_000));
        if is_process_only {
            self.client_closes(socket);
        } else {
            self.client_vanishes(socket);
        }
        self.client_leaves(client, self.now + away);
        true
    }

    pub(super) fn inject_client_move(&mut self) -> bool {
        let Some(client) = self.some_stock_client() else { return false };
        let Some(socket) = self.clients[client].socket().filter(|_| self.clients[client].is_up()) else {
            return false;
        };
        let later = self.faults.between(1_000, 4 * SECOND);
        self.note(format_args!("c{client} goes to another server, and leaves its connection open"));
        self.client_leaves(client, self.now);
        self.at(later, Event::Fault(Fault::CloseOld { socket }));
        true
    }

    pub(super) fn inject_storm(&mut self) -> bool {
        let share = self.faults.random.pick(&[30, 60, 100]);
        let away = self.faults.random.pick(&[0, 200_000, 3 * SECOND, 12 * SECOND]);
        let how = self.faults.random.below(3);
        self.note(format_args!("{share} of 100 clients are dropped"));
        for client in 0..self.clients.len() + self.programs.len() {
            if !self.faults.chance(share) {
                continue;
            }
            let back = away + self.faults.between(0, 200_000);
            match (how, self.socket_of(client)) {
                (0, Some(socket)) => self.reset_soon(socket),
                (1, _) => {
                    self.vanish(client, back, true);
                }
                _ => {
                    self.vanish(client, back, false);
                }
            }
        }
        true
    }
}
