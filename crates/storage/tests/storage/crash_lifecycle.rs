//! Cuts the power or kills the process at every file operation of a data directory's lifecycle: startup, appends,
//! votes, segment rollover, snapshots, purges, and installation of a received snapshot. Recovery must always succeed,
//! with all durable data and a prefix of the writes in progress.

use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use ostler_storage::{
    Batch, DataDir, Entry, ExpectIdentity, Fault, HardState, Identity, LogOptions, LogStart, Origin,
    RecoveredData, SimDisk, SnapshotMeta, SnapshotStore,
};

const ME: Identity = Identity { cluster_id: 0xc1, node_id: 1 };
const OTHER: Identity = Identity { cluster_id: 0xc1, node_id: 2 };
const OPTIONS: LogOptions = LogOptions { segment_bytes: 4096, reserve_bytes: 512 };
const STEPS: usize = 24;
const LIVES: u64 = 10;

/// A server's state: the term of each entry from index 1, and its newest term and vote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Data {
    terms: Vec<u64>,
    vote: (u64, u64),
}

/// The states that the directory may hold. The first is durable, and the others are attempted later states.
struct Known {
    possible: Vec<Data>,
    /// The newest snapshot that is known to be durable.
    snapshot: u64,
}

struct Server {
    data: RecoveredData,
    _lock: DataDir,
}

/// The process was killed or the machine lost power.
struct Died;

struct Random(u64);

impl Random {
    /// SplitMix64.
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }
}

/// Stands for the state after entries of these terms.
fn digest(terms: &[u64]) -> u64 {
    terms.iter().fold(7, |digest, term| (digest ^ term).wrapping_mul(0x0100_0000_01b3).rotate_left(5))
}

fn entry(term: u64, index: u64) -> Entry {
    Entry { term, index, kind: 0, data: vec![(term + index) as u8; (index * 37 % 700) as usize].into() }
}

fn meta(identity: Identity, terms: &[u64]) -> SnapshotMeta {
    SnapshotMeta {
        identity,
        index: terms.len() as u64,
        term: *terms.last().expect("there is an entry"),
        zxid: 0,
        conf_state: Vec::new(),
        created_ms: 0,
        origin: Origin::Local,
    }
}

fn write_snapshot(
    store: &SnapshotStore,
    identity: Identity,
    terms: &[u64],
) -> Result<ostler_storage::SnapshotInfo, Died> {
    let mut writer = store.create(&meta(identity, terms)).map_err(|_| Died)?;
    writer.push(&digest(terms).to_le_bytes()).map_err(|_| Died)?;
    writer.finish(1, digest(terms).into()).map_err(|_| Died)
}

impl Server {
    fn start(disk: &SimDisk) -> Result<Server, String> {
        let lock = DataDir::open(Arc::new(disk.clone()), Path::new("/data"), Path::new("/log"));
        let lock = lock.map_err(|error| error.to_string())?;
        let data = lock.recover(ExpectIdentity::OrCreate(ME), OPTIONS).map_err(|error| error.to_string())?;
        Ok(Server { data, _lock: lock })
    }

    /// Returns the recovered data: the snapshot's last index, the state at that index, and the rest.
    fn found(&self) -> (u64, u64, Data) {
        let mut known = [0; 8];
        let (mut index, mut state) = (0, digest(&[]));
        if let Some(info) = &self.data.snapshot {
            self.data.snapshots.read(info).unwrap().read_exact(&mut known).unwrap();
            (index, state) = (info.meta.index, u64::from_le_bytes(known));
        }
        let entries = &self.data.recovered.entries;
        let terms = entries.iter().map(|found| {
            assert_eq!(found, &entry(found.term, found.index));
            found.term
        });
        let hard_state = self.data.recovered.hard_state.unwrap_or_default();
        (index, state, Data { terms: terms.collect(), vote: (hard_state.term, hard_state.vote) })
    }

    /// Writes a batch that leads through these states.
    fn append(&mut self, known: &mut Known, batch: Batch, states: Vec<Data>) -> Result<(), Died> {
        known.possible.extend(states);
        self.data.log.append(&[Batch { must_sync: true, ..batch }]).map_err(|_| Died)?;
        known.possible.drain(..known.possible.len() - 1);
        Ok(())
    }

    fn step(&mut self, known: &mut Known, random: &mut Random) -> Result<(), Died> {
        let now = known.possible[0].clone();
        let (last, (term, _)) = (now.terms.len() as u64, now.vote);
        match random.below(12) {
            0..6 if term > 0 => {
                let mut next = now;
                // A new leader may replace entries that are not committed.
                let is_new_leader = random.below(4) == 0 && last > known.snapshot;
                let term = term + u64::from(is_new_leader);
                if is_new_leader {
                    next.terms.truncate((known.snapshot + random.below(last - known.snapshot)) as usize);
                }
                let (mut entries, mut states) = (Vec::new(), Vec::new());
                for _ in 0..=random.below(3) {
                    next.terms.push(term);
                    entries.push(entry(term, next.terms.len() as u64));
                    states.push(next.clone());
                }
                let hard_state = is_new_leader.then_some(HardState { term, vote: 0, commit: known.snapshot });
                if is_new_leader {
                    next.vote = (term, 0);
                    states.push(next);
                }
                self.append(known, Batch { entries, hard_state, ..Batch::default() }, states)
            }
            0..8 => {
                let vote = (term + 1, 1 + random.below(3));
                let hard_state = Some(HardState { term: vote.0, vote: vote.1, commit: known.snapshot });
                self.append(known, Batch { hard_state, ..Batch::default() }, vec![Data { vote, ..now }])
            }
            8 => self.data.log.prepare_spare().map_err(|_| Died),
            9..11 if last > known.snapshot => {
                write_snapshot(&self.data.snapshots, ME, &now.terms)?;
                known.snapshot = last;
                if let Some(up_to) = self.data.snapshots.log_purge_limit(2).map_err(|_| Died)? {
                    self.data.log.purge(up_to).map_err(|_| Died)?;
                }
                self.data.snapshots.purge(2).map_err(|_| Died)?;
                Ok(())
            }
            11 if term > 0 => self.take_over(known, random),
            _ => Ok(()),
        }
    }

