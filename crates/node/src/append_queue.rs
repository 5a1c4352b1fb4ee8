//! Group commit: queues the core's rounds of log writes until they are durable.

use std::collections::VecDeque;

use bytes::Bytes;
use ostler_engine::Persist;
use ostler_storage::{AppendError, Batch, Entry, HardState, Log, LogStart};
use ostler_types::NodeId;
use ostler_types::threshold::scaled;
use ostler_types::time::Millis;

/// Bounds of the limit on the bytes of entries in one write. A single round may exceed the limit. Two of the largest
/// writes stay below the size up to which the log extends a default segment, so the next segment is ready in time.
const APPEND_BYTES: (usize, usize) = (8 << 20, 120 << 20);
/// The limit is as much as the disk can write in this time, which is well below that of a stuck disk.
const LONGEST_WRITE_MS: Millis = Millis(4_000);
/// The limit is at most this many times the last write, whose duration may have been an exception.
const MAX_GROWTH: u64 = 4;

/// Queue of rounds that are not durable yet. All queued rounds share one write and one fsync.
#[derive(Default)]
pub struct AppendQueue {
    /// The rounds, oldest first: what each writes, and what waits for that.
    rounds: VecDeque<(Batch, DurableRounds)>,
    /// Number of rounds in the next write, or 0 until they are selected. They remain while the disk is full.
    selected: usize,
    /// Bytes of entries in the last write that was selected.
    bytes: usize,
    limit: usize,
    /// Bytes and duration of the last write that was [synced](Self::synced).
    previous: (u64, Millis),
}

/// Proof that rounds are durable, with the frames that may now be sent.
#[must_use = "the core must be notified"]
pub struct DurableRounds {
    number: u64,
    frames: Vec<(NodeId, Bytes)>,
}

impl AppendQueue {
    /// Queues a round. Rounds must be pushed in order.
    pub fn push(&mut self, mut round: Persist) {
        let waiting = DurableRounds { number: round.number, frames: std::mem::take(&mut round.then_send) };
        self.rounds.push_back((to_batch(round), waiting));
    }

    /// Whether nothing is left to write.
    pub fn is_drained(&self) -> bool {
        self.rounds.is_empty()
    }

    /// Selects the batches of the next write, unless already selected, and returns them. Later rounds wait for the
    /// following write.
    pub fn next_batches(&mut self) -> impl ExactSizeIterator<Item = &Batch> {
        self.select();
        self.rounds.range(..self.selected).map(|(batch, _)| batch)
    }

    fn select(&mut self) {
        if self.selected == 0 {
            self.bytes = 0;
            while self.bytes < scaled(APPEND_BYTES.0).max(self.limit)
                && let Some((batch, _)) = self.rounds.get(self.selected)
            {
                self.bytes += batch.entries.iter().map(|entry| entry.data.len()).sum::<usize>();
                self.selected += 1;
            }
        }
    }

    /// Writes the batches selected by [`next_batches`](Self::next_batches), with at most one fsync. Returns `None` if the queue was
    /// empty.
    ///
    /// # Errors
    /// See [`Log::append`]. After [`AppendError::Full`] nothing has changed, and the write can be retried.
    pub fn write(&mut self, log: &mut Log) -> Result<Option<DurableRounds>, AppendError> {
        if self.is_drained() {
            return Ok(None);
        }
        self.select();
        let (batches, waiting): (Vec<_>, Vec<_>) = self.rounds.drain(..self.selected).unzip();
        if let Err(error) = log.append(&batches) {
            batches.into_iter().zip(waiting).rev().for_each(|round| self.rounds.push_front(round));
            // A part of a large write may fit, and let a snapshot free more space.
            if std::mem::take(&mut self.limit) > scaled(APPEND_BYTES.0) {
                self.selected = 0;
            }
            return Err(error);
        }
        self.selected = 0;
        Ok(waiting.into_iter().reduce(|mut all, mut next| {
            all.frames.append(&mut next.frames);
            DurableRounds { number: next.number, ..all }
        }))
    }

    /// Records the duration of the last write. If that is mostly the latency of the fsync, the writes of a backlog grow quickly.
    pub fn synced(&mut self, took: Millis) {
        let bytes = self.bytes as u64;
        let (bytes_before, took_before) = std::mem::replace(&mut self.previous, (bytes, took));
        // Only a much smaller write shows which part of the duration depends on the size.
        let transfer = if bytes > 2 * bytes_before {
            let extra = took.get().saturating_sub(took_before.get());
            took.get().min(extra * bytes / (bytes - bytes_before))
        } else {
            took.get()
        };
        let latency = took.get() - transfer;
        let limit = bytes * LONGEST_WRITE_MS.get().saturating_sub(latency) / transfer.max(1);
        self.limit = (limit.min(MAX_GROWTH * bytes) as usize).min(scaled(APPEND_BYTES.1));
    }
}

