//! The file that keeps the `server.N` lines with which a server has served (decision 28).

use std::path::PathBuf;

use ostler_engine::address_book::AcceptedLines;
use ostler_storage::SUBDIRECTORY;
use ostler_types::LogIndex;

use crate::server_lines::{format_lines, parse_line};
use crate::{DataError, DataPaths, files};

/// It is in the snapshot directory, so that it leaves with the data.
pub(crate) const ACCEPTED_LINES_FILE: &str = "accepted-lines";
/// Prefix of the last line, which has the log index of the last relocation.
const SINCE_PREFIX: &str = "since=";

impl DataPaths {
    /// Returns `None` if the file is missing or damaged. The server then dials only its lines until it has confirmed the others.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn accepted_lines(&self) -> Result<Option<AcceptedLines>, DataError> {
        let text = files::read(&*self.disk, &self.accepted_lines_file())?.unwrap_or_default();
        let since = text.lines().last().and_then(|line| line.strip_prefix(SINCE_PREFIX)?.parse().ok());
        let lines = text.lines().filter_map(|line| parse_line(line, "server.")).collect();
        Ok(since.map(|since| AcceptedLines { lines, since: LogIndex(since) }))
    }

    pub(crate) fn store_accepted_lines(&self, accepted: &AcceptedLines) -> Result<(), DataError> {
        let text = format!("{}{SINCE_PREFIX}{}\n", format_lines(&accepted.lines), accepted.since.0);
        Ok(files::write(&*self.disk, &self.accepted_lines_file(), &text)?)
    }

    fn accepted_lines_file(&self) -> PathBuf {
        self.data_dir.join(SUBDIRECTORY).join(ACCEPTED_LINES_FILE)
    }
}
