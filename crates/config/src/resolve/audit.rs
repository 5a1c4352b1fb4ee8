//! Resolves `audit.enable` and the `ostler.audit.*` settings, which replace ZooKeeper's logback configuration.

use std::num::{NonZeroU32, NonZeroU64};
use std::path::{Path, PathBuf};

use crate::model::{AUDIT_FILE_LEAST, AuditConfig, AuditFormat};
use crate::reader::Reader;

/// Default file name in `dataDir`, as in ZooKeeper's `logback.xml`.
const DEFAULT_FILE: &str = "zookeeper_audit.log";

/// Returns `None` if the audit log is disabled.
pub(crate) fn resolve(reader: &mut Reader, data_dir: Option<&Path>) -> Option<AuditConfig> {
    let is_enabled = reader.system_switch("audit.enable");
    let names = ["ostler.audit.file", "ostler.audit.fileBytes", "ostler.audit.files", "ostler.audit.format"];
    let [file_name, bytes_name, files_name, format_name] = names;
    let file = reader.text(file_name).filter(|file| !file.is_empty()).map(PathBuf::from);
    let file_bytes = reader.number(bytes_name, AUDIT_FILE_LEAST as i64..=i64::MAX);
    let files = reader.number(files_name, 1..=10_000);
    let format = reader.text(format_name).unwrap_or_else(|| AuditFormat::Text.name().to_owned());
    let known = [AuditFormat::Text, AuditFormat::Json].into_iter().find(|known| known.name() == format);
    if known.is_none() {
        reader.invalid(format_name, &format, "text or json");
    }
    if !is_enabled {
        for name in names {
            if reader.text(name).is_some() {
                reader.note(name, format!("{name} has no effect without audit.enable=true"));
            }
        }
        return None;
    }
    Some(AuditConfig {
        file: file.or_else(|| Some(data_dir?.join(DEFAULT_FILE)))?,
        file_bytes: NonZeroU64::new(file_bytes.unsigned_abs())?,
        files: u32::try_from(files).ok().and_then(NonZeroU32::new)?,
        format: known?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigError, Loaded, Overrides, parse};

    fn read(lines: &str) -> Result<Loaded, ConfigError> {
        parse("zoo.cfg", format!("dataDir=/d\nclientPort=1\n{lines}").as_bytes(), &Overrides::default())
    }

    #[test]
    fn one_line_is_enough_for_an_audit_log_of_limited_size() {
        let audit =
            read("audit.enable=TRUE\naudit.impl.class=org.apache.zookeeper.audit.Slf4jAuditLogger").unwrap();
        assert_eq!(audit.notes, []);
        let expected = AuditConfig {
            file: "/d/zookeeper_audit.log".into(),
            file_bytes: NonZeroU64::new(10 << 20).unwrap(),
            files: NonZeroU32::new(10).unwrap(),
            format: AuditFormat::Text,
        };
        assert_eq!(audit.config.audit, Some(expected));
        assert_eq!(read("audit.enable=false").unwrap().config.audit, None);
    }

    #[test]
    fn invalid_settings_are_refused_or_noted() {
        for (line, expected) in [
            ("ostler.audit.format=xml", "expected text or json"),
            ("ostler.audit.files=0", "from 1 to 10000"),
            ("ostler.audit.fileBytes=1000", "from 1048576 to"),
        ] {
            let error = read(&format!("audit.enable=true\n{line}")).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let notes = read("ostler.audit.files=3").unwrap().notes;
        assert!(notes[0].to_string().ends_with("ostler.audit.files has no effect without audit.enable=true"));
    }
}
