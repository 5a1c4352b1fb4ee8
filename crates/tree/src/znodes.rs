//! Znodes in memory: a slab of znodes, one index from (parent, name) to znode, and children as linked lists.
//!
//! Slab and index grow in small steps, so that no single create pays for a reallocation of everything. The example `memory` measures
//! the cost of a znode.

mod bulk;
mod index;
mod meta;
mod packed;
mod znode;

use std::cmp::Ordering;
use std::fmt;

use crate::acl::AclCache;
use crate::digest::ContentHash;
use crate::pin::Pins;
use crate::snapshot::Stash;

pub(crate) use bulk::LinkError;
use index::NameIndex;
pub(crate) use meta::Meta;
pub use meta::Owner;
pub(crate) use packed::always_fits;
use znode::linked;
pub(crate) use znode::{OldData, Znode, utf8};

/// A znode's index in the slab. Ids are local to one server: they are reused, and are exported only inside a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ZnodeId(pub(crate) u32);

impl ZnodeId {
    pub(crate) const ROOT: ZnodeId = ZnodeId(0);
}

impl fmt::Debug for ZnodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// The id in a link that leads to no znode.
const NONE: u32 = u32::MAX;

/// The sums over znodes from which their memory is estimated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// Bytes of names and data.
    pub(crate) bytes: u64,
    /// Number of znodes that are not packed.
    pub(crate) unpacked: u64,
}

impl Usage {
    #[inline]
    pub(crate) fn of(znode: &Znode) -> Usage {
        let bytes = (znode.name_bytes().len() + znode.data_len()) as u64;
        Usage { bytes, unpacked: u64::from(!znode.is_packed()) }
    }

    fn add(&mut self, other: Usage) {
        (self.bytes, self.unpacked) = (self.bytes + other.bytes, self.unpacked + other.unpacked);
    }

    fn subtract(&mut self, other: Usage) {
        (self.bytes, self.unpacked) = (self.bytes - other.bytes, self.unpacked - other.unpacked);
    }
}

/// Slots per allocation. jemalloc adds a page to each allocation of 16 KiB or more.
const CHUNK: usize = 256;
/// Number of empty chunks that keep their memory for reuse. Further empty chunks are freed.
const SPARE_CHUNKS: usize = 64;

/// Nodes in one allocation.
struct Chunk {
    /// Slots up to the last one ever used. May be deallocated while the chunk is empty.
    slots: Vec<Option<Znode>>,
    /// Bitmap of the free slots.
    free: [u64; CHUNK / 64],
    live: usize,
    /// Whether it is in [`ZnodeStore::non_full`].
    is_non_full: bool,
}

impl Chunk {
    fn new() -> Chunk {
        Chunk { slots: Vec::new(), free: [u64::MAX; CHUNK / 64], live: 0, is_non_full: false }
    }

    fn first_free(&self) -> Option<usize> {
        let word = self.free.iter().position(|&word| word != 0)?;
        Some(word * 64 + self.free[word].trailing_zeros() as usize)
    }

    fn has_memory(&self) -> bool {
        self.slots.capacity() > 0
    }
}

/// All znodes.
pub(crate) struct ZnodeStore {
    chunks: Vec<Chunk>,
    /// Chunks with free slots. May include chunks that have since been filled or deallocated.
    non_full: Vec<u32>,
    /// Deallocated chunks, used when no other has a free slot. May include chunks that have since been reallocated.
    vacant: Vec<u32>,
    /// Number of empty chunks that are still allocated.
    spare: usize,
    live: usize,
    usage: Usage,
    index: NameIndex,
    /// Present during a snapshot walk.
    pub(crate) stash: Option<Stash>,
    pub(crate) pins: Pins,
}

impl ZnodeStore {
    /// An empty store; the first znode inserted must be the root.
    pub(crate) fn new(index_seed: u64) -> Self {
        ZnodeStore {
            chunks: Vec::new(),
            non_full: Vec::new(),
            vacant: Vec::new(),
            spare: 0,
            live: 0,
            usage: Usage::default(),
            index: NameIndex::new(index_seed),
            stash: None,
            pins: Pins::default(),
        }
    }

    /// Number of znodes, including the root.
    pub(crate) fn len(&self) -> usize {
        self.live
    }

    pub(crate) fn usage(&self) -> Usage {
        self.usage
    }

    /// Exclusive upper bound of all ids.
    pub(crate) fn slots(&self) -> u32 {
        u32::try_from(self.chunks.len() * CHUNK).unwrap_or(u32::MAX)
    }

