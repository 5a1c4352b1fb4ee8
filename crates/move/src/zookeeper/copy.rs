//! The in-memory copy of the local ZooKeeper server's data.

use std::collections::VecDeque;
use std::path::Path;

use ostler_datadir::offline::new_data::sync;
use ostler_datadir::offline::zookeeper::{LiveImport, Tell};
use ostler_types::Zxid;
use ostler_zkfiles::{Change, LiveRecord, Transaction};

use super::log_cursor::LogCursor;
use crate::error::{Error, Result, bail};
use crate::layout::{Layout, read_file};

pub const CONFIG_PATH: &str = "/zookeeper/config";
/// Under load, hosts compare their copies at zxids that are multiples of this.
const CHECKPOINT_INTERVAL: i64 = 256;
/// Enough for a second at ZooKeeper's highest write rate.
const CHECKPOINTS: usize = 256;
/// Number of the newest log files that ZooKeeper may have left unsynced.
const UNSYNCED_LOGS: usize = 3;

pub struct Copy {
    pub import: LiveImport,
    /// ZooKeeper's epoch before the first file was read; 0 for a standalone server.
    pub epoch: i64,
    pub recent: RecentRecords,
    /// Zxids with their replica digests, oldest first.
    checkpoints: VecDeque<(i64, u64)>,
    layout: Layout,
    /// The current log file and its first zxid.
    cursor: Option<(Zxid, LogCursor)>,
    /// Set once the existing log has been read.
    is_live: bool,
}

/// The newest log records, for hosts whose logs end earlier. They fit into one response.
#[derive(Default)]
pub struct RecentRecords {
    records: VecDeque<(Zxid, Box<[u8]>)>,
    bytes: usize,
    /// No record after this zxid is missing.
    complete_after: Zxid,
}

impl Copy {
    /// Reads the newest snapshot and the log after it.
    pub fn load(layout: &Layout, progress: Tell<'_>) -> Result<Copy> {
        // ZooKeeper writes this file after it has truncated its log for the new leader.
        let epoch = read_epoch(layout, "currentEpoch")?;
        let import = LiveImport::open(&layout.data_dir, &layout.log_dir, progress)?;
        let recent = RecentRecords { complete_after: import.last_zxid(), ..Default::default() };
        let (checkpoints, cursor) = Default::default();
        let mut copy =
            Copy { import, epoch, recent, checkpoints, layout: layout.clone(), cursor, is_live: false };
        progress(format_args!("reading the log in {}", layout.logs().display()));
        copy.read_to_end()?;
        Ok(Copy { is_live: true, ..copy })
    }

    /// The highest zxid that a client of this copy's transactions can have seen.
    pub fn zxid(&self) -> Zxid {
        self.import.last_zxid().max(Zxid(self.epoch << 32))
    }

    /// Returns recent zxids with their replica digests, ending with the current one.
    pub fn checkpoints(&self) -> Vec<(i64, u64)> {
        self.checkpoints.iter().copied().chain([self.checkpoint()]).collect()
    }

    pub fn accepted_epoch(&self) -> Result<i64> {
        read_epoch(&self.layout, "acceptedEpoch")
    }

    /// Applies the new records of the current log file. Returns whether there were any.
    pub fn poll(&mut self) -> Result<bool> {
        let Some((first, mut cursor)) = self.cursor.take() else { return Ok(false) };
        let path = cursor.path.clone();
        let read = cursor.read(|transaction, bytes| self.apply(transaction, bytes, &path));
        self.cursor = Some((first, cursor));
        read
    }

    /// Applies everything that was logged before this call, and checks that no corruption hides later records.
    pub fn read_to_end(&mut self) -> Result<()> {
        // List first: a file is complete once its successor exists.
        let logs = LiveImport::logs(&self.layout.log_dir)?;
        self.finish_file()?;
        let firsts: Vec<Zxid> = logs.iter().map(|&(first, _)| first).collect();
        let skipped = logs.len() - ostler_zkfiles::logs_after(&firsts, self.import.last_zxid()).len();
        for (first, path) in logs.into_iter().skip(skipped) {
            if self.cursor.as_ref().is_none_or(|&(current, _)| first > current) {
                self.cursor = Some((first, LogCursor::new(path)));
                self.finish_file()?;
            }
        }
        Ok(())
    }

