//! Determines the bottleneck of a run. A result is valid only if the load generator was not the limit.

use serde::Serialize;

/// CPU share at which a thread counts as saturated.
const THREAD_SATURATED: f64 = 0.9;
/// Share of the machine's cores that server and generator must use together for the machine to count as the limit.
const MACHINE_SATURATED: f64 = 0.8;
/// Send delay that is always tolerated, in microseconds.
const UNAVOIDABLE_US: f64 = 50.0;
/// Fraction of the target rate that counts as keeping up.
const KEPT_UP: f64 = 0.99;

/// CPU usage of the load generator during the measurement.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Generator {
    /// CPU utilization of the busiest thread.
    pub(super) busiest_thread: f64,
    /// The same plus its run queue wait, if the system reports that.
    pub(super) busiest_thread_wanted: Option<f64>,
    /// CPU usage of all threads, in cores.
    pub(super) cpu_cores: f64,
    pub(super) threads: u32,
}

/// Target rate and send delays of an open loop.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Schedule {
    /// Target requests per second.
    pub(super) rate: f64,
    /// Replies per second.
    pub(super) answered_per_second: f64,
    /// Send delay behind schedule, in microseconds.
    pub(super) late_p50_us: f64,
    pub(super) late_p99_us: f64,
}

/// CPU usage of the machine.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Machine {
    pub(super) cores: f64,
    /// Neither idle nor waiting for a disk, in cores.
    pub(super) busy_cores: f64,
    /// The part used by neither the server nor the generator.
    pub(super) other_cores: Option<f64>,
}

/// The bottleneck of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Limit {
    /// The generator waited for the server.
    Server,
    /// No bottleneck: the server kept up with the target rate.
    Rate,
    /// Server and generator together saturated the CPUs, with the server using the larger share.
    Machine,
    /// The generator was the bottleneck, so the results understate the server.
    Generator,
}

/// Validity of a run as a measurement of the server.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Verdict {
    /// False if the generator was the bottleneck.
    pub(super) valid: bool,
    pub(super) limit: Limit,
    /// Human-readable explanation.
    pub(super) reason: String,
}

/// Determines the bottleneck. `server_cores` and `machine` are known for local servers only. Latencies are in
/// microseconds.
pub(super) fn find_bottleneck(
    generator: &Generator,
    server_cores: Option<f64>,
    machine: Option<Machine>,
    latency_p50_us: f64,
    latency_p99_us: f64,
    open_loop: Option<Schedule>,
) -> Verdict {
    let verdict = |limit, reason| Verdict { valid: limit != Limit::Generator, limit, reason };
    let percent = |share: f64| (share * 100.0).round();
    if generator.busiest_thread >= THREAD_SATURATED {
        let busy = percent(generator.busiest_thread);
        let reason =
            format!("a thread of the generator was busy {busy} % of the time: the server may be faster");
        return verdict(Limit::Generator, reason);
    }
    if let Some(schedule) = open_loop {
        for (late, latency, which) in [
            (schedule.late_p50_us, latency_p50_us, "median"),
            (schedule.late_p99_us, latency_p99_us, "99th percentile"),
        ] {
            if late > UNAVOIDABLE_US && late > latency / 2.0 {
                let reason = format!(
                    "the generator sent requests late: {late:.0} us of the {which} of {latency:.0} us"
                );
                return verdict(Limit::Generator, reason);
            }
        }
        let (rate, answered) = (schedule.rate, schedule.answered_per_second);
        return if answered >= rate * KEPT_UP {
            verdict(Limit::Rate, format!("the server kept up with {rate:.0} requests/s"))
        } else {
            verdict(Limit::Server, format!("the server did not keep up with {rate:.0} requests/s"))
        };
    }
    let wanted = generator.busiest_thread_wanted.unwrap_or(generator.busiest_thread);
    if wanted < THREAD_SATURATED {
        let waited = percent(1.0 - wanted);
        return verdict(Limit::Server, format!("the generator waited for the server {waited} % of the time"));
    }
    match (server_cores, machine) {
        (Some(server), Some(machine))
            if server + generator.cpu_cores >= machine.cores * MACHINE_SATURATED
                && server > generator.cpu_cores =>
        {
            let cores = machine.cores;
            verdict(Limit::Machine, format!("the server used {server:.1} of the machine's {cores:.0} cores"))
        }
        _ => verdict(Limit::Generator, "the generator waited for a processor, not for the server".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generator(busy: f64, wanted: f64) -> Generator {
        Generator { busiest_thread: busy, busiest_thread_wanted: Some(wanted), cpu_cores: busy, threads: 1 }
    }

    fn closed(generator: Generator, server: Option<f64>, busy_cores: f64) -> Limit {
        let machine = Machine { cores: 2.0, busy_cores, other_cores: None };
        let verdict = find_bottleneck(&generator, server, server.map(|_| machine), 100.0, 200.0, None);
        assert_eq!(verdict.valid, verdict.limit != Limit::Generator);
        verdict.limit
    }

    #[test]
    fn a_closed_loop() {
        // A server that sleeps between answers uses nothing, and neither does the generator.
        assert_eq!(closed(generator(0.05, 0.1), Some(0.05), 0.2), Limit::Server);
        assert_eq!(closed(generator(0.85, 0.88), None, 0.0), Limit::Server);
        // The generator never waits.
        assert_eq!(closed(generator(0.95, 0.97), Some(0.4), 1.4), Limit::Generator);
        assert_eq!(closed(generator(0.95, 0.97), Some(1.0), 2.0), Limit::Generator);
        assert_eq!(closed(generator(0.95, 0.97), None, 0.0), Limit::Generator);
        // The generator is starved of CPU by the server, by itself, or by another process.
        assert_eq!(closed(generator(0.4, 0.95), Some(1.5), 2.0), Limit::Machine);
        assert_eq!(closed(generator(0.1, 0.95), Some(0.4), 2.0), Limit::Generator);
        assert_eq!(closed(generator(0.6, 0.95), Some(0.4), 2.0), Limit::Generator);
        assert_eq!(closed(generator(0.4, 0.95), None, 0.0), Limit::Generator);
    }

    #[test]
    fn an_open_loop() {
        let limit = |late: (f64, f64), latency: (f64, f64), answered, busy| {
            let schedule = Schedule {
                rate: 1000.0,
                answered_per_second: answered,
                late_p50_us: late.0,
                late_p99_us: late.1,
            };
            find_bottleneck(&generator(busy, busy), None, None, latency.0, latency.1, Some(schedule)).limit
        };
        assert_eq!(limit((10.0, 40.0), (60.0, 90.0), 1000.0, 0.1), Limit::Rate);
        assert_eq!(limit((60.0, 90.0), (70.0, 900.0), 1000.0, 0.1), Limit::Generator);
        assert_eq!(limit((10.0, 900.0), (60.0, 1000.0), 1000.0, 0.1), Limit::Generator);
        // A slow server is not the generator's fault, however long its queue.
        assert_eq!(limit((10.0, 40.0), (1e6, 2e6), 100.0, 0.1), Limit::Server);
        assert_eq!(limit((10.0, 40.0), (60.0, 90.0), 1000.0, 0.95), Limit::Generator);
    }
}
