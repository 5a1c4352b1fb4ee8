//! The thread that serves snapshot downloads to the super user (protocol, "Snapshots"). These are ordinary snapshots:
//! they are purged with the others when no reader is left.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use ostler_engine::{SnapshotName, SnapshotRead};
use ostler_platform::bandwidth_limit::BandwidthLimit;
use ostler_storage::{SnapshotError, SnapshotFile, SnapshotInfo, SnapshotStore};
use ostler_types::{ErrorCode, LogIndex, Zxid};
use serde_json::json;

use crate::combiner::CoreSender;
use crate::messages::{CoreEvent, DownloadEvent, SnapshotRequester, WorkerHandle, WorkerMessage};

/// Size of one part of a download, well below the limit of stock clients (jute.maxbuffer, 1 MiB). Clients resume by
/// part number after a restart, so this must be the same on every server and in every release.
const PART_BYTES: u64 = 256 << 10;
/// An idle file is closed after this time. Only then is the space of a purged file freed.
const CLOSE_AFTER: Duration = Duration::from_secs(60);
/// Maximum number of open files. Additional readers are still served, unless their file has been purged.
pub const OPEN_FILES: usize = 4;

struct OpenSnapshot {
    name: SnapshotName,
    file: SnapshotFile,
    used: Instant,
}

pub struct SnapshotDownloads {
    store: SnapshotStore,
    workers: Vec<WorkerHandle>,
    core: CoreSender,
    pace: BandwidthLimit,
    open: Vec<OpenSnapshot>,
}

impl SnapshotDownloads {
    pub fn new(
        store: SnapshotStore,
        workers: Vec<WorkerHandle>,
        core: CoreSender,
        pace: BandwidthLimit,
    ) -> SnapshotDownloads {
        SnapshotDownloads { store, workers, core, pace, open: Vec::new() }
    }