    /// The znode in a slot, if it is in use.
    #[inline]
    pub(crate) fn slot(&self, id: ZnodeId) -> Option<&Znode> {
        self.chunks.get(id.0 as usize / CHUNK)?.slots.get(id.0 as usize % CHUNK)?.as_ref()
    }

    /// A znode known to exist.
    #[inline]
    pub(crate) fn get(&self, id: ZnodeId) -> &Znode {
        self.slot(id).expect("ids are only kept while their znode lives")
    }

    /// Changes a znode, after saving its current version for a snapshot walk and its Stat for the pins. `acls` has its list. Call
    /// [`save_data`](Self::save_data) first if the data are replaced.
    #[inline]
    pub(crate) fn edit<T>(
        &mut self,
        id: ZnodeId,
        acls: &AclCache,
        change: impl FnOnce(&mut Znode) -> T,
    ) -> T {
        self.stash_slot(id);
        let znode = occupied_mut(&mut self.chunks, id.0);
        self.pins.save_meta(id, znode, acls);
        self.usage.subtract(Usage::of(znode));
        let result = change(znode);
        self.usage.add(Usage::of(znode));
        result
    }

    /// The hash of a znode's path and data, for a caller that does not have the path.
    #[inline]
    pub(crate) fn content(&self, id: ZnodeId) -> ContentHash {
        let znode = self.get(id);
        if znode.is_packed() { znode.content(&self.path(id)) } else { znode.content("") }
    }

    /// Saves a znode's data for the pins, before they are replaced.
    pub(crate) fn save_data(&mut self, id: ZnodeId) {
        self.pins.save_data(id, occupied(&self.chunks, id.0));
    }

    /// The znode at `path`. "" and "/" are the root; anything that is not a valid path names nothing.
    pub(crate) fn lookup(&self, path: &str) -> Option<ZnodeId> {
        if path.is_empty() || path == "/" {
            return Some(ZnodeId::ROOT);
        }
        // For short names this is faster than `split`, which calls `memchr` and `memcmp` for each.
        let (mut id, mut rest) = (ZnodeId::ROOT, path.strip_prefix('/')?);
        while let Some(slash) = rest.bytes().position(|byte| byte == b'/') {
            (id, rest) = (self.child(id, &rest[..slash])?, &rest[slash + 1..]);
        }
        self.child(id, rest)
    }

    /// The znode at `path`, or its nearest ancestor that exists. `None` for a relative path.
    pub(crate) fn nearest(&self, path: &str) -> Option<ZnodeId> {
        let mut names = path.split('/');
        let root = names.next()?.is_empty().then_some(ZnodeId::ROOT);
        std::iter::successors(root, |&id| self.child(id, names.next()?)).last()
    }

    /// The child of `parent` with this name.
    pub(crate) fn child(&self, parent: ZnodeId, name: &str) -> Option<ZnodeId> {
        let key = self.index.key(parent.0, name.as_bytes());
        self.index.find(key, |id| {
            let znode = self.get(ZnodeId(id));
            (znode.tag, znode.parent) == (key.tag, parent.0) && znode.name_bytes() == name.as_bytes()
        })
    }

