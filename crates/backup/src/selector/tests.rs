//! An ensemble and its copy back up to one store, in random orders. The servers follow the steps of the backup threads, and other
//! servers act between a poll and the writes after it. Both sides have the same node ids and host names, and often the same terms.

use std::io::Read;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::*;
use crate::backend::{FileInfo, Result, StorageBackend};
use crate::{Contents, PlaceError, SavedSnapshot, retention};

const CLUSTER: u64 = 0xc1;
const SEEDS: u64 = 40;
/// A round is a second, which is also the interval between polls.
const ROUNDS: u64 = 120;
const PEER_WAIT: Duration = Duration::from_secs(20);
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(5);
const BEGIN_MS: u64 = 1_798_113_600_000;

/// A folder whose files cannot be read.
const FORBIDDEN: &str = "00000000000000f0";

#[derive(Default)]
struct Memory(Mutex<BTreeMap<String, Bytes>>);

impl StorageBackend for Memory {
    fn folders(&self) -> Result<Vec<String>> {
        let names = BTreeSet::from_iter(self.0.lock().unwrap().keys().map(|name| name[..16].to_owned()));
        Ok(names.into_iter().collect())
    }

    fn list(&self, folder: &str, after: &str) -> Result<Vec<FileInfo>> {
        let files = self.0.lock().unwrap();
        let info = |(name, bytes): (&String, &Bytes)| FileInfo {
            name: name[folder.len() + 1..].to_owned(),
            bytes: bytes.len() as u64,
        };
        Ok(files.range(format!("{folder}/{after}\0")..format!("{folder}0")).map(info).collect())
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        if name.starts_with(FORBIDDEN) {
            return Err(PlaceError::Failed { place: name.to_owned(), source: "permission denied".into() });
        }
        let bytes =
            self.0.lock().unwrap().get(name).cloned().ok_or_else(|| PlaceError::Missing(name.to_owned()))?;
        Ok(bytes.slice(range.start as usize..bytes.len().min(range.end as usize)))
    }

    fn write(&self, name: &str, content: &mut dyn Read) -> Result<()> {
        let mut bytes = Vec::new();
        content.read_to_end(&mut bytes).unwrap();
        self.0.lock().unwrap().insert(name.to_owned(), bytes.into());
        Ok(())
    }

    fn create(&self, name: &str, content: &[u8]) -> Result<bool> {
        let mut files = self.0.lock().unwrap();
        Ok(!files.contains_key(name) && files.insert(name.to_owned(), content.to_vec().into()).is_none())
    }

    fn remove(&self, name: &str) -> Result<()> {
        self.0.lock().unwrap().remove(name);
        Ok(())
    }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) % bound
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

struct Side {
    log: Vec<Entry>,
    members: Vec<Member>,
    leader: usize,
    keep: Duration,
    is_running: bool,
    has_store: bool,
    is_idle: bool,
    /// The folders that it has changed.
    changed: BTreeSet<u64>,
}

#[derive(Default)]
struct Member {
    selector: Option<FolderSelector>,
    position: BackupPosition,
    /// The log has the entries after this index.
    purged: u64,
    /// The result of the last poll, until the writes after it.
    polled: Option<(Selected, ServerView)>,
    folder: Option<u64>,
    /// The file that the next one replaces.
    short: Option<SavedLog>,
}

struct MemberLog<'a> {
    entries: &'a [Entry],
    purged: u64,
}

impl OwnLog for MemberLog<'_> {
    fn entry(&mut self, index: u64) -> Result<OwnEntry, LogReadError> {
        Ok(match self.entries.get(index as usize - 1) {
            Some(_) if index <= self.purged => OwnEntry::Purged,
            Some(entry) => OwnEntry::Committed(entry.clone()),
            None => OwnEntry::Later,
        })
    }

    fn last(&self) -> u64 {
        self.entries.len() as u64
    }
}

/// A snapshot, or a restored state: the data of all entries.
fn state_of(entries: &[Entry]) -> Vec<u8> {
    entries.iter().flat_map(|entry| entry.data.iter().copied().chain(*b";")).collect()
}

impl Side {
    fn new(members: usize) -> Side {
        Side {
            log: Vec::new(),
            members: (0..members).map(|_| Member::default()).collect(),
            leader: 0,
            keep: Duration::from_secs(10),
            is_running: false,
            has_store: true,
            is_idle: false,
            changed: BTreeSet::new(),
        }
    }

