//! A seeded in-memory disk that simulates the worst behaviour of real disks.
//!
//! Unsynced data is kept separate from durable data. [`SimDisk::power_cut`] decides from a seed, for each sector and
//! each directory entry, which changes reached the medium. [`SimDisk::kill`] simulates a process crash: no data is
//! lost, but none becomes durable. Errors and crashes can be injected at any operation.
//!
//! There are three simplifications: directories are durable once created, the entries of a renamed directory are
//! durable, and reads always return the newest bytes, as through a page cache. No clock or external randomness is used,
//! so the same seed and the same calls give the same result.

mod node;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use node::Node;

use crate::disk::{Disk, DiskFile, DiskLock, LockError, OpenMode};

/// A fault injected at one operation; see [`SimDisk::fail_at`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The device fails. A write may be partial. After a failed sync some of the data is durable. The rest stays
    /// readable but never becomes durable, because its pages are marked clean.
    Eio,
    /// The disk is full: creating and writing fail, the latter perhaps in part, even over bytes that exist (as on
    /// a copy-on-write file system). Other operations are not affected.
    Enospc,
    /// The process dies before, in the middle of or after the operation; everything fails until
    /// [`SimDisk::kill`] or [`SimDisk::power_cut`].
    Crash,
}

/// A simulated disk. Clones share the same state.
#[derive(Clone)]
pub struct SimDisk {
    inner: Arc<Mutex<Inner>>,
}

struct Inner {
    nodes: BTreeMap<u64, Node>,
    next_node: u64,
    names: BTreeMap<PathBuf, u64>,
    durable_names: BTreeMap<PathBuf, u64>,
    /// Changes to directory entries since the last sync of their directory, oldest first.
    pending_names: Vec<NameChange>,
    dirs: BTreeSet<PathBuf>,
    durable_dirs: BTreeSet<PathBuf>,
    locks: BTreeMap<PathBuf, String>,
    /// Incremented at each process restart. Handles from an earlier incarnation are invalid.
    incarnation: u64,
    crashed: bool,
    ops: u64,
    reads: u64,
    fail: Option<Planned>,
    fail_read_at: Option<u64>,
    capacity: Option<u64>,
    random: Random,
}

#[derive(Clone, Copy)]
struct Planned {
    at: u64,
    fault: Fault,
    from_then_on: bool,
}

/// An atomic change to directory entries.
#[derive(Clone, Default)]
struct NameChange {
    dir: PathBuf,
    binds: Vec<(PathBuf, Option<u64>)>,
    /// Directories that the change creates (`true`) or removes (`false`).
    dirs: Vec<(PathBuf, bool)>,
}

/// The kind of an operation. It decides which faults apply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Op {
    Create,
    Write,
    Sync,
    Name,
}

/// The outcome chosen for an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Succeeds,
    /// Do nothing, a part or all of it, and then fail.
    Failing(Fault),
}

impl SimDisk {
    /// Creates an empty disk. `seed` determines the effects of partially failed operations.
    pub fn new(seed: u64) -> SimDisk {
        let inner = Inner {
            nodes: BTreeMap::new(),
            next_node: 0,
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            pending_names: Vec::new(),
            dirs: BTreeSet::new(),
            durable_dirs: BTreeSet::new(),
            locks: BTreeMap::new(),
            incarnation: 0,
            crashed: false,
            ops: 0,
            reads: 0,
            fail: None,
            fail_read_at: None,
            capacity: None,
            random: Random(seed),
        };
        SimDisk { inner: Arc::new(Mutex::new(inner)) }
    }

    /// Returns the number of mutating operations so far: create, write, resize, sync, rename, remove and directory
    /// sync.
    pub fn ops(&self) -> u64 {
        self.state().ops
    }

    /// Returns the number of reads so far.
    pub fn reads(&self) -> u64 {
        self.state().reads
    }

    /// Makes only the `n`-th mutating operation from now fail (0 is the next).
    pub fn fail_at(&self, n: u64, fault: Fault) {
        let mut state = self.state();
        state.fail = Some(Planned { at: state.ops + n, fault, from_then_on: false });
    }