    /// Returns the children of a znode, oldest first on the server that created them. The order is not guaranteed.
    pub(crate) fn children(&self, id: ZnodeId) -> Children<'_> {
        let children = self.get(id).children();
        Children { znodes: self, next: children.first, left: children.count as usize }
    }

    /// The children of a znode from one of them on, or all.
    pub(crate) fn children_from(
        &self,
        parent: ZnodeId,
        first: Option<ZnodeId>,
    ) -> impl Iterator<Item = ZnodeId> + use<'_> {
        let first = first.or_else(|| linked(self.get(parent).children().first));
        std::iter::successors(first, move |&child| linked(self.get(child).next))
    }

    /// The znode after `id` when walking `top` and everything below it, parents first. Needs no stack, however
    /// deep the tree.
    pub(crate) fn next_below(&self, top: ZnodeId, id: ZnodeId) -> Option<ZnodeId> {
        let (mut at, mut znode) = (id, self.get(id));
        if let Some(child) = linked(znode.children().first) {
            return Some(child);
        }
        while at != top {
            if let Some(sibling) = linked(znode.next) {
                return Some(sibling);
            }
            at = ZnodeId(znode.parent);
            znode = self.get(at);
        }
        None
    }

    pub(crate) fn path(&self, id: ZnodeId) -> String {
        let mut end = self.path_len(id);
        let mut path = vec![b'/'; end.max(1)];
        for name in self.names_upwards(id) {
            path[end - name.len()..end].copy_from_slice(name);
            end -= 1 + name.len();
        }
        String::from_utf8(path).expect("names are stored from strings")
    }

    /// The length of a znode's path, or 0 for the root.
    pub(crate) fn path_len(&self, id: ZnodeId) -> usize {
        self.names_upwards(id).map(|name| 1 + name.len()).sum()
    }

    fn names_upwards(&self, id: ZnodeId) -> impl Iterator<Item = &[u8]> {
        let upwards = std::iter::successors(Some(self.get(id)), |at| Some(self.get(at.parent()?)));
        upwards.take_while(|at| at.parent != NONE).map(Znode::name_bytes)
    }

    /// Compares two znodes as their paths compare, without building the paths.
    pub(crate) fn compare_paths(&self, a: ZnodeId, b: ZnodeId) -> (Ordering, usize) {
        compare_paths(a, b, |id| self.get(id))
    }

    /// Adds a znode as the last child of `parent`, which has none of that name.
    pub(crate) fn insert(&mut self, parent: Option<ZnodeId>, znode: Znode) -> ZnodeId {
        let id = self.free_id();
        self.fill(id, znode);
        if let Some(parent) = parent {
            self.link(parent, id);
        }
        id
    }

    /// Reinserts a removed znode into its former slot, as the last child of its parent.
    pub(crate) fn reinsert(&mut self, id: ZnodeId, parent: Option<ZnodeId>, znode: Znode) {
        self.fill(id, znode);
        if let Some(parent) = parent {
            self.link(parent, id);
        }
    }

    /// Makes `id` the last child of `parent`, which has none of that name.
    fn link(&mut self, parent: ZnodeId, id: ZnodeId) {
        if self.get(parent).is_packed() {
            self.unpack(parent, self.content(parent));
        }
        self.append_children(parent, (id, id), 1);
        let Self { index, chunks, .. } = self;
        let znode = occupied_mut(chunks, id.0);
        let key = index.key(parent.0, znode.name_bytes());
        (znode.parent, znode.tag) = (parent.0, key.tag);
        index.insert(key, id.0, |other| occupied(chunks, other).tag);
    }

    /// Unpacks a packed znode. Its readers see no change, so neither the pins nor a snapshot walk save it.
    fn unpack(&mut self, id: ZnodeId, content: ContentHash) {
        occupied_mut(&mut self.chunks, id.0).unpack(content);
        self.usage.unpacked += 1;
    }

    /// Appends `count` znodes, which are linked from `first` to `last`, to the children of an unpacked znode.
    fn append_children(&mut self, parent: ZnodeId, (first, last): (ZnodeId, ZnodeId), count: u32) {
        self.get_mut(last).next = NONE;
        let children = self.get_mut(parent).children_mut();
        children.count += count;
        if children.first == NONE {
            children.first = first.0;
            occupied_mut(&mut self.chunks, first.0).previous = last.0;
        } else {
            let oldest = ZnodeId(children.first);
            let previous = std::mem::replace(&mut self.get_mut(oldest).previous, last.0);
            self.get_mut(ZnodeId(previous)).next = first.0;
            occupied_mut(&mut self.chunks, first.0).previous = previous;
        }
    }

    /// Takes out a znode without children. `acls` has its list.
    pub(crate) fn remove(&mut self, id: ZnodeId, acls: &AclCache) -> Znode {
        self.stash_slot(id);
        let znode = occupied(&self.chunks, id.0);
        self.pins.save_removed(id, znode, acls);
        debug_assert_eq!(znode.child_count(), 0);
        let Znode { parent, next, previous, .. } = *znode;
        if parent != NONE {
            let key = self.index.key(parent, znode.name_bytes());
            self.index.remove(key, id.0, |other| occupied(&self.chunks, other).tag);
            let children = self.get_mut(ZnodeId(parent)).children_mut();
            children.count -= 1;
            let first = children.first;
            if first == id.0 {
                children.first = next;
            } else {
                self.get_mut(ZnodeId(previous)).next = next;
            }
            // The successor, or for the last child the first one, points back past the gap.
            let after = if next != NONE { next } else { first };
            if after != id.0 {
                self.get_mut(ZnodeId(after)).previous = previous;
            }
        }
        self.clear(id)
    }

    /// A free slot.
    fn free_id(&mut self) -> ZnodeId {
        while let Some(&number) = self.non_full.last() {
            let chunk = &mut self.chunks[number as usize];
            if !chunk.has_memory() {
                self.vacant.push(number);
            } else if let Some(slot) = chunk.first_free() {
                return ZnodeId(number * CHUNK as u32 + slot as u32);
            }
            chunk.is_non_full = false;
            self.non_full.pop();
        }
        let vacant = std::iter::from_fn(|| self.vacant.pop());
        let mut vacant = vacant.filter(|&number| !self.chunks[number as usize].has_memory());
        let number = vacant.next().unwrap_or_else(|| {
            let number = self.chunks.len();
            // 4 billion znodes need 300 GB without their names and data.
            assert!((number + 1) * CHUNK < NONE as usize, "more than 2^32 - 1 znodes");
            self.chunks.push(Chunk::new());
            number as u32
        });
        ZnodeId(number * CHUNK as u32)
    }

    /// Puts a znode into a free slot.
    fn fill(&mut self, id: ZnodeId, znode: Znode) {
        self.stash_slot(id);
        self.pins.note_filled(id);
        let (number, slot) = (id.0 as usize / CHUNK, id.0 as usize % CHUNK);
        let chunk = &mut self.chunks[number];
        if !chunk.has_memory() {
            chunk.slots.reserve_exact(CHUNK);
            if !std::mem::replace(&mut chunk.is_non_full, true) {
                self.non_full.push(number as u32);
            }
        } else if chunk.live == 0 {
            self.spare -= 1;
        }
        if chunk.slots.len() <= slot {
            chunk.slots.resize_with(slot + 1, || None);
        }
        debug_assert!(chunk.slots[slot].is_none());
        self.usage.add(Usage::of(&znode));
        chunk.slots[slot] = Some(znode);
        chunk.free[slot / 64] &= !(1 << (slot % 64));
        chunk.live += 1;
        self.live += 1;
    }

    /// Takes the znode out of a slot.
    fn clear(&mut self, id: ZnodeId) -> Znode {
        let (number, slot) = (id.0 as usize / CHUNK, id.0 as usize % CHUNK);
        let chunk = &mut self.chunks[number];
        let znode = chunk.slots[slot].take().expect("ids are only kept while their znode lives");
        self.usage.subtract(Usage::of(&znode));
        chunk.free[slot / 64] |= 1 << (slot % 64);
        debug_assert!(chunk.live > 0 && self.live > 0, "the counts include every znode");
        chunk.live -= 1;
        self.live -= 1;
        if !std::mem::replace(&mut chunk.is_non_full, true) {
            self.non_full.push(number as u32);
        }
        if chunk.live == 0 {
            if self.spare < SPARE_CHUNKS {
                self.spare += 1;
            } else {
                chunk.slots = Vec::new();
            }
        }
        znode
    }

    fn stash_slot(&mut self, id: ZnodeId) {
        let Self { stash, chunks, .. } = self;
        if let Some(stash) = stash {
            let znode = chunks[id.0 as usize / CHUNK].slots.get(id.0 as usize % CHUNK);
            stash.keep(id, znode.and_then(Option::as_ref));
        }
    }

    /// Returns a znode for a change of its links.
    fn get_mut(&mut self, id: ZnodeId) -> &mut Znode {
        let znode = occupied_mut(&mut self.chunks, id.0);
        self.pins.save_family(id, znode);
        znode
    }
}

