//! Detects changes of small files by their content.

use std::path::PathBuf;
use std::time::Duration;

use ostler_tls::hash_files;

/// Changed files must stay the same for this long, so that a copy in progress is not reported as damage.
const SETTLE_TIME: Duration = Duration::from_millis(500);
/// Files that keep changing are taken as they are after this many waits.
const MAX_WAITS: usize = 4;

/// The default reports a change at the first call, without waiting.
#[derive(Debug, Default)]
pub struct FileWatch(Option<u64>);

impl FileWatch {
    /// Whether the files or their names differ from those of the previous call. Blocks while they are being written.
    pub fn has_changed(&mut self, files: &[PathBuf]) -> bool {
        let before = self.0;
        for _ in 0..MAX_WAITS {
            let hash = hash_files(files);
            if self.0.replace(hash).is_none_or(|previous| previous == hash) {
                break;
            }
            std::thread::sleep(SETTLE_TIME);
        }
        self.0 != before
    }
}
