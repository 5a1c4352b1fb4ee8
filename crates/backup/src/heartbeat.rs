//! The file in each folder that shows whether its cluster is running, and where its data came from.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::display_time::DisplayTime;

/// Size of the file, which is padded with spaces. A reader thus needs no listing, and never asks for a range beyond the end.
pub(crate) const HEARTBEAT_BYTES: usize = 1_024;
/// Maximum length of [`Heartbeat::writer`] in the file. JSON can double it.
const WRITER_BYTES: usize = 250;

/// The last report of a server that backs up to a folder. It is renewed even if the cluster is idle.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Heartbeat {
    #[serde(with = "hexadecimal")]
    pub cluster_id: u64,
    /// The folder that the cluster id and the deployment select. A cluster that finds another history there uses a different one.
    #[serde(with = "hexadecimal")]
    pub base_folder: u64,
    #[serde(with = "hexadecimal")]
    pub node_id: u64,
    /// The server's host name and dataDir.
    pub writer: String,
    /// Unix milliseconds.
    pub time_ms: u64,
    /// A running cluster renews the file before this time.
    pub expires_ms: u64,
    /// The server's last applied entry.
    pub index: u64,
    /// Znodes, the built-in ones included.
    pub znodes: u64,
    /// `ostler.backup.keep`, in milliseconds.
    pub keep_ms: u64,
    pub origin: Option<FolderOrigin>,
}

/// The reason why a cluster with existing data began a folder.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct FolderOrigin {
    pub kind: OriginKind,
    /// The earlier folder. After a restore from a snapshot file, the cluster id in that file.
    #[serde(with = "hexadecimal")]
    pub from: u64,
    /// Time of the restore or of the comparison with the earlier folder, in Unix milliseconds.
    pub since_ms: u64,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OriginKind {
    /// The cluster was created by `ostler snapshot restore`.
    Restored,
    /// The cluster has new addresses, and its log continues the last entry in the earlier folder.
    Relocated,
    /// The earlier folder belongs to another copy of the cluster.
    Diverged,
}

impl Heartbeat {
    /// Shortens the description of a server, so that it fits in the file.
    pub(crate) fn fit_writer(writer: &str) -> String {
        let writer = writer.replace(char::is_control, " ");
        writer[..writer.floor_char_boundary(WRITER_BYTES)].to_owned()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec(self).expect("it is plain data");
        bytes.resize(HEARTBEAT_BYTES - 1, b' ');
        bytes.push(b'\n');
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Heartbeat> {
        serde_json::from_slice(bytes).ok()
    }
}

impl fmt::Display for Heartbeat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Heartbeat { writer, time_ms, znodes, .. } = self;
        write!(f, "last running at {} on {writer}, with {znodes} znodes", DisplayTime(*time_ms))?;
        let Some(FolderOrigin { kind, from, .. }) = self.origin else { return Ok(()) };
        let kind = match kind {
            OriginKind::Restored => "restored",
            OriginKind::Relocated => "moved or copied",
            OriginKind::Diverged => "diverged",
        };
        write!(f, "; {kind} from {from:016x}")
    }
}

/// Ids are strings, as in the names of folders. Many JSON parsers round 64-bit numbers.
pub(crate) mod hexadecimal {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(id: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{id:016x}"))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        u64::from_str_radix(&String::deserialize(deserializer)?, 16).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("../tests/golden/heartbeat.json");

    fn heartbeat() -> Heartbeat {
        Heartbeat {
            cluster_id: 0xc1,
            base_folder: 0xb1,
            node_id: u64::MAX,
            writer: "zk1:/var/lib/ostler".to_owned(),
            time_ms: 1_798_113_600_000,
            expires_ms: 1_798_113_623_000,
            index: 42,
            znodes: 100,
            keep_ms: 604_800_000,
            origin: Some(FolderOrigin {
                kind: OriginKind::Relocated,
                from: 0xc1,
                since_ms: 1_798_000_000_000,
            }),
        }
    }

    #[test]
    fn the_golden_file_is_read_and_written() {
        assert_eq!(Heartbeat::decode(GOLDEN.as_bytes()), Some(heartbeat()));
        assert_eq!(String::from_utf8(heartbeat().encode()).unwrap().trim_end(), GOLDEN.trim_end());
        assert_eq!(
            heartbeat().to_string(),
            "last running at 2026-12-24 12:00:00Z on zk1:/var/lib/ostler, with 100 znodes; moved or copied from 00000000000000c1"
        );
    }

    #[test]
    fn the_longest_values_fit() {
        let [time_ms, expires_ms, index, znodes, keep_ms, since_ms] = [u64::MAX; 6];
        let origin = Some(FolderOrigin { kind: OriginKind::Relocated, from: 1, since_ms });
        for writer in ["\"", "\u{1}", "€"].map(|text| Heartbeat::fit_writer(&text.repeat(2_000))) {
            let bytes =
                Heartbeat { writer, time_ms, expires_ms, index, znodes, keep_ms, origin, ..heartbeat() }
                    .encode();
            assert_eq!((bytes.len(), Heartbeat::decode(&bytes).unwrap().origin), (HEARTBEAT_BYTES, origin));
        }
    }
}