    /// Makes the `n`-th mutating operation from now and all later ones fail.
    pub fn fail_from(&self, n: u64, fault: Fault) {
        let mut state = self.state();
        state.fail = Some(Planned { at: state.ops + n, fault, from_then_on: true });
    }

    /// Makes the `n`-th read from now fail with `EIO`.
    pub fn fail_read_at(&self, n: u64) {
        let mut state = self.state();
        state.fail_read_at = Some(state.reads + n);
    }

    /// Removes all planned faults.
    pub fn clear_faults(&self) {
        let mut state = self.state();
        state.fail = None;
        state.fail_read_at = None;
    }

    /// Limits the sum of all file lengths. Operations that would exceed it fail with `ENOSPC`.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().capacity = bytes;
    }

    /// Whether [`set_capacity`](Self::set_capacity) has set a limit.
    pub fn is_limited(&self) -> bool {
        self.state().capacity.is_some()
    }

    /// Sum of all file lengths.
    pub fn used(&self) -> u64 {
        self.state().used()
    }

    /// The memory that the simulation of its files takes besides their contents: the writes and deletions that a power cut may undo.
    pub fn overhead(&self) -> usize {
        let state = self.state();
        state.nodes.values().map(Node::memory).sum::<usize>() - state.used() as usize
    }

    /// Whether a planned crash has happened.
    pub fn crashed(&self) -> bool {
        self.state().crashed
    }

    /// Simulates a process crash: handles and locks become invalid, and files keep their newest bytes, synced or not.
    pub fn kill(&self) {
        self.state().restart();
    }

    /// Simulates a power failure. `seed` decides which unsynced changes survive. Each sector reverts to its state after
    /// one of its writes, and each change to a directory entry is either kept or lost.
    pub fn power_cut(&self, seed: u64) {
        let mut state = self.state();
        let state = &mut *state;
        let mut random = Random(seed);
        for node in state.nodes.values_mut() {
            node.power_cut(&mut random);
        }
        let style = random.below(4);
        let kept_prefix = random.below(state.pending_names.len() as u64 + 1);
        for (i, change) in std::mem::take(&mut state.pending_names).into_iter().enumerate() {
            let keep = match style {
                0 => false,
                1 => true,
                2 => (i as u64) < kept_prefix,
                _ => random.below(2) == 0,
            };
            if keep {
                change.apply(&mut state.durable_names, &mut state.durable_dirs);
            }
        }
        state.names = state.durable_names.clone();
        state
            .durable_dirs
            .extend(state.names.keys().flat_map(|path| parent(path).ancestors()).map(Path::to_owned));
        state.dirs = state.durable_dirs.clone();
        let named: BTreeSet<u64> = state.names.values().copied().collect();
        state.nodes.retain(|id, _| named.contains(id));
        state.restart();
    }

    /// Whether a power cut could change the bytes of one of these files.
    pub fn has_unsynced(&self, which: impl Fn(&Path) -> bool) -> bool {
        let state = self.state();
        let mut unsynced = state.names.iter().filter(|(_, id)| !state.nodes[id].is_synced());
        unsynced.any(|(path, _)| which(path))
    }

    /// The file's bytes as a reader sees them now; `None` if there is no such file.
    pub fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state();
        state.names.get(path).map(|id| state.nodes[id].current().to_vec())
    }

    /// Corrupts an existing file durably, bypassing its writer.
    pub fn damage(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state();
        let id = *state.names.get(path).unwrap_or_else(|| panic!("{} does not exist", path.display()));
        state.nodes.get_mut(&id).expect("names lead to nodes").damage(change);
    }

    /// Removes a file durably, bypassing its writer.
    pub fn lose(&self, path: &Path) {
        let mut state = self.state();
        state.names.remove(path);
        state.durable_names.remove(path);
        state.pending_names.retain(|change| change.binds.iter().all(|(bound, _)| bound != path));
    }

    /// An independent copy of the disk, with the same files, durable or not, and without faults and locks.
    pub fn fork(&self) -> SimDisk {
        let state = self.state();
        let copy = SimDisk::new(state.random.0);
        {
            let mut inner = copy.state();
            inner.nodes = state.nodes.clone();
            inner.next_node = state.next_node;
            inner.names = state.names.clone();
            inner.durable_names = state.durable_names.clone();
            inner.pending_names = state.pending_names.clone();
            inner.dirs = state.dirs.clone();
            inner.durable_dirs = state.durable_dirs.clone();
        }
        copy
    }

    fn state(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, node: u64, incarnation: u64) -> Box<dyn DiskFile> {
        Box::new(SimFile { disk: self.clone(), node, incarnation })
    }
}