    /// Copies the disks.
    fn copy(&self) -> Side {
        let disk = |member: &Member| Member {
            position: member.position,
            purged: member.purged,
            ..Member::default()
        };
        Side { log: self.log.clone(), members: self.members.iter().map(disk).collect(), ..Side::new(0) }
    }

    fn term(&self) -> u64 {
        self.log.last().map_or(0, |entry| entry.term)
    }

    fn append(&mut self, term: u64, data: String) {
        self.log.push(Entry { term, index: self.log.len() as u64 + 1, kind: 0, data: data.into() });
    }

    fn write(&mut self, random: &mut Random) {
        self.append(self.term(), format!("{:08x}", random.below(1 << 32)));
    }

    fn elect(&mut self, random: &mut Random) {
        self.leader = random.below(self.members.len() as u64) as usize;
        self.append(self.term() + 1, String::new());
    }

    fn start(&mut self, random: &mut Random) {
        self.is_running = true;
        self.elect(random);
        (0..self.members.len()).for_each(|member| self.restart(member, random));
    }

    fn restart(&mut self, at: usize, random: &mut Random) {
        let config = SelectorConfig {
            identity: Identity { cluster_id: CLUSTER, node_id: at as u64 },
            base_folder: CLUSTER,
            writer: format!("zk{at}"),
            interval: Duration::from_secs(1),
            keep: self.keep,
            peer_wait: PEER_WAIT,
        };
        let Member { position, purged, .. } = self.members[at];
        let selector = Some(FolderSelector::new(config, position));
        self.members[at] = Member { selector, position, purged, ..Member::default() };
        // It registers its boot.
        self.write(random);
    }

    fn poll(&mut self, at: usize, store: &Store, (now, wall_ms): (Instant, u64), lag: usize) {
        let authority = match self.members.len() {
            1 => Authority::OnlyVoter,
            _ if at == self.leader => Authority::Leader,
            _ => Authority::Follower,
        };
        let is_writer = self.members.len() == 1 || at == usize::from(self.leader == 0);
        let member = &mut self.members[at];
        let selector = member.selector.as_mut().unwrap();
        if !self.has_store {
            return selector.interrupt();
        }
        // A server has applied its own boot before it serves.
        let lags = authority == Authority::Follower && member.folder.is_some();
        let entries = &self.log[..self.log.len() - if lags { lag } else { 0 }];
        let view =
            ServerView { now, wall_ms, applied: entries.len() as u64, znodes: 0, authority, is_writer };
        let selected =
            selector.poll(store, &mut MemberLog { entries, purged: member.purged }, &view).unwrap();
        member.position = selector.position();
        member.folder = selected.map(|selected| selected.folder);
        member.polled = selected.filter(|selected| selected.is_writable).map(|selected| (selected, view));
    }

    fn back_up(&mut self, at: usize, store: &Store, random: &mut Random) {
        let Some((Selected { folder, mut end, is_new, .. }, view)) = self.members[at].polled.take() else {
            return;
        };
        let has_peer =
            self.members.iter().any(|member| member.folder == Some(folder) && member.purged <= end);
        let is_stalled = random.chance(15);
        let (member, log) = (&mut self.members[at], &self.log[..view.applied as usize]);
        let selector = member.selector.as_mut().unwrap();
        // A standby server takes over sooner than a real one, so that several members write at once.
        let is_writer = view.is_writer || is_new || is_stalled;
        if is_writer && (end == 0 || end < member.purged && !has_peer) {
            let first =
                first_to_archive(&mut MemberLog { entries: log, purged: member.purged }, view.applied);
            end = end.max(first.unwrap() - 1);
        }
        if is_writer && (member.purged..view.applied).contains(&end) {
            let short = member
                .short
                .take()
                .filter(|it| (it.cluster_id, it.last) == (folder, end) && random.chance(70));
            let first = short.map_or(end + 1, |short| short.first);
            let identity = Identity { cluster_id: folder, node_id: at as u64 };
            let bytes = ArchivedLog { identity, entries: log[first as usize - 1..].to_vec() }.encode();
            let file = SavedLog {
                cluster_id: folder,
                first,
                last: view.applied,
                read_ms: view.wall_ms,
                bytes: bytes.len() as u64,
            };
            if selector.write_log(store, file, &bytes).unwrap() {
                short.inspect(|short| store.remove(&short.name()).unwrap());
                (member.short, end) = (Some(file), view.applied);
                self.changed.insert(folder);
            }
        }
        selector.renew_heartbeat(store, folder, &view).unwrap();
        member.position = selector.position();
        let contents = store.contents(folder).unwrap();
        if view.is_writer && end == view.applied && (!contents.is_whole() || random.chance(20)) {
            let saved = SavedSnapshot {
                cluster_id: folder,
                index: end,
                created_ms: view.wall_ms,
                bytes: 0,
                is_checked: true,
            };
            store.write(&saved.name(), &mut &*state_of(log)).unwrap();
            store.write(&saved.checked_name(), &mut &b""[..]).unwrap();
            self.changed.insert(folder);
            if contents.end() <= end {
                let keep = selector.keep(folder, view.wall_ms);
                self.prune(store, &contents, keep, view.wall_ms);
            }
        }
    }

