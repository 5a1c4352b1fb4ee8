//! The files in `dataDir` that tell a server, across restarts, whether its `server.N` lines were edited, and whether it has ever been
//! a member (decision 23).

use ostler_tree::ServerLines;
use ostler_types::ServerId;
use ostler_types::member::ServerSpec;

use crate::{DataError, DataPaths, files};

/// The lines with which the membership last agreed, or else those of the first start.
pub const SERVER_LINES_FILE: &str = "ostler-server-lines";
/// Marks a server that has joined an ensemble without being a member.
const PROSPECTIVE_FILE: &str = "ostler-prospective";

impl DataPaths {
    /// Returns the recorded lines, or `None` if there is no record.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn recorded_lines(&self) -> Result<Option<ServerLines>, DataError> {
        let text = files::read(&*self.disk, &self.data_dir.join(SERVER_LINES_FILE))?;
        Ok(text.map(|text| text.lines().filter_map(|line| parse_line(line, "server.")).collect()))
    }

    /// # Errors
    /// Fails on an I/O error.
    pub fn record_lines(&self, lines: &ServerLines) -> Result<(), DataError> {
        let text: String = lines.iter().map(|(server, spec)| format!("server.{server}={spec}\n")).collect();
        Ok(files::write(&*self.disk, &self.data_dir.join(SERVER_LINES_FILE), &text)?)
    }

    /// # Errors
    /// Fails on an I/O error.
    pub fn is_prospective(&self) -> Result<bool, DataError> {
        self.has_marker(PROSPECTIVE_FILE)
    }

    /// # Errors
    /// Fails on an I/O error.
    pub fn set_prospective(&self, is_prospective: bool) -> Result<(), DataError> {
        self.set_marker(PROSPECTIVE_FILE, is_prospective)
    }
}

/// Parses `prefix`, an id, `=` and a server's addresses.
pub(crate) fn parse_line(line: &str, prefix: &str) -> Option<(ServerId, ServerSpec)> {
    let (server, spec) = line.strip_prefix(prefix)?.split_once('=')?;
    Some((server.parse().ok()?, ServerSpec::parse(spec)?))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ostler_storage::{LogOptions, SimDisk};

    use super::*;

    #[test]
    fn the_records_read_back() {
        let log = LogOptions { segment_bytes: 64 << 10, reserve_bytes: 0 };
        let paths = DataPaths {
            disk: Arc::new(SimDisk::new(1)),
            data_dir: "/d".into(),
            data_log_dir: "/d".into(),
            log,
        };
        paths.open().unwrap();
        assert_eq!((paths.recorded_lines().unwrap(), paths.is_prospective().unwrap()), (None, false));
        let line = |id: u8, text| (id.into(), ServerSpec::parse(text).unwrap());
        let lines = ServerLines::from([line(1, "a:1:2|[::1]:3:4;5"), line(2, "b:1:2:observer")]);
        paths.record_lines(&lines).unwrap();
        assert_eq!(paths.recorded_lines().unwrap(), Some(lines));
        for is_prospective in [true, false] {
            paths.set_prospective(is_prospective).unwrap();
            assert_eq!(paths.is_prospective().unwrap(), is_prospective);
        }
    }
}
