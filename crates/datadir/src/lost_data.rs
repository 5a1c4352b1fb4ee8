//! Handling and logging of lost data on the local disks. [`ostler_node::LostData`] has the rules.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use ostler_config::DataConfig;
use ostler_node::{LostData, SECRET_FILE};
use ostler_platform::clock;
use ostler_platform::random::random_id;
use ostler_storage::{DiskError, RealDisk};
use time::OffsetDateTime;

use crate::recovery::{RecoveryError, data_paths};

/// Data that was set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAside {
    pub dir: PathBuf,
    pub at: SystemTime,
}

impl SetAside {
    /// Returns the time since the data was set aside, or 0 if the clock has been set back.
    pub fn age(&self) -> Duration {
        self.at.elapsed().unwrap_or_default()
    }

    pub fn unix_seconds(&self) -> u64 {
        self.at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
    }
}

/// Reads the lost-data marker in dataDir, if there is one.
pub fn find(data_dir: &Path) -> Result<Option<LostData>, DiskError> {
    LostData::find(&RealDisk, data_dir, &mut random_id)
}

/// Writes the lost-data marker.
pub fn mark(data_dir: &Path, is_void: bool, why: &str) -> Result<LostData, DiskError> {
    LostData::mark(&RealDisk, data_dir, (is_void, why), &mut random_id)
}

/// Removes the marker once the server has usable data.
pub fn clear(data_dir: &Path) -> Result<(), DiskError> {
    LostData::forget(&RealDisk, data_dir)
}

/// Describes the error if it makes the data permanently unusable, like [`DataPaths::permanent_failure`](ostler_node::DataPaths::permanent_failure).
pub fn fault(error: &RecoveryError, config: &DataConfig) -> Option<String> {
    match error {
        RecoveryError::Data(error) => data_paths(config).permanent_failure(error),
        RecoveryError::Unfinished(dir) => Some(format!(
            "the import or restore into {} was interrupted, and can be run again",
            dir.display()
        )),
        _ => None,
    }
}

/// Logs whether unusable data was set aside or removed.
pub fn log_set_aside(aside: &ostler_node::SetAside) {
    let dir = aside.dir.display();
    if aside.is_kept {
        tracing::warn!(kept = %dir, "moved the unusable data aside; remove it when it is no longer needed");
    } else {
        tracing::warn!(%dir, "deleted the unusable data, because there is not enough disk \
         space to keep it");
    }
}

/// Copies the ensemble's secret to the new data directory. If that fails, another server delivers it again.
pub(crate) fn keep_secret(from: &Path, to: &Path) {
    let copied = fs::copy(from.join(SECRET_FILE), to.join(SECRET_FILE));
    if let Err(error) = copied.and_then(|_| File::open(to.join(SECRET_FILE))?.sync_all())
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot copy the quorum secret: another server must send it again");
    }
}

/// Returns the time and location of the data that was last set aside.
pub fn last_set_aside(data_dir: &Path) -> Option<SetAside> {
    let dir = ostler_node::SetAside::last(&RealDisk, data_dir).ok()??;
    Some(SetAside { at: read_stamp(ostler_node::SetAside::stamp(&dir)?)?, dir })
}

/// Formats the current time like `20261220T021000Z`.
pub fn stamp() -> String {
    let now =
        OffsetDateTime::from_unix_timestamp(clock::wall_ms() / 1000).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    format!(
        "{:04}{:02}{:02}T{:02}{:02}{:02}Z",
        now.year(),
        u8::from(now.month()),
        now.day(),
        now.hour(),
        now.minute(),
        now.second()
    )
}

fn read_stamp(text: &str) -> Option<SystemTime> {
    let number = |from: usize, to: usize| text.get(from..to)?.parse::<u8>().ok();
    let month = time::Month::try_from(number(4, 6)?).ok()?;
    let date = time::Date::from_calendar_date(text.get(..4)?.parse().ok()?, month, number(6, 8)?).ok()?;
    let at = date.with_hms(number(9, 11)?, number(11, 13)?, number(13, 15)?).ok()?.assume_utc();
    let seconds = u64::try_from(at.unix_timestamp()).ok()?;
    Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_that_was_set_aside_has_its_time() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(last_set_aside(root.path()), None);
        let dir = root.path().join(format!("ostler.damaged-{}", stamp()));
        fs::create_dir(&dir).unwrap();
        let last = last_set_aside(root.path()).unwrap();
        assert!(last.dir == dir && last.age() < Duration::from_secs(60), "{last:?}");
    }

    #[test]
    fn the_age_of_data_that_was_set_aside_is_read_from_its_name() {
        let aside = SetAside { dir: PathBuf::new(), at: read_stamp("20010909T014640Z").unwrap() };
        assert!(aside.unix_seconds() == 1_000_000_000 && aside.age() > Duration::from_secs(86_400));
    }

    #[test]
    fn the_marker_stays_until_it_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        mark(dir.path(), false, "a bit flipped").unwrap();
        assert!(find(dir.path()).unwrap().is_some());
        clear(dir.path()).unwrap();
        assert!(find(dir.path()).unwrap().is_none());
    }

    #[test]
    fn the_secret_is_copied_to_the_new_data() {
        let log = ostler_platform::testing::Log::start();
        let [from, to] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        keep_secret(from.path(), to.path());
        assert!(!to.path().join(SECRET_FILE).exists());
        fs::write(from.path().join(SECRET_FILE), "secret").unwrap();
        keep_secret(from.path(), to.path());
        assert_eq!(fs::read(to.path().join(SECRET_FILE)).unwrap(), b"secret");
        assert_eq!(log.text(), "");
        // A file is no directory.
        keep_secret(from.path(), &to.path().join(SECRET_FILE));
        assert_eq!(log.count("cannot copy the quorum secret"), 1);
    }

    #[test]
    fn data_is_lost_after_an_interrupted_import_but_not_for_a_disk_that_is_not_mounted() {
        let config = ostler_config::standalone_default(&Default::default()).unwrap().config.data;
        assert!(
            fault(&RecoveryError::Unfinished("/d".into()), &config)
                .unwrap()
                .contains("into /d was interrupted")
        );
        assert_eq!(fault(&RecoveryError::Missing("/d".into()), &config), None);
    }
}
