//! Builds a state from znodes read through the client protocol, for servers whose files cannot be read.

use std::collections::HashMap;

use ostler_platform::clock;
use ostler_tree::{Importer, Stamp};
use ostler_types::{Acl, Stat, StoredStat, Zxid, open_acl};

use super::replay::Replayed;
use super::sequence_numbers::SequenceNumbers;
use super::{PROGRESS_INTERVAL, Tell};
use crate::error::MigrationError;
use crate::offline::restore::first_unused_zxid;

/// A znode read through the client protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenZnode {
    pub path: String,
    pub data: Vec<u8>,
    pub acl: Vec<Acl>,
    pub stat: Stat,
}

/// Imports the znodes, which must be ordered parents first.
pub(super) fn build_state(
    znodes: impl Iterator<Item = Result<SeenZnode, String>>,
    progress: Tell<'_>,
) -> Result<Replayed, MigrationError> {
    let mut importer = Importer::new(ostler_platform::random::random_id());
    let mut lists = HashMap::from([(open_acl(), -1)]);
    let mut newest = Zxid::ZERO;
    let mut numbers = SequenceNumbers::default();
    for (count, znode) in (0_u64..).zip(znodes) {
        let SeenZnode { path, data, acl, stat } = znode.map_err(MigrationError::Export)?;
        if count.is_multiple_of(PROGRESS_INTERVAL) {
            progress(format_args!("reading {count} znodes"));
        }
        let number = lists.len() as i64;
        let acl = *lists.entry(acl).or_insert_with_key(|acl| {
            importer.acl(number, acl.clone());
            number
        });
        newest = newest.max(stat.czxid).max(stat.mzxid).max(stat.pzxid);
        let path = if path == "/" { "" } else { &path };
        importer.znode(path, Some(&data), acl, &stored(&stat))?;
        numbers.add(path, &stat);
    }
    numbers.for_each(|path, next| importer.set_next_number(path, next)).map_err(MigrationError::Export)?;
    let time_ms = clock::wall_ms();
    // Clients may have seen later zxids that no longer appear in any znode.
    let now = time_ms.cast_unsigned();
    let zxid = first_unused_zxid(newest, now, now).unwrap_or(newest);
    Ok(Replayed {
        importer,
        last: Stamp { zxid, time_ms },
        snapshot: None,
        transactions: 0,
        digest_matches: None,
        log_end: None,
        notes: Vec::new(),
    })
}

/// Converts a Stat to its stored form, without the next sequence number.
fn stored(stat: &Stat) -> StoredStat {
    StoredStat {
        czxid: stat.czxid,
        mzxid: stat.mzxid,
        ctime: stat.ctime,
        mtime: stat.mtime,
        version: stat.version,
        cversion: 0,
        aversion: stat.aversion,
        ephemeral_owner: 0,
        pzxid: stat.pzxid,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_and_versions_continue() {
        let znode = |path: &str, stat| {
            Ok(SeenZnode { path: path.to_owned(), data: b"d".to_vec(), acl: open_acl(), stat })
        };
        // ZooKeeper: seven children were created, and five deleted.
        let stat =
            Stat { version: 4, cversion: 12, num_children: 2, czxid: Zxid(5 << 32), ..Stat::default() };
        let znodes = [znode("/", Stat::default()), znode("/a", stat), znode("/a/b", Stat::default())];
        let replayed = build_state(znodes.into_iter(), &mut |_| {}).unwrap();
        let state = replayed.importer.finish(replayed.last).unwrap().state;
        let found = state.lookup("/a").unwrap().stat();
        assert_eq!((found.version, found.num_children), (4, 1));
        assert_eq!(state.lookup("/a").unwrap().next_number(), 7);
        assert!(state.last_zxid() > Zxid(6 << 32));

        let broken = [znode("/", Stat::default()), Err("line 3: no".to_owned())];
        let error = build_state(broken.into_iter(), &mut |_| {}).map(drop).unwrap_err();
        assert_eq!(error.to_string(), "line 3: no");
    }
}
