//! Slow disks on a minority of the servers, and power cuts while such a disk is behind its server.

use super::SECOND;
use crate::Micros;
use crate::world::World;

/// The extra duration of a disk's fsyncs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SlowDisk {
    pub(crate) until: Micros,
    extra: Micros,
    /// If set, the extra duration grows evenly from zero at this time.
    decays_from: Option<Micros>,
}

impl SlowDisk {
    pub(crate) fn constant(until: Micros, extra: Micros) -> SlowDisk {
        SlowDisk { until, extra, decays_from: None }
    }

    pub(crate) fn extra_at(self, now: Micros) -> Micros {
        match self.decays_from {
            _ if now >= self.until => 0,
            Some(from) => self.extra * (now - from) / (self.until - from),
            None => self.extra,
        }
    }
}

/// The longest fsync of a disk that has not stalled.
pub(crate) const SLOWEST_US: Micros = 2 * SECOND;
/// The usual duration of the fault.
pub(crate) const LAG_US: Micros = 10 * SECOND;

#[derive(Clone, Copy, Debug)]
enum Lag {
    Constant(Micros),
    Decay,
    Stall,
}

impl World {
    pub(super) fn inject_slow_minority(&mut self) -> bool {
        let length = self.faults.lasting(LAG_US);
        self.slow_minority(length)
    }

    /// Slows further disks down, as long as the slow ones stay a minority. Returns whether there was room for one.
    pub(crate) fn slow_minority(&mut self, length: Micros) -> bool {
        let slow = self.servers.iter().filter(|server| server.has_slow_disk(self.now)).count();
        let room = usize::from(self.options.servers / 2).saturating_sub(slow);
        let (now, until) = (self.now, self.now + length);
        for _ in 0..room {
            let server = self.some_server();
            let lags = [Lag::Constant(SECOND / 5), Lag::Constant(SLOWEST_US), Lag::Decay, Lag::Stall];
            let lag = self.faults.random.pick(&lags);
            self.note(format_args!("disk of s{} lags for {} ms: {lag:?}", server + 1, length / 1_000));
            let machine = &mut self.servers[server];
            match lag {
                Lag::Constant(extra) => machine.slow_disk = SlowDisk::constant(until, extra),
                Lag::Decay => {
                    machine.slow_disk = SlowDisk { until, extra: SLOWEST_US, decays_from: Some(now) }
                }
                Lag::Stall => machine.stalled_until = until,
            }
            self.trouble(until + SLOWEST_US);
        }
        room > 0
    }

    pub(super) fn inject_lagging_power_cut(&mut self) -> bool {
        let Some(server) = self.servers.iter().position(|machine| {
            let on_disk = self.promises.durable.last_on_disk(machine.node.0);
            machine.has_slow_disk(self.now)
                && machine.process.as_ref().is_some_and(|process| process.core.applied().0 > on_disk)
        }) else {
            return false;
        };
        if self.faults.chance(30) {
            return self.inject_power_cut();
        }
        self.faults.hit = Some(server);
        self.crash_as(server, true);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decaying_disk_gets_slower_until_the_fault_ends() {
        let disk = SlowDisk { until: 110, extra: 2_000, decays_from: Some(10) };
        assert_eq!([10, 60, 109, 110].map(|now| disk.extra_at(now)), [0, 1_000, 1_980, 0]);
    }
}
