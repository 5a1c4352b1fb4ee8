//! CPU time and memory of processes and of the machine, from Linux's `/proc`.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::ToSocketAddrs as _;
use std::time::{Duration, Instant};

use ostler_platform::tcp_table::{self, TcpState};
use rustix::time::{ClockId, clock_gettime};

use super::verdict::{Generator, Machine};
use super::{BenchError, Result};

/// Ticks per second in `/proc/PID/stat`: Linux's `USER_HZ`, fixed at 100 for every architecture of today.
const TICK_US: u64 = 10_000;

/// Cumulative CPU time and current memory of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Usage {
    /// User and system time of all threads, in microseconds, to the nearest 10,000.
    pub(super) cpu_us: u64,
    /// Resident memory in KiB.
    pub(super) resident_kib: u64,
}

/// The counters of process `pid`.
pub(super) fn usage(pid: u32) -> Result<Usage> {
    let read = || {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        parse(&stat, &status).ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))
    };
    read().map_err(|source| BenchError::Process { pid, source })
}

/// Returns the summed counters of these processes, or `None` if `pids` is empty.
pub(super) fn usage_of(pids: &[u32]) -> Result<Option<Usage>> {
    let mut sum: Option<Usage> = None;
    for &pid in pids {
        let Usage { cpu_us, resident_kib } = usage(pid)?;
        let sum = sum.get_or_insert(Usage { cpu_us: 0, resident_kib: 0 });
        sum.cpu_us += cpu_us;
        sum.resident_kib += resident_kib;
    }
    Ok(sum)
}

fn parse(stat: &str, status: &str) -> Option<Usage> {
    // The command's name, in parentheses, may hold spaces and parentheses; behind the last one the third field
    // follows. utime and stime are fields 14 and 15 (proc_pid_stat(5)).
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(14 - 3);
    let (user, system): (u64, u64) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(Usage {
        cpu_us: (user + system) * TICK_US,
        resident_kib: resident.trim().strip_suffix("kB")?.trim_end().parse().ok()?,
    })
}

/// Returns the pids listening on these comma-separated addresses. Empty unless all are local and inspectable.
pub(super) fn listening(servers: &str) -> Vec<u32> {
    let found: Option<BTreeSet<u32>> = servers.split(',').map(listener).collect();
    found.into_iter().flatten().collect()
}

fn listener(server: &str) -> Option<u32> {
    let address = server.to_socket_addrs().ok()?.next().filter(|address| address.ip().is_loopback())?;
    let inode = tcp_table::accepting(&tcp_table::sockets(&[TcpState::Listen]), address)?.inode;
    let link = format!("socket:[{inode}]");
    let holds_it = |pid: &u32| {
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        descriptors
            .filter_map(|entry| fs::read_link(entry.path()).ok())
            .any(|to| to.as_os_str() == link.as_str())
    };
    // In tests the server runs in this process, so its CPU time cannot be separated. Child processes also inherit its
    // socket briefly.
    if holds_it(&std::process::id()) {
        return None;
    }
    let pids = fs::read_dir("/proc").ok()?.flatten();
    let mut pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    pids.find(holds_it)
}

/// Returns the machine's total busy CPU time in microseconds and its number of cores.
pub(super) fn machine_busy() -> Option<(u64, u32)> {
    parse_machine(&fs::read_to_string("/proc/stat").ok()?)
}

fn parse_machine(stat: &str) -> Option<(u64, u32)> {
    let mut lines = stat.lines();
    // user nice system idle iowait irq softirq steal (proc_stat(5)).
    let fields = lines.next()?.strip_prefix("cpu ")?.split_ascii_whitespace().map(str::parse);
    let fields: Vec<u64> = fields.collect::<Result<_, _>>().ok()?;
    let busy: u64 = fields.iter().take(8).sum::<u64>().checked_sub(fields.get(3)? + fields.get(4)?)?;
    let cores = lines.take_while(|line| line.starts_with("cpu")).count() as u32;
    Some((busy * TICK_US, cores))
}

/// A sample of the servers' and the machine's resource usage.
pub(super) struct UsageSample {
    at: Instant,
    pub(super) servers: Option<Usage>,
    machine: Option<(u64, u32)>,
}

impl UsageSample {
    /// Takes a sample. `pids` are the server processes.
    pub(super) fn now(pids: &[u32]) -> Result<UsageSample> {
        Ok(UsageSample { at: Instant::now(), servers: usage_of(pids)?, machine: machine_busy() })
    }