/// Compares two znodes as their paths compare. `get` provides their names and ancestors. Also returns the number of
/// ancestors that this has visited.
pub(crate) fn compare_paths<'z>(
    a: ZnodeId,
    b: ZnodeId,
    get: impl Fn(ZnodeId) -> &'z Znode,
) -> (Ordering, usize) {
    let (first, second) = (get(a), get(b));
    if first.parent() == second.parent() {
        return (first.name_bytes().cmp(second.name_bytes()), 0);
    }
    let upwards = |id| std::iter::successors(Some(id), |&id| get(id).parent());
    let (depth_a, depth_b) = (upwards(a).count(), upwards(b).count());
    let depth = depth_a.min(depth_b);
    let (fork_a, fork_b) = upwards(a)
        .skip(depth_a - depth)
        .zip(upwards(b).skip(depth_b - depth))
        .find(|&(a, b)| get(a).parent() == get(b).parent())
        .expect("both are below the root");
    // The slash takes part in the order: "/a-b" comes before "/a/b".
    let component = |fork, end| get(fork).name_bytes().iter().chain((fork != end).then_some(&b'/'));
    (component(fork_a, a).cmp(component(fork_b, b)), depth_a + depth_b)
}

#[inline]
fn occupied_mut(chunks: &mut [Chunk], id: u32) -> &mut Znode {
    let znode = &mut chunks[id as usize / CHUNK].slots[id as usize % CHUNK];
    znode.as_mut().expect("ids are only kept while their znode lives")
}