    /// Applies records from another host's log.
    pub fn extend(&mut self, mut records: &[u8]) -> Result<()> {
        while !records.is_empty() {
            let LiveRecord::Complete(transaction, length) = LiveRecord::parse(records) else {
                bail!("the transactions received from another server are corrupt");
            };
            self.apply(transaction, &records[..length], Path::new("the log of another server"))?;
            records = &records[length..];
        }
        Ok(())
    }

    /// Makes the records that were read durable, so that the copy can be rebuilt after a power failure.
    pub fn sync_log(&self) -> Result<()> {
        for (_, path) in LiveImport::logs(&self.layout.log_dir)?.iter().rev().take(UNSYNCED_LOGS) {
            sync(path)?;
        }
        Ok(())
    }

    fn finish_file(&mut self) -> Result<()> {
        self.poll()?;
        match self.cursor.as_ref().map(|(_, cursor)| cursor.check_end()) {
            Some(Err(error)) if !self.poll()? => Err(error),
            _ => Ok(()),
        }
    }

    fn apply(&mut self, transaction: Transaction<'_>, bytes: &[u8], file: &Path) -> Result<()> {
        let is_reconfig =
            |change: &Change<'_>| matches!(change, Change::SetData { path, .. } if path == CONFIG_PATH);
        if self.is_live && transaction.changes.iter().any(is_reconfig) {
            bail!(
                "a reconfig changed ZooKeeper's members; restart Ostler on every host and repeat the command"
            );
        }
        let zxid = transaction.zxid;
        self.recent.push(zxid, bytes);
        if self.import.apply(transaction, file)? && zxid.0 % CHECKPOINT_INTERVAL == 0 {
            if self.checkpoints.len() == CHECKPOINTS {
                self.checkpoints.pop_front();
            }
            self.checkpoints.push_back(self.checkpoint());
        }
        Ok(())
    }

    fn checkpoint(&self) -> (i64, u64) {
        (self.zxid().0, self.import.importer().replica_digest())
    }
}

impl RecentRecords {
    pub fn after(&self, zxid: Zxid) -> Vec<u8> {
        self.records_after(zxid).collect::<Vec<_>>().concat()
    }

    /// The size of the records after `zxid`; `None` if some are no longer here.
    pub fn bytes_after(&self, zxid: Zxid) -> Option<usize> {
        (zxid >= self.complete_after).then(|| self.records_after(zxid).map(<[u8]>::len).sum())
    }

    fn records_after(&self, zxid: Zxid) -> impl Iterator<Item = &[u8]> {
        let later = self.records.iter().rev().take_while(|&&(known, _)| known > zxid).count();
        self.records.range(self.records.len() - later..).map(|(_, bytes)| &bytes[..])
    }

    fn push(&mut self, zxid: Zxid, bytes: &[u8]) {
        self.records.push_back((zxid, bytes.into()));
        self.bytes += bytes.len();
        self.complete_after = self.complete_after.min(zxid);
        while let Some((dropped, oldest)) =
            self.records.pop_front_if(|_| self.bytes > ostler_peers::MAX_ANSWER_BYTES)
        {
            (self.bytes, self.complete_after) = (self.bytes - oldest.len(), dropped);
        }
    }
}

/// Reads one of ZooKeeper's epoch files. A standalone server has none.
fn read_epoch(layout: &Layout, name: &str) -> Result<i64> {
    let path = layout.snapshots().join(name);
    let Some(bytes) = read_file(&path)? else { return Ok(0) };
    let epoch = String::from_utf8_lossy(&bytes).trim().parse::<i32>();
    epoch.map(i64::from).map_err(|error| Error(format!("{} is corrupt: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_is_further_behind_than_the_records_reach_is_told() {
        let mut recent = RecentRecords { complete_after: Zxid(10), ..Default::default() };
        assert_eq!([9, 10].map(|zxid| recent.bytes_after(Zxid(zxid))), [None, Some(0)]);
        (11..=30).for_each(|zxid| recent.push(Zxid(zxid), &vec![0; 1 << 20]));
        assert_eq!(
            [13, 14, 29].map(|zxid| recent.bytes_after(Zxid(zxid))),
            [None, Some(16 << 20), Some(1 << 20)]
        );
        assert_eq!(recent.after(Zxid(28)).len(), 2 << 20);
    }
}
