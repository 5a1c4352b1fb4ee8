//! Finds the values and the lists of children that are near `jute.maxbuffer`.
//!
//! Large requests and replies point to them at once. A slow scan finds those that no client of this server has transferred, so that
//! writes pay nothing for an index.

use std::collections::BTreeMap;

use ostler_analysis::limits::{Limit, LimitKind};
use ostler_engine::near;
use ostler_tree::{View, ZnodeKey};
use ostler_types::Zxid;
use ostler_types::time::{Millis, MonoTime};
use ostler_wire::frame::{DEFAULT_MAX_BUFFER, LENGTH_BYTES};

use super::of_znode;
use crate::state_reader::TimedReader;

/// Slots that are scanned under one lock, and locks in one run: a million znodes in two minutes.
const SLOTS_PER_LOCK: u32 = 2_048;
const LOCKS_PER_RUN: usize = 4;
/// Znodes of each kind that are followed.
const FOLLOWED: usize = 16;
/// The size of a list is estimated from this many names.
const SAMPLED_NAMES: usize = 8;
/// Children that one run visits to measure lists, apart from the rest of the last list.
const CHILDREN_PER_RUN: u32 = 20_000;
/// The header of a reply, the length of its value or list, and a Stat.
const OVERHEAD_BYTES: u64 = 16 + 4 + 68;
/// A list far beyond the limit is evidently not read by a client with that limit, unless it was requested, or seen to grow, within this time.
const ACTIVE_WITHIN: Millis = Millis(3_600_000);
/// A list that is far below the limit is counted again after this time.
const RECOUNT_INTERVAL: Millis = Millis(60_000);

#[derive(Default)]
pub(super) struct LargeZnodes {
    /// The next slot, during a scan.
    cursor: Option<u32>,
    /// The zxid at the start of the last scan.
    scanned: Option<Zxid>,
    followed: BTreeMap<(LimitKind, String), Followed>,
}

#[derive(Clone, Copy, Default)]
struct Followed {
    bytes: u64,
    /// The time and the pzxid at which the children were counted.
    measured: Option<(MonoTime, Zxid)>,
    active: Option<MonoTime>,
}

impl LargeZnodes {
    /// Continues the scan, and returns all entries. `transferred` has the paths of recent large packets.
    pub(super) fn find(
        &mut self,
        reader: &TimedReader<'_>,
        max_frame: u64,
        transferred: Vec<String>,
        now: MonoTime,
    ) -> Option<Vec<Limit>> {
        let limits = [
            (LimitKind::ValueSize, max_frame),
            (LimitKind::ListSize, max_frame.max(DEFAULT_MAX_BUFFER as u64)),
        ];
        for path in transferred {
            let state = reader.read()?;
            if let Some(znode) = state.view().lookup(&path) {
                self.consider(&state.view(), znode, limits, Some(now));
            }
        }
        self.scan(reader, limits)?;
        self.measure(reader, limits[1].1, now)?;
        let limit_of = |kind| limits[usize::from(kind == LimitKind::ListSize)].1;
        self.followed.retain(|&(kind, _), it| {
            is_candidate(
                kind,
                it.bytes,
                limit_of(kind),
                it.active.is_some_and(|at| now.since(at) < ACTIVE_WITHIN),
            )
        });
        let listed = self
            .followed
            .iter()
            .filter(|((kind, _), it)| it.measured.is_some() && it.bytes >= near(limit_of(*kind)));
        Some(
            listed
                .map(|((kind, path), it)| {
                    of_znode(*kind, path.clone(), limit_of(*kind).saturating_sub(it.bytes))
                })
                .collect(),
        )
    }

    fn scan(&mut self, reader: &TimedReader<'_>, limits: [(LimitKind, u64); 2]) -> Option<()> {
        let zxid = reader.summary().zxid;
        if self.cursor.is_none() && self.scanned.replace(zxid) != Some(zxid) {
            self.cursor = Some(0);
        }
        for _ in 0..LOCKS_PER_RUN {
            let Some(cursor) = self.cursor else { break };
            let state = reader.read()?;
            let view = state.view();
            self.cursor =
                state.scan_znodes(cursor, SLOTS_PER_LOCK, |znode| self.consider(&view, znode, limits, None));
        }
        Some(())
    }

