//! Lists the backups in a store as text or JSON.

use std::fmt;

use serde::Serialize;

use crate::display_time::DisplayTime;
use crate::{Contents, Heartbeat, Hole, PlaceError, Store, StoreAddress, StoreError, StoreSettings};

/// The backups in a store. `Display` prints them as text.
#[derive(Clone, Debug, Serialize)]
pub struct Listing {
    pub store: String,
    /// One entry per cluster id. A restored cluster gets a new id.
    pub clusters: Vec<ClusterListing>,
}

/// The backups of one cluster.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterListing {
    /// In hex.
    pub cluster_id: String,
    /// Oldest first.
    pub snapshots: Vec<SnapshotListing>,
    /// Index of the last restorable log entry.
    pub last_index: u64,
    /// Time of the newest backup, in Unix milliseconds.
    pub last_ms: Option<u64>,
    /// Bytes of all files.
    pub bytes: u64,
    /// Gaps in the archived log.
    pub holes: Vec<Hole>,
    /// The last report of a running server. Releases before 0.8.0 write none.
    pub heartbeat: Option<Heartbeat>,
}

/// A snapshot.
#[derive(Clone, Debug, Serialize)]
pub struct SnapshotListing {
    /// Path within the store.
    pub file: String,
    pub index: u64,
    pub created_ms: u64,
    pub bytes: u64,
    /// Whether a server has read the snapshot back and verified it.
    pub checked: bool,
}

impl Listing {
    /// # Errors
    /// The store cannot be read.
    pub fn of(address: &str, settings: &StoreSettings) -> Result<Listing, StoreError> {
        // `Store` treats a missing directory as empty because a server creates it. Here it is an error.
        if let Ok(StoreAddress::Directory(directory)) = address.parse()
            && !directory.exists()
        {
            return Err(PlaceError::Missing(address.to_owned()).into());
        }
        let store = Store::open(address, settings)?;
        let clusters = store.clusters()?;
        let clusters: Result<Vec<_>, StoreError> = clusters
            .into_iter()
            .map(|id| Ok(ClusterListing::of(&store.contents(id)?, store.heartbeat(id)?)))
            .collect();
        let mut clusters = clusters?;
        clusters.sort_by_key(|cluster| cluster.last_ms);
        Ok(Listing { store: address.to_owned(), clusters })
    }

    /// Formats the listing as one line of JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a listing is plain data")
    }
}

impl ClusterListing {
    fn of(contents: &Contents, heartbeat: Option<Heartbeat>) -> ClusterListing {
        let Contents { cluster_id, snapshots, log } = contents;
        let listed = |snapshot: &super::SavedSnapshot| SnapshotListing {
            file: snapshot.name(),
            index: snapshot.index,
            created_ms: snapshot.created_ms,
            bytes: snapshot.bytes,
            checked: snapshot.is_checked,
        };
        let times =
            snapshots.iter().map(|snapshot| snapshot.created_ms).chain(log.iter().map(|file| file.read_ms));
        let sizes = snapshots.iter().map(|snapshot| snapshot.bytes).chain(log.iter().map(|file| file.bytes));
        ClusterListing {
            cluster_id: format!("{cluster_id:016x}"),
            snapshots: snapshots.iter().map(listed).collect(),
            last_index: contents.end(),
            last_ms: times.max(),
            bytes: sizes.sum(),
            holes: contents.holes(),
            heartbeat,
        }
    }
}

impl fmt::Display for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.store)?;
        if self.clusters.is_empty() {
            return write!(f, " no backups found");
        }
        self.clusters.iter().try_for_each(|cluster| write!(f, "\n{cluster}"))
    }
}

impl fmt::Display for ClusterListing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClusterListing { cluster_id, snapshots, last_index, last_ms, bytes, holes, heartbeat } = self;
        write!(f, "cluster {cluster_id}, {} MiB", bytes.div_ceil(1 << 20))?;
        match (snapshots.first(), last_ms) {
            (Some(first), Some(last_ms)) => write!(
                f,
                ": from {} to {}, up to log entry {last_index}",
                DisplayTime(first.created_ms),
                DisplayTime(*last_ms)
            )?,
            _ => write!(f, ": no snapshot, so nothing can be restored")?,
        }
        heartbeat.iter().try_for_each(|heartbeat| write!(f, "\n  {heartbeat}"))?;
        for SnapshotListing { index, created_ms, bytes, checked, .. } in snapshots {
            let checked = if *checked { "checked" } else { "not checked" };
            write!(
                f,
                "\n  snapshot of {}, log entry {index}, {bytes} bytes, {checked}",
                DisplayTime(*created_ms)
            )?;
        }
        for Hole { after, next } in holes {
            write!(f, "\n  missing: log entries after {after} and before {next}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::contents::tests::contents;
    use super::*;

    #[test]
    fn the_listing_shows_the_restorable_period() {
        let contents = contents(&[(10, 1_798_113_600), (90, 1_798_135_200)], &[(11, 50), (60, 95)]);
        let told = ClusterListing::of(&contents, None).to_string();
        assert_eq!(
            told,
            "cluster 0000000000000001, 1 MiB: from 2026-12-24 12:00:00Z to 2026-12-24 18:00:00Z, up to log entry 95\n  \
             snapshot of 2026-12-24 12:00:00Z, log entry 10, 10 bytes, checked\n  \
             snapshot of 2026-12-24 18:00:00Z, log entry 90, 10 bytes, checked\n  \
             missing: log entries after 50 and before 60"
        );
        let none = Listing { store: "/b".to_owned(), clusters: vec![] };
        assert_eq!(none.to_string(), "/b: no backups found");
        let misspelt = Listing::of("/no/such/directory", &StoreSettings::default()).unwrap_err();
        assert_eq!(misspelt.to_string(), "/no/such/directory not found");
    }
}
