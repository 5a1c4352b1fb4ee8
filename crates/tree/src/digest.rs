//! Two digests of the state. Both are sums over its parts, so a change costs only the parts that it touches.
//!
//! * The *agreement digest* is ours: 64 bits over everything that apply reads. Servers compare it at equal applied
//!   index (invariant 4), and snapshots are verified with it.
//! * The *tree digest* is ZooKeeper's (semantics, "Tree digest"): a sum of CRC-32 over the znodes outside
//!   `/zookeeper/`, which the four-letter word `hash` shows.
//!
//! The sums detect accidents. They do not protect against a state that is constructed to have a certain digest.

use crc32fast::Hasher as Crc32;
use ostler_types::{Acl, Generation, Perms, SessionId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::in_doubt::WriteOutcome;
use crate::membership::Membership;
use crate::session::{Lanes, NextSecret, Session};
use crate::settings::Settings;
use crate::snapshot::{encode_membership, encode_witnessed_clock};
use crate::state::Position;
use crate::witnessed_clock::WitnessedClock;
use crate::znodes::Meta;

/// Version of ZooKeeper's digest algorithm that [`crate::State::tree_digest`] follows.
pub const TREE_DIGEST_VERSION: i32 = 2;

/// The contribution of one or more znodes to the two digests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sums {
    pub(crate) agreement: u64,
    pub(crate) tree: u64,
}

impl Sums {
    pub(crate) fn add(&mut self, other: Sums) {
        self.agreement = self.agreement.wrapping_add(other.agreement);
        self.tree = self.tree.wrapping_add(other.tree);
    }

    pub(crate) fn subtract(&mut self, other: Sums) {
        self.agreement = self.agreement.wrapping_sub(other.agreement);
        self.tree = self.tree.wrapping_sub(other.tree);
    }
}

/// Hashes of a znode's path and data. An unpacked znode keeps them, so that a change of its Stat alone (every create and delete
/// of a child is one) does not read the data again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, packed)]
pub(crate) struct ContentHash {
    /// xxh3 over path and data.
    pub(crate) xxh3: u64,
    /// CRC-32 over path and data.
    pub(crate) crc32: u32,
    /// Whether ZooKeeper's digest counts the znode.
    pub(crate) in_tree_digest: bool,
}

/// Hashes of a znode's path and data; the root's path is "".
pub(crate) fn of_content(path: impl AsRef<[u8]>, data: Option<&[u8]>) -> ContentHash {
    let path = if path.as_ref() == b"/" { &[] } else { path.as_ref() };
    let bytes = data.unwrap_or_default();
    let seed = xxh3_64_with_seed(path, u64::from(data.is_some()));
    let mut crc32 = Crc32::new();
    crc32.update(path);
    crc32.update(bytes);
    ContentHash {
        xxh3: xxh3_64_with_seed(bytes, seed),
        crc32: crc32.finalize(),
        in_tree_digest: !path.starts_with(b"/zookeeper/"),
    }
}

/// Returns a znode's contribution to the digests. `acl` is the digest of its ACL.
pub(crate) fn of_znode(meta: &Meta, content: ContentHash, acl: u64) -> Sums {
    let meta = meta_bytes(meta);
    let tree = if content.in_tree_digest {
        let mut crc32 = Crc32::new_with_initial(content.crc32);
        crc32.update(&meta);
        u64::from(crc32.finalize())
    } else {
        0
    };
    let mut item = [0; META_BYTES + 16];
    item[..META_BYTES].copy_from_slice(&meta);
    item[META_BYTES..META_BYTES + 8].copy_from_slice(&content.xxh3.to_be_bytes());
    item[META_BYTES + 8..].copy_from_slice(&acl.to_be_bytes());
    Sums { agreement: xxh3_64(&item), tree }
}

const META_BYTES: usize = 60;

/// The 60 bytes of ZooKeeper's digest: five longs, three ints, the owner in its internal form.
fn meta_bytes(meta: &Meta) -> [u8; META_BYTES] {
    let mut bytes = [0; META_BYTES];
    let longs = [meta.czxid.0, meta.mzxid.0, meta.pzxid.0, meta.ctime, meta.mtime];
    let ints = [meta.version, meta.cversion, meta.aversion];
    for (at, long) in longs.iter().enumerate() {
        bytes[at * 8..at * 8 + 8].copy_from_slice(&long.to_be_bytes());
    }
    for (at, int) in ints.iter().enumerate() {
        bytes[40 + at * 4..44 + at * 4].copy_from_slice(&int.to_be_bytes());
    }
    bytes[52..].copy_from_slice(&meta.owner.internal().to_be_bytes());
    bytes
}

/// Digest of one entry of a list.
pub(crate) fn of_acl_entry(perms: Perms, scheme: &str, id: &str) -> u64 {
    let seed = xxh3_64_with_seed(scheme.as_bytes(), u64::from(perms.0.cast_unsigned()));
    xxh3_64_with_seed(id.as_bytes(), seed)
}

/// Digest of a list; its order counts.
pub(crate) fn of_acl(list: &[Acl]) -> u64 {
    list.iter().fold(list.len() as u64, |digest, entry| {
        digest.rotate_left(7).wrapping_mul(0x9e37_79b9_7f4a_7c15)
            ^ of_acl_entry(entry.perms, &entry.id.scheme, &entry.id.id)
    })
}