    fn consider(
        &mut self,
        view: &View<'_>,
        znode: ZnodeKey,
        limits: [(LimitKind, u64); 2],
        requested: Option<MonoTime>,
    ) {
        for (kind, limit) in limits {
            let bytes = estimate(kind, view, znode);
            if !is_candidate(kind, bytes, limit, requested.is_some()) {
                continue;
            }
            let path =
                Some(view.path(znode)).filter(|path| !path.is_empty()).unwrap_or_else(|| "/".to_owned());
            let followed =
                self.followed.entry((kind, path)).or_insert(Followed { bytes, ..Followed::default() });
            followed.active = requested.or(followed.active);
            let of_kind = || self.followed.iter().filter(|(key, _)| key.0 == kind);
            if of_kind().count() > FOLLOWED
                && let Some((smallest, _)) = of_kind().min_by_key(|(_, it)| it.bytes)
            {
                self.followed.remove(&smallest.clone());
            }
        }
    }

    /// Updates the sizes, beginning with those that have waited longest.
    fn measure(&mut self, reader: &TimedReader<'_>, list_limit: u64, now: MonoTime) -> Option<()> {
        let (mut due, mut budget) = (Vec::from_iter(&mut self.followed), CHILDREN_PER_RUN);
        due.sort_by_key(|(_, followed)| followed.measured);
        for ((kind, path), followed) in due {
            let read = |view: &View<'_>| {
                view.lookup(path).map(|znode| {
                    (estimate(*kind, view, znode), view.stat(znode).pzxid, view.child_count(znode))
                })
            };
            let (bytes, pzxid, children) = read(&reader.read()?.view()).unwrap_or_default();
            let is_urgent = bytes.max(followed.bytes) >= list_limit / 2;
            let is_due = followed.measured.is_none_or(|(at, known)| {
                known != pzxid
                    && (is_urgent || followed.active > Some(at) || now.since(at) >= RECOUNT_INTERVAL)
            });
            if is_due && bytes > followed.bytes.max(list_limit) {
                followed.active = Some(now);
            }
            if *kind == LimitKind::ValueSize
                || children == 0
                || bytes > 2 * list_limit && children > CHILDREN_PER_RUN
            {
                (followed.bytes, followed.measured) = (bytes, Some((now, pzxid)));
            } else if budget > 0 && is_due {
                let (tree, mut bytes) = (reader.pin()?, OVERHEAD_BYTES);
                tree.for_each_child(tree.read(|view| view.lookup(path)).ok()??, |view, child| {
                    bytes += entry_bytes(view.name_bytes(child))
                })
                .ok()?;
                (followed.bytes, followed.measured, budget) =
                    (bytes, Some((now, pzxid)), budget.saturating_sub(children));
            }
        }
        Some(())
    }
}

/// The margin for lists covers the error of an estimate.
fn is_candidate(kind: LimitKind, bytes: u64, limit: u64, is_active: bool) -> bool {
    match kind {
        LimitKind::ListSize => {
            is_active && bytes > OVERHEAD_BYTES || (limit / 16..=2 * limit).contains(&bytes)
        }
        _ => bytes >= near(limit),
    }
}

/// Returns the size of the reply with the value, or about that of the reply with the list.
#[inline]
fn estimate(kind: LimitKind, view: &View<'_>, znode: ZnodeKey) -> u64 {
    let children = u64::from(view.child_count(znode));
    OVERHEAD_BYTES
        + match kind {
            LimitKind::ListSize if children == 0 => 0,
            LimitKind::ListSize => {
                view.child_names(znode).take(SAMPLED_NAMES).map(entry_bytes).sum::<u64>() * children
                    / children.min(SAMPLED_NAMES as u64)
            }
            _ => view.data(znode).map_or(0, |data| data.len() as u64),
        }
}

fn entry_bytes(name: &[u8]) -> u64 {
    (LENGTH_BYTES + name.len()) as u64
}