impl Inner {
    fn restart(&mut self) {
        self.incarnation += 1;
        self.crashed = false;
        self.locks.clear();
        self.fail = None;
        self.fail_read_at = None;
    }

    fn used(&self) -> u64 {
        self.names.values().map(|id| self.nodes[id].current().len() as u64).sum()
    }

    fn alive(&self, incarnation: u64) -> io::Result<()> {
        if self.crashed || incarnation != self.incarnation { Err(dead()) } else { Ok(()) }
    }

    /// Counts a mutating operation and chooses its outcome.
    fn begin(&mut self, op: Op) -> io::Result<Outcome> {
        self.alive(self.incarnation)?;
        let now = self.ops;
        self.ops += 1;
        let Some(planned) = self.fail else { return Ok(Outcome::Succeeds) };
        let due = now == planned.at || planned.from_then_on && now > planned.at;
        let applies = planned.fault != Fault::Enospc || matches!(op, Op::Create | Op::Write);
        if !due || !applies {
            return Ok(Outcome::Succeeds);
        }
        if planned.fault == Fault::Crash {
            self.crashed = true;
        }
        Ok(Outcome::Failing(planned.fault))
    }

    /// Decides whether an atomic operation takes effect. It may take effect and still fail.
    fn whole(&mut self, go: Outcome) -> (bool, io::Result<()>) {
        match go {
            Outcome::Succeeds => (true, Ok(())),
            Outcome::Failing(Fault::Crash) => (self.random.below(2) == 0, Err(dead())),
            Outcome::Failing(fault) => (false, Err(fault.error())),
        }
    }

    fn change_names(&mut self, dir: &Path, binds: Vec<(PathBuf, Option<u64>)>) {
        self.change(NameChange { dir: dir.to_owned(), binds, dirs: Vec::new() });
    }

    fn change(&mut self, change: NameChange) {
        change.apply(&mut self.names, &mut self.dirs);
        self.pending_names.push(change);
    }

    /// Makes the pending changes in the selected directories durable.
    fn sync_names(&mut self, is_synced: impl Fn(&Path) -> bool) {
        for change in self.pending_names.extract_if(.., |change| is_synced(&change.dir)) {
            change.apply(&mut self.durable_names, &mut self.durable_dirs);
        }
    }

