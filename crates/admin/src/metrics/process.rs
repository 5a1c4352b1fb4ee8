//! Process metrics, under the standard names of the Prometheus client libraries.

use std::fs;

use ostler_runtime::stats::{Metric, Number, Value};
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// Returns the number of open file descriptors and their limit, if the system reports them.
pub(super) fn file_descriptors() -> Option<(u64, u64)> {
    let open = fs::read_dir("/proc/self/fd").ok()?.count() as u64;
    let limit = getrlimit(Resource::Nofile).current?;
    Some((open, limit))
}

/// Returns the metrics for `metricsProvider.exportJvmInfo`: those of ZooKeeper's that do not depend on a JVM. Metrics
/// that cannot be read are omitted.
pub(super) fn rows(started_unix_ms: i64) -> Vec<Metric> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    let cpu_seconds = cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9;
    let mut rows = vec![
        Metric {
            name: "process_cpu_seconds_total",
            help: "User and system CPU time of the process, seconds",
            value: Value::Counter(Number::Real(cpu_seconds)),
        },
        Metric::gauge(
            "process_start_time_seconds",
            "Start time of the server, Unix seconds",
            started_unix_ms as f64 / 1e3,
        ),
    ];
    for (name, help, field) in [
        ("process_resident_memory_bytes", "Resident memory size, bytes", "VmRSS:"),
        ("process_virtual_memory_bytes", "Virtual memory size, bytes", "VmSize:"),
    ] {
        rows.extend(kib(&status, field).map(|kib| Metric::gauge(name, help, kib << 10)));
    }
    if let Some((open, limit)) = file_descriptors() {
        rows.push(Metric::gauge("process_open_fds", "Open file descriptors", open));
        rows.push(Metric::gauge("process_max_fds", "Maximum number of open file descriptors", limit));
    }
    rows
}

/// Parses the number after `field` in text with lines of the form `Name:   123 kB`.
pub(crate) fn kib(text: &str, field: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(field))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_is_measured() {
        let rows = rows(1_500);
        let names: Vec<&str> = rows.iter().map(|row| row.name).collect();
        assert_eq!(
            names,
            [
                "process_cpu_seconds_total",
                "process_start_time_seconds",
                "process_resident_memory_bytes",
                "process_virtual_memory_bytes",
                "process_open_fds",
                "process_max_fds"
            ]
        );
        assert_eq!(rows[1].value, Value::Gauge(Number::Real(1.5)));
        for row in &rows {
            let (Value::Gauge(number) | Value::Counter(number)) = row.value else { panic!("{row:?}") };
            assert!(number.as_f64() > 0.0, "{row:?}");
        }
        assert_eq!(kib("VmSize: much kB\n", "VmSize:"), None);
    }
}
