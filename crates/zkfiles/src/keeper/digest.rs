//! Keeper's tree digest, which is the sum of the hashes of all znodes.

use std::hash::Hasher;

use super::znodes::{Kind, Znode};

/// A digest recorded by Keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Digest {
    /// Determines which fields the digest covers.
    pub(super) version: u8,
    pub(super) value: u64,
}

/// Supported digest versions.
const KNOWN: std::ops::RangeInclusive<u8> = 4..=5;

impl Digest {
    /// Whether [`of_znode`] can compute it.
    pub(super) fn is_known(self) -> bool {
        KNOWN.contains(&self.version)
    }
}

/// Returns a znode's contribution to the digest.
pub(super) fn of_znode(version: u8, path: &str, znode: &Znode) -> u64 {
    let stats = &znode.stats;
    let mut fields = Vec::with_capacity(80);
    let longs = [stats.czxid, stats.mzxid, stats.ctime, stats.mtime];
    longs.iter().for_each(|long| fields.extend_from_slice(&long.to_le_bytes()));
    let ints = [stats.version, stats.cversion, stats.aversion];
    ints.iter().for_each(|int| fields.extend_from_slice(&int.to_le_bytes()));
    fields.extend_from_slice(&stats.kind.owner().to_le_bytes());
    fields.extend_from_slice(&stats.children.to_le_bytes());
    fields.extend_from_slice(&stats.pzxid.to_le_bytes());
    if version >= 5 {
        let ttl_ms = if let Kind::Ttl(ttl_ms) = stats.kind { Some(ttl_ms) } else { None };
        fields.push(u8::from(ttl_ms.is_some()));
        ttl_ms.iter().for_each(|ttl_ms| fields.extend_from_slice(&ttl_ms.to_le_bytes()));
    }
    // Zero means that none was computed.
    hash(&[path.as_bytes(), &znode.data, &fields]).max(1)
}

/// SipHash-2-4 of all parts together, with a key of zeros.
#[expect(deprecated, reason = "its successor in std does not guarantee an algorithm")]
pub(super) fn hash(parts: &[&[u8]]) -> u64 {
    let mut hasher = std::hash::SipHasher::new();
    parts.iter().for_each(|part| hasher.write(part));
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clickhouse_computes_the_same_hash() {
        // SELECT sipHash64('ClickHouse Keeper'), by ClickHouse 26.11.
        assert_eq!(hash(&[b"ClickHouse", b" Keeper"]), 6_417_038_428_265_102_381);
    }
}
