//! The files in `dataDir` that tell a server, across restarts, whether its `server.N` lines were edited, and whether it has ever been
//! a member (decision 23).

use ostler_tree::ServerLines;
use ostler_types::ServerId;
use ostler_types::member::ServerSpec;

use crate::{DataError, DataPaths, files};

/// The lines with which the membership last agreed, or else those of the first start.
pub const SERVER_LINES_FILE: &str = "ostler-server-lines";
/// Line of that file that marks an edit which the membership has not followed yet. Release 0.4 ignores it.
const EDITED_LINE: &str = "# edited";
/// Line of that file that marks the lines with which a new disk has joined, until the membership has the same servers.
const JOINED_LINE: &str = "# joined";
/// Marks a server that has joined an ensemble without being a member.
const PROSPECTIVE_FILE: &str = "ostler-prospective";

impl DataPaths {
    /// Returns the recorded lines, or `None` if there is no record.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn recorded_lines(&self) -> Result<Option<ServerLines>, DataError> {
        Ok(self.read_record()?.map(|(lines, _)| lines))
    }

    /// Notes the lines with which the server starts. Returns the recorded ones if an edit has to be followed. That includes an edit
    /// that was undone, because the membership may have followed it while this server was down.
    pub(crate) fn begin_lines(
        &self,
        lines: &ServerLines,
        follows_edits: bool,
    ) -> Result<Option<ServerLines>, DataError> {
        match self.read_record()? {
            Some((recorded, false)) if recorded == *lines => Ok(None),
            Some((recorded, is_marked)) if follows_edits => {
                if !is_marked {
                    self.write_record(&recorded, &format!("{EDITED_LINE}\n"))?;
                }
                Ok(Some(recorded))
            }
            _ => self.record_lines(lines).map(|()| None),
        }
    }

    /// Returns whether the lines are those of a new disk, which cannot tell if they were edited. Call before
    /// [`begin_lines`](Self::begin_lines).
    pub(crate) fn begin_joined(&self, lines: &ServerLines, is_empty: bool) -> Result<bool, DataError> {
        match files::read(&*self.disk, &self.data_dir.join(SERVER_LINES_FILE))? {
            None if is_empty => self.write_record(lines, &format!("{JOINED_LINE}\n")).map(|()| true),
            text => Ok(text.is_some_and(|text| text.lines().any(|line| line == JOINED_LINE))),
        }
    }

    pub(crate) fn record_lines(&self, lines: &ServerLines) -> Result<(), DataError> {
        self.write_record(lines, "")
    }

    /// Returns the recorded lines, and whether they are marked as edited.
    fn read_record(&self) -> Result<Option<(ServerLines, bool)>, DataError> {
        let text = files::read(&*self.disk, &self.data_dir.join(SERVER_LINES_FILE))?;
        Ok(text.map(|text| {
            let lines = text.lines().filter_map(|line| parse_line(line, "server.")).collect();
            (lines, text.lines().any(|line| line == EDITED_LINE))
        }))
    }

    fn write_record(&self, lines: &ServerLines, end: &str) -> Result<(), DataError> {
        Ok(files::write(&*self.disk, &self.data_dir.join(SERVER_LINES_FILE), &(format_lines(lines) + end))?)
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

/// Formats lines for a message.
pub fn list_lines(lines: &ServerLines) -> String {
    let line = |(server, spec): (_, &ServerSpec)| format!("server.{server}={spec}");
    Vec::from_iter(lines.iter().map(line)).join(" ")
}

fn format_lines(lines: &ServerLines) -> String {
    lines.iter().map(|(server, spec)| format!("server.{server}={spec}\n")).collect()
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
        assert_eq!((paths.read_record().unwrap(), paths.is_prospective().unwrap()), (None, false));
        let line = |id: u8, text| (id.into(), ServerSpec::parse(text).unwrap());
        let lines = ServerLines::from([line(1, "a:1:2|[::1]:3:4;5"), line(2, "b:1:2:observer")]);
        paths.record_lines(&lines).unwrap();
        assert_eq!(paths.read_record().unwrap(), Some((lines.clone(), false)));
        let edited = ServerLines::from([line(1, "a:1:2")]);
        let is_edit = |lines, follows_edits| paths.begin_lines(lines, follows_edits).unwrap().is_some();
        assert_eq!([is_edit(&lines, true), is_edit(&edited, true)], [false, true]);
        assert!(is_edit(&lines, true), "the membership may have followed the edit");
        assert_eq!([is_edit(&lines, false), is_edit(&lines, true)], [false, false]);
        for is_prospective in [true, false] {
            paths.set_prospective(is_prospective).unwrap();
            assert_eq!(paths.is_prospective().unwrap(), is_prospective);
        }
    }
}
