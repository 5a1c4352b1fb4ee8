//! Writing a snapshot in slices.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};

use ostler_types::SessionId;
use ostler_types::threshold::scaled;

use super::records::{self, Footer};
use crate::acl::AclId;
use crate::session::Session;
use crate::state::State;
use crate::znodes::{Znode, ZnodeId};

/// A slice ends early once it has written this many bytes: half a millisecond of copying.
const SLICE_BYTES: usize = 1 << 20;

/// Walk number of a finished handle, which has written its footer and writes nothing more.
const FINISHED: u64 = 0;

/// Memory of an entry in the stash beside its record, bytes.
const KEPT_BYTES: u64 = 64;

/// A snapshot in progress, owned by the thread that writes it.
pub struct SnapshotWalk {
    number: u64,
    /// Header, settings, membership and lanes at the start of the walk; written by the first slice.
    preamble: Vec<u8>,
    /// The next session, until all are written.
    next_session: Option<SessionId>,
    /// The digest history at the start of the walk; written after the last session.
    tree_digests: Vec<u8>,
    next: u32,
    end: u32,
    /// ACLs written so far. Each precedes the first znode that uses it.
    acls: BTreeSet<AclId>,
    footer: Footer,
    has_overflowed: bool,
}

impl SnapshotWalk {
    /// Whether the walk has [ended](Progress::Ended) because its stash passed the [limit](State::limit_stash).
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Znodes in the snapshot.
    pub fn znodes(&self) -> u64 {
        self.footer.znodes
    }

    /// The state's agreement digest at the moment the walk shows.
    pub fn agreement_digest(&self) -> u64 {
        self.footer.agreement_digest
    }
}

/// The state of the walk after a slice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    More,
    /// The stream is complete.
    Done,
    /// The walk was cancelled or replaced by another; its stream must be discarded.
    Ended,
}

/// The leftover stash of a walk. Large after a long walk over a busy tree, so drop it off the critical path.
pub struct WalkLeftovers {
    _znodes: Option<Stash>,
    _sessions: Option<SessionStash>,
}

impl State {
    /// Starts a snapshot of the current state, replacing any walk in progress. Copies the small tables, but no sessions
    /// or znodes.
    pub fn begin_snapshot_walk(&mut self) -> SnapshotWalk {
        self.end_snapshot_walk();
        self.walks += 1;
        let end = self.tree.znodes.slots();
        self.tree.znodes.stash = Some(Stash {
            end,
            reached: AtomicU32::new(0),
            kept: Changed::default(),
            bytes: 0,
            limit: u64::MAX,
            has_overflowed: false,
        });
        self.sessions.stash =
            Some(SessionStash { reached: AtomicI64::new(i64::MIN), kept: Changed::default() });
        self.tree.acls.pin();

        let mut preamble = Vec::new();
        records::put_header(&mut preamble, &self.position);
        records::put_settings(&mut preamble, &self.settings);
        records::put_membership(&mut preamble, &self.membership);
        records::put_witnessed_clock(&mut preamble, &self.witnessed_clock);
        for (server, lane) in self.lanes.iter() {
            records::put_lane(&mut preamble, server, lane);
        }
        let mut tree_digests = Vec::new();
        records::put_tree_digests(&mut tree_digests, self.tree_digests.iter());
        let footer = Footer {
            znodes: self.tree.znodes.len() as u64,
            sessions: self.sessions.len() as u64,
            agreement_digest: self.agreement_digest(),
            tree_digest: self.tree_digest(),
        };
        SnapshotWalk {
            number: self.walks,
            preamble,
            next_session: Some(SessionId(i64::MIN)),
            tree_digests,
            next: 0,
            end,
            acls: BTreeSet::new(),
            footer,
            has_overflowed: false,
        }
    }

    /// Limits the memory for old znodes that the current walk keeps. Past the limit they are dropped and the walk ends: a committed
    /// command must be applied, while a snapshot can be repeated.
    pub fn limit_stash(&mut self, bytes: u64) {
        if let Some(stash) = &mut self.tree.znodes.stash {
            stash.limit = bytes;
        }
    }

    /// Memory for old znodes that the current walk keeps.
    pub fn stash_bytes(&self) -> u64 {
        self.tree.znodes.stash.as_ref().map_or(0, |stash| stash.bytes)
    }