    /// Returns the changes that renaming a file or directory causes.
    fn renamed(&self, from: &Path, to: &Path) -> io::Result<NameChange> {
        let mut change = NameChange { dir: parent(to).to_owned(), ..NameChange::default() };
        if let Some(&id) = self.names.get(from) {
            change.binds = vec![(from.to_owned(), None), (to.to_owned(), Some(id))];
            return Ok(change);
        }
        if !self.dirs.contains(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if self.names.keys().any(|path| path.starts_with(to)) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        let moved = |path: &Path| path.strip_prefix(from).ok().map(|rest| to.join(rest));
        for (path, &id) in &self.names {
            if let Some(new) = moved(path) {
                change.binds.extend([(path.clone(), None), (new, Some(id))]);
            }
        }
        for path in &self.dirs {
            if let Some(new) = moved(path) {
                change.dirs.extend([(path.clone(), false), (new, true)]);
            }
        }
        Ok(change)
    }

    fn read_allowed(&mut self, incarnation: u64) -> io::Result<()> {
        self.alive(incarnation)?;
        let now = self.reads;
        self.reads += 1;
        if self.fail_read_at == Some(now) { Err(Fault::Eio.error()) } else { Ok(()) }
    }

    fn available(&self, wanted: u64) -> u64 {
        self.capacity.map_or(wanted, |capacity| wanted.min(capacity.saturating_sub(self.used())))
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<PathBuf, u64>, dirs: &mut BTreeSet<PathBuf>) {
        for (path, target) in &self.binds {
            match target {
                Some(id) => names.insert(path.clone(), *id),
                None => names.remove(path),
            };
        }
        for (path, is_there) in &self.dirs {
            if *is_there {
                dirs.insert(path.clone());
            } else {
                dirs.remove(path);
            }
        }
    }
}

impl Fault {
    fn error(self) -> io::Error {
        match self {
            Fault::Eio => io::Error::other("injected I/O error"),
            Fault::Enospc => io::ErrorKind::StorageFull.into(),
            Fault::Crash => dead(),
        }
    }
}

fn dead() -> io::Error {
    io::Error::other("the simulated process is dead")
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new(""))
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.state();
        state.alive(state.incarnation)?;
        let incarnation = state.incarnation;
        if mode != OpenMode::CreateNew {
            let id = *state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
            return Ok(self.file(id, incarnation));
        }
        if state.names.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        if !state.dirs.contains(parent(path)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let go = state.begin(Op::Create)?;
        let (happens, result) = state.whole(go);
        let id = state.next_node;
        if happens {
            state.next_node += 1;
            state.nodes.insert(id, Node::default());
            state.change_names(parent(path), vec![(path.to_owned(), Some(id))]);
        }
        result.map(|()| self.file(id, incarnation))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        let change = state.renamed(from, to)?;
        let go = state.begin(Op::Name)?;
        let (happens, result) = state.whole(go);
        if happens {
            // The entries of a renamed directory become durable.
            state.sync_names(|dir| dir.starts_with(from));
            state.change(change);
        }
        result
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        if !state.names.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let go = state.begin(Op::Name)?;
        let (happens, result) = state.whole(go);
        if happens {
            state.change_names(parent(path), vec![(path.to_owned(), None)]);
        }
        result
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        if !self.state().dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let files: Vec<PathBuf> =
            self.state().names.keys().filter(|path| path.starts_with(dir)).cloned().collect();
        files.iter().try_for_each(|path| self.remove(path))?;
        let mut state = self.state();
        let go = state.begin(Op::Name)?;
        let (happens, result) = state.whole(go);
        if happens {
            let gone = state.dirs.iter().filter(|path| path.starts_with(dir));
            let dirs = gone.map(|path| (path.clone(), false)).collect();
            state.change(NameChange { dir: parent(dir).to_owned(), binds: Vec::new(), dirs });
        }
        result
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut state = self.state();
        let incarnation = state.incarnation;
        state.read_allowed(incarnation)?;
        if !state.dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let below = state.names.keys().chain(&state.dirs).filter(|path| parent(path) == dir);
        let mut names: Vec<String> = below
            .filter_map(|path| path.file_name())
            .map(|name| name.to_string_lossy().into_owned())
            .collect();
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        let go = state.begin(Op::Sync)?;
        let (happens, result) = state.whole(go);
        if happens {
            state.sync_names(|synced| synced == dir);
        }
        result
    }

    fn free_bytes(&self, _dir: &Path) -> io::Result<u64> {
        let state = self.state();
        state.alive(state.incarnation)?;
        Ok(state.available(u64::MAX))
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        state.alive(state.incarnation)?;
        // Sync the parents, as `RealDisk` does. A directory of this name may just have been renamed, and replaying that
        // rename must not affect the new directory's files.
        let missing: Vec<&Path> = dir.ancestors().filter(|dir| !state.dirs.contains(*dir)).collect();
        state.sync_names(|synced| missing.iter().any(|dir| dir.parent() == Some(synced)));
        state.dirs.extend(dir.ancestors().map(Path::to_owned));
        state.durable_dirs.extend(dir.ancestors().map(Path::to_owned));
        Ok(())
    }

