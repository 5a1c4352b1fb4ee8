//! Writing a snapshot in slices.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};

use ostler_types::SessionId;

use super::records::{self, Footer};
use crate::acl::AclId;
use crate::session::Session;
use crate::state::State;
use crate::znodes::{Znode, ZnodeId};

/// A slice ends early once it has written this many bytes: half a millisecond of copying.
const SLICE_BYTES: usize = 1 << 20;

/// The number of no walk: a handle that has written its footer writes nothing more.
const FINISHED: u64 = 0;

/// A snapshot under way; belongs to the thread that writes it.
pub struct SnapshotWalk {
    number: u64,
    /// Header, settings, membership and lanes as they were, until the first slice writes them.
    preamble: Vec<u8>,
    /// The next session, until all are written.
    next_session: Option<SessionId>,
    /// As they were, until they follow the last session.
    tree_digests: Vec<u8>,
    next: u32,
    end: u32,
    /// Lists written so far: each goes before the first znode that has it.
    acls: BTreeSet<AclId>,
    footer: Footer,
}

impl SnapshotWalk {
    /// Znodes in the snapshot.
    pub fn znodes(&self) -> u64 {
        self.footer.znodes
    }

    /// The state's agreement digest at the moment the walk shows.
    pub fn agreement_digest(&self) -> u64 {
        self.footer.agreement_digest
    }
}

/// How far a slice brought the walk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    More,
    /// The stream is complete.
    Done,
    /// The walk was ended, or replaced by another: its stream is of no use.
    Ended,
}

/// What a walk leaves behind. Large after a long walk over a busy tree, so drop it where nobody waits.
pub struct WalkRemains {
    _znodes: Option<Stash>,
    _sessions: Option<SessionStash>,
}

impl State {
    /// Begins a snapshot of the state as it is now, replacing a walk that is still under way. Copies small
    /// tables, but no session and no znode.
    pub fn begin_snapshot_walk(&mut self) -> SnapshotWalk {
        self.end_snapshot_walk();
        self.walks += 1;
        let end = self.tree.znodes.slots();
        self.tree.znodes.stash = Some(Stash { end, reached: AtomicU32::new(0), kept: Changed::default() });
        self.sessions.stash =
            Some(SessionStash { reached: AtomicI64::new(i64::MIN), kept: Changed::default() });
        self.tree.acls.pin();

        let mut preamble = Vec::new();
        records::put_header(&mut preamble, &self.position);
        records::put_settings(&mut preamble, &self.settings);
        records::put_membership(&mut preamble, &self.membership);
        records::put_witness(&mut preamble, &self.witness);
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
        }
    }

    /// Appends the next part of the stream to `out`: up to `slots` sessions and as many slots of the slab, fewer if
    /// they are large. Only reads the state, so readers need not wait; apply must.
    pub fn walk_slice(&self, walk: &mut SnapshotWalk, slots: u32, out: &mut Vec<u8>) -> Progress {
        let stashes = self.tree.znodes.stash.as_ref().zip(self.sessions.stash.as_ref());
        let Some((stash, sessions)) = stashes.filter(|_| walk.number == self.walks) else {
            return Progress::Ended;
        };
        let enough = out.len() + SLICE_BYTES;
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
                Some(Some(Kept { acl, record })) => {
                    self.write_acl_once(walk, *acl, out);
                    out.extend_from_slice(record);
                }
                None => {
                    if let Some(znode) = self.tree.znodes.slot(id) {
                        self.write_acl_once(walk, znode.meta.acl, out);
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

    /// Ends the walk that is under way, if any, whether it is complete or not.
    pub fn end_snapshot_walk(&mut self) -> WalkRemains {
        self.tree.acls.unpin();
        WalkRemains { _znodes: self.tree.znodes.stash.take(), _sessions: self.sessions.stash.take() }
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

/// Records of what has changed since the walk began, as it was then; nothing for what was not there.
struct Changed<K, R>(BTreeMap<K, Option<R>>);

impl<K, R> Default for Changed<K, R> {
    fn default() -> Self {
        Changed(BTreeMap::new())
    }
}

impl<K: Ord + Copy, R> Changed<K, R> {
    /// Called before a change. The walk has written everything before `reached`.
    fn keep(&mut self, id: K, reached: K, record: impl FnOnce() -> Option<R>) {
        if id < reached || self.0.contains_key(&id) {
            return;
        }
        // Two written ones go for each one that comes: memory returns, and no single change pays for it.
        for _ in 0..2 {
            if self.0.first_key_value().is_some_and(|(&first, _)| first < reached) {
                self.0.pop_first();
            }
        }
        self.0.insert(id, record());
    }
}

/// Slots that have changed.
pub(crate) struct Stash {
    /// Slots from here on were not there.
    end: u32,
    /// Slots below have been written.
    reached: AtomicU32,
    kept: Changed<ZnodeId, Kept>,
}

/// A znode's record, and the list that must precede it.
struct Kept {
    acl: AclId,
    record: Box<[u8]>,
}

impl Stash {
    /// Called before a slot changes.
    pub(crate) fn keep(&mut self, id: ZnodeId, znode: Option<&Znode>) {
        if id.0 >= self.end {
            return;
        }
        self.kept.keep(id, ZnodeId(*self.reached.get_mut()), || {
            let znode = znode?;
            let mut record = Vec::with_capacity(128 + znode.data_len());
            records::put_znode(&mut record, id, znode);
            Some(Kept { acl: znode.meta.acl, record: record.into() })
        });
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
        self.kept.keep(id, SessionId(*self.reached.get_mut()), || {
            let row = row?;
            let mut record = Vec::with_capacity(128);
            records::put_session(&mut record, id, row);
            Some(record.into())
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Operation;
    use crate::listing::tests::Writer;

    #[test]
    fn a_walk_holds_copies_only_of_what_it_has_yet_to_write() {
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
}
