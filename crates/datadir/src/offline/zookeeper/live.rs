//! An import whose transactions arrive one by one, from the log of a running ZooKeeper server.

use std::path::{Path, PathBuf};

use ostler_tree::Importer;
use ostler_types::Zxid;
use ostler_zkfiles::Transaction;

use super::files::{Files, refuse_misplaced};
use super::replay::{FIRST, Replay, follows};
use super::{MigrationError, Tell};

pub struct LiveImport(Replay);

impl LiveImport {
    /// Loads the newest intact snapshot in ZooKeeper's directories, if there is one.
    pub fn open(data_dir: &Path, log_dir: &Path, progress: Tell<'_>) -> Result<LiveImport, MigrationError> {
        refuse_misplaced(data_dir, log_dir)?;
        Ok(LiveImport(Replay::begin(&Files::list(data_dir, log_dir)?, false, &|_| true, progress)?.0))
    }

    /// Lists the log files by their first transactions, in ascending order.
    pub fn logs(log_dir: &Path) -> Result<Vec<(Zxid, PathBuf)>, MigrationError> {
        Ok(Files::list(log_dir, log_dir)?.logs)
    }

    /// Applies a transaction from `file`. Returns false if it was applied before, and fails if earlier ones are missing.
    pub fn apply(&mut self, transaction: Transaction<'_>, file: &Path) -> Result<bool, MigrationError> {
        let (last, next) = (self.last_zxid(), transaction.zxid);
        if next <= last {
            return Ok(false);
        }
        if last == Zxid::ZERO && self.0.replayed.snapshot.is_none() && !FIRST.contains(&next) {
            return Err(MigrationError::NoBeginning { first: next });
        }
        if !follows(last, next) {
            return Err(MigrationError::Gap { file: file.to_owned(), last, next });
        }
        self.0.apply(transaction);
        Ok(true)
    }

    pub fn last_zxid(&self) -> Zxid {
        self.0.replayed.last.zxid
    }

    /// Whether the tree has the digest that ZooKeeper logged with the last transaction, if it logged one.
    pub fn digest_matches(&self) -> Option<bool> {
        self.0.digest.map(|digest| self.importer().matches_digest(digest))
    }

    pub fn importer(&self) -> &Importer {
        &self.0.replayed.importer
    }

    pub fn into_importer(self) -> Importer {
        self.0.replayed.importer
    }
}
