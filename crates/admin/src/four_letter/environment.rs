//! `envi`: the process and its host.

use std::{env, fs};

use ostler_runtime::limits::memory;

use crate::metrics::kib;
use crate::reports::VERSION;

/// Value of the keys that apply only to a JVM. The keys are kept for tools that read them by position.
const NO_JVM: &str = "none (ostler is not a JVM program)";

/// Formats the response to `envi`, with Java's names for the system and the architecture. Values that cannot be read are `unknown`.
pub fn envi() -> String {
    let (host_name, os_version) =
        (first_line("/proc/sys/kernel/hostname"), first_line("/proc/sys/kernel/osrelease"));
    let os_name = if cfg!(target_os = "linux") { "Linux" } else { env::consts::OS };
    let os_arch = if cfg!(target_arch = "x86_64") { "amd64" } else { env::consts::ARCH };
    let user_name = ostler_platform::process::user_name();
    let user_home = env::var("HOME").unwrap_or_else(|_| unknown());
    let user_dir = env::current_dir().map_or_else(|_| unknown(), |path| path.display().to_string());
    let tmp_dir = env::temp_dir().display().to_string();
    let [free_mib, max_mib, total_mib] = memory_mib();
    format!(
        "Environment:\nzookeeper.version={VERSION}\nhost.name={host_name}\njava.version={NO_JVM}\n\
         java.vendor={NO_JVM}\njava.home={NO_JVM}\njava.class.path={NO_JVM}\njava.library.path={NO_JVM}\n\
         java.io.tmpdir={tmp_dir}\njava.compiler={NO_JVM}\nos.name={os_name}\nos.arch={os_arch}\n\
         os.version={os_version}\nuser.name={user_name}\nuser.home={user_home}\nuser.dir={user_dir}\n\
         os.memory.free={free_mib}MB\nos.memory.max={max_mib}MB\nos.memory.total={total_mib}MB\n"
    )
}

/// Returns the available memory, the limit and the resident memory of this process, or 0 for one that cannot be read. ZooKeeper reports
/// its Java heap here. Ostler has no fixed-size heap and reports the memory of its container or machine.
fn memory_mib() -> [u64; 3] {
    let mib = |path, name| kib(&fs::read_to_string(path).unwrap_or_default(), name).unwrap_or(0) >> 10;
    let resident = mib("/proc/self/status", "VmRSS:");
    match memory::of_container() {
        Some(usage) => [usage.left() >> 20, usage.limit >> 20, resident],
        None => [mib("/proc/meminfo", "MemAvailable:"), mib("/proc/meminfo", "MemTotal:"), resident],
    }
}

fn unknown() -> String {
    "unknown".to_owned()
}

fn first_line(path: &str) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines().next().filter(|line| !line.is_empty()).map_or_else(unknown, str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn envi_has_zookeepers_keys() {
        let text = envi();
        let pairs = Vec::from_iter(
            text.strip_prefix("Environment:\n").unwrap().lines().map(|line| line.split_once('=').unwrap()),
        );
        assert_eq!(
            Vec::from_iter(pairs.iter().map(|pair| pair.0)).join(" "),
            "zookeeper.version host.name java.version java.vendor java.home java.class.path java.library.path java.io.tmpdir \
             java.compiler os.name os.arch os.version user.name user.home user.dir os.memory.free os.memory.max os.memory.total"
        );
        for (key, value) in pairs {
            match key {
                "zookeeper.version" => assert_eq!(value, VERSION),
                "host.name" => assert_eq!(value, first_line("/proc/sys/kernel/hostname")),
                "os.version" => assert_eq!(value, first_line("/proc/sys/kernel/osrelease")),
                "java.io.tmpdir" => assert_eq!(value, env::temp_dir().to_str().unwrap()),
                "user.name" => assert_eq!(value, ostler_platform::process::user_name()),
                "user.dir" => assert_eq!(value, env::current_dir().unwrap().to_str().unwrap()),
                _ if key.starts_with("java.") => assert_eq!(value, "none (ostler is not a JVM program)"),
                _ if key.starts_with("os.memory.") => {
                    assert!(value.strip_suffix("MB").unwrap().parse::<u64>().is_ok())
                }
                _ => {}
            }
        }
    }

    #[test]
    fn proc_files_are_read_or_count_as_nothing() {
        assert_eq!(kib("MemTotal:   2048 kB\nMemFree: 7 kB\n", "MemTotal:"), Some(2048));
        assert_eq!(kib("MemTotal: much\n", "MemTotal:"), None);
        assert_eq!(kib("", "MemTotal:"), None);
        assert_eq!(first_line("/nonexistent"), "unknown");
        assert!(!envi().contains("=\n"));
    }
}