/// Length of the fields of a session, and of its last write in an older format, which is all zeros now.
const SESSION_BYTES: usize = 90;

/// Returns a session's contribution to the agreement digest.
pub(crate) fn of_session(id: SessionId, row: &Session) -> u64 {
    let mut bytes = [0; SESSION_BYTES];
    let mut at = 0;
    let mut put = |field: &[u8]| {
        bytes[at..at + field.len()].copy_from_slice(field);
        at += field.len();
    };
    put(&id.0.to_be_bytes());
    put(&row.timeout_ms.to_be_bytes());
    put(&row.secret_hash);
    put(&[row.server.0]);
    put(&row.generation.0.to_be_bytes());
    put(&row.sequence.0.to_be_bytes());
    let digest = xxh3_64_with_seed(&bytes, row.in_doubt.as_ref().map_or(0, |record| record.digest()));
    // Defaults are not counted, so that older releases compute the same digest.
    let digest = match &row.next_secret {
        NextSecret::None => digest,
        NextSecret::Due => xxh3_64(&digest.to_be_bytes()),
        NextSecret::Offered(offered) => {
            let crate::OfferedSecrets { newest, before } = **offered;
            xxh3_64(&[&digest.to_be_bytes()[..], &newest, &before].concat())
        }
    };
    row.program.as_ref().map_or(digest, |program| xxh3_64_with_seed(program.as_bytes(), digest))
}

/// Returns a session's contribution in the older format that included its last write. `payload` is its snapshot record
/// in that format, which has the same fields in the same order.
pub(crate) fn of_session_with_last_write(payload: &[u8]) -> u64 {
    let mut bytes = [0; SESSION_BYTES];
    let length = payload.len().min(SESSION_BYTES);
    bytes[..length].copy_from_slice(&payload[..length]);
    xxh3_64(&bytes)
}

/// Returns one write's contribution to the digest of an in-doubt record.
pub(crate) fn of_outcome(outcome: &WriteOutcome) -> u64 {
    let WriteOutcome { xid, zxid, error, reply } = outcome;
    let mut bytes = [0; 17];
    bytes[..4].copy_from_slice(&xid.0.to_be_bytes());
    bytes[4..12].copy_from_slice(&zxid.0.to_be_bytes());
    bytes[12..16].copy_from_slice(&error.to_be_bytes());
    bytes[16] = u8::from(reply.is_some());
    xxh3_64_with_seed(reply.as_deref().unwrap_or_default(), xxh3_64(&bytes))
}

/// The digest of an in-doubt record, from the sum over its writes.
pub(crate) fn of_in_doubt(generation: Generation, sum: u64) -> u64 {
    xxh3_64_with_seed(&generation.0.to_be_bytes(), sum)
}

/// Returns the membership's contribution to the agreement digest; `None` on a standalone server.
pub(crate) fn of_membership(membership: &Membership) -> Option<u64> {
    (*membership != Membership::default()).then(|| {
        let mut bytes = Vec::new();
        encode_membership(&mut bytes, membership);
        xxh3_64(&bytes)
    })
}

/// Returns the witnessed clock's contribution to the agreement digest; `None` until an entry carries witnessed time.
pub(crate) fn of_witnessed_clock(witnessed_clock: &WitnessedClock) -> Option<u64> {
    witnessed_clock.has_begun().then(|| {
        let mut bytes = Vec::new();
        encode_witnessed_clock(&mut bytes, witnessed_clock);
        xxh3_64(&bytes)
    })
}

/// Computes the agreement digest from the sums over znodes and sessions and the few other parts. `rare` holds the
/// optional parts.
///
/// It must not change with the software: servers of two versions compare it while an ensemble is upgraded. A new field
/// may be counted only once it differs from its default, or from a feature level on.
pub(crate) fn agreement(
    znodes: u64,
    sessions: u64,
    position: &Position,
    settings: &Settings,
    lanes: &Lanes,
    rare: impl Iterator<Item = u64>,
) -> u64 {
    let &Position { term, index, zxid, time_ms } = position;
    let &Settings {
        skip_acl,
        enforce_quota,
        extended_types_enabled,
        digest_enabled,
        reconfig_enabled,
        standalone_enabled,
        container_max_never_used_ms,
        feature_level,
    } = settings;
    let flags = [
        skip_acl,
        enforce_quota,
        extended_types_enabled,
        digest_enabled,
        reconfig_enabled,
        !standalone_enabled,
    ];
    let flags = flags.iter().rev().fold(0, |bits, &flag| bits << 1 | u64::from(flag));
    let fixed = [
        znodes,
        sessions,
        term.0,
        index.0,
        zxid.0.cast_unsigned(),
        time_ms.cast_unsigned(),
        flags,
        container_max_never_used_ms.cast_unsigned(),
        u64::from(feature_level),
    ];
    let lanes =
        lanes.iter().flat_map(|(server, lane)| [u64::from(server.0), u64::from(lane.boot), lane.last]);
    fixed
        .into_iter()
        .chain(lanes)
        .chain(rare)
        .fold(0, |digest, part| xxh3_64_with_seed(&part.to_be_bytes(), digest))
}