impl DurableRounds {
    /// Reports the number of the last round to the core, then sends the deferred frames. The order matters: a
    /// candidate's log must be reported durable before its votes arrive.
    pub fn notify(self, core: impl FnOnce(u64), mut send: impl FnMut(NodeId, Bytes)) {
        core(self.number);
        self.frames.into_iter().for_each(|(node, frame)| send(node, frame));
    }
}

fn to_batch(round: Persist) -> Batch {
    let Persist { install, entries, hard_state, must_sync, .. } = round;
    Batch {
        log_start: install.map(|(index, term)| LogStart { index: index.0, term: term.0 }),
        entries: entries
            .into_iter()
            .map(|entry| Entry {
                term: entry.term.0,
                index: entry.index.0,
                kind: entry.kind as u8,
                data: entry.data,
            })
            .collect(),
        hard_state: hard_state.map(|state| HardState {
            term: state.term,
            vote: state.vote.0,
            commit: state.commit,
        }),
        must_sync,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use ostler_replication::{HardState as Vote, LogEntry};
    use ostler_storage::{DataDir, ExpectIdentity, Identity, LogOptions, SUBDIRECTORY, SimDisk};
    use ostler_types::{LogIndex, Term};

    use super::*;

    const ME: Identity = Identity { cluster_id: 1, node_id: 2 };

    fn options() -> LogOptions {
        LogOptions::with_segment_bytes(64 << 10)
    }

    fn log(disk: &SimDisk) -> Log {
        let data_dir = DataDir::open(Arc::new(disk.clone()), Path::new("/d"), Path::new("/d")).unwrap();
        data_dir.recover(ExpectIdentity::OrCreate(ME), options()).unwrap().log
    }

    fn round(number: u64, bytes: usize) -> Persist {
        let data = vec![1; bytes].into();
        let entry = LogEntry { term: Term(1), index: LogIndex(number), data, ..Default::default() };
        let then_send = vec![(NodeId(number), Bytes::from_static(b"has it"))];
        Persist { number, install: None, entries: vec![entry], hard_state: None, must_sync: true, then_send }
    }

    /// Returns the notifications in order.
    fn notifications(durable: DurableRounds) -> Vec<String> {
        let notifications = std::cell::RefCell::new(Vec::new());
        durable.notify(
            |number| notifications.borrow_mut().push(format!("core {number}")),
            |node, _| notifications.borrow_mut().push(format!("node {}", node.0)),
        );
        notifications.into_inner()
    }

    #[test]
    fn one_write_takes_all_rounds_and_the_core_is_notified_first() {
        let mut log = log(&SimDisk::new(1));
        let mut rounds = AppendQueue::default();
        assert!(rounds.write(&mut log).unwrap().is_none());
        rounds.push(round(1, 100));
        rounds.push(round(2, 100));
        assert_eq!(rounds.next_batches().len(), 2);
        rounds.push(round(3, 100));
        assert_eq!(notifications(rounds.write(&mut log).unwrap().unwrap()), ["core 2", "node 1", "node 2"]);
        assert!(!rounds.is_drained());
        assert_eq!(notifications(rounds.write(&mut log).unwrap().unwrap()), ["core 3", "node 3"]);
        assert!(rounds.is_drained());
        assert_eq!((log.last_index(), log.syncs()), (3, 2));
    }

    #[test]
    fn rounds_are_not_reported_while_the_disk_is_full() {
        let disk = SimDisk::new(1);
        let mut log = log(&disk);
        let mut rounds = AppendQueue::default();
        disk.set_capacity(Some(disk.used()));
        // More than a segment.
        rounds.push(round(1, 100 << 10));
        assert!(matches!(rounds.write(&mut log), Err(AppendError::Full(_))));
        rounds.push(round(2, 10));
        assert!(matches!(rounds.write(&mut log), Err(AppendError::Full(_))));
        disk.set_capacity(None);
        assert_eq!(notifications(rounds.write(&mut log).unwrap().unwrap()), ["core 1", "node 1"]);
        assert_eq!(notifications(rounds.write(&mut log).unwrap().unwrap()), ["core 2", "node 2"]);
    }

    #[test]
    fn everything_a_round_asks_for_is_in_the_log() {
        let disk = SimDisk::new(1);
        let mut log = log(&disk);
        let mut rounds = AppendQueue::default();
        for (number, vote) in [(11, 7), (12, 9)] {
            // The first round installs a snapshot.
            let install = (number == 11).then_some((LogIndex(10), Term(1)));
            let hard_state = Some(Vote { term: number, vote: NodeId(vote), commit: 10 });
            rounds.push(Persist { install, hard_state, ..round(number, 100) });
        }
        drop(rounds.write(&mut log).unwrap());
        drop(log);
        disk.power_cut(1);
        let directory = Path::new("/d").join(SUBDIRECTORY);
        let (_, recovered) = Log::open_into(
            Arc::new(disk),
            &directory,
            ExpectIdentity::Exactly(ME),
            options(),
            11,
            ostler_storage::EntrySink { retained_bytes: usize::MAX, take: &mut drop },
        )
        .unwrap();
        let indexes: Vec<u64> = recovered.entries.iter().map(|entry| entry.index).collect();
        assert_eq!((recovered.term_before, indexes), (Some(1), vec![11, 12]));
        let expected = HardState { term: 12, vote: 9, commit: 10 };
        assert_eq!(recovered.hard_state, Some(expected));
    }

    /// Returns a queue with this many rounds of 1 MiB.
    fn backlog(mib: u64) -> AppendQueue {
        let (mut rounds, data) = (AppendQueue::default(), Bytes::from(vec![0; 1 << 20]));
        for number in 1..=mib {
            let mut round = round(number, 0);
            round.entries[0].data = data.clone();
            rounds.push(round);
        }
        rounds
    }

    /// Returns the size in MiB and the duration of each write of a backlog, on a disk that has this latency and bandwidth.
    /// The backlog has built up during a small write, which took `first_ms`.
    fn drain(mib: u64, first_ms: u64, latency_ms: u64, mib_per_second: u64) -> Vec<(u64, u64)> {
        let (mut rounds, mut writes) = (backlog(mib), Vec::new());
        rounds.synced(Millis(first_ms));
        while !rounds.is_drained() {
            let mib = rounds.next_batches().len() as u64;
            let took_ms = latency_ms + mib * 1_000 / mib_per_second;
            rounds.rounds.drain(..std::mem::take(&mut rounds.selected));
            rounds.synced(Millis(took_ms));
            writes.push((mib, took_ms));
        }
        writes
    }

    #[test]
    fn a_backlog_takes_few_fsyncs_whatever_their_latency() {
        for latency_ms in [0, 500, 2_000, 3_000] {
            let sizes: Vec<u64> =
                drain(200, latency_ms, latency_ms, 200).iter().map(|write| write.0).collect();
            assert_eq!(sizes, [8, 32, 120, 40], "{latency_ms}");
        }
    }

    #[test]
    fn no_write_of_a_backlog_looks_like_a_stuck_disk() {
        for latency_ms in [0, 500, 2_000, 3_000] {
            for mib_per_second in [5, 20, 200] {
                let writes = drain(400, latency_ms, latency_ms, mib_per_second);
                assert!(
                    writes.iter().all(|&(_, ms)| ms <= 5_000),
                    "{latency_ms}, {mib_per_second}: {writes:?}"
                );
            }
        }
    }

    #[test]
    fn a_stall_that_is_taken_for_latency_makes_only_one_write_too_long() {
        assert_eq!(drain(80, 2_000, 0, 5), [(8, 1_600), (32, 6_400), (20, 4_000), (20, 4_000)]);
    }

    #[test]
    fn a_large_write_that_finds_the_disk_full_is_repeated_in_parts() {
        let disk = SimDisk::new(1);
        let (mut log, mut rounds) = (log(&disk), backlog(40));
        drop(rounds.write(&mut log).unwrap());
        rounds.synced(Millis(100));
        assert_eq!(rounds.next_batches().len(), 32);
        disk.set_capacity(Some(disk.used() + (12 << 20)));
        assert!(matches!(rounds.write(&mut log), Err(AppendError::Full(_))));
        assert_eq!(notifications(rounds.write(&mut log).unwrap().unwrap())[0], "core 16");
    }

    #[test]
    fn rounds_deferred_to_the_next_write_are_not_reported() {
        let mut log = log(&SimDisk::new(1));
        let mut rounds = AppendQueue::default();
        for (number, bytes) in [(1, APPEND_BYTES.0 - 1), (2, 1), (3, 1)] {
            rounds.push(round(number, bytes));
        }
        assert_eq!(notifications(rounds.write(&mut log).unwrap().unwrap()), ["core 2", "node 1", "node 2"]);
        assert_eq!(log.last_index(), 2);
        assert_eq!(notifications(rounds.write(&mut log).unwrap().unwrap()), ["core 3", "node 3"]);
    }
}