    fn prune(&self, store: &Store, contents: &Contents, keep: Duration, wall_ms: u64) {
        for name in retention::expired(contents, keep, SNAPSHOT_INTERVAL, wall_ms) {
            if let Some(file) = contents.log.iter().find(|file| file.name() == name) {
                let own = &self.log[file.first as usize - 1..file.last as usize];
                assert!(store.read_log(file).unwrap() == own, "{name} of the other side is deleted");
            } else if name.ends_with(".snap") {
                let state = store.backend().read(&name, 0..u64::MAX).unwrap();
                assert!(state_of(&self.log).starts_with(&state), "{name} of the other side is deleted");
            }
            store.remove(&name).unwrap();
        }
    }
}

struct World {
    seed: u64,
    random: Random,
    store: Store,
    sides: Vec<Side>,
    started: Instant,
    round: u64,
}

impl World {
    /// Starts an ensemble or a standalone server, which then has its first backup.
    fn new(seed: u64) -> World {
        let mut random = Random(seed);
        let mut side = Side::new(if random.chance(50) { 1 } else { 3 });
        side.start(&mut random);
        let store = Store::new(Arc::new(Memory::default()));
        let mut world = World { seed, random, store, sides: vec![side], started: Instant::now(), round: 0 };
        (0..5).for_each(|_| world.round());
        world
    }

    fn add_copy(&mut self) {
        let mut copy = self.sides[0].copy();
        copy.keep = Duration::from_secs(1);
        copy.is_idle = self.random.chance(50);
        self.sides.push(copy);
    }

    /// Lets the clients write, and every server poll and back up once.
    fn round(&mut self) {
        self.round += 1;
        let time = (self.started + Duration::from_secs(self.round), BEGIN_MS + self.round * 1_000);
        let World { random, store, sides, .. } = self;
        let mut steps = Vec::new();
        for (number, side) in sides.iter_mut().enumerate().filter(|(_, side)| side.is_running) {
            (0..if side.is_idle { 0 } else { random.below(3) }).for_each(|_| side.write(random));
            steps.extend((0..side.members.len()).map(|member| (number, member, false)));
        }
        while !steps.is_empty() {
            match steps.swap_remove(random.below(steps.len() as u64) as usize) {
                (side, member, false) => {
                    let lag = if sides[side].is_idle { 0 } else { random.below(3) };
                    sides[side].poll(member, store, time, lag as usize);
                    steps.push((side, member, true));
                }
                (side, member, true) => sides[side].back_up(member, store, random),
            }
        }
    }

    /// Makes something happen that is part of a normal history.
    fn disturb(&mut self, side: usize) {
        let (side, random) = (&mut self.sides[side], &mut self.random);
        let member = random.below(side.members.len() as u64) as usize;
        match random.below(if side.is_running { 60 } else { 10 }) {
            0 if !side.is_running => side.start(random),
            0 => side.is_running = false,
            10..13 => side.elect(random),
            13..15 => side.restart(member, random),
            15..18 => side.is_idle ^= true,
            18 => side.has_store = false,
            19..24 => side.has_store = true,
            24..26 => side.members[member].purged = side.log.len().saturating_sub(5) as u64,
            _ => {}
        }
    }