    /// Appends the next part of the stream to `out`: up to `slots` sessions and as many slots of the slab, fewer if
    /// they are large. Only reads the state, so readers need not wait; apply must.
    pub fn walk_slice(&self, walk: &mut SnapshotWalk, slots: u32, out: &mut Vec<u8>) -> Progress {
        let stashes = self.tree.znodes.stash.as_ref().zip(self.sessions.stash.as_ref());
        let Some((stash, sessions)) = stashes.filter(|_| walk.number == self.walks) else {
            return Progress::Ended;
        };
        if stash.has_overflowed {
            walk.has_overflowed = true;
            return Progress::Ended;
        }
        let enough = out.len() + scaled(SLICE_BYTES);
        if !walk.preamble.is_empty() {
            out.append(&mut std::mem::take(&mut walk.preamble));
        }
        if let Some(from) = walk.next_session {
            walk.next_session = self.walk_sessions(sessions, from, slots, enough, out);
            if walk.next_session.is_some() {
                return Progress::More;
            }
            out.append(&mut std::mem::take(&mut walk.tree_digests));
        }
        let slice_end = walk.next.saturating_add(slots).min(walk.end);
        while walk.next < slice_end && out.len() < enough {
            let id = ZnodeId(walk.next);
            walk.next += 1;
            match stash.kept.0.get(&id) {
                Some(None) => {}
                Some(Some(StashedZnode { acl, record })) => {
                    self.write_acl_once(walk, *acl, out);
                    out.extend_from_slice(record);
                }
                None => {
                    if let Some(znode) = self.tree.znodes.slot(id) {
                        self.write_acl_once(walk, znode.acl(), out);
                        records::put_znode(out, id, znode);
                    }
                }
            }
        }
        // Only apply reads this, and the lock around the state orders the two.
        stash.reached.store(walk.next, Ordering::Relaxed);
        if walk.next < walk.end {
            return Progress::More;
        }
        records::put_footer(out, &walk.footer);
        walk.number = FINISHED;
        Progress::Done
    }

    /// Ends the current walk, if any, whether or not it is complete.
    pub fn end_snapshot_walk(&mut self) -> WalkLeftovers {
        self.tree.acls.unpin();
        WalkLeftovers { _znodes: self.tree.znodes.stash.take(), _sessions: self.sessions.stash.take() }
    }

    /// Appends up to `most` sessions from `from` on, until `out` has `enough` bytes; returns the next one.
    fn walk_sessions(
        &self,
        stash: &SessionStash,
        from: SessionId,
        most: u32,
        enough: usize,
        out: &mut Vec<u8>,
    ) -> Option<SessionId> {
        let mut rows = self.sessions.from(from).peekable();
        let mut kept = stash.kept.0.range(from..).peekable();
        let mut left = most;
        loop {
            let (row, old) = (rows.peek().map(|&(id, _)| id), kept.peek().map(|&(&id, _)| id));
            let next = row.into_iter().chain(old).min();
            if next.is_none() || left == 0 || out.len() >= enough {
                // Only apply reads this, and the lock around the state orders the two.
                stash.reached.store(next.map_or(i64::MAX, |next| next.0), Ordering::Relaxed);
                return next;
            }
            left -= 1;
            let row = rows.next_if(|&(id, _)| Some(id) == next);
            match (kept.next_if(|&(&id, _)| Some(id) == next), row) {
                (Some((_, record)), _) => out.extend_from_slice(record.as_deref().unwrap_or_default()),
                (None, Some((id, row))) => records::put_session(out, id, row),
                (None, None) => {}
            }
        }
    }

    fn write_acl_once(&self, walk: &mut SnapshotWalk, id: AclId, out: &mut Vec<u8>) {
        if walk.acls.insert(id) {
            records::put_acl(out, id, self.tree.acls.list(id));
        }
    }
}

/// The original records of items changed since the walk began; `None` for items that did not exist.
struct Changed<K, R>(BTreeMap<K, Option<R>>);

impl<K, R> Default for Changed<K, R> {
    fn default() -> Self {
        Changed(BTreeMap::new())
    }
}

impl<K: Ord + Copy, R> Changed<K, R> {
    /// Called before a change. The walk has written everything before `reached`. Entries that are no longer needed go to `release`.
    fn keep(
        &mut self,
        id: K,
        reached: K,
        record: impl FnOnce() -> Option<R>,
        mut release: impl FnMut(Option<R>),
    ) {
        if id < reached || self.0.contains_key(&id) {
            return;
        }
        // Drop two written entries per insertion, which spreads the cost of freeing memory over many changes.
        for _ in 0..2 {
            if let Some(first) = self.0.first_entry().filter(|first| *first.key() < reached) {
                release(first.remove());
            }
        }
        self.0.insert(id, record());
    }
}

