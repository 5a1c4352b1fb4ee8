//! Reads this server's CPU limit from the system.

use std::fs;
use std::path::Path;

use super::cgroups::{Cgroup, CgroupVersion};

/// Returns the lowest limit of the process's control groups, in thousandths of a core.
pub fn cpu_limit() -> Option<u32> {
    Cgroup::find(Path::new("/"), "cpu").iter().filter_map(limit_of).min()
}

fn limit_of(group: &Cgroup) -> Option<u32> {
    let read = |file: &str| fs::read_to_string(group.directory.join(file)).ok();
    let text = match group.version {
        CgroupVersion::V2 => read("cpu.max")?,
        CgroupVersion::V1 => read("cpu.cfs_quota_us")? + &read("cpu.cfs_period_us")?,
    };
    // Without a limit, the quota is `max` or -1.
    let mut numbers = text.split_whitespace().map(|number| number.parse::<u64>().ok());
    numbers.next()??.checked_mul(1_000)?.checked_div(numbers.next()??)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_are_read() {
        for (version, quota, limit) in [
            (CgroupVersion::V2, "50000", Some(500)),
            (CgroupVersion::V2, "max", None),
            (CgroupVersion::V1, "200000", Some(2_000)),
            (CgroupVersion::V1, "-1", None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("cpu.max"), format!("{quota} 100000\n")).unwrap();
            fs::write(dir.path().join("cpu.cfs_quota_us"), format!("{quota}\n")).unwrap();
            fs::write(dir.path().join("cpu.cfs_period_us"), "100000\n").unwrap();
            assert_eq!(limit_of(&Cgroup { directory: dir.path().into(), version }), limit);
        }
    }
}
