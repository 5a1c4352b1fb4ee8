//! Chooses the files from which a deleted subtree can be restored.

use std::path::PathBuf;

use ostler_types::Zxid;

use super::super::{Archive, PastError};
use super::runs::Run;
use super::{Search, Source};

/// The names of backup files have whole seconds.
const NAME_PRECISION_MS: i64 = 1_000;

/// The best way to restore a deleted znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restore {
    /// The backup store has the state after this transaction, the last before the deletion began.
    Backup(Zxid),
    /// It will have that state when the newest log entries are archived.
    BackupSoon(Zxid),
    /// The server's own snapshots and log have that state.
    DataDir(Zxid),
    /// Only an earlier state is left, in a snapshot that was begun at this time in Unix milliseconds.
    OlderSnapshot(PathBuf, i64),
    /// The deletion is older than the log, and this is the newest snapshot that has the znode.
    LastSeen(PathBuf, i64),
    Impossible,
}

impl Search<'_> {
    /// Returns the way to the state before `run`.
    pub(super) fn restore_before(&self, run: Run, source: Source) -> Result<Restore, PastError> {
        let zxid = Zxid(run.first - 1);
        let backup = self.archive.as_ref().and_then(|archive| archive.restore_of(zxid, run.first_ms));
        Ok(match backup {
            Some(Restore::Backup(_)) => Restore::Backup(zxid),
            Some(_) if source == Source::Backup => Restore::Backup(zxid),
            _ if self.files.start_for(zxid)?.is_some() => Restore::DataDir(zxid),
            Some(soon) => soon,
            None => self.older_snapshot(|_, snapshot| snapshot <= zxid)?,
        })
    }

    /// Returns the newest snapshot whose index and zxid qualify.
    pub(super) fn older_snapshot(&self, is_older: impl Fn(u64, Zxid) -> bool) -> Result<Restore, PastError> {
        let starts = self.files.starts()?;
        let mut older =
            starts.iter().filter(|start| start.zxid() > Zxid::ZERO && is_older(start.index(), start.zxid()));
        let newest = older.find_map(|start| start.info());
        Ok(newest.map_or(Restore::Impossible, |info| {
            Restore::OlderSnapshot(info.path.clone(), info.meta.created_ms as i64)
        }))
    }
}

impl Archive {
    /// Whether the store has or will have the state after `zxid`, which lasted until `until_ms`.
    fn restore_of(&self, zxid: Zxid, until_ms: i64) -> Option<Restore> {
        let begun = self.contents.snapshots.iter().rev().filter(|saved| saved.created_ms as i64 <= until_ms);
        let base = begun.into_iter().find(|saved| {
            saved.created_ms as i64 + NAME_PRECISION_MS <= until_ms
                || self
                    .open_snapshot(saved, &mut |_| {})
                    .is_ok_and(|(reader, _)| reader.info().meta.zxid <= zxid.0)
        })?;
        let reach = self.contents.reach(base.index);
        let mut files = self.contents.log.iter().filter(|file| file.last > base.index && file.last <= reach);
        if files.any(|file| file.read_ms as i64 >= until_ms) {
            return Some(Restore::Backup(zxid));
        }
        (reach >= self.contents.end()).then_some(Restore::BackupSoon(zxid))
    }
}