    fn lock(&self, path: &Path, note: &str) -> Result<Box<dyn DiskLock>, LockError> {
        let mut state = self.state();
        state.alive(state.incarnation)?;
        if let Some(holder) = state.locks.get(path) {
            return Err(LockError::Held { holder: holder.trim().to_owned() });
        }
        state.locks.insert(path.to_owned(), note.to_owned());
        Ok(Box::new(SimLock { disk: self.clone(), path: path.to_owned(), incarnation: state.incarnation }))
    }

    fn lock_holder(&self, path: &Path) -> io::Result<Option<String>> {
        Ok(self.state().locks.get(path).map(|note| note.trim().to_owned()))
    }
}

struct SimLock {
    disk: SimDisk,
    path: PathBuf,
    incarnation: u64,
}

impl DiskLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.incarnation == self.incarnation {
            state.locks.remove(&self.path);
        }
    }
}

struct SimFile {
    disk: SimDisk,
    node: u64,
    incarnation: u64,
}

impl DiskFile for SimFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut state = self.disk.state();
        state.read_allowed(self.incarnation)?;
        let bytes = state.node(self.node)?.current();
        let rest = usize::try_from(offset).ok().and_then(|at| bytes.get(at..)).unwrap_or_default();
        let n = rest.len().min(buf.len());
        buf[..n].copy_from_slice(&rest[..n]);
        Ok(n)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        state.alive(self.incarnation)?;
        let go = state.begin(Op::Write)?;
        let (mut done, mut result) = match go {
            Outcome::Succeeds => (buf.len(), Ok(())),
            Outcome::Failing(fault) => (state.random.partial(buf.len()), Err(fault.error())),
        };
        let end = offset + done as u64;
        let len = state.node(self.node)?.current().len() as u64;
        let grows = end.saturating_sub(len);
        let available = state.available(grows);
        if available < grows {
            done = (end - (grows - available)).saturating_sub(offset) as usize;
            result = Err(Fault::Enospc.error());
        }
        state.node(self.node)?.write(offset as usize, &buf[..done]);
        result
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.set_len(len.max(self.len()?))
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.state();
        state.alive(self.incarnation)?;
        let go = state.begin(Op::Sync)?;
        let mut random = Random(state.random.next());
        let node = state.node(self.node)?;
        match go {
            Outcome::Succeeds => {
                node.sync();
                Ok(())
            }
            Outcome::Failing(Fault::Crash) => {
                if random.below(2) == 0 {
                    node.sync();
                }
                Err(dead())
            }
            Outcome::Failing(fault) => {
                node.fail_sync(&mut random);
                Err(fault.error())
            }
        }
    }

    fn len(&self) -> io::Result<u64> {
        let mut state = self.disk.state();
        state.alive(self.incarnation)?;
        Ok(state.node(self.node)?.current().len() as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        state.alive(self.incarnation)?;
        let go = state.begin(Op::Write)?;
        let grows = len.saturating_sub(state.node(self.node)?.current().len() as u64);
        if state.available(grows) < grows {
            return Err(Fault::Enospc.error());
        }
        let (happens, result) = state.whole(go);
        if happens {
            state.node(self.node)?.set_len(len as usize);
        }
        result
    }
}

impl Inner {
    fn node(&mut self, id: u64) -> io::Result<&mut Node> {
        self.nodes.get_mut(&id).ok_or_else(dead)
    }
}

/// Writes of up to this many bytes are atomic if the process crashes.
const SHORT_WRITE: usize = 128;

/// SplitMix64 (Steele, Lea, Flood 2014): small, and good enough to choose faults.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Chooses the number of bytes that a failed write completes. A short write lies within one page, so it is atomic.
    fn partial(&mut self, len: usize) -> usize {
        if len <= SHORT_WRITE { self.below(2) as usize * len } else { self.below(len as u64 + 1) as usize }
    }

    /// A number below `bound`, 0 if that is 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        let value = self.next();
        if bound == 0 { 0 } else { value % bound }
    }
}

#[cfg(test)]
mod tests;