    /// Serves requests until the workers and the core have stopped.
    pub fn run(&mut self, events: &Receiver<DownloadEvent>) {
        loop {
            let event = if self.open.is_empty() {
                events.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                events.recv_timeout(CLOSE_AFTER)
            };
            self.open.retain(|open| open.used.elapsed() < CLOSE_AFTER);
            match event {
                Ok(DownloadEvent::Asked(requester, SnapshotRead::New)) => {
                    // The core runs until shutdown.
                    let _ = self.core.send(CoreEvent::SaveSnapshot(requester));
                }
                Ok(DownloadEvent::Asked(requester, SnapshotRead::Part { name, part })) => {
                    let answer = self.part(name, part);
                    self.answer(requester, answer);
                }
                Ok(DownloadEvent::Written(requesters, index)) => {
                    let answer = index.ok_or(ErrorCode::ThrottledOp).and_then(|index| self.describe(index));
                    for requester in requesters {
                        self.answer(requester, answer.clone());
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn answer(&self, requester: SnapshotRequester, answer: Result<Vec<u8>, ErrorCode>) {
        match requester {
            SnapshotRequester::Client { frontend, connection } => {
                self.workers[frontend.0 as usize].send(WorkerMessage::Snapshot(connection, answer));
            }
            SnapshotRequester::Operator(sender) => {
                // The requester may have timed out.
                let _ = sender.send(answer);
            }
        }
    }

    /// Returns the JSON description that a client needs to download and verify the file.
    fn describe(&mut self, index: LogIndex) -> Result<Vec<u8>, ErrorCode> {
        let file = self.open(index)?;
        let SnapshotInfo { meta, digest, file_bytes, records, .. } = file.info();
        let description = json!({
            "version": 1,
            "name": name_of(file.info()).to_string(),
            "index": meta.index,
            "zxid": Zxid(meta.zxid).to_string(),
            "created_ms": meta.created_ms,
            "znodes": records,
            "digest": format!("{digest:032x}"),
            "bytes": file_bytes,
            "part_bytes": PART_BYTES,
        });
        // An open file can be read even after it was purged.
        self.keep(file);
        Ok(description.to_string().into_bytes())
    }

    fn part(&mut self, name: SnapshotName, part: u64) -> Result<Vec<u8>, ErrorCode> {
        let at = match self.open.iter().position(|open| open.name == name) {
            Some(at) => at,
            None => {
                let file = self.open(name.index)?;
                if name_of(file.info()) != name {
                    return Err(ErrorCode::NoNode);
                }
                self.keep(file)
            }
        };
        let open = &mut self.open[at];
        let file_bytes = open.file.info().file_bytes;
        let offset = part.checked_mul(PART_BYTES).filter(|&offset| offset < file_bytes);
        let offset = offset.ok_or(ErrorCode::NoNode)?;
        let bytes = PART_BYTES.min(file_bytes - offset);
        let now = Instant::now();
        std::thread::sleep(self.pace.reserve(bytes, now).saturating_duration_since(now));
        open.used = Instant::now();
        let mut answer = vec![0; bytes as usize];
        match open.file.read_at(&mut answer, offset) {
            Ok(read) if read == answer.len() => Ok(answer),
            Ok(_) => {
                tracing::error!(file = %open.file.info().path.display(), "a snapshot file was truncated during a download");
                Err(ErrorCode::ThrottledOp)
            }
            Err(error) => {
                tracing::error!(%error, "failed to read a snapshot for download");
                Err(ErrorCode::ThrottledOp)
            }
        }
    }

    fn open(&self, index: LogIndex) -> Result<SnapshotFile, ErrorCode> {
        match self.store.open_file_at(index.0) {
            Ok(file) => file.ok_or(ErrorCode::NoNode),
            Err(SnapshotError::Disk(error)) => {
                tracing::error!(%error, "failed to read a snapshot for download");
                Err(ErrorCode::ThrottledOp)
            }
            Err(error) => {
                tracing::error!(%error, "a snapshot requested for download is corrupt");
                Err(ErrorCode::NoNode)
            }
        }
    }

    /// Caches an open file, evicting the least recently used one if the cache is full. Returns its index.
    fn keep(&mut self, file: SnapshotFile) -> usize {
        let open = OpenSnapshot { name: name_of(file.info()), file, used: Instant::now() };
        if self.open.len() < OPEN_FILES {
            self.open.push(open);
            return self.open.len() - 1;
        }
        let oldest = (0..OPEN_FILES).min_by_key(|&at| self.open[at].used).expect("there are some");
        self.open[oldest] = open;
        oldest
    }
}

fn name_of(info: &SnapshotInfo) -> SnapshotName {
    SnapshotName { index: LogIndex(info.meta.index), created_ms: info.meta.created_ms }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;
    use std::sync::mpsc::channel;

    use ostler_datadir::testing::{store_on, write_snapshot};
    use ostler_engine::FrontendId;
    use ostler_storage::SimDisk;
    use tokio::sync::oneshot;

    use super::*;
    use crate::core::core_thread::tests::CONNECTION;

    fn archive(disk: &SimDisk) -> SnapshotDownloads {
        SnapshotDownloads::new(store_on(disk), Vec::new(), CoreSender::new().0, BandwidthLimit::new(None))
    }

    #[test]
    fn a_snapshot_is_read_in_the_described_parts() {
        let disk = SimDisk::new(1);
        let (mut archive, mut noise) = (archive(&disk), vec![0; 300 << 10]);
        getrandom::fill(&mut noise).unwrap();
        let info = write_snapshot(&archive.store, 5, &noise);
        let (name, file) = (name_of(&info), disk.contents(&info.path).unwrap());
        let description: serde_json::Value =
            serde_json::from_slice(&archive.describe(name.index).unwrap()).unwrap();
        let expected = [json!("5-5"), json!(file.len()), json!(262_144)];
        assert_eq!(["name", "bytes", "part_bytes"].map(|key| description[key].clone()), expected);
        assert!([0, 1].map(|part| archive.part(name, part).unwrap()).concat() == file);
        let others = [SnapshotName { created_ms: 6, ..name }, SnapshotName { index: LogIndex(6), ..name }];
        for (name, part) in [(name, 2), (name, u64::MAX), (others[0], 0), (others[1], 0)] {
            assert_eq!(archive.part(name, part), Err(ErrorCode::NoNode), "{name}/{part}");
        }

        // A part takes a millisecond.
        archive.pace = BandwidthLimit::new(NonZeroU64::new(PART_BYTES * 1_000));
        let began = Instant::now();
        archive.part(name, 0).unwrap();
        let next = archive.pace.reserve(0, began);
        archive.part(name, 0).unwrap();
        assert!(Instant::now() >= next);

        disk.damage(&info.path, |bytes| bytes.truncate(bytes.len() - 1));
        assert_eq!(archive.part(name, 1), Err(ErrorCode::ThrottledOp));
    }

    #[test]
    fn the_files_that_were_used_last_can_be_read_after_they_are_purged() {
        let mut archive = archive(&SimDisk::new(1));
        let names = [1, 2, 3, 4, 5, 6].map(|index| name_of(&write_snapshot(&archive.store, index, &[])));
        let first_parts = [0, 1, 2, 3, 0].map(|at| archive.part(names[at], 0).unwrap());
        assert!(first_parts.windows(2).all(|pair| pair[0] != pair[1]));
        archive.describe(names[4].index).unwrap();
        archive.store.purge(1).unwrap();
        assert_eq!(
            [0, 1, 2, 3, 4].map(|at| archive.part(names[at], 0).is_ok()),
            [true, false, true, true, true]
        );
    }

    #[test]
    fn requesters_are_answered_and_new_snapshots_are_requested_from_the_core() {
        let (poll, mut archive) = (mio::Poll::new().unwrap(), archive(&SimDisk::new(1)));
        let ((worker, messages), (core, to_core)) = (WorkerHandle::waking(&poll), CoreSender::new());
        (archive.workers, archive.core) = (vec![worker], core);
        let name = name_of(&write_snapshot(&archive.store, 5, &[]));
        let client = || SnapshotRequester::Client { frontend: FrontendId(0), connection: CONNECTION };
        let ((operator, mut description), (events, receiver)) = (oneshot::channel(), channel());
        for event in [
            DownloadEvent::Asked(client(), SnapshotRead::New),
            DownloadEvent::Written(vec![client()], None),
            DownloadEvent::Written(vec![SnapshotRequester::Operator(operator), client()], Some(name.index)),
            DownloadEvent::Asked(client(), SnapshotRead::Part { name, part: 1 }),
        ] {
            events.send(event).unwrap();
        }
        drop(events);
        archive.run(&receiver);
        assert!(matches!(to_core.try_recv(), Ok(CoreEvent::SaveSnapshot(_))));
        let answer = |message| match message {
            WorkerMessage::Snapshot(CONNECTION, answer) => answer,
            _ => panic!("it is about snapshots"),
        };
        let expected = [
            Err(ErrorCode::ThrottledOp),
            Ok(description.try_recv().unwrap().unwrap()),
            Err(ErrorCode::NoNode),
        ];
        assert_eq!(Vec::from_iter(messages.try_iter().map(answer)), expected);
    }

    #[test]
    fn an_idle_purged_file_is_closed() {
        let mut archive = archive(&SimDisk::new(1));
        let names = [1, 2, 3].map(|index| name_of(&write_snapshot(&archive.store, index, &[])));
        let (events, receiver) = channel();
        let answers = [names[0], names[1]].map(|name| {
            let (operator, description) = oneshot::channel();
            archive.part(name, 0).unwrap();
            events
                .send(DownloadEvent::Asked(
                    SnapshotRequester::Operator(operator),
                    SnapshotRead::Part { name, part: 0 },
                ))
                .unwrap();
            description
        });
        archive.open[0].used -= CLOSE_AFTER;
        // The test may stall.
        archive.open[1].used += CLOSE_AFTER * 60;
        archive.store.purge(1).unwrap();
        drop(events);
        archive.run(&receiver);
        assert_eq!(answers.map(|mut description| description.try_recv().unwrap().is_ok()), [false, true]);
    }
}
