//! The snapshots and transaction logs of Apache ZooKeeper, and those of ClickHouse Keeper.

use std::io::Read as _;

use adler2::Adler32;
use ostler_tree::{Importer, Stamp, State};
use ostler_types::{Acl, Perms, SessionId, StoredStat, Zxid};
use ostler_zkfiles::{
    Compression, Entry, LiveRecord, LogReader, SnapshotReader, SnapshotWriter, TreeDigest, decompress,
};

use crate::keeper_files as keeper;
use crate::pieces::Pieces;

/// The first byte chooses: a snapshot as it is, or compressed; a log as it is; a log whose checksums and lengths are made
/// right around payloads; a snapshot that is written of znodes; or the same of Keeper, but for the last. What makes a
/// state makes the same one when it is written as a snapshot and read again.
pub fn zookeeper_files(data: &[u8]) {
    let mut pieces = Pieces(data);
    match pieces.byte() {
        0 => drop(snapshot(pieces.0)),
        kind @ 1..=2 => {
            let compression = if kind == 1 { Compression::Gzip } else { Compression::Snappy };
            let mut bytes = Vec::new();
            // Something small may claim to be anything.
            let _ = decompress(compression, pieces.0).take(1 << 20).read_to_end(&mut bytes);
            snapshot(&bytes);
        }
        3 => log(pieces.0),
        4 => {
            let mut bytes = b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0".to_vec();
            while !pieces.is_empty() {
                let payload = pieces.chunk();
                let mut sum = Adler32::new();
                sum.write_slice(payload);
                bytes.extend_from_slice(&u64::from(sum.checksum()).to_be_bytes());
                bytes.extend_from_slice(&(payload.len() as u32).to_be_bytes());
                bytes.extend_from_slice(payload);
                bytes.push(b'B');
            }
            log(&bytes);
        }
        kind @ 6..=7 => keeper::snapshot(pieces.0, kind == 6),
        8 => keeper::log(pieces.0),
        9 => keeper::payloads(pieces),
        _ => {
            let Some(state) = snapshot(&znodes(&mut pieces)) else { return };
            assert_eq!((state.agreement_digest(), state.tree_digest()), state.recompute_digests());
            let again = snapshot(&written(&state)).expect("a state's snapshot makes a state");
            assert_eq!(again.tree_digest(), state.tree_digest());
        }
    }
}

fn log(bytes: &[u8]) {
    let Ok(mut reader) = LogReader::open(bytes) else { return };
    // The parser for a growing log accepts the same records.
    loop {
        let live = match LiveRecord::parse(&bytes[reader.offset() as usize..]) {
            LiveRecord::Complete(transaction, _) => Some(transaction),
            LiveRecord::Longer(_) | LiveRecord::Pending => None,
        };
        assert_eq!(reader.next_transaction().ok().flatten(), live);
        if live.is_none() {
            return;
        }
    }
}

fn snapshot(bytes: &[u8]) -> Option<State> {
    let mut reader = SnapshotReader::open(bytes).ok()?;
    let mut importer = Importer::new(7);
    while let Some(entry) = reader.next_entry().ok()? {
        match entry {
            Entry::Session { id, timeout_ms } => {
                importer.open_session(id, timeout_ms.unsigned_abs(), [0; 32]);
            }
            Entry::Acl { id, list } => importer.acl(id, list),
            Entry::Znode(znode) => importer.znode(&znode.path, znode.data, znode.acl, &znode.stat).ok()?,
        }
    }
    importer.finish(Stamp { zxid: Zxid(9), time_ms: 1 }).ok().map(|imported| imported.state)
}

/// A snapshot of a root, and of znodes that each have a byte for the parent's number, a name, data, a byte for the list
/// and numbers for the Stat.
fn znodes(pieces: &mut Pieces<'_>) -> Vec<u8> {
    let lists = [vec![], vec![Acl::new(Perms(pieces.word().into()), "ip", "::1")]];
    let lists = lists.iter().zip(0..).map(|(list, id)| (id, &list[..]));
    let mut out = Vec::new();
    let mut writer = SnapshotWriter::new(&mut out, &[(SessionId(5), 1), (SessionId(-6), -1)], lists)
        .expect("a vector takes everything");
    let mut paths = vec![String::new()];
    let mut stat = StoredStat::default();
    for _ in 0..200 {
        let path = paths.last().expect("the root is there");
        writer
            .znode(path, Some(pieces.chunk()), i64::from(pieces.byte()) - 1, &stat)
            .expect("a vector takes everything");
        if pieces.is_empty() {
            break;
        }
        let parent = &paths[usize::from(pieces.byte()) % paths.len()];
        paths.push(format!("{parent}/{}", String::from_utf8_lossy(pieces.chunk())));
        let owner =
            [0, 5, -6, i64::MIN, 0xff << 56 | 3, 0xff << 56 | 1 << 41][usize::from(pieces.byte()) % 6];
        let cversion = i32::from(pieces.word());
        stat = StoredStat { ephemeral_owner: owner, cversion, mtime: pieces.word().into(), ..stat };
    }
    writer.finish(TreeDigest { zxid: Zxid(9), digest: 1 }).expect("a vector takes everything");
    out
}

fn written(state: &State) -> Vec<u8> {
    let mut out = Vec::new();
    let sessions: Vec<_> = state.sessions().map(|(id, row)| (id, row.timeout_ms.cast_signed())).collect();
    let lists = state.acl_lists().map(|(id, list)| (id.into(), &list[..]));
    let mut writer = SnapshotWriter::new(&mut out, &sessions, lists).expect("a vector takes everything");
    let shown = state
        .for_each_stored_znode(|znode| writer.znode(znode.path, znode.data, znode.acl.into(), &znode.stat));
    shown.expect("a vector takes everything");
    let digest = TreeDigest { zxid: state.last_zxid(), digest: state.tree_digest() };
    writer.finish(digest).expect("a vector takes everything");
    out
}
