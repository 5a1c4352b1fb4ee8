//! Probes: one client on each server. After the faults they measure a healthy ensemble, and then the same ensemble with narrow
//! links or with a minority of slow disks.

use ostler_wire::Request;

use super::{Client, Purpose, Role, create};
use crate::faults::slow_minority::LAG_US;
use crate::promises::unnoticed::Condition;
use crate::world::World;
use crate::{Micros, Random};

const SECOND: Micros = 1_000_000;
const PATH: &str = "/probe";
/// The last byte of the probes' address, which has its own share of the log.
const HOST: u8 = 6;
/// The shortest session timeout of a probe.
pub(super) const TIMEOUT_MS: u32 = 10_000;
/// Interval of a probe's requests.
const INTERVAL_US: Micros = 40_000;
/// Narrow links carry this many bytes per second, with round trips of 80 ms.
const BANDWIDTH: u64 = 1_000_000;
const LATENCY_US: Micros = 40_000;
const NARROW_US: Micros = 5 * SECOND;

impl Client {
    pub(crate) fn probe(number: usize, server: usize, random: &mut Random) -> Client {
        let usual = Client::new(number, random);
        Client {
            role: Some(Role::Probe { server }),
            servers: vec![server],
            host: HOST,
            keeper: None,
            may_read_only: false,
            ..usual
        }
    }

    /// Returns the only server to which a probe connects.
    pub(in crate::client) fn probed_server(&self) -> Option<usize> {
        if let Some(Role::Probe { server }) = self.role { Some(server) } else { None }
    }
}

impl World {
    /// Waits until the ensemble has recovered, and degrades it under the checker `unnoticed`.
    pub(crate) fn judge_degradation(&mut self) {
        let probes: Vec<usize> = (0..self.clients.len())
            .filter(|&client| self.clients[client].probed_server().is_some())
            .collect();
        let deadline = self.now + 60 * SECOND;
        while !self.is_well()
            || !probes
                .iter()
                .all(|&probe| self.clients[probe].is_idle() && self.is_served(&self.clients[probe]))
        {
            if self.failure.is_some() || self.now > deadline {
                return;
            }
            self.run_until(self.now + SECOND / 2);
        }
        self.request(probes[0], Purpose::Write(None), &Request::Create(create(PATH, b"", 0)));
        self.measure(Condition::Healthy, 3 * SECOND);

        if self.random.chance(40) {
            self.narrow_links(None, BANDWIDTH, LATENCY_US, NARROW_US);
            // These writes fill a link for a second, which is longer than any election timeout.
            let (writer, data) = (self.random.pick(&probes), vec![b' '; self.max_frame - 200]);
            for _ in 0..(BANDWIDTH as usize).div_ceil(data.len()) {
                let set = Request::SetData { path: PATH.into(), data: Some(&data), version: -1 };
                self.request(writer, Purpose::Write(None), &set);
            }
            self.measure(Condition::NarrowLinks, NARROW_US);
        } else {
            self.slow_minority(LAG_US);
            self.measure(Condition::SlowMinority, LAG_US + SECOND);
        }
    }

    fn measure(&mut self, condition: Condition, length: Micros) {
        self.note(format_args!("probes measure under {condition:?}"));
        self.promises.unnoticed.begin(condition);
        self.run_until(self.now + length);
        let result = self.promises.unnoticed.end(self.options.servers.into());
        self.check(result);
    }

    /// Runs one iteration of a connected probe, which sends one request at a time.
    pub(super) fn play_probe(&mut self, client: usize, server: usize) {
        let state = &mut self.clients[client];
        if self.promises.unnoticed.condition().is_none() {
            state.next_request = Micros::MAX;
        } else if let Some(sent) = state.pending.front() {
            let result = self.promises.unnoticed.waited(server, self.now - sent.at);
            self.check(result);
        } else if state.next_request <= self.now || state.next_request == Micros::MAX {
            // Probes must not fall into step with each other.
            state.next_request = self.now + self.random.below(2 * INTERVAL_US);
            let text = self.next_mark(client).text();
            let request = match self.random.below(8) {
                0 => Request::Sync { path: Some(PATH.into()) },
                1 => Request::Exists { path: PATH.into(), watch: false },
                _ => Request::SetData { path: PATH.into(), data: Some(text.as_bytes()), version: -1 },
            };
            self.request(client, Purpose::of(&request), &request);
        }
    }
}
