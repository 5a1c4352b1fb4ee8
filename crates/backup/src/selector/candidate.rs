//! Decides whether one folder holds a server's own history.
//!
//! An entry with data has its leader's time in milliseconds, and every start of a server logs a random number. Two logs that agree
//! on such an entry are therefore taken to agree on all earlier ones. The empty first entry of a term proves nothing.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ostler_storage::Entry;

use super::{Authority, OwnEntry, OwnLog, SelectorConfig, ServerView};
use crate::{Heartbeat, PlaceError, SavedLog, Store, StoreError};

/// Number of newest log files that each poll lists. A copy that writes at the same moment adds its file among them.
const RECENT_FILES: usize = 32;
/// A leader that lacks archived entries for this long has not merely been deposed: it steps down sooner without a quorum.
const LEADER_WAIT: Duration = Duration::from_secs(15);
/// Maximum wait for the renewal of a heartbeat, however long the interval is.
const MAX_HEARTBEAT_WAIT: Duration = Duration::from_secs(60);
/// Heartbeats with this server's node id that show a copy. The first may be a late upload of its previous process.
const RENEWALS_OF_A_COPY: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The folder has, or may have, another history.
    Foreign,
    /// The folder has entries that this server cannot compare yet.
    Unverified,
    /// The files match, but their writer may still be running without this server's latest entries.
    Occupied,
    Own,
}

/// A server's knowledge of one folder.
pub(super) struct Candidate {
    pub(super) folder: u64,
    pub(super) verdict: Verdict,
    /// The highest index in the folder.
    pub(super) end: u64,
    /// The files up to this index have been compared.
    pub(super) verified: u64,
    /// The compared file with the highest index, and its hash.
    pub(super) tail: Option<(SavedLog, u64)>,
    /// The hash of the last upload, which may have arrived although it failed.
    pub(super) attempted: Option<u64>,
    /// Whether this server's cluster is known to write to the folder.
    pub(super) is_adopted: bool,
    pub(super) heartbeat: Option<Heartbeat>,
    /// Time at which `heartbeat` was first seen.
    pub(super) heartbeat_at: Instant,
    /// Whether the history up to `verified` is shown to be this server's.
    is_proven: bool,
    /// Set for good by a contradiction, or by the heartbeats of a copy.
    is_foreign: bool,
    /// The compared files that sort after `floor`.
    recent: BTreeSet<SavedLog>,
    floor: String,
    /// Whether this process has written `tail` since the last poll.
    is_tail_new: bool,
    /// Time of the first poll and the last entry applied by then, which is later than the server's start.
    first_poll: (Instant, u64),
    has_polled: bool,
    /// Whether a renewed heartbeat has had that entry.
    has_seen_peer: bool,
    renewals_by_copy: u32,
    /// An index that cannot be verified, and the time since when.
    blocked: Option<(u64, Instant)>,
}

enum Comparison {
    Equal { has_data: bool },
    Different,
    Purged,
    Later,
}

impl Candidate {
    pub(super) fn new(folder: u64, view: &ServerView) -> Candidate {
        Candidate {
            folder,
            verdict: Verdict::Unverified,
            end: 0,
            verified: 0,
            tail: None,
            attempted: None,
            is_adopted: false,
            heartbeat: None,
            heartbeat_at: view.now,
            is_proven: true,
            is_foreign: false,
            recent: BTreeSet::new(),
            floor: String::new(),
            is_tail_new: false,
            first_poll: (view.now, view.applied),
            has_polled: false,
            has_seen_peer: false,
            renewals_by_copy: 0,
            blocked: None,
        }
    }

    /// Updates the verdict. `known_hash` is that of a file that this server has verified before.
    pub(super) fn poll(
        &mut self,
        (store, log): (&Store, &mut dyn OwnLog),
        (config, view): (&SelectorConfig, &ServerView),
        known_hash: Option<u64>,
    ) -> Result<(), StoreError> {
        if !self.is_foreign {
            let files = self.list(store, view)?;
            self.read_heartbeat(store, config, view)?;
            self.verify(store, log, files, known_hash)?;
            self.has_polled = true;
        }
        self.verdict = self.judge(log.last(), config, view);
        Ok(())
    }

