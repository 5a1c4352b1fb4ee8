//! ZooKeeper's digest of the tree (`docs/reference/semantics.md`, "Tree digest").

use super::znodes::{Lifetime, Znode, Znodes};

/// CRC-32 lookup table, as in zlib.
const TABLE: [u32; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let (mut crc, mut bit) = (byte as u32, 0);
        while bit < 8 {
            crc = if crc & 1 == 1 { 0xedb8_8320 ^ (crc >> 1) } else { crc >> 1 };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
};

fn crc32(parts: &[&[u8]]) -> u32 {
    let bytes = parts.iter().copied().flatten();
    !bytes.fold(u32::MAX, |crc, &byte| TABLE[usize::from(crc as u8 ^ byte)] ^ (crc >> 8))
}

fn of(path: &str, znode: &Znode) -> u64 {
    let stat = &znode.stat;
    let owner = match znode.lasts {
        Lifetime::Plain => stat.ephemeral_owner.0,
        Lifetime::Container => i64::MIN,
        Lifetime::Ttl(ttl_ms) => (0xff << 56) | ttl_ms,
    };
    let longs = [stat.czxid.0, stat.mzxid.0, stat.pzxid.0, stat.ctime, stat.mtime].map(i64::to_be_bytes);
    let ints = [stat.version, znode.created, stat.aversion].map(i32::to_be_bytes);
    let path = if path == "/" { "" } else { path };
    let parts =
        [path.as_bytes(), znode.bytes(), longs.as_flattened(), ints.as_flattened(), &owner.to_be_bytes()];
    crc32(&parts).into()
}

impl Znodes {
    /// The digest after `zxid`.
    pub fn digest_at(&self, zxid: i64) -> u64 {
        let root = self.at("/", zxid).map(|root| ("/", root));
        let all = root.into_iter().chain(self.below_at("/", zxid));
        let counted = all.filter(|(path, _)| !path.starts_with("/zookeeper/"));
        counted.fold(0, |sum: u64, (path, znode)| sum.wrapping_add(of(path, znode)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_that_of_zlib() {
        assert_eq!(crc32(&[b"1234", b"56789"]), 0xcbf4_3926);
    }
}
