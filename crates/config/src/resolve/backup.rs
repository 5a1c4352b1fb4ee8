//! Resolves the `ostler.backup.*` settings.

use std::path::Path;
use std::time::Duration;

use ostler_backup::{StoreAddress, StoreSettings};

use crate::model::BackupConfig;
use crate::reader::Reader;

/// Returns `None` if backups are disabled.
pub(crate) fn resolve(reader: &mut Reader, data_dir: Option<&Path>) -> Option<BackupConfig> {
    let names =
        ["ostler.backup.to", "ostler.backup.interval", "ostler.backup.keep", "ostler.backup.logSeconds"];
    let [to_name, interval_name, keep_name, log_name] = names;
    let (interval, keep) = (reader.hours(interval_name), reader.hours(keep_name));
    let log_interval = Duration::from_secs(reader.number(log_name, 1..=3_600).unsigned_abs());
    let Some(address) = reader.text(to_name).filter(|address| !address.is_empty()) else {
        for &name in &names[1..] {
            if reader.text(name).is_some() {
                reader.note(name, format!("{name} has no effect without {to_name}"));
            }
        }
        return None;
    };
    if interval < Duration::from_secs(1) {
        let value = reader.text(interval_name).unwrap_or_default();
        reader.invalid(interval_name, &value, "a time of at least a second");
    }
    let to = match address.parse::<StoreAddress>() {
        Ok(to) => to,
        Err(expected) => {
            reader.invalid(to_name, &address, expected);
            return None;
        }
    };
    let settings = match &to {
        StoreAddress::Directory(path) => {
            if data_dir.is_some_and(|data_dir| path.starts_with(data_dir)) {
                let text =
                    format!("{to_name} is inside dataDir: if the data is lost, the backups are lost too");
                reader.note(to_name, text);
            }
            StoreSettings::default()
        }
        StoreAddress::S3 { .. } => {
            let settings = StoreSettings::from_env();
            // Not an error: all servers share these variables, so none of them would start.
            if let Err(problem) = settings.check() {
                reader.note(to_name, format!("backups will fail: {problem}"));
            }
            settings
        }
    };
    Some(BackupConfig { to, settings, interval, keep, log_interval })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigError, Loaded, Overrides, parse};

    fn read(lines: &str) -> Result<Loaded, ConfigError> {
        parse("zoo.cfg", format!("dataDir=/d\nclientPort=1\n{lines}").as_bytes(), &Overrides::default())
    }

    #[test]
    fn one_line_is_enough_for_backups_of_a_week() {
        let loaded = read("ostler.backup.to=/var/backups/ostler").unwrap();
        let backup = loaded.config.backup.unwrap();
        assert_eq!((backup.to.to_string(), loaded.notes.len()), ("/var/backups/ostler".to_owned(), 0));
        let hours = |duration: Duration| duration.as_secs() / 3_600;
        assert_eq!((hours(backup.interval), hours(backup.keep), backup.log_interval.as_secs()), (6, 168, 10));
        assert_eq!(read("").unwrap().config.backup, None);
    }

    #[test]
    fn invalid_settings_are_refused_or_noted() {
        for (line, expected) in [
            ("ostler.backup.to=gs://bucket", "expected a directory, or s3://BUCKET/PREFIX"),
            ("ostler.backup.to=/b\nostler.backup.interval=0", "at least a second"),
            ("ostler.backup.to=/b\nostler.backup.logSeconds=0", "from 1 to 3600"),
        ] {
            let error = read(line).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let note = |lines| read(lines).unwrap().notes[0].to_string();
        assert!(note("ostler.backup.keep=7d").ends_with("has no effect without ostler.backup.to"));
        assert!(note("ostler.backup.to=/d/backups").contains("inside dataDir"));
    }
}