    /// Whether everything up to `verified` is this server's history, in a folder that its cluster writes to.
    pub(super) fn is_current(&self) -> bool {
        self.is_adopted && self.is_proven && self.verdict != Verdict::Foreign
    }

    /// Records a file that this server has written.
    pub(super) fn written(&mut self, file: SavedLog, hash: u64) {
        self.recent.insert(file);
        (self.tail, self.is_tail_new, self.is_adopted) = (Some((file, hash)), true, true);
        (self.verified, self.end) = (file.last, file.last);
    }

    /// Restarts the timeouts, because the other servers may have been unable to write.
    pub(super) fn interrupt(&mut self) {
        self.blocked = None;
    }

    /// Updates `end`, and returns the files that are not compared yet, by their last entry.
    fn list(&mut self, store: &Store, view: &ServerView) -> Result<Vec<SavedLog>, StoreError> {
        let mut files = store.log_after(self.folder, &self.floor)?;
        let listed_end = files.iter().map(|file| file.last).max().unwrap_or(0);
        if self.tail.is_some_and(|(tail, _)| listed_end < tail.last) {
            // The folder was emptied, or its share is no longer mounted.
            *self = Candidate::new(self.folder, view);
            return self.list(store, view);
        }
        self.end = listed_end.max(self.verified);
        if !self.has_polled || self.tail.is_none() {
            let snapshots = store.snapshots(self.folder)?;
            self.end = snapshots.iter().map(|snapshot| snapshot.index).fold(self.end, u64::max);
        }
        let older = files.len().saturating_sub(RECENT_FILES);
        if let Some(file) = files.drain(..older).next_back() {
            self.floor = file.name();
        }
        self.recent.retain(|file| files.contains(file));
        // Some S3-compatible services let a second writer replace a file.
        if let Some((tail, hash)) =
            self.tail.filter(|(tail, _)| self.is_tail_new && self.recent.contains(tail))
            && !matches!(store.log_hash(&tail), Ok(found) if found == hash)
        {
            self.recent.remove(&tail);
        }
        self.is_tail_new = false;
        files.retain(|file| !self.recent.contains(file));
        files.sort_by_key(|file| file.last);
        Ok(files)
    }

    fn read_heartbeat(
        &mut self,
        store: &Store,
        config: &SelectorConfig,
        view: &ServerView,
    ) -> Result<(), StoreError> {
        let found = store.heartbeat(self.folder)?;
        if found != self.heartbeat {
            if let Some(renewed) = found.as_ref().filter(|_| self.has_polled) {
                self.has_seen_peer |=
                    renewed.index >= self.first_poll.1 && renewed.node_id != config.identity.node_id;
                self.renewals_by_copy +=
                    u32::from(!self.is_adopted && renewed.node_id == config.identity.node_id);
            }
            (self.heartbeat, self.heartbeat_at) = (found, view.now);
        }
        Ok(())
    }

    fn verify(
        &mut self,
        store: &Store,
        log: &mut dyn OwnLog,
        files: Vec<SavedLog>,
        known_hash: Option<u64>,
    ) -> Result<(), StoreError> {
        let mut listed = Vec::from_iter(self.recent.iter().chain(&files).copied());
        listed.sort_unstable();
        for file in files {
            let (entries, hash) = match store.read_log_with_hash(&file) {
                Ok(read) => read,
                // A longer file has replaced it, which the next poll lists.
                Err(StoreError::Place(PlaceError::Missing(_))) => return Ok(()),
                // A corrupt file proves nothing.
                Err(StoreError::Log { .. }) => (Vec::new(), 0),
                Err(error) => return Err(error),
            };
            // Going back in the log is slow, and the new entries of another history differ too.
            let first = if file.last > self.verified { self.verified + 1 } else { file.first };
            let is_known = [known_hash, self.attempted].contains(&Some(hash));
            let is_proven = match compare(&entries, first, log)? {
                Comparison::Equal { has_data } => self.is_proven || has_data || is_known,
                Comparison::Later => return Ok(()),
                // Without the log, simultaneous writes still show in the files that overlap.
                Comparison::Purged if store.first_contradiction(&listed, &file, &entries)?.is_none() => {
                    is_known
                }
                Comparison::Purged | Comparison::Different => {
                    self.is_foreign = true;
                    return Ok(());
                }
            };
            self.recent.insert(file);
            if self.tail.is_none_or(|(tail, _)| file.last >= tail.last) {
                (self.tail, self.is_proven) = (Some((file, hash)), is_proven);
                self.verified = self.verified.max(file.last);
            }
        }
        // Releases before 0.8.0 upload a snapshot without the entry at its index.
        if log.last() >= self.end {
            self.verified = self.end;
        }
        Ok(())
    }