    /// Returns the machine's CPU usage between this sample and `later`. `other_cores` is `None` if the server pids are
    /// unknown.
    pub(super) fn machine_until(&self, later: &UsageSample, generator: &Generator) -> Option<Machine> {
        let ((from, _), (to, cores)) = self.machine.zip(later.machine)?;
        let seconds = self.seconds_until(later);
        let busy_cores = (to.saturating_sub(from)) as f64 / 1e6 / seconds;
        let server_cores = self.server_cores_until(later);
        let other_cores = server_cores.map(|server| (busy_cores - server - generator.cpu_cores).max(0.0));
        Some(Machine { cores: f64::from(cores), busy_cores, other_cores })
    }

    /// CPU time of the servers until `later`, in microseconds.
    pub(super) fn server_us_until(&self, later: &UsageSample) -> Option<u64> {
        let (from, to) = self.servers.zip(later.servers)?;
        Some(to.cpu_us.saturating_sub(from.cpu_us))
    }

    pub(super) fn server_cores_until(&self, later: &UsageSample) -> Option<f64> {
        Some(self.server_us_until(later)? as f64 / 1e6 / self.seconds_until(later))
    }

    pub(super) fn seconds_until(&self, later: &UsageSample) -> f64 {
        (later.at - self.at).as_secs_f64().max(1e-9)
    }
}

/// A sample of the calling thread's CPU usage.
#[derive(Clone, Copy, Debug)]
pub(super) struct ThreadUsageSample {
    at: Instant,
    cpu: Duration,
    /// Time spent waiting on the run queue.
    waited: Option<Duration>,
}

impl ThreadUsageSample {
    pub(super) fn now() -> ThreadUsageSample {
        let cpu = clock_gettime(ClockId::ThreadCPUTime);
        // Time on the processor, time waiting for one, both in nanoseconds (sched-stats.rst of Linux).
        let schedstat = fs::read_to_string("/proc/thread-self/schedstat").ok();
        let waited = schedstat.and_then(|text| text.split_ascii_whitespace().nth(1)?.parse().ok());
        ThreadUsageSample {
            at: Instant::now(),
            cpu: Duration::new(cpu.tv_sec.unsigned_abs(), cpu.tv_nsec as u32),
            waited: waited.map(Duration::from_nanos),
        }
    }

    /// Returns the thread's usage since this sample, as a single-threaded generator.
    pub(super) fn until_now(&self) -> Generator {
        let now = ThreadUsageSample::now();
        let share = |time: Duration| time.as_secs_f64() / (now.at - self.at).as_secs_f64().max(1e-9);
        let busy = share(now.cpu.saturating_sub(self.cpu));
        let waited = self.waited.zip(now.waited).map(|(from, to)| share(to.saturating_sub(from)));
        Generator {
            busiest_thread: busy,
            busiest_thread_wanted: waited.map(|waited| busy + waited),
            cpu_cores: busy,
            threads: 1,
        }
    }
}

impl Generator {
    /// Merges in the usage of another thread.
    pub(super) fn and(self, other: &Generator) -> Generator {
        Generator {
            busiest_thread: self.busiest_thread.max(other.busiest_thread),
            busiest_thread_wanted: match (self.busiest_thread_wanted, other.busiest_thread_wanted) {
                (Some(a), Some(b)) => Some(a.max(b)),
                (a, b) => a.or(b),
            },
            cpu_cores: self.cpu_cores + other.cpu_cores,
            threads: self.threads + other.threads,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn fields_are_counted_behind_the_name() {
        let stat = "42 (a ) b) S 1 42 42 0 -1 4194560 100 0 0 0 250 50 7 8 20 0 1 0 99 1000 200";
        let status = "Name:\ta\nVmHWM:\t  900 kB\nVmRSS:\t  800 kB\n";
        assert_eq!(parse(stat, status), Some(Usage { cpu_us: 3_000_000, resident_kib: 800 }));
        assert_eq!(parse("42 (a) S 1", status), None);
        assert_eq!(parse(stat, "Name:\ta\n"), None);
    }

    #[test]
    fn idle_time_is_not_counted_as_busy() {
        let stat = "cpu  10 1 20 500 60 3 4 5 0 0\ncpu0 1 2 3\ncpu1 1 2 3\nintr 5\n";
        assert_eq!(parse_machine(stat), Some((43 * TICK_US, 2)));
        assert_eq!(parse_machine("cpu  10 1\n"), None);
        assert_eq!(parse_machine(""), None);
    }

    #[test]
    fn this_process_has_memory_and_its_thread_used_a_processor() {
        assert!(usage(std::process::id()).unwrap().resident_kib > 100);
        let since = ThreadUsageSample::now();
        while since.until_now().busiest_thread == 0.0 {}
    }

    #[test]
    fn this_process_is_not_its_own_server() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert!(tcp_table::sockets(&[TcpState::Listen]).iter().any(|socket| socket.local == address));
        assert_eq!(listening(&address.to_string()), [0u32; 0]);
    }
}