    /// Installs a received snapshot that is ahead of the log.
    fn take_over(&mut self, known: &mut Known, random: &mut Random) -> Result<(), Died> {
        let mut new = known.possible[0].clone();
        let last = new.terms.len() as u64 + 1 + random.below(4);
        new.terms.truncate(known.snapshot as usize);
        new.terms.resize(last as usize, new.vote.0);
        let (info, bytes) = sent(&new.terms);
        let mut incoming = self.data.snapshots.receive(last).map_err(|_| Died)?;
        incoming.push(&bytes).map_err(|_| Died)?;
        known.possible.push(new.clone());
        incoming.adopt(ME, &info.ticket()).map_err(|_| Died)?;
        // Recovery completes the installation.
        known.possible.drain(..1);
        known.snapshot = last;
        let (term, vote) = new.vote;
        let log_start = Some(LogStart { index: last, term });
        let hard_state = Some(HardState { term, vote, commit: last });
        self.append(known, Batch { log_start, hard_state, ..Batch::default() }, vec![new])
    }
}

/// A snapshot of another server, and its file.
fn sent(terms: &[u64]) -> (ostler_storage::SnapshotInfo, Vec<u8>) {
    let disk = SimDisk::new(1);
    ostler_storage::Disk::create_dir_all(&disk, Path::new("/other")).unwrap();
    let store = SnapshotStore::open(Arc::new(disk), Path::new("/other")).unwrap();
    let Ok(info) = write_snapshot(&store, OTHER, terms) else { panic!("this disk is well") };
    let mut bytes = vec![0; info.file_bytes as usize];
    store.open_file(&info.ticket()).unwrap().unwrap().read_at(&mut bytes, 0).unwrap();
    (info, bytes)
}

impl Known {
    fn nothing() -> Known {
        Known { possible: vec![Data::default()], snapshot: 0 }
    }

    /// Checks that the recovered state is one of the possible states, and makes it the durable state.
    fn settle(&mut self, server: &Server, when: &str) {
        let (index, state, rest) = server.found();
        let is_it = |data: &&Data| {
            let (before, after) = data.terms.split_at(data.terms.len().min(index as usize));
            before.len() as u64 == index
                && digest(before) == state
                && after == rest.terms
                && data.vote == rest.vote
        };
        let found = self.possible.iter().rev().find(is_it).cloned();
        let is_there = index >= self.snapshot;
        let Some(found) = found.filter(|_| is_there) else {
            panic!(
                "{when}: a snapshot of {index}, not before {}, and {rest:?} behind it, where there may be {:?}",
                self.snapshot, self.possible
            );
        };
        (self.possible, self.snapshot) = (vec![found], index);
    }
}

/// Runs a server until an injected fault stops it.
fn live(disk: &SimDisk, known: &mut Known, random: &mut Random, steps: usize) -> Result<(), Died> {
    let mut server = Server::start(disk).map_err(|why| {
        assert!(disk.crashed(), "{why}");
        Died
    })?;
    known.settle(&server, "at a start");
    for _ in 0..steps {
        server.step(known, random)?;
    }
    Ok(())
}

fn everywhere(end: impl Fn(&SimDisk, u64)) {
    for life in 0..LIVES {
        let begin = || (SimDisk::new(life), Known::nothing(), Random(life));
        let (disk, mut known, mut random) = begin();
        assert!(live(&disk, &mut known, &mut random, STEPS).is_ok(), "life {life}");
        for at in 0..disk.ops() {
            let when = format!("life {life}, which ended at operation {at}");
            let (disk, mut known, mut random) = begin();
            disk.fail_at(at, Fault::Crash);
            // A file that could not be removed is not fatal.
            let _ = live(&disk, &mut known, &mut random, STEPS);
            assert!(disk.crashed(), "{when}");
            end(&disk, at);
            // Some runs crash again during startup.
            disk.fail_at(at % 17, Fault::Crash);
            let mut server = Server::start(&disk);
            if server.is_err() && disk.crashed() {
                end(&disk, at + 1);
                server = Server::start(&disk);
            }
            disk.clear_faults();
            let mut server = server.unwrap_or_else(|why| panic!("{when}: {why}"));
            known.settle(&server, &when);
            for _ in 0..3 {
                assert!(server.step(&mut known, &mut random).is_ok(), "{when}");
            }
            drop(server);
            disk.power_cut(at);
            let server = Server::start(&disk).unwrap_or_else(|why| panic!("{when}, and later: {why}"));
            known.settle(&server, &format!("{when}, and later"));
        }
    }
}

#[test]
fn power_may_fail_at_any_operation() {
    everywhere(SimDisk::power_cut);
}

#[test]
fn a_process_may_die_at_any_operation() {
    everywhere(|disk, _| disk.kill());
}
