//! Network faults: slow, broken and silently blocked links.

use super::SECOND;
use crate::Micros;
use crate::world::World;

impl World {
    pub(super) fn block_both(&mut self, a: usize, b: usize, until: Micros) {
        self.block(a, b, until);
        self.block(b, a, until);
    }

    /// Drops all traffic between a server and the others.
    pub(crate) fn isolate(&mut self, server: usize, until: Micros) {
        for peer in (0..self.servers.len()).filter(|&peer| peer != server) {
            self.block_both(server, peer, until);
        }
        self.trouble(until);
    }

    pub(super) fn inject_block(&mut self) -> bool {
        let Some((server, other)) = self.two_servers() else { return false };
        let length = self.faults.length();
        let until = self.now + length;
        let both = self.faults.chance(50);
        self.note(format_args!(
            "nothing from s{} to s{}{} for {} ms",
            server + 1,
            other + 1,
            if both { " nor back" } else { "" },
            length / 1_000
        ));
        self.block(server, other, until);
        if both {
            self.block(other, server, until);
        }
        self.trouble(until);
        true
    }

    pub(super) fn inject_isolate(&mut self) -> bool {
        let server = self.some_server();
        let length = self.faults.length();
        let until = self.now + length;
        let (speaks, handle_discovery) =
            self.faults.random.pick(&[(false, false), (false, true), (true, false)]);
        self.note(format_args!(
            "s{} is alone for {} ms{}",
            server + 1,
            length / 1_000,
            if speaks {
                ", and heard"
            } else if handle_discovery {
                ", and hears"
            } else {
                ""
            }
        ));
        for peer in (0..self.servers.len()).filter(|&peer| peer != server) {
            if !speaks {
                self.block(server, peer, until);
            }
            if !handle_discovery {
                self.block(peer, server, until);
            }
        }
        self.trouble(until);
        self.servers.len() > 1
    }

    pub(super) fn inject_no_quorum(&mut self) -> bool {
        // Servers that never reach each other cannot bootstrap an ensemble, so there would be nothing to read.
        if self.servers.iter().all(|server| server.is_uninitialized) {
            return false;
        }
        let length = self.faults.span(5 * SECOND, 16 * SECOND);
        self.note(format_args!("no server hears another one for {} ms", length / 1_000));
        let until = self.now + length;
        for a in 0..self.servers.len() {
            for b in 0..a {
                self.block_both(a, b, until);
            }
        }
        self.trouble(until);
        true
    }

    pub(super) fn inject_partition(&mut self) -> bool {
        let servers = self.servers.len();
        if servers < 3 {
            return false;
        }
        let length = self.faults.length();
        let until = self.now + length;
        let middle = self.some_server();
        let shape = self.faults.random.below(4);
        let side = self.faults.random.number();
        let word = match shape {
            0 => "two halves",
            1 => "two halves and a server that reaches both",
            2 => "a ring",
            _ => "some pairs only, in some directions",
        };
        self.note(format_args!("{word} for {} ms, s{} in the middle", length / 1_000, middle + 1));
        for a in 0..servers {
            for b in 0..a {
                let is_apart = (side >> a) & 1 != (side >> b) & 1;
                match shape {
                    0 if is_apart => self.block_both(a, b, until),
                    1 if is_apart && a != middle && b != middle => self.block_both(a, b, until),
                    2 if !matches!((a - b) % servers, 1) && (a - b) != servers - 1 => {
                        self.block_both(a, b, until);
                    }
                    3 => {
                        for (from, to) in [(a, b), (b, a)] {
                            if self.faults.chance(40) {
                                self.block(from, to, until);
                            }
                        }
                    }
                    _ => {}
                }
            }
        }
        self.trouble(until);
        true
    }

    pub(super) fn inject_break_link(&mut self) -> bool {
        let Some((server, other)) = self.two_servers() else { return false };
        self.note(format_args!("link from s{} to s{} breaks", server + 1, other + 1));
        self.break_link(server, other);
        if self.faults.chance(50) {
            self.break_link(other, server);
        }
        self.trouble(self.now + SECOND);
        true
    }

    pub(super) fn inject_flaky_link(&mut self) -> bool {
        let Some((server, other)) = self.two_servers() else { return false };
        let (length, one_in) = (self.faults.length(), self.faults.random.pick(&[3, 10, 50]));
        self.note(format_args!(
            "link from s{} to s{} breaks every {one_in} frames for {} ms",
            server + 1,
            other + 1,
            length / 1_000
        ));
        self.links.path(server, other).flaky = (self.now + length, one_in);
        self.trouble(self.now + length + SECOND);
        true
    }

    pub(super) fn inject_slow_link(&mut self) -> bool {
        let Some((server, other)) = self.two_servers() else { return false };
        let (length, extra) = (self.faults.length(), self.faults.between(1_000, 700_000));
        self.note(format_args!("s{} to s{} slow by {} ms", server + 1, other + 1, extra / 1_000));
        self.links.path(server, other).slow = (self.now + length, extra);
        self.trouble(self.now + length + extra);
        true
    }

    pub(super) fn inject_slow_server(&mut self) -> bool {
        let server = self.some_server();
        let (length, extra) = (self.faults.length(), self.faults.between(1_000, 400_000));
        self.note(format_args!("all ways of s{} slow by {} ms", server + 1, extra / 1_000));
        let slow = (self.now + length, extra);
        for peer in (0..self.servers.len()).filter(|&peer| peer != server) {
            self.links.path(server, peer).slow = slow;
            self.links.path(peer, server).slow = slow;
        }
        self.trouble(self.now + length + extra);
        true
    }

    pub(super) fn inject_narrow_links(&mut self) -> bool {
        let server = self.faults.chance(50).then(|| self.some_server());
        // A request of maximum size takes from a quarter of a second to two seconds.
        let bandwidth = self.max_frame.max(32 << 10) as u64 * self.faults.random.pick(&[1, 2, 8]) / 2;
        let (length, latency) = (2 * self.faults.length(), self.faults.random.pick(&[0, 15_000, 40_000]));
        self.narrow_links(server, bandwidth, latency, length);
        true
    }

    /// Limits the links of one server, or of all, to `bandwidth` bytes per second each.
    pub(crate) fn narrow_links(
        &mut self,
        server: Option<usize>,
        bandwidth: u64,
        latency: Micros,
        length: Micros,
    ) {
        let whose = server.map_or("all servers".to_owned(), |server| format!("s{}", server + 1));
        self.note(format_args!("links of {whose} carry {bandwidth} bytes/s for {} ms", length / 1_000));
        let until = self.now + length;
        for from in 0..self.servers.len() {
            for to in (0..self.servers.len()).filter(|&to| server.is_none_or(|it| it == from || it == to)) {
                let path = self.links.path(from, to);
                (path.narrow, path.slow) = ((until, bandwidth), (until, latency));
            }
        }
        self.trouble(until + latency);
    }

    pub(super) fn inject_twice_sent(&mut self) -> bool {
        let Some((server, other)) = self.two_servers() else { return false };
        let length = self.faults.length();
        self.note(format_args!(
            "s{} says everything twice to s{} for {} ms",
            server + 1,
            other + 1,
            length / 1_000
        ));
        self.links.path(server, other).twice_until = self.now + length;
        true
    }
}