#[inline]
fn occupied(chunks: &[Chunk], id: u32) -> &Znode {
    let znode = &chunks[id as usize / CHUNK].slots[id as usize % CHUNK];
    znode.as_ref().expect("the index only holds living znodes")
}

/// Iterator over the children of a znode.
pub(crate) struct Children<'a> {
    znodes: &'a ZnodeStore,
    next: u32,
    left: usize,
}

impl Iterator for Children<'_> {
    type Item = ZnodeId;

    fn next(&mut self) -> Option<ZnodeId> {
        if self.next == NONE {
            return None;
        }
        let id = ZnodeId(self.next);
        self.next = self.znodes.get(id).next;
        self.left -= 1;
        Some(id)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Children<'_> {}

/// Walks all znodes below the root, parents first, and knows their paths.
pub(crate) struct PathCursor {
    id: ZnodeId,
    /// The root's is "".
    path: String,
}

impl PathCursor {
    pub(crate) fn at_root() -> Self {
        PathCursor { id: ZnodeId::ROOT, path: String::new() }
    }

    /// Returns the current znode and its path.
    pub(crate) fn znode(&self) -> (ZnodeId, &str) {
        (self.id, &self.path)
    }

    /// Goes to the next znode, if there is one.
    pub(crate) fn advance(&mut self, znodes: &ZnodeStore) -> bool {
        let Some(next) = znodes.next_below(ZnodeId::ROOT, self.id) else { return false };
        let znode = znodes.get(next);
        // Up to the parent of `next`, then down to `next`.
        let mut up = self.id;
        while Some(up) != znode.parent() {
            self.path.truncate(self.path.rfind('/').unwrap_or(0));
            up = znodes.get(up).parent().unwrap_or(ZnodeId::ROOT);
        }
        self.path.push('/');
        self.path.push_str(znode.name());
        self.id = next;
        true
    }
}

#[cfg(test)]
mod tests {
    use hashbrown::HashTable;
    use ostler_types::Zxid;

    use super::index::{Key, MIN_SHRINK_CAPACITY, TABLES};
    use super::*;
    use crate::acl::AclId;
    use crate::digest;

    #[test]
    fn the_nearest_znode_is_found_in_one_descent() {
        let znodes = crate::tree::Tree::built_in(0).znodes;
        let long = format!("/zookeeper/{}{}", "x".repeat(300_000), "/a".repeat(300_000));
        for (path, nearest) in
            [("", "/"), ("/", "/"), ("//zookeeper", "/"), ("/zookeeper", "/zookeeper"), (&long, "/zookeeper")]
        {
            assert_eq!(znodes.nearest(path), znodes.lookup(nearest));
        }
        assert_eq!(znodes.nearest("a/zookeeper"), None);
    }

    fn znode(name: &str) -> Znode {
        let meta = Meta {
            czxid: Zxid::ZERO,
            mzxid: Zxid::ZERO,
            pzxid: Zxid::ZERO,
            ctime: 0,
            mtime: 0,
            version: 0,
            cversion: 0,
            aversion: 0,
            owner: Owner::Persistent,
            acl: AclId(0),
        };
        Znode::new(meta, name.as_bytes(), None, digest::of_content("", None))
    }

    fn with_memory(znodes: &ZnodeStore) -> usize {
        znodes.chunks.iter().filter(|chunk| chunk.has_memory()).count()
    }

    fn index_capacity(znodes: &ZnodeStore) -> usize {
        znodes.index.tables.iter().map(HashTable::capacity).sum()
    }

    #[test]
    fn removing_znodes_frees_memory_and_slots() {
        const ZNODES: usize = 200 * CHUNK;
        let mut znodes = ZnodeStore::new(1);
        let root = znodes.insert(None, znode(""));
        for round in 0..2 {
            let ids: Vec<ZnodeId> =
                (0..ZNODES).map(|number| znodes.insert(Some(root), znode(&number.to_string()))).collect();
            assert_eq!(znodes.len(), ZNODES + 1);
            // Slots are used again.
            assert_eq!(znodes.slots() as usize, 201 * CHUNK, "round {round}");
            assert!(index_capacity(&znodes) >= ZNODES);
            let mut removed: Vec<(ZnodeId, Znode)> =
                ids.iter().map(|&id| (id, znodes.remove(id, &AclCache::new()))).collect();
            assert_eq!(with_memory(&znodes), SPARE_CHUNKS + 1);
            assert!(index_capacity(&znodes) <= TABLES * MIN_SHRINK_CAPACITY, "{}", index_capacity(&znodes));
            // After the undo, each znode is in its original slot.
            while let Some((id, znode)) = removed.pop() {
                znodes.reinsert(id, Some(root), znode);
            }
            for (number, &id) in ids.iter().enumerate() {
                assert_eq!(znodes.child(root, &number.to_string()), Some(id));
            }
            ids.iter().for_each(|&id| drop(znodes.remove(id, &AclCache::new())));
            assert_eq!((znodes.len(), znodes.spare), (1, SPARE_CHUNKS));
        }
    }

    #[test]
    fn few_empty_chunks_keep_their_memory_and_all_are_filled_before_another_is_added() {
        const CHUNKS: usize = SPARE_CHUNKS + 2;
        let mut znodes = ZnodeStore::new(1);
        znodes.chunks.resize_with(CHUNKS, Chunk::new);
        let one_in_each = || (0..CHUNKS).map(|chunk| ZnodeId((chunk * CHUNK + 70) as u32));
        for round in 0..2 {
            one_in_each().for_each(|id| znodes.reinsert(id, None, znode("")));
            assert_eq!(with_memory(&znodes), CHUNKS);
            one_in_each().for_each(|id| drop(znodes.remove(id, &AclCache::new())));
            assert_eq!(with_memory(&znodes), SPARE_CHUNKS, "round {round}");
        }
        let one = znode("");
        for _ in 0..CHUNKS * CHUNK {
            znodes.insert(None, one.clone());
        }
        assert_eq!(znodes.slots() as usize, CHUNKS * CHUNK);
        znodes.remove(ZnodeId(5), &AclCache::new());
        assert_eq!(znodes.insert(None, znode("")), ZnodeId(5));
        assert_eq!(znodes.insert(None, znode("")), ZnodeId((CHUNKS * CHUNK) as u32));
    }

    #[test]
    fn names_spread_over_the_index_and_each_finds_its_own_znode() {
        for seed in [0, u64::MAX] {
            let mut znodes = ZnodeStore::new(seed);
            let root = znodes.insert(None, znode(""));
            let mut all = Vec::new();
            for number in 0..600 {
                let parent = znodes.insert(Some(root), znode(&number.to_string()));
                all.push((number, parent, znodes.insert(Some(parent), znode("lock"))));
            }
            assert!(znodes.index.tables.iter().all(|table| table.len() < 16), "seed {seed}");
            for (number, parent, lock) in all {
                assert_eq!(znodes.child(root, &number.to_string()), Some(parent));
                assert_eq!(znodes.child(parent, "lock"), Some(lock));
                assert_eq!(
                    (znodes.child(lock, "lock"), znodes.child(root, &format!("-{number}"))),
                    (None, None)
                );
            }
        }
    }

    #[test]
    fn a_large_table_of_the_index_shrinks_when_its_last_name_goes() {
        let mut znodes = ZnodeStore::new(1);
        let root = znodes.insert(None, znode(""));
        znodes.index.tables[Key::new(1, root.0, b"last").table] = HashTable::with_capacity(1_000);
        let last = znodes.insert(Some(root), znode("last"));
        znodes.remove(last, &AclCache::new());
        assert!(index_capacity(&znodes) <= MIN_SHRINK_CAPACITY, "{}", index_capacity(&znodes));
    }

    #[test]
    fn znodes_compare_as_their_paths_do() {
        let mut znodes = ZnodeStore::new(1);
        let mut all = vec![znodes.insert(None, znode(""))];
        for parent in 0..21 {
            for name in ["a", "a-b", "a0", "é"] {
                all.push(znodes.insert(Some(all[parent]), znode(name)));
            }
        }
        for &a in &all {
            for &b in &all {
                let paths = [a, b].map(|id| znodes.path(id));
                assert_eq!(znodes.compare_paths(a, b).0, paths[0].cmp(&paths[1]), "{paths:?}");
            }
        }
    }
}
