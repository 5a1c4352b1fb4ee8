//! Free space on the disks of the data directories, and the estimated time until they are full.

use std::path::PathBuf;
use std::time::Duration;

use ostler_config::DataConfig;
use ostler_platform::clock;
use ostler_storage::{Disk, RealDisk};
use parking_lot::Mutex;

use super::Number;
use super::disk_trend::Trend;

/// The free space at the last poll. A hung disk blocks only the polling thread, never a reader.
pub struct DiskSpace {
    directories: [Directory; 2],
    /// Normal fluctuation caused by the log and snapshots, in bytes.
    noise: u64,
}

struct Directory {
    /// The setting that names it.
    name: &'static str,
    path: PathBuf,
    latest: Mutex<Measurement>,
}

#[derive(Default)]
struct Measurement {
    /// `None` if the query failed.
    free: Option<u64>,
    trend: Trend,
}

impl DiskSpace {
    pub fn new(config: &DataConfig) -> DiskSpace {
        let directory =
            |name, path: &PathBuf| Directory { name, path: path.clone(), latest: Mutex::default() };
        let directories =
            [directory("dataDir", &config.data_dir), directory("dataLogDir", &config.data_log_dir)];
        let space = DiskSpace { directories, noise: config.segment_bytes.get().saturating_mul(4) };
        space.poll();
        space
    }

    pub fn poll(&self) {
        for Directory { path, latest, .. } in &self.directories {
            let free = RealDisk.free_bytes(path).ok();
            let mut latest = latest.lock();
            latest.free = free;
            if let Some(free) = free {
                latest.trend.note(free, clock::now());
            }
        }
    }

    pub fn free_bytes(&self) -> Vec<(String, Number)> {
        self.values(|latest| latest.free.map(Number::from))
    }

    /// Seconds until each disk is full, if it fills up.
    pub fn full_in_seconds(&self) -> Vec<(String, Number)> {
        self.values(|latest| self.full_in(latest).map(|time| time.as_secs().into()))
    }

    /// Returns the disk that will be full first, by the name of its setting, and the time left.
    pub fn full_first(&self) -> Option<(&'static str, Duration)> {
        let all = self.directories.iter();
        let full =
            all.filter_map(|directory| Some((directory.name, self.full_in(&directory.latest.lock())?)));
        full.min_by_key(|&(_, time)| time)
    }

    fn full_in(&self, Measurement { free, trend }: &Measurement) -> Option<Duration> {
        trend.full_in((*free)?, self.noise)
    }

    fn values(&self, of: impl Fn(&Measurement) -> Option<Number>) -> Vec<(String, Number)> {
        let all = self.directories.iter();
        all.filter_map(|directory| Some((directory.name.to_owned(), of(&directory.latest.lock())?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_directory_has_no_value() {
        let mut config =
            ostler_config::standalone_default(&ostler_config::Overrides::default()).unwrap().config;
        let dir = tempfile::tempdir().unwrap();
        (config.data.data_dir, config.data.data_log_dir) = (dir.path().into(), dir.path().join("none"));
        let space = DiskSpace::new(&config.data);
        let free = space.free_bytes();
        assert_eq!(free.len(), 1);
        assert!(free[0].0 == "dataDir" && free[0].1.as_f64() > 0.0, "{free:?}");
        assert_eq!((space.full_in_seconds().len(), space.full_first()), (0, None), "no trend yet");
    }
}
