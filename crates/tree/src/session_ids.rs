//! Keeps the session ids of different histories apart (invariant 5b).

use std::collections::{BTreeMap, BTreeSet};

use ostler_types::{SessionId, Slot, Zxid};

use crate::State;
use crate::command::MAX_BOOT;
use crate::session::{Lane, NextSecret, Session, session_id};
use crate::transaction::CONFIG_PATH;

impl State {
    /// Skips a random number of the free boot numbers of `server` in an imported state. Otherwise a second import after a
    /// rollback would issue the session ids of the first again, and during a trial also their passwords.
    pub fn skip_boots(&mut self, server: Slot, random: u32) {
        let first = self.lane(server).map_or(0, |(boot, _)| boot);
        let taken =
            self.sessions.iter().filter(|&(id, _)| server_of(id) == server).map(|(id, _)| boot_of(id));
        let end = taken.filter(|&boot| boot > first).min().unwrap_or(MAX_BOOT);
        self.lanes.put(server, Lane { boot: first + random % ((end - first) / 2 + 1), last: 0 });
    }

    /// Moves every server to a random boot number, in a state that begins a new cluster. The old cluster, or another copy of the
    /// state, may have used the next numbers. The new one can be lower, so that repeated restores do not use up the range.
    pub fn renew_boots(&mut self, random: u32) {
        let newest = self.lanes.iter().map(|(server, lane)| session_id(server, lane.boot, 0));
        for (server, (begin, end)) in free_boots(self.sessions.iter().map(|(id, _)| id).chain(newest)) {
            // The margins are for the boots that precede and follow the known ones.
            let margin = (end - begin) / 16;
            let boot = begin + margin + random % (end - begin - 2 * margin);
            self.lanes.put(server, Lane { boot, last: 0 });
        }
    }

    /// Makes sure that no client resumes a session. It keeps its ephemeral znodes until it expires.
    pub fn lock_out(&mut self, session: SessionId) {
        let Some(row) = self.sessions.get(session) else { return };
        // No secret is known that has this hash.
        let row =
            Session { secret_hash: [0; 32], next_secret: NextSecret::None, program: None, ..row.clone() };
        self.sessions.put(session, row);
    }

    /// Whether a client that presents this unknown session belongs to another cluster, as far as a standalone server that began
    /// empty can tell. ZooKeeper's stays in epoch 0, behind the clients of every ensemble, whereas each start raises our epoch.
    pub fn is_foreign_client(&self, session: SessionId, last_zxid_seen: Zxid) -> bool {
        let epoch = self.position.zxid.0 >> 32;
        // An import, a restore and a recovery write this znode, as every ensemble does. Their clients must learn that their sessions have ended.
        let began_empty = self.lookup(CONFIG_PATH).is_some_and(|config| config.stat().mzxid == Zxid::ZERO);
        // The boots of such a server are consecutive, with at most one in each epoch.
        let age = self.lane(server_of(session)).and_then(|(boot, _)| boot.checked_sub(boot_of(session)));
        let is_own = age.is_some_and(|age| i64::from(age) <= epoch);
        began_empty && epoch > 1 && last_zxid_seen.0 >> 32 > 0 && !is_own
    }
}

/// The server that opened a session: its first byte.
pub(crate) fn server_of(id: SessionId) -> Slot {
    Slot(id.0.to_be_bytes()[0])
}

fn boot_of(id: SessionId) -> u32 {
    (id.0 >> 32) as u32 & MAX_BOOT
}

/// Returns, for each server, the exclusive bounds of the longest range of boots whose session ids cannot collide with one of these.
/// ZooKeeper stores a timestamp in the bits that hold our boot and number.
pub(crate) fn free_boots(sessions: impl Iterator<Item = SessionId>) -> BTreeMap<Slot, (u32, u32)> {
    let mut taken: BTreeMap<Slot, BTreeSet<u32>> = BTreeMap::new();
    for id in sessions {
        taken.entry(server_of(id)).or_default().insert(boot_of(id));
    }
    let widest = |boots: BTreeSet<u32>| {
        let ends = boots.iter().copied().chain([MAX_BOOT + 1]).collect::<Vec<_>>();
        let begins = [0].into_iter().chain(boots);
        begins.zip(ends).max_by_key(|(begin, end)| end - begin).expect("a range begins at 0")
    };
    taken.into_iter().map(|(server, boots)| (server, widest(boots))).collect()
}