    /// Replays the log after a snapshot, as a restore does.
    fn restore(&self, contents: &Contents, snapshot: &SavedSnapshot) -> Result<Vec<u8>, StoreError> {
        let last = contents.reach(snapshot.index);
        let entries = self.store.entries(contents, snapshot.index + 1).take((last - snapshot.index) as usize);
        let entries: Vec<Entry> = entries.collect::<Result<_, _>>()?;
        self.store.check_agreement(contents, last)?;
        Ok([&self.store.backend().read(&snapshot.name(), 0..u64::MAX)?[..], &state_of(&entries)].concat())
    }

    fn check_that_no_restore_mixes_the_sides(&self) {
        let states = Vec::from_iter(self.sides.iter().map(|side| state_of(&side.log)));
        for folder in self.store.clusters().unwrap() {
            let contents = self.store.contents(folder).unwrap();
            for snapshot in &contents.snapshots {
                match self.restore(&contents, snapshot) {
                    Ok(found) => {
                        assert!(states.iter().any(|state| state.starts_with(&found)), "seed {}", self.seed)
                    }
                    Err(error) => assert!(matches!(error, StoreError::Contradiction { .. }), "{error}"),
                }
            }
        }
    }

    /// Ends all faults. Returns the folder of each side, which restores all of its writes.
    fn settle(&mut self) -> Vec<u64> {
        for side in &mut self.sides {
            if !side.is_running {
                side.start(&mut self.random);
            }
            side.write(&mut self.random);
            (side.has_store, side.is_idle) = (true, true);
        }
        (0..4 * PEER_WAIT.as_secs()).for_each(|_| self.round());
        self.check_that_no_restore_mixes_the_sides();
        let folder_of = |side: &Side| {
            let (seed, folder) = (self.seed, side.members[0].folder);
            assert!(
                folder.is_some() && side.members.iter().all(|member| member.folder == folder),
                "seed {seed}"
            );
            let contents = self.store.contents(folder.unwrap()).unwrap();
            let restored = self.restore(&contents, contents.snapshots.last().unwrap());
            assert!(
                restored.is_ok_and(|state| state == state_of(&side.log)),
                "seed {seed}: writes are missing"
            );
            contents.cluster_id
        };
        self.sides.iter().map(folder_of).collect()
    }
}

#[test]
fn a_normal_history_stays_in_one_folder() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        for _ in 0..ROUNDS {
            world.disturb(0);
            world.round();
        }
        world.settle();
        assert_eq!(world.store.clusters().unwrap(), [CLUSTER], "seed {seed}");
    }
}

#[test]
fn a_copy_changes_nothing_in_the_folder_of_a_running_original() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        world.sides[0].is_idle = world.random.chance(70);
        world.add_copy();
        for _ in 0..ROUNDS {
            world.disturb(1);
            world.round();
        }
        assert_eq!(world.settle()[0], CLUSTER, "seed {seed}");
        assert!(!world.sides[1].changed.contains(&CLUSTER), "seed {seed}");
    }
}

#[test]
fn both_sides_get_complete_backups_and_a_warning_in_any_order() {
    let mut contradictions = 0;
    for seed in 0..2 * SEEDS {
        let mut world = World::new(seed);
        world.add_copy();
        if world.random.chance(50) {
            // The disks are copied during a stop, and both sides start at once.
            world.sides[0].is_running = false;
            (0..world.random.below(10)).for_each(|_| world.round());
            world.sides.iter_mut().for_each(|side| side.start(&mut world.random));
        }
        for round in 0..ROUNDS {
            (0..2).for_each(|side| world.disturb(side));
            world.round();
            if round % 10 == 0 {
                world.check_that_no_restore_mixes_the_sides();
            }
        }
        let folders = world.settle();
        for (side, [own, other]) in
            world.sides.iter().zip([[folders[0], folders[1]], [folders[1], folders[0]]])
        {
            let is_warned = |member: &Member| member.selector.as_ref().unwrap().rivals(own).contains(&other);
            assert!(side.members.iter().all(is_warned), "seed {seed}");
        }
        let base = world.store.contents(CLUSTER).unwrap();
        contradictions +=
            base.log.iter().any(|it| world.store.check_agreement(&base, it.last).is_err()) as u64;
    }
    assert!(contradictions >= SEEDS / 10, "only {contradictions} runs had simultaneous writes");
}