    fn judge(&mut self, last: u64, config: &SelectorConfig, view: &ServerView) -> Verdict {
        let (first_poll_at, first_applied) = self.first_poll;
        self.is_adopted |= self.is_proven && (self.verified >= first_applied || self.has_seen_peer);
        self.is_foreign |= !self.is_adopted && self.renewals_by_copy >= RENEWALS_OF_A_COPY;
        let or_foreign = |is_foreign, verdict| if is_foreign { Verdict::Foreign } else { verdict };
        let blocked = self.blocked.take();
        if self.is_foreign {
            Verdict::Foreign
        } else if self.verified < self.end {
            // A follower may lag for any time, so it leaves the decision to its leader.
            if last >= self.end || view.authority == Authority::Follower {
                return Verdict::Unverified;
            }
            let lacking = blocked.filter(|&(index, _)| last < index);
            let (_, since) = *self.blocked.insert(lacking.unwrap_or((self.end, view.now)));
            let is_certain = view.authority == Authority::OnlyVoter || view.now - since >= LEADER_WAIT;
            or_foreign(is_certain, Verdict::Unverified)
        } else if !self.is_proven {
            // A peer that knows the folder waits once for the others before it continues after a gap.
            let unchanged = blocked.filter(|&(index, _)| index == self.end && view.applied > self.end);
            let (_, since) = *self.blocked.insert(unchanged.unwrap_or((self.end, view.now)));
            let is_hopeless = view.authority == Authority::OnlyVoter && view.is_writer
                || view.now - since >= 2 * config.peer_wait;
            or_foreign(is_hopeless, Verdict::Unverified)
        } else if self.is_adopted || self.has_expired(config, view) {
            Verdict::Own
        } else {
            or_foreign(view.now - first_poll_at >= config.peer_wait, Verdict::Occupied)
        }
    }

    /// Whether the last writer has stopped. A wrong clock can end the wait early, which leaves only the comparison of entries.
    fn has_expired(&self, config: &SelectorConfig, view: &ServerView) -> bool {
        let Some(heartbeat) = &self.heartbeat else { return true };
        let valid = Duration::from_millis(heartbeat.expires_ms.saturating_sub(heartbeat.time_ms));
        // If a disk starts in two places at once, the one that has not moved gets the folder.
        let has_moved = heartbeat.node_id == config.identity.node_id && heartbeat.writer != config.writer;
        let wait = valid.min(MAX_HEARTBEAT_WAIT) * if has_moved { 2 } else { 1 };
        let age = Duration::from_millis(view.wall_ms.saturating_sub(heartbeat.time_ms));
        age.max(view.now - self.heartbeat_at) >= wait
    }
}

/// Compares the entries from index `first` on with the server's log.
fn compare(entries: &[Entry], first: u64, log: &mut dyn OwnLog) -> Result<Comparison, StoreError> {
    let mut rest = &entries[entries.partition_point(|entry| entry.index < first)..];
    let mut has_data = false;
    while let [entry, later @ ..] = rest {
        rest = later;
        match log.entry(entry.index)? {
            OwnEntry::Committed(own) if own == *entry => has_data |= !own.data.is_empty(),
            OwnEntry::Committed(_) => return Ok(Comparison::Different),
            OwnEntry::Later => return Ok(Comparison::Later),
            // The log may begin within the file.
            OwnEntry::Purged => match rest.iter().rposition(|entry| !entry.data.is_empty()) {
                Some(at) => rest = &rest[at..],
                None => return Ok(Comparison::Purged),
            },
        }
    }
    Ok(Comparison::Equal { has_data })
}
