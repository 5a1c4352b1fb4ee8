//! The operations that the protocol performs on its host.

use std::collections::BTreeSet;

use super::record::{HostId, Record, Restart, Seal, Seals};
use crate::error::Result;

/// The result of an operation that is called until it completes.
pub enum Progress<T> {
    Done(T),
    /// Describes the unmet condition, for the message after a timeout.
    Waiting(String),
}

/// A host's files and processes. Changes to files are durable on return. Any operation may be repeated after a failure
/// or a crash.
pub trait Host {
    /// Replaces the stored record. After a failure, either record may be stored.
    fn save(&mut self, record: &Record) -> Result<()>;
    /// Starts copying ZooKeeper's data unless that has begun. Fails if the copy has failed.
    fn follow(&mut self) -> Result<()>;
    /// Whether these hosts are a majority of the voters.
    fn is_quorum(&self, hosts: &BTreeSet<HostId>) -> bool;
    /// Checks the local preconditions of a round.
    fn check_ready(&mut self, record: &Record) -> Result<()>;
    /// Kills ZooKeeper, and keeps the guard from restarting it until [`release`](Self::release) or a crash.
    fn stop_zookeeper(&mut self) -> Result<Progress<()>>;
    fn write_fence(&mut self) -> Result<()>;
    fn remove_fence(&mut self) -> Result<()>;
    fn is_fenced(&self) -> bool;
    /// Takes the client ports, and copies the rest of ZooKeeper's log, or else all of its data.
    fn seal_zookeeper(&mut self, has_followed: bool) -> Result<Seal>;
    /// Stops Ostler's server and reads its log.
    fn seal_ostler(&mut self) -> Result<Seal>;
    /// Extends the copy to the end of the log of `source`. Returns the digest of the result.
    fn prepare_import(&mut self, source: HostId, seals: &Seals) -> Result<Progress<u64>>;
    /// Stores the state of `source` in ZooKeeper's format, without installing it. Returns its digest.
    fn prepare_export(&mut self, source: HostId, seals: &Seals) -> Result<Progress<u64>>;
    /// Creates Ostler's data directory for the prepared import.
    fn install_import(&mut self) -> Result<()>;
    /// Replaces ZooKeeper's files with the prepared export.
    fn install_export(&mut self, record: &Record) -> Result<()>;
    /// Sets ZooKeeper's files aside, so that it fetches the data from its leader.
    fn discard_zookeeper(&mut self, record: &Record) -> Result<()>;
    /// Stops Ostler's server, and sets its data aside.
    fn discard_ostler(&mut self) -> Result<()>;
    /// Observes ZooKeeper's start since the last [`release`](Self::release).
    fn watch_restart(&mut self) -> Restart;
    /// Frees the copy, the ports, the locks and an export that was not installed.
    fn release(&mut self);
    /// Starts Ostler's server unless it is running.
    fn serve(&mut self, is_trial: bool) -> Result<()>;
}