#[test]
fn a_folder_that_the_log_no_longer_reaches_is_continued_only_if_it_is_unchanged() {
    for (seed, has_original_written) in (0..4).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut world = World::new(seed);
        world.sides[0].is_idle = true;
        (0..3).for_each(|_| world.round());
        let mut copy = world.sides[0].copy();
        if has_original_written {
            world.sides[0].write(&mut world.random);
            (0..3).for_each(|_| world.round());
        }
        world.sides[0].is_running = false;
        (0..10).for_each(|_| copy.write(&mut world.random));
        copy.members.iter_mut().for_each(|member| member.purged = copy.log.len() as u64);
        copy.start(&mut world.random);
        world.sides.push(copy);
        (0..3 * PEER_WAIT.as_secs()).for_each(|_| world.round());
        let changed = Vec::from_iter(world.sides[1].changed.iter().map(|&folder| folder == CLUSTER));
        assert_eq!(changed, [!has_original_written], "seed {seed}");
    }
}

#[test]
fn a_side_that_has_left_a_folder_keeps_its_older_backups_for_its_own_period() {
    let mut world = World::new(1);
    world.add_copy();
    world.sides[0].is_running = false;
    world.sides[1].start(&mut world.random);
    (0..10).for_each(|_| world.round());
    world.sides[0].start(&mut world.random);
    while world.sides[0].members[0].folder.is_none() {
        world.round();
    }
    world.round();
    let selector = world.sides[1].members[0].selector.as_ref().unwrap();
    let keep_after = |seconds| selector.keep(CLUSTER, BEGIN_MS + (world.round + seconds) * 1_000);
    assert_eq!([keep_after(0), keep_after(10)], [world.sides[0].keep, world.sides[1].keep]);
}

#[test]
fn a_relocated_cluster_continues_only_a_folder_whose_entries_it_has() {
    for has_original_written in [false, true] {
        let mut world = World::new(2);
        world.sides[0].is_idle = true;
        world.round();
        let mut copy = world.sides[0].copy();
        if has_original_written {
            world.sides[0].write(&mut world.random);
            world.round();
        }
        copy.start(&mut world.random);
        copy.members
            .iter_mut()
            .for_each(|member| member.selector.as_mut().unwrap().config.base_folder = 0xd1);
        world.sides = vec![copy];
        world.round();
        let origin =
            world.store.heartbeat(0xd1).unwrap().unwrap().origin.map(|origin| (origin.kind, origin.from));
        assert_eq!(origin, (!has_original_written).then_some((OriginKind::Relocated, CLUSTER)));
    }
}

#[test]
fn a_folder_of_another_user_does_not_stop_the_backups() {
    let (store, mut side) = (Store::new(Arc::new(Memory::default())), Side::new(1));
    store.write(&format!("{FORBIDDEN}/file"), &mut &b""[..]).unwrap();
    side.start(&mut Random(1));
    side.poll(0, &store, (Instant::now(), BEGIN_MS), 0);
    assert_eq!(side.members[0].folder, Some(CLUSTER));
}

#[test]
fn an_upload_that_has_failed_and_arrived_is_recognized_without_the_log() {
    let (store, mut side, mut random) = (Store::new(Arc::new(Memory::default())), Side::new(1), Random(1));
    side.start(&mut random);
    side.poll(0, &store, (Instant::now(), BEGIN_MS), 0);
    let identity = Identity { cluster_id: CLUSTER, node_id: 0 };
    let (bytes, last) = (ArchivedLog { identity, entries: side.log.clone() }.encode(), side.log.len() as u64);
    let file = SavedLog { cluster_id: CLUSTER, first: 1, last, read_ms: BEGIN_MS, bytes: bytes.len() as u64 };
    // The repetition of a request whose reply was lost finds the file.
    store.write(&file.name(), &mut &bytes[..]).unwrap();
    assert!(!side.members[0].selector.as_mut().unwrap().write_log(&store, file, &bytes).unwrap());
    side.write(&mut random);
    side.members[0].purged = last;
    side.poll(0, &store, (Instant::now(), BEGIN_MS), 0);
    assert_eq!(side.members[0].folder, Some(CLUSTER));
}