/// Slots that have changed.
pub(crate) struct Stash {
    /// Slots from this index on did not exist when the walk began.
    end: u32,
    /// Slots below have been written.
    reached: AtomicU32,
    kept: Changed<ZnodeId, StashedZnode>,
    /// Memory of `kept`.
    bytes: u64,
    limit: u64,
    has_overflowed: bool,
}

/// A znode's record, and the list that must precede it.
struct StashedZnode {
    acl: AclId,
    record: Box<[u8]>,
}

impl Stash {
    /// Called before a slot changes.
    pub(crate) fn keep(&mut self, id: ZnodeId, znode: Option<&Znode>) {
        if id.0 >= self.end || self.has_overflowed {
            return;
        }
        let bytes = |kept: &Option<StashedZnode>| {
            KEPT_BYTES + kept.as_ref().map_or(0, |kept| kept.record.len() as u64)
        };
        let (mut added, mut released) = (0, 0);
        let copy = || {
            let kept = znode.map(|znode| {
                let mut record = Vec::with_capacity(128 + znode.data_len());
                records::put_znode(&mut record, id, znode);
                StashedZnode { acl: znode.acl(), record: record.into() }
            });
            added = bytes(&kept);
            kept
        };
        self.kept.keep(id, ZnodeId(*self.reached.get_mut()), copy, |kept| released += bytes(&kept));
        self.bytes = self.bytes + added - released;
        if self.bytes > self.limit {
            (self.kept, self.bytes, self.has_overflowed) = (Changed::default(), 0, true);
        }
    }
}

/// Sessions that have changed.
pub(crate) struct SessionStash {
    /// Sessions with smaller ids have been written.
    reached: AtomicI64,
    kept: Changed<SessionId, Box<[u8]>>,
}

impl SessionStash {
    /// Called before a session changes.
    pub(crate) fn keep(&mut self, id: SessionId, row: Option<&Session>) {
        self.kept.keep(
            id,
            SessionId(*self.reached.get_mut()),
            || {
                let row = row?;
                let mut record = Vec::with_capacity(128);
                records::put_session(&mut record, id, row);
                Some(record.into())
            },
            drop,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Operation;
    use crate::test_writer::Writer;

    #[test]
    fn a_walk_stashes_only_unwritten_znodes() {
        let mut writer = Writer::new();
        for path in ["/a", "/b", "/c"] {
            writer.create(path);
        }
        let mut walk = writer.state.begin_snapshot_walk();
        // The first slice has the session and the four built-in znodes, the second "/a" and "/b".
        for (slots, changed, copies) in [(4, ["/a", "/b"], 2), (2, ["/a", "/c"], 1)] {
            writer.state.walk_slice(&mut walk, slots, &mut Vec::new());
            for path in changed {
                writer.write(Operation::SetData { path, data: None, version: -1 });
            }
            assert!(writer.state.sessions.stash.as_ref().unwrap().kept.0.is_empty());
            let stash = writer.state.tree.znodes.stash.as_mut().unwrap();
            stash.keep(ZnodeId(walk.end), None);
            assert_eq!(stash.kept.0.len(), copies, "{changed:?}");
        }
    }

    #[test]
    fn a_walk_whose_stash_passes_its_limit_ends_and_releases_the_copies() {
        let mut writer = Writer::new();
        let paths = ["/a", "/b", "/c"];
        for path in paths {
            writer.create(path);
            writer.write(Operation::SetData { path, data: Some(&[0; 1_000]), version: -1 });
        }
        for (changed, progress) in [(2, Progress::Done), (3, Progress::Ended)] {
            let mut walk = writer.state.begin_snapshot_walk();
            writer.state.limit_stash(3_000);
            for path in &paths[..changed] {
                writer.write(Operation::SetData { path, data: Some(&[1; 1_000]), version: -1 });
            }
            let has_overflowed = progress == Progress::Ended;
            assert_eq!(writer.state.stash_bytes() > 2_000, !has_overflowed);
            assert_eq!(writer.state.walk_slice(&mut walk, u32::MAX, &mut Vec::new()), progress);
            assert_eq!(walk.has_overflowed(), has_overflowed);
        }
    }
}
